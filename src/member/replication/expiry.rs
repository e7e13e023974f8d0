//! Proposes the removal of expired keys: S8 (monotonic expiry).
//!
//! `kv` determines which writes have expired. The leader proposes each expiry once, as soon as it
//! is due, and retries only if the proposal was rejected. Rejections are normal: openraft rejects
//! proposals when it has had no recent reply from a quorum.
//!
//! A follower proposes only the expiries that a PySyncObj leader has missed ([`Overdue`]).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::LogIndex;
use pysyncobj::message::Message;

use crate::member::Member;
use crate::reactor::Instant;
use crate::util::limits::TICK_GAP_MAX;

/// The minimum delay before a rejected expiry is proposed again.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// How long a key may outlive its TTL before a follower proposes its expiry. A leader without clock
/// skew has expired the key by then.
const OVERDUE_AFTER: Duration = Duration::from_secs(2);

/// The minimum interval between a follower's batches of expiry proposals.
const OVERDUE_INTERVAL: Duration = Duration::from_secs(2);

/// The maximum number of expiries that a follower proposes in one batch.
const OVERDUE_KEYS_MAX: usize = 32;

/// Rate-limits a follower's expiry proposals. Stores the time of the last batch.
#[derive(Debug, Default)]
pub struct Overdue(Option<Instant>);

impl Overdue {
    /// Returns the next batch of expired keys that this follower asks the leader to remove. The
    /// batch is empty within `OVERDUE_INTERVAL` of the previous one.
    fn take<W>(&mut self, overdue: impl Iterator<Item = W>, now: Instant) -> Vec<W> {
        let is_paused = self
            .0
            .is_some_and(|at| now.saturating_duration_since(at) < OVERDUE_INTERVAL);
        let most = if is_paused { 0 } else { OVERDUE_KEYS_MAX };
        let taken: Vec<W> = overdue.take(most).collect();
        if !taken.is_empty() {
            self.0 = Some(now);
        }
        taken
    }
}

/// Returns `true` if the ticks at `before` and `now` are close enough for a leader to propose
/// expiries. After a stall, key refreshes may be waiting in the sockets and must be read first.
pub fn is_steady(before: Instant, now: Instant) -> bool {
    now.saturating_duration_since(before) <= TICK_GAP_MAX
}

/// The state of the leader's proposal to remove one expired key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExpiryStage {
    /// The expiry was proposed, and the result is pending.
    Proposed,
    /// The removal is in the log and is never proposed again: if the key still exists after the
    /// entry is applied, a retry would have no effect either.
    Accepted,
    /// The proposal was rejected and is not in the log.
    Refused,
}

/// Tracks the expiries proposed during one term as leader. `W` identifies a single write to a key;
/// a later write to the same key has a different `W`.
#[derive(Debug)]
pub struct Expiry<W> {
    /// The index of the NO_OP that started our term. Until it is applied, the log may contain a key
    /// refresh that the store does not reflect.
    first: LogIndex,
    in_progress: BTreeMap<W, ExpiryStage>,
    /// When an expiry was last proposed.
    proposed: Option<Instant>,
}

impl<W: Ord + Copy> Expiry<W> {
    /// Creates the tracker for a term as leader whose first entry has the index `first`.
    pub fn new(first: LogIndex) -> Self {
        Self {
            first,
            in_progress: BTreeMap::new(),
            proposed: None,
        }
    }

    /// Returns the expired keys, each identified by its last write, whose removal must be proposed
    /// now. The caller must report the result of each proposal to [`Self::answered`].
    ///
    /// `due` lists all expired writes as of the log index `applied`, including those that were
    /// already proposed.
    fn on_due(
        &mut self,
        due: impl IntoIterator<Item = W>,
        applied: LogIndex,
        now: Instant,
    ) -> Vec<W> {
        if applied < self.first {
            return Vec::new();
        }
        let due: BTreeSet<W> = due.into_iter().collect();
        let paused = self
            .proposed
            .is_some_and(|at| now.saturating_duration_since(at) < RETRY_DELAY);
        self.in_progress.retain(|write, stage| match stage {
            ExpiryStage::Proposed => true,
            ExpiryStage::Accepted => due.contains(write),
            ExpiryStage::Refused => paused,
        });
        let due = due.into_iter();
        let proposed: Vec<W> = due.filter(|write| !self.is_in_progress(*write)).collect();
        let stages = proposed.iter().map(|write| (*write, ExpiryStage::Proposed));
        self.in_progress.extend(stages);
        if !proposed.is_empty() {
            self.proposed = Some(now);
        }
        proposed
    }

