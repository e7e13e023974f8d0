//! Leadership under a partial network partition (S22, partial partitions).
//!
//! If only the link between the leader and one follower fails, that follower has no leader and
//! campaigns. Voting for it would merely cut off the old leader instead. So a third member that
//! reaches both becomes leader itself, and later transfers leadership only to a member that reaches
//! all others.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::Term;
use pysyncobj::message::Message;
use pysyncobj::utility::{NodeState, StatusReply};

use super::leader_challenge::LeaderChallenge;
use crate::member::Member;
use crate::member::event::BackgroundTask;
use crate::reactor::Instant;
use crate::util::bugs::{Bug, planted};
use crate::util::format::{ms, seconds};
use crate::util::limits::LINK_LOSS_TIME;

/// The grace period in which the leader may reconnect to a restarted or unfrozen member before we
/// assume a partition. PySyncObj redials only every 5 s, and Linux retransmits a SYN to a dead host
/// with a backoff of up to 64 s.
const RECONNECT_GRACE_PERIOD: Duration = Duration::from_secs(70);

/// The shorter reconnection grace period for a member that may host the PostgreSQL primary. Patroni
/// demotes the primary 10 s after it loses the Raft leader.
const PRIMARY_RECONNECT_GRACE_PERIOD: Duration = Duration::from_secs(6);

/// The delay before each of the two rounds of `status` requests that confirm a partition. An
/// ordinary election completes within this time.
pub const PARTITION_CHECK_DELAY: Duration = Duration::from_millis(150);

/// The maximum time from deciding to replace a live leader to being elected, even with a slow disk.
const ELECTION_TIME: Duration = Duration::from_secs(20);

/// Seconds for which we keep leadership after replacing a partitioned leader for the first, second,
/// third or a later time. The backoff is needed because two followers cannot detect that the link
/// between them is flapping.
const TRANSFER_BACKOFF_S: [u64; 4] = [0, 300, 1_800, 7_200];

/// If we have not had to replace a partitioned leader for this long, the delay before we transfer
/// leadership back is reset.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(6 * 3_600);

/// The time after which a pg-witness has closed a partitioned connection, and its `status` shows that.
const PARTITION_NOTICE_TIME: Duration = LINK_LOSS_TIME.saturating_mul(3);

/// Returns `true` if a member that has been connected to us for `age` should have reconnected to
/// the leader too.
fn is_settled(age: Duration, may_be_primary: bool) -> bool {
    let time = if may_be_primary {
        PRIMARY_RECONNECT_GRACE_PERIOD
    } else {
        RECONNECT_GRACE_PERIOD
    };
    age >= time
}

fn reports_connected(status: &StatusReply, to: Option<&Address>) -> bool {
    let mut partners = status.partners.iter();
    partners.any(|partner| partner.connected && Some(&partner.address) == to)
}

/// Returns `true` if both members report a connection to each other. Followers exchange no
/// messages, so they may not notice a partition between them until one of them has been leader.
pub fn are_mutually_connected(one: &StatusReply, other: &StatusReply) -> bool {
    reports_connected(one, other.this.as_ref()) && reports_connected(other, one.this.as_ref())
}

/// Returns the leader's term if we would be the better leader: `candidate` has no leader, `leader`
/// still leads, and we reach (`is_reachable`) every member that it reaches.
///
/// The caller campaigns only if two successive checks return the same term. Whether the candidate
/// and the leader report each other as connected is ignored, because a leader needs at least 3.5 s
/// to close a dead connection.
fn partitioned_leader_term(
    candidate: &StatusReply,
    leader: &StatusReply,
    is_reachable: impl Fn(&Address) -> bool,
) -> Option<Term> {
    let mut heard_there = leader.partners.iter().filter(|partner| partner.connected);
    let is_unheard = candidate.leader.is_none() && leader.state == NodeState::Leader;
    let leads_better = is_unheard && heard_there.all(|partner| is_reachable(&partner.address));
    leads_better.then_some(leader.raft_term)
}

