use std::time::UNIX_EPOCH;

use super::*;
use crate::appliance::update::events::UpdateStep;
use crate::failover::{FailoverCause, VerdictReason, WritesReason};

mod alarms;
mod audit;

const AFTER: Duration = Duration::from_secs(180);

fn failover(number: u64, from: Option<&str>) -> Failover {
    Failover {
        number,
        scope: "orders".into(),
        path: "/service/orders".into(),
        from: from.map(Into::into),
        to: format!("pg{number}"),
        timeline: None,
        at: UNIX_EPOCH,
        without_ms: None,
        cause: FailoverCause::Expired,
        is_of_maintenance: false,
        trigger: None,
        loss: Default::default(),
    }
}

fn open_since(since: SystemTime) -> Reported {
    Reported {
        open: [(NotificationEvent::FailoverImpossible.into(), since)]
            .into_iter()
            .collect(),
        last_failover: None,
    }
}

fn verdict(answer: char) -> Verdict {
    let answer = match answer {
        '+' => FailoverAnswer::Yes,
        '-' => FailoverAnswer::No,
        '?' => FailoverAnswer::Unknown,
        _ => FailoverAnswer::UnderWay,
    };
    Verdict::new(answer, VerdictReason::Ready, "Because.")
}

/// Observes `answers` (`+` yes, `-` no, `?` unknown, `~` in progress, `!` diverged), one every
/// `seconds`. Returns the time and title of each notification.
fn reported(answers: &str, seconds: u64) -> Vec<String> {
    let mut watch = ClustersWatch::new("w".into(), AFTER, Duration::ZERO);
    let start = Instant::now();
    let mut reported = Vec::new();
    for (step, answer) in (0..).zip(answers.chars()) {
        let time = Duration::from_secs(step * seconds);
        let state = ClusterState {
            name: "orders",
            condition: "",
            verdict: &verdict(answer),
            writes: &Writes::default(),
            failovers: Some(&[]),
            has_diverged: answer == '!',
        };
        let moment = BothClocks {
            now: start + time,
            wall: UNIX_EPOCH + time,
        };
        for notification in watch.observe(state, moment) {
            let since = notification.since.duration_since(UNIX_EPOCH).unwrap();
            let title = notification.title.strip_prefix("orders: ").unwrap();
            let (at, since) = (time.as_secs(), since.as_secs());
            // Alertmanager ends an alert only if its end is in the past.
            assert_eq!(
                notification.until + AFTER <= moment.wall,
                notification.is_end()
            );
            reported.push(format!("{at} s: {title}, since {since}"));
        }
    }
    reported
}

#[test]
fn verdict_is_reported_once_it_has_lasted() {
    for (answers, expected) in [
        ("++++++++++", &[][..]),
        // A restart and a switchover are over before they are reported.
        ("--++--++~~++", &[]),
        // Everything but "yes" is a problem, and the times add up.
        ("+~-?-----", &["240 s: a failover would not work, since 60"]),
        (
            "????",
            &["180 s: unknown whether a failover would work, since 0"],
        ),
        // S2: a loss of committed writes is reported even if the divergence is brief.
        (
            "+!!+~!++",
            &[
                "60 s: the DCS has lost committed writes, since 60",
                "300 s: the DCS has lost committed writes, since 300",
            ],
        ),
        // A problem that comes and goes is one problem.
        (
            "----+-+-++--++++++",
            &[
                "180 s: a failover would not work, since 0",
                "900 s: a failover would work again, since 0",
            ],
        ),
    ] {
        assert_eq!(reported(answers, 60), expected, "{answers}");
    }
}

#[test]
fn a_problem_that_lasts_is_reported_daily() {
    let hours = ["-".repeat(49), "?".repeat(2)].concat();
    let expected = [
        "3600 s: a failover would not work, since 0",
        "90000 s: a failover still would not work, since 0",
        "176400 s: still unknown whether a failover would work, since 0",
    ];
    assert_eq!(reported(&hours, 3_600), expected);
}

