//! Generates passwords, and finds the password of the Raft group that a command contacts.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use pysyncobj::Key;
use pysyncobj::address::Address;
use zeroize::Zeroizing;

use super::configured::{configured_if_possible, usable};
use super::failure::Failure;
use crate::config::{self, ConfigSource, Env, Source};
use crate::reactor;
use crate::util::secret::Secret;

/// The variable that holds the password for Patroni.
const PASSWORD_VARIABLE: &str = "PATRONI_RAFT_PASSWORD";

/// Returns a random password that needs no escaping.
pub(super) fn generate() -> Zeroizing<String> {
    Zeroizing::new(format!("{:032x}", reactor::draw::<u128>()))
}

/// A file with the password, or a configuration that has it. Without both, the password is in the environment, or
/// in the configuration of this host.
#[derive(Debug, clap::Args)]
pub struct PasswordSource {
    /// Read the Raft password from FILE.
    #[arg(long, global = true, value_name = "FILE", conflicts_with = "config")]
    password_file: Option<PathBuf>,
    /// Read the Raft password from this configuration.
    #[arg(short, long, global = true, value_name = "FILE")]
    config: Option<PathBuf>,
}

impl PasswordSource {
    /// Returns the configuration that is named, or else this host's. A data node with `raft:` has only
    /// Patroni's file.
    pub fn config(&self, env: &Env) -> ConfigSource {
        let own = ConfigSource::named(self.config.clone());
        let patronis = ConfigSource::named(Some(config::DEFAULT_PATRONI_FILE.into()));
        let has_file = self.config.is_some() || fs::symlink_metadata(config::DEFAULT_FILE).is_ok();
        let is_unconfigured =
            !has_file && !usable(&own, env).is_ok_and(|it| it.source != Source::Demo);
        if is_unconfigured && config::load(&patronis, env).is_ok() {
            patronis
        } else {
            own
        }
    }

    /// The key of the group of `node`; none if it has no password.
    ///
    /// # Errors
    /// What is named cannot be read, or does not know the node.
    pub fn keys(&self, node: &Address, env: &Env) -> Result<Vec<Arc<Key>>, Failure> {
        let password = self.password(node, env)?;
        let keys = password
            .iter()
            .map(|password| Key::derive(password.expose()));
        Ok(keys.map(Arc::new).collect())
    }

    /// Never from the command line, which others can read (S11).
    fn password(&self, node: &Address, env: &Env) -> Result<Option<Secret>, Failure> {
        if let Some(file) = &self.password_file {
            return Ok(Some(config::read_password(file, "--password-file", env)?));
        }
        if self.config.is_none()
            && let Some(password) = env.text(PASSWORD_VARIABLE)?
        {
            return Ok(Secret::new(password));
        }
        if self.config.is_none()
            && let Some(file) = env.path(config::PASSWORD_FILE)
        {
            let variable = config::PASSWORD_FILE;
            return Ok(Some(config::read_password(file, variable, env)?));
        }
        let Some(config) = configured_if_possible(&self.config(env), env)? else {
            return Ok(None);
        };
        let mut knowing = config
            .clusters
            .iter()
            .filter(|cluster| cluster.self_addr == *node || cluster.partner_addrs.contains(node));
        match (knowing.next(), config.clusters.as_slice()) {
            (Some(cluster), _) => Ok(cluster.password.clone()),
            // Not named for this question: the node may be of another cluster.
            (None, _) if self.config.is_none() => Ok(None),
            (None, [cluster]) => Ok(cluster.password.clone()),
            (None, _) => Err(Failure::Failed(format!(
                "{}: no cluster in this configuration has the member {node}, so its Raft password \
                 is unknown; use --password-file",
                config.source
            ))),
        }
    }
}