/// Returns the pairs of members that are partitioned from each other. The input pairs each member
/// with the peers that it reports as disconnected.
fn cut_lines<'a>(members: &[(&'a Address, &[Address])]) -> Vec<[&'a Address; 2]> {
    let mut cut = Vec::new();
    for (place, (one, one_misses)) in members.iter().enumerate() {
        for (other, other_misses) in members.iter().skip(place.saturating_add(1)) {
            if one_misses.contains(other) || other_misses.contains(one) {
                cut.push([*one, *other]);
            }
        }
    }
    cut
}

/// A record of our attempt to replace a live leader that another member could not reach.
#[derive(Debug, Clone)]
pub struct PartitionTakeover {
    /// The candidate, and the leader that it could not reach.
    line: [Address; 2],
    /// The time at which we decided to replace the leader.
    at: Instant,
    /// The number of earlier attempts to replace a partitioned leader, since the last gap of
    /// `BACKOFF_RESET_AFTER`.
    earlier: usize,
}

impl PartitionTakeover {
    /// Records an attempt to replace a partitioned leader at `now`. `last` is the previous attempt,
    /// in any term.
    fn after(last: Option<&Self>, line: [Address; 2], now: Instant) -> Self {
        let recent =
            last.filter(|last| now.saturating_duration_since(last.at) < BACKOFF_RESET_AFTER);
        Self {
            line,
            at: now,
            earlier: recent.map_or(0, |last| last.earlier.saturating_add(1)),
        }
    }

    /// Returns `true` while leadership transfer is suspended, even if the partition appears healed.
    pub fn suspends_transfer(&self, now: Instant) -> bool {
        let kept_s = TRANSFER_BACKOFF_S
            .get(self.earlier)
            .or(TRANSFER_BACKOFF_S.last());
        kept_s.is_some_and(|kept_s| now.saturating_duration_since(self.at).as_secs() < *kept_s)
    }

    /// Returns `true` if we became leader, at `since`, through this attempt to replace a
    /// partitioned leader.
    fn has_begun(&self, since: Instant) -> bool {
        (self.at..self.at + ELECTION_TIME).contains(&since)
    }
}

impl Member {
    /// Starts a check for a partition between `candidate` and the leader. Called when the candidate
    /// requests a vote while we still have contact with the leader.
    pub(super) fn consider_partition_check(&mut self, candidate: &Address) {
        let is_new =
            self.challenge.leader(self.now).is_none() && self.should_reach_leader(candidate);
        if is_new && !mem::replace(&mut self.is_checking_partition, true) {
            self.start(BackgroundTask::CheckPartition(candidate.clone()));
        }
    }

    /// Returns the known leader, unless that is `candidate` or this member.
    pub(crate) fn leader_other_than(&self, candidate: &Address) -> Option<Address> {
        self.known_leader()
            .filter(|it| it != candidate && *it != self.me)
    }

    /// Returns the leader's term if `statuses` show that `candidate` cannot reach `leader`, while
    /// we reach both and every member that the leader reaches.
    pub(crate) fn partitioned_leader_term(
        &self,
        candidate: &Address,
        leader: &Address,
        statuses: &BTreeMap<Address, StatusReply>,
    ) -> Option<Term> {
        let is_reachable = |it: &Address| *it == self.me || self.is_connected(it);
        let term = partitioned_leader_term(
            statuses.get(candidate)?,
            statuses.get(leader)?,
            is_reachable,
        )?;
        let is_as_before =
            self.should_reach_leader(candidate) && self.known_leader().as_ref() == Some(leader);
        is_as_before.then_some(term)
    }

    /// Returns `true` if `candidate` has been connected to us for so long that it should have
    /// reached the leader too. A process that resumes after a freeze requests votes on its old
    /// connection and then closes it, so a second call returns `false` for it.
    fn should_reach_leader(&self, candidate: &Address) -> bool {
        let link = self.connection(candidate);
        link.is_some_and(|link| is_settled(link.age(self.now), self.may_be_primary(candidate)))
    }

