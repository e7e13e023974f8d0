//! The settings of a server that depend on its host, which the installation, a conversion, a replacement and the
//! catch-up script share. Each step can be repeated, keeps the operator's own values, and reports what it has done.

use std::fmt;
use std::path::Path;

use super::Document;
use crate::config::PatroniAccess;

mod etcd3_tls;
mod guard;
mod kernel;
mod passwords;
mod rewind_slot;
pub mod sizing;
mod wrappers;

pub use etcd3_tls::LoopbackPort;
pub use wrappers::install_postgres as install_postgres_wrapper;

/// A step of `pg-witness prepare`, whose help describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Step {
    Limits,
    Wrappers,
    BinName,
    Guard,
    Kernel,
    Memory,
    Resize,
    Disk,
    RewindSlot,
    Passwords,
    Etcd3Key,
    Etcd3Tls,
}

/// One line of a step's report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Changed(String),
    /// The operator's own value stays.
    Kept(String),
    Note(String),
    Warning(String),
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Changed(text) => write!(f, "Changed: {text}"),
            Self::Kept(text) => write!(f, "Kept: {text}"),
            Self::Note(text) => write!(f, "Note: {text}"),
            Self::Warning(text) => write!(f, "Warning: {text}"),
        }
    }
}

pub type Report = Vec<Outcome>;

impl Step {
    /// The steps that suit every server.
    pub const DEFAULT: [Self; 5] = [
        Self::Limits,
        Self::Wrappers,
        Self::BinName,
        Self::Guard,
        Self::Kernel,
    ];

    /// `file` is Patroni's configuration.
    pub fn apply(self, file: &Path, report: &mut Report) -> Result<(), String> {
        let patroni = || PatroniAccess::read(file);
        match self {
            Self::Limits => sizing::limit_bootstrap(file, &patroni()?, report),
            Self::Wrappers => wrappers::install(file, &patroni()?, report),
            Self::BinName => wrappers::name(file, report),
            Self::Guard => guard::install(&patroni()?, report),
            Self::Kernel => kernel::tune(report),
            Self::Memory => sizing::keep_or_size_memory(report),
            Self::Resize => sizing::size_memory(report),
            Self::Disk => sizing::check_disk(&patroni()?, report),
            Self::RewindSlot => rewind_slot::replace(&patroni()?, report),
            Self::Passwords => passwords::set(file, &patroni()?, report),
            Self::Etcd3Key => etcd3_tls::create_key_pair(file, report).map(drop),
            Self::Etcd3Tls => etcd3_tls::enable(file, report),
        }
    }
}

/// Edits Patroni's file. An operator who has given a setting an anchor wants its aliases to have the same value.
fn edit(
    file: &Path,
    change: impl FnOnce(&mut Document) -> Result<(), String>,
) -> Result<bool, String> {
    Document::edit(file, |document| {
        document.follow_aliases();
        change(document)
    })
}
