//! `pg-witness new-cluster`: writes the files and install scripts of two servers and their witness.
//! `replace-host` does that for one host of a running cluster. This file, `generated`, `roles`, `this_host`, `existing::inspect`,
//! `haproxy::running` and `replacement::survey` do the I/O; the other submodules are pure.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use self::args::NewCluster;
use self::existing::inspect;
use self::platform::Platform;
use self::replacement::args::ReplaceArgs;
use self::secrets::{ClusterSecrets, RolePassword};
use super::appliance::directory::new_key;
use super::failure::Failure;
use super::output::{print, write_private};
use super::password;
use crate::appliance::remote::keys::{APPLIANCE_KEY_FILE, OPERATOR_KEY_FILE};
use crate::config::Env;
use crate::host::key_pair;

pub(super) mod address;
pub(super) mod admission;
mod appliance_steps;
pub mod args;
mod existing;
mod files;
pub(super) mod generated;
pub(super) mod haproxy;
pub(super) mod host;
mod instructions;
mod os;
mod patroni;
mod platform;
mod ports;
pub mod replacement;
pub(super) mod roles;
pub(super) mod script;
mod secrets;
mod text;
mod this_host;
pub(super) mod tls;
mod verification;

/// Writes the cluster's directory into the current one.
pub(super) fn main(mut cluster: NewCluster) -> Result<(), Failure> {
    // The manual steps need the configuration files too.
    if let Err(why) = this_host::use_own_system(&mut cluster) {
        print(&format!("WARNING: {why}.\n\n"));
    }
    generate(&cluster)
}

/// Does the same with the PostgreSQL server on this host as the first server.
pub(super) fn main_with_existing(cluster: NewCluster) -> Result<(), Failure> {
    generate(&this_host::with_own_database(cluster).map_err(Failure::Failed)?)
}

/// Writes the directory of a host that replaces a lost one.
pub(super) fn replace_host(args: &ReplaceArgs, env: &Env) -> Result<(), Failure> {
    let plan = replacement::survey::plan(args, env).map_err(Failure::Failed)?;
    let files = plan.files(&password::generate()).map_err(Failure::Failed)?;
    write_files(&plan.cluster, Path::new(&plan.cluster.directory()), files)?;
    print(&plan.instructions());
    Ok(())
}

fn generate(cluster: &NewCluster) -> Result<(), Failure> {
    write(cluster, Path::new(&cluster.name))?;
    print(&instructions::text(cluster));
    Ok(())
}

/// Creates `directory` with all files and fresh secrets, or nothing.
fn write(cluster: &NewCluster, directory: &Path) -> Result<(), Failure> {
    let secrets = ClusterSecrets {
        write_check: role_password(),
        raft: password::generate(),
        rewind: role_password(),
        replication: role_password(),
        rest_api: password::generate(),
        etcd3: password::generate(),
        status_token: password::generate(),
        key_pair: key_pair::generate().map_err(Failure::Failed)?,
    };
    write_files(cluster, directory, files::all(cluster, &secrets))
}

/// Creates `directory` with `files`, an appliance's keys and the first server's configuration, or nothing.
fn write_files(
    cluster: &NewCluster,
    directory: &Path,
    mut files: Vec<files::File>,
) -> Result<(), Failure> {
    let failed = |error: io::Error| {
        let directory = directory.display();
        Failure::Failed(match error.kind() {
            ErrorKind::AlreadyExists => format!(
                "{directory} already exists and is never overwritten; run this command in another \
                 directory. {}",
                script::after_a_mistake(cluster)
            ),
            _ => format!("cannot write {directory}: {error}"),
        })
    };
    DirBuilder::new()
        .mode(0o700)
        .create(directory)
        .map_err(failed)?;
    if let (Platform::Appliance(_), Some(key)) = (&cluster.platform, new_key()) {
        let on_card = format!("{}/{APPLIANCE_KEY_FILE}", cluster.witness.name);
        files.push((on_card, key.appliance_key().text()));
        files.push((OPERATOR_KEY_FILE.into(), key.text()));
    }
    let mut files = files.iter();
    let written = files.try_for_each(|(name, text)| create(&directory.join(name), text));
    let written = written.map_err(failed).and_then(|()| {
        let [_, second] = &cluster.servers;
        let archive =
            |server| inspect::archive_configuration(server, &directory.join(&second.name));
        cluster
            .existing
            .as_deref()
            .map_or(Ok(()), archive)
            .map_err(Failure::Failed)
    });
    if written.is_err() {
        let _ = fs::remove_dir_all(directory);
    }
    written
}

fn role_password() -> RolePassword {
    let plain = password::generate();
    let verifier = postgres_protocol::password::scram_sha_256(plain.as_bytes());
    RolePassword { plain, verifier }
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
