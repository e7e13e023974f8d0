//! The operator's copy of an appliance's files, and the keys that belong to it.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pysyncobj::Key;
use pysyncobj::address::Address;
use pysyncobj::utility::StatusReply;
use zeroize::Zeroizing;

use super::{Action, ApplianceArgs};
use crate::appliance::remote::keys::{
    APPLIANCE_KEY_FILE, ApplianceKey, OPERATOR_KEY_FILE, OperatorKey,
};
use crate::appliance::remote::request::{Files, is_file_name};
use crate::appliance::remote::{CONFIGURATION, REPORT_FILE};
use crate::cli::failure::Failure;
use crate::cli::output::write_private;
use crate::cli::upload::Port;
use crate::config::{self, ClusterConfig, Config, ConfigSource, Env, ON_A_BOARD, shown};
use crate::reactor;
use crate::util::limits::{REMOTE_BYTES_MAX, REMOTE_FILES_MAX};
use crate::util::secret::Secret;
use crate::util::text::decode_lossy;

/// A directory with a valid configuration.
pub(super) struct Directory {
    path: PathBuf,
    pub config: Config,
    pub key: OperatorKey,
    /// The appliance's current Raft password, if it differs from the directory's.
    current_password: Option<Secret>,
}

impl Directory {
    pub fn read(args: &ApplianceArgs, env: &Env) -> Result<Self, Failure> {
        let source = ConfigSource::named(Some(args.directory().join(CONFIGURATION)));
        let password = |file: &Path| config::read_password(file, "--password-file", env);
        Ok(Self {
            config: config::load(&source, &on_card(args.directory()))?,
            key: read_key(&key_file(args)).map_err(Failure::Failed)?,
            current_password: args.password_file.as_deref().map(password).transpose()?,
            path: args.directory().into(),
        })
    }

    /// Returns the cluster through whose Raft port the request is sent.
    pub fn cluster(&self, args: &ApplianceArgs) -> Result<&ClusterConfig, String> {
        let clusters = &self.config.clusters;
        let is_repair = matches!(args.action, Action::Adopt { .. } | Action::Reset { .. });
        let found = match &args.cluster {
            Some(name) => clusters.iter().find(|it| it.name == *name),
            None => clusters
                .first()
                .filter(|_| clusters.len() == 1 || !is_repair),
        };
        found.ok_or_else(|| {
            let names: Vec<_> = clusters.iter().map(|it| shown(&it.name)).collect();
            format!(
                "name one of these clusters with --cluster: {}",
                names.join(", ")
            )
        })
    }

    /// Returns the port at which the appliance serves `cluster` now.
    pub fn port(&self, args: &ApplianceArgs, cluster: &ClusterConfig) -> Port {
        Port {
            address: (args.address.as_ref().unwrap_or(&cluster.self_addr)).clone(),
            keys: keys_of(self.current_password.as_ref().or(cluster.password.as_ref())),
        }
    }

    /// Returns the path of the configuration file.
    pub fn file(&self) -> PathBuf {
        self.path.join(CONFIGURATION)
    }

    /// Returns the configuration that the directory would have with `text` in that file.
    pub fn config_with(&self, text: &str) -> Result<Config, String> {
        Ok(config::load_unwritten(
            &self.file(),
            text,
            &on_card(&self.path),
        )?)
    }

    /// Returns the name and the port of each cluster but `asked`, which the appliance serves at `current`.
    /// If that has another host than `self_addr`, so have the other clusters on the same host.
    pub fn other_ports(&self, asked: &ClusterConfig, current: &Address) -> Vec<(String, Port)> {
        let former_keys = keys_of(self.current_password.as_ref());
        let port = |cluster: &ClusterConfig| {
            let own = &cluster.self_addr;
            let moved = format!("{}:{}", current.host(), own.port()).parse().ok();
            let moved = moved.filter(|_| own.host() == asked.self_addr.host());
            let mut keys = keys_of(cluster.password.as_ref());
            if !keys.is_empty() {
                keys.extend(former_keys.iter().cloned());
            }
            let address = moved.unwrap_or_else(|| own.clone());
            (cluster.name.clone(), Port { address, keys })
        };
        let others = self
            .config
            .clusters
            .iter()
            .filter(|it| it.name != asked.name);
        others.map(port).collect()
    }

    /// Returns where the appliance must answer with this configuration: at its new `self_addr`, or
    /// at the `current` address if `self_addr` stays as `status` reports it.
    pub fn new_port(
        &self,
        cluster: &ClusterConfig,
        current: &Address,
        status: &StatusReply,
    ) -> Port {
        let stays = status.this.as_ref() == Some(&cluster.self_addr);
        Port {
            address: if stays { current } else { &cluster.self_addr }.clone(),
            keys: keys_of(cluster.password.as_ref()),
        }
    }

