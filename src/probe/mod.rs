//! Checks whether PostgreSQL accepts connections, with a startup packet, which a server
//! answers without a password.
//!
//! For every server in a cluster's replicated store (Patroni's `conn_url`) the probe
//! connects, sends the startup packet, reads the first response and closes the
//! connection. This proves "accepts connections", and nothing more is claimed. Patroni's REST API
//! is asked at the same time ([`rest_api`]). A server that refuses the packet logs that, so it gets
//! few of them ([`refusal`]).
//!
//! TLS is used by libpq's rules ([`transport`]). The login is optional and never sends a password in
//! clear text. Unless the certificate is verified, an impostor could still run guesses against the
//! SCRAM or MD5 exchange, so the role should have no privileges. The same login serves the optional
//! [`write_check`] and [`sync_check`], the [`mark`], the [`audit`], and the observation of [`readers`].
//!
//! This file defines the results; a [`Prober`] keeps them. Single-threaded; no borrow
//! of a cell spans an await.

use std::rc::Rc;
use std::time::Duration;

use crate::reactor::Instant;

pub(crate) mod ask;
pub mod audit;
mod certificates;
pub mod conversation;
mod format;
pub mod mark;
mod privileges;
mod prober;
mod readers;
mod refusal;
pub mod rest_api;
mod rewind_slot;
mod schedule;
pub mod sync_check;
pub(crate) mod transport;
mod verdict;
pub mod write_check;

pub use certificates::ServerCertificates;
pub use privileges::privileges_sql;
pub use prober::Prober;
pub use verdict::printable_if_any;

/// One PostgreSQL server to probe, from a cluster's store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Patroni's scope; a store may hold several.
    pub scope: Rc<str>,
    /// Patroni's name of the member.
    pub member: Rc<str>,
    /// The member's `conn_url` as stored; untrusted.
    pub conn_url: Rc<str>,
    /// The same for `api_url`.
    pub api_url: Option<Rc<str>>,
    /// Whether the server is probed without a login. Either the probe's role may not exist yet, so that
    /// PostgreSQL would log each attempt as a failure, or the address may be forged.
    pub defers_login: bool,
    /// Whether the dynamic configuration has the slot for `pg_rewind`, which the probe's login then advances.
    pub has_rewind_slot: bool,
}

/// The latest report on one member's server.
#[derive(Debug, Clone, PartialEq)]
pub struct MemberReport {
    /// Patroni's scope.
    pub scope: Rc<str>,
    /// Patroni's name of the member.
    pub member: Rc<str>,
    /// The report.
    pub report: Report,
}

/// The results of probing one server.
#[derive(Debug, Clone, PartialEq)]
pub struct Report {
    /// `host:port` (`[host]:port` for IPv6) of the host that responded, else of the
    /// first host in the `conn_url`; empty if that is malformed. No other part of the
    /// URL is kept.
    pub target: Rc<str>,
    /// End of the last probe; none before the first.
    pub asked: Option<Instant>,
    /// Time from the start of the last probe to its end.
    pub duration: Duration,
    /// Time from the start of the connection to the first response, in the last probe
    /// that got one.
    pub latency: Option<Duration>,
    /// Result of the last probe.
    pub answer: Option<ProbeAnswer>,
    /// Result of the login, if a password is configured.
    pub login: Option<Login>,
    /// How the last probe's connection was protected.
    pub protection: transport::Protection,
    /// Why TLS failed, also if the probe then used plain text.
    pub tls_failure: Option<Rc<str>>,
    /// The latest certificates of PostgreSQL and of the REST API.
    pub certificates: ServerCertificates,
    /// Scheme, host and port of Patroni's REST API.
    pub rest_api_url: Option<Rc<str>>,
    /// What Patroni's REST API said meanwhile; none before the first probe.
    pub patroni: Option<rest_api::PatroniReport>,
    /// Whether a connection was accepted and not answered, and every probe since has timed out too.
    /// The kernel accepts connections for a stopped postmaster only until its backlog is full.
    pub is_unresponsive: bool,
    /// The result of the write check, if it is enabled and has one.
    pub write_check: Option<write_check::WriteReport>,
    /// The last audit that has completed.
    pub audit: Option<Rc<audit::AuditReport>>,
    /// When WAL replay was last seen to wait for a reader.
    pub reader_seen: Option<Instant>,
    /// Consecutive probes that failed; 0 while it accepts connections.
    pub tries: u32,
    /// The health that results.
    pub health: Health,
    /// When it got this health, or was last found to have restarted.
    pub since: Option<Instant>,
}

/// Health of a server, from its recent probes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Health {
    /// Not probed yet, or probing is disabled.
    #[default]
    Unknown,
    /// The last probe succeeded.
    Healthy,
    /// The last probe failed, and it is being probed again.
    Suspect,
    /// `probe.tries` consecutive probes failed.
    Unhealthy,
}

impl Health {
    /// The health in one word.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Healthy => "healthy",
            Self::Suspect => "suspect",
            Self::Unhealthy => "unhealthy",
        }
    }
}

