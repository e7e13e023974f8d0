//! The check "quorum": whether the Raft group works now, and whether the members that would remain
//! without the primary's host could commit.

use pysyncobj::ids::majority_of;

use super::CheckFinding;
use crate::failover::facts::Failed;
use crate::failover::{
    CheckName, CheckState, Diagnosis, DiskFault, LogState, Note, Raft, RaftMember, Reason, Remedy,
    Scope, Seen, Server, Verdict, VerdictReason,
};
use crate::util::bugs::{Bug, planted};
use crate::util::format::{capital, seconds};
use crate::util::limits::CLOCK_SKEW_MS_MAX;

pub const SET_CLOCKS: &str = "Synchronize the clocks of the servers, for example with NTP";

pub const REPAIR_DNS: &str =
    "Repair DNS, or add the names of all members to the hosts file of each host";

/// The time that a member may take to replace a connection that it has closed.
const RECONNECT_MS: u64 = 1_000;

/// Returns the verdict if the Raft group does not work, or cannot be observed from here.
pub fn blind(raft: &Raft) -> Option<Verdict> {
    let total = raft.members.len();
    let is_alone = raft.is_isolated();
    let is = |reason: Reason| raft.reason == Some(reason);
    let recovery_or = |other: Remedy| match &raft.recovery {
        // The other members may well be running.
        Some(_) if raft.members.iter().any(is_unresolved) => {
            format!("{REPAIR_DNS}. If those hosts are lost, see pg-witness help loss-of-quorum")
                .into()
        }
        recovery => recovery.clone().unwrap_or(other),
    };
    // Another machine knows, and may well vote. No member keeps a link to one that is none.
    if is(Reason::AddressTaken) || is(Reason::Replaced) || is(Reason::NoMember) && is_alone {
        return Some(unknown_without_vote(raft));
    }
    if is_alone {
        let subject = capital(raft.subject());
        let problem = if raft.members.iter().any(|it| it.is_slow) {
            "gets only slow replies from the other members"
        } else if raft.members.iter().any(is_unresolved) {
            "cannot reach any other member, and a DNS lookup fails"
        } else {
            "cannot reach any other member"
        };
        let why = format!("{subject} {problem}. The information below may be outdated.");
        // Starting the members in an empty or outdated log may not be the next step.
        let has_own_step = is(Reason::Recovering) || is(Reason::OtherGroup);
        let own_step = raft.remedy.clone().filter(|_| has_own_step);
        let remedy = own_step.unwrap_or_else(|| recovery_or(start_missing(raft).into()));
        return Some(Verdict::unknown(
            VerdictReason::Isolated,
            &Diagnosis::new(why, remedy),
        ));
    }
    // Without a vote it may well follow nobody, and others be led.
    let stores_nothing = raft.store_outdated || is(Reason::DiskUnusable);
    if lacks_vote(raft) && (stores_nothing || raft.leader.is_none()) {
        let others = raft.members.iter().filter(|member| !member.this).count();
        // An old log may list us although we were removed.
        let needed = majority_of(if raft.reads_only { others } else { total });
        // They may bear the loss of one by themselves.
        return Some(if others > needed && !planted(Bug::VerdictNeedsSpareVote) {
            unknown_without_vote(raft)
        } else {
            no_vote(raft)
        });
    }
    let votes = raft.votes_there();
    // Others are led, and may hear those whom we do not.
    let enough = if raft.store_outdated && !planted(Bug::VerdictIgnoresPartition) {
        Seen::Unknown
    } else {
        Seen::Yes
    };
    if votes < raft.needed && raft.commits(Failed::default(), None) < enough {
        let (needed, missing) = (raft.needed, missing(raft));
        let why = format!(
            "The Raft group has no quorum: only {votes} of {total} members can vote, and {needed} are needed{missing}."
        );
        if lacks_vote(raft) {
            return Some(no_vote(raft));
        }
        return Some(Verdict::no(
            VerdictReason::NoQuorum,
            &Diagnosis::new(why, recovery_or(remedy(raft, 0))),
        ));
    }
    raft.leader.is_none().then(|| {
        let reason = VerdictReason::NoRaftLeader;
        Verdict::not_now(
            reason,
            &Diagnosis::without_remedy("The Raft group has no leader; an election is in progress."),
        )
        .if_overdue(Verdict::no(
            reason,
            &Diagnosis::new(
                "The Raft group cannot elect a leader, so no standby can take over.",
                recovery_or(
                    "Check the network between the members' Raft ports, and their logs".into(),
                ),
            ),
        ))
    })
}

/// A group that wants no vote of ours is judged like any other.
fn lacks_vote(raft: &Raft) -> bool {
    !raft.votes && !raft.has_withdrawn()
}

