//! The arguments that several commands take. Their comments are their help.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::failure::UsageError;
use crate::config::{ConfigSource, DEFAULT_PATRONI_FILE};

#[derive(Debug, Args)]
pub(super) struct ConfigOption {
    /// Read the configuration from FILE.
    #[arg(short, long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

impl ConfigOption {
    pub(super) fn source(&self) -> ConfigSource {
        ConfigSource::named(self.config.clone())
    }
}

#[derive(Debug, Args)]
pub(super) struct ConfigOrFile {
    /// Patroni's YAML or pg-witness's JSON. The default is the first available of: PATRONI_CONFIGURATION,
    /// PATRONI_RAFT_SELF_ADDR and related environment variables, /etc/pg-witness/config, and a demonstration
    /// cluster on 127.0.0.1:2222.
    #[arg(conflicts_with = "config")]
    file: Option<PathBuf>,
    #[command(flatten)]
    option: ConfigOption,
}

impl ConfigOrFile {
    pub(super) fn source(self) -> ConfigSource {
        ConfigSource::named(self.file.or(self.option.config))
    }
}

#[derive(Debug, Args)]
pub(super) struct NamedCluster {
    /// The name of the cluster.
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    #[command(flatten)]
    pub config: ConfigOption,
}

#[derive(Debug, Args)]
pub(super) struct PatroniFile {
    /// Patroni's configuration.
    #[arg(default_value = DEFAULT_PATRONI_FILE)]
    pub file: PathBuf,
}

#[derive(Debug, Args)]
pub(super) struct AcceptLoss {
    /// Confirm that DCS writes and PostgreSQL commits may be lost.
    #[arg(long)]
    pub accept_loss: bool,
}

impl AcceptLoss {
    pub(super) fn require_for_adopt(&self) -> Result<(), UsageError> {
        let why = "adopt discards DCS writes that the surviving server never received; confirm with --accept-loss";
        self.accept_loss.ok_or_else(|| UsageError::new(why))
    }
}

#[derive(Debug, Args)]
pub(super) struct JsonOption {
    /// Print JSON.
    #[arg(long, global = true)]
    json: bool,
    /// Print text or JSON.
    #[arg(short, long, global = true, value_name = "FORMAT")]
    output: Option<Output>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Output {
    Text,
    Json,
}

impl JsonOption {
    pub(super) fn is_set(&self) -> bool {
        self.json || self.output == Some(Output::Json)
    }
}

/// Parses a whole number of seconds.
pub(super) fn seconds(text: &str) -> Result<Duration, &'static str> {
    let seconds = text
        .parse::<u32>()
        .or(Err("must be a number of seconds, such as 60"))?;
    Ok(Duration::from_secs(seconds.into()))
}
