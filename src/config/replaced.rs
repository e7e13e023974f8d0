//! The file with which `replace-host` marks a successor: `CLUSTER.replaced`, beside the configuration.
//! It has a digest of the Raft password that the old host knows.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use sha2::{Digest as _, Sha256};

/// The length of a digest.
const DIGEST_BYTES: u64 = 44;

/// Returns the file's name.
pub fn file_name(cluster: &str) -> String {
    format!("{cluster}.replaced")
}

/// Returns the digest that identifies a password.
pub fn digest(password: &[u8]) -> String {
    BASE64_STANDARD.encode(Sha256::digest(password))
}

/// Returns the digest for a cluster of the configuration file `config`, if it has one.
pub(super) fn read(config: &Path, cluster: &str, warnings: &mut Vec<String>) -> Option<String> {
    let path = Some(config.with_file_name(file_name(cluster))).filter(|it| it.is_file())?;
    let mut digest = String::new();
    let read = File::open(&path).and_then(|it| it.take(DIGEST_BYTES).read_to_string(&mut digest));
    let warn = |error| {
        warnings.push(format!(
            "{}: {error}; an unfinished replacement raises no alarm",
            path.display()
        ));
    };
    read.map(|_| digest).map_err(warn).ok()
}
