//! Reads the operating system of this host, and its PostgreSQL server with `psql` and read-only sessions.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::facts::{DATABASE_QUERY, Facts, SERVER_QUERY};
use super::{CONFIGURATION_ARCHIVE, ExistingServer, references};
use crate::cli::new_cluster::host::NewHost;
use crate::cli::new_cluster::os::{Distribution, SUPPORTED};
use crate::net::tls;
use crate::reactor;
use crate::util::text::escaped;

/// Prints a row `access` for each of its arguments that `postgres` can use.
const ACCESS_SCRIPT: &str = r#"for path; do
    if [ -d "$path" ]; then test=-w; else test=-x; fi
    [ $test "$path" ] || test=-r
    [ ! $test "$path" ] || printf 'access\0%s\0%s\0\0' "$path" $test
done"#;

/// `variables` select the server, in addition to those of this process.
pub(in crate::cli::new_cluster) fn facts(variables: &[(&str, &str)]) -> Result<Facts, String> {
    let mut facts = Facts::default();
    facts.add(&psql(variables, "postgres", SERVER_QUERY)?);
    let databases = Vec::from_iter(facts.names("database").map(String::from));
    for database in databases {
        facts.add(&psql(variables, &database, DATABASE_QUERY)?);
    }
    inspect_disks(&mut facts);
    facts.included = included(&facts);
    facts.local_sessions = local_sessions(&facts);
    let mut access = as_postgres("sh");
    access
        .args(["-c", ACCESS_SCRIPT, "sh"])
        .args(references::used(&facts));
    facts.add(&run(&mut access)?);
    facts.pg_hba = read(facts.setting("hba_file"))?;
    // PostgreSQL also runs without this file.
    if Path::new(facts.setting("ident_file")).exists() {
        facts.pg_ident = read(facts.setting("ident_file"))?;
    }
    let lock_file = read(&format!(
        "{}/postmaster.pid",
        facts.setting("data_directory")
    ))?;
    let pid = lock_file.lines().next().unwrap_or_default();
    facts.cgroup = read(&format!("/proc/{pid}/cgroup"))?;
    facts.configuration_error = parse_configuration(&facts).err();
    facts.foreign_file = foreign_file(&facts)?;
    facts.protected_file = find_in_data(&facts, "! -perm -u+rw")?;
    facts.foreign_link = find_in_data(&facts, "-type l ! -name pg_wal ! -path */pg_tblspc/*")?;
    Ok(facts)
}

/// Adds PostgreSQL's certificate, if `ssl` is on. Its CA is often in the same directory.
pub(in crate::cli::new_cluster) fn certificate(facts: &mut Facts, servers: &[NewHost; 2]) {
    let file = PathBuf::from(facts.path("ssl_cert_file"));
    let siblings = fs::read_dir(file.with_file_name(""))
        .into_iter()
        .flatten()
        .flatten();
    let mut ca_files = Vec::from_iter(siblings.map(|it| it.path()));
    ca_files.retain(|it| it.extension().is_some_and(|it| it == "crt" || it == "pem"));
    ca_files.push(facts.path("ssl_ca_file").into());
    let hosts = servers.each_ref().map(|it| it.address.to_string());
    facts.certificate =
        (facts.setting("ssl") == "on").then(|| tls::examine(&file, &ca_files, &hosts));
}

/// Returns the operating system of this host.
pub(in crate::cli::new_cluster) fn system() -> Result<Distribution, String> {
    let os_release = read("/etc/os-release").unwrap_or_default();
    Distribution::of_host(&os_release).ok_or_else(|| {
        format!("the scripts do not support the operating system of this server, only {SUPPORTED}. For the manual steps, see pg-witness help other-systems")
    })
}

fn local_sessions(facts: &Facts) -> BTreeSet<String> {
    let is_ours = |ip: IpAddr| ip.is_loopback() || reactor::is_surely_ours(ip);
    // A client on a Unix socket has no address.
    let is_local = |client: &str| client.is_empty() || client.parse().is_ok_and(is_ours);
    let local = facts
        .rows("session")
        .filter(|[name, client, _]| !name.is_empty() && is_local(client));
    local.map(|[name, ..]| name.into()).collect()
}