    /// Starts an election to replace the leader `unheard`, which is set if two rounds of `status`
    /// requests showed that `candidate` cannot reach it.
    pub(crate) fn on_partition_checked(&mut self, candidate: Address, unheard: Option<Address>) {
        self.is_checking_partition = false;
        let Some(leader) = unheard else { return };
        if let Some(times) = self.throttles.count_of_member("leading both") {
            log::info!(
                "{}: {candidate} does not hear {leader}, and this witness hears both: taking the lead{times}",
                self.name
            );
        }
        self.challenge = LeaderChallenge::against(leader.clone(), self.now);
        self.last_takeover = Some(PartitionTakeover::after(
            self.last_takeover.as_ref(),
            [candidate, leader],
            self.now,
        ));
        self.timer.force();
        self.notify();
    }

    /// Returns `true` if the partition can persist although neither side reports it. A pg-witness
    /// sends keepalives, whereas two PySyncObj followers exchange no messages.
    fn may_persist_unreported(
        &self,
        PartitionTakeover { line, at, .. }: &PartitionTakeover,
    ) -> bool {
        let members = self.others();
        let would_be_reported = self.since(*at) >= PARTITION_NOTICE_TIME
            && line.iter().any(|it| self.peers.is_pg_witness(it));
        !would_be_reported && line.iter().all(|it| members.contains(it))
    }

    /// Describes the partial partition that made us leader, while it may persist unreported.
    pub(in crate::member) fn describe_takeover(&self) -> Option<String> {
        let since = self.leaders.leads_since(&self.me)?;

        let PartitionTakeover {
            line: [one, other],
            at,
            ..
        } = self
            .last_takeover
            .as_ref()
            .filter(|it| it.has_begun(since) && self.may_persist_unreported(it))?;
        Some(format!(
            "{} could not reach {} {} ago",
            self.named(one.as_str()),
            self.named(other.as_str()),
            seconds(ms(self.since(*at)))
        ))
    }

    /// Returns the pairs of members that recent `status` replies show as partitioned from each
    /// other.
    pub(in crate::member) fn cut_lines(&self) -> Vec<[String; 2]> {
        let (leader, others) = (self.known_leader(), self.others());

        let statuses = others.iter().filter_map(|peer| {
            let (last, link) = (
                self.peers.recent_status(peer, self.now)?,
                self.connection(peer)?,
            );
            // Ignore a status from a member that had just reconnected: the others may not have
            // dialled it yet.
            let counts = is_settled(link.age(self.now).saturating_sub(self.since(last.at)), true);
            (counts && self.is_reachable(peer, leader.as_ref())).then_some((peer, &*last.misses))
        });
        let cut = cut_lines(&statuses.collect::<Vec<_>>()).into_iter();
        cut.map(|line| line.map(ToString::to_string)).collect()
    }

    /// Describes each current partition between members or, if there is none, the one that made us
    /// leader.
    pub(in crate::member) fn describe_partitions(&self) -> Vec<String> {
        let cut = self.cut_lines();
        if cut.is_empty() {
            Vec::from_iter(self.describe_takeover())
        } else {
            cut.iter()
                .map(|[one, other]| [self.named(one), self.named(other)])
                .map(|[one, other]| format!("{one} and {other} cannot reach each other"))
                .collect()
        }
    }