#[test]
fn the_end_of_a_problem_is_reported_after_a_restart() {
    for (answers, expected) in [
        ("++++", "orders: a failover would work again"),
        // The problem was reported before the restart.
        ("----", ""),
    ] {
        let mut watch = ClustersWatch::new("w".into(), AFTER, Duration::ZERO);
        let (start, since) = (Instant::now(), UNIX_EPOCH + AFTER);
        assert!(watch.is_new("orders"));
        watch.recall("orders", &open_since(since), start);
        assert!(!watch.is_new("orders") && !watch.is_well());
        let mut titles = String::new();
        for (minute, answer) in (0..).zip(answers.chars()) {
            let state = ClusterState {
                name: "orders",
                condition: "",
                verdict: &verdict(answer),
                writes: &Writes::default(),
                failovers: None,
                has_diverged: false,
            };
            let moment = BothClocks {
                now: start + Duration::from_secs(minute * 60),
                wall: UNIX_EPOCH,
            };
            for notification in watch.observe(state, moment) {
                assert_eq!(notification.since, since);
                titles += &notification.title;
            }
        }
        assert_eq!(titles, expected, "{answers}");
    }
}

#[test]
fn a_failover_is_reported_once_unless_it_is_older_than_the_watch() {
    let mut watch = ClustersWatch::new("w".into(), AFTER, Duration::ZERO);
    let moment = BothClocks {
        now: Instant::now(),
        wall: UNIX_EPOCH,
    };
    let mut titles = |name, numbers: Option<&[u64]>| {
        let failovers = numbers.map(|numbers| {
            let each = numbers.iter().map(|number| {
                // The first primary of a cluster has no predecessor.
                failover(*number, (*number > 1).then_some("a"))
            });
            each.collect::<Vec<_>>()
        });
        let state = ClusterState {
            name,
            condition: "",
            verdict: &verdict('+'),
            writes: &Writes::default(),
            failovers: failovers.as_deref(),
            has_diverged: false,
        };
        let notifications = watch.observe(state, moment).into_iter();
        let titles = notifications.map(|notification| notification.title);
        titles.collect::<Vec<_>>().join(", ")
    };
    let line = |number| format!("PRIMARY of orders: a -> pg{number}");
    assert_eq!(titles("orders", None), "");
    assert_eq!(titles("orders", Some(&[3, 4])), "");
    let both = [line(5), line(6)].join(", ");
    assert_eq!(titles("orders", Some(&[4, 5, 6])), both);
    assert_eq!(titles("orders", None), "");
    assert_eq!(titles("orders", Some(&[5, 6])), "");
    assert_eq!(titles("orders", Some(&[1])), "");
    assert_eq!(titles("orders", Some(&[1, 2])), line(2));
    assert_eq!(titles("stock", Some(&[])), "");
    assert_eq!(titles("stock", Some(&[1])), "");
    assert_eq!(titles("stock", Some(&[1, 2])), line(2));
}

#[test]
fn recent_failover_that_an_earlier_process_did_not_report_is_reported() {
    let failovers = [4, 5].map(|number| failover(number, Some("a")));
    for (age, expected) in [(AFTER, &[5][..]), (NOTIFICATION_AGE_MAX * 2, &[])] {
        let mut watch = ClustersWatch::new("w".into(), AFTER, Duration::ZERO);
        let moment = BothClocks {
            now: Instant::now(),
            wall: UNIX_EPOCH + age,
        };
        let reported = Reported {
            last_failover: Some(4),
            ..Reported::default()
        };
        watch.recall("orders", &reported, moment.now);
        let state = ClusterState {
            name: "orders",
            condition: "",
            verdict: &verdict('+'),
            writes: &Writes::default(),
            failovers: Some(&failovers),
            has_diverged: false,
        };
        let numbers: Vec<_> = watch
            .observe(state, moment)
            .iter()
            .map(|it| it.sequence)
            .collect();
        assert_eq!(numbers, expected);
        assert_eq!(watch.reported("orders").last_failover, Some(5));
    }
}

