//! Whether this is a moment at which a witness may be away for a minute.

use std::time::Duration;

use super::{Assessment, FailoverAnswer, RaftState, VerdictReason, WritesReason};
use crate::util::format::ms;

/// How far the report of a member may be behind, in log entries: it is some seconds old.
const BEHIND_MAX: u64 = 100;

/// How far a data node's clock may be from ours: clocks decide how long it is whose turn, if
/// several witnesses are to be updated.
const CLOCK_MS_MAX: u64 = 60_000;

/// The reasons for a No that lie in the cluster's settings. Waiting does not end them.
const SETTINGS: [VerdictReason; 3] = [
    VerdictReason::StrictWithoutStandby,
    VerdictReason::StandbyNamesWithoutStandby,
    VerdictReason::ReadOnly,
];

/// Returns `true` if no other member has been reachable for `time`, as in a site without power. Such a
/// cluster does not miss the witness.
pub fn is_dark(cluster: &Assessment, time: Duration) -> bool {
    let mut others = cluster.raft.members.iter().filter(|it| !it.this);
    cluster.raft.is_isolated()
        && others.all(|it| it.told_ms.or(cluster.failover.since_ms) >= Some(ms(time)))
}

/// Returns `true` if Patroni is paused, and thus would not fail over with the witness either.
pub fn is_paused(cluster: &Assessment) -> bool {
    cluster.failover.reason == VerdictReason::Paused
}

/// Why the witness should stay where it is now, if it should. `quiet`: for how long the leader
/// must have been the same.
pub fn why_not_now(cluster: &Assessment, quiet: Duration) -> Option<String> {
    let raft = &cluster.raft;
    let name = &cluster.cluster;
    if raft.has_withdrawn() {
        // Nobody counts on it.
        return None;
    }
    if !raft.votes {
        let why = raft.why.as_deref().unwrap_or("it waits");
        return Some(format!("{name}: this witness has no vote: {why}"));
    }
    for member in raft.members.iter().filter(|member| !member.this) {
        let address = &member.address;
        if !member.connected {
            let state = if member.is_slow {
                "slow to respond"
            } else {
                "not connected"
            };
            return Some(format!("{name}: {address} is {state}"));
        }
        if member.no_vote {
            return Some(format!("{name}: {address} has no vote"));
        }
        let told = member.commit_index.unwrap_or(0).saturating_add(BEHIND_MAX);
        if told < raft.commit_index {
            return Some(format!("{name}: {address} is still catching up"));
        }
    }
    if raft.state == RaftState::Leader && raft.members.len() > 1 {
        return Some(format!("{name}: this witness leads the Raft group"));
    }
    if raft.leader_since_ms.is_none_or(|since| since < ms(quiet)) {
        return Some(format!("{name}: the Raft leader has changed recently"));
    }
    if is_paused(cluster) {
        return None;
    }
    let mut scopes = cluster.postgresql.iter();
    if scopes.any(|it| it.scope.keys.requested.is_some()) {
        return Some(format!("{name}: a switchover is requested"));
    }
    for (_, server) in cluster.servers() {
        let ahead = server.key.clock_ahead_ms.unwrap_or(0);
        if ahead.unsigned_abs() > CLOCK_MS_MAX {
            return Some(format!(
                "{name}: the clocks of {} and of this witness differ",
                server.name
            ));
        }
    }
    // Without Patroni there is nothing to fail over; and a setting does not pass.
    let verdict = &cluster.failover;
    let is_well = verdict.answer == FailoverAnswer::Yes || SETTINGS.contains(&verdict.reason);
    if !cluster.postgresql.is_empty() && !is_well {
        return Some(format!("{name}: {}", cluster.failover.sentence));
    }
    let writes = &cluster.writes;
    let is_down = writes.level.is_some() && writes.reason != WritesReason::ReadOnly;
    is_down.then(|| format!("{name}: writes are down"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failover::{Raft, RaftMember, ScopeAssessment, Server, Verdict, Writes};
    use crate::patroni::Requested;

    const QUIET: Duration = Duration::from_secs(300);

    fn quiet() -> Assessment {
        let member = |address: &str, this| RaftMember {
            address: address.into(),
            this,
            connected: true,
            commit_index: Some(950),
            ..RaftMember::default()
        };
        Assessment {
            cluster: "main".into(),
            failover: Verdict::default(),
            raft: Raft {
                votes: true,
                commit_index: 1000,
                leader_since_ms: Some(300_000),
                members: vec![member("a", false), member("b", false), member("c", true)],
                ..Raft::default()
            },
            postgresql: Vec::new(),
            ..Assessment::default()
        }
    }

    #[test]
    fn site_is_dark_when_both_servers_have_been_unreachable_for_long() {
        for (silent_s, expected) in [([300, 900], true), ([299, 900], false), ([0, 900], false)] {
            let mut cluster = quiet();
            for (member, seconds) in cluster.raft.members.iter_mut().zip(silent_s) {
                (member.connected, member.told_ms) = (seconds == 0, Some(seconds * 1000));
            }
            assert_eq!(is_dark(&cluster, QUIET), expected, "{silent_s:?}");
        }
    }

    #[test]
    fn it_goes_only_if_nobody_needs_it() {
        type Change = fn(&mut Assessment);
        let cases: [(&str, Change); 14] = [
            ("", |c| {
                c.postgresql = vec![ScopeAssessment::default()];
                c.failover.reason = VerdictReason::Paused;
            }),
            ("a is not connected", |c| {
                c.failover.reason = VerdictReason::Paused;
                c.raft.members[0].connected = false;
            }),
            ("writes are down", |c| {
                c.writes = Writes::no(WritesReason::DiskStalled, "")
            }),
            ("", |c| c.writes = Writes::no(WritesReason::ReadOnly, "")),
            ("", |_| ()),
            ("", |c| c.raft.members.clear()),
            ("no vote", |c| c.raft.votes = false),
            ("b is not connected", |c| {
                c.raft.members[1].connected = false
            }),
            ("b has no vote", |c| c.raft.members[1].no_vote = true),
            ("a is still catching up", |c| {
                c.raft.members[0].commit_index = Some(899)
            }),
            ("leads the Raft group", |c| c.raft.state = RaftState::Leader),
            ("has changed recently", |c| {
                c.raft.leader_since_ms = Some(299_999)
            }),
            ("switchover is requested", |c| {
                c.postgresql = vec![ScopeAssessment::default()];
                c.postgresql[0].scope.keys.requested = Some(Requested::default());
            }),
            ("clocks of pg1 and", |c| {
                let mut server = Server::default();
                (server.name, server.key.clock_ahead_ms) = ("pg1".into(), Some(-60_001));
                c.postgresql = vec![ScopeAssessment::default()];
                c.postgresql[0].scope.members = vec![server];
            }),
        ];
        for (expected, change) in cases {
            let mut cluster = quiet();
            change(&mut cluster);
            let why = why_not_now(&cluster, QUIET).unwrap_or_default();
            assert!(
                why.contains(expected) && why.is_empty() == expected.is_empty(),
                "{why}"
            );
        }
    }
}