fn why_no_vote(raft: &Raft) -> String {
    format!(
        "{} has no vote: {}.",
        capital(raft.subject()),
        raft.why.as_deref().unwrap_or("it waits")
    )
}

fn unknown_without_vote(raft: &Raft) -> Verdict {
    Verdict::unknown(VerdictReason::NoVote, &diagnose_no_vote(raft))
}

fn diagnose_no_vote(raft: &Raft) -> Diagnosis {
    let unspecific = || "Check the log of pg-witness on this host".into();
    Diagnosis::new(
        why_no_vote(raft),
        raft.remedy.clone().unwrap_or_else(unspecific),
    )
}

fn no_vote(raft: &Raft) -> Verdict {
    let why = diagnose_no_vote(raft);
    let no = Verdict::no(VerdictReason::NoVote, &why);
    if raft.vote_is_coming {
        let waiting = Diagnosis::without_remedy(why.cause());
        Verdict::not_now(VerdictReason::NoVote, &waiting).if_overdue(no)
    } else {
        no
    }
}

/// The note that this witness does not vote, where the verdict does not say so.
pub fn without_vote(raft: &Raft, verdict: &Verdict) -> Option<Note> {
    let reason = raft
        .reason
        .filter(|_| verdict.reason != VerdictReason::NoVote)?;
    Some(Note::new(reason.level(), why_no_vote(raft)).with_remedy(raft.remedy.clone()))
}

/// Others follow a leader that this witness does not keep up with, or does not hear.
pub fn old_copy(raft: &Raft) -> Verdict {
    let named = raft.members.iter().find(|member| member.leader);
    let leader = named.map(RaftMember::label).or(raft.leader.clone());
    let (leader, subject) = (leader.unwrap_or_default(), capital(raft.subject()));
    if let Some(behind) = raft.store_behind_ms.map(seconds) {
        let why = format!(
            "{subject}'s copy of the DCS is {behind} behind that of the Raft leader, {leader}."
        );
        return Verdict::unknown(
            VerdictReason::StoreBehind,
            &Diagnosis::new(
                why,
                format!(
                    "Check the disk of this host, and that large packets pass between it and {leader} (path MTU)"
                ),
            ),
        );
    }
    let age = raft
        .leader_heard_ms
        .map(|ms| format!("{} old", seconds(ms)));
    let why = format!(
        "{subject} cannot reach the Raft leader, {leader}, so its copy of the DCS is {}.",
        age.as_deref().unwrap_or("outdated")
    );
    Verdict::unknown(
        VerdictReason::LeaderUnheard,
        &Diagnosis::new(
            why,
            format!("Check the network between this host and {leader}"),
        ),
    )
}

/// Returns the verdict unless the members that would remain without `primary` are shown to be a quorum.
pub fn objection(raft: &Raft, scope: &Scope, primary: &str) -> Option<Verdict> {
    too_few_left(raft, scope, primary)
        .or_else(|| logs_behind(raft, scope, primary))
        .or_else(|| wrong_clock(raft, scope, primary))
}

/// Returns the check if there is no [`objection`].
pub fn passed(raft: &Raft, scope: &Scope) -> CheckFinding {
    let current: Vec<_> = remaining(raft, scope)
        .filter(|it| it.log == LogState::Current)
        .collect();
    let observation = format!(
        "Without the primary, {} of {} members would remain with current Raft logs; {} are needed.",
        current.len(),
        raft.members.len(),
        raft.needed
    );
    let ages = current
        .iter()
        .filter(|it| !it.leader)
        .map(|it| it.reported_ms);
    CheckFinding::new(CheckName::Quorum, CheckState::Passed, observation)
        .aged(ages.max().unwrap_or(0))
}

/// Returns the voters that are connected and are not on the primary's host. If that host is not
/// identified, the candidate with the best log is left out.
pub fn remaining<'a>(raft: &'a Raft, scope: &Scope) -> impl Iterator<Item = &'a RaftMember> {
    let unnamed = Server::default();
    let possible = raft.members_of(scope, scope.primary_member().unwrap_or(&unnamed));
    let is_current = |at: &usize| {
        raft.members
            .get(*at)
            .is_some_and(|it| it.log == LogState::Current)
    };
    let lost = possible.into_iter().max_by_key(is_current);
    let members = raft.members.iter().enumerate();
    let votes = |it: &RaftMember| if it.this { raft.votes } else { it.counts() };
    members.filter_map(move |(at, member)| (Some(at) != lost && votes(member)).then_some(member))
}

