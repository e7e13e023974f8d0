//! Log replication as follower and as leader, and the commands that this member proposes.
//!
//! The files in reading order, first those of the follower:
//!
//! * `follower`: handles appends and snapshots from the leader.
//! * `reassembly`: joins entry fragments and snapshot chunks.
//! * `replies`: sends the replies in order, once the entries are durable.
//! * `heartbeat`: records contact with the leader; the fast path for repeated heartbeats.
//! * `apply_lag`: measures how long committed entries wait to be applied.
//! * `quota`: limits the size of the key-value store and of the unapplied log.
//!
//! The leader:
//!
//! * `leadership`: the state of one term as leader.
//! * `leader`: becomes leader, steps down, and handles the followers' replies.
//! * `sending`: sends appends, heartbeats and snapshots.
//! * `snapshot_repair`: repairs a PySyncObj member that has lost its dump.
//!
//! Commands and the key-value store:
//!
//! * `propose`: validates, batches and forwards commands.
//! * `expiry`: proposes the removal of expired keys.
//! * `client`: gives the `etcd3` service read access to the store.
//! * `early_release`: deletes the leader key of a failed primary before it expires.
//! * `handover`: hands the leader key of a stalled primary to its standby.
//! * `fencing`, `release_records`: the writes that those two share.
//! * `sync_check`: records a first synchronous standby only once commits wait for it.
//! * `isolation`: detects that the primary's own host is partitioned from the others.

pub(super) mod apply_lag;
pub(crate) mod client;
pub(crate) mod early_release;
pub(super) mod expiry;
pub(super) mod fencing;
mod follower;
pub(crate) mod handover;
mod heartbeat;
pub(crate) mod isolation;
mod leader;
pub(crate) mod leadership;
mod propose;
pub(super) mod quota;
pub(crate) mod reassembly;
pub(super) mod release_records;
mod replies;
mod sending;
pub(super) mod snapshot_repair;
pub(crate) mod sync_check;
