//! `pg-witness new-cluster`: writes the files of two servers and their witness, and prints the
//! commands to run on each host. This file does the I/O; its submodules are pure.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use self::args::NewCluster;
use self::files::ClusterSecrets;
use self::platform::Platform;
use super::appliance::directory::new_key;
use super::failure::Failure;
use super::output::{print, write_private};
use super::password;
use crate::appliance::remote::keys::{APPLIANCE_KEY_FILE, OPERATOR_KEY_FILE};

mod address;
pub mod args;
mod files;
mod instructions;
mod os;
mod platform;
mod witness_steps;

/// Writes the cluster's directory into the current one.
pub(super) fn main(cluster: &NewCluster) -> Result<(), Failure> {
    write(cluster, Path::new(&cluster.name))?;
    print(&instructions::text(cluster));
    Ok(())
}

/// Creates `directory` with all files and fresh passwords, or nothing.
fn write(cluster: &NewCluster, directory: &Path) -> Result<(), Failure> {
    let failed = |error: io::Error| {
        let directory = directory.display();
        Failure::Failed(match error.kind() {
            ErrorKind::AlreadyExists => format!(
                "{directory} already exists and is never overwritten; run this command in another \
                 directory"
            ),
            _ => format!("cannot write {directory}: {error}"),
        })
    };
    DirBuilder::new()
        .mode(0o700)
        .create(directory)
        .map_err(failed)?;
    let write_check = password::generate();
    let secrets = ClusterSecrets {
        write_check_verifier: postgres_protocol::password::scram_sha_256(write_check.as_bytes()),
        write_check,
        raft: password::generate(),
        superuser: password::generate(),
        replication: password::generate(),
        rest_api: password::generate(),
        etcd3: password::generate(),
        status_token: password::generate(),
    };
    let mut files = files::all(cluster, &secrets);
    if let (Platform::Appliance(_), Some(key)) = (&cluster.platform, new_key()) {
        let on_card = format!("{}/{APPLIANCE_KEY_FILE}", cluster.witness.name);
        files.push((on_card, key.appliance_key().text()));
        files.push((OPERATOR_KEY_FILE.into(), key.text()));
    }
    for (name, text) in files {
        if let Err(error) = create(&directory.join(name), &text) {
            let _ = fs::remove_dir_all(directory);
            return Err(failed(error));
        }
    }
    Ok(())
}

/// Creates a file, and its directory, that only this user can read.
fn create(path: &Path, text: &str) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        DirBuilder::new()
            .mode(0o700)
            .recursive(true)
            .create(directory)?;
    }
    write_private(path, text)
}

#[cfg(test)]
mod tests;