#[test]
fn all_is_well_once_every_cluster_was_ready_and_while_no_problem_is_reported() {
    let mut watch = ClustersWatch::new("w".into(), AFTER, Duration::ZERO);
    let start = Instant::now();
    assert!(!watch.is_well());
    for (seconds, name, answer, well) in [
        (0, "orders", '?', false),
        (10, "orders", '+', true),
        (20, "stock", '-', false),
        (30, "stock", '+', true),
        (40, "orders", '-', true),
        (219, "orders", '-', true),
        (220, "orders", '-', false),
        (230, "orders", '+', false),
        (410, "orders", '+', true),
    ] {
        let state = ClusterState {
            name,
            condition: "",
            verdict: &verdict(answer),
            writes: &Writes::default(),
            failovers: None,
            has_diverged: false,
        };
        let moment = BothClocks {
            now: start + Duration::from_secs(seconds),
            wall: UNIX_EPOCH,
        };
        watch.observe(state, moment);
        assert_eq!(watch.is_well(), well, "{seconds} s");
    }
    // A cluster that was removed has no problem.
    let problem = ClusterState {
        name: "other",
        condition: "",
        verdict: &verdict('-'),
        writes: &Writes::default(),
        failovers: None,
        has_diverged: false,
    };
    let moment = BothClocks {
        now: start,
        wall: UNIX_EPOCH,
    };
    watch.observe(problem, moment);
    assert!(!watch.is_well());
    watch.retain(&["orders", "stock"]);
    assert!(watch.is_well());
}

#[test]
fn each_step_of_an_update_is_reported_once() {
    use crate::appliance::update::events::UpdateStep::{Installed, Offered, OnTrial, Refused};
    let second = Duration::from_secs;
    // The steps so far, with their uptimes, and the expected notifications.
    type Look = (&'static [(u64, UpdateStep)], &'static str);
    // The witness has started at 101, and again at 201: in between another version ran.
    let looks: [(u64, &[Look]); 2] = [
        (
            101,
            &[
                (&[(60, Installed)], ""),
                (&[(60, Installed), (72, Offered)], "update-offered"),
                (&[(60, Installed), (72, Offered)], ""),
                (
                    &[(72, Offered), (99, Refused), (100, Offered)],
                    "update-refused update-offered",
                ),
            ],
        ),
        (
            201,
            &[
                (&[(180, Offered), (199, OnTrial)], "update-on-trial"),
                (
                    &[(180, Offered), (199, OnTrial), (800, Installed)],
                    "update-installed",
                ),
            ],
        ),
    ];
    for (started, looks) in looks {
        let mut watch = ClustersWatch::new("board".into(), AFTER, second(started));
        for (steps, expected) in looks {
            let steps = steps.iter().map(|(uptime, step)| UpdateEvent {
                uptime: second(*uptime),
                step: *step,
                sentence: "Version 0.3.0 ...".into(),
            });
            let steps: Vec<UpdateEvent> = steps.collect();
            let reported = watch.observe_updates(&steps, UNIX_EPOCH).into_iter();
            let reported: Vec<&str> = reported.map(|it| it.event.as_str()).collect();
            assert_eq!(reported.join(" "), *expected, "{steps:?}");
        }
    }
}

#[test]
fn outage_is_reported_after_the_deadline_and_when_it_ends() {
    let mut watch = ClustersWatch::new("w".into(), Duration::from_secs(3_600), Duration::ZERO);
    let start = Instant::now();
    let down = |level, since_s: u64| Writes {
        level: Some(level),
        ..Writes::no(WritesReason::Promoting, "Stuck.").since(since_s * 1_000)
    };
    let mut reported = Vec::new();
    for (second, writes) in [
        (0, Writes::on(&"pg1".into())),
        (30, down(Level::Warning, 20)),
        (40, Writes::on(&"pg2".into())),
        (100, down(Level::Warning, 10)),
        (150, down(Level::Alarm, 60)),
        (160, down(Level::Alarm, 70)),
        (170, Writes::default()),
        (180, Writes::on(&"pg1".into())),
        // An outage that returns at once is the same problem.
        (190, down(Level::Warning, 5)),
        (200, Writes::on(&"pg1".into())),
        (370, Writes::on(&"pg1".into())),
        (380, Writes::on(&"pg1".into())),
    ] {
        let time = Duration::from_secs(second);
        let state = ClusterState {
            name: "orders",
            condition: "",
            verdict: &verdict('+'),
            writes: &writes,
            failovers: None,
            has_diverged: false,
        };
        let moment = BothClocks {
            now: start + time,
            wall: UNIX_EPOCH + time,
        };
        for notification in watch.observe(state, moment) {
            let since = notification.since.duration_since(UNIX_EPOCH).unwrap();
            reported.push((second, notification.event.as_str(), since.as_secs()));
        }
        assert_eq!(watch.is_well(), !(150..380).contains(&second), "{second}");
    }
    assert_eq!(
        reported,
        [(150, "writes-down", 90), (380, "writes-resumed", 90)]
    );
}

