//! `pg-witness seal`, and the other commands' use of the [seal](crate::seal): installs a server's secrets, and reads
//! the DCS as that server's Patroni is shown it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pysyncobj::Value;
use rustix::process::{Pid, Signal, kill_process};

use super::configured::{cluster_named, usable};
use super::failure::Failure;
use super::group::Group;
use super::options::ConfigOption;
use super::output::print;
use super::{dcs, password};
use crate::config::seal::{self as secrets_file, SealSecrets};
use crate::config::{self, ClusterConfig, Config, ConfigSource, Env, Source, shown};
use crate::config::{DEFAULT_FILE, DEFAULT_PATRONI_FILE, PatroniServer};
use crate::host::file::{self, Ownership};
use crate::host::paths::PATRONI_DIRECTORY;
use crate::host::{Document, patronictl, retry};
use crate::kv::Store;
use crate::patroni::Key;
use crate::reactor::{Instant, block_on};
use crate::seal::{Seal, is_config, needs_seal};
use crate::transport::utility_client::ask_status;
use crate::util::limits::STATUS_TIME_MAX;
use crate::util::secret::Secret;
use crate::{disk, driver};

/// A key of the dynamic configuration that is set and removed again, because `patronictl` writes only a change.
const TEMPORARY_KEY: &str = "pg_witness_sealing";

#[derive(Debug, clap::Args)]
pub(super) struct SealArgs {
    /// The cluster. By default, it is the one that serves this host's Patroni.
    #[arg(value_name = "CLUSTER")]
    name: Option<String>,
    /// Accept values without a seal, until this command runs without the option.
    #[arg(long)]
    accept_unsealed: bool,
    #[command(flatten)]
    config: ConfigOption,
}

pub(super) fn main(args: &SealArgs, env: &Env) -> Result<(), Failure> {
    let config = usable(&args.config.source(), env)?;
    let mut servers = config.clusters.iter().filter(|it| it.etcd3.is_some());
    let cluster = match (&args.name, servers.next(), servers.next()) {
        (Some(name), ..) => cluster_named(&config, name)?,
        (None, Some(_), Some(_)) => {
            let patroni = PatroniServer::read(DEFAULT_PATRONI_FILE.as_ref());
            let why = || {
                Failure::Failed("several clusters have an etcd3 port on this host; name one".into())
            };
            cluster_named(&config, &patroni.ok_or_else(why)?.scope)?
        }
        (None, only, _) => only.ok_or_else(no_port)?,
    };
    let server = SealingServer::of(&config, cluster).ok_or_else(no_port)?;
    let report = if args.accept_unsealed {
        server.accept_unsealed()
    } else {
        server.seal()
    };
    print(&report.map_err(Failure::Failed)?);
    Ok(())
}

fn no_port() -> Failure {
    Failure::Failed("this host serves no Patroni; run the command on the servers, and never give the witness their secret".into())
}

/// Returns the keys of `store` that the Patroni of this host is shown.
pub(super) fn verified(cluster: &ClusterConfig, store: &Store) -> Store {
    let seal = driver::seal::read(cluster);
    let records = seal.records(store, "/");
    let pairs = records.filter_map(|(key, record)| Some((Value::str(key), record?)));
    Store::load(pairs, Instant::now())
}

/// Returns a `config` in `store` that none of these secrets has sealed.
pub(super) fn unsealed_config<'a>(secrets: &SealSecrets, store: &'a Store) -> Option<&'a str> {
    let seal = Seal::new(Some(secrets.clone()), None);
    let mut configs = store.records().filter(|(key, _)| is_config(key));
    let found = configs.find(|(key, record)| seal.verify(key, *record).is_err());
    found.map(|(key, _)| key)
}

/// From version 257 on, systemd gives the state directory to this user ID, and maps that to the service's.
const NOBODY: u32 = 65534;

/// A cluster whose Patroni uses the pg-witness of this host.
pub(super) struct SealingServer {
    cluster: ClusterConfig,
    configuration: PathBuf,
    /// The file with the secrets.
    path: PathBuf,
    raft_keys: Vec<Arc<pysyncobj::Key>>,
}

impl SealingServer {
    fn of(config: &Config, cluster: &ClusterConfig) -> Option<Self> {
        let Source::Own(file) = &config.source else {
            return None;
        };
        let derive = |it: &Secret| Arc::new(pysyncobj::Key::derive(it.expose()));
        cluster.etcd3.is_some().then(|| Self {
            configuration: file.clone(),
            path: secrets_file::path(file, &cluster.name),
            raft_keys: cluster.password.iter().map(derive).collect(),
            cluster: cluster.clone(),
        })
    }