    /// Records whether the proposal to expire `write` was appended to the log.
    pub fn answered(&mut self, write: W, accepted: bool) {
        if let Some(stage) = self.in_progress.get_mut(&write) {
            *stage = if accepted {
                ExpiryStage::Accepted
            } else {
                ExpiryStage::Refused
            };
        }
    }

    /// Returns `true` if the expiry of `write` is in progress or was rejected too recently to
    /// retry.
    fn is_in_progress(&self, write: W) -> bool {
        self.in_progress.contains_key(&write)
    }
}

impl Member {
    /// Returns the time until the next key expires, or `Duration::MAX` if no key will expire or we
    /// are not the leader.
    pub(in crate::member) fn until_due(&self) -> Duration {
        let due = self.leadership.as_ref().and_then(|it| {
            self.local
                .borrow()
                .store
                .next_due(self.now, |write| it.expiry.is_in_progress(write))
        });
        due.map_or(Duration::MAX, |due| due.saturating_duration_since(self.now))
    }

    /// As leader, proposes the removal of all expired keys (S8).
    pub(in crate::member) fn expire(&mut self) {
        let Some(expiry) = self.leadership.as_mut().map(|it| &mut it.expiry) else {
            return;
        };
        let commands: Vec<_> = {
            let (local, now) = (self.local.borrow(), self.now);
            let writes = expiry.on_due(local.store.due(now), local.applied, now);
            let command = |write| Some((write, local.store.expire_command(write)?));
            writes.into_iter().filter_map(command).collect()
        };
        for (write, command) in commands {
            if let Ok(proposal) = self.admit(command) {
                proposal.receipt.expires = Some(write);
            } else if let Some(leadership) = &mut self.leadership {
                leadership.expiry.answered(write, false);
            }
        }
    }

