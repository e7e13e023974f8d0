//! Shares a member's [`Findings`] through an expiring key of the store, which exists only while there are any.

use std::sync::Arc;

use pysyncobj::address::Address;
use pysyncobj::{Value, command};

use super::write_results::{is_refresh_due, result_record};
use crate::failover::arming::ArmingState;
use crate::failover::{
    ArmingFinding, Assessment, AuditFinding, Findings, ScopeAssessment, Symptom, Topic,
};
use crate::kv::{Field, Record, Store};
use crate::member::Member;
use crate::patroni::Name;
use crate::probe::printable_if_any;
use crate::util::limits::WRITE_RESULTS_MAX;

/// The path loses its slashes, so that no release takes the key for one of Patroni's.
fn key(path: &str, observer: &Address) -> String {
    format!("/pg-witness/findings/{observer}{}", path.replace('/', "|"))
}

fn encode(findings: &Findings, wall: f64) -> Value {
    let arming = |it: &Option<ArmingFinding>| {
        it.as_ref()
            .map(|(state, why)| format!("{state} {why}"))
            .unwrap_or_default()
    };
    let primary = findings.asynchronous_primary.as_ref();
    let symptoms = findings.symptoms.iter();
    let symptoms = symptoms.map(|(symptom, server)| format!("{symptom} {}\n", server.raw()));
    let audit = findings
        .audit
        .iter()
        .map(|it| format!("{} {}\n", it.topic, it.text));
    let audited = findings.audit.iter().map(|it| it.server.as_ref());
    let audited = audited.map(|it| format!("{}\n", it.map_or("", Name::raw)));
    result_record("", findings.sync_check_obstacle.as_deref(), wall)
        .text(Field::FastFailover, &arming(&findings.fast_failover))
        .text(Field::StallFailover, &arming(&findings.stall_failover))
        .text(Field::AsynchronousPrimary, primary.map_or("", Name::raw))
        .text(Field::Symptoms, &String::from_iter(symptoms))
        .text(
            Field::Unguarded,
            findings.unguarded.as_ref().map_or("", Name::raw),
        )
        .text(Field::Audit, &String::from_iter(audit))
        .text(Field::AuditedServers, &String::from_iter(audited))
        .build()
}

fn decode(stored: Record<'_>) -> Findings {
    let text = |field| stored.text(field).filter(|it| !it.is_empty());
    let arming = |field| {
        let (state, why) = text(field)?.split_once(' ')?;
        Some((
            ArmingState::named(state)?,
            printable_if_any(why).unwrap_or_default(),
        ))
    };
    let lines = |field| {
        let lines = text(field).unwrap_or_default().lines();
        lines
            .take(Topic::ALL.len())
            .filter_map(|it| it.split_once(' '))
    };
    let symptoms = lines(Field::Symptoms)
        .filter_map(|(symptom, server)| Some((Symptom::named(symptom)?, server.into())));
    let mut audited = text(Field::AuditedServers).unwrap_or_default().lines();
    let audit = lines(Field::Audit).filter_map(|(topic, text)| {
        let server = audited.next().filter(|it| !it.is_empty()).map(Name::from);
        Some(AuditFinding::new(Topic::named(topic)?, text).on(server))
    });
    Findings {
        fast_failover: arming(Field::FastFailover),
        stall_failover: arming(Field::StallFailover),
        sync_check_obstacle: text(Field::Detail).and_then(printable_if_any),
        asynchronous_primary: text(Field::AsynchronousPrimary).map(Name::from),
        symptoms: symptoms.collect(),
        unguarded: text(Field::Unguarded).map(Name::from),
        audit: audit.collect(),
    }
}

/// Returns the findings of the `observers` about the cluster at `path`.
pub(super) fn read(store: &Store, path: &str, observers: &[Address]) -> Vec<(String, Findings)> {
    let found = |it: &Address| Some((it.to_string(), decode(store.record(&key(path, it))?)));
    observers.iter().filter_map(found).collect()
}

impl Member {
    /// Returns the commands that bring this member's findings in the store up to date. `wall` is the time in
    /// seconds since the Unix epoch.
    pub(crate) fn unshared_findings(&self, cluster: &Assessment, wall: f64) -> Vec<Arc<[u8]>> {
        let store = &self.local.borrow().store;
        let update = |ScopeAssessment {
                          scope, findings, ..
                      }: &ScopeAssessment| {
            let key = key(scope.path.raw(), &self.me);
            let (stored, key) = (store.record(&key), key.as_str().into());
            if *findings == Findings::default() {
                return stored.map(|_| command::delete(&key, &[]));
            }
            let is_due =
                stored.map(decode).as_ref() != Some(findings) || is_refresh_due(stored, wall);
            is_due.then(|| command::set(&key, &encode(findings, wall), &[]))
        };
        cluster
            .postgresql
            .iter()
            .take(WRITE_RESULTS_MAX)
            .filter_map(update)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::patroni::Key;

    #[test]
    fn record_of_another_release_has_only_the_known_audit_findings() {
        let older = result_record("", None, 1.0);
        let later = older.clone().text(Field::Audit, "new a\nrole-expired b\n");
        assert_eq!(decode(Record(&older.build())), Findings::default());
        let known = AuditFinding::new(Topic::RoleExpired, "b");
        assert_eq!(decode(Record(&later.build())).audit, [known]);
    }

    #[test]
    fn findings_survive_the_store_under_a_key_that_is_not_patronis() {
        let findings = Findings {
            fast_failover: Some((ArmingState::Armed, "".into())),
            stall_failover: Some((ArmingState::Checks, "pg1 is being stopped".into())),
            sync_check_obstacle: Some("wrong password".into()),
            asynchronous_primary: Some("pg1".into()),
            symptoms: Symptom::ALL.map(|it| (it, "pg 2".into())).into(),
            unguarded: Some("pg2".into()),
            audit: vec![
                AuditFinding::new(Topic::RoleExpired, "two\r\nlines"),
                AuditFinding::new(Topic::HbaInvalid, "c").on(Some("pg 2".into())),
                AuditFinding::new(Topic::StandbyDiffers, &"é ".repeat(900)),
            ],
        };
        for findings in [findings, Findings::default()] {
            assert_eq!(decode(Record(&encode(&findings, 1.0))), findings);
        }
        for path in ["/service/leader", "/members/orders"] {
            assert_eq!(Key::parse(&key(path, &"a:2222".parse().unwrap())), None);
        }
    }
}
