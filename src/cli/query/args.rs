//! The arguments of the commands that query the running witness.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;

use super::{Format, QueryArgs, TlsArguments};
use crate::cli::failure::UsageError;
use crate::cli::options::{ConfigOption, JsonOption, seconds};
use crate::config::{is_configuration, shown};
use crate::net::tls::KeyPairFiles;
use crate::status::table::Detail;

#[derive(Debug, Args)]
pub(in crate::cli) struct Target {
    /// Query the pg-witness whose status page has this URL.
    #[arg(long)]
    url: Option<String>,
    /// Authenticate with the bearer token in FILE.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Verify the status port's certificate with these CAs instead of the system's.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Present this client certificate.
    #[arg(long, value_name = "FILE")]
    cert_file: Option<PathBuf>,
    /// Read the private key of --cert-file from this file.
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    key_file: Option<PathBuf>,
    #[command(flatten)]
    config: ConfigOption,
}

impl Target {
    pub(in crate::cli) fn query(self) -> QueryArgs {
        let identity = self.cert_file.map(|cert_file| KeyPairFiles {
            key_file: self.key_file.unwrap_or_else(|| cert_file.clone()),
            cert_file,
        });
        QueryArgs {
            url: self.url,
            token_file: self.token_file,
            tls: TlsArguments {
                ca_file: self.ca_file,
                identity,
            },
            config: self.config.source(),
            ..QueryArgs::default()
        }
    }
}

#[derive(Debug, Args)]
struct Selection {
    /// An argument that names a file means --config FILE; any other means --cluster NAME.
    #[arg(value_name = "FILE|CLUSTER")]
    word: Option<PathBuf>,
    #[command(flatten)]
    target: Target,
}

impl Selection {
    fn query(mut self, mut cluster: Option<String>) -> Result<QueryArgs, UsageError> {
        let name = |word: &Path| word.to_string_lossy().into_owned();
        let repeated = match &self.word {
            Some(word) if is_configuration(word) => self
                .target
                .config
                .config
                .replace(word.clone())
                .and(Some("--config")),
            Some(word) => cluster.replace(name(word)).and(Some("--cluster")),
            None => None,
        };
        if let Some((option, word)) = repeated.zip(self.word) {
            let word = shown(&name(&word));
            return Err(UsageError::new(format!(
                "{option} is given already; remove \"{word}\""
            )));
        }
        Ok(QueryArgs {
            cluster,
            ..self.target.query()
        })
    }
}

#[derive(Debug, Args)]
struct WatchOption {
    /// Repeat the query every two seconds.
    #[arg(long)]
    watch: bool,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct AliveArgs {
    #[command(flatten)]
    repetition: WatchOption,
    #[command(flatten)]
    selection: Selection,
}

impl AliveArgs {
    pub(in crate::cli) fn query(self) -> Result<QueryArgs, UsageError> {
        Ok(QueryArgs {
            watch: self.repetition.watch,
            ..self.selection.query(None)?
        })
    }
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ListArgs {
    #[command(flatten)]
    json: JsonOption,
    /// Show only this cluster.
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    #[command(flatten)]
    selection: Selection,
}

impl ListArgs {
    pub(in crate::cli) fn query(self) -> Result<QueryArgs, UsageError> {
        let format = if self.json.is_set() {
            Format::Json
        } else {
            Format::Text
        };
        Ok(QueryArgs {
            format,
            ..self.selection.query(self.cluster)?
        })
    }
}

#[derive(Debug, Args)]
pub(in crate::cli) struct WatchedArgs {
    #[command(flatten)]
    repetition: WatchOption,
    #[command(flatten)]
    list: ListArgs,
}

impl WatchedArgs {
    pub(in crate::cli) fn query(self) -> Result<QueryArgs, UsageError> {
        Ok(QueryArgs {
            watch: self.repetition.watch,
            ..self.list.query()?
        })
    }
}

#[derive(Debug, Args)]
pub(in crate::cli) struct FormattedArgs {
    /// Select the output format. charm imitates Canonical's watcher charm; nagios applies only to status.
    #[arg(long)]
    format: Option<Format>,
    #[command(flatten)]
    watched: WatchedArgs,
}

impl FormattedArgs {
    pub(in crate::cli) fn query(self) -> Result<QueryArgs, UsageError> {
        let why = "the format nagios applies only to the status command";
        (self.format != Some(Format::Nagios)).ok_or_else(|| UsageError::new(why))?;
        let query = self.watched.query()?;
        Ok(QueryArgs {
            format: self.format.unwrap_or(query.format),
            ..query
        })
    }
}

#[derive(Debug, Args)]
pub(in crate::cli) struct StatusArgs {
    /// Also print every check, the predicted effect of each host or network failure, all advice, and resource usage.
    #[arg(short, long, conflicts_with = "short", overrides_with = "verbose")]
    verbose: bool,
    /// Print one line: the failover verdict and whether writes are accepted.
    #[arg(long)]
    short: bool,
    /// Equivalent to --format nagios.
    #[arg(long)]
    nagios: bool,
    /// Wait up to SECONDS for a Yes with accepted writes, and succeed only then.
    #[arg(long, value_name = "SECONDS", value_parser = seconds, conflicts_with = "watch")]
    wait: Option<Duration>,
    #[command(flatten)]
    formatted: FormattedArgs,
}

impl StatusArgs {
    pub(in crate::cli) fn query(self) -> Result<QueryArgs, UsageError> {
        let query = self.formatted.watched.query()?;
        let format = self.formatted.format.unwrap_or(match query.format {
            Format::Text if self.nagios => Format::Nagios,
            format => format,
        });
        let detail = match (self.verbose, self.short) {
            (false, false) => Detail::Normal,
            _ if format != Format::Text => {
                return Err(UsageError::new(
                    "--verbose and --short apply only to the text format",
                ));
            }
            (true, _) => Detail::Verbose,
            (_, true) => Detail::Short,
        };
        let why = "--wait cannot be combined with the format nagios";
        (self.wait.is_none() || format != Format::Nagios).ok_or_else(|| UsageError::new(why))?;
        Ok(QueryArgs {
            format,
            detail,
            wait: self.wait,
            ..query
        })
    }
}
