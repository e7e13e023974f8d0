//! Limits for the status, the log and notifications.

use std::time::Duration;

/// Most notes about the host that an appliance reports.
pub const NOTES_MAX: usize = 17;

/// Longest note of an appliance, in characters.
pub const NOTE_CHARS_MAX: usize = 400;

/// Longest value of Patroni's that the status looks into, in bytes. Its largest, the dynamic
/// configuration, takes a few thousand, and 50 for each line of `pg_hba`.
pub const STATUS_JSON_BYTES_MAX: usize = 512 << 10;

/// Most fields of an object in such a value; Patroni's have some dozen.
pub const STATUS_JSON_FIELDS_MAX: usize = 1024;

/// The age at which a peer's status is requested again when a client reads our status.
pub const STATUS_FRESH: Duration = Duration::from_secs(5);

/// The age at which a peer's status is requested again while no leader is known.
pub const STATUS_FRESH_LEADERLESS: Duration = Duration::from_secs(1);

/// The number of clusters up to which each status request for all of them refreshes their peers. A
/// refresh is needed because a host that loses power closes no connection.
pub const REFRESHED_CLUSTERS_MAX: usize = 8;

/// The time for which a refresh waits for a nearby peer before it is shown as unreachable.
pub const REFRESH_TIME_MAX: Duration = Duration::from_millis(1400);

/// A peer that misses a refresh but replies within this time is shown as slow instead.
pub const LATE_STATUS_TIME_MAX: Duration = Duration::from_secs(5);

/// First and largest size of the buffer into which one piece of JSON goes, in
/// bytes: a Raft group with [`STATUS_SERVERS_MAX`] PostgreSQL members.
pub const JSON_BYTES_FIRST: usize = 4 << 10;

/// See [`JSON_BYTES_FIRST`].
pub const JSON_BYTES_MAX: usize = 2 << 20;

/// Lines of the log that are kept in memory.
pub const EVENTS_MAX: usize = 100;

/// Longest log line in memory, in characters: a reason with its remedy fits.
pub const EVENT_CHARS_MAX: usize = 800;

/// The time without a message of one kind after which its throttle is reset.
pub const THROTTLE_QUIET: Duration = Duration::from_secs(600);

/// Messages of one kind that members may cause before only the 32nd, 64th ... is logged. A day of
/// failovers causes fewer.
pub const THROTTLE_MEMBER_LINES: u64 = 20;

/// PostgreSQL clusters judged and shown of one Raft group. Fewer than [`FAILOVERS_MAX`], or their
/// first primaries would leave no room for a change.
pub const STATUS_SCOPES_MAX: usize = 32;

/// PostgreSQL members shown for one PostgreSQL cluster.
pub const STATUS_MEMBERS_MAX: usize = 32;

/// PostgreSQL members shown for all PostgreSQL clusters of one Raft group together.
pub const STATUS_SERVERS_MAX: usize = 512;

/// How long a PostgreSQL server is still shown whose key is gone.
pub const GONE_SERVER_TIME: Duration = Duration::from_secs(3600);

/// How long a PostgreSQL cluster may have had neither a primary nor a member until the
/// keys that it left no longer decide whether a failover would work.
pub const ABANDONED_TIME: Duration = Duration::from_secs(3600);

/// Changes of primary that the status shows of each PostgreSQL cluster.
pub const FAILOVERS_SHOWN: usize = 10;

/// Most samples that are kept of one WAL position or Raft index.
pub const PROGRESS_SAMPLES_MAX: usize = 24;

/// The time that these samples span. A greater lag is shown as at least this.
pub const PROGRESS_TIME: Duration = Duration::from_secs(3600);

/// The interval at which each peer is asked for its commit index, if nobody requests the status.
pub const LOG_REPORT_PERIOD: Duration = Duration::from_secs(60);

/// The age at which such a report no longer shows that the peer's log is current.
pub const LOG_REPORT_AGE_MAX: Duration = Duration::from_secs(180);

/// The time for which a standby may receive nothing of the WAL that the primary has reported.
pub const RECEIVE_STALL_TIME: Duration = Duration::from_secs(5);

/// The time for which a standby may replay nothing of the WAL that it has received. A query conflict
/// holds replay for up to 30 s with the default `max_standby_streaming_delay`.
pub const REPLAY_STALL_TIME: Duration = Duration::from_secs(35);

