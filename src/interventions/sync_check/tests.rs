//! When the `sync` key may name a first standby, and what the members report. S30 (proven synchronous
//! standby).

use pysyncobj::{Value, command};

use super::*;
use crate::interventions::key_transfer::rewrite_sync;
use crate::interventions::key_transfer::tests::TestStore;
use crate::interventions::sync_change::tests::RUNS;
use crate::member::report::sync_results;
use crate::seal::tests::enforcing;

pub const PATH: &str = "/service/orders";
pub const ALONE: &str = r#"{"leader": "a", "sync_standby": null}"#;
pub const PAIR: &str = r#"{"leader": "a", "sync_standby": "b"}"#;

pub fn set(store: &mut TestStore, key: &str, value: &str, sync_version: i64) {
    let stored = Value::dict([
        ("value", Value::str(value)),
        ("created", Value::Float(1.0)),
        ("updated", Value::Float(1.0)),
        ("sync_version", Value::Int(sync_version)),
    ]);
    assert!(store.apply(&command::set(&key.into(), &stored, &[])));
}

fn cluster(sync: &str, release: &str) -> (TestStore, SyncSubject) {
    let mut store = TestStore::new();
    let member = format!(r#"{{"conn_url": "postgres://a:5432/postgres", "version": "{release}"}}"#);
    set(&mut store, &Key::Member("a").at(PATH), &member, 0);
    set(&mut store, &Key::Sync.at(PATH), sync, 0);
    let subject = SyncSubject::of(&store.0, &Seal::default(), PATH).unwrap();
    (store, subject)
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

#[test]
fn only_a_first_standby_needs_a_proof() {
    // In quorum mode, a new primary names the failed one before it removes it.
    let successor = r#"{"leader": "b", "sync_standby": "a"}"#;
    for (stored, written, release, expected) in [
        (ALONE, PAIR, "4.1.5", true),
        (ALONE, PAIR, "3.3.7", true),
        (ALONE, ALONE, "4.1.5", false),
        (PAIR, ALONE, "4.1.5", false),
        (PAIR, successor, "4.1.5", false),
        (ALONE, PAIR, "4.0.5", false),
        (ALONE, PAIR, "3.3.6", false),
    ] {
        let found = cluster(stored, release).1.needs_proof_for(written);
        assert_eq!(found, expected, "{stored} {written} {release}");
    }
}

#[test]
fn check_does_not_log_in_at_an_address_without_a_seal() {
    let mut store = TestStore::new();
    set(&mut store, &Key::Sync.at(PATH), ALONE, 0);
    set(
        &mut store,
        &Key::Member("a").at(PATH),
        r#"{"conn_url":"postgres://witness/x"}"#,
        0,
    );
    let host = |seal| SyncSubject::of(&store.0, &seal, PATH).unwrap().host;
    assert!(host(Seal::default()).is_some() && host(enforcing(&["secret"])).is_none());
}

#[test]
fn first_standby_needs_a_proof_while_the_primary_has_no_member_key() {
    let mut store = TestStore::new();
    set(&mut store, &Key::Sync.at(PATH), ALONE, 0);
    assert!(
        SyncSubject::of(&store.0, &Seal::default(), PATH)
            .unwrap()
            .needs_proof_for(PAIR)
    );
}

#[test]
fn standby_is_refused_with_the_cause_until_a_fresh_proof() {
    use CommitBehaviour::{Completes, Delayed, Unknown, Unobservable, Waits};
    let (subject, start) = (cluster(ALONE, "4.1.5").1, Instant::now());
    for (behaviour, cause) in [
        (Unknown, None),
        (Completes, None),
        (Delayed("too many clients".into()), Some("too many clients")),
        (Unobservable("no password".into()), Some("no password")),
        (Waits(start), Some(SLOW_SAMPLES)),
    ] {
        let mut progress = SyncProgress::new(Some(SyncState::Confirmed.into()), start);
        let mut now = start;
        while now < start + seconds(86_400) {
            now += seconds(10);
            assert!(!progress.admits(&behaviour, now), "{behaviour:?}");
            progress.observe(&subject, &behaviour, now);
        }
        let (state, detail) = (SyncState::Pending, cause.map(Into::into));
        assert_eq!(progress.result, Some(SyncResult { state, detail }));
        assert!(progress.admits(&Waits(now), now));
    }
}

#[test]
fn named_standby_is_doubted_only_after_a_temporary_failure() {
    use CommitBehaviour::{Delayed, Unobservable};
    let (subject, start) = (cluster(PAIR, "4.1.5").1, Instant::now());
    for (behaviour, expected) in [
        (Delayed("too many clients".into()), SyncState::Pending),
        (Unobservable("no password".into()), SyncState::Unusable),
    ] {
        let mut progress = SyncProgress::new(None, start);
        progress.observe(&subject, &behaviour, start + seconds(86_400));
        assert_eq!(progress.state(), Some(expected));
    }
}

#[test]
fn named_standby_is_pending_until_a_proof_even_if_the_primary_fails() {
    use CommitBehaviour::{Unknown, Unobservable, Waits};
    let (subject, start) = (cluster(PAIR, "4.1.5").1, Instant::now() + seconds(1));
    let mut progress = SyncProgress::new(None, start);
    for (at, behaviour, expected) in [
        (0, Waits(start - seconds(1)), None),
        (1, Unknown, None),
        (2, Unknown, Some(SyncState::Pending)),
        (3, Unobservable("refused".into()), Some(SyncState::Pending)),
        (4, Waits(start + seconds(4)), Some(SyncState::Confirmed)),
    ] {
        assert!(progress.needs_check());
        progress.observe(&subject, &behaviour, start + seconds(at));
        assert_eq!(progress.state(), expected, "{at}");
    }
    assert!(!progress.needs_check());
}

#[test]
fn check_ends_when_patroni_gives_up_its_standby_and_commits_complete() {
    use CommitBehaviour::{Completes, StillWaits, Unknown};
    let (subject, start) = (cluster(ALONE, "4.1.5").1, Instant::now());
    let mut progress = SyncProgress::new(Some(SyncState::Confirmed.into()), start);
    progress.admits(&Unknown, start);
    for (at, behaviour, expected) in [
        (2, Unknown, SyncState::Pending),
        (40, StillWaits, SyncState::StillWaits),
        (41, Completes, SyncState::Confirmed),
    ] {
        assert!(progress.needs_check());
        progress.observe(&subject, &behaviour, start + seconds(at));
        assert_eq!(progress.state(), Some(expected), "{at}");
    }
    assert!(!progress.needs_check());
}

#[test]
fn proof_holds_for_one_version_of_the_key_and_outlasts_its_rewrite() {
    let state = |store: &TestStore| sync_results::conclusion(&store.0, PATH).map(|it| it.state);
    let (mut store, subject) = cluster(PAIR, "4.1.5");
    assert_eq!(state(&store), None);
    for (member, result, expected) in [
        ("a", "unusable", SyncState::Unusable),
        ("b", "pending", SyncState::Pending),
        ("a", "confirmed", SyncState::Confirmed),
    ] {
        let key = format!("/pg-witness/sync-check{PATH}/{member}:2222.result");
        set(&mut store, &key, result, subject.version);
        assert_eq!(state(&store), Some(expected));
    }
    let rewrite = rewrite_sync(&store.0, &PATH.into(), 2.0).unwrap();
    assert!(store.apply(&rewrite));
    assert_eq!(state(&store), Some(SyncState::Confirmed));
    set(&mut store, &Key::Sync.at(PATH), PAIR, 0);
    assert_eq!(state(&store), Some(SyncState::Pending));
}

#[test]
fn check_runs_for_a_while_before_patroni_names_an_expected_standby() {
    let (_, alone) = cluster(ALONE, "4.1.0");
    let store = crate::interventions::sync_change::tests::store("a", ALONE, RUNS);
    let expecting = SyncSubject::of(&store.0, &Seal::default(), PATH).unwrap();
    let (confirmed, start) = (Some(SyncState::Confirmed.into()), Instant::now());
    let mut progress = SyncProgress::new(confirmed.clone(), start);
    for (subject, at_s, runs) in [
        (&alone, 0, false),
        (&expecting, 1, true),
        (&expecting, 10, true),
        (&expecting, 11, false),
    ] {
        progress.observe(subject, &CommitBehaviour::StillWaits, start + seconds(at_s));
        assert_eq!(
            (progress.needs_check(), &progress.result),
            (runs, &confirmed)
        );
    }
}
