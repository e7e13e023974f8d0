//! Every alarm reaches every channel, and planned work reaches none that pages.

use super::*;
use crate::api::notify::http::alertmanager::name_and_severity;
use crate::failover::tests::Case;
use crate::failover::tests::maintenance::{locked, lose_standby};
use crate::failover::{AlarmGroup, Concern, Note, NoteReason, Topic};
use crate::status::{Overview, Watcher, metrics, nagios, table};

const RULES: &str = include_str!("../../../../../image/monitoring/alerts.yml");

/// Returns the notifications of five minutes in this state.
fn notified(watch: &mut ClustersWatch, cluster: &Assessment, start: Instant) -> Vec<Notification> {
    let state = ClusterState {
        name: "orders",
        condition: "",
        verdict: &cluster.failover,
        writes: &cluster.writes,
        failovers: Some(&[]),
        has_diverged: false,
    };
    let of_host = Vec::from_iter(cluster.alarms_of(AlarmGroup::Configuration).cloned());
    let mut all = Vec::new();
    for time in (0..300).step_by(10).map(Duration::from_secs) {
        let moment = BothClocks {
            now: start + time,
            wall: UNIX_EPOCH + time,
        };
        all.extend(watch.observe(state, moment));
        all.extend(watch.observe_findings(state, cluster, moment));
        all.extend(watch.observe_configuration(&of_host, moment));
    }
    all
}

fn new_watch() -> ClustersWatch {
    ClustersWatch::new("w".into(), AFTER, Duration::ZERO)
}

fn overview(clusters: Vec<Assessment>) -> Overview {
    Overview {
        watcher: Watcher::default(),
        clusters,
    }
}

