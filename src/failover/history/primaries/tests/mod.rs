//! Tests of the changes and failovers that are reported when a leader key changes its holder.

use std::assert_matches;

use super::*;
use crate::failover::LossKind;
use crate::failover::checks::reverted::is_left_behind;
use crate::patroni::servers::of_store;

mod causes;
mod mark;
mod reverted;

const PATH: &str = "/service/main";

/// A simulated witness that observes one leader key.
struct Watch {
    primaries: Primaries,
    start: Instant,
    connected: bool,
    /// The WAL position that the holder of the key reports.
    lsn: u64,
    /// Whether the server that holds the leader key is still a standby, not yet promoted.
    is_replica: bool,
    records: FixedRecords,
}

#[derive(Default)]
struct FixedRecords {
    /// The WAL position at which each timeline ended, starting with timeline 1.
    switchpoints: Vec<u64>,
    diverged_at: Option<u64>,
    initialized: Option<i64>,
    is_synchronous: bool,
    asynchronous: Option<&'static str>,
    sync: Option<&'static str>,
    /// The creation time of a leader key that was handed over.
    handover: Option<f64>,
    request: Option<Trigger>,
    successor: Option<&'static str>,
    recovery: Option<RecoveryRecord>,
    report: Option<(ReportedRole, bool)>,
    mark: MarkRecord,
}

impl LossRecords for FixedRecords {
    fn refresh_time(&self, _: &str) -> Duration {
        Duration::from_secs(4)
    }

    fn maintenance_successor(&self) -> Option<&str> {
        self.successor
    }

    fn initialized(&self, _: &str) -> Option<i64> {
        self.initialized
    }

    fn mark(&self, _: &str) -> MarkRecord {
        self.mark.clone()
    }

    fn recovery(&self, _: &str) -> Option<RecoveryRecord> {
        self.recovery.clone()
    }

    fn request(&self, _: &str) -> Option<Trigger> {
        self.request
    }

    fn report(&self, _: &str, _: &str) -> Option<(ReportedRole, bool)> {
        self.report
    }

    fn early_release(&self, stamp: f64) -> Option<(FailoverCause, Duration)> {
        let is_recorded = self.handover.map(f64::to_bits) == Some(stamp.to_bits());
        is_recorded.then_some((FailoverCause::StalledDisk, Duration::from_secs(10)))
    }

    fn switchpoint(&self, _: &str, timeline: u64) -> Option<u64> {
        let index = usize::try_from(timeline).unwrap().checked_sub(1)?;
        self.switchpoints.get(index).copied()
    }

    fn diverged_at(&self, _: &str, _: &str) -> Option<u64> {
        self.diverged_at
    }

    fn sync(&self, _: &str) -> Option<Sync> {
        Sync::parse(
            self.sync
                .unwrap_or(r#"{"leader": "pg1", "sync_standby": "pg2"}"#),
        )
    }

    fn trusts_sync_key(&self, _: &str, _: &str) -> bool {
        self.is_synchronous
    }

    fn asynchronous_committers(&self, _: &str) -> Option<&str> {
        self.asynchronous
    }
}

/// The number of seconds after startup by which the witness is considered caught up.
const CURRENT: u64 = 10;

fn wall(second: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000 + second)
}

impl Watch {
    fn new() -> Self {
        Self::after(Vec::new())
    }

    fn after(failovers: Vec<Failover>) -> Self {
        Self {
            primaries: Primaries::recall(failovers),
            start: Instant::now(),
            connected: true,
            lsn: 1_000,
            is_replica: false,
            records: FixedRecords::default(),
        }
    }

    /// Observes at second `s` that `holder` has just refreshed the leader key, and returns the
    /// changes. An empty `holder` means that the key is free.
    fn see(
        &mut self,
        s: u64,
        holder: &str,
        timeline: Option<u64>,
        freed: Option<Freed>,
    ) -> Vec<PrimaryChange> {
        let key = LeaderKey {
            holder,
            updated: Duration::from_secs(s).as_secs_f64(),
            created: Some(wall(s) - Duration::from_secs(100)),
            timeline,
            lsn: Some(self.lsn),
            is_promoted: !self.is_replica,
            reports_flush: true,
        };
        let keys = match holder {
            "" => BTreeMap::new(),
            _ => BTreeMap::from([(PATH, key)]),
        };
        let freed: Vec<_> = freed.map(|how| (PATH.into(), how)).into_iter().collect();
        let moment = Moment {
            now: self.start + Duration::from_secs(s),
            wall: wall(s),
            connected: self.connected,
        };
        let changes = self.primaries.observe(&keys, &freed, moment, &self.records);
        changes.into_iter().map(|(_, change)| change).collect()
    }

