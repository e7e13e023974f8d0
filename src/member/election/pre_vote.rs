//! Pre-vote: cancels an election if other members still follow a leader that we cannot reach.
//!
//! PySyncObj has neither pre-vote nor leader stickiness (spec 3.1). A witness that is partitioned
//! only from the leader would increment the term and win with the other node's vote. The old
//! leader, which is slow to notice a lost quorum, would then block its writers for half a minute.
//! So we request `status` from every connected member before an election.
//!
//! An unanswered pre-vote starts no election: if our own uplink has failed, a higher term would only
//! depose a healthy leader when we return. A quorum must have replied, or have sent a recent message on
//! its Raft connections, so that a member that cannot open connections can still be elected.
//!
//! A leader that loses power closes no connections. Its followers report it as leader for another
//! `max_timeout`, and our request to it has to time out. A group without PySyncObj members avoids
//! both delays (S22, partial partitions).

use std::collections::BTreeSet;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::LogIndex;
use pysyncobj::ids::{Term, majority_of};
use pysyncobj::utility::StatusReply;

use super::campaign::Attempt;
use crate::member::Member;
use crate::member::eligibility::stale_log::OtherLeader;
use crate::patroni::servers::expected_commit_interval;
use crate::reactor::Instant;
use crate::util::bugs::{Bug, planted};
use crate::util::limits;

/// Returns the leader reported in a peer's `status` if we could follow it too: it is another
/// member, its term is at least `term`, and it is not `ignored`.
fn leader_named<'a>(
    status: &'a StatusReply,
    me: &Address,
    term: Term,
    ignored: impl FnOnce(&Address) -> bool,
) -> Option<&'a Address> {
    let leader = status.leader.as_ref()?;
    let counts = leader != me && status.raft_term >= term && !ignored(leader);
    counts.then_some(leader)
}

/// Returns `true` if pre-vote need not wait for the `lost` leader's reply: all other `asked` peers
/// are `leaderless`, and together with us they are a majority of the `members`.
fn is_loss_confirmed(
    lost: &Address,
    asked: &[Address],
    leaderless: &[Address],
    members: usize,
) -> bool {
    let mut others = asked.iter().filter(|peer| *peer != lost);
    others.all(|peer| leaderless.contains(peer))
        && leaderless.len().saturating_add(1) >= majority_of(members)
}

/// Returns the grace period for which an unreachable leader may commit nothing before we campaign.
/// `expected_commit_interval` is the longest interval between commits in a healthy cluster.
fn grace_period(expected_commit_interval: Duration) -> Duration {
    limits::UNREACHABLE_LEADER_GRACE_PERIOD.max(expected_commit_interval * 3 / 2)
}

/// A leader that a peer follows but that we cannot reach.
#[derive(Debug, Clone)]
struct UnreachableLeader {
    leader: Address,
    /// The highest commit index that peers have reported. `since` is when it last advanced.
    commit: u64,
    since: Instant,
    /// The last time that a peer reported this leader.
    reported_at: Instant,
    /// How long this leader may commit nothing before we campaign against it.
    grace_period: Duration,
}

impl UnreachableLeader {
    /// Returns `true` if this leader has committed so recently that we must not campaign. A leader
    /// that commits nothing may have lost its quorum without noticing.
    fn is_in_grace_period(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.since) < self.grace_period
    }
}

/// Tracks an unreachable leader across pre-vote rounds.
#[derive(Debug, Default)]
pub struct PreVote(Option<UnreachableLeader>);

impl PreVote {
    /// Records that a peer follows `leader`, which we cannot reach. The first report, and each with
    /// a higher `commit` index, blocks our elections for `grace_period`. Returns `true` for the
    /// first report.
    fn record_report(
        &mut self,
        leader: &Address,
        commit: u64,
        grace_period: Duration,
        now: Instant,
    ) -> bool {
        let is_new = self.0.is_none();
        let known = self.0.get_or_insert_with(|| UnreachableLeader {
            leader: leader.clone(),
            commit,
            since: now,
            reported_at: now,
            grace_period,
        });
        // Only a higher commit index postpones our election further; a change of leader does not.
        // Otherwise two leaders that are reported alternately could block our election forever.
        known.leader.clone_from(leader);
        known.reported_at = now;
        known.grace_period = grace_period;
        if commit > known.commit {
            known.commit = commit;
            known.since = now;
        }
        is_new
    }

    /// Returns `true` if a leader that we cannot reach has committed so recently that we must not
    /// campaign.
    fn is_in_grace_period(&self, now: Instant) -> bool {
        self.0
            .as_ref()
            .is_some_and(|known| known.is_in_grace_period(now))
    }

    /// Returns `true` if the leader in a peer's `status` can be treated as down, because that peer
    /// misses its heartbeats too. That does not apply if an earlier pre-vote found a peer still
    /// following it: our own link is broken then, and a short gap on theirs proves nothing.
    fn discounts(&self, status: &StatusReply) -> bool {
        status.leader_is_silent && self.0.is_none()
    }

