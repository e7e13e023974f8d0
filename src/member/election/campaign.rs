//! Decides whether to campaign when the election timer expires: the election must be both winnable
//! and safe. If it is, `pre_vote` polls the peers before the term is incremented.

use std::collections::BTreeSet;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::{EntryId, majority_of};

use super::leader_challenge::LeaderChallenge;
use crate::member::Member;
use crate::raft::follower::EngineVote;
use crate::reactor::Instant;

/// Time without a leader after which the status explains why we do not campaign. A connected quorum
/// should have elected a leader by then (S18, election liveness).
const REPORT_AFTER: Duration = Duration::from_secs(10);

/// The facts about another member that determine whether we campaign.
#[derive(Debug, Clone, Copy)]
struct OtherMember {
    /// The member is connected and does not ignore all our `status` requests.
    connected: bool,
    /// The member's `status` has confirmed that our log is not stale (S13, stale logs).
    verified: bool,
    /// The member follows a leader, and its membership does not include us.
    omits_us: bool,
    /// We may request the member's vote and replicate our log to it.
    may_be_led: bool,
}

/// The facts about this member that determine whether it campaigns.
#[derive(Debug, Clone, Copy)]
struct Candidate {
    /// We are eligible to vote.
    votes: bool,
    /// We are already the leader.
    leads: bool,
    /// The latest membership in our log includes us.
    is_member: bool,
    /// Our `add` entry is committed, or a candidate also has it (S7 c, voter eligibility).
    is_addition_shared: bool,
}

/// A reason not to start an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NoCampaignReason {
    /// We are not eligible to vote.
    NoVote,
    /// We are already the leader.
    Leads,
    /// We are not a member, or our `add` entry is neither committed nor in a candidate's log.
    NoMember,
    /// Too few members are connected to win, so we do not increment the term (S12, check-quorum).
    /// Members whose membership omits us are not counted.
    NoMajority,
    /// A connected member has not replied to our `status` request yet.
    Unverified,
    /// Every connected member appears to have lost our committed entries, so we may not request its
    /// vote or replicate to it.
    NoPeerHasLog,
}

impl NoCampaignReason {
    /// Returns the explanation for the operator once `leaderless`, the time without a leader, is
    /// long enough. Returns `None` for reasons that the status already shows, as the reason for not
    /// voting or as the number of reachable members.
    fn explanation(self, leaderless: Duration) -> Option<&'static str> {
        let why = match self {
            Self::NoVote | Self::Leads | Self::NoMajority => return None,
            Self::NoMember => "its addition to the Raft group is not committed yet",
            Self::Unverified => "a connected member does not answer status requests",
            Self::NoPeerHasLog => {
                "the members that it reaches have lost the cluster's Raft log, and an unreachable member may still have it"
            }
        };
        (leaderless >= REPORT_AFTER).then_some(why)
    }
}

/// Returns the first reason not to start an election, or `None` if we may campaign.
fn no_campaign_reason(ours: Candidate, others: &[OtherMember]) -> Option<NoCampaignReason> {
    if !ours.votes {
        return Some(NoCampaignReason::NoVote);
    }
    if ours.leads {
        return Some(NoCampaignReason::Leads);
    }
    if !(ours.is_member && ours.is_addition_shared) {
        return Some(NoCampaignReason::NoMember);
    }
    let connected: Vec<&OtherMember> = others.iter().filter(|other| other.connected).collect();
    let reachable = connected.iter().filter(|other| !other.omits_us).count();
    let members = others.len().saturating_add(1);
    if reachable.saturating_add(1) < majority_of(members) {
        return Some(NoCampaignReason::NoMajority);
    }
    if !connected.iter().all(|other| other.verified) {
        return Some(NoCampaignReason::Unverified);
    }
    // In a single-member group there is no follower to check.
    let remembered = others.is_empty() || connected.iter().any(|other| other.may_be_led);
    (!remembered).then_some(NoCampaignReason::NoPeerHasLog)
}

