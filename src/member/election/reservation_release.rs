//! Releases a term reservation after a crash (S23, slow disks).
//!
//! To vote without waiting for an fsync, the member persists a term well above the current one
//! (`raft::reservation`). After a crash it restarts in that term, which no other member has
//! reached. We may have voted in any lower term, so we must ignore the current leader, and
//! campaigning would depose it.
//!
//! We can return to that leader's term once it creates and commits an entry without us after our
//! restart: a quorum is then still in its term, so no candidate can win with a vote that we cast
//! before the crash. S7 (voter eligibility) uses the same argument, as its proof a, for a witness
//! that has forgotten all its votes.

use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::{Term, majority_of};
use pysyncobj::utility::StatusReply;

use crate::member::event::BackgroundTask;
use crate::member::{Member, RebuildReason};
use crate::reactor::Instant;

/// How long we wait for the leader to append and commit an entry without us, which shows that we
/// can safely lower our term to the leader's.
pub const PROOF_TIME: Duration = Duration::from_secs(3);

/// The interval between attempts to return to the leader's term after a crash. It exceeds our
/// election timeout, because a leader that cannot commit without us may need our vote (S18,
/// election liveness).
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Returns `true` if the leader is connected to a quorum that does not include us.
pub fn can_commit_without(me: &Address, leader: &StatusReply) -> bool {
    let others = leader.partners.iter().filter(|it| it.address != *me);
    let reachable = others.filter(|partner| partner.connected).count();
    reachable.saturating_add(1) >= majority_of(leader.partners.len().saturating_add(1))
}

/// The state of our attempts to return to the leader's term from the higher one that we persisted
/// in advance before a crash.
#[derive(Debug, Clone, Copy, Default)]
pub enum ReservationRelease {
    /// We have not tried to return to the leader's term yet.
    #[default]
    Untried,
    /// We are waiting for the leader to commit without us, and do not campaign meanwhile.
    InProgress,
    /// The last attempt to return to the leader's term finished at this time.
    Ended(Instant),
}

impl ReservationRelease {
    /// Starts an attempt to return to the leader's term, unless one is running or has just
    /// finished. Returns `true` if it started.
    fn begin(&mut self, now: Instant) -> bool {
        let is_due = match *self {
            Self::Untried => true,
            Self::InProgress => false,
            Self::Ended(at) => now.saturating_duration_since(at) >= RETRY_INTERVAL,
        };
        if is_due {
            *self = Self::InProgress;
        }
        is_due
    }

    /// Returns `true` while we wait for the leader to commit without us.
    pub fn is_in_progress(self) -> bool {
        matches!(self, Self::InProgress)
    }
}

impl Member {
    /// Starts checking whether we can return to the leader's `term`, if ours may be higher only
    /// because it was persisted in advance before a crash.
    pub(in crate::member) fn consider_reservation_release(&mut self, leader: &Address, term: Term) {
        if self.local.borrow().may_lower_term_to(term) && self.reservation_release.begin(self.now) {
            self.start(BackgroundTask::ReleaseReservation(leader.clone()));
        }
    }

    /// Requests an engine rebuild that lowers our term to `proven`, the term in which `leader`
    /// committed without us. `None` means that no such commit was seen.
    pub(crate) fn on_reservation_release(&mut self, leader: Address, proven: Option<Term>) {
        if let Some(term) = proven {
            self.report(RebuildReason::ReservationVoid { leader, term });
        }
        self.reservation_release = ReservationRelease::Ended(self.now);
    }

    /// Lowers our term, which was persisted in advance before a crash, to the leader's `term`. The
    /// engine (openraft) must be stopped. Returns `false` if that is no longer allowed, because the
    /// engine changed our vote before it stopped.
    pub(crate) fn lower_term_to(&mut self, leader: &Address, term: Term) -> bool {
        let has_gone_back = self.local.borrow_mut().lower_term_to(term);
        if has_gone_back {
            // A pre-vote must count this leader again, although we have just ignored its appends.
            self.peers.heed(leader);
            log::info!(
                "{}: following the Raft leader {leader} again after an unclean shutdown (no action is needed); term {term}",
                self.name
            )
        } else {
            self.report(RebuildReason::Stopped(
                "vote changed during the release of the term reservation".into(),
            ))
        }
        has_gone_back
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::testing::{address, member};

    #[test]
    fn leader_can_commit_without_us_only_if_it_is_connected_to_a_quorum_that_excludes_us() {
        for (leader, can) in [
            ("A: B W", true),
            ("A: B w", true),
            ("A: b W", false),
            ("A: W", false),
            ("A: B c W", false),
            ("A: B C W", true),
            // We are a read-only client, so the leader does not list us.
            ("A: B c", true),
        ] {
            let found = can_commit_without(&address("W"), &member(leader));
            assert_eq!(found, can, "{leader}");
        }
    }

    #[test]
    fn attempts_to_return_to_the_leaders_term_after_a_crash_never_overlap_and_are_5_s_apart() {
        let (now, mut attempts) = (Instant::now(), ReservationRelease::default());
        assert!(attempts.begin(now) && attempts.is_in_progress());
        assert!(!attempts.begin(now + RETRY_INTERVAL));
        attempts = ReservationRelease::Ended(now);
        assert!(!attempts.begin(now + RETRY_INTERVAL / 2) && !attempts.is_in_progress());
        assert!(attempts.begin(now + RETRY_INTERVAL));
    }
}
