//! Whether the database accepts writes, and for how long it has not.

use super::*;

/// a has not written to the DCS for 40 s, so both of its keys have expired.
fn without_keys(case: &mut Case) {
    case.remove("leader");
    case.remembered = |scope| lose_key(scope, 0, 40);
}

/// This member runs on the standby b, and both other hosts have lost power.
pub(super) fn survivor(case: &mut Case) {
    power_cut(case, 20);
    case.in_recovery("b", true);
    case.raft.self_addr = "10.0.0.2:5010".into();
    (case.raft.members[1].this, case.raft.members[2].this) = (true, false);
    (case.raft.etcd3, case.raft.leader) = (Some(Etcd3Clients::default()), None);
    case.unlink("10.0.0.1:5010");
    case.unlink("10.0.0.9:5010");
}

/// Each row has `answer/reason` of the writes, and then of the verdict.
const TABLE: &[Row3] = &[
    ("a healthy cluster", |_| (), "yes/primary yes/ready"),
    (
        "no standby",
        |c| c.remove("members/b"),
        "yes/primary no/no-candidate",
    ),
    (
        "a garbled member key",
        |c| c.set("members/a", "{{"),
        "unknown/not-observed yes/ready",
    ),
    (
        "read-only transactions",
        |c| {
            c.set(
                "config",
                r#"{"postgresql": {"parameters": {"default_transaction_read_only": true}}}"#,
            )
        },
        "no/read-only no/read-only",
    ),
    ("no probe", |c| c.probes.clear(), "yes/primary yes/ready"),
    (
        "a power cut",
        |c| power_cut(c, 20),
        "no/primary-silent under-way/primary-silent",
    ),
    (
        "a response from before the power cut",
        |c| {
            power_cut(c, 20);
            c.rest_api("a", |it| it.is_primary = true);
            c.probes[1].1.age_ms = Some(9_000);
        },
        "no/primary-silent under-way/primary-silent",
    ),
    (
        "failsafe_mode, and a probe that has never worked",
        |c| {
            without_keys(c);
            c.config(r#""synchronous_mode": true, "failsafe_mode": true"#);
            c.probe("a", "unhealthy", "silent");
            c.probes[1].1.has_never_worked = true;
        },
        "unknown/not-observed under-way/no-primary",
    ),
    (
        "a standby cluster that has lost its source",
        |c| {
            c.config(r#""standby_cluster": {"host": "10.9.0.1"}"#);
            c.remembered = |scope| scope.members[0].unreplicated_ms = Some(60_000);
        },
        "no/source-lost yes/ready",
    ),
    (
        "a standby cluster that is fed by an archive",
        |c| {
            c.config(r#""standby_cluster": {"restore_command": "cp /archive/%f %p"}"#);
            c.remembered = |scope| scope.members[0].unreplicated_ms = Some(60_000);
        },
        "no/standby-cluster yes/ready",
    ),
    (
        "a killed Patroni",
        |c| {
            power_cut(c, 20);
            c.probe("a", "healthy", "accepting");
        },
        "unknown/not-observed under-way/primary-silent",
    ),
    (
        "a hung promotion",
        hung_promotion,
        "no/promoting under-way/promoting",
    ),
    (
        "failsafe_mode without the DCS",
        |c| {
            without_keys(c);
            c.config("\"failsafe_mode\": true");
            c.rest_api("a", |it| it.is_primary = true);
        },
        "yes/primary unknown/failsafe-primary",
    ),
    (
        "failsafe_mode without the DCS and without the standby",
        |c| {
            c.remove("leader");
            c.remembered = |scope| {
                lose_key(scope, 0, 40);
                lose_key_as(ReportedRole::Replica, scope, 1, 60);
            };
            c.config("\"failsafe_mode\": true");
            c.rest_api("a", |it| it.is_primary = true);
        },
        "yes/primary no/failsafe-primary",
    ),
    (
        "a primary that has demoted itself",
        |c| {
            without_keys(c);
            c.config("\"failsafe_mode\": true");
            c.rest_api("a", |_| ());
        },
        "no/no-primary under-way/no-primary",
    ),
    (
        "a primary whose postmaster is stopped",
        |c| {
            c.probe("a", "unhealthy", "silent");
            c.probes[1].1.is_unresponsive = true;
        },
        "no/primary-refuses yes/ready",
    ),
    (
        "a port that is closed to the witness",
        |c| c.probe("a", "unhealthy", "silent"),
        "yes/primary yes/ready",
    ),
    (
        "strict mode without a standby",
        |c| {
            c.config(r#""synchronous_mode": true, "synchronous_mode_strict": true"#);
            c.set("sync", r#"{"leader": "a"}"#);
            c.remove("members/b");
        },
        "no/commits-wait no/no-candidate",
    ),
    (
        "standby names without a standby",
        |c| {
            c.set(
                "config",
                r#"{"postgresql": {"parameters": {"synchronous_standby_names": "*"}}}"#,
            );
            c.remove("members/b");
        },
        "no/commits-wait no/no-candidate",
    ),
    (
        "a synchronous standby that receives nothing",
        |c| {
            c.position("a", 67_110_000);
            c.lasted_s = 20;
        },
        "no/commits-wait unknown/sync-standby-stalled",
    ),
    (
        "a silent synchronous standby",
        |c| c.age("members/b", 20, 10),
        "unknown/standby-silent no/no-candidate",
    ),
    (
        "an isolated witness",
        |c| {
            power_cut(c, 60);
            c.unlink("10.0.0.1:5010");
            c.unlink("10.0.0.2:5010");
        },
        "unknown/not-observed unknown/isolated",
    ),
    (
        "a surviving standby",
        survivor,
        "no/no-quorum unknown/isolated",
    ),
    (
        "a surviving standby whose keys look new, beside an empty witness",
        |c| {
            survivor(c);
            c.age("leader", 0, 30);
            c.age("members/a", 0, 30);
            (c.raft.members[2].connected, c.raft.members[2].no_vote) = (true, true);
        },
        "no/no-quorum no/no-quorum",
    ),
    (
        "a survivor that has rebooted, so that no probe has ever worked",
        |c| {
            survivor(c);
            c.probe("b", "unhealthy", "refused");
            c.probes
                .iter_mut()
                .for_each(|it| it.1.has_never_worked = true);
        },
        "no/no-quorum unknown/isolated",
    ),
    (
        "a server that reaches the primary, but no Raft port",
        |c| {
            survivor(c);
            c.probe("a", "healthy", "accepting");
            c.in_recovery("a", false);
        },
        "yes/primary unknown/isolated",
    ),
    (
        "a survivor without probes",
        |c| {
            survivor(c);
            c.probes.clear();
        },
        "unknown/not-observed unknown/isolated",
    ),
    (
        "a standby cluster",
        |c| c.config(r#""standby_cluster": {"host": "x"}"#),
        "no/standby-cluster yes/ready",
    ),
];

#[test]
fn writes_are_reported_separately_from_the_verdict() {
    for (what, change, expected) in TABLE {
        let mut case = Case::healthy();
        change(&mut case);
        let Assessment {
            writes, failover, ..
        } = case.judged();
        let found = format!(
            "{}/{} {}/{}",
            writes.answer.as_str(),
            writes.reason,
            failover.answer,
            failover.reason
        );
        assert_eq!(found, *expected, "{what}: {}", writes.sentence);
        let is_outage = expected.starts_with("no/") && writes.reason != "standby-cluster";
        assert_eq!(writes.level, is_outage.then_some(Level::Warning), "{what}");
    }
}

#[test]
fn without_a_ready_standby_the_operator_can_wait_or_force_a_failover() {
    for (version, command) in [
        ("4.1.5", "failover orders --force --candidate=b"),
        (
            "3.0.2",
            "edit-config orders --force --quiet -s synchronous_mode=false",
        ),
    ] {
        let mut case = Case::healthy();
        without_keys(&mut case);
        case.probe("a", "unhealthy", "unreachable");
        case.set("sync", r#"{"leader": "a"}"#);
        case.set("status", "67158960");
        case.set("members/b", replica("").replace("4.1.5", version));
        let cluster = case.judged();
        let first = "Start Patroni on a, the last primary, to avoid data loss";
        assert_eq!(cluster.failover.remedy, Some(first.into()));
        let note = cluster
            .notes
            .iter()
            .find(|it| it.is_about(Topic::ForcedFailover));
        assert_eq!(
            note.unwrap().remedy.as_ref().unwrap().to_string(),
            format!(
                "To promote b instead and lose at least 50 kB of WAL \
                 (from 0/4000060 to 0/400C3B0), run on b: patronictl -c /etc/patroni/config.yml {command}"
            )
        );
    }
}

#[test]
fn forced_failover_is_not_offered_while_the_former_primary_may_run() {
    let mut case = Case::healthy();
    without_keys(&mut case);
    case.set("sync", r#"{"leader": "a"}"#);
    let verdict = case.judged().failover;
    assert_eq!(
        (verdict.answer, verdict.action()),
        (FailoverAnswer::No, None)
    );
}
