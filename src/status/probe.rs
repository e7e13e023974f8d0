//! What the probe of a server got, as the model shows it.

use std::rc::Rc;
use std::time::Duration;

use serde::Serialize;

use super::format::{ms, us};
use crate::probe::rest_api::PatroniAnswer;
use crate::probe::{Login, ProbeAnswer, Report};
use crate::reactor::Instant;

/// The last probe of a PostgreSQL server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ProbeOverview {
    /// `healthy`, `suspect`, `unhealthy` or `unknown`.
    pub health: &'static str,
    /// `accepting`, `refused`, `silent` ...; none before the first answer.
    pub answer: Option<&'static str>,
    /// The address that was probed, `host:port`.
    pub target: String,
    /// How long ago, in milliseconds.
    pub age_ms: Option<u64>,
    /// The duration of the probe, which ended `age_ms` ago.
    #[serde(skip)]
    pub duration: Duration,
    /// Until the first answer, in microseconds.
    pub latency_us: Option<u64>,
    /// Probes in a row that found it not accepting.
    pub tries: u32,
    /// The SQLSTATE of the error that it sent.
    pub sqlstate: Option<String>,
    /// Its message, or why there is none.
    pub message: Option<String>,
    /// Whether it is in recovery, if the probe may log in.
    pub in_recovery: Option<bool>,
    /// Whether the TCP connection was accepted and nothing answered on it. The kernel does that for a
    /// postmaster that is stopped or blocked; a firewall does not.
    #[serde(skip)]
    pub is_unresponsive: bool,
    /// Some of the server's settings as JSON, if the probe may log in.
    #[serde(skip)]
    pub settings: Option<Rc<str>>,
    /// Why the probe could not log in, if it should.
    pub login_failure: Option<String>,
    /// How the connection was protected: `off`, `unverified` or `verified`.
    pub tls: Option<&'static str>,
    /// Why TLS failed, also if the probe then used plain text.
    pub tls_failure: Option<String>,
    /// Scheme, host and port of Patroni's REST API.
    pub rest_api_url: Option<String>,
    /// How the connection to it was protected, as `tls`.
    pub rest_api_tls: Option<&'static str>,
    /// What Patroni's REST API said.
    #[serde(skip)]
    pub rest_api: Option<Rc<PatroniAnswer>>,
    /// Why it said nothing.
    pub rest_api_failure: Option<String>,
    /// Whether the answer is older than it should be.
    pub stale: bool,
}

impl ProbeOverview {
    /// Returns `true` if there is a result that depends on the server's state. A TLS failure does not.
    pub fn has_result(&self) -> bool {
        self.answer.is_some_and(|answer| answer != "tls-failed")
    }

    /// What a report says at `now`; older than `fresh` it is marked as old.
    pub fn of(report: &Report, fresh: Duration, now: Instant) -> Self {
        let age = report.asked.map(|at| now.saturating_duration_since(at));
        let answer = report.answer.as_ref();
        let error = answer.and_then(ProbeAnswer::error);
        let rest_api = report.patroni.clone().and_then(Result::ok);
        Self {
            health: report.health.as_str(),
            answer: answer.map(ProbeAnswer::as_str),
            target: report.target.to_string(),
            age_ms: age.map(ms),
            duration: report.duration,
            latency_us: report.latency.map(us),
            tries: report.tries,
            sqlstate: error.map(|error| error.sqlstate.to_string()),
            message: error
                .map(|error| error.message.to_string())
                .or_else(|| match answer? {
                    ProbeAnswer::Unreachable(why)
                    | ProbeAnswer::NotPostgres(why)
                    | ProbeAnswer::NoTarget(why)
                    | ProbeAnswer::TlsFailed(why) => Some(why.to_string()),
                    _ => None,
                }),
            in_recovery: match &report.login {
                Some(Login::Queried { in_recovery, .. }) => Some(*in_recovery),
                _ => None,
            },
            is_unresponsive: report.is_unresponsive,
            settings: match &report.login {
                Some(Login::Queried { settings, .. }) => settings.clone(),
                _ => None,
            },
            login_failure: match &report.login {
                Some(Login::Refused(error)) => Some(error.to_string()),
                Some(Login::Failed(why)) => Some(why.to_string()),
                Some(Login::Queried { .. }) | None => None,
            },
            tls: answer.map(|_| report.protection.as_str()),
            tls_failure: report.tls_failure.as_deref().map(Into::into),
            rest_api_url: report.rest_api_url.as_deref().map(Into::into),
            rest_api_tls: rest_api.as_ref().map(|it| it.protection.as_str()),
            rest_api,
            rest_api_failure: report
                .patroni
                .as_ref()
                .and_then(|it| Some(it.as_ref().err()?.to_string())),
            stale: age.is_none_or(|age| age > fresh),
        }
    }
}
