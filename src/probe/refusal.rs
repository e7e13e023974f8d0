//! How long the refusal of a server stands that has no `pg_hba.conf` line, role or database for the
//! probe. Pure.
//!
//! Such a server logs each startup packet as FATAL. So it gets few, and in between a connection
//! without a byte, which PostgreSQL from 12 on does not log. If that or Patroni shows any change, it
//! gets a startup packet in the same probe.

use super::ask::ProbeOutcome;
use super::rest_api::PatroniReport;
use crate::reactor::Instant;
use crate::util::limits::PG_REFUSAL_TIME;

/// The last answer to a startup packet, which was a refusal.
#[derive(Debug, Clone, PartialEq)]
pub struct HbaRefusal {
    /// The outcome of that probe.
    pub outcome: ProbeOutcome,
    at: Instant,
    patroni: Option<(bool, bool)>,
}

impl HbaRefusal {
    /// None if the server said something else, or Patroni says that it does not run.
    pub fn of(outcome: &ProbeOutcome, patroni: &PatroniReport, at: Instant) -> Option<Self> {
        let patroni = state(patroni);
        let may_run = patroni.is_none_or(|(is_running, _)| is_running);
        (outcome.answer.is_logged_by_server() && may_run).then(|| Self {
            outcome: outcome.clone(),
            at,
            patroni,
        })
    }

    /// Whether no startup packet is due yet.
    pub fn is_recent(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.at) < PG_REFUSAL_TIME
    }

    /// Whether Patroni says the same of the server as then.
    pub fn agrees_with(&self, patroni: &PatroniReport) -> bool {
        self.patroni == state(patroni)
    }
}

/// Whether the server runs, and whether as a primary; none if Patroni says nothing.
fn state(patroni: &PatroniReport) -> Option<(bool, bool)> {
    let told = patroni.as_ref().ok()?;
    Some((told.is_running, told.is_primary))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::patroni::conn_url::Host;
    use crate::probe::rest_api::PatroniAnswer;
    use crate::probe::{ServerError, verdict};

    fn refusal(sqlstate: &str, patroni: &PatroniReport, at: Instant) -> Option<HbaRefusal> {
        let host = Host {
            name: "pg1".into(),
            port: 5432,
        };
        let answer = verdict::of_error(ServerError {
            severity: "FATAL".into(),
            sqlstate: sqlstate.into(),
            message: "".into(),
            detail: None,
            routine: None,
        });
        let outcome = ProbeOutcome::new(host, answer);
        HbaRefusal::of(&outcome, patroni, at)
    }

    #[test]
    fn a_refusal_stands_for_a_time_and_while_patroni_says_the_same() {
        let told = |is_running, is_primary| -> PatroniReport {
            let answer = PatroniAnswer {
                is_running,
                is_primary,
                ..PatroniAnswer::default()
            };
            Ok(answer.into())
        };
        let (standby, primary, silent) = (told(true, false), told(true, true), Err("TLS".into()));
        let (stopped, at) = (told(false, false), Instant::now());
        for then in [&standby, &primary, &silent] {
            let refusal = refusal("28000", then, at).unwrap();
            assert!(refusal.is_recent(at + PG_REFUSAL_TIME / 2));
            assert!(!refusal.is_recent(at + PG_REFUSAL_TIME));
            for now in [&standby, &primary, &silent, &stopped] {
                assert_eq!(refusal.agrees_with(now), now == then, "{then:?} {now:?}");
            }
        }
        assert_eq!(refusal("28000", &stopped, at), None);
        assert!(refusal("3D000", &standby, at).is_some());
        assert_eq!(refusal("57P03", &standby, at), None);
    }
}