    /// Returns the failover history as one line of text per record.
    fn history(&self) -> Vec<String> {
        let failovers = self.primaries.failovers();
        failovers
            .map(|it| format!("{} {it}, {}", it.number, it.cause.as_str()))
            .collect()
    }
}

#[test]
fn failover_reports_loss_of_the_leader_key_then_its_new_holder_then_the_promotion() {
    let mut watch = Watch::new();
    let (pg1, pg2): (Rc<str>, Rc<str>) = ("pg1".into(), "pg2".into());
    assert_eq!(watch.see(0, "", None, None), []);
    let found = watch.see(1, "pg1", Some(1), None);
    assert_eq!(found[0], PrimaryChange::Found(pg1.clone()));
    assert_matches!(&found[1], PrimaryChange::Complete(first) if first.from.is_none());
    assert_eq!(watch.see(CURRENT, "pg1", Some(1), None), []);
    assert!(!watch.primaries.are_changing());
    let expired = Some(Freed::Expired);
    let lost = PrimaryChange::Lost(pg1.clone(), expired);
    assert_eq!(watch.see(CURRENT + 30, "", None, expired), [lost]);
    assert_eq!(watch.see(CURRENT + 31, "", None, None), []);
    assert!(watch.primaries.are_changing());
    let taken = PrimaryChange::Taken {
        by: pg2.clone(),
        from: pg1,
    };
    // pg2 has acquired the leader key but is still replaying WAL.
    watch.is_replica = true;
    assert_eq!(watch.see(CURRENT + 32, "pg2", Some(1), None), [taken]);
    assert_eq!(watch.see(CURRENT + 33, "pg2", Some(1), None), []);
    assert!(watch.primaries.are_changing());
    watch.is_replica = false;
    let complete = watch.see(CURRENT + 35, "pg2", Some(2), None);
    let [PrimaryChange::Complete(failover)] = &complete[..] else {
        panic!("{complete:?}");
    };
    assert_eq!(failover.at, wall(CURRENT + 32));
    assert!(!watch.primaries.are_changing());
    // The outage is measured from the last refresh by pg1, not from the expiry of its key.
    let line = "2 PRIMARY of main: pg1 -> pg2, timeline 2, 35 s without a primary, expired";
    assert_eq!(watch.history()[1..], [line]);
    // A restart of the primary: it releases the key and takes it again.
    let released = Some(Freed::Released);
    let lost = PrimaryChange::Lost(pg2.clone(), released);
    assert_eq!(watch.see(60, "", None, released), [lost]);
    assert_eq!(
        watch.see(61, "pg2", Some(2), None),
        [PrimaryChange::Back(pg2)]
    );
    let known = watch.primaries.scopes.get(PATH).unwrap();
    assert_eq!((known.changes, known.before.as_deref()), (1, Some("pg1")));
}

#[test]
fn failover_missed_by_the_witness_is_recorded_without_an_outage_duration() {
    // The data nodes fail over while the witness is disconnected.
    let mut watch = Watch::new();
    watch.see(0, "pg1", Some(1), None);
    watch.see(CURRENT, "pg1", Some(1), None);
    watch.connected = false;
    watch.see(CURRENT + 1, "pg1", Some(1), None);
    watch.see(CURRENT + 499, "pg1", Some(1), None);
    watch.connected = true;
    let expired = Some(Freed::Expired);
    watch.see(CURRENT + 500, "pg2", Some(2), expired);
    watch.see(CURRENT + 501, "pg2", Some(2), None);
    let line = "2 PRIMARY of main: pg1 -> pg2, timeline 2, expired";
    assert_eq!(watch.history()[1..], [line]);
    let last = watch.primaries.failovers().last().unwrap();
    // The failover's time is the creation time of pg2's leader key, 100 s before the witness saw
    // it.
    assert_eq!(last.at, wall(CURRENT + 400));

    // After a restart of the witness, the saved history identifies the previous primary.
    let saved: Vec<_> = watch.primaries.failovers().cloned().collect();
    let mut again = Watch::after(saved.clone());
    assert_eq!(again.see(0, "", None, None), []);
    // A missing leader key does not count as a failover in progress if the cluster is known only
    // from the saved history: the cluster may no longer exist.
    assert!(!again.primaries.are_changing());
    again.see(1, "pg1", Some(3), None);
    let line = "3 PRIMARY of main: pg2 -> pg1, timeline 3, unknown";
    assert_eq!(again.history()[2..], [line]);

    // A restart of the witness adds no record if the primary is unchanged.
    let mut again = Watch::after(saved);
    let found = [PrimaryChange::Found("pg2".into())];
    assert_eq!(again.see(1, "pg2", Some(2), None), found);
    assert_eq!(again.history().len(), 2);
}

