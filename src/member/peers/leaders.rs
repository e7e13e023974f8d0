//! Tracks the most recent leader and the time of the last contact with it.

use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::Term;

use crate::config::Timing;
use crate::reactor::Instant;

/// The last contact with a leader.
#[derive(Debug, Clone)]
struct Heard {
    leader: Address,
    term: Term,
    at: Instant,
    /// The silence that the leader has announced since.
    pause: Duration,
}

/// Tracks the last contact with a leader, and which leader was last logged.
#[derive(Debug, Default)]
pub struct Leaders {
    heard: Option<Heard>,
    /// The last logged leader and the time at which it was first seen. `None` after it is lost.
    named: Option<(Address, Instant)>,
    /// Term in which we were deposed as leader, kept until the engine (openraft) has stepped down.
    deposed: Option<Term>,
    /// The term whose leader is transferring leadership, and the time at which it gives that up.
    resigning: Option<(Term, Instant)>,
}

impl Leaders {
    /// Records contact with the leader that we follow. Returns `true` if the leader is new, so the
    /// change should be logged.
    pub fn hear(&mut self, leader: &Address, term: Term, now: Instant) -> bool {
        self.note(leader, term, now);
        let changed = self.named.as_ref().is_none_or(|(named, _)| named != leader);
        if changed {
            self.named = Some((leader.clone(), now));
        }
        changed
    }

    /// Records contact with a leader without marking it as the one that we follow.
    pub fn note(&mut self, leader: &Address, term: Term, now: Instant) {
        self.heard = Some(Heard {
            leader: leader.clone(),
            term,
            at: now,
            pause: Duration::ZERO,
        });
    }

    /// Records that `peer` may be silent for `pause`. Returns `false` unless it is the most recent leader.
    pub fn pauses(&mut self, peer: &Address, pause: Duration) -> bool {
        let heard = self.heard.as_mut().filter(|it| it.leader == *peer);
        heard.map(|it| it.pause = pause).is_some()
    }

    /// Returns the silence that the leader has announced since the last contact.
    pub fn pause(&self) -> Duration {
        self.heard.as_ref().map_or(Duration::ZERO, |it| it.pause)
    }

    /// Returns how much of that silence has passed.
    pub fn paused_for(&self, now: Instant) -> Duration {
        let silence = now.saturating_duration_since(self.heard_at().unwrap_or(now));
        silence.min(self.pause())
    }

    /// Advances the last contact with the leader to `at`, the arrival time of data not yet read.
    pub fn advance_last_contact(&mut self, at: Instant) {
        if let Some(heard) = &mut self.heard {
            heard.at = heard.at.max(at);
        }
    }

    /// Records that this member has become leader.
    pub fn lead(&mut self, me: &Address, now: Instant) {
        self.named = Some((me.clone(), now));
    }

    /// Handles contact with a leader of `term` while we lead in `ours`. Returns `true` if that
    /// deposes us. Under S13 (stale logs), this takes effect immediately, even while the engine
    /// still leads because the higher term is not yet durable.
    pub fn deposes(&mut self, ours: Term, term: Term) -> bool {
        let is_over = term > ours;
        if is_over {
            self.deposed = Some(ours);
        }
        is_over
    }

    /// Returns `engine`, the term in which openraft considers us leader, unless a leader of a
    /// higher term has since deposed us.
    pub fn still_led(&mut self, engine: Option<Term>) -> Option<Term> {
        self.deposed = self.deposed.filter(|_| engine.is_some());
        engine.filter(|term| self.deposed != Some(*term))
    }

    /// Records that the leader of `term` is transferring leadership until `until`.
    pub fn resigns(&mut self, term: Term, until: Instant) {
        self.resigning = Some((term, until));
    }

    /// Returns `true` if the most recent leader is transferring leadership.
    pub fn is_resigning(&self, now: Instant) -> bool {
        let both = self.heard.as_ref().zip(self.resigning);
        both.is_some_and(|(heard, (term, until))| heard.term == term && now < until)
    }

    /// Records that no leader is known, so that the next leader is logged even if it is the same.
    pub fn lost(&mut self) {
        self.named = None;
    }

    /// Returns the current leader, if its term is at least `term` and the last contact is recent.
    pub fn known(
        &self,
        term: Term,
        timing: &Timing,
        is_connected: impl FnOnce(&Address) -> bool,
        now: Instant,
    ) -> Option<&Address> {
        let heard = self.heard.as_ref().filter(|heard| heard.term >= term)?;
        let silence = now.saturating_duration_since(heard.at);
        // Drop a disconnected leader sooner, because its process has probably exited. A peer that
        // checks our `status` in its pre-vote can then campaign a second earlier.
        let is_alive = silence <= timing.min_timeout || is_connected(&heard.leader);
        (is_alive && silence <= timing.max_timeout + heard.pause).then_some(&heard.leader)
    }

