use pysyncobj::Value;
use pysyncobj::ids::LogIndex;

use super::*;
use crate::kv::{Change, call_of};

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub fn plan(is_on_standby: bool) -> ReleasePlan {
    ReleasePlan {
        path: "/service/orders".into(),
        primary: "pg1".into(),
        versions: KeyVersions {
            leader: Some(1),
            sync: 2,
            config: 3,
        },
        timeout: ms(2_000),
        has_failsafe_mode: false,
        postgresql: ("pg1".into(), 5432),
        watch: if is_on_standby {
            PrimaryWatch::Host {
                member: "pg1:2222".into(),
                witness: "w:2222".into(),
            }
        } else {
            PrimaryWatch::Processes {
                rest_api: ("pg1".into(), 8008),
                standby: ("pg2".into(), 5432),
            }
        },
    }
}

#[test]
fn primary_is_suspected_only_if_its_host_is_silent_or_its_patroni_has_no_etcd_watch() {
    let now = Instant::now() + ms(10_000);
    for (is_on_standby, link, has_watch, expected) in [
        (true, Some(100), true, Err(400)),
        (true, Some(490), true, Err(50)),
        (true, Some(500), true, Ok(500)),
        (true, Some(9_000), true, Ok(500)),
        (true, None, true, Ok(0)),
        (false, None, true, Err(250)),
        (false, None, false, Ok(0)),
    ] {
        let signs = PrimarySigns {
            link: link.map(ms),
            has_watch,
            ..PrimarySigns::default()
        };
        let found = Suspicion::start(&plan(is_on_standby), signs, now).map(|it| now - it.since);
        assert_eq!(found, expected.map(ms).map_err(ms), "{signs:?}");
    }
}

#[test]
fn leader_key_is_not_deleted_if_the_suspected_primary_shows_a_sign_of_life() {
    use ReleaseStep::{Abandon, Release, Wait};
    let since = Instant::now();
    let dead = PrimarySigns {
        link: Some(ms(9_000)),
        renewal: ms(9_000),
        has_watch: false,
        has_leader: true,
    };
    let with = |change: fn(&mut PrimarySigns)| {
        let mut signs = dead;
        change(&mut signs);
        signs
    };
    for (is_on_standby, signs, at_ms, expected) in [
        (true, dead, 2_000, Release(())),
        (true, dead, 1_990, Wait(INTERVAL_MIN)),
        (true, with(|it| it.link = None), 2_000, Release(())),
        (true, with(|it| it.link = Some(ms(1_400))), 2_000, Abandon),
        (true, with(|it| it.renewal = ms(1_400)), 2_000, Abandon),
        (true, with(|it| it.has_watch = true), 2_000, Release(())),
        (
            true,
            with(|it| it.has_leader = false),
            4_000,
            Wait(INTERVAL_MIN),
        ),
        (true, dead, 5_000, Abandon),
        (false, dead, 2_000, Release(())),
        (false, with(|it| it.has_watch = true), 2_000, Abandon),
        (false, with(|it| it.renewal = ms(100)), 2_000, Abandon),
    ] {
        let plan = plan(is_on_standby);
        let step = Suspicion { plan, since }.decide(signs, since + ms(1_990), since + ms(at_ms));
        assert_eq!(step, expected, "{signs:?} at {at_ms}");
    }
}

/// A store with the keys of a healthy cluster, written by entries 1 to 3.
pub struct TestStore(pub Store, u64);

impl TestStore {
    pub fn new() -> Self {
        let mut store = Self(Store::new(Instant::now()), 0);
        for key in ["leader", "sync", "config"] {
            store.put(key, None);
        }
        store
    }

    /// Returns `true` if the command has changed the store.
    pub fn apply(&mut self, command: &[u8]) -> bool {
        self.1 += 1;
        let (index, call) = (
            LogIndex::new(self.1).unwrap(),
            call_of(command).unwrap().unwrap(),
        );
        let applied = self.0.apply(index, &call, Instant::now());
        !matches!(applied.change, Change::Nothing)
    }

    /// Writes a key and returns `true` on success. If `read` is set, the write is a
    /// compare-and-swap that requires the key's modification index to equal it.
    pub fn put(&mut self, key: &str, read: Option<i64>) -> bool {
        let stored = Value::dict([
            ("value", Value::str("pg1")),
            ("created", Value::Float(1.0)),
            ("updated", Value::Float(1.0)),
        ]);
        let condition = read.map(|index| ("prevIndex", Value::Int(index)));
        let key = format!("/service/orders/{key}");
        self.apply(&command::set(
            &key.as_str().into(),
            &stored,
            condition.as_slice(),
        ))
    }

    fn commands(&self) -> ReleaseCommands {
        let (plan, since) = (plan(true), Instant::now());
        assert_eq!(KeyVersions::read(&self.0, &plan.path), Some(plan.versions));
        ReleaseCommands::new(&self.0, &Suspicion { plan, since }, since + ms(2_250), 9.0).unwrap()
    }
}

#[test]
fn rewriting_the_sync_key_makes_the_primarys_in_flight_compare_and_swap_fail() {
    // S26 (fast failover): the old primary must be unable to drop its synchronous standby.
    let mut store = TestStore::new();
    let commands = store.commands();
    assert!(store.apply(&commands.record) && store.apply(&commands.rewrite));
    assert!(!store.put("sync", Some(2)));
    assert!(store.apply(&commands.delete));
    assert_eq!(release_records::count(&store.0), 1);
    assert_eq!(
        release_records::find(&store.0, 1.0),
        Some((FailoverCause::EarlyUnreachable, ms(2_250)))
    );
    assert_eq!(release_records::find(&store.0, 1.5), None);
}

#[test]
fn fast_failover_aborts_if_the_primary_writes_the_sync_key_or_leader_key_first() {
    // S26: a primary that can still write to the store keeps its leader key.
    let mut store = TestStore::new();
    let commands = store.commands();
    assert!(store.put("sync", Some(2)) && !store.apply(&commands.rewrite));
    assert!(store.put("leader", None) && !store.apply(&commands.delete));
}
