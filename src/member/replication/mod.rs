//! Log replication as follower and as leader, and the commands that this member proposes.
//!
//! The files in reading order, first those of the follower:
//!
//! * `follower`: handles appends and snapshots from the leader.
//! * `from_memory`: handles appends while the disk refuses writes.
//! * `reassembly`: joins entry fragments and snapshot chunks.
//! * `replies`: sends the replies in order, once the entries are durable.
//! * `heartbeat`: records contact with the leader; the fast path for repeated heartbeats.
//! * `rest`: lets a witness leave committed entries unwritten.
//! * `apply_lag`: measures how long committed entries wait to be applied.
//! * `quota`: limits the size of the key-value store and of the unapplied log.
//!
//! The leader:
//!
//! * `leadership`: the state of one term as leader.
//! * `leader`: becomes leader, steps down, and handles the followers' replies.
//! * `sending`: sends appends, heartbeats and snapshots.
//! * `batches`: selects the witness that no commit needs.
//! * `snapshot_repair`: repairs a PySyncObj member that has lost its dump.
//!
//! Commands and the key-value store:
//!
//! * `propose`: validates, batches and forwards commands.
//! * `expiry`: proposes the removal of expired keys.
//! * `client`: gives the `etcd3` service and `interventions` read access to the store.

pub(super) mod apply_lag;
mod batches;
pub(crate) mod client;
pub(super) mod expiry;
mod follower;
pub(super) mod from_memory;
mod heartbeat;
mod leader;
pub(crate) mod leadership;
mod propose;
pub(super) mod quota;
pub(crate) mod reassembly;
mod replies;
mod rest;
mod sending;
pub(super) mod snapshot_repair;
