//! The files of this server, and its commands `patronictl` and `psql`. It decides nothing.

use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use zeroize::Zeroizing;

use super::progress::Member;
use super::settings::REPLICATION;
use crate::config::{self, DEFAULT_PATRONI_FILE, PatroniAccess};
use crate::host::file::{self, Ownership};
use crate::host::{Document, patronictl, retry};

const TRIAL_FILE: &str = "/etc/patroni/config.yml.trial";

pub(super) struct Server {
    pub(super) name: String,
    pub(super) scope: String,
    /// Patroni's file, as it is on the disk.
    pub(super) file: Document,
    pub(super) access: PatroniAccess,
    /// The ownership of a private file of the account that runs Patroni and PostgreSQL.
    account: Ownership,
    _exclusion: File,
}

impl Server {
    pub(super) fn open() -> Result<Self, String> {
        let path = Path::new(DEFAULT_PATRONI_FILE);
        if !rustix::process::geteuid().is_root() || !path.exists() {
            return Err(format!(
                "run this command as root on a server, which has {DEFAULT_PATRONI_FILE}"
            ));
        }
        let exclusion = file::lock(path)?;
        let (file, access) = (Document::read(path)?, PatroniAccess::read(path)?);
        let text = |key| {
            file.text(key)
                .map(String::from)
                .ok_or(format!("{DEFAULT_PATRONI_FILE} lacks {key}"))
        };
        let account = fs::metadata(access.data_dir.join("postmaster.pid"));
        let account = account.map(|it| Ownership::of(&it).with_mode(0o600));
        Ok(Self {
            name: text("name")?,
            scope: text("scope")?,
            account: account.map_err(|_| "PostgreSQL must be running on this server")?,
            file,
            access,
            _exclusion: exclusion,
        })
    }

    /// Writes a file that only Patroni and PostgreSQL can read.
    pub(super) fn install(&self, path: impl AsRef<Path>, text: &str) -> Result<(), String> {
        file::write(path.as_ref(), text.as_bytes(), self.account)
    }

    /// Installs Patroni's file, and waits until Patroni has read it.
    pub(super) fn configure(&mut self, file: Document) -> Result<(), String> {
        file::rewrite(
            DEFAULT_PATRONI_FILE.as_ref(),
            file.as_str().as_bytes(),
            None,
        )?;
        self.file = file;
        // Each reload rewrites this file, after it has configured the REST API.
        let written = || {
            fs::metadata(self.postgresql_conf())
                .and_then(|it| it.modified())
                .ok()
        };
        let before = written();
        retry(|| {
            let reply = patronictl::run(
                DEFAULT_PATRONI_FILE,
                &["reload", "--force", &self.scope, &self.name],
                "",
            )?;
            let last = reply.lines().last().unwrap_or_default();
            last.starts_with("Reload request received")
                .then_some(())
                .ok_or(format!("cannot reload Patroni: {last}"))
        })?;
        retry(|| {
            (written() != before).then_some(()).ok_or(format!(
                "Patroni has not read {DEFAULT_PATRONI_FILE}; see its log"
            ))
        })
    }

    pub(super) fn postgresql_conf(&self) -> PathBuf {
        self.access.config_dir.join("postgresql.conf")
    }

    pub(super) fn is_standby(&self) -> bool {
        self.access.data_dir.join("standby.signal").exists()
    }

    /// Checks that Patroni would reach the REST API of these members with `file`.
    pub(super) fn try_rest_apis(&self, file: &Document, members: &[&Member]) -> Result<(), String> {
        self.install(TRIAL_FILE, file.as_str())?;
        let result = retry(|| {
            let output = patronictl::run(TRIAL_FILE, &["version", &self.scope], "")?;
            for Member { name, .. } in members {
                let reply = output
                    .lines()
                    .find_map(|it| it.strip_prefix(&format!("{name}: ")));
                let reply = reply.unwrap_or("it is no longer a member");
                if !reply.starts_with("Patroni ") {
                    return Err(format!(
                        "with the new settings, Patroni would not reach {name}: {reply}"
                    ));
                }
            }
            Ok(())
        });
        remove(TRIAL_FILE).and(result)
    }

    /// Logs in to a member as a standby would that trusts only the certificate in the file `trusted`.
    pub(super) fn try_replication(&self, member: &Member, trusted: &str) -> Result<(), String> {
        let login = |key| {
            self.file
                .text(&format!("{REPLICATION}.{key}"))
                .unwrap_or_default()
        };
        let mut psql = Command::new(self.access.bin_dir.join("psql"));
        psql.args(["-Xw", "-d", "replication=true", "-c", "IDENTIFY_SYSTEM"])
            .env("PGHOST", &member.host)
            .env("PGPORT", self.access.port.to_string())
            .env("PGUSER", login("username"))
            .env("PGPASSWORD", login("password"))
            .env("PGSSLMODE", "verify-ca")
            .env("PGSSLROOTCERT", trusted)
            .env("LC_ALL", "C");
        // libpq would otherwise look for certificates in root's home directory.
        psql.env("PGCONNECT_TIMEOUT", "10")
            .env_remove("HOME")
            .current_dir("/");
        patronictl::output(psql.uid(self.account.user).gid(self.account.group), "").map(drop)
    }
}

/// Returns the dynamic configuration and the members.
pub(super) fn read_cluster(port: u16) -> Result<(Document, Vec<Member>), String> {
    let members = patronictl::run(DEFAULT_PATRONI_FILE, &["list", "--format", "json"], "")?;
    let members = Document::parse("patronictl's output", &members)?;
    Ok((patronictl::dynamic()?, Member::list(&members, port)))
}

pub(super) fn read(path: impl AsRef<Path>) -> Result<Zeroizing<String>, String> {
    Ok(config::read_file(path.as_ref())?.text)
}

pub(super) fn remove(path: &str) -> Result<(), String> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(format!("cannot remove {path}: {error}"))
        }
        _ => Ok(()),
    }
}