/// The state of an election attempt during its pre-vote.
pub struct Attempt {
    /// `true` if pre-vote is skipped, because of a leadership transfer or a forced election.
    pub skips_pre_vote: bool,
    /// The election deadline and the last leader contact when the pre-vote began. A change in
    /// either cancels the election.
    pub(in crate::member) before: (Instant, Option<Instant>),
    /// `true` if a peer has reported a leader.
    pub(in crate::member) is_leader_reported: bool,
    /// `true` if pre-vote has cancelled the election, because a peer follows a live leader or has
    /// shown that our log is stale.
    pub(in crate::member) is_led: bool,
    /// The peers that have replied to the pre-vote, or had sent something shortly before it.
    pub(in crate::member) responsive: BTreeSet<Address>,
    /// The voters whose pre-vote reply named no live leader that we could follow.
    pub(in crate::member) leaderless: Vec<Address>,
}

impl Member {
    pub(crate) fn is_election_due(&self) -> bool {
        self.timer.is_due(self.now)
    }

    /// Returns when to check the election timer again, or `None` while we are the leader.
    pub(crate) fn next_timer_check(&self) -> Option<Instant> {
        (!self.leads()).then(|| self.timer.next_check(self.now))
    }

    /// Restarts the expired election timer and begins an election attempt. Returns `None` if we may
    /// not campaign.
    pub(crate) fn attempt_election(&mut self) -> Option<Attempt> {
        let skips_pre_vote = self.timer.take_skip_pre_vote();
        self.restart_timer();
        if !self.may_campaign() {
            self.challenge = LeaderChallenge::default();
            return None;
        }
        Some(Attempt {
            skips_pre_vote,
            before: self.last_heard(),
            is_leader_reported: false,
            is_led: false,
            responsive: self.peers_heard_without_leader(),
            leaderless: Vec::new(),
        })
    }

    pub(super) fn may_campaign(&self) -> bool {
        self.may_start_election() && !self.reservation_release.is_in_progress()
    }

    pub(super) fn last_heard(&self) -> (Instant, Option<Instant>) {
        (self.timer.deadline(self.now), self.leaders.heard_at())
    }

    /// Starts the election. Returns a vote request that the driver must first pass to openraft, so
    /// that it adopts the highest term that a peer has reported.
    ///
    /// PySyncObj adopts the term of every vote request (spec 3.1). openraft does not if the
    /// candidate's log is shorter than ours, and would campaign in outdated terms. It treats the
    /// returned request as a vote for that peer, but the vote is never sent.
    pub(crate) fn start_campaign(&mut self, attempt: &Attempt) -> Option<(Address, EngineVote)> {
        // Rate-limit the message: without a quorum, elections repeat every second, possibly for
        // hours (S16, connection budgets).
        if let Some(times) = self.throttles.count_of_member("election") {
            let name = &self.name;
            if attempt.skips_pre_vote {
                log::info!(
                    "{name}: starting a Raft election immediately, to take over as Raft leader{times}"
                )
            } else {
                log::info!("{name}: no Raft leader heard; starting an election{times}")
            }
        }
        self.leaders.lost();
        self.challenge.renew(self.now);
        let (term, peer) = self.peers.greatest_term()?;
        let request = self.vote_request(term, self.last_entry())?;
        self.votes.give(term);
        Some((peer.clone(), request))
    }

    /// Returns `true` if an election is both winnable and safe.
    pub(in crate::member) fn may_start_election(&self) -> bool {
        self.no_campaign_reason().is_none()
    }

    /// Returns `true` if we do not campaign because too few members are connected.
    pub(in crate::member) fn reaches_too_few(&self) -> bool {
        self.no_campaign_reason() == Some(NoCampaignReason::NoMajority)
    }

