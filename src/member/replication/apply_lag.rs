//! Measures by how much time the local key-value store lags behind the leader's.
//!
//! With a slow disk, the refresh of a key is applied late. That delay must not be mistaken for a
//! failure of the key's owner: S25 (accurate verdict).

use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::LogIndex;

use crate::member::Member;
use crate::reactor::Instant;
use crate::util::limits::STORE_BEHIND_TIME;

/// Commit indexes that are reported within this interval share one sample.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of timestamped commit indexes that are kept. At one per second, they cover
/// [`STORE_BEHIND_TIME`], the lag at which the store counts as outdated.
const SAMPLES_MAX: usize = 16;

/// Samples of the leader's commit index that were ahead of our applied index, oldest first. Each
/// sample includes the time at which the index was reported.
#[derive(Debug, Default)]
pub struct ApplyLag(Vec<(LogIndex, Instant)>);

impl ApplyLag {
    /// Records the commit index that a leader has reported. If it has decreased, the leader has
    /// lost its log, and the indexes recorded earlier are lowered to it.
    pub fn record_commit(&mut self, commit: LogIndex, applied: LogIndex, now: Instant) {
        self.0.retain_mut(|(marked, _)| {
            *marked = commit.min(*marked);
            *marked > applied
        });
        let is_full = self.0.len() >= SAMPLES_MAX;
        match self.0.last_mut() {
            Some((marked, at)) if is_full || *marked == commit || now < *at + SAMPLE_INTERVAL => {
                *marked = commit;
            }
            _ if commit > applied => self.0.push((commit, now)),
            _ => {}
        }
    }

    /// Returns how long the oldest entry after `applied` has been known to be committed.
    fn age(&self, applied: LogIndex, now: Instant) -> Duration {
        let oldest = self.0.iter().find(|(marked, _)| *marked > applied);
        oldest.map_or(Duration::ZERO, |(_, at)| now.saturating_duration_since(*at))
    }
}

impl Member {
    /// Returns the leader and the time since its last message, if it seems silent only because we
    /// have stopped reading its connection until our disk completes a write.
    pub(in crate::member) fn leader_paused_for_disk(&self) -> Option<(&Address, Duration)> {
        let mut unread = self.links.iter().filter(|(_, link)| link.awaits_storing());
        let (peer, at) =
            unread.find_map(|(peer, _)| Some((peer, self.leaders.heard_from(peer)?)))?;
        let is_unheard = self.known_leader().is_none();
        is_unheard.then(|| (peer, self.since(at)))
    }

    /// Returns the lag of the local key-value store behind the leader's reported commits.
    pub(in crate::member) fn behind(&self) -> Duration {
        let age = self.apply_lag.age(self.local.borrow().applied, self.now);
        match self.leader_paused_for_disk() {
            Some((_, unread)) => age.max(unread),
            None if self.leads() || self.known_leader().is_none() => Duration::ZERO,
            // The store lacks whatever was committed since the last batch.
            None => age.max(self.leaders.paused_for(self.now)),
        }
    }

    /// Returns the apply lag if it is so large that the key-value store is considered outdated.
    pub(in crate::member) fn excessive_apply_lag(&self) -> Option<Duration> {
        Some(self.behind()).filter(|behind| *behind >= STORE_BEHIND_TIME)
    }

    /// Returns `true` if a command can reach a leader, and the key-value store is not outdated.
    /// With an outdated store, a client's write would time out but take effect, and keep a stalled
    /// primary's leader key alive.
    pub(crate) fn can_confirm_writes(&self) -> bool {
        let reaches_leader = self.leads() || self.leader_connection().is_some();
        reaches_leader && self.excessive_apply_lag().is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::testing::index;

    /// Columns: time in ms, reported commit index, applied index, expected lag in ms.
    #[test]
    fn lag_is_the_age_of_the_oldest_unapplied_commit() {
        let (start, mut apply_lag) = (Instant::now(), ApplyLag::default());
        for (ms, commit, applied, age_ms) in [
            (0, 5, 5, 0),
            (1_000, 6, 5, 0),
            (1_500, 7, 5, 500),
            (3_000, 7, 6, 2_000),
            (4_000, 9, 6, 3_000),
            (9_000, 9, 7, 5_000),
            (9_100, 9, 9, 0),
            (10_000, 50, 9, 0),
            // The reported commit index drops from 50 to 10: the leader has lost its log.
            (20_000, 10, 9, 10_000),
            (21_000, 10, 10, 0),
        ] {
            let now = start + Duration::from_millis(ms);
            apply_lag.record_commit(index(commit), index(applied), now);
            let age = apply_lag.age(index(applied), now);
            assert_eq!(age.as_millis(), age_ms, "at {ms} ms");
        }
    }

    /// The memory for measuring the lag must not grow with the lag: S10 (bounded resources).
    #[test]
    fn many_unapplied_commits_use_bounded_memory_and_the_lag_is_never_understated() {
        let (start, mut apply_lag) = (Instant::now(), ApplyLag::default());
        let at = |second| start + Duration::from_secs(second);
        for second in 1..=100 {
            apply_lag.record_commit(index(second + 1), index(1), at(second));
        }
        assert_eq!(apply_lag.0.len(), SAMPLES_MAX);
        for applied in 1..=100 {
            assert!(apply_lag.age(index(applied), at(100)).as_secs() >= 100 - applied);
        }
        assert_eq!(apply_lag.age(index(101), at(100)), Duration::ZERO);
    }
}