    /// Forgets the unreachable leader, because no peer reports it any more or we reach a leader
    /// again.
    pub fn end(&mut self) {
        self.0 = None;
    }

    /// Returns the leader that we cannot reach, if it still commits and a peer reported it no
    /// longer than `recent` ago.
    pub fn leader(&self, recent: Duration, now: Instant) -> Option<&Address> {
        let known = self.0.as_ref()?;
        let fresh = now.saturating_duration_since(known.reported_at) <= recent;
        (known.is_in_grace_period(now) && fresh).then_some(&known.leader)
    }
}

impl Member {
    /// Handles one peer's `status` reply during pre-vote. Returns `true` if no more replies are
    /// needed:
    ///
    /// * Our log is stale, which cancels the election.
    /// * A peer follows a leader within its grace period, which cancels it too. The period restarts
    ///   whenever that leader commits, which shows that it still has a quorum.
    /// * A quorum has confirmed the loss of our leader, so the election can start.
    pub(crate) fn on_pre_vote(
        &mut self,
        attempt: &mut Attempt,
        peer: &Address,
        status: &StatusReply,
    ) -> bool {
        attempt.responsive.insert(peer.clone());
        if let Some(link) = self.links.get_mut(peer) {
            link.report.commit_at_pre_vote = LogIndex::new(status.commit_idx);
        }
        self.seek_pending_member(peer, status);
        self.suspect_duplicate(peer, status);
        self.renew_silent_link(peer, status);
        // Check on every pre-vote whether our log is stale: the group may have restarted at a lower
        // term since this peer's last `status` (S13, stale logs).
        let other = OtherLeader::named_in(status);
        if other.is_some_and(|other| self.consider_stale(peer, other)) {
            attempt.is_led = true;
            return true;
        }
        attempt.is_leader_reported |= self.record_reported_leader(peer, status);
        attempt.is_led = attempt.is_leader_reported && self.pre_vote.is_in_grace_period(self.now);
        if attempt.is_leader_reported {
            return attempt.is_led;
        }
        if status.has_vote {
            attempt.leaderless.push(peer.clone());
        }
        let members = self.others().len().saturating_add(1);
        let lost = self.leaders.last().filter(|_| self.is_pg_witness_group());
        lost.is_some_and(|lost| {
            is_loss_confirmed(
                lost,
                &self.connected_members(),
                &attempt.leaderless,
                members,
            )
        })
    }

    /// Returns `true` if our `status` should report that the leader's heartbeats have stopped. They
    /// have not if they are merely queued behind a message that waits for our disk.
    pub(in crate::member) fn is_leader_silent(&self, leader: &Address) -> bool {
        let is_unread = self.links.get(leader).is_some_and(|it| it.awaits_storing());
        *leader != self.me
            && !self.is_leader_alive(leader)
            && !is_unread
            && self.is_pg_witness_group()
    }

    /// Returns the peers that have sent anything recently, and well after our last contact with a
    /// leader. What arrived before its next message was due may predate a failure of our uplink.
    pub(super) fn peers_heard_without_leader(&self) -> BTreeSet<Address> {
        let leaderless = self.since(self.leaders.heard_at().unwrap_or(self.started));
        let margin = self.leaders.pause() + self.config.timing.min_timeout / 2;
        let window = leaderless.saturating_sub(margin).min(self.recent());
        let is_heard = |peer: &Address| {
            self.connection(peer)
                .is_some_and(|it| it.received_nothing_for(self.now) < window)
        };
        self.others().into_iter().filter(is_heard).collect()
    }

    /// Completes the pre-vote. Returns `true` if the election may start: a quorum is responsive, no
    /// reply has cancelled the election, and we have neither had contact with a leader nor granted a
    /// vote in the meantime.
    pub(crate) fn end_pre_vote(&mut self, attempt: &Attempt) -> bool {
        if !attempt.is_leader_reported {
            self.pre_vote.end();
        }
        if attempt.is_led {
            self.signal_partition();
        }
        let members = self.others().len().saturating_add(1);
        let has_quorum = attempt.responsive.len().saturating_add(1) >= majority_of(members)
            || planted(Bug::UnansweredPreVoteWins);
        has_quorum && !attempt.is_led && self.last_heard() == attempt.before && self.may_campaign()
    }

