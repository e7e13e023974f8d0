//! What the store alone does not show, what only this machine cannot see, and what is offered (S25).

use super::*;
use crate::config::RemedyAction;

const STRICT: &str = r#""synchronous_mode": true, "synchronous_mode_strict": true"#;

fn asynchronous(case: &mut Case) {
    case.config("\"x\": 1");
}

/// b runs and gets no log; a has a Patroni that says so, or does not.
fn unreplicated(case: &mut Case, version: &str) {
    asynchronous(case);
    let key = replica("").replace("replication_state", "x");
    case.set("members/b", key.replace("4.1.5", version));
}

/// b was the primary, and has had no key for 20 s.
fn former_primary(scope: &mut Scope) {
    lose_key(scope, 1, 20);
}

/// The line from here to the Raft leader has been cut for three minutes.
fn unheard(case: &mut Case, leader: &str) {
    case.unlink(leader);
    case.raft.leader = Some(leader.into());
    case.raft.leader_heard_ms = Some(180_000);
    case.raft.store_outdated = true;
    for member in case.raft.members.iter_mut().filter(|it| !it.this) {
        (member.leader, member.misses) = (member.address == leader, Some(Vec::new()));
    }
    for key in ["leader", "members/a", "members/b"] {
        case.age(key, 180, 0);
    }
}

/// `vote: auto` beside a third data node.
fn withdrawn(case: &mut Case) {
    (case.raft.votes, case.raft.reason) = (false, Some(Reason::NotWanted));
    case.raft.members.retain(|member| !member.this);
    case.raft.members.push(member("10.0.0.3:5010", false));
}

fn dead_member(case: &mut Case) {
    let action = Commands::of_a_test("orders", "w:1").remove_from("10.0.0.1:5010", "10.0.0.3:5010");
    case.raft.members.push(RaftMember {
        removal: Some(Remedy::new("If it is gone, ", Some(action))),
        ..member("10.0.0.3:5010", false)
    });
    case.unlink("10.0.0.3:5010");
}

fn lose_leader_with_late_disk(case: &mut Case, heard_ms: u64) {
    case.raft.members[2].disk = Some(DiskFault::Late);
    case.unlink("10.0.0.2:5010");
    case.raft.leader = Some("10.0.0.2:5010".into());
    case.raft.leader_heard_ms = Some(heard_ms);
    for (at, member) in case.raft.members.iter_mut().enumerate() {
        member.leader = at == 1;
    }
}