/// Result of one probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeAnswer {
    /// It accepts connections.
    Accepting(Acceptance),
    /// It runs but has no free connection slot (53300).
    TooManyConnections(ServerError),
    /// 57P03: it is starting up.
    StartingUp(ServerError),
    /// 57P03: it is shutting down.
    ShuttingDown(ServerError),
    /// 57P03 with another text (in recovery after a crash, without hot standby, not yet
    /// consistent, or in an unknown language), and any other error that does not prove
    /// a running server.
    NotAccepting(ServerError),
    /// The connection was refused.
    Refused,
    /// Unreachable: the name has no address, or the network reports an error. The text
    /// is ours or the system's.
    Unreachable(Rc<str>),
    /// The lookup of the host name has failed. Reports call this unreachable too.
    Unresolved(Rc<str>),
    /// The peer closed the connection without sending anything, as a proxy may.
    Closed,
    /// No complete response before the timeout.
    Silent {
        /// True if the connection was established, so something listens.
        connected: bool,
    },
    /// The peer is not a PostgreSQL server. The text describes its behaviour.
    NotPostgres(Rc<str>),
    /// The `conn_url` has no server that can or may be probed; the text gives the
    /// reason.
    NoTarget(Rc<str>),
    /// The server responds, but TLS could not be established. That says nothing about its state.
    TlsFailed(Rc<str>),
}

/// The evidence that a server accepts connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Acceptance {
    /// It requests this authentication, or none (`trust`).
    Authentication(AuthMethod),
    /// An error that only a running server sends, such as 28000 (no entry in
    /// `pg_hba.conf`), 28P01 or 3D000.
    Error(ServerError),
}

/// The requested authentication method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthMethod {
    /// None: `trust`, `peer`, or a certificate.
    Trust,
    /// The password in clear text.
    Cleartext,
    /// MD5 of the password.
    Md5,
    /// SCRAM-SHA-256.
    Scram,
    /// Another method (GSSAPI, SSPI ...), by its number in the protocol.
    Other(i32),
}

/// A server's error, with bounded length and without control characters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerError {
    /// Field `V`, else `S`: `FATAL`, `ERROR` or `PANIC`.
    pub severity: Rc<str>,
    /// Field `C`: five characters.
    pub sqlstate: Rc<str>,
    /// Field `M`, in the server's language.
    pub message: Rc<str>,
    /// Field `D`, if there is one.
    pub detail: Option<Rc<str>>,
    /// Field `R`: the function in PostgreSQL's source that has raised the error.
    pub routine: Option<Rc<str>>,
}

/// Result of the login, if a password is configured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Login {
    /// `SELECT 1` succeeded.
    Queried {
        /// `pg_is_in_recovery()`: true on a standby and on a server that is starting
        /// up.
        in_recovery: bool,
        /// Some of the server's settings, as a JSON object; untrusted.
        settings: Option<Rc<str>>,
        /// Whether an ordinary role would have found no free connection slot.
        used_reserved_slot: bool,
        /// Whether the database has a tablespace of its own.
        has_tablespace: bool,
    },
    /// The server refused the login, or the query failed.
    Refused(ServerError),
    /// It was not attempted or not completed; the text gives the reason.
    Failed(Rc<str>),
}

impl ProbeAnswer {
    /// True if the server accepts connections.
    fn is_accepting(&self) -> bool {
        matches!(self, Self::Accepting(_))
    }

    /// True if the server runs, and its `pg_hba.conf` does not let the probe in (28000).
    fn is_hba_refusal(&self) -> bool {
        matches!(self, Self::Accepting(Acceptance::Error(error)) if &*error.sqlstate == "28000")
    }

    /// Returns `true` if the server runs, and logs a FATAL line for each such probe: it rejects the
    /// role or the database, or starts an authentication that the probe abandons, such as GSSAPI.
    fn is_logged_by_server(&self) -> bool {
        use Acceptance::{Authentication, Error};
        matches!(
            self,
            Self::Accepting(Error(_) | Authentication(AuthMethod::Other(_)))
        )
    }

    /// The result as one hyphenated word, for JSON and tables.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Accepting(_) => "accepting",
            Self::TooManyConnections(_) => "too-many-connections",
            Self::StartingUp(_) => "starting-up",
            Self::ShuttingDown(_) => "shutting-down",
            Self::NotAccepting(_) => "not-accepting",
            Self::Refused => "refused",
            Self::Unreachable(_) | Self::Unresolved(_) => "unreachable",
            Self::Closed | Self::Silent { .. } => "silent",
            Self::NotPostgres(_) => "not-postgresql",
            Self::NoTarget(_) => "no-target",
            Self::TlsFailed(_) => "tls-failed",
        }
    }

    /// The server's error, if it sent one.
    pub fn error(&self) -> Option<&ServerError> {
        match self {
            Self::Accepting(Acceptance::Error(error))
            | Self::TooManyConnections(error)
            | Self::StartingUp(error)
            | Self::ShuttingDown(error)
            | Self::NotAccepting(error) => Some(error),
            _ => None,
        }
    }
}

impl Report {
    /// Returns `true` if recent probes have reached the server, so that no firewall explains its silence.
    pub fn has_route(&self) -> bool {
        self.is_unresponsive || self.latency.is_some() && self.health != Health::Unhealthy
    }

    /// Returns why TLS to the REST API failed, if it did.
    fn rest_api_tls_failure(&self) -> Option<&str> {
        match &self.patroni {
            Some(Err(rest_api::RestApiError::Tls(why))) => Some(why),
            _ => None,
        }
    }

    /// Returns `true` if it differs from `before` in something that is logged.
    fn is_change_from(&self, before: &Self) -> bool {
        self.health != before.health
            || self.tls_failure != before.tls_failure
            || self.rest_api_tls_failure() != before.rest_api_tls_failure()
    }

    /// The report before the first probe.
    pub fn unknown(target: Rc<str>) -> Self {
        Self {
            target,
            asked: None,
            duration: Duration::ZERO,
            latency: None,
            answer: None,
            login: None,
            protection: transport::Protection::Off,
            tls_failure: None,
            certificates: ServerCertificates::default(),
            rest_api_url: None,
            patroni: None,
            is_unresponsive: false,
            write_check: None,
            audit: None,
            reader_seen: None,
            tries: 0,
            health: Health::Unknown,
            since: None,
        }
    }
}