    /// Returns why we do not campaign, if the group has long been leaderless and the status does
    /// not show the reason elsewhere (S18).
    pub(in crate::member) fn lasting_no_campaign_reason(&self) -> Option<&'static str> {
        let leader = self.known_leader().or_else(|| self.unreachable_leader());
        let heard = self.leaders.heard_at();
        let leaderless = self.since(heard.unwrap_or(self.started));
        let no_campaign_reason = self.no_campaign_reason().filter(|_| leader.is_none());
        no_campaign_reason.and_then(|no_campaign_reason| no_campaign_reason.explanation(leaderless))
    }

    /// Returns `true` if a log that ends with `last` has the uncommitted entry that adds us.
    pub(super) fn includes_our_addition(&self, last: EntryId) -> bool {
        let log = &self.local.borrow().log;
        !self.is_member_as_committed()
            && last.index > log.commit()
            && log.get(last.index).is_some_and(|it| it.entry.id == last)
            && log.members_at(last.index).contains(&self.me)
    }

    /// Returns `true` if our membership is established well enough to campaign. A candidate that
    /// has our `add` entry may need our vote, and does not get it if our log is longer. Unless we
    /// campaign, no leader could then be elected to commit that entry.
    fn is_addition_shared(&self) -> bool {
        let is_current = |last| self.includes_our_addition(last);
        self.is_member_as_committed() || self.shared_addition.is_some_and(is_current)
    }

    fn no_campaign_reason(&self) -> Option<NoCampaignReason> {
        let others = self.others();
        let peers = &self.peers;
        let known = others.iter().map(|peer| OtherMember {
            connected: self.is_connected(peer) && !peers.is_mute(peer),
            verified: peers.is_verified(peer),
            // A connection can predate our `add` entry. A leader that has replicated to us since
            // that reply has added us.
            omits_us: peers.omits_us(peer) && !peers.answered_before(peer, self.leaders.heard_at()),
            may_be_led: self.may_lead(peer),
        });
        let ours = Candidate {
            votes: self.may_vote(),
            leads: self.leads(),
            is_member: self.is_member(&self.me) && !self.reads_only,
            is_addition_shared: self.is_addition_shared(),
        };
        no_campaign_reason(ours, &known.collect::<Vec<_>>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: Candidate = Candidate {
        votes: true,
        leads: false,
        is_member: true,
        is_addition_shared: true,
    };

    /// Builds one member per character: `+` healthy, `-` disconnected, `?` has not replied to
    /// `status`, `x` omits us from its membership, `0` has lost the log.
    fn others(text: &str) -> Vec<OtherMember> {
        let other = |letter| OtherMember {
            connected: letter != '-',
            verified: letter != '?',
            omits_us: letter == 'x',
            may_be_led: letter != '0',
        };
        text.chars().map(other).collect()
    }

    #[test]
    fn campaign_requires_a_connected_quorum_and_a_status_reply_from_each_connected_member() {
        use NoCampaignReason::{NoMajority, NoPeerHasLog, Unverified};
        for (text, wanted) in [
            ("", None),
            ("+", None),
            ("-", Some(NoMajority)),
            ("x", Some(NoMajority)),
            ("++", None),
            ("+-", None),
            ("--", Some(NoMajority)),
            ("+x", None),
            ("x-", Some(NoMajority)),
            ("xx", Some(NoMajority)),
            ("+?", Some(Unverified)),
            ("?-", Some(Unverified)),
            ("+0", None),
            ("0-", Some(NoPeerHasLog)),
            ("00", Some(NoPeerHasLog)),
            ("+--", Some(NoMajority)),
            ("++-", None),
            ("++--", None),
            ("+---", Some(NoMajority)),
        ] {
            assert_eq!(
                no_campaign_reason(MEMBER, &others(text)),
                wanted,
                "{text:?}"
            );
        }
    }

    /// S18: the operator must be able to see why no leader is elected.
    #[test]
    fn status_explains_not_campaigning_after_10_s_without_a_leader_unless_already_evident() {
        use NoCampaignReason::{Leads, NoMajority, NoMember, NoPeerHasLog, NoVote, Unverified};
        for (no_campaign_reason, is_reported) in [
            (NoVote, false),
            (Leads, false),
            (NoMember, true),
            (NoMajority, false),
            (Unverified, true),
            (NoPeerHasLog, true),
        ] {
            assert_eq!(
                no_campaign_reason.explanation(REPORT_AFTER).is_some(),
                is_reported,
                "{no_campaign_reason:?}"
            );
            assert_eq!(
                no_campaign_reason.explanation(REPORT_AFTER / 2),
                None,
                "a leader may come"
            );
        }
    }

    #[test]
    fn non_voter_non_member_or_leader_does_not_campaign() {
        use NoCampaignReason::{Leads, NoMember, NoVote};
        for (ours, wanted) in [
            (MEMBER, None),
            (
                Candidate {
                    votes: false,
                    ..MEMBER
                },
                Some(NoVote),
            ),
            (
                Candidate {
                    leads: true,
                    ..MEMBER
                },
                Some(Leads),
            ),
            (
                Candidate {
                    is_member: false,
                    ..MEMBER
                },
                Some(NoMember),
            ),
            (
                Candidate {
                    is_addition_shared: false,
                    ..MEMBER
                },
                Some(NoMember),
            ),
        ] {
            assert_eq!(no_campaign_reason(ours, &others("++")), wanted, "{ours:?}");
        }
    }
}