    /// Asks a PySyncObj leader to expire keys that are overdue. Such a leader uses its wall clock,
    /// which may be behind the writer's (H19). An expiry has no effect if a refresh of the key
    /// precedes it in the log (S8).
    pub(in crate::member) fn expire_overdue(&mut self) {
        let commands: Vec<_> = {
            let local = self.local.borrow();
            let store = &local.store;
            // If the quorum needs us, the leader's own expiry waits for up to two of our writes.
            let commit_time = local.disk.write_time(self.now).saturating_mul(2);
            // Extend the grace period by the time that our store lags behind the leader's, because
            // an entry that we have not applied yet may refresh the key.
            let overdue = store.overdue(OVERDUE_AFTER + commit_time + self.behind(), self.now);
            let overdue = self.overdue.take(overdue, self.now);
            overdue
                .into_iter()
                .filter_map(|write| store.expire_command(write))
                .collect()
        };
        // Fast path: usually the leader has removed every expired key.
        if commands.is_empty() || !self.may_vote() {
            return;
        }
        let is_python = |leader: &Address| !self.peers.may_be_pg_witness(leader);
        let leader = self.known_leader().filter(is_python);
        let Some((connection, leader)) = leader.and_then(|it| Some((self.connection(&it)?, it)))
        else {
            return;
        };
        if let Some(times) = self.throttles.count_of_member("overdue") {
            log::warn!(
                "{}: {leader} lets keys outlive their ttl; asking it to expire them. Check the clocks of the servers{times}",
                self.name
            );
        }
        for command in commands {
            connection.send(&Message::ApplyCommand {
                command,
                request_id: None,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::testing::index;

    /// One call of `on_due`: its input, the expected proposals, and their results.
    struct Check {
        at_ms: u64,
        applied: u64,
        /// The keys whose TTL has expired, one letter each.
        due: &'static str,
        proposed: &'static str,
        /// The results reported after the call: `a+` if the expiry of `a` was appended, `a-` if it
        /// was rejected.
        answers: &'static str,
    }

    const fn check(
        at_ms: u64,
        applied: u64,
        due: &'static str,
        proposed: &'static str,
        answers: &'static str,
    ) -> Check {
        Check {
            at_ms,
            applied,
            due,
            proposed,
            answers,
        }
    }

    /// In each scenario, the leader's term starts with entry 7.
    #[test]
    fn leader_proposes_each_expiry_once_and_retries_only_after_a_rejection() {
        let tables: [(&str, &[Check]); 9] = [
            (
                "not before our first entry is applied",
                &[
                    check(0, 5, "a", "", ""),
                    check(20, 6, "ab", "", ""),
                    check(40, 7, "ab", "ab", "a+ b+"),
                ],
            ),
            (
                "once, until it is applied",
                &[
                    check(0, 7, "a", "a", ""),
                    check(900, 7, "a", "", "a+"),
                    check(1800, 7, "a", "", ""),
                    check(2700, 8, "", "", ""),
                ],
            ),
            (
                "each new expiry is proposed immediately",
                &[
                    check(0, 7, "a", "a", "a+"),
                    check(20, 7, "ab", "b", "b+"),
                    check(40, 7, "abc", "c", "c+"),
                ],
            ),
            (
                "a rejected expiry is retried after a delay",
                &[
                    check(0, 7, "a", "a", "a-"),
                    check(20, 7, "a", "", ""),
                    check(499, 7, "a", "", ""),
                    check(500, 7, "a", "a", "a-"),
                    check(999, 7, "a", "", ""),
                    check(1000, 7, "a", "a", "a+"),
                    check(2000, 7, "a", "", ""),
                ],
            ),
            (
                "only rejected expiries are retried",
                &[
                    check(0, 7, "abc", "abc", "a+ b-"),
                    check(500, 7, "abc", "b", "b+ c-"),
                    check(1000, 7, "abc", "c", "c+"),
                ],
            ),
            (
                "any proposal restarts the retry delay",
                &[
                    check(0, 7, "a", "a", "a-"),
                    check(400, 7, "ab", "b", "b+"),
                    check(500, 7, "ab", "", ""),
                    check(900, 7, "ab", "a", "a+"),
                ],
            ),
            (
                "no retry if the key was refreshed",
                &[
                    check(0, 7, "a", "a", "a-"),
                    check(500, 8, "", "", ""),
                    check(30_500, 9, "b", "b", "b+"),
                ],
            ),
            (
                "a late rejection is retried immediately",
                &[
                    check(0, 7, "a", "a", ""),
                    check(600, 7, "a", "", "a-"),
                    check(620, 7, "a", "a", "a+"),
                ],
            ),
            (
                "no retry if the applied expiry had no effect",
                &[
                    check(0, 7, "a", "a", "a+"),
                    check(600, 8, "a", "", ""),
                    check(60_000, 900, "a", "", ""),
                ],
            ),
        ];
        for (name, checks) in tables {
            let (start, mut expiry) = (Instant::now(), Expiry::new(index(7)));
            for check in checks {
                let now = start + Duration::from_millis(check.at_ms);
                let proposed = expiry.on_due(check.due.chars(), index(check.applied), now);
                let proposed: String = proposed.into_iter().collect();
                assert_eq!(proposed, check.proposed, "{name}, at {} ms", check.at_ms);
                for answer in check.answers.split_whitespace() {
                    let write = answer.chars().next().unwrap();
                    expiry.answered(write, answer.ends_with('+'));
                }
            }
        }
    }

    /// S8: a follower proposes to remove the expired keys that its leader has missed.
    #[test]
    fn follower_limits_the_batch_size_and_rate_of_expiry_proposals() {
        let (now, mut overdue) = (Instant::now(), Overdue::default());
        assert!(overdue.take(0..0, now).is_empty());
        assert_eq!(overdue.take(0..1_000, now).len(), OVERDUE_KEYS_MAX);
        assert!(overdue.take(0..3, now + OVERDUE_INTERVAL / 2).is_empty());
        assert_eq!(overdue.take(0..3, now + OVERDUE_INTERVAL), [0, 1, 2]);
    }

    #[test]
    fn leader_expires_no_keys_right_after_its_process_was_stalled() {
        let start = Instant::now();
        for (passed_ms, steady) in [(20, true), (500, true), (1_000, true), (1_001, false)] {
            let now = start + Duration::from_millis(passed_ms);
            assert_eq!(is_steady(start, now), steady, "{passed_ms} ms");
        }
    }

    #[test]
    fn proposed_key_expiry_is_tracked_until_applied_or_until_the_retry_delay_passes() {
        let (start, mut expiry) = (Instant::now(), Expiry::new(index(7)));
        assert!(!expiry.is_in_progress('a'));
        expiry.on_due("ab".chars(), index(7), start);
        assert!(expiry.is_in_progress('a') && expiry.is_in_progress('b'));
        expiry.answered('a', true);
        expiry.answered('b', false);
        assert!(expiry.is_in_progress('a') && expiry.is_in_progress('b'));
        expiry.on_due("".chars(), index(8), start + RETRY_DELAY);
        assert!(!expiry.is_in_progress('a') && !expiry.is_in_progress('b'));
        expiry.answered('c', false);
        assert!(!expiry.is_in_progress('c'), "proposed in another term");
    }
}