    /// Reads the files to send. Hidden files, and the key that the card already has, are omitted.
    pub fn files(&self) -> Result<Files, String> {
        let failed = |error: io::Error| format!("{}: {error}", self.path.display());
        let (mut files, mut total) = (Files::new(), 0_usize);
        for entry in fs::read_dir(&self.path).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            // The appliance changes that file, which would then override all received ones.
            if !is_file_name(&name) || name.eq_ignore_ascii_case(REPORT_FILE) {
                continue;
            }
            let refuse = |why: &str| Err(format!("{}: {why}", path.display()));
            if !path.is_file() {
                return refuse("only files can be sent; move it out of the directory");
            }
            let contents = read(&path)?;
            total = total.saturating_add(contents.len());
            if OperatorKey::is_in(&contents) {
                return refuse(
                    "the operator's key must not reach the appliance; move it out of the directory",
                );
            } else if total > REMOTE_BYTES_MAX || files.len() == REMOTE_FILES_MAX {
                return refuse(&format!(
                    "the directory exceeds the limit of {REMOTE_FILES_MAX} files and {REMOTE_BYTES_MAX} bytes"
                ));
            } else if name != APPLIANCE_KEY_FILE {
                files.push((name.into(), contents));
            } else if ApplianceKey::parse(&decode_lossy(&contents)).as_ref()
                != Some(self.key.appliance_key())
            {
                return refuse(
                    "it does not match the operator's key, and can be replaced only on the card",
                );
            }
        }
        Ok(files)
    }
}

/// The variables of this host do not apply to the appliance.
fn on_card(directory: &Path) -> Env {
    Env::default().with(ON_A_BOARD, "1").with_card(directory)
}

pub(super) fn keys_of(password: Option<&Secret>) -> Vec<Arc<Key>> {
    let derive = |it: &Secret| Arc::new(Key::derive(it.expose()));
    password.map(derive).into_iter().collect()
}

fn key_file(args: &ApplianceArgs) -> PathBuf {
    let beside = || match (args.directory().parent(), args.directory().file_name()) {
        (Some(parent), Some(_)) => parent.join(OPERATOR_KEY_FILE),
        _ => args.directory().join("..").join(OPERATOR_KEY_FILE),
    };
    args.key_file.clone().unwrap_or_else(beside)
}

fn read_key(file: &Path) -> Result<OperatorKey, String> {
    let remedy =
        "name the operator's key with --key, or see pg-witness help appliance-updates/keys";
    let text = read(file).map_err(|error| format!("{error}; {remedy}"))?;
    OperatorKey::parse(&decode_lossy(&text))
        .ok_or_else(|| format!("{}: not an operator's key; {remedy}", file.display()))
}

/// Reads a file, or one byte more than a request can hold.
fn read(file: &Path) -> Result<Zeroizing<Vec<u8>>, String> {
    let limit = u64::try_from(REMOTE_BYTES_MAX).map_or(u64::MAX, |it| it.saturating_add(1));
    let mut bytes = Zeroizing::new(Vec::new());
    File::open(file)
        .and_then(|it| it.take(limit).read_to_end(&mut bytes))
        .map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(bytes)
}

/// Returns a new random key, or `None` in a build without TLS.
pub(in crate::cli) fn new_key() -> Option<OperatorKey> {
    OperatorKey::new(reactor::draw(), reactor::draw())
}

/// Writes a new pair of keys. The operator's key is never overwritten. The appliance's is derived
/// from it, so replacing that one loses nothing.
pub(super) fn create_keys(args: &ApplianceArgs) -> Result<String, String> {
    let key = new_key().ok_or("cannot create a key")?;
    let (own, card) = (key_file(args), args.directory().join(APPLIANCE_KEY_FILE));
    let failed = |file: &Path, error| format!("cannot create {}: {error}", file.display());
    write_private(&own, &key.text()).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => format!(
            "{} exists and is never overwritten; to replace the key, delete that file first",
            own.display()
        ),
        _ => failed(&own, error),
    })?;
    let _ = fs::remove_file(&card);
    if let Err(error) = write_private(&card, &key.appliance_key().text()) {
        let _ = fs::remove_file(&own);
        return Err(failed(&card, error));
    }
    Ok(format!(
        "Copy all files of {} to the card's partition PGWITNESS; with only the key, the appliance would discard \
         the configuration that it has received. Keep {} secret, and off the card.",
        args.directory().display(),
        own.display()
    ))
}
