//! Limits and timeouts of the Raft group: its log and its elections.

use std::time::Duration;

use pysyncobj::limits::MEMBERS_MAX;

/// Applied log entries kept in memory for peers that lag; a peer that needs
/// older ones gets a snapshot.
pub const LOG_ENTRIES_KEPT: u64 = 256;

/// Log entries in memory at which the applied ones are forgotten.
pub const LOG_ENTRIES_MAX: usize = 1024;

/// Bytes of log entries in memory beyond which all applied ones are forgotten. Those of
/// Patroni take some hundred each.
pub const LOG_BYTES_MAX: usize = 8 << 20;

/// Entries that may wait in the log to be committed and applied; behind them no more are taken, as
/// leader or as follower. Each costs some hundred bytes, however short it is.
pub const UNAPPLIED_ENTRIES_MAX: usize = 16_384;

/// The limit on unapplied membership changes, each of which contains the list of all members.
pub const UNAPPLIED_CHANGES_MAX: usize = 1024;

/// Commands that may wait while we lead, for the first commit or until a follower can be sent more,
/// and the bytes that they may come to. Patroni has a handful under way.
pub const PROPOSALS_WAITING_MAX: usize = 4096;

/// See [`PROPOSALS_WAITING_MAX`].
pub const PROPOSALS_WAITING_BYTES_MAX: usize = 4 << 20;

/// Decoded commands that a leader keeps until they are applied, and the longest of them, in bytes.
pub const DECODED_COMMANDS_MAX: usize = 256;

/// See [`DECODED_COMMANDS_MAX`].
pub const DECODED_COMMAND_BYTES_MAX: usize = 4 << 10;

/// Bytes of commands that a leader stores a second time to evaluate proposals, before it copies the
/// store again. The time for a copy grows with the number of keys.
pub const TAIL_BYTES_MAX: usize = 1 << 20;

/// Requests that may wait in the engine's queue.
pub const ENGINE_REQUESTS_MAX: u64 = 256;

/// Appends, snapshots and votes of peers that may await the engine's reply, including those of
/// closed connections.
pub const ENGINE_CALLS_MAX: usize = 2 * super::REPLIES_WAITING_MAX;

/// How far a peer's term may be ahead of ours, or of the terms that other members have reported. A
/// node that cannot win starts an election every 0.4 to 1.4 seconds, and needs two years without a
/// leader to get this far. One message must not exhaust the terms, after which no leader could be
/// elected; in steps of this size, each written to disk, that takes decades.
pub const TERM_JUMP_MAX: u64 = 1 << 26;

/// How long a witness may have no vote before it logs the cause and the remedy. In a healthy
/// cluster, a witness without state waits for one `loop_wait` of Patroni.
pub const NO_VOTE_GRACE_PERIOD: Duration = Duration::from_secs(30);

/// The interval at which the warning about a missing vote is repeated.
pub const NO_VOTE_REMINDER: Duration = Duration::from_secs(600);

/// How long we wait before leading the only reachable member, if it has lost its state: another
/// member may appear that has lost its state too. Longer than two nodes need when they are started
/// together.
pub const ORPHANED_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// How long a leader must continue without a diverged witness before the witness discards its log
/// (S13). By then, a leader that has the witness's committed entries has shown that, and a leader
/// without a quorum has stepped down, as PySyncObj's does after 30 s (spec 5.5).
pub const DIVERGED_GRACE_PERIOD: Duration = Duration::from_secs(60);

/// How long the hosts of all silent members must refuse connections before the others bootstrap a
/// new cluster (S7 b): longer than a node takes to restart.
pub const BOOTSTRAP_REFUSED_FOR: Duration = Duration::from_secs(30);

/// The number of peer records at which those of peers that are neither members nor configured are
/// dropped. A node that gets another address at each restart is a new peer each time.
pub const PEER_RECORDS_MAX: usize = 4 * MEMBERS_MAX;

/// Unknown nodes that are asked for their group at once: a hello may name any address.
pub const PENDING_MEMBER_QUERIES_MAX: usize = 4;

/// Pause between attempts to open a disk that fails.
pub const REBUILD_PAUSE: Duration = Duration::from_secs(1);

/// Longest interval between two of our ticks that counts towards the age of a key (S8). A stopped
/// process or a stalled host has not received the renewals that were sent meanwhile.
pub const TICK_GAP_MAX: Duration = Duration::from_secs(1);

/// Largest command that we append as leader, in bytes. Patroni's largest, a cluster's
/// dynamic configuration or history, take some thousand.
pub const PROPOSAL_BYTES_MAX: usize = 4 << 20;

