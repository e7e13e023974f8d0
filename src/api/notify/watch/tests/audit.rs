//! The notifications about the alarms of the audit.

use super::*;
use crate::failover::{Note, Topic};

#[test]
fn audit_alarm_is_reported_once_and_outlasts_an_outage() {
    let mut watch = ClustersWatch::new("w".into(), AFTER, Duration::ZERO);
    let (start, mut reported) = (Instant::now(), Vec::new());
    watch.recall("orders", &Reported::default(), start);
    // One character for each minute: `d` is a difference, `!` an alarm, `2` a second one, and `-` an outage.
    for (minute, event) in (0..).zip("d!!+2-----!++++".chars()) {
        let mut cluster = Assessment::default();
        cluster.writes.level = (event == '-').then_some(Level::Alarm);
        cluster.notes.extend(match event {
            'd' => Some(Note::new(Level::Warning, "").about(Topic::StandbyDiffers)),
            '!' | '2' => Some(Note::new(Level::Alarm, "").about(Topic::RoleExpired)),
            _ => None,
        });
        let second = Note::new(Level::Alarm, "").about(Topic::ArchivingStalled);
        cluster.notes.extend((event == '2').then_some(second));
        let state = ClusterState {
            name: "orders",
            condition: "",
            verdict: &cluster.failover,
            writes: &cluster.writes,
            failovers: None,
            has_diverged: false,
        };
        let time = Duration::from_secs(60 * minute);
        let moment = BothClocks {
            now: start + time,
            wall: UNIX_EPOCH + time,
        };
        let notifications = watch.observe_findings(state, &cluster, moment);
        reported.extend(notifications.iter().map(|it| (minute, it.title.clone())));
    }
    let expected = [
        (1, "orders: role-expired"),
        (4, "orders: archiving-stalled"),
        (13, "orders: archiving-stalled has ended"),
        (14, "orders: role-expired has ended"),
    ];
    assert_eq!(reported, expected.map(|(at, title)| (at, title.into())));
}
