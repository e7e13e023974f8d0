//! Decides whether a probe uses TLS, and when it tries the other way, by libpq's `sslmode`. Pure.

use std::rc::Rc;

use super::ProbeAnswer;
use crate::config::SslMode;
use crate::net::tls::{CertificateCheck, TlsClient};
use crate::reactor::Instant;
use crate::util::limits::PG_REFUSAL_TIME;

/// How a connection was protected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Protection {
    /// Plain text.
    #[default]
    Off,
    /// TLS, with any certificate.
    Unverified,
    /// TLS, with a certificate of a trusted CA.
    Verified,
}

impl Protection {
    /// Returns the protection of a TLS connection with these settings.
    pub fn of(client: &TlsClient) -> Self {
        match client.check {
            CertificateCheck::None => Self::Unverified,
            CertificateCheck::Issuer | CertificateCheck::Full => Self::Verified,
        }
    }

    /// Returns the protection of a connection that may be in plain text.
    pub(super) fn of_stream(is_tls: bool, client: &TlsClient) -> Self {
        if is_tls { Self::of(client) } else { Self::Off }
    }

    /// Returns the value in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Unverified => "unverified",
            Self::Verified => "verified",
        }
    }
}

/// How one connection begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeTransport {
    /// With the startup packet.
    Plain,
    /// With an SSLRequest. If the server declines, the probe continues in plain text.
    TlsIfOffered,
    /// With an SSLRequest. If the server declines, nothing more is sent.
    TlsOnly,
}

/// Records that only the second transport of `sslmode` worked. PostgreSQL logs each failed attempt,
/// so the order is reversed for a time.
#[derive(Debug, Clone, PartialEq)]
pub struct TransportFallback {
    /// When the first transport last failed.
    pub at: Instant,
    /// Why, if it was the TLS handshake that failed.
    pub tls_failure: Option<Rc<str>>,
}

impl TransportFallback {
    /// Returns `true` until the first transport is due for another try.
    pub fn is_recent(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.at) < PG_REFUSAL_TIME
    }
}

/// Returns the transport to try first, and the one to try if that is rejected.
pub fn order(mode: SslMode, is_reversed: bool) -> (ProbeTransport, Option<ProbeTransport>) {
    use ProbeTransport::{Plain, TlsIfOffered, TlsOnly};
    match (mode, is_reversed) {
        (SslMode::Disable, _) => (Plain, None),
        (SslMode::Prefer, false) | (SslMode::Allow, true) => (TlsIfOffered, Some(Plain)),
        (SslMode::Prefer, true) | (SslMode::Allow, false) => (Plain, Some(TlsOnly)),
        (SslMode::Require, _) => (TlsOnly, None),
    }
}

/// Returns `true` if the other transport might get a better answer than `first` got.
pub fn is_rejected(first: ProbeTransport, protection: Protection, answer: &ProbeAnswer) -> bool {
    let was_declined = first == ProbeTransport::TlsIfOffered && protection == Protection::Off;
    matches!(answer, ProbeAnswer::TlsFailed(_)) || (may_concern_transport(answer) && !was_declined)
}

/// Returns `true` if the answer of the second transport replaces that of the first.
pub fn is_better(first: &ProbeAnswer, second: &ProbeAnswer) -> bool {
    let has_failed = |answer| matches!(answer, &ProbeAnswer::TlsFailed(_));
    has_failed(first) || (!has_failed(second) && !may_concern_transport(second))
}

/// Returns `true` for the errors with which servers reject a transport. PgBouncer uses 08P01 for all
/// of its errors, including "SSL required".
fn may_concern_transport(answer: &ProbeAnswer) -> bool {
    answer.is_hba_refusal() || answer.error().is_some_and(|it| &*it.sqlstate == "08P01")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::{Acceptance, AuthMethod, ServerError};

    /// Returns the transports that a probe tries against a server whose `pg_hba.conf` has a line of
    /// this type, and whether the last answer that counts is a request for a password.
    fn probed(mode: SslMode, has_ssl: bool, line: &str) -> (Vec<ProbeTransport>, bool) {
        let attempt = |transport| match (transport, has_ssl) {
            (ProbeTransport::TlsOnly, false) => {
                (Protection::Off, ProbeAnswer::TlsFailed("".into()))
            }
            (ProbeTransport::Plain, _) | (_, false) => (Protection::Off, answer(line, "hostnossl")),
            _ => (Protection::Unverified, answer(line, "hostssl")),
        };
        let (first, second) = order(mode, false);
        let (protection, mut answer) = attempt(first);
        let second = second.filter(|_| is_rejected(first, protection, &answer));
        if let Some((_, other)) = second.map(attempt).filter(|it| is_better(&answer, &it.1)) {
            answer = other;
        }
        let is_admitted = answer.is_accepting() && !answer.is_hba_refusal();
        ([first].into_iter().chain(second).collect(), is_admitted)
    }

    fn answer(line: &str, needed: &str) -> ProbeAnswer {
        ProbeAnswer::Accepting(if line == "host" || line == needed {
            Acceptance::Authentication(AuthMethod::Scram)
        } else {
            Acceptance::Error(ServerError {
                severity: "FATAL".into(),
                sqlstate: "28000".into(),
                message: "".into(),
                detail: None,
                routine: None,
            })
        })
    }

    #[test]
    fn each_sslmode_tries_what_libpq_tries() {
        use ProbeTransport::{Plain, TlsIfOffered, TlsOnly};
        for (mode, has_ssl, line, tried, is_admitted) in [
            (SslMode::Prefer, true, "hostssl", &[TlsIfOffered][..], true),
            (
                SslMode::Prefer,
                true,
                "hostnossl",
                &[TlsIfOffered, Plain],
                true,
            ),
            (SslMode::Prefer, false, "host", &[TlsIfOffered], true),
            (SslMode::Prefer, false, "none", &[TlsIfOffered], false),
            (SslMode::Allow, true, "host", &[Plain], true),
            (SslMode::Allow, true, "hostssl", &[Plain, TlsOnly], true),
            (SslMode::Disable, true, "hostssl", &[Plain], false),
            (SslMode::Require, true, "hostnossl", &[TlsOnly], false),
            (SslMode::Require, false, "host", &[TlsOnly], false),
        ] {
            let expected = (tried.to_vec(), is_admitted);
            assert_eq!(probed(mode, has_ssl, line), expected, "{mode:?} {line}");
        }
    }

    #[test]
    fn reversed_order_keeps_the_other_transport_as_fallback() {
        assert_eq!(order(SslMode::Prefer, true), order(SslMode::Allow, false));
        assert_eq!(
            order(SslMode::Require, true),
            (ProbeTransport::TlsOnly, None)
        );
    }
}
