//! The record of the package's catch-up script in Patroni's dynamic configuration, which Patroni stores
//! and ignores.

use super::IDENT_MAP;
use crate::util::json::Object;

/// The section with the record. `new-cluster` writes its key `generated`, and the script writes `servers`,
/// and also `primary` on a primary. Each value is a revision.
pub const SECTION: &str = "pg_witness_catch_up";

/// The section's key with the fingerprint of the key pair that `cluster-key` has installed on every member.
pub const KEY: &str = "key";

/// The section's key with each member's stage while that command is unfinished.
pub const NEXT_KEY: &str = "next_key";

/// The revision of the settings that `new-cluster` writes, and that the script adds.
pub const REVISION: u64 = 6;

/// The revision of version 0.10.0. The script has only the later steps.
const BASE_REVISION: u64 = 5;

/// The first revision in which `new-cluster` creates the cluster's key.
const KEY_REVISION: u64 = 4;

/// The script's path on a server.
pub const SCRIPT: &str = "/usr/share/pg-witness/catch-up.sh";

/// The number of servers that are read from the record.
const SERVERS_MAX: usize = 32;

/// The runs of the script and of `cluster-key` in a cluster that `new-cluster` has generated or converted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CatchUpRuns {
    generated: u64,
    primary: u64,
    servers: Vec<(String, u64)>,
    /// `true` if the servers do not yet verify each other with the cluster's key.
    pub lacks_key: bool,
    /// `true` if a member has begun to install a key, and not all have finished.
    pub is_changing_key: bool,
}

impl CatchUpRuns {
    /// Returns `None` if the cluster lacks the map that `new-cluster` has written since version 0.7.0.
    pub(crate) fn read(config: &Object<'_>, postgresql: &Object<'_>) -> Option<Self> {
        postgresql.strings_with("pg_ident", IDENT_MAP).next()?;
        let section = config.object(SECTION).unwrap_or_default();
        let servers = section.object("servers").unwrap_or_default();
        let revision = |object: &Object<'_>, key: &str| object.get::<u64>(&[key]).unwrap_or(0);
        let names = servers.names(SERVERS_MAX);
        let generated = revision(&section, "generated");
        Some(Self {
            generated,
            lacks_key: generated < KEY_REVISION && section.get::<String>(&[KEY]).is_none(),
            is_changing_key: section.object(NEXT_KEY).is_some_and(|it| !it.is_empty()),
            primary: revision(&section, "primary"),
            servers: Vec::from_iter(names.iter().map(|it| (it.clone(), revision(&servers, it)))),
        })
    }

    /// Returns `true` if the script must run on this server. One of its steps needs a primary.
    pub fn is_due(&self, server: &str, is_primary: bool) -> bool {
        let is_pending = |revision: u64| self.generated.max(revision) < REVISION;
        is_pending(self.revision_of(server)) || is_primary && is_pending(self.primary)
    }

    /// Returns `true` if the script of version 0.10.0 must run on this server first. Some of its steps need
    /// a primary. Once both servers have run it, a replacement gets the settings with its files.
    pub fn needs_earlier_script(&self, server: &str, is_primary: bool) -> bool {
        let finished = self.servers.iter().filter(|it| it.1 >= BASE_REVISION);
        let has_own_steps = self.revision_of(server) >= BASE_REVISION || finished.count() >= 2;
        let has_shared_steps = !is_primary || self.primary >= BASE_REVISION;
        self.generated < BASE_REVISION && !(has_own_steps && has_shared_steps)
    }

    fn revision_of(&self, server: &str) -> u64 {
        let run = self.servers.iter().find(|it| it.0 == server);
        run.map_or(0, |it| it.1)
    }
}
