//! Connections to and from everything except the Raft members: one stream type, plain or TLS, and
//! one HTTP client.
//!
//! * [`Stream`]: a connection; [`Endpoint`]: a server to connect to;
//! * [`http`]: the HTTP client;
//! * [`tls`]: settings, certificates and handshakes.
//!
//! Raft members do not use this module. Their link is encrypted with the group's password, so that
//! a vote depends neither on the wall clock nor on the expiry of a certificate.

mod endpoint;
pub(crate) mod http;
mod stream;
pub(crate) mod tls;

pub use endpoint::Endpoint;
pub use stream::Stream;
#[cfg(feature = "test-hooks")]
pub use tls::check_certificates;
