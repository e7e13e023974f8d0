//! Limits on the memory, CPU time and duration of connections.

use std::time::Duration;

use super::FRAME_BYTES_MAX;

/// Bytes read from a socket at once.
pub const READ_BYTES: usize = 16 << 10;

/// Most bytes that may wait for a peer that reads slowly; beyond it the
/// connection is closed. Larger than a frame, so that one always fits.
pub const OUTBOX_BYTES_MAX: usize = FRAME_BYTES_MAX + (1 << 20);

/// Longest that a write may wait for a peer that does not read.
pub const WRITE_TIME_MAX: Duration = Duration::from_secs(10);

/// Buffers that grew beyond this are given back.
pub const BUFFER_BYTES_KEPT: usize = 64 << 10;

/// Longest that connecting to a peer may take (H22).
pub const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);

/// How long a host without a route to a peer waits for one before it reports the error.
pub const ROUTE_TIME_MAX: Duration = Duration::from_secs(1);

/// The interval between connection attempts while there is no route.
pub const ROUTE_PERIOD: Duration = Duration::from_millis(200);

/// How many messages of a peer may be handled before the reply to the first is sent.
pub const ANSWERS_TOGETHER_MAX: u32 = 32;

/// The interval between checks that `self_addr` still resolves to this host.
pub const SELF_ADDR_PERIOD: Duration = Duration::from_secs(60);

/// Time limit for the peer of an accepted connection to identify itself.
pub const HELLO_TIME_MAX: Duration = Duration::from_secs(10);

/// Connections whose peers have not identified themselves yet; one more evicts the oldest.
pub const PENDING_CONNECTIONS_MAX: usize = 64;

/// Read-only clients (patronictl) served at once; one more evicts the oldest.
pub const READ_ONLY_MAX: usize = 32;

/// Shortest mean interval between two accepted connections, for one cluster and for all together.
/// Further connections wait in the kernel's queue: accepting one takes most of a millisecond on a
/// small board, whatever the peer sends.
pub const ACCEPT_PERIOD: Duration = Duration::from_millis(10);

/// Connections that are accepted at once.
pub const ACCEPT_BURST: u32 = 64;

/// A part of one core's time (S16).
#[derive(Debug, Clone, Copy)]
pub struct CpuShare {
    /// Thousandths of the core in the long run; at least 1.
    pub per_mille: u32,
    /// CPU time that may be used beyond that before there is a pause.
    pub burst: Duration,
    /// Longest pause.
    pub pause_max: Duration,
}

/// CPU time of all unidentified connections together. Even with the read-only clients' share added,
/// the Raft group keeps most of a container that is limited to a quarter of a core.
pub const ALL_PENDING_CPU: CpuShare = CpuShare {
    per_mille: 50,
    burst: Duration::from_millis(100),
    pause_max: Duration::from_secs(10),
};

/// CPU time of one unidentified connection. A hello or a request takes about a millisecond on a
/// small board.
pub const PENDING_CPU: CpuShare = CpuShare {
    per_mille: 10,
    burst: Duration::from_millis(20),
    pause_max: Duration::from_secs(10),
};

/// The debt up to which an unidentified connection is still read when the others have used up
/// [`ALL_PENDING_CPU`]. Its peer may be a member that is about to identify itself.
pub const PENDING_CPU_FREE: Duration = Duration::from_millis(1);

/// Reads of a new connection that are decoded without a pause, until its hello is complete. On a slow
/// CPU, a pause after the key exchange could last for all of [`HELLO_TIME_MAX`]. The reads are the key,
/// a premature vote request of PySyncObj, and a hello in two parts.
pub const HANDSHAKE_READS: u8 = 4;

/// CPU time of all read-only clients together.
pub const ALL_READ_ONLY_CPU: CpuShare = CpuShare {
    per_mille: 50,
    burst: Duration::from_millis(200),
    pause_max: Duration::from_secs(10),
};

/// CPU time of one read-only client.
pub const READ_ONLY_CPU: CpuShare = CpuShare {
    per_mille: 25,
    burst: Duration::from_millis(100),
    pause_max: Duration::from_secs(10),
};

/// CPU time of one member, over all its connections: a snapshot of 16 MiB costs a
/// small board two seconds, and all else of a busy cluster a few per cent.
pub const MEMBER_CPU: CpuShare = CpuShare {
    per_mille: 500,
    burst: Duration::from_secs(5),
    pause_max: Duration::from_secs(1),
};

/// Memory for the partly received and unsent messages of all non-member connections together, in
/// bytes. One connection may use a quarter.
pub const OTHERS_MEMORY_BYTES: usize = 16 << 20;

/// Additional bytes reserved for each unidentified connection. A member's hello takes a few
/// hundred.
pub const PENDING_MEMORY_BYTES_RESERVED: usize = 1 << 10;

/// Memory for all member connections together, in bytes: two snapshots of the largest size at once.
pub const MEMBERS_MEMORY_BYTES: usize = 32 << 20;

/// Bytes reserved for each member, even when [`MEMBERS_MEMORY_BYTES`] are used up. The usual
/// appends, heartbeats and votes take less.
pub const MEMBER_MEMORY_BYTES_RESERVED: usize = 1 << 20;

/// Unsent bytes at which nothing more is read from a peer. Members are exempt, because their
/// replies let the queue drain.
pub const UNSENT_BYTES_MAX: usize = 64 << 10;

/// Longest that a message may take to arrive whole on a connection that is no member's.
pub const MESSAGE_TIME_MAX: Duration = Duration::from_secs(10);

/// Replies to appends that may wait for the disk on one connection.
pub const REPLIES_WAITING_MAX: usize = 256;

/// How long a peer's host may leave our data unacknowledged. A host that has lost power is then
/// considered down, and dialled again. By default the kernel would retry for a quarter of an hour,
/// finally every two minutes.
pub const LINK_LOSS_TIME: Duration = Duration::from_secs(10);

/// Longest that a utility connection may stay open.
pub const UTILITY_TIME_MAX: Duration = Duration::from_secs(60);

/// How long a hello from an address that is no member waits for its `add` to
/// arrive (spec 10).
pub const PARKED_HELLO_TIME: Duration = Duration::from_secs(4);

/// Longest pause between two attempts to dial a peer.
pub const REDIAL_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Longest that a peer's `status` is waited for.
pub const STATUS_TIME_MAX: Duration = Duration::from_secs(2);

/// Longest that a change of the members may take until it is applied.
pub const MEMBERSHIP_TIME_MAX: Duration = Duration::from_secs(12);

/// The time for which the reply to `transfer` waits for the new leader. A PySyncObj client closes
/// its connection after 3.5 s of silence.
pub const TRANSFER_TIME_MAX: Duration = Duration::from_secs(3);

/// How long the connection of a membership change request stays open at most.
pub const CHANGE_TIME_MAX: Duration = Duration::from_secs(600);

/// How long a vote request waits for the status of a peer that has just
/// connected.
pub const VERIFICATION_TIME: Duration = Duration::from_millis(300);

/// How long an unverified connection must last to count as established. A peer with another
/// password closes it at once.
pub const LINK_PROOF_TIME: Duration = Duration::from_secs(1);

/// Networks in one list of those that may reach the Raft port.
pub const NETWORKS_MAX: usize = 64;
