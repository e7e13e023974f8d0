//! Manages the connections to the other members and tracks the state that they report.
//!
//! Besides Raft messages, members answer PySyncObj's `status` command on a separate connection. The
//! witness uses it to verify a peer's identity and log before trusting the peer. In reading order:
//!
//! * `peer_connection`: state of the connection to one peer.
//! * `connections`: handles connects and disconnects, and decides which peers to dial.
//! * `table`: the state reported by each peer, and pure decisions based on it.
//! * `verification`: schedules `status` requests.
//! * `peer_status`: handles `status` replies.
//! * `latency`: measures round trips for the status.
//! * `utility`: builds our own replies to `status` and `members`.
//! * `leaders`: tracks the last contact with a leader.
//! * `terms`: rejects implausibly high terms.
//! * `reachability`: determines which peers are down.
//! * `low_water`: defers reads on idle connections.

mod connections;
mod latency;
pub(super) mod leaders;
mod low_water;
pub(super) mod peer_connection;
mod peer_status;
mod reachability;
pub(super) mod table;
pub(super) mod terms;
mod utility;
mod verification;