/// Any note can be raised as an alarm, so this covers the alarms that are added later too.
#[test]
fn every_alarm_reaches_every_channel() {
    let topics = Topic::ALL.map(NoteReason::from).into_iter();
    let reasons = topics.chain(Concern::ALL.map(NoteReason::from));
    for reason in reasons.map(Some).chain([None]) {
        let mut cluster = Case::healthy().judged();
        let alarm = Note {
            reason,
            ..Note::new(Level::Alarm, "Look here.")
        };
        let group = alarm.alarm_group();
        // The alarms of this group exist only during an outage.
        if group == AlarmGroup::Writes {
            cluster.writes = Writes::no(WritesReason::DiskStalled, "Look here.");
            cluster.writes.level = Some(Level::Alarm);
        }
        cluster.notes.insert(0, alarm);

        let [notification] = &*notified(&mut new_watch(), &cluster, Instant::now()) else {
            panic!("{reason:?} has no notification, or several");
        };
        assert!(notification.text.contains("Look here.") && notification.is_warning());
        let (rule, _) = name_and_severity(notification.event);
        assert!(RULES.contains(&format!("- alert: {rule}\n")), "{reason:?}");

        let overview = overview(vec![cluster]);
        let status: String =
            table::status(&overview, table::Detail::Verbose, table::Style::default()).collect();
        assert!(status.contains("! Look here."), "{reason:?}");
        let line = nagios::status(&overview);
        assert!(
            nagios::exit_status(&line) > 0 && line.contains("Look here."),
            "{line}"
        );
        let text: String = metrics::text(&overview, metrics::MetricsFormat::Text).collect();
        let code = reason.map_or("other", NoteReason::as_str);
        let labels = format!(r#"cluster="orders",group="{group}",reason="{code}""#);
        assert!(text.contains(&format!("pg_witness_alarm{{{labels}}} 1\n")));
    }
}

#[test]
fn alarm_that_replaces_another_is_an_incident_of_its_own() {
    let (mut watch, start) = (new_watch(), Instant::now());
    let mut all = Vec::new();
    for (step, host) in (0..).zip(["pg2", "pg1"]) {
        let mut cluster = Case::healthy().judged();
        let alarm = Note::new(Level::Alarm, "").about(Topic::MaintenanceFailed);
        cluster.notes.push(alarm.concerning(&host));
        let now = start + Duration::from_secs(300 * step);
        all.extend(notified(&mut watch, &cluster, now));
        let saved = watch.reported("orders");
        watch = new_watch();
        watch.recall("orders", &saved, now);
    }
    let expected = [
        "orders: maintenance-failed for pg2",
        "orders: maintenance-failed for pg1",
        "orders: maintenance-failed for pg2 has ended",
    ];
    assert_eq!(Vec::from_iter(all.iter().map(|it| &it.title)), expected);
    assert_eq!(all[0].fingerprint(), all[2].fingerprint());
    assert_ne!(all[0].fingerprint(), all[1].fingerprint());
}

fn standby_away(seconds: u64) -> Assessment {
    let mut case = Case::healthy();
    lose_standby(&mut case);
    locked(case, "10.0.0.2:5010", seconds)
}

#[test]
fn excused_verdict_pages_nobody_until_the_maintenance_is_overdue() {
    use NotificationEvent::{Alarm, AlarmCleared, FailoverImpossible};
    let (mut watch, start) = (new_watch(), Instant::now());
    // The last step begins another maintenance, which must not end the reported problem.
    let steps: [(u64, &str, &[NotificationEvent]); 3] = [
        (60, "WARNING", &[]),
        (1801, "CRITICAL", &[FailoverImpossible, Alarm]),
        (60, "WARNING", &[AlarmCleared]),
    ];
    for ((seconds, state, expected), step) in steps.into_iter().zip(0..) {
        let cluster = standby_away(seconds);
        let all = notified(
            &mut watch,
            &cluster,
            start + Duration::from_secs(300 * step),
        );
        assert_eq!(Vec::from_iter(all.iter().map(|it| it.event)), expected);
        assert_eq!(watch.is_well(), step == 0);
        let line = nagios::status(&overview(vec![cluster]));
        assert!(line.starts_with(&format!("PG-WITNESS {state} ")), "{line}");
    }
}

#[test]
fn excuse_of_one_site_hides_no_other_from_nagios() {
    let other = |answer| Assessment {
        cluster: "other".into(),
        failover: verdict(answer),
        ..Assessment::default()
    };
    for (answer, expected) in [
        ('+', "WARNING - orders"),
        ('?', "UNKNOWN - other"),
        ('-', "CRITICAL - other"),
    ] {
        let line = nagios::status(&overview(vec![other(answer), standby_away(60)]));
        assert!(
            line.starts_with(&format!("PG-WITNESS {expected}")),
            "{line}"
        );
    }
}

#[test]
fn switchover_is_notified_as_over() {
    use crate::failover::Trigger::{ManualFailover, Switchover};
    for (is_of_maintenance, trigger, is_planned) in [
        (false, None, false),
        (false, Some(ManualFailover), false),
        (false, Some(Switchover), true),
        (true, None, true),
    ] {
        let (mut watch, cluster) = (new_watch(), Case::healthy().judged());
        notified(&mut watch, &cluster, Instant::now());
        let failovers = [Failover {
            is_of_maintenance,
            trigger,
            ..failover(1, Some("pg0"))
        }];
        let state = ClusterState {
            name: "orders",
            condition: "",
            verdict: &cluster.failover,
            writes: &cluster.writes,
            failovers: Some(&failovers),
            has_diverged: false,
        };
        let moment = BothClocks {
            now: Instant::now(),
            wall: UNIX_EPOCH + AFTER,
        };
        let sent = watch.observe(state, moment)[0].sent_at(moment.wall + AFTER);
        assert_eq!(sent.event, NotificationEvent::Failover);
        let is_over = [sent.is_end(), !sent.is_warning(), sent.until <= moment.wall];
        assert_eq!(is_over, [is_planned; 3]);
    }
}
