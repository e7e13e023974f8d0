//! The last probe of a server, with its age.

use std::rc::Rc;
use std::time::Duration;

use crate::probe::audit::AuditReport;
use crate::probe::rest_api::{PatroniAnswer, RestApiError};
use crate::probe::transport::Protection;
use crate::probe::{Health, Login, ProbeAnswer, Report, ServerCertificates};
use crate::reactor::Instant;
use crate::util::format::{ms, us};
use crate::util::limits::AUDIT_AGE_MAX;

/// The last probe of a PostgreSQL server and of its Patroni's REST API.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Probe {
    /// The health according to the recent probes.
    pub health: Health,
    /// The time for which the server has had that health without a restart.
    pub health_age_ms: Option<u64>,
    /// The result, unless no probe has completed yet.
    pub answer: Option<ProbeAnswer>,
    /// The address that was probed, as `host:port`.
    pub target: String,
    /// The time since the end of the probe.
    pub age_ms: Option<u64>,
    /// Whether the next probe is overdue.
    pub stale: bool,
    /// The duration of the probe.
    pub duration: Duration,
    /// The time until the first response.
    pub latency_us: Option<u64>,
    /// Whether no probe has had a response since this process started. A failure is then no evidence
    /// about the server, because this host may have no route to it.
    pub has_never_worked: bool,
    /// The number of consecutive probes that failed.
    pub tries: u32,
    /// Whether the TCP connection was accepted and got no response. The kernel does that for a
    /// postmaster that is stopped or blocked; a firewall does not.
    pub is_unresponsive: bool,
    /// Whether the server is in recovery, if the probe has logged in.
    pub in_recovery: Option<bool>,
    /// Some of the server's settings as JSON, if the probe has logged in.
    pub settings: Option<Rc<str>>,
    /// Whether the login succeeded only because slots are reserved for the probe's role.
    pub used_reserved_slot: bool,
    /// Whether the login has found a tablespace.
    pub has_tablespace: bool,
    /// The last audit, unless it is too old.
    pub audit: Option<Rc<AuditReport>>,
    /// The time since WAL replay was last seen to wait for a reader.
    pub reader_age_ms: Option<u64>,
    /// The reason why the login failed.
    pub login_failure: Option<String>,
    /// The protection of the connection.
    pub protection: Protection,
    /// The reason why TLS failed, also if the probe then used plain text.
    pub tls_failure: Option<String>,
    /// The latest certificates of PostgreSQL and of the REST API.
    pub certificates: ServerCertificates,
    /// The scheme, host and port of the REST API.
    pub rest_api_url: Option<String>,
    /// The response of the REST API.
    pub rest_api: Option<Rc<PatroniAnswer>>,
    /// The reason why there is none.
    pub rest_api_failure: Option<String>,
    /// Whether the REST API was asked, and has failed for another reason than TLS.
    pub is_rest_api_down: bool,
}

impl Probe {
    /// Returns a report as of `now`. It is stale if it is older than `fresh`.
    pub fn of(report: &Report, fresh: Duration, now: Instant) -> Self {
        let age_of = |at| now.saturating_duration_since(at);
        let age = report.asked.map(age_of);
        let rest_api = report.patroni.as_ref();
        Self {
            health: report.health,
            health_age_ms: report.since.map(age_of).map(ms),
            answer: report.answer.clone(),
            target: report.target.to_string(),
            age_ms: age.map(ms),
            stale: age.is_none_or(|age| age > fresh),
            duration: report.duration,
            latency_us: report.latency.map(us),
            has_never_worked: report.latency.is_none(),
            tries: report.tries,
            is_unresponsive: report.is_unresponsive,
            in_recovery: match &report.login {
                Some(Login::Queried { in_recovery, .. }) => Some(*in_recovery),
                _ => None,
            },
            settings: match &report.login {
                Some(Login::Queried { settings, .. }) => settings.clone(),
                _ => None,
            },
            used_reserved_slot: matches!(
                report.login,
                Some(Login::Queried {
                    used_reserved_slot: true,
                    ..
                })
            ),
            has_tablespace: matches!(
                report.login,
                Some(Login::Queried {
                    has_tablespace: true,
                    ..
                })
            ),
            audit: report
                .audit
                .clone()
                .filter(|it| now.saturating_duration_since(it.at) <= AUDIT_AGE_MAX),
            reader_age_ms: report.reader_seen.map(age_of).map(ms),
            login_failure: match &report.login {
                Some(Login::Refused(error)) => Some(error.to_string()),
                Some(Login::Failed(why)) => Some(why.to_string()),
                Some(Login::Queried { .. }) | None => None,
            },
            protection: report.protection,
            tls_failure: report.tls_failure.as_deref().map(Into::into),
            certificates: report.certificates.clone(),
            rest_api_url: report.rest_api_url.as_deref().map(Into::into),
            rest_api: rest_api.and_then(|it| it.as_ref().ok().cloned()),
            is_rest_api_down: report.rest_api_url.is_some()
                && matches!(rest_api, Some(Err(RestApiError::Other(_)))),
            rest_api_failure: rest_api.and_then(|it| Some(it.as_ref().err()?.to_string())),
        }
    }

    /// Returns `true` if there is a result that depends on the server's state. A TLS failure does not.
    pub fn has_result(&self) -> bool {
        !matches!(self.answer, None | Some(ProbeAnswer::TlsFailed(_)))
    }

    /// Returns `true` if the connection was refused.
    pub fn is_refused(&self) -> bool {
        self.answer == Some(ProbeAnswer::Refused)
    }

    /// Returns `true` if the server had no connection slot for the probe.
    pub fn is_full(&self) -> bool {
        matches!(self.answer, Some(ProbeAnswer::TooManyConnections(_)))
    }

    /// Returns `true` if the lookup of the server's host name has failed or timed out.
    pub fn is_unresolved(&self) -> bool {
        matches!(self.answer, Some(ProbeAnswer::Unresolved(_)))
    }

    /// Returns the result in a few words.
    pub fn outcome(&self) -> String {
        match &self.answer {
            None | Some(ProbeAnswer::Silent { .. }) => "no answer".into(),
            Some(ProbeAnswer::TlsFailed(_)) => "TLS failed".into(),
            Some(answer) => answer.as_str().replace('-', " "),
        }
    }

    /// Returns the server's error message, or the reason why there is no response.
    pub fn message(&self) -> Option<&str> {
        match self.answer.as_ref()? {
            ProbeAnswer::Unreachable(why)
            | ProbeAnswer::Unresolved(why)
            | ProbeAnswer::NotPostgres(why)
            | ProbeAnswer::NoTarget(why)
            | ProbeAnswer::TlsFailed(why) => Some(why),
            answer => Some(&answer.error()?.message),
        }
    }
}