/// What is changed, how, and `answer/reason`, with the name of the command that is offered.
const TABLE: &[Row3] = &[
    (
        "no watchdog",
        |c| c.rest_api("b", |it| it.watchdog_failed = true),
        "no/no-candidate",
    ),
    (
        "our disk is very slow",
        |c| c.raft.members[2].disk = Some(DiskFault::Late),
        "unknown/slow-disk",
    ),
    (
        "our slow disk has closed the connection to the Raft leader",
        |c| lose_leader_with_late_disk(c, 100),
        "unknown/slow-disk",
    ),
    (
        "the Raft leader stays away, and our disk is very slow",
        |c| lose_leader_with_late_disk(c, 1_500),
        "no/no-majority-left",
    ),
    (
        "the standby's link outlives a firewall",
        |c| {
            c.unlink("10.0.0.2:5010");
            c.raft.members[1].is_silent = true;
        },
        "unknown/majority-unknown",
    ),
    (
        "only the Raft leader hears a vote that is needed",
        |c| {
            c.raft.members.push(member("10.0.0.3:5010", false));
            c.unlink("10.0.0.3:5010");
            c.raft.leader = Some("10.0.0.2:5010".into());
            let leader = &mut c.raft.members[1];
            (leader.leader, leader.misses) = (true, Some(Vec::new()));
            leader.version = Some("0.3.17".into());
        },
        "unknown/majority-unknown",
    ),
    (
        "strict",
        |c| c.config(STRICT),
        "no/strict-without-standby patronictl edit-config",
    ),
    (
        "strict, a third server",
        |c| {
            c.config(STRICT);
            c.set("members/c", replica(""));
        },
        "yes/ready",
    ),
    (
        "strict, a third that is never in sync",
        |c| {
            c.config(STRICT);
            c.set("members/c", replica(r#", "tags": {"nosync": true}"#));
        },
        "no/strict-without-standby patronictl edit-config",
    ),
    (
        "replication has ended long ago",
        |c| {
            unreplicated(c, "3.0.4");
            c.remembered = |it| it.members[1].unreplicated_ms = Some(13_000);
        },
        "no/writes-lost",
    ),
    (
        "the standby falls back to its restore_command",
        |c| {
            asynchronous(c);
            c.set(
                "members/b",
                replica("").replace("streaming", "in archive recovery"),
            );
            c.remembered = |it| it.members[1].unreplicated_ms = Some(13_000);
        },
        "no/writes-lost",
    ),
    (
        "a server has been renamed, and its old key is still there",
        |c| {
            c.set("members/old", c.keys[2].1.clone());
            c.probe("old", "healthy", "accepting");
            c.rest_api("old", |it| it.is_primary = true);
        },
        "yes/ready",
    ),
    (
        "it may have ended with the primary",
        |c| {
            unreplicated(c, "4.1.5");
            c.age("leader", 13, 17);
            c.remembered = |it| it.members[1].unreplicated_ms = Some(13_000);
        },
        "yes/ready",
    ),
    (
        "only the primary tells that it has ended",
        |c| {
            unreplicated(c, "3.0.2");
            c.rest_api("a", |it| it.is_primary = true);
            c.lasted_s = 10;
        },
        "no/writes-lost",
    ),
    (
        "or that it has not",
        |c| {
            unreplicated(c, "3.0.2");
            c.rest_api("a", |it| {
                (it.is_primary, it.senders) = (true, sender("b", false))
            });
        },
        "yes/ready",
    ),
    (
        "paused in a large configuration",
        |c| c.config(&format!(r#""pause": true, "x": "{}""#, "x".repeat(100_000))),
        "no/paused",
    ),
    (
        "a second primary",
        |c| c.rest_api("b", |it| it.is_primary = true),
        "no/second-primary",
    ),
    (
        "one that was a primary before the switchover",
        |c| {
            c.rest_api("b", |it| it.is_primary = true);
            c.probes[1].1.age_ms = Some(5_000);
            c.remembered = |it| it.primary_since_ms = Some(4_000);
        },
        "yes/ready",
    ),
    (
        "the former primary accepts connections",
        |c| c.remembered = former_primary,
        "no/second-primary",
    ),
    (
        "as a standby, by its Patroni",
        |c| {
            c.remembered = former_primary;
            c.rest_api("b", |_| ());
        },
        "unknown/candidate-unknown",
    ),
    (
        "the primary's node leads, and is not heard",
        |c| unheard(c, "10.0.0.1:5010"),
        "unknown/leader-unheard",
    ),
    (
        "the standby's leads, and is not heard",
        |c| unheard(c, "10.0.0.2:5010"),
        "no/no-majority-left",
    ),
    (
        "and the primary has changed since",
        |c| {
            unheard(c, "10.0.0.2:5010");
            c.rest_api("a", |_| ());
        },
        "unknown/leader-unheard",
    ),
    (
        "the keys are old because this witness is behind",
        |c| {
            c.age("leader", 21, 8);
            (c.raft.store_outdated, c.raft.store_behind_ms) = (true, Some(12_000));
        },
        "unknown/store-behind",
    ),
    (
        "a firewall refuses the probe",
        |c| c.probe("b", "unhealthy", "refused"),
        "yes/ready",
    ),
    (
        "all connections are in use",
        |c| c.probe("b", "unhealthy", "too-many-connections"),
        "yes/ready",
    ),
    (
        "the standby writes no key, and is heard",
        |c| {
            c.age("members/b", 20, 10);
            c.raft.members[1].version = Some("0.3.17".into());
        },
        "unknown/candidate-unknown",
    ),
    (
        "the Raft leader's clock expires the standby's key",
        |c| {
            c.remove("members/b");
            c.remembered = |it| it.expires_too_soon = Some("b".into());
        },
        "unknown/candidate-unknown",
    ),
    (
        "the standby's clock is behind",
        |c| c.remembered = |it| it.members[1].key.clock_ahead_ms = Some(-20_000),
        "yes/ready",
    ),
    (
        "and this witness has withdrawn, so it has no key expired",
        |c| {
            withdrawn(c);
            c.remembered = |it| it.members[1].key.clock_ahead_ms = Some(-20_000);
        },
        "unknown/wrong-clock",
    ),
    ("with right clocks", withdrawn, "yes/ready"),
    (
        "of five members it hears one, which follows a leader",
        |c| {
            for other in ["10.0.0.3:5010", "10.0.0.4:5010"] {
                c.raft.members.push(member(other, false));
                c.unlink(other);
            }
            unheard(c, "10.0.0.1:5010");
        },
        "unknown/leader-unheard",
    ),
    (
        "of five members it reaches one, whose connections are unknown",
        |c| {
            for other in ["10.0.0.3:5010", "10.0.0.4:5010"] {
                c.raft.members.push(member(other, false));
                c.unlink(other);
            }
            unheard(c, "10.0.0.1:5010");
            c.raft.members.iter_mut().for_each(|it| it.misses = None);
        },
        "unknown/leader-unheard",
    ),
    (
        "a dead member",
        dead_member,
        "no/no-majority-left raft remove",
    ),
    (
        "and the standby's is away too",
        |c| {
            dead_member(c);
            c.unlink("10.0.0.2:5010");
        },
        "no/no-quorum",
    ),
    (
        "a vote that is about to count",
        |c| (c.raft.votes, c.raft.vote_is_coming) = (false, true),
        "under-way/no-vote",
    ),
    (
        "the holder is not promoted yet",
        |c| c.set("members/a", replica("")),
        "under-way/promoting",
    ),
    (
        "paused, the primary is dead",
        |c| {
            unreplicated(c, "4.1.5");
            c.config("\"pause\": true");
            c.remove("leader");
            c.remove("members/a");
        },
        "no/paused patronictl resume",
    ),
    (
        "paused, the standby still streams",
        |c| {
            c.config("\"pause\": true");
            c.remove("leader");
            c.remove("members/a");
        },
        "no/paused",
    ),
    (
        "paused, the primary runs without Patroni",
        |c| {
            unreplicated(c, "4.1.5");
            c.config("\"pause\": true");
            c.age("leader", 20, 10);
        },
        "no/paused",
    ),
];

#[test]
fn the_answer_holds_beyond_the_store() {
    for (what, change, expected) in TABLE {
        let mut case = Case::healthy();
        change(&mut case);
        let verdict = case.judged().failover;
        let offered = verdict.action().map_or("", |it: &RemedyAction| it.name);
        let told = format!("{}/{} {offered}", verdict.answer, verdict.reason);
        assert_eq!(
            told.trim_end(),
            *expected,
            "with {what}: {}",
            verdict.sentence
        );
    }
}

#[test]
fn a_yes_says_what_it_assumes() {
    let mut case = Case::healthy();
    unreplicated(&mut case, "3.0.2");
    case.probe("b", "unhealthy", "silent");
    case.probes[1].1.rest_api_failure = Some("it uses TLS".into());
    let expected = [
        "WAL replay on b (Patroni's REST API: it uses TLS)",
        "PostgreSQL on b (no answer)",
        "the watchdog of b (Patroni's REST API: it uses TLS)",
    ];
    assert_eq!(case.judged().failover.unchecked, expected);
    let mut case = Case::healthy();
    case.rest_api("a", |it| {
        (it.is_primary, it.senders) = (true, sender("b", true))
    });
    case.rest_api("b", |it| it.replayed = Some(67_108_960));
    assert_eq!(case.judged().failover.unchecked, [""; 0]);
}

#[test]
fn standby_without_its_pg_witness_is_advised_to_start_it() {
    let mut case = Case::healthy();
    case.age("members/b", 20, 10);
    case.rest_api("b", |_| ());
    case.unlink("10.0.0.2:5010");
    case.raft.members[0].version = Some("pg-witness 0.10.0 (etcd3)".into());
    let remedy = case.judged().failover.remedy.unwrap();
    assert!(
        remedy.advice.starts_with("Start pg-witness on b"),
        "{remedy}"
    );
}

#[test]
fn foreign_process_on_the_store_port_is_a_no() {
    let mut facts = Case::healthy().facts();
    facts.store_port_taken = Some(Remedy::new("Stop etcd", None));
    let verdict = evaluate(facts, &mut History::default(), Instant::now()).failover;
    assert_eq!(
        (verdict.answer, verdict.reason),
        (FailoverAnswer::No, VerdictReason::StorePortUnusable)
    );
}

#[test]
fn peers_are_polled_only_while_the_verdict_depends_on_them() {
    let rows: [(Change, bool); 4] = [
        (|_| (), false),
        (|c| c.config("\"pause\": true"), false),
        (|c| c.age("members/b", 20, 10), true),
        (|c| c.raft.members[1].commit_index = None, true),
    ];
    for (change, expected) in rows {
        let mut case = Case::healthy();
        change(&mut case);
        assert_eq!(case.judged().needs_peer_reports(), expected);
    }
}
