//! Limits for the probes of PostgreSQL.

use std::time::Duration;

/// Longest `conn_url` of a member that is read, in bytes.
pub const CONN_URL_BYTES_MAX: usize = 2048;

/// Most hosts of one `conn_url`.
pub const CONN_URL_HOSTS_MAX: usize = 8;

/// Most PostgreSQL servers that one process probes.
pub const PROBE_SERVERS_MAX: usize = 4096;

/// Most PostgreSQL servers that one cluster's store may name.
pub const PROBE_MEMBERS_MAX: usize = 256;

/// Most concurrent probes, which bounds the sockets and the memory. High enough that a hundred
/// unresponsive servers are still probed in turn.
pub const PROBES_AT_ONCE: usize = 32;

/// Most concurrent probes that retry an unresponsive REST API. Behind a firewall each takes
/// [`REST_API_TIME_MAX`], and the other probes must not wait for that.
pub const REST_API_RETRIES_AT_ONCE: usize = 8;

/// Most names that are resolved at once for probes: each takes a thread until
/// the system's resolver gives up.
pub const RESOLUTIONS_AT_ONCE: usize = 4;

/// Most addresses of one name that are tried.
pub const PROBE_ADDRESSES_MAX: usize = 8;

/// Largest message of a PostgreSQL server that is read, in bytes; its errors are
/// some hundred.
pub const PG_MESSAGE_BYTES_MAX: usize = 8 << 10;

/// Most bytes read from a PostgreSQL server in one probe.
pub const PG_PROBE_BYTES_MAX: usize = 64 << 10;

/// Longest response of Patroni's REST API, in bytes; it has some hundred for each standby.
pub const REST_API_BYTES_MAX: usize = 64 << 10;

/// Time limit for a response of the REST API. Patroni uses the same limit.
pub const REST_API_TIME_MAX: Duration = Duration::from_secs(2);

/// Most bytes kept of one text of a PostgreSQL server.
pub const PG_TEXT_BYTES_MAX: usize = 256;

/// Longest interval between two startup packets to a server that rejects and logs each one.
pub const PG_REFUSAL_TIME: Duration = Duration::from_secs(300);

/// Time limit for such a server to close an empty connection. Otherwise it gets a startup packet.
pub const PG_KNOCK_TIME_MAX: Duration = Duration::from_secs(2);

/// The largest configurable number of consecutive failures before a server is unhealthy.
pub const PROBE_TRIES_MAX: u32 = 100;

/// How long a commit or a login of the write check may wait before that is reported.
pub const WRITE_CHECK_PATIENCE: Duration = Duration::from_secs(5);

/// The interval at which the write check observes a server on which it waits.
pub const WRITE_SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// The age at which such an observation no longer describes the server.
pub const WRITE_SAMPLE_AGE_MAX: Duration = Duration::from_secs(3);

/// The interval between two new sessions of the write check.
pub const WRITE_LOGIN_INTERVAL: Duration = Duration::from_secs(5);

/// The longest interval between two logins of the write check that the server rejects.
pub const WRITE_LOGIN_BACKOFF_MAX: Duration = Duration::from_secs(60);

/// How long a session lasts without a response from the server's kernel.
pub const SESSION_SILENCE_MAX: Duration = Duration::from_secs(10);

/// How long a login is awaited while the server's kernel responds. Each new attempt can block a backend.
pub const SESSION_LOGIN_TIME_MAX: Duration = Duration::from_secs(86_400);

/// The interval at which a member rewrites an unchanged result of its write check in the store.
pub const WRITE_RESULT_REFRESH: Duration = Duration::from_secs(20);

/// The largest number of servers whose results a member writes to the store.
pub const WRITE_RESULTS_MAX: usize = 16;

/// The shortest `stall_timeout`. Working storage can pause for seconds.
pub const STALL_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// The longest `stall_timeout`.
pub const STALL_TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// How long the witness must get no response from a primary to confirm its silence.
pub const SILENCE_CONFIRMATION_TIME: Duration = Duration::from_secs(2);

/// The interval between two samples of the sync check.
pub const SYNC_SAMPLE_INTERVAL: Duration = Duration::from_millis(150);

/// The age up to which a proof of the sync check admits a standby. Patroni needs at least this long to
/// empty `synchronous_standby_names`, set it again and write `sync`.
pub const SYNC_PROOF_AGE_MAX: Duration = Duration::from_secs(1);

/// The interval between two marks while transactions end.
pub const MARK_INTERVAL: Duration = Duration::from_secs(2);

/// The longest test for the mark. Patroni's request waits for it.
pub const MARK_TEST_TIME_MAX: Duration = Duration::from_secs(4);

/// The age up to which the result of that test is reused. One takeover has two requests that need it.
pub const MARK_RESULT_AGE_MAX: Duration = Duration::from_secs(1);

/// The time before the first audit of a server, which is often still starting.
pub const AUDIT_DELAY: Duration = Duration::from_secs(12);

/// The pause between two audits of a server.
pub const AUDIT_INTERVAL: Duration = Duration::from_secs(60);

/// The age at which an audit no longer describes the server.
pub const AUDIT_AGE_MAX: Duration = Duration::from_secs(300);

/// The largest number of characters in a finding of the audit.
pub const AUDIT_TEXT_MAX: usize = 800;