    /// Signals to the other pg-witness members that we cannot reach their leader, with a vote
    /// request for term 0. It is never granted, but a member that reaches both the leader and us
    /// then considers taking over.
    pub(super) fn signal_partition(&self) {
        let term = if planted(Bug::PartitionReportWinsVote) {
            self.saved_term()
        } else {
            Term::ZERO
        };
        let last = self.last_entry();
        for peer in self.connected_members() {
            let is_ours = self.peers.is_pg_witness(&peer);
            if let Some(connection) = self.connection(&peer).filter(|_| is_ours) {
                connection.send(&Message::RequestVote { term, last });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::testing::{address, addresses, member, term};

    #[test]
    fn reconnected_member_gets_70_s_to_reach_the_leader_or_6_s_if_it_may_be_the_primary() {
        for (age_s, primary, settled) in [
            (5, true, false),
            (6, true, true),
            (6, false, false),
            (69, false, false),
            (70, false, true),
        ] {
            let found = is_settled(Duration::from_secs(age_s), primary);
            assert_eq!(found, settled, "{age_s} s, {primary}");
        }
    }

    #[test]
    fn two_members_are_connected_only_if_both_report_it() {
        for (one, other, hear) in [
            ("A: B W", "B: A W", true),
            ("A: b W", "B: A W", false),
            ("A: B W", "B: a W", false),
            // B has removed A from its membership.
            ("A: B W", "B: W", false),
        ] {
            let found = are_mutually_connected(&member(one), &member(other));
            assert_eq!(found, hear, "{one}, {other}");
        }
    }

    #[test]
    fn two_members_are_partitioned_if_either_reports_it() {
        let [a, b, c] = ["A", "B", "C"].map(address);
        let (misses_c_and_gone, misses_a) = (addresses("C X"), addresses("A"));
        let members = [
            (&a, &*misses_c_and_gone),
            (&b, &*misses_a),
            (&c, &*misses_a),
        ];
        assert_eq!(cut_lines(&members), [[&a, &b], [&a, &c]]);
        assert!(cut_lines(&members[1..]).is_empty());
    }

    /// Columns: the minute at which we replace a partitioned leader; the minutes for which we then
    /// do not transfer leadership.
    #[test]
    fn witness_keeps_leadership_longer_each_time_it_replaces_a_partitioned_leader() {
        let (start, mut last) = (Instant::now(), None);
        let at = |minute: u64| start + Duration::from_secs(60 * minute);
        for (minute, kept) in [(0, 0), (2, 5), (9, 30), (41, 120), (170, 120), (530, 0)] {
            let taken =
                PartitionTakeover::after(last.as_ref(), ["A", "B"].map(address), at(minute));
            let ends = (minute..).find(|minute| !taken.suspends_transfer(at(*minute)));
            assert_eq!(ends, Some(minute + kept));
            assert!(taken.has_begun(at(minute)) && !taken.has_begun(at(minute + 1)));
            last = Some(taken);
        }
    }

    /// Columns: the candidate's status; the leader that it follows; the leader's status; whether it
    /// still leads; the members that we reach; whether we take over.
    #[test]
    fn witness_replaces_a_leader_cut_off_from_a_candidate_only_if_it_reaches_the_leaders_peers() {
        for (candidate, follows, leader, leads, we_hear, better) in [
            ("A: b W", "", "B: a W", true, "A B", true),
            // The candidate has not noticed yet that its connection to the leader is dead.
            ("A: B W", "", "B: a W", true, "A B", true),
            // The leader has not noticed the partition either, or the partition is one-way.
            ("A: B W", "", "B: A W", true, "A B", true),
            // We do not campaign, because there is no partition: leadership was transferred to the
            // candidate, or a heartbeat was merely late.
            ("A: B W", "", "B: A W", false, "A B", false),
            ("A: b W", "", "B: a W", false, "A B", false),
            ("A: b W", "B", "B: a W", true, "A B", false),
            // If the leader reaches C, we take over only if we reach C too.
            ("A: b C W", "", "B: a C W", true, "A B", false),
            ("A: b C W", "", "B: a C W", true, "A B C", true),
            ("A: b c W", "", "B: a c W", true, "A B", true),
        ] {
            let (mut candidate, mut leader) = (member(candidate), member(leader));
            candidate.leader = (!follows.is_empty()).then(|| address(follows));
            if leads {
                leader.state = NodeState::Leader;
            }
            let heard = addresses(we_hear);
            let is_reachable = |it: &Address| *it == address("W") || heard.contains(it);
            leader.raft_term = term(7);
            let found = partitioned_leader_term(&candidate, &leader, is_reachable);
            assert_eq!(
                found,
                better.then(|| term(7)),
                "{candidate:?} {leader:?} {we_hear}"
            );
        }
    }
}
