//! The file with the secrets of the [seal](crate::seal): `CLUSTER.seal`, in the directory of a server's
//! configuration. It is no key of that configuration, because version 0.10.0 refuses unknown keys.
//!
//! Each line has one secret. The line `-` lets the server accept values without a seal.

use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use super::error::ConfigError;
use super::source::env::Env;
use super::source::file;
use crate::util::limits::SEAL_SECRETS_MAX;
use crate::util::secret::Secret;

const ACCEPT_UNSEALED: &str = "-";

/// The witness sees every seal, and could guess a short secret from them.
const SECRET_BYTES_MIN: usize = 32;

/// The content of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealSecrets {
    /// A value is sealed with each secret, and any one seal suffices. There are two during a key change.
    pub secrets: Vec<Secret>,
    /// `true` if the operator has prepared a downgrade.
    pub accepts_unsealed: bool,
}

/// Returns the file's name.
pub fn file_name(cluster: &str) -> String {
    format!("{cluster}.seal")
}

/// Returns the file's path for a cluster of the configuration file `config`.
pub fn path(config: &Path, cluster: &str) -> PathBuf {
    config.with_file_name(file_name(cluster))
}

/// Derives a secret from the text of the cluster's private key. Line breaks do not count, because a copy can change them.
pub fn derive(private_key: &str) -> Secret {
    let mut digest = Sha256::new_with_prefix("pg-witness seal\0");
    (private_key.split_whitespace()).for_each(|it| digest.update(it));
    let text = Zeroizing::new(BASE64_URL_SAFE_NO_PAD.encode(digest.finalize()));
    Secret::verbatim(&text)
}

impl SealSecrets {
    /// Returns the secrets of a server that accepts only sealed values.
    pub const fn new(secrets: Vec<Secret>) -> Self {
        Self {
            secrets,
            accepts_unsealed: false,
        }
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut parsed = Self::new(Vec::new());
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line == ACCEPT_UNSEALED {
                parsed.accepts_unsealed = true;
            } else if line.len() >= SECRET_BYTES_MIN {
                parsed.secrets.push(Secret::verbatim(line));
            } else if !line.is_empty() {
                return Err(format!(
                    "line {number} is not a secret of at least {SECRET_BYTES_MIN} characters"
                ));
            }
        }
        if !(1..=SEAL_SECRETS_MAX).contains(&parsed.secrets.len()) {
            return Err(format!("it must have 1 to {SEAL_SECRETS_MAX} secrets"));
        }
        Ok(parsed)
    }

    /// Returns the text of the file.
    pub fn text(&self) -> Zeroizing<String> {
        let secrets = self.secrets.iter();
        let mut lines = Vec::from_iter(secrets.filter_map(|it| str::from_utf8(it.expose()).ok()));
        lines.extend(self.accepts_unsealed.then_some(ACCEPT_UNSEALED));
        lines.push("");
        lines.join("\n").into()
    }
}

/// Returns the secrets in a file, or `None` if it does not exist.
///
/// # Errors
/// The file is unusable. A server that ran without it would accept forged values, and have its own hidden.
pub fn read(
    path: &Path,
    env: &Env,
    warnings: &mut Vec<String>,
) -> Result<Option<SealSecrets>, ConfigError> {
    if path.symlink_metadata().is_err() {
        return Ok(None);
    }
    let file = file::read(path)?;
    warnings.extend(file.exposure(path, env));
    let refuse = |why| (file.place).unreadable(&format!("{why}; copy the other server's file"));
    SealSecrets::parse(&file.text).map(Some).map_err(refuse)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_read_as_people_save_it() {
        let (a, b) = ("a".repeat(32), "b".repeat(43));
        for (text, expected) in [
            (format!("{a}\n"), Ok((1, false))),
            (format!("\r\n {a} \r\n{b}\r\n-"), Ok((2, true))),
            (format!("{a}\nsecret\n"), Err("line 2 is not a secret")),
            ("-\n".into(), Err("1 to 8 secrets")),
            (format!("{a}\n").repeat(9), Err("1 to 8 secrets")),
        ] {
            match (SealSecrets::parse(&text), expected) {
                (Ok(found), Ok(expected)) => {
                    assert_eq!((found.secrets.len(), found.accepts_unsealed), expected);
                    assert_eq!(SealSecrets::parse(&found.text()), Ok(found));
                }
                (Err(found), Err(expected)) => assert!(found.contains(expected), "{found}"),
                other => panic!("{other:?}"),
            }
        }
    }

    /// Both servers derive the secret, perhaps with different versions.
    #[test]
    fn secret_depends_on_the_key_but_not_on_its_line_breaks() {
        let secret = derive("BEGIN\nkey\nEND\n");
        assert_eq!(
            secret.expose(),
            b"8DGtsWjYUDb_BQCPLGXYyylpjDg0WxRNDM9E4W4Kxjs"
        );
        assert_eq!(derive("BEGIN\r\nkey\r\nEND"), secret);
        assert_ne!(derive("BEGIN\nother\nEND\n"), secret);
    }
}