fn inspect_disks(facts: &mut Facts) {
    let data_dir = PathBuf::from(facts.setting("data_directory"));
    let wal = data_dir.join("pg_wal");
    let target = fs::canonicalize(&wal).ok().filter(|_| wal.is_symlink());
    let disk = rustix::fs::statvfs(&wal).ok();
    let free_bytes = disk.map(|it| it.f_bavail.saturating_mul(it.f_frsize));
    facts.wal_dir = target.map(|it| it.display().to_string());
    facts.wal_free_mb = free_bytes.and_then(|it| (it >> 20).try_into().ok());
    facts.is_data_linked = data_dir.is_symlink();
}

/// Follows the includes of the three main files. PostgreSQL's views omit empty files and lists of names.
fn included(facts: &Facts) -> BTreeSet<String> {
    let main_files = ["config_file", "hba_file", "ident_file"];
    let mut pending = Vec::from(main_files.map(|it| PathBuf::from(facts.setting(it))));
    let mut found = BTreeSet::new();
    while let Some(path) = pending.pop() {
        let name = path.display().to_string();
        if !(path.is_file() || path.is_dir()) || !found.insert(name.clone()) {
            continue;
        }
        pending.extend(references::included(
            &path,
            &read(&name).unwrap_or_default(),
        ));
        let files = fs::read_dir(&path)
            .into_iter()
            .flatten()
            .flatten()
            .map(|it| it.path());
        pending.extend(files.filter(|it| it.extension().is_some_and(|it| it == "conf")));
    }
    found
}

/// Lets PostgreSQL read its files as at a start. With `-C`, it only prints a setting.
fn parse_configuration(facts: &Facts) -> Result<String, String> {
    let mut postgres = as_postgres(&format!("{}/postgres", facts.setting("bindir")));
    postgres.args(["-C", "port", "-D", facts.setting("data_directory")]);
    run(postgres.arg(format!("--config-file={}", facts.setting("config_file"))))
}

/// Patroni rewrites `pg_hba.conf` and `pg_ident.conf`, and renames a file in their directory. `pg_rewind`
/// rewrites the data directory. Patroni's password file is in the home directory of `postgres`.
fn foreign_file(facts: &Facts) -> Result<Option<String>, String> {
    let hba_file = Path::new(facts.setting("hba_file"));
    let mut unowned = Command::new("find");
    unowned
        .arg("-H")
        .arg(hba_file)
        .args(Some(Path::new(facts.setting("ident_file"))).filter(|it| it.exists()))
        .arg(facts.setting("data_directory"));
    unowned.args("-ignore_readdir_race ! -type l ! -user postgres -printf %p -quit".split(' '));
    let mut unwritable = as_postgres("find");
    let home = system().ok().map(Distribution::postgres_home);
    unwritable.arg("-H").args(hba_file.parent()).args(home);
    unwritable.args("-maxdepth 0 ! -writable -printf %p -quit".split(' '));
    let found = [run(&mut unwritable)?, run(&mut unowned)?];
    Ok(found.into_iter().find(|it| !it.is_empty()))
}

/// Returns the first path in the data directory that passes these tests of `find`.
fn find_in_data(facts: &Facts, tests: &str) -> Result<Option<String>, String> {
    let mut find = Command::new("find");
    find.args([
        "-H",
        facts.setting("data_directory"),
        "-ignore_readdir_race",
    ]);
    find.args(tests.split(' ')).args(["-printf", "%p", "-quit"]);
    Ok(Some(run(&mut find)?).filter(|it| !it.is_empty()))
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
    tar.args(["--hard-dereference", "-chPf"])
        .arg(directory.join(CONFIGURATION_ARCHIVE));
    run(tar.args(&server.outside_configuration)).map(drop)
}

pub(in crate::cli::new_cluster) fn read(file: &str) -> Result<String, String> {
    let bytes =
        fs::read(file).map_err(|error| format!("cannot read {}: {error}", escaped(file)))?;
    Ok(crate::util::text::decode_lossy(&bytes).to_string())
}

/// Connects as Patroni will: as `postgres`, over the Unix socket, and without a password.
fn psql(variables: &[(&str, &str)], database: &str, query: &str) -> Result<String, String> {
    if !rustix::process::geteuid().is_root() {
        return Err("this command reads PostgreSQL's files; run it as root".into());
    }
    let mut psql = as_postgres("psql");
    psql.args(["-XAtwz0", "-c", query])
        .envs(variables.iter().copied())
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
    let output = output.map_err(|error| format!("cannot run {name}; is it installed? {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy_owned(output.stdout));
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(escaped(error.lines().next().unwrap_or_default()))
}