/// Commands in one append, in bytes; the entry that crosses it is included, as
/// in Python's `appendEntriesBatchSizeBytes` (spec 5.5).
pub const APPEND_BATCH_BYTES: usize = 64 << 10;

/// The bytes of commands from which an append to a follower that is catching up is a backlog. A
/// smaller one takes less than a second at 64 kbit/s.
pub const BACKLOG_BYTES_MIN: usize = 4 << 10;

/// Most entries in one append: bounds the frame when commands are tiny.
pub const APPEND_BATCH_ENTRIES: usize = 1024;

/// Most appends to one peer that wait for their reply; at the cap no heartbeat
/// is sent until the peer reads again or its reply timeout closes the link.
pub const UNANSWERED_APPENDS_MAX: usize = 64;

/// One chunk of a snapshot in transfer, in bytes: Python's own size (spec 3.5).
pub const SNAPSHOT_CHUNK_BYTES: usize = 64 << 10;

/// Bytes of a snapshot that may be queued to one peer before its connection
/// reports that it takes more.
pub const SNAPSHOT_WINDOW_BYTES: usize = 256 << 10;

/// The time for which a pre-vote waits for a nearby peer's reply.
pub const PRE_VOTE_TIME_MAX: Duration = Duration::from_secs(1);

/// The minimum grace period of a leader that only other members reach, while it commits nothing.
pub const UNREACHABLE_LEADER_GRACE_PERIOD: Duration = Duration::from_secs(15);

/// How long our outgoing connection may be silent although the member's `status` shows that it
/// leads (ten heartbeats a second) or campaigns (about one request a second). After that, the
/// member is assumed to send on a different connection.
pub const LEADER_SILENCE_MAX: Duration = Duration::from_secs(5);

/// How long a voter may receive a leader's messages without accepting any. Longer than a slow sync
/// and the transfer of a snapshot.
pub const STALL_TIME: Duration = Duration::from_secs(15);

/// How long peers that lost their terms in a restart may try to elect their own leader (S13): a few
/// of their election rounds, plus the guaranteed time of our election.
pub const FORGETFUL_PEER_TIME: Duration = Duration::from_secs(5);

/// The interval between liveness checks of a cluster's engine.
pub const ENGINE_CHECK_PERIOD: Duration = Duration::from_secs(5);

/// How long an engine, or a supervisor without one, may show no progress until
/// its cluster counts as stopped. Longer than any pause of a worn SD card.
pub const ENGINE_SILENCE_MAX: Duration = Duration::from_secs(20);

/// How long a process with a stalled cluster waits for its watchdog. It then exits, because not
/// every process has a watchdog.
pub const LAST_RESORT: Duration = Duration::from_secs(30);

/// The time after a start, or after a period without peers, during which received data may be
/// stale.
pub const CATCH_UP_TIME: Duration = Duration::from_secs(3);

/// The default of `pg_witness.failure_timeout`.
pub const FAILURE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(2);

/// The minimum of `failure_timeout`. The witness tests the primary's host for half of it, which must allow
/// for several attempts over a distant link.
pub const FAILURE_TIMEOUT_MIN: Duration = Duration::from_millis(1500);

/// The maximum of `failure_timeout`: half of the shortest `ttl`.
pub const FAILURE_TIMEOUT_MAX: Duration = Duration::from_secs(10);

/// An unreachable primary keeps its role for this long after `failure_timeout`. A leader race would allow that
/// too, because the standby's kernel repeats its attempt to reach the primary's REST API after a second.
pub const HANDOVER_DELAY: Duration = Duration::from_secs(1);

/// How long the store of an isolated primary refuses renewals at once. Patroni attempts one in each
/// `loop_wait`.
pub const ISOLATION_TIME_MAX: Duration = Duration::from_secs(30);

/// How long fast failover stays usable after all checks last passed. They are evaluated every 10 s.
pub const ARMED_GRACE_TIME: Duration = Duration::from_secs(15);

/// Time limit for the witness to report on the primary's host, beyond the duration of its test.
pub const REACH_REPLY_TIME_MAX: Duration = Duration::from_secs(2);

/// This many early releases within [`EARLY_RELEASES_TIME`] disarm fast failover.
pub const EARLY_RELEASES_MAX: usize = 3;

/// How long an early release counts towards [`EARLY_RELEASES_MAX`].
pub const EARLY_RELEASES_TIME: Duration = Duration::from_secs(900);