    /// Returns the server of a generated cluster, unless this host has no secret for it.
    pub(super) fn generated(scope: &str) -> Result<Option<Self>, String> {
        if !secrets_file::path(DEFAULT_FILE.as_ref(), scope).exists() {
            return Ok(None);
        }
        let source = ConfigSource::named(Some(DEFAULT_FILE.into()));
        let config = usable(&source, &Env::of_process())?;
        let cluster = config.clusters.iter().find(|it| it.name == scope);
        Ok(cluster.and_then(|it| Self::of(&config, it)))
    }

    /// Adds the secret of a new private key. Both secrets then seal each value.
    pub(super) fn add_key(&self, private_key: &str) -> Result<(), String> {
        let (new, mut all) = (secrets_file::derive(private_key), self.secrets()?);
        if !all.secrets.contains(&new) {
            all.secrets.push(new.clone());
        }
        self.install(&all)?;
        self.await_reload(&SealSecrets::new(vec![new]))
    }

    /// Drops all secrets but that of this private key, once it has sealed every value that they have.
    pub(super) fn keep_only_key(&self, private_key: &str) -> Result<(), String> {
        let all = self.secrets()?;
        let only = SealSecrets {
            secrets: vec![secrets_file::derive(private_key)],
            ..all
        };
        let [before, after] = [&all, &only].map(|it| Seal::new(Some(it.clone()), None));
        retry(|| {
            let store = self.store()?;
            let mut sealed = store.records().filter(|(key, _)| needs_seal(key, key));
            let lost = sealed.find(|(key, it)| {
                before.verify(key, *it).is_ok() && after.verify(key, *it).is_err()
            });
            lost.map_or(Ok(()), |(key, _)| {
                Err(format!(
                    "{} has no seal of the new key yet; run this command on the other server",
                    shown(key)
                ))
            })
        })?;
        self.install(&only)
    }

    fn secrets(&self) -> Result<SealSecrets, String> {
        let read = secrets_file::read(&self.path, &Env::of_process(), &mut Vec::new())?;
        read.ok_or(format!("{} does not exist", self.path.display()))
    }

    fn seal(&self) -> Result<String, String> {
        let (old, mut report) = (self.cluster.seal.as_ref(), String::new());
        let path = self.path.display();
        // Version 0.10.0 can have changed the key during a downgrade.
        let mut secrets = match (old, derived_secrets()?) {
            (Some(old), derived) if !old.accepts_unsealed || derived.is_empty() => {
                old.secrets.clone()
            }
            (_, derived) => derived,
        };
        let is_random = secrets.is_empty();
        secrets.extend(is_random.then(|| Secret::verbatim(&password::generate())));
        let secrets = SealSecrets::new(secrets);
        self.install(&secrets)?;
        if old != Some(&secrets) {
            report += &format!("Changed: this server seals its keys with the secret in {path}.\n");
        }
        if !self.is_running() {
            return Ok(report + "Start pg-witness, and run this command again.\n");
        }
        self.await_reload(&secrets)?;
        self.seal_config(&secrets)?;
        // The service begins by itself. The wait only makes the report true, and can end without that.
        let (seal, mut is_enforced) = (Seal::new(Some(secrets), None), false);
        let _ = retry(|| {
            is_enforced = driver::seal::is_enforced(&self.cluster);
            let store = self.store()?;
            let members = store.records().filter_map(|(key, _)| Key::member(key));
            let is_due = members.count() > 1 && seal.unsealed(&store).is_none();
            (is_enforced || !is_due).then_some(()).ok_or(String::new())
        });
        Ok(report
            + &if is_enforced {
                "This server enforces the seal.\n".into()
            } else if is_random {
                format!(
                    "Copy {path} to the other server, over an encrypted connection, and run this command there.\n"
                )
            } else {
                "This server will enforce the seal when the other one has it too.\n".into()
            })
    }

    fn accept_unsealed(&self) -> Result<String, String> {
        if let Some(old) = &self.cluster.seal {
            self.install(&SealSecrets {
                accepts_unsealed: true,
                ..old.clone()
            })?;
            retry(|| {
                let is_enforced = self.is_running() && driver::seal::is_enforced(&self.cluster);
                (!is_enforced).then_some(()).ok_or(self.not_reloaded())
            })?;
        }
        Ok(
            "This server accepts values without a seal, so the witness can run commands here.\n"
                .into(),
        )
    }

