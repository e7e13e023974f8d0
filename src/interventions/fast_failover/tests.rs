use super::*;
use crate::failover::arming::KeyVersions;

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub fn plan(is_on_standby: bool) -> ReleasePlan {
    ReleasePlan {
        path: "/service/orders".into(),
        primary: "pg1".into(),
        standby: "pg2".into(),
        versions: KeyVersions {
            leader: Some(1),
            sync: 2,
            config: 3,
        },
        timeout: ms(2_000),
        ttl: ms(20_000),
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
                of_standby: Some(Box::new(PrimaryWatch::Host {
                    member: "pg2:2222".into(),
                    witness: "w:2222".into(),
                })),
            }
        },
    }
}

fn suspicion(plan: ReleasePlan, since: Instant) -> Suspicion {
    Suspicion {
        plan,
        since,
        next_check: since,
    }
}

#[test]
fn primary_is_suspected_only_if_its_host_is_silent_or_its_patroni_has_no_etcd_watch() {
    let now = Instant::now() + ms(10_000);
    for (is_on_standby, link, has_watch, expected) in [
        (true, Some(100), true, Err(400)),
        (true, Some(490), true, Err(50)),
        (true, Some(500), true, Ok(500)),
        (true, Some(600), true, Ok(600)),
        (true, Some(1_000), true, Ok(0)),
        (true, None, true, Ok(0)),
        (false, None, true, Err(250)),
        (false, None, false, Ok(0)),
    ] {
        let signs = PrimarySigns {
            link: link.map(ms),
            is_link_busy: true,
            has_watch,
            ..PrimarySigns::default()
        };
        let start = |it| Suspicion::start(&plan(is_on_standby), it, now).map(|it| now - it.since);
        assert_eq!(start(signs), expected.map(ms).map_err(ms), "{signs:?}");
        // The silence of an idle link says nothing about the start of a failure.
        let idle = PrimarySigns {
            is_link_busy: false,
            ..signs
        };
        let expected = if is_on_standby { Ok(0) } else { expected };
        assert_eq!(start(idle), expected.map(ms).map_err(ms), "{idle:?}");
    }
}

#[test]
fn leader_key_is_not_taken_if_the_suspected_primary_shows_a_sign_of_life() {
    use ReleaseStep::{Abandon, Release, Wait};
    let since = Instant::now();
    let dead = PrimarySigns {
        link: Some(ms(9_000)),
        is_link_busy: true,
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
        (true, dead, 3_000, Release),
        (true, dead, 2_900, Wait(ms(100))),
        (true, with(|it| it.link = None), 3_000, Release),
        (true, with(|it| it.link = Some(ms(2_400))), 3_000, Abandon),
        (true, with(|it| it.renewal = ms(2_400)), 3_000, Abandon),
        (true, with(|it| it.has_watch = true), 3_000, Release),
        (
            true,
            with(|it| it.has_leader = false),
            4_000,
            Wait(INTERVAL_MIN),
        ),
        (true, dead, 5_000, Abandon),
        (false, dead, 1_990, Wait(ms(10))),
        (false, dead, 2_000, Release),
        (false, with(|it| it.has_watch = true), 2_000, Abandon),
        (false, with(|it| it.renewal = ms(100)), 2_000, Abandon),
    ] {
        let plan = plan(is_on_standby);
        let step = suspicion(plan, since).decide(signs, since + ms(1_990), since + ms(at_ms));
        assert_eq!(step, expected, "{signs:?} at {at_ms}");
    }
}

#[test]
fn key_is_handed_only_to_a_ready_standby_whose_patroni_watches() {
    let since = Instant::now();
    for (is_on_standby, is_ready, has_watch, successor) in [
        (true, true, true, Some("pg2")),
        (true, false, true, None),
        (true, true, false, None),
        (false, true, true, None),
    ] {
        let (plan, now) = (plan(is_on_standby), since + ms(3_100));
        let signs = PrimarySigns {
            has_watch,
            ..PrimarySigns::default()
        };
        let transfer = suspicion(plan, since).transfer(signs, is_ready, now);
        assert_eq!(
            transfer.successor.map(|it| it.name),
            successor.map(Into::into)
        );
        assert_eq!(transfer.detection, ms(3_100));
    }
}