/// Returns a witness that has seen pg1 fail at position 1,000 of timeline 2, and pg2 take the key.
fn promoting() -> Watch {
    let mut watch = Watch::new();
    watch.see(0, "pg1", Some(2), None);
    watch.see(CURRENT, "pg1", Some(2), None);
    watch.is_replica = true;
    watch.see(CURRENT + 30, "pg2", Some(2), Some(Freed::Expired));
    watch
}

#[test]
fn failover_is_not_recorded_until_the_new_leader_key_holder_is_promoted() {
    for (next, expected) in [
        ("pg1", None),
        (
            "pg2",
            Some("2 PRIMARY of main: pg1 -> pg2, timeline 3, 10 min without a primary, expired"),
        ),
        (
            "pg3",
            Some("2 PRIMARY of main: pg1 -> pg3, timeline 3, 10 min without a primary, expired"),
        ),
    ] {
        let mut watch = promoting();
        watch.see(CURRENT + 599, "pg2", Some(2), None);
        assert_eq!(watch.history().len(), 1);
        watch.is_replica = false;
        let freed = (next != "pg2").then_some(Freed::Released);
        watch.see(CURRENT + 600, next, Some(3), freed);
        assert_eq!(
            watch.history().get(1).map(String::as_str),
            expected,
            "{next}"
        );
        assert!(!watch.primaries.are_changing());
    }
}

#[test]
fn failover_records_its_data_loss() {
    // Columns: case, the WAL position at which each timeline ended, the WAL position of the new
    // primary, and the expected data loss.
    for (what, history, lsn, expected) in [
        (
            "synchronous",
            &[100, 1_000][..],
            1_200,
            (LossKind::Synchronous, 0),
        ),
        ("behind", &[100, 700], 1_200, (LossKind::Estimated, 300)),
        (
            "without a history key",
            &[],
            900,
            (LossKind::Estimated, 100),
        ),
        ("diverged", &[5_000], 5_100, (LossKind::Estimated, 900)),
    ] {
        let mut watch = promoting();
        watch.records = FixedRecords {
            switchpoints: history.into(),
            diverged_at: (what == "diverged").then_some(100),
            is_synchronous: what == "synchronous",
            ..FixedRecords::default()
        };
        (watch.is_replica, watch.lsn) = (false, lsn);
        watch.see(CURRENT + 31, "pg2", Some(3), None);
        let loss = &watch.primaries.failovers().last().unwrap().loss;
        assert_eq!((loss.kind, loss.bytes.unwrap()), expected, "{what}");
    }
}

#[test]
fn synchronous_failover_records_the_commits_that_did_not_wait() {
    let mut watch = promoting();
    (watch.records.is_synchronous, watch.is_replica) = (true, false);
    watch.records.asynchronous = Some("role loader");
    watch.see(CURRENT + 31, "pg2", Some(3), None);
    let loss = &watch.primaries.failovers().last().unwrap().loss;
    assert!(loss.text.starts_with("possibly commits of role loader,"));
}