    /// Writes the file for the service's account, and reloads the service. Both are repeated, because an earlier run can
    /// have been interrupted, or the operator can have copied the file.
    fn install(&self, secrets: &SealSecrets) -> Result<(), String> {
        let directory = &self.cluster.data_dir;
        let account = fs::metadata(directory).map_err(|error| {
            format!(
                "cannot open {}: {error}; start pg-witness first",
                directory.display()
            )
        })?;
        let ownership = match Ownership::of(&account) {
            Ownership { user: NOBODY, .. } => Ownership::of_service(&self.configuration)?,
            ownership => ownership.with_mode(0o600),
        };
        file::write(&self.path, secrets.text().as_bytes(), ownership)?;
        if self.is_running() {
            self.reload()?;
        }
        Ok(())
    }

    /// Signals the process itself, because a hand-made server can lack the package's unit.
    fn reload(&self) -> Result<(), String> {
        // The process ID of a container means another process on its host.
        let is_ours = |id: &i32| {
            let name = fs::read_to_string(format!("/proc/{id}/comm"));
            name.is_ok_and(|it| it.starts_with("pg-witness"))
        };
        let process = disk::user_of(&self.cluster.data_dir).filter(is_ours);
        let sent = process
            .and_then(Pid::from_raw)
            .map(|it| kill_process(it, Signal::HUP));
        (sent.and_then(Result::ok))
            .ok_or("cannot reload pg-witness; run this command where that process runs".into())
    }

    fn is_running(&self) -> bool {
        disk::is_in_use(&self.cluster.data_dir)
    }

    fn not_reloaded(&self) -> String {
        format!(
            "pg-witness has not read {}; see its log",
            self.path.display()
        )
    }

    fn patroni_file(&self) -> &str {
        (self.cluster.patroni_config.as_deref()).unwrap_or(DEFAULT_PATRONI_FILE)
    }

    fn store(&self) -> Result<Store, String> {
        let group = Group {
            keys: &self.raft_keys,
        };
        let own = std::slice::from_ref(&self.cluster.self_addr);
        block_on(dcs::read(&group, own)).map(|(_, store)| store)
    }

    /// Waits until the service uses one of `secrets`. Its Patroni's member key shows that, unless the port is shared,
    /// in which case that Patroni can have moved to the other server's port.
    fn await_reload(&self, secrets: &SealSecrets) -> Result<(), String> {
        let patroni = Document::read(self.patroni_file()).map_err(|why| {
            format!("{why}; name Patroni's file with patroni_config in pg-witness's configuration")
        })?;
        let seal = Seal::new(Some(secrets.clone()), None);
        retry(|| {
            let status = block_on(ask_status(
                &self.cluster.self_addr,
                &self.raft_keys,
                STATUS_TIME_MAX,
            ));
            if let Some(port) = status.map_err(|_| self.not_reloaded())?.etcd3 {
                return seal
                    .verifies_url(&port)
                    .then_some(())
                    .ok_or(self.not_reloaded());
            }
            let store = self.store()?;
            let is_own =
                |key| Key::member(key).is_some_and(|it| Some(it.1) == patroni.text("name"));
            let mut own = store.records().filter(|(key, _)| is_own(key));
            let is_sealed = own.all(|(key, record)| seal.verify(key, record).is_ok());
            is_sealed.then_some(()).ok_or(self.not_reloaded())
        })
    }

    /// Lets Patroni write the dynamic configuration again. It is the one that this server's Patroni is shown and has
    /// applied, so this never seals a hidden value.
    fn seal_config(&self, secrets: &SealSecrets) -> Result<(), String> {
        let words = ["edit-config", "--force", "--quiet", "--apply", "-"];
        retry(|| {
            let store = self.store()?;
            let Some(key) = unsealed_config(secrets, &store) else {
                return Ok(());
            };
            for value in ["true", "null"] {
                patronictl::run(
                    self.patroni_file(),
                    &words,
                    &format!("{TEMPORARY_KEY}: {value}"),
                )?;
            }
            Err(format!(
                "{} has no valid seal; see pg-witness help a-hidden-key",
                shown(key)
            ))
        })
    }
}

/// Returns the secrets of the cluster's private keys. There are two during a key change, and none in a hand-made cluster.
fn derived_secrets() -> Result<Vec<Secret>, String> {
    let paths = ["cluster.key", "next.key"].map(|it| Path::new(PATRONI_DIRECTORY).join(it));
    let existing = paths.iter().take_while(|it| it.exists());
    existing
        .map(|it| Ok(secrets_file::derive(&config::read_file(it)?.text)))
        .collect()
}