/// A member that receives heartbeats and no entries, as behind a path MTU black hole, cannot commit.
fn logs_behind(raft: &Raft, scope: &Scope, primary: &str) -> Option<Verdict> {
    let count = |is_meant: &dyn Fn(&RaftMember) -> bool| {
        remaining(raft, scope).filter(|it| is_meant(it)).count()
    };
    if count(&|it| it.log == LogState::Current) >= raft.needed {
        return None;
    }
    // A slow disk or a broken link to this leader does not keep a member from following the next one.
    let leader = raft.members.iter().find(|it| it.leader);
    let is_stalled = |member: &RaftMember| {
        let misses = member.misses.as_deref().unwrap_or_default();
        matches!(
            member.log,
            LogState::Behind {
                is_stalled: true,
                ..
            }
        ) && leader.is_some_and(|leader| leader.connected && !misses.contains(&leader.address))
            && raft.cut_lines.is_empty()
            && !(member.this && raft.disk.slow)
    };
    let behind = remaining(raft, scope).filter(|it| it.log != LogState::Current);
    let member = behind.max_by_key(|it| (is_stalled(it), it.log != LogState::Unknown))?;
    let name = if member.this {
        raft.subject().into()
    } else {
        member.label()
    };
    let LogState::Behind { ms, .. } = member.log else {
        let why = format!("It is not confirmed yet that the Raft log of {name} is current.");
        return Some(Verdict::unknown(
            VerdictReason::RaftLogUnknown,
            &Diagnosis::without_remedy(why),
        ));
    };
    let behind = Diagnosis::new(
        format!("The Raft log of {name} is {} behind", seconds(ms)),
        format!(
            "Check that large packets pass between the Raft leader and {name} (path MTU), and check its disk"
        ),
    );
    Some(if count(&|it| !is_stalled(it)) < raft.needed {
        let why = behind.within(|cause| {
            format!(
                "{cause} and does not advance. Without {primary}, no write to the DCS would commit."
            )
        });
        Verdict::no(VerdictReason::RaftLogBehind, &why)
    } else {
        Verdict::unknown(
            VerdictReason::RaftLogBehind,
            &behind.within(|cause| format!("{cause}.")),
        )
    })
}

/// A Python leader whose clock is behind keeps a dead primary's key (H19). Only a voting witness asks
/// it to expire that key.
fn wrong_clock(raft: &Raft, scope: &Scope, primary: &str) -> Option<Verdict> {
    let ahead_ms = |server: &Server| server.key.clock_ahead_ms.unwrap_or(0);
    let least = scope
        .primary_member()
        .map_or(0, ahead_ms)
        .saturating_sub(CLOCK_SKEW_MS_MAX);
    let behind = scope.replicas().find(|it| ahead_ms(it) < least);
    let name = behind
        .map(|it| &it.name)
        .or(scope.expires_too_soon.as_ref())?;
    let why = format!(
        "The clock of {name} is behind. If it leads the Raft group, the leader key of {primary} expires late, which delays a failover."
    );
    (!raft.votes && !planted(Bug::VerdictIgnoresClockSkew))
        .then(|| Verdict::unknown(VerdictReason::WrongClock, &Diagnosis::new(why, SET_CLOCKS)))
}

/// Why no majority would be left without the primary's machine, if none would.
fn too_few_left(raft: &Raft, scope: &Scope, primary: &str) -> Option<Verdict> {
    let unnamed = Server::default();
    let members = raft.members_of(scope, scope.primary_member().unwrap_or(&unnamed));
    let commits_without = |also: Option<usize>| {
        let commits = |lost| raft.commits(Failed::default().and(lost).and(also), None);
        let each = members.iter().map(|member| commits(Some(*member)));
        Seen::of_all(each).unwrap_or_else(|| commits(None))
    };
    let is_late = |member: &RaftMember| member.disk == Some(DiskFault::Late);
    let mut late = raft
        .members
        .iter()
        .enumerate()
        .filter(|(_, it)| is_late(it));
    let needed_late =
        late.find(|(at, _)| !members.contains(at) && commits_without(Some(*at)) != Seen::Yes);
    let is_only_cause =
        |late: &RaftMember| commits_without(None) == Seen::Yes || late.this && reconnects(raft);
    if let Some((_, member)) = needed_late.filter(|(_, it)| is_only_cause(it)) {
        let host = member.host();
        let why = Diagnosis::new(
            format!(
                "Without {primary}, each DCS write waits for the disk of {host}, which may be too slow for a failover."
            ),
            format!("Reduce the I/O load on {host}, or replace its disk"),
        );
        return Some(Verdict::unknown(VerdictReason::SlowDisk, &why));
    }
    let (needed, missing) = (raft.needed, missing(raft));
    let counts = |at: &usize| raft.members.get(*at).is_some_and(RaftMember::counts);
    let lost = usize::from(members.iter().any(counts));
    let left = raft.votes_there().saturating_sub(lost);
    match commits_without(None) {
        // A frozen member is connected to the Raft leader too.
        Seen::Yes if left >= needed => None,
        _ if lacks_vote(raft) && left + 1 >= needed => Some(no_vote(raft)),
        Seen::Yes | Seen::Unknown => {
            let why = format!(
                "This host cannot determine whether a quorum would remain without {primary}{missing}."
            );
            Some(Verdict::unknown(
                VerdictReason::MajorityUnknown,
                &Diagnosis::new(why, remedy(raft, lost)),
            ))
        }
        Seen::No => {
            let total = raft.members.len();
            let why = format!(
                "If {primary} fails now, the Raft group loses its quorum: only {left} of {total} members could vote, and {needed} are needed{missing}."
            );
            Some(Verdict::no(
                VerdictReason::NoMajorityLeft,
                &Diagnosis::new(why, remedy(raft, lost)),
            ))
        }
    }
}

