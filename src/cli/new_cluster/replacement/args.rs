//! The arguments of `pg-witness replace-host`. Pure.

use crate::cli::arguments::Arguments;
use crate::cli::failure::UsageError;
use crate::cli::new_cluster::args::{self, NewHost, PlatformOptions};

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

/// Parses `replace-host NAME[=HOST]` and its options.
pub(in crate::cli) fn parse(arguments: &mut Arguments) -> Result<ReplaceArgs, UsageError> {
    let word = arguments.word().ok_or_else(|| {
        UsageError::new("name the lost server, or witness, with any new address: pg-witness replace-host pg2=10.0.4.1")
    })?;
    let word = word.to_string_lossy();
    let (name, new) = match word.split_once('=') {
        None => (&*word, None),
        Some((WITNESS, _)) => (WITNESS, Some(args::witness_host(&word)?)),
        Some((name, _)) => (name, Some(args::host(&word)?)),
    };
    let platform = PlatformOptions::parse(arguments)?;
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
