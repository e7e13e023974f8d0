//! The audit: once a minute, a new session reads the state that ordinary administration can break.
//!
//! It needs the probe's login, and writes nothing. Only `hba` and `disks` need a privilege. A statement that fails
//! leaves only its own part of the report unknown. `task` has the I/O, `sql` the statements, and `archiver`
//! decides whether WAL waits. `failover` compares the servers.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::reactor::Instant;

mod archiver;
mod disks;
mod hba;
mod logical;
mod sql;
mod task;

pub use self::disks::DiskUse;
pub use self::hba::HbaFault;
pub use self::logical::{LogicalSlot, UnguardedReplication};
pub use self::task::Auditor;

/// The role setting in which `archive-wal` records the first file that the archive lacks. The commit guard may
/// reserve the prefix `pg_witness`.
pub const ARCHIVE_GAP_SETTING: &str = "pg_witness_archive.gap";

/// The role setting in which the package's backup job records its last success, in seconds since 1970.
const BACKUP_TIME_SETTING: &str = "pg_witness_archive.backup_time";

/// The result of one audit of one server. All texts are bounded and printable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditReport {
    /// The start of the audit.
    pub at: Instant,
    /// The first audit that found a completed segment waiting, if none has been archived since.
    pub unarchived_since: Option<Instant>,
    /// Whether the server is a standby whose `archive_command` is failing.
    pub standby_archiver_fails: bool,
    /// The first file that a restore of the latest backup needs, and that the archive lacks.
    pub archive_gap: Option<Rc<str>>,
    /// The seconds since the last backup by the package's job, if that has ever succeeded.
    pub backup_age_s: Option<u64>,
    /// The server's message, if the session could not load a library.
    pub library_error: Option<Rc<str>>,
    /// Whether `pg_witness.commit_guard` is on, although new sessions may not load the commit guard.
    pub lacks_commit_guard: bool,
    /// The state of the server's logical replication, if it does not wait for the standby.
    pub unguarded_replication: Option<UnguardedReplication>,
    /// The usable logical slots, if they could be read.
    pub logical_slots: Option<Vec<LogicalSlot>>,
    /// The fault of `pg_hba.conf`, if the audit may check that file.
    pub hba_fault: Option<HbaFault>,
    /// The fullest of the server's disks, if the audit may measure them.
    pub fullest_disk: Option<DiskUse>,
    /// The databases in which the server has counted checksum failures, in words.
    pub checksum_failures: Option<Rc<str>>,
    /// The first few settings with which a database or role does not wait for the standby.
    pub asynchronous: Vec<AsynchronousSetting>,
    /// The number of all such settings.
    pub asynchronous_count: usize,
    /// The roles that the cluster may need.
    pub roles: Vec<AuditedRole>,
    /// The inventories that could be read.
    pub inventories: BTreeMap<InventoryKind, Inventory>,
}

impl AuditReport {
    /// Returns a report without any result.
    pub fn new(at: Instant) -> Self {
        Self {
            at,
            unarchived_since: None,
            standby_archiver_fails: false,
            archive_gap: None,
            backup_age_s: None,
            library_error: None,
            lacks_commit_guard: false,
            unguarded_replication: None,
            logical_slots: None,
            hba_fault: None,
            fullest_disk: None,
            checksum_failures: None,
            asynchronous: Vec::new(),
            asynchronous_count: 0,
            roles: Vec::new(),
            inventories: BTreeMap::new(),
        }
    }
}

/// Names, each with a hash of its value. A hash is guessable, so it must never be shown or shared.
pub type Inventory = BTreeMap<Rc<str>, i32>;

/// The state that replication does not copy, and that should be equal on all servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum InventoryKind {
    /// The settings that a reload applies, unless they have their defaults.
    Settings,
    /// The settings that need a restart or a preloaded library, unless they have their defaults.
    RestartSettings,
    /// The extensions whose files are installed, with their default versions.
    Extensions,
    /// The collation providers, with their versions.
    Collations,
    /// The locales of databases that the operating system lacks.
    MissingLocales,
    /// The records of a valid `pg_hba.conf`, as one entry.
    Hba,
}

/// The sessions to which an `ALTER DATABASE` or `ALTER ROLE` of `synchronous_commit` applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AsynchronousSetting {
    /// The role, or `None` for all roles.
    pub role: Option<Rc<str>>,
    /// The database, or `None` for all databases.
    pub database: Option<Rc<str>>,
}

/// A role. One that has several WAL senders appears once for each.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditedRole {
    /// The role's name.
    pub name: Rc<str>,
    /// Whether its password has expired, by the server's clock.
    pub is_expired: bool,
    /// Whether the role has `LOGIN`.
    pub can_log_in: bool,
    /// Whether the role has `REPLICATION` or `SUPERUSER`.
    pub can_replicate: bool,
    /// Whether the role is the superuser of Patroni's own session.
    pub runs_patroni: bool,
    /// Whether the role was granted the function with which `pg_rewind` reads files.
    pub has_rewind_grant: bool,
    /// The `application_name` of its WAL sender.
    pub streams_to: Option<Rc<str>>,
}
