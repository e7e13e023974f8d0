//! The record of the package's catch-up script in Patroni's dynamic configuration, which Patroni stores
//! and ignores. It is outside the section `pg_witness`, in which version 0.7.0 rejects an unknown key.

use super::IDENT_MAP;
use crate::util::json::Object;

/// The section with the record. `new-cluster` writes its key `generated`, and the script writes `servers`,
/// and on a primary also `primary`. Each value is a revision.
pub const SECTION: &str = "pg_witness_catch_up";

/// The revision of the settings that `new-cluster` writes, and that the script adds.
pub const REVISION: u64 = 2;

/// The script's path on a server.
pub const SCRIPT: &str = "/usr/share/pg-witness/catch-up.sh";

/// The number of servers that are read from the record.
const SERVERS_MAX: usize = 32;

/// The runs of the script in a cluster that an earlier `new-cluster` has generated or converted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CatchUpRuns {
    servers: Vec<String>,
    has_run_on_a_primary: bool,
}

impl CatchUpRuns {
    /// Returns `None` if the cluster was generated with the current settings, or lacks the map that
    /// `new-cluster` has written since version 0.7.0.
    pub(in crate::patroni) fn read(config: &Object<'_>, postgresql: &Object<'_>) -> Option<Self> {
        postgresql.strings_with("pg_ident", IDENT_MAP).next()?;
        let section = config.object(SECTION).unwrap_or_default();
        let servers = section.object("servers").unwrap_or_default();
        let mut names = servers.names(SERVERS_MAX);
        names.retain(|it| is_current(&servers, it));
        (!is_current(&section, "generated")).then(|| Self {
            servers: names,
            has_run_on_a_primary: is_current(&section, "primary"),
        })
    }

    /// Returns `true` if the script must run on this server. Some steps need a primary, so the script
    /// can be due again after a switchover.
    pub fn is_due(&self, server: &str, is_primary: bool) -> bool {
        !self.servers.iter().any(|it| it == server) || (is_primary && !self.has_run_on_a_primary)
    }
}

fn is_current(object: &Object<'_>, key: &str) -> bool {
    object.get::<u64>(&[key]).is_some_and(|it| it >= REVISION)
}
