//! Each remedy belongs to the cause that is reported, and lasts as long as that cause.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

pub(super) fn with_etcd3(case: &mut Case) {
    for (at, member) in case.raft.members.iter_mut().enumerate() {
        let role = if at < 2 { " (etcd3)" } else { "" };
        member.version = Some(format!("pg-witness 0.10.0{role}"));
    }
}

fn break_disk(case: &mut Case, at: usize, fault: DiskFault) {
    with_etcd3(case);
    let member = &mut case.raft.members[at];
    (member.disk, member.no_vote) = (Some(fault), fault.stops_writes());
}

fn tag_nosync(case: &mut Case) {
    case.set("members/b", replica(r#", "tags": {"nosync": true}"#));
    case.set("sync", r#"{"leader": "a"}"#);
}

#[test]
fn remedy_belongs_to_the_reported_cause() {
    let rows: [(Change, &str, &str); 7] = [
        (
            |c| {
                c.raft.members[0].leader = true;
                c.raft.members[2].commit_index = None;
                c.set("members/b", replica("").replace("xlog_location", "x"));
                c.unlink("10.0.0.2:5010");
            },
            "loses its quorum",
            "Start Patroni or pg-witness on b",
        ),
        (
            |c| break_disk(c, 1, DiskFault::Hangs),
            "the disk of pg-witness on b hangs",
            "Reduce the I/O load on b",
        ),
        (
            |c| {
                break_disk(c, 1, DiskFault::Unusable);
                c.age("members/b", 20, 10);
                c.rest_api("b", |_| ());
            },
            "pg-witness on b cannot write to its disk",
            "Check whether the disk of b is full",
        ),
        (
            |c| break_disk(c, 1, DiskFault::Late),
            "waits for the disk of b",
            "Reduce the I/O load on b",
        ),
        (
            |c| {
                c.age("members/b", 20, 10);
                c.rest_api("b", |_| ());
            },
            "has not written to the DCS for 20 s",
            "Check Patroni's log on b. If Patroni has stopped logging, kill it",
        ),
        (tag_nosync, "the tag nosync", "Remove the tag nosync"),
        (
            |c| {
                tag_nosync(c);
                c.lasted_s = 5;
            },
            "before it stops PostgreSQL",
            "If b was stopped, start Patroni there",
        ),
    ];
    for (change, cause, advice) in rows {
        let mut case = Case::healthy();
        change(&mut case);
        let verdict = case.judged().failover;
        let remedy = verdict.remedy.unwrap().to_string();
        assert!(verdict.sentence.contains(cause), "{}", verdict.sentence);
        assert!(remedy.starts_with(advice), "{cause}: {remedy}");
        assert!(!remedy.contains("clock"), "{cause}: {remedy}");
    }
}

#[test]
fn remedy_names_the_running_standby_if_both_member_keys_have_expired() {
    let mut case = Case::healthy();
    with_etcd3(&mut case);
    case.remove("leader");
    case.probe("a", "unhealthy", "unreachable");
    case.in_recovery("b", true);
    case.remembered = |scope| {
        lose_key(scope, 0, 40);
        lose_key_as(ReportedRole::Replica, scope, 1, 40);
    };
    assert_eq!(
        case.judged().failover.remedy.unwrap().to_string(),
        "Start Patroni on a, the last primary, to avoid data loss. Start Patroni on b; if it is running, check its network. \
         If Patroni has stopped logging, kill it and start it again"
    );
}

#[test]
fn stalled_raft_log_keeps_its_remedy_while_the_standby_is_unconfirmed() {
    let (mut history, start) = (History::default(), Instant::now());
    let verdict = (0..60).map(|second| {
        let mut case = Case::healthy();
        case.set("members/b", replica("").replace("xlog_location", "x"));
        case.raft.members[1].commit_index = Some(0);
        (
            case.raft.members[0].leader,
            case.raft.members[0].commit_index,
        ) = (true, Some(second));
        case.raft.members[2].commit_index = Some(second);
        case.judged_at(&mut history, start + Duration::from_secs(second))
            .failover
    });
    let verdict = verdict.last().unwrap();
    assert_eq!(verdict.reason, VerdictReason::RaftLogBehind);
    assert!(verdict.remedy.unwrap().advice.contains("path MTU"));
}

#[test]
fn disk_fault_of_another_member_is_a_note_and_puts_its_primary_in_doubt() {
    for (at, fault, writes, level) in [
        (0, DiskFault::Hangs, WritesReason::PrimaryDisk, Level::Alarm),
        (
            0,
            DiskFault::Unusable,
            WritesReason::PrimaryDisk,
            Level::Alarm,
        ),
        (0, DiskFault::Slow, WritesReason::Primary, Level::Warning),
        (1, DiskFault::Hangs, WritesReason::Primary, Level::Alarm),
        (
            1,
            DiskFault::Volatile,
            WritesReason::Primary,
            Level::Warning,
        ),
    ] {
        let mut case = Case::healthy();
        break_disk(&mut case, at, fault);
        let cluster = case.judged();
        let note = cluster
            .notes
            .iter()
            .find(|it| it.is_about(Topic::MemberDisk));
        assert_eq!(
            (cluster.writes.reason, note.unwrap().level),
            (writes, level)
        );
        let is_healthy = cluster.condition.state == ServiceState::Healthy;
        assert_eq!(is_healthy, level == Level::Warning, "{fault} on {at}");
    }
}

/// The primary has failed during a batch load. The standby's last WAL record is incomplete.
#[test]
fn forced_failover_is_offered_for_as_long_as_the_lag_limit_prevents_a_promotion() {
    let (mut history, start) = (History::default(), Instant::now());
    Case::healthy().judged_at(&mut history, start);
    for second in (20..400).step_by(10) {
        let mut case = Case::healthy();
        case.config(r#""synchronous_mode": true"#);
        case.remove("leader");
        case.set("status", "88108960");
        case.age("status", second, 0);
        case.set("members/b", replica(r#", "replay_lsn": 67108000"#));
        case.probe("a", "unhealthy", "unreachable");
        case.remembered = |scope| lose_key(scope, 0, 20);
        let now = start + SECOND * u32::try_from(second).unwrap();
        let verdict = case.judged_at(&mut history, now).failover;
        if second < 40 {
            // The lag is measured after one loop.
            continue;
        }
        let cause = "lags by 21 MB, more than maximum_lag_on_failover (1 MB)";
        assert!(verdict.sentence.contains(cause), "{second} s: {verdict:?}");
        let offered = verdict.action().map(|it| it.name);
        assert_eq!(offered, Some("patronictl failover"), "{second} s");
    }
}

#[test]
fn condition_distinguishes_healthy_without_redundancy_and_down() {
    fn failed_over(scope: &mut Scope) {
        lose_key(scope, 1, 23);
        (scope.previous_primary, scope.primary_since_ms) = (Some("b".into()), Some(19_000));
        scope.failovers.push(failover_to_a(Some(3)));
    }
    let rows: [(Change, &str); 7] = [
        (|_| (), "Healthy."),
        (|c| c.unlink("10.0.0.1:5010"), "Running with a problem."),
        (
            |c| c.age("members/b", 20, 10),
            "Running without redundancy.",
        ),
        (|c| power_cut(c, 20), "Down: writes are not accepted."),
        (|c| c.in_recovery("b", false), "Risk of split brain."),
        (
            |c| c.raft.members[1].commit_index = None,
            "Running; redundancy is not confirmed.",
        ),
        (
            |c| {
                c.probe("b", "unhealthy", "silent");
                c.remembered = failed_over;
            },
            "Running without redundancy after a successful failover to a.",
        ),
    ];
    for (change, expected) in rows {
        let mut case = Case::healthy();
        change(&mut case);
        assert_eq!(case.judged().condition.sentence, expected);
    }
}
