//! Inspects this host before its maintenance, and refuses one that could not return to its cluster.

use std::env;
use std::ffi::OsStr;
use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use super::{MaintainArgs, process};
use crate::config::{Config, DEFAULT_PATRONI_FILE, PatroniServer, Source, shown};
use crate::host::task_file;
use crate::util::text::escaped;

pub(super) const PATRONI_UNIT: &str = "patroni";
pub(super) const WITNESS_UNIT: &str = "pg-witness";

/// The directory whose `flock` excludes a second command on this host.
const RUN_DIRECTORY: &str = "/run/pg-witness-maintain";

const BY_HAND: &str = "see pg-witness help updating-by-hand";

/// The findings about this host.
pub(super) struct LocalHost {
    /// The Patroni that will be stopped.
    pub(super) server: Option<PatroniServer>,
    pub(super) patroni_file: String,
    exclusion: File,
}

impl LocalHost {
    /// Fails on a host that cannot even report a failure to its clusters.
    pub(super) fn open(config: &Config) -> Result<Self, String> {
        if config.source == Source::Demo {
            return Err(format!(
                "pg-witness is not configured on this host; {BY_HAND}"
            ));
        }
        if !rustix::process::geteuid().is_root() {
            return Err("run this command as root".into());
        }
        let created = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(RUN_DIRECTORY);
        let exclusion = created.and_then(|()| File::open(RUN_DIRECTORY));
        Ok(Self {
            server: None,
            patroni_file: String::new(),
            exclusion: exclusion
                .map_err(|error| format!("cannot create {RUN_DIRECTORY}: {error}"))?,
        })
    }

    /// Finds the Patroni of this host, and refuses a host that could not return.
    pub(super) fn inspect(&mut self, args: &MaintainArgs, config: &Config) -> Result<(), String> {
        let store = config.clusters.iter().find(|it| it.etcd3.is_some());
        let file = store.map_or(DEFAULT_PATRONI_FILE, |it| it.commands.patroni_file());
        let server = match PatroniServer::read(Path::new(file)) {
            _ if args.keeps_patroni => None,
            Some(server) if store.is_some() => Some(server),
            None if !process::unit_is("is-active", PATRONI_UNIT) => None,
            _ => {
                return Err(format!(
                    "Patroni on this host must use the local pg-witness as its DCS, and {file} must have its scope and name; {BY_HAND}"
                ));
            }
        };
        if server.is_some() {
            require_command("patronictl".as_ref())?;
        }
        let stays_down =
            |unit| process::unit_is("is-active", unit) && !process::unit_is("is-enabled", unit);
        let mut units = [WITNESS_UNIT, PATRONI_UNIT].into_iter();
        if let Some(unit) = units.find(|it| args.reboots && stays_down(it)) {
            return Err(format!(
                "{unit} would not start after the reboot; run: systemctl enable {unit}"
            ));
        }
        (self.server, self.patroni_file) = (server, file.into());
        Ok(())
    }

    /// Returns `true` unless another command maintains this host. It then stays so.
    pub(super) fn is_exclusive(&self) -> bool {
        self.exclusion.try_lock().is_ok()
    }

    /// Returns the name of the Patroni that will be stopped.
    pub(super) fn server_name(&self) -> Option<&str> {
        self.server.as_ref().map(|it| &*it.name)
    }

    /// Fails while another command maintains this host, or Patroni does not run as its unit.
    pub(super) fn check(&self) -> Result<(), String> {
        if !self.is_exclusive() {
            Err("Another pg-witness maintain runs on this host.".into())
        } else if self.server.is_some() && !process::unit_is("is-active", PATRONI_UNIT) {
            Err(format!("The systemd unit {PATRONI_UNIT} is not active."))
        } else {
            Ok(())
        }
    }
}

/// Fails while a task of `pg-witness cluster` is unfinished on this host, unless one of its steps runs this command.
pub(super) fn require_no_task() -> Result<(), String> {
    match task_file("command").filter(|_| env::var_os("PGWITNESS_TASK").is_none()) {
        Some(command) => Err(format!(
            "A task is unfinished: {}. Continue or abandon it; see pg-witness help tasks.",
            escaped(command.trim_end())
        )),
        None => Ok(()),
    }
}

/// Fails unless a shell would find this command.
pub(super) fn require_command(name: &OsStr) -> Result<(), String> {
    let found = process::exists(name).then_some(());
    found.ok_or_else(|| format!("{}: command not found", shown(&name.to_string_lossy())))
}

/// Returns the refusal of a host that has a server besides the one in Patroni's file.
pub(super) fn unknown_server(name: &str, file: &str) -> String {
    format!("the server {name} runs on this host, but {file} does not describe it; {BY_HAND}")
}

/// Returns the refusal of a host that runs a cluster whose file is now missing or unusable.
pub(super) fn unknown_cluster(name: &str) -> String {
    format!(
        "a restart would stop serving the cluster {name}; correct its file, and reload pg-witness. See pg-witness help an-unusable-file"
    )
}