#[test]
fn renamed_server_is_not_remembered_under_its_old_name() {
    let server = |name: &str, host: &str| {
        let key = format!("{PATH}/members/{name}");
        let json = format!(r#"{{"conn_url": "postgres://{host}/postgres"}}"#);
        of_store([(&*key, &*json)].into_iter()).remove(0)
    };
    let (mut primaries, now) = (Primaries::default(), Instant::now());
    primaries.notice(&[server("pg1", "a"), server("pg2", "b")], now);
    primaries.notice(&[], now);
    primaries.notice(&[server("db1", "a")], now);
    let gone: Vec<_> = primaries.removed_servers().map(|it| &*it.name).collect();
    assert_eq!(gone, ["pg2"]);
}

#[test]
fn standby_is_left_behind_even_if_the_leader_key_preceded_the_first_timeline() {
    for at_bootstrap in [Some(1), None] {
        let mut watch = Watch::new();
        for (second, timeline) in [(1, at_bootstrap), (2, Some(1)), (CURRENT, Some(2))] {
            watch.see(second, "pg1", timeline, None);
        }
        let mut scope = Scope {
            path: PATH.into(),
            ..Scope::default()
        };
        (scope.keys.leader, scope.keys.switchpoints) = (Some("pg1".into()), vec![(1, 1_000)]);
        for (name, timeline) in [("pg1", 2), ("pg2", 1)] {
            let mut server = Server {
                name: name.into(),
                ..Server::default()
            };
            (server.key.timeline, server.key.lsn) = (Some(timeline), Some(1_000));
            scope.members.push(server);
        }
        watch.primaries.fill(&mut scope, watch.start, wall(CURRENT));
        assert_eq!(scope.failovers[0].timeline, at_bootstrap);
        assert!(is_left_behind(&scope, &scope.members[1]));
    }
}

#[test]
fn number_of_tracked_patroni_clusters_and_failover_records_is_bounded() {
    let mut primaries = Primaries::default();
    let paths: Vec<String> = (0..1_000).map(|n| format!("/service/{n}")).collect();
    let key = |holder| LeaderKey {
        holder,
        updated: 0.0,
        created: None,
        timeline: None,
        lsn: None,
        is_promoted: true,
        reports_flush: true,
    };
    let moment = Moment {
        now: Instant::now(),
        wall: wall(0),
        connected: true,
    };
    for holder in ["a", "b"].repeat(50) {
        let keys = paths.iter().map(|path| (path.as_str(), key(holder)));
        primaries.observe(&keys.collect(), &[], moment, &FixedRecords::default());
        assert_eq!(primaries.scopes.len(), STATUS_SCOPES_MAX);
    }
    assert_eq!(primaries.failovers().count(), FAILOVERS_MAX);
    let numbers: Vec<_> = primaries.failovers().map(|it| it.number).collect();
    assert!(numbers.is_sorted() && numbers[0] > 1);
    // At the limit, a Patroni cluster without a leader key is evicted in favour of a new cluster.
    let keys = BTreeMap::from([("/service/new", key("a"))]);
    primaries.observe(&BTreeMap::new(), &[], moment, &FixedRecords::default());
    primaries.observe(&keys, &[], moment, &FixedRecords::default());
    assert!(primaries.scopes.contains_key("/service/new"));
}

#[test]
fn last_sync_key_of_the_old_primary_decides_whether_a_failover_was_synchronous() {
    for (last, kind) in [
        (
            r#"{"leader": "pg1", "sync_standby": "pg2"}"#,
            LossKind::Synchronous,
        ),
        (r#"{"leader": "pg1"}"#, LossKind::Estimated),
        ("{}", LossKind::Estimated),
    ] {
        let mut watch = Watch::new();
        watch.records.is_synchronous = true;
        watch.see(0, "pg1", Some(1), None);
        watch.see(1, "pg1", Some(1), None);
        watch.records.sync = Some(last);
        watch.see(CURRENT, "pg1", Some(1), None);
        watch.records.sync = Some(r#"{"leader": "pg2"}"#);
        watch.see(CURRENT + 1, "pg2", Some(2), Some(Freed::Released));
        let failover = watch.primaries.failovers().last().unwrap();
        assert_eq!(failover.loss.kind, kind, "{last}");
    }
}

#[test]
fn host_that_never_saw_the_primary_run_estimates_only_an_asynchronous_loss() {
    for (sync, kind) in [(None, LossKind::Unknown), (Some("{}"), LossKind::Estimated)] {
        let mut watch = Watch::new();
        watch.records.sync = sync;
        watch.see(0, "pg1", Some(1), None);
        watch.see(CURRENT, "pg2", Some(2), Some(Freed::Expired));
        let failover = watch.primaries.failovers().last().unwrap();
        assert_eq!(
            (failover.cause, failover.loss.kind),
            (FailoverCause::Expired, kind)
        );
    }
}

#[test]
fn reboot_within_the_ttl_counts_from_the_last_refresh_before_it() {
    // The seconds of the refreshes, the last of which the release follows.
    let cases: [(&[u64], Option<u64>); 4] = [
        (&[0, 2, 4, 6], Some(1_000)),
        (&[0, 2, 4, 6, 20], Some(16_000)),
        (&[0, 14, 16, 18, 20], Some(1_000)),
        // This member is on the rebooted host.
        (&[20], None),
    ];
    for (refreshes, without_ms) in cases {
        let mut watch = Watch::after(vec![super::primary::failover(PATH, None, "pg1")]);
        watch.see(0, "pg1", Some(1), None);
        let seconds = Vec::from_iter(refreshes.iter().map(|it| CURRENT + it));
        for second in &seconds {
            watch.see(*second, "pg1", Some(1), None);
        }
        let last = seconds.last().unwrap();
        watch.see(last + 1, "", None, Some(Freed::Released));
        watch.see(last + 2, "pg2", Some(2), None);
        let failover = watch.primaries.failovers().last().unwrap();
        assert_eq!(failover.without_ms, without_ms, "{refreshes:?}");
        assert_eq!(failover.loss.old_lsn.is_some(), without_ms.is_some());
    }
}