    /// Records the leader in a peer's `status` as unreachable. Returns `false` if the peer reports
    /// no live leader that we could follow.
    fn record_reported_leader(&mut self, peer: &Address, status: &StatusReply) -> bool {
        let (now, recent) = (self.now, self.recent());
        let ours = self.local.borrow().least_term();

        let ignored = |leader: &Address| self.peers.is_ignored(leader, recent, now);
        let named = leader_named(status, &self.me, ours, ignored);
        let Some(leader) = named.filter(|_| !self.pre_vote.discounts(status)) else {
            return false;
        };
        let grace_period =
            grace_period(expected_commit_interval(self.local.borrow().store.values()));
        if self
            .pre_vote
            .record_report(leader, status.commit_idx, grace_period, now)
        {
            let name = &self.name;
            if peer == leader {
                log::info!(
                    "{name}: {peer} is the Raft leader, but its messages do not reach this witness; not starting an election"
                )
            } else {
                log::info!(
                    "{name}: {peer} follows {leader}, which is unreachable from here; not starting an election"
                )
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::testing::{address, status, term};

    #[test]
    fn pre_vote_disregards_a_reported_leader_that_is_us_has_a_lower_term_or_is_ignored() {
        for (leader, of_term, ignored, named) in [
            (Some("A"), 7, "", Some("A")),
            (Some("A"), 8, "", Some("A")),
            (Some("B"), 7, "", Some("B")),
            (None, 7, "", None),
            // We cannot follow a leader with a lower term, so an election is needed.
            (Some("A"), 6, "", None),
            // The peer reports us as leader, because it has not noticed that we stepped down.
            (Some("W"), 7, "", None),
            // We ignore A, because we have followed another leader in the same term.
            (Some("A"), 7, "A", None),
        ] {
            let mut status = status("B", "A W", 9, 9, 9);
            status.leader = leader.map(address);
            status.raft_term = term(of_term);
            let ignored = |leader: &Address| !ignored.is_empty() && *leader == address(ignored);
            let found = leader_named(&status, &address("W"), term(7), ignored);
            assert_eq!(found.cloned(), named.map(address));
        }
    }

    #[test]
    fn pre_vote_does_not_wait_for_the_old_leader_if_all_others_are_leaderless_and_a_quorum() {
        let list = |names: &str| names.split_whitespace().map(address).collect::<Vec<_>>();
        for (asked, leaderless, members, is_confirmed) in [
            ("L A", "A", 3, true),
            ("L A", "", 3, false),
            // Only the restarted leader L has replied; A may already know a new leader.
            ("L A", "L", 3, false),
            ("L", "", 3, false),
            ("L A B C", "A B C", 5, true),
            ("L A B C", "A B", 5, false),
            ("L A B", "A B", 5, true),
            ("L A", "A", 5, false),
        ] {
            let found = is_loss_confirmed(&address("L"), &list(asked), &list(leaderless), members);
            assert_eq!(found, is_confirmed, "{leaderless:?} of {asked:?}");
        }
    }

    #[test]
    fn peer_missing_heartbeats_confirms_leader_loss_unless_an_earlier_pre_vote_found_it_alive() {
        let heard = status("B", "A W", 9, 9, 9);
        let silent = StatusReply {
            leader_is_silent: true,
            ..heard.clone()
        };
        let mut pre_vote = PreVote::default();
        assert!(pre_vote.discounts(&silent));
        assert!(!pre_vote.discounts(&heard));
        pre_vote.record_report(&address("A"), 9, Duration::from_secs(15), Instant::now());
        assert!(!pre_vote.discounts(&silent));
        pre_vote.end();
        assert!(pre_vote.discounts(&silent));
    }

    #[test]
    fn unreachable_leader_may_be_idle_for_longer_than_the_commit_interval_before_we_campaign() {
        for (pause_s, grace_period_s) in [(5, 15), (10, 15), (12, 18), (300, 450)] {
            let found = grace_period(Duration::from_secs(pause_s));
            assert_eq!(found, Duration::from_secs(grace_period_s), "{pause_s} s");
        }
    }

    #[test]
    fn unreachable_leader_blocks_elections_only_while_it_commits() {
        let (a, b, start) = (address("A"), address("B"), Instant::now());
        let grace_period = Duration::from_secs(15);
        let mut pre_vote = PreVote::default();
        assert!(!pre_vote.is_in_grace_period(start));
        assert!(pre_vote.record_report(&a, 7, grace_period, start));
        assert!(pre_vote.is_in_grace_period(start));
        // The commit index advances, so the unreachable leader blocks our election for another
        // 15 s.
        assert!(
            !pre_vote.record_report(&a, 8, grace_period, start + grace_period / 2),
            "no news"
        );
        assert!(pre_vote.is_in_grace_period(start + grace_period));
        // A different leader with the same commit index does not postpone our election further.
        assert!(!pre_vote.record_report(&b, 8, grace_period, start + grace_period));
        assert!(!pre_vote.is_in_grace_period(start + grace_period / 2 + grace_period));
        pre_vote.end();
        assert!(
            pre_vote.record_report(&b, 8, grace_period, start + 2 * grace_period),
            "news again"
        );
        assert!(pre_vote.is_in_grace_period(start + 2 * grace_period));
    }

    #[test]
    fn unreachable_leader_is_known_only_while_a_peer_has_recently_reported_following_it() {
        let (a, start, recent) = (address("A"), Instant::now(), Duration::from_secs(3));
        let grace_period = Duration::from_secs(15);
        let mut pre_vote = PreVote::default();
        pre_vote.record_report(&a, 7, grace_period, start);
        assert_eq!(pre_vote.leader(recent, start + recent), Some(&a));
        assert_eq!(pre_vote.leader(recent, start + 2 * recent), None);
    }
}