/// The replay lag, beyond one `loop_wait`, at which the duration of a promotion becomes uncertain.
pub const REPLAY_LAG_TIME: Duration = Duration::from_secs(10);

/// The time for which the status shows past verdicts and outages.
pub const PERIODS_TIME: Duration = Duration::from_secs(86_400);

/// Most periods that are kept of that time; beyond that, the shortest are merged.
pub const PERIODS_MAX: usize = 64;

/// A copy of the store that is so far behind the leader's counts as old: it lacks a loop of Patroni's.
pub const STORE_BEHIND_TIME: Duration = Duration::from_secs(10);

/// How long after a failover the former primary may take to come back as a
/// replica before the answer to "would a failover work?" is a plain no.
pub const FAILED_OVER_TIME: Duration = Duration::from_secs(300);

/// For this time after a failover, the status names the changes that are not replicated.
pub const NOT_REPLICATED_TIME: Duration = Duration::from_secs(3600);

/// How long the status reports an unreadable message while a member is not connected.
pub const UNREADABLE_NEWS_TIME: Duration = Duration::from_secs(60);

/// Changes of primary that are kept of each Raft group, in memory and on disk.
pub const FAILOVERS_MAX: usize = 100;

/// Longest untrusted text that is shown, in characters.
pub const STATUS_TEXT_MAX: usize = 128;

/// Most targets of notifications.
pub const NOTIFY_TARGETS_MAX: usize = 16;

/// Maximum number of elements in `notify.no_proxy`.
pub const NO_PROXY_MAX: usize = 64;

/// Longest path of a URL of `notify`, in bytes.
pub const NOTIFY_URL_BYTES_MAX: usize = 2048;

/// Longest time for one attempt to notify a target, and for a command of `on_change`.
pub const NOTIFY_TIME_MAX: Duration = Duration::from_secs(20);

/// Number of empty connections with which a test notification checks a syslog port for TLS. rsyslog
/// occasionally closes one without an alert.
pub const SYSLOG_TLS_CHECKS: usize = 3;

/// Time limit for all of those connections. A server that is busy or starting replies late.
pub const SYSLOG_TLS_CHECK_TIME_MAX: Duration = Duration::from_secs(10);

/// Additional time for a mail relay to check a message before it accepts it (RFC 5321, 4.5.3.2.6).
/// A message that timed out at that point would still be delivered, and then sent again.
pub const MAIL_CHECK_TIME_MAX: Duration = Duration::from_secs(600);

/// Alarms of one group and cluster that are notified at a time; another waits until one of them is forgotten.
pub const NOTIFIED_ALARMS_MAX: usize = 64;

/// Notifications that wait for one target; one more drops the oldest of its cluster.
pub const NOTIFICATIONS_MAX: usize = 64;

/// Notifications of each cluster that may wait for one target regardless of [`NOTIFICATIONS_MAX`].
pub const NOTIFICATIONS_PER_CLUSTER: usize = 4;

/// How much of a cluster's file of undelivered notifications is read, in bytes: 4 KiB for each
/// notification in the full queues of all targets.
pub const NOTIFICATIONS_FILE_BYTES_MAX: u64 = 4 << 20;

/// Age at which a notification that has not reached its target is dropped. A problem that
/// still lasts is reported again then.
pub const NOTIFICATION_AGE_MAX: Duration = Duration::from_secs(86_400);

/// Pauses between attempts to reach a target: the first, doubled each time up to the last.
pub const NOTIFY_PAUSE_MIN: Duration = Duration::from_secs(10);

/// See [`NOTIFY_PAUSE_MIN`]. Shorter than [`THROTTLE_QUIET`], else each failure is logged.
pub const NOTIFY_PAUSE_MAX: Duration = Duration::from_secs(300);

/// Longest response of a target that is read, in bytes.
pub const NOTIFY_ANSWER_BYTES_MAX: usize = 16 << 10;

/// The time within which two lags beyond `maximum_lag_on_failover` make a standby ineligible.
pub const BURST_MEMORY_TIME: Duration = Duration::from_secs(60);

/// The time without heavy writes after which those lags no longer count.
pub const BURST_END_TIME: Duration = Duration::from_secs(10);

/// The clock skew, in milliseconds, above which the status mentions it: half of the margin between
/// Patroni's `ttl` and its retries.
pub const CLOCK_SKEW_MS_MAX: i64 = 5_000;

/// The oldest version of another member, or of an appliance's OS image, with which this version works.
pub const OLDEST_VERSION: &str = "0.10.0";