    /// Returns `true` if `leader` is considered alive, in which case no other candidate gets our
    /// vote (leader stickiness, Raft dissertation 4.2.3).
    ///
    /// The window is the minimum election timeout minus one heartbeat interval. When a leader dies,
    /// a peer's last contact may be one heartbeat older than ours, and its first election should
    /// succeed. A candidate that reaches the leader is not delayed by us: under PySyncObj's rules,
    /// its higher term deposes that leader anyway.
    ///
    /// A pause does not extend the window. The leader ends it as soon as a server's reply is late (S32).
    pub fn is_alive(
        &self,
        leader: &Address,
        is_connected: bool,
        timing: &Timing,
        now: Instant,
    ) -> bool {
        let (least, heartbeat) = (timing.min_timeout, timing.append_entries_period);
        let window = least.saturating_sub(heartbeat);
        let heard = self.heard_from(leader);
        is_connected && heard.is_some_and(|at| now.saturating_duration_since(at) < window)
    }

    /// Returns the most recent leader, regardless of the age of the last contact.
    pub fn last(&self) -> Option<&Address> {
        self.heard.as_ref().map(|heard| &heard.leader)
    }

    /// Returns the time of the last contact with any leader.
    pub fn heard_at(&self) -> Option<Instant> {
        self.heard.as_ref().map(|heard| heard.at)
    }

    /// Returns the time of the last contact with `leader`, if it is the most recent leader.
    pub fn heard_from(&self, leader: &Address) -> Option<Instant> {
        let heard = self.heard.as_ref()?;
        (heard.leader == *leader).then_some(heard.at)
    }

    /// Returns the time at which `leader` was logged as the new leader, if it is still current.
    pub fn leads_since(&self, leader: &Address) -> Option<Instant> {
        let (named, since) = self.named.as_ref()?;
        (named == leader).then_some(*since)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::member::testing::{address, term};

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn leader_is_known_while_contact_is_recent_and_its_term_is_current() {
        // The defaults are a heartbeat every 100 ms and an election timeout of 400 ms to 1.4 s.
        let (a, start, timing) = (address("A"), Instant::now(), Timing::default());
        let mut leaders = Leaders::default();
        assert_eq!(leaders.known(term(0), &timing, |_| true, start), None);
        leaders.hear(&a, term(5), start);
        for (our_term, silence_ms, connected, known) in [
            (5, 1_400, true, true),
            (4, 1_400, true, true),
            (6, 0, true, false),
            (5, 1_401, true, false),
            // A disconnected leader may have exited, so it expires after the minimum timeout.
            (5, 400, false, true),
            (5, 401, false, false),
        ] {
            let now = start + Duration::from_millis(silence_ms);
            let found = leaders.known(term(our_term), &timing, |_| connected, now);
            assert_eq!(found.is_some(), known, "term {our_term}, {silence_ms} ms");
        }
    }

    #[test]
    fn leader_stickiness_expires_one_heartbeat_before_the_minimum_election_timeout() {
        let (a, b, start) = (address("A"), address("B"), Instant::now());
        let (timing, mut leaders) = (Timing::default(), Leaders::default());
        leaders.hear(&a, term(5), start);
        for (leader, silence_ms, connected, reachable) in [
            (&a, 0, true, true),
            (&a, 299, true, true),
            (&a, 300, true, false),
            (&a, 5_000, true, false),
            (&a, 0, false, false),
            (&b, 0, true, false),
        ] {
            let now = start + Duration::from_millis(silence_ms);
            let found = leaders.is_alive(leader, connected, &timing, now);
            assert_eq!(found, reachable, "{leader}, {silence_ms} ms, {connected}");
        }
        // A later heartbeat has arrived but is not read yet; see S21 (deferred reads).
        let (unread, now) = (start + SECOND / 5, start + SECOND / 2);
        leaders.advance_last_contact(unread);
        assert!(!leaders.is_alive(&a, true, &timing, now));
        assert!(leaders.is_alive(&a, true, &timing, now - SECOND / 50));
        leaders.advance_last_contact(start);
        assert_eq!(leaders.heard_at(), Some(unread));
    }

    #[test]
    fn leader_is_logged_only_when_it_changes() {
        let (a, b, me, now) = (address("A"), address("B"), address("W"), Instant::now());
        let mut leaders = Leaders::default();
        assert!(leaders.hear(&a, term(1), now) && !leaders.hear(&a, term(1), now));
        assert!(leaders.hear(&b, term(2), now + SECOND));
        assert_eq!(leaders.leads_since(&b), Some(now + SECOND));
        assert_eq!(leaders.leads_since(&a), None);
        leaders.lead(&me, now);
        assert!(leaders.hear(&b, term(4), now), "after us");
        leaders.lost();
        assert!(leaders.hear(&b, term(5), now), "after nobody");
        // Contact with a leader that we do not follow is recorded, but not as a leader change.
        leaders.note(&a, term(6), now);
        assert_eq!(leaders.heard_from(&a), Some(now));
        assert_eq!(leaders.leads_since(&a), None);
    }

    #[test]
    fn higher_term_ends_our_leadership_even_before_openraft_steps_down() {
        let mut leaders = Leaders::default();
        assert_eq!(leaders.still_led(Some(term(7))), Some(term(7)));
        assert!(!leaders.deposes(term(7), term(7)));
        assert_eq!(leaders.still_led(Some(term(7))), Some(term(7)));
        assert!(leaders.deposes(term(7), term(8)));
        assert_eq!(leaders.still_led(Some(term(7))), None);
        assert_eq!(leaders.still_led(Some(term(9))), Some(term(9)));
        // Peers that lose their terms on restart may elect us in the same term again.
        assert_eq!(leaders.still_led(None), None);
        assert_eq!(leaders.still_led(Some(term(7))), Some(term(7)));
    }
}
