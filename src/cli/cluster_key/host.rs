//! The files of this server, and its commands `patronictl` and `psql`. It decides nothing.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use zeroize::Zeroizing;

use super::progress::Member;
use super::settings::REPLICATION;
use crate::config::{DEFAULT_PATRONI_FILE, Document, PatroniAccess};
use crate::reactor::Instant;

const TRIAL_FILE: &str = "/etc/patroni/config.yml.trial";

/// Patroni acts in its next cycle, and a member's key can be one cycle old.
const PATIENCE: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The limit for one command, in the notation of `timeout`.
const COMMAND_TIME: &str = "30";

pub(super) struct Server {
    pub(super) name: String,
    scope: String,
    /// Patroni's file, as it is on the disk.
    pub(super) file: Document,
    pub(super) access: PatroniAccess,
    /// A file of the account that runs Patroni and PostgreSQL.
    account: Metadata,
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
        let exclusion = File::open(path.with_file_name(""))
            .ok()
            .filter(|it| it.try_lock().is_ok());
        let exclusion = exclusion.ok_or("this command is already running on this host")?;
        let (file, access) = (document(DEFAULT_PATRONI_FILE)?, PatroniAccess::read(path)?);
        let text = |key| {
            file.text(key)
                .map(String::from)
                .ok_or(format!("{DEFAULT_PATRONI_FILE} lacks {key}"))
        };
        let account = fs::metadata(access.data_dir.join("postmaster.pid"));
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
        write(path.as_ref(), text, &self.account, 0o600)
    }

    /// Installs Patroni's file, and waits until Patroni has read it.
    pub(super) fn configure(&mut self, file: Document) -> Result<(), String> {
        rewrite(DEFAULT_PATRONI_FILE, &file)?;
        self.file = file;
        // Each reload rewrites this file, after it has configured the REST API.
        let written = || {
            fs::metadata(self.postgresql_conf())
                .and_then(|it| it.modified())
                .ok()
        };
        let before = written();
        retry(|| {
            let reply = patronictl(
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

    /// Checks that Patroni would reach the REST API of these members with `file`.
    pub(super) fn try_rest_apis(&self, file: &Document, members: &[&Member]) -> Result<(), String> {
        self.install(TRIAL_FILE, file.as_str())?;
        let result = retry(|| {
            let output = patronictl(TRIAL_FILE, &["version", &self.scope], "")?;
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
        run(psql.uid(self.account.uid()).gid(self.account.gid()), "").map(drop)
    }
}

/// Returns the dynamic configuration and the members.
pub(super) fn read_cluster(port: u16) -> Result<(Document, Vec<Member>), String> {
    let read = |words: &[&str]| -> Result<Document, String> {
        let output = patronictl(DEFAULT_PATRONI_FILE, words, "")?;
        Ok(Document::parse("patronictl's output", &output)?)
    };
    Ok((
        read(&["show-config"])?,
        Member::list(&read(&["list", "--format", "json"])?, port),
    ))
}

/// Merges YAML into the dynamic configuration. An attempt fails if another member has just changed that too.
pub(super) fn apply(change: &str) -> Result<(), String> {
    let words = ["edit-config", "--force", "--quiet", "--apply", "-"];
    retry(|| patronictl(DEFAULT_PATRONI_FILE, &words, change).map(drop))
}

fn patronictl(file: &str, words: &[&str], input: &str) -> Result<String, String> {
    let mut command = Command::new("timeout");
    command
        .args(["--foreground", COMMAND_TIME, "patronictl", "-c", file])
        .args(words);
    run(&mut command, input)
        .map_err(|why| format!("patronictl {} has failed: {why}", words.join(" ")))
}

/// Returns the command's output, or else its errors.
fn run(command: &mut Command, input: &str) -> Result<String, String> {
    let name = command.get_program().to_owned();
    let failed = |error| format!("cannot run {}: {error}", name.display());
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().map_err(failed)?;
    // A command that has not read its input reports its own error.
    let _ = child
        .stdin
        .take()
        .map(|mut it| it.write_all(input.as_bytes()));
    let output = child.wait_with_output().map_err(failed)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    let errors = errors.trim();
    Err(match errors.rsplit_once('\n') {
        _ if errors.is_empty() => output.status.to_string(),
        Some((_, last)) if errors.contains("Traceback") => last.into(),
        _ => errors.into(),
    })
}

/// Repeats `attempt` until it succeeds, for at most [`PATIENCE`].
pub(super) fn retry(mut attempt: impl FnMut() -> Result<(), String>) -> Result<(), String> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < PATIENCE => thread::sleep(RETRY_INTERVAL),
            result => return result,
        }
    }
}

pub(super) fn read(path: impl AsRef<Path>) -> Result<Zeroizing<String>, String> {
    let path = path.as_ref();
    let bytes = fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()));
    Ok(String::from_utf8_lossy(&Zeroizing::new(bytes?))
        .into_owned()
        .into())
}

pub(super) fn document(path: &str) -> Result<Document, String> {
    Ok(Document::parse(path, &read(path)?)?)
}

pub(super) fn metadata(path: &str) -> Result<Metadata, String> {
    fs::metadata(path).map_err(|error| format!("cannot read {path}: {error}"))
}

/// Replaces the content of a file, or of the target of a link, and keeps its owner and mode.
pub(super) fn rewrite(path: &str, file: &Document) -> Result<(), String> {
    let (target, before) = (
        fs::canonicalize(path).unwrap_or(path.into()),
        metadata(path)?,
    );
    write(&target, file.as_str(), &before, before.mode())
}

/// Replaces a file atomically. It gets the owner of the file `like`.
pub(super) fn write(path: &Path, text: &str, like: &Metadata, mode: u32) -> Result<(), String> {
    let partial = path.with_added_extension("partial");
    let _ = fs::remove_file(&partial);
    let write = || {
        // Another account must not open the file before it has its mode.
        let mut file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&partial)?;
        fchown(&file, Some(like.uid()), Some(like.gid()))?;
        file.set_permissions(Permissions::from_mode(mode))?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&partial, path)?;
        File::open(path.with_file_name(""))?.sync_all()
    };
    write().map_err(|error| format!("cannot write {}: {error}", path.display()))
}

pub(super) fn remove(path: &str) -> Result<(), String> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(format!("cannot remove {path}: {error}"))
        }
        _ => Ok(()),
    }
}