#[test]
fn lasting_problem_is_refreshed_every_minute_also_after_a_restart() {
    let (start, writes) = (Instant::now(), Writes::default());
    let mut watch = ClustersWatch::new("w".into(), AFTER, Duration::ZERO);
    watch.recall("orders", &open_since(UNIX_EPOCH), start);
    let mut refreshed = Vec::new();
    for (step, answer) in (0..).zip("-----+++".chars()) {
        let state = ClusterState {
            name: "orders",
            condition: "",
            verdict: &verdict(answer),
            writes: &writes,
            failovers: None,
            has_diverged: false,
        };
        let time = Duration::from_secs(30 * step);
        let moment = BothClocks {
            now: start + time,
            wall: UNIX_EPOCH + time,
        };
        assert_eq!(watch.observe(state, moment), []);
        let alerts = watch.refresh(state, moment).into_iter();
        refreshed.extend(alerts.map(|it| (time.as_secs(), it.event, it.since)));
    }
    let alert = |at| (at, NotificationEvent::FailoverImpossible, UNIX_EPOCH);
    assert_eq!(refreshed, [alert(60), alert(120)]);
}

#[test]
fn events_with_the_same_wall_clock_time_have_different_fingerprints() {
    let mut watch = ClustersWatch::new("w".into(), AFTER, Duration::ZERO);
    let moment = BothClocks {
        now: Instant::now(),
        wall: UNIX_EPOCH,
    };
    let refusals = [1, 2].map(|uptime_ms| UpdateEvent {
        uptime: Duration::from_millis(uptime_ms),
        step: UpdateStep::Refused,
        sentence: "A new version was refused.".into(),
    });
    let mut reported = watch.observe_updates(&refusals, moment.wall);
    let failovers = [failover(1, Some("pg2")), failover(2, Some("pg1"))];
    for (known, has_diverged) in [(0, true), (1, false), (2, true)] {
        let state = ClusterState {
            name: "orders",
            condition: "",
            verdict: &verdict('+'),
            writes: &Writes::default(),
            failovers: Some(&failovers[..known]),
            has_diverged,
        };
        reported.extend(watch.observe(state, moment));
    }
    let fingerprints = reported.iter().map(Notification::fingerprint);
    let fingerprints: std::collections::BTreeSet<_> = fingerprints.collect();
    assert_eq!((reported.len(), fingerprints.len()), (6, 6), "{reported:?}");
}

#[test]
fn text_begins_with_the_condition_and_ends_with_the_remedy() {
    let (mut watch, start) = (
        ClustersWatch::new("w".into(), AFTER, Duration::ZERO),
        Instant::now(),
    );
    let no = Verdict {
        remedy: Some("Start pg2".into()),
        ..Verdict::new(FailoverAnswer::No, Default::default(), "No. pg2 is down.")
    };
    let (yes, mut texts) = (verdict('+'), Vec::new());
    for second in (0..850).step_by(5) {
        let state = ClusterState {
            name: "orders",
            condition: "Running without redundancy.",
            verdict: if second % 85 < 70 { &no } else { &yes },
            writes: &Writes::default(),
            failovers: None,
            has_diverged: false,
        };
        let moment = BothClocks {
            now: start + Duration::from_secs(second),
            wall: UNIX_EPOCH + Duration::from_secs(second),
        };
        texts.extend(watch.observe(state, moment).into_iter().map(|it| it.text));
    }
    let expected = "Running without redundancy. The problem is intermittent: it has occurred 3 times \
                    since 1970-01-01T00:00:00Z. Would a failover work now? No. pg2 is down. Start pg2";
    assert_eq!(texts, [expected]);
}
