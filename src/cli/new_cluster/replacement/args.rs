//! The arguments of `pg-witness replace-host`. Pure.

use crate::cli::failure::UsageError;
use crate::cli::new_cluster::args::{self, PlatformOptions};
use crate::cli::new_cluster::host::NewHost;

/// The witness has no name in the cluster, so this word selects it.
pub(super) const WITNESS: &str = "witness";

/// The host to replace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplaceArgs {
    /// A server's name in Patroni, or [`WITNESS`].
    pub(super) name: String,
    /// `None` keeps the old address.
    pub(super) new: Option<NewHost>,
    pub(super) platform: PlatformOptions,
}

#[derive(Debug, Clone, clap::Args)]
pub(in crate::cli) struct ReplaceHostArgs {
    /// The lost server's name in Patroni, or the word witness. Without HOST, the new host has the old address.
    #[arg(value_name = "NAME[=HOST]")]
    word: String,
    #[command(flatten)]
    platform: PlatformOptions,
}

impl ReplaceHostArgs {
    pub(in crate::cli) fn checked(self) -> Result<ReplaceArgs, UsageError> {
        let Self { word, platform } = self;
        let (name, new) = match word.split_once('=') {
            None => (&*word, None),
            Some((WITNESS, _)) => (WITNESS, Some(args::witness_host(&word)?)),
            Some((name, _)) => (name, Some(args::host(&word)?)),
        };
        if name != WITNESS && platform != PlatformOptions::default() {
            return Err(UsageError::new(
                "--witness and --static-address apply only to replace-host witness",
            ));
        }
        Ok(ReplaceArgs {
            name: args::name(name)?,
            new,
            platform,
        })
    }
}