/// Returns `true` if the connection to the Raft leader has only just ended. A member closes it when
/// too many replies wait for its disk, and reconnects at once.
fn reconnects(raft: &Raft) -> bool {
    let is_lost = raft.members.iter().any(|it| it.leader && !it.connected);
    is_lost
        && raft
            .leader_heard_ms
            .is_some_and(|ms| ms < RECONNECT_MS + raft.leader_pause_ms)
}

/// Offers the removal of a dead member, if the others can commit that and then bear the loss of `lost`
/// votes. Otherwise the missing members have to come back.
fn remedy(raft: &Raft, lost: usize) -> Remedy {
    let needed_then = majority_of(raft.members.len().saturating_sub(1));
    let helps = raft.quorum && raft.votes_there().saturating_sub(lost) >= needed_then;
    let mut removals = raft.members.iter().filter_map(|it| it.removal.as_ref());
    let advice = if raft.members.len() < 3 {
        "Add a third member to the Raft group"
    } else if raft.members.iter().all(|it| it.connected && !it.is_slow) {
        "Check the network between the members' Raft ports, and the status of each member without a vote"
    } else {
        &start_missing(raft)
    };
    let removal = removals.next().filter(|_| helps).cloned();
    let mut disks = raft.members.iter().filter_map(RaftMember::disk_diagnosis);
    let disk = disks.next().and_then(|it| it.remedy().cloned());
    let rival = raft.rival.as_ref().map(|it| it.remedy.clone());
    rival.or(disk).or(removal).unwrap_or_else(|| advice.into())
}

/// Returns the advice for the members that are not connected, or else for those that are slow.
fn start_missing(raft: &Raft) -> String {
    if raft.members.iter().any(is_unresolved) {
        return format!("{REPAIR_DNS}{}", if_host_is_lost(raft));
    }
    let missing = raft
        .members
        .iter()
        .filter(|it| !it.connected && !it.is_slow);
    let each = missing.map(|it| format!("{} on {}", raft.process_of(it), it.label()));
    let each = each.collect::<Vec<_>>().join(", and ");
    if each.is_empty() {
        return "Check whether the network link is congested, or a host is overloaded; see pg-witness help a-slow-or-congested-link".into();
    }
    let lost = if_host_is_lost(raft);
    format!("Start {each}. If that is running already, check the network to the Raft port{lost}")
}

/// Returns `true` if the member may well be running, and this host cannot look up its address.
pub(super) fn is_unresolved(member: &RaftMember) -> bool {
    member.is_unresolved && !member.connected
}

/// Returns the sentence that ends the advice for an unreachable member. A replacement needs a quorum.
pub(super) fn if_host_is_lost(raft: &Raft) -> &'static str {
    if raft.quorum && raft.serves_etcd3() {
        ". If the host is lost, see pg-witness help replace-a-host"
    } else {
        ""
    }
}

/// Lists the members whose votes are missing, for the end of a sentence.
fn missing(raft: &Raft) -> String {
    let list = |what: &str, is_meant: fn(&RaftMember) -> bool| {
        let others = raft.members.iter().filter(|member| !member.this);
        let meant = others.filter(|member| is_meant(member));
        let addresses: Vec<String> = meant.map(RaftMember::label).collect();
        match addresses.is_empty() {
            true => String::new(),
            false => format!("; {what}: {}", addresses.join(", ")),
        }
    };
    let gone = list("unreachable", |it| {
        !it.connected && !it.is_slow && !it.is_unresolved
    });
    let unresolved = list("not found in DNS", is_unresolved);
    let slow = list("slow to respond", |it| it.is_slow);
    let without_vote = list("without a vote", |it| {
        it.connected && it.no_vote && it.disk_diagnosis().is_none()
    });
    let disks = raft.members.iter().filter_map(RaftMember::disk_diagnosis);
    let disks: String = disks.map(|it| format!("; {}", it.cause())).collect();
    gone + &unresolved + &slow + &without_vote + &disks
}
