//! Reads the keys that Patroni writes to the DCS (spec 6.3), as the release that wrote them
//! interprets them. No other module knows their names or their JSON.
//!
//! Every Raft member can write to the DCS, so all values are untrusted: a malformed field is skipped,
//! and [`Name`] limits what a message shows of a text.
//!
//! * [`Key`]: the layout of the keys.
//! * [`MemberKey`], [`Config`], [`Sync`], [`Requested`] and [`timelines`]: their values.
//! * [`recovery`]: the keys that `pg-witness recover` shows and writes.
//! * [`clusters`] reads all keys for an assessment, and [`servers`] only what is needed at each write.

mod cluster;
mod config;
pub mod conn_url;
mod key;
mod member;
mod name;
pub mod recovery;
pub mod recovery_record;
pub mod release;
pub mod servers;
pub mod settings;
mod sync;
pub mod timelines;

pub use self::cluster::{Cluster, ClusterState, KeyLife, Requested, StoreRow, clusters};
pub use self::config::{Config, SyncMode, is_bound_by_sync, is_paused};
pub use self::key::{Key, SYNC_RESULTS, WRITE_RESULTS, leader_path, namespace_of, scope_of, title};
pub use self::member::{
    Member, MemberKey, ReportedRole, State, api_host, has_nofailover, host_and_port,
};
pub use self::name::Name;
pub use self::sync::Sync;
