//! Reads the PostgreSQL server on this host, with `psql` and read-only sessions.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use super::facts::{DATABASE_QUERY, Facts, SERVER_QUERY};
use super::{CONFIGURATION_ARCHIVE, ExistingServer};
use crate::util::text::escaped;

pub(in crate::cli::new_cluster) fn facts() -> Result<Facts, String> {
    let mut facts = Facts::default();
    facts.add(&psql("postgres", SERVER_QUERY)?);
    let databases = Vec::from_iter(facts.names("database").map(String::from));
    for database in databases {
        facts.add(&psql(&database, DATABASE_QUERY)?);
    }
    facts.pg_hba = read(facts.setting("hba_file"))?;
    let lock_file = read(&format!(
        "{}/postmaster.pid",
        facts.setting("data_directory")
    ))?;
    let pid = lock_file.lines().next().unwrap_or_default();
    facts.cgroup = read(&format!("/proc/{pid}/cgroup"))?;
    facts.configuration_error = parse_configuration(&facts).err();
    facts.foreign_file = foreign_file(&facts)?;
    Ok(facts)
}

/// Lets PostgreSQL read its files as at a start. With `-C`, it only prints a setting.
fn parse_configuration(facts: &Facts) -> Result<String, String> {
    let mut postgres = as_postgres(&format!("{}/postgres", facts.setting("bindir")));
    postgres.args(["-C", "port", "-D", facts.setting("data_directory")]);
    run(postgres.arg(format!("--config-file={}", facts.setting("config_file"))))
}

/// Patroni rewrites `pg_hba.conf` and renames a file beside it. `pg_rewind` rewrites the data directory.
fn foreign_file(facts: &Facts) -> Result<Option<String>, String> {
    let hba_file = Path::new(facts.setting("hba_file"));
    let mut unowned = Command::new("find");
    unowned
        .arg("-H")
        .arg(hba_file)
        .arg(facts.setting("data_directory"));
    unowned.args("-ignore_readdir_race ! -type l ! -user postgres -printf %p -quit".split(' '));
    let mut unwritable = as_postgres("find");
    unwritable.arg("-H").args(hba_file.parent());
    unwritable.args("-maxdepth 0 ! -writable -printf %p".split(' '));
    let found = [run(&mut unwritable)?, run(&mut unowned)?];
    Ok(found.into_iter().find(|it| !it.is_empty()))
}

fn as_postgres(program: &str) -> Command {
    let mut command = Command::new("runuser");
    command
        .args(["-u", "postgres", "--", program])
        .current_dir("/");
    command
}

/// Saves the configuration files that a base backup omits in `directory`, with their owners.
pub(in crate::cli::new_cluster) fn archive_configuration(
    server: &ExistingServer,
    directory: &Path,
) -> Result<(), String> {
    if server.outside_configuration.is_empty() {
        return Ok(());
    }
    let mut tar = Command::new("tar");
    // A link, for example to a file of a configuration management, could dangle on the other server.
    tar.arg("-chPf").arg(directory.join(CONFIGURATION_ARCHIVE));
    run(tar.args(&server.outside_configuration)).map(drop)
}

pub(in crate::cli::new_cluster) fn read(file: &str) -> Result<String, String> {
    let bytes =
        fs::read(file).map_err(|error| format!("cannot read {}: {error}", escaped(file)))?;
    Ok(String::from_utf8_lossy(&bytes).into())
}

/// Connects as Patroni will: as `postgres`, over the Unix socket, and without a password.
fn psql(database: &str, query: &str) -> Result<String, String> {
    if !rustix::process::geteuid().is_root() {
        return Err("--existing reads PostgreSQL's files; run this command as root".into());
    }
    let mut psql = as_postgres("psql");
    psql.args(["-XAtwz0", "-c", query])
        .env_remove("PGPASSWORD")
        .env("PGPASSFILE", "/nonexistent")
        .env("PGUSER", "postgres")
        .env("PGDATABASE", database)
        .env("PGCLIENTENCODING", "UTF8")
        .env("PGCONNECT_TIMEOUT", "10")
        .env("PGOPTIONS", "-c default_transaction_read_only=on -c statement_timeout=30s -c search_path=pg_catalog");
    run(&mut psql).map_err(|why| {
        format!(
            "cannot read the database {}: {why}. PostgreSQL must run on this host, and admit the \
             account postgres over its Unix socket without a password. PGPORT and PGHOST select the server",
            escaped(database)
        )
    })
}

fn run(command: &mut Command) -> Result<String, String> {
    let name = command.get_program().display().to_string();
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot run {name}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(escaped(error.lines().next().unwrap_or_default()))
}
