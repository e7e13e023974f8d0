//! Builds the member's status and the related log messages for operators.
//!
//! The files in reading order:
//!
//! * `overview`: collects the facts about one cluster, and has `failover` assess them.
//! * `no_vote`: explains why this member does not vote, and selects the remedy.
//! * `recovery_step`: the remedies for a new cluster and for a group that omits this member.
//! * `concerns`: collects the other problems that the status reports.
//! * `main_obstacle`: selects the problem with which an appliance's report begins.
//! * `concern_note`: formats such a problem as a status note or a log message.
//! * `store_port`, `store_use`: detect problems between Patroni and the `etcd3` service.
//! * `store_certificates`: keeps the certificates at the `etcd3` ports.
//! * `replacement`: raises an alarm until a replaced host is shut out.
//! * `verdict_log`: logs the changes of the verdict.
//! * `names`: maps Raft addresses to Patroni member names.
//! * `server_list`: caches the PostgreSQL servers in the key-value store.
//! * `failovers`: tracks the primaries, logs changes of primary, and schedules saving them.
//! * `release_records`, `shared_findings`, `sync_results`, `write_results`: the keys through which the members share the
//!   results of `interventions` and of the checks.

mod concern_note;
mod concerns;
mod failovers;
mod main_obstacle;
mod names;
mod no_quorum;
mod no_vote;
mod overview;
mod recovery_step;
pub(crate) mod release_records;
pub(super) mod replacement;
pub(crate) mod server_list;
mod shared_findings;
pub(crate) mod store_certificates;
pub(crate) mod store_port;
pub(super) mod store_use;
pub(crate) mod sync_results;
pub(super) mod verdict_log;
mod write_results;
