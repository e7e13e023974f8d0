//! Limits for HTTP clients: browsers, monitoring and Patroni's `etcd3:`.

use std::time::Duration;

/// HTTP connections at once; one more evicts the oldest that is not being
/// answered.
pub const HTTP_CONNECTIONS_MAX: usize = 64;

/// The number of connections without a request, such as those in a TLS handshake, at which they are
/// evicted in preference to a connection that is in use.
pub const HTTP_NEW_CONNECTIONS_MIN: usize = 16;

/// HTTP requests answered at once; one more is refused.
pub const HTTP_ANSWERS_MAX: usize = 16;

/// Concurrent requests for `/readyz`, which has slots of its own.
pub const HTTP_HEALTH_ANSWERS_MAX: usize = 8;

// Each request in progress occupies a connection.
const _: () = assert!(HTTP_CONNECTIONS_MAX > HTTP_ANSWERS_MAX + HTTP_HEALTH_ANSWERS_MAX);

/// Largest head of an HTTP request, in bytes: a browser sends to the loopback
/// the cookies of everything else there.
pub const HTTP_HEAD_BYTES_MAX: usize = 8 << 10;

/// Most headers of an HTTP request.
pub const HTTP_HEADERS_MAX: usize = 48;

/// Longest that the head of an HTTP request may take to arrive.
pub const HTTP_HEAD_TIME_MAX: Duration = Duration::from_secs(5);

/// Longest that an HTTP answer may take, a health check's probes included.
pub const HTTP_ANSWER_TIME_MAX: Duration = Duration::from_secs(60);

/// Bytes of an HTTP answer that are collected before they are sent.
pub const HTTP_PART_BYTES: usize = 16 << 10;

/// Leases of etcd clients at once.
pub const LEASES_MAX: usize = 64;

/// Longest body of an etcd client's request, in bytes: a value of 1 MiB in base64.
pub const ETCD3_BODY_BYTES_MAX: usize = 1_500_000;

/// Bytes reserved for each etcd client, whatever the others use. A renewal of Patroni's leader key
/// takes a few hundred, and Patroni demotes the primary if the renewal is not read.
pub const ETCD3_MEMORY_BYTES_RESERVED: usize = 16 << 10;

/// Responses that etcd clients have not read yet, in bytes of all together: one with the largest
/// store that is held, or seven with one of [`KV_BYTES_QUOTA`](super::KV_BYTES_QUOTA).
pub const ETCD3_RESPONSES_BYTES_MAX: usize = 48 << 20;

/// Longest that the rest of an etcd client's request may take to arrive once it has begun.
pub const ETCD3_REQUEST_TIME_MAX: Duration = Duration::from_secs(5);

/// How long an etcd client may be silent between two requests.
pub const ETCD3_IDLE_TIME_MAX: Duration = Duration::from_secs(600);

/// Longest that an etcd client's write may take until its outcome counts as unknown.
/// Patroni waits for a third of its `retry_timeout`: 3.3 s unless configured.
pub const ETCD3_WRITE_TIME_MAX: Duration = Duration::from_secs(3);

/// Longest that an etcd client may take to read a response.
pub const ETCD3_RESPONSE_TIME_MAX: Duration = Duration::from_secs(10);
