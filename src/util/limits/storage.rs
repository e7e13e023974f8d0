//! The disk and the key-value store.

use std::time::Duration;

/// Size of a log segment as it is first reserved, in bytes. Two exist per cluster: the
/// live one and the spare into which the next checkpoint goes. Three quarters
/// full, a segment asks for its checkpoint; that of a resting witness does so at one quarter.
pub const DISK_SEGMENT_BYTES: u64 = 64 << 10;

/// The segments of a busy cluster double up to this many times their first size.
pub const DISK_SEGMENT_GROWTH_MAX: u64 = 16;

/// A cluster is busy if it fills a segment within this time. Patroni alone takes four times as long.
pub const DISK_SEGMENT_BUSY_TIME: Duration = Duration::from_secs(10);

/// Archive directories of Raft state for one reason: the first, and the latest, which is replaced.
/// Like a cluster, each has two segments.
pub const SET_ASIDE_MAX: u32 = 2;

/// Largest segment accepted or grown to, in bytes; recovery holds one of them in
/// memory.
pub const DISK_SEGMENT_BYTES_MAX: u64 = 128 << 20;

/// Largest frame of the log, in bytes: what one `append` or one checkpoint may come
/// to. Above any frame a peer can send, and above a checkpoint of the greatest state
/// with its two last commands.
pub const DISK_FRAME_BYTES_MAX: usize = 72 << 20;

/// How much of a cluster's queue one round of the disk thread takes, in bytes;
/// a single larger operation goes alone.
pub const DISK_ROUND_BYTES: usize = 4 << 20;

/// Most bytes that may wait for the disk thread in one cluster's queue; beyond
/// it operations are refused.
pub const DISK_QUEUE_BYTES_MAX: usize = 128 << 20;

/// The shortest interval between two writes of the positions of several resting sites (S32).
pub const POSITION_INTERVAL: Duration = Duration::from_secs(2);

/// The duration at which a pending write is reported in the status and the log.
pub const DISK_SLOW_TIME: Duration = Duration::from_secs(2);

/// The write latency at which taking over the leadership may be late, because it waits for up to
/// four writes.
pub const DISK_LATE_TIME: Duration = Duration::from_millis(3_500);

/// The duration of a pending write at which the witness is considered to have no vote. Patroni
/// abandons a write that needs the witness after its `retry_timeout`, 10 s.
pub const DISK_HANG_TIME: Duration = Duration::from_secs(10);

/// How long an engine that waits for a write is considered alive. Restarting the process would not
/// end the wait, but rebooting an appliance may.
pub const DISK_TIMEOUT: Duration = Duration::from_secs(120);

/// Key-value state above this many bytes, as [`kv::Store::bytes`] counts them, is
/// worth a warning in `status`: Patroni's own takes some ten thousand.
///
/// [`kv::Store::bytes`]: crate::kv::Store::bytes
pub const KV_BYTES_WARN: u64 = 2 << 20;

/// The quota of the key-value state, in bytes. As leader we reject commands that would exceed it,
/// so every member can accept our snapshots.
pub const KV_BYTES_QUOTA: u64 = 5 << 20;

/// The higher quota for expiring keys: a full store must not keep a standby from taking the leader
/// key. We grant no vote while the state exceeds this, which only another leader can cause.
pub const KV_BYTES_QUOTA_EXPIRING: u64 = KV_BYTES_QUOTA + (64 << 10);

/// The longest TTL and the largest size of a key that may use the higher quota. Both suffice for
/// any leader key or member key of Patroni.
pub const KV_EXPIRING_TIME_MAX: Duration = Duration::from_secs(3_600);

/// See [`KV_EXPIRING_TIME_MAX`].
pub const KV_EXPIRING_BYTES_MAX: u64 = 4 << 10;

/// The most key-value state that we hold, in bytes, with the commands that wait to
/// be applied: beyond it, which only another leader can bring about, no entry is
/// stored until a snapshot brings a smaller state. Its checkpoint fits one frame.
pub const KV_BYTES_MAX: u64 = 32 << 20;

/// The interval between snapshot requests to the leader while the state exceeds its maximum size.
pub const KV_FULL_PAUSE: Duration = Duration::from_secs(60);

/// Most leader keys that were freed and have not been processed yet.
pub const LEADERS_FREED_MAX: usize = 64;

/// Leader keys whose last holder is remembered. The one that was written longest ago is forgotten.
pub const LAST_HOLDERS_MAX: usize = 128;

/// Bytes of such a key and its holder's name together.
pub const LAST_HOLDER_BYTES_MAX: usize = 1024;

/// Expiries of the servers' keys that are remembered.
pub const SERVER_EXPIRIES_MAX: usize = 64;

/// The longest key among them, in bytes.
pub const SERVER_EXPIRY_BYTES_MAX: usize = 512;

/// The latest changes of the key-value store that are kept for clients that follow it.
pub const RECENT_CHANGES_MAX: usize = 256;

/// The limit on the keys and values of the latest changes, in bytes.
pub const RECENT_CHANGES_BYTES_MAX: u64 = 1 << 20;
