//! Compares a leader's log with our committed entries while we are quarantined: we follow no
//! leader, because the group contradicts those entries (diverged) or has lost them (orphaned). This
//! module is pure.
//!
//! The quarantine enforces S2 (committed entries are permanent). It ends automatically when the
//! leader proves that it has all our committed entries: S15 (recoverable state). A divergence also
//! ends when the leader keeps committing without us for a grace period, or has outvoted a server: S13 (stale logs).
//!
//! Commands are compared as well as index and term, because diverged logs may have reused a term.
//! To make the leader resend earlier entries, we send a reset reply. A reset only rewinds the
//! leader's next index and acknowledges nothing, so S7 (voter eligibility) permits it.

use pysyncobj::ids::{Entry, EntryId, LogIndex, Term};

use super::follower::{Divergence, LocalLog, is_same};
use crate::reactor::Instant;
use crate::util::limits;

/// Progress of the comparison with one leader's log, on one connection and in one term. A leader
/// never rewrites its log during its term, so each entry is compared only once.
#[derive(Debug, Clone, Copy, Default)]
pub struct Reconciliation {
    term: Term,
    /// The highest index at which the leader's log is verified to match ours.
    upto: Option<LogIndex>,
    asked: bool,
}

/// The term of one leader, the time at which we first saw it lead, and its commit index at that time.
/// This outlasts the connection, because a leader closes one on which it gets no replies.
#[derive(Debug, Clone, Copy, Default)]
pub struct GracePeriod(Option<(Term, Instant, LogIndex)>);

impl GracePeriod {
    /// Returns `true` if the group has continued without our log: we first saw the leader of `term`
    /// at least `DIVERGED_GRACE_PERIOD` ago, and its `commit` index has advanced since then and is
    /// beyond our last entry. We acknowledge nothing to this leader, so a quorum without us has its
    /// entries, and so will every later leader.
    pub fn supersedes_our_log(
        &mut self,
        log: &impl LocalLog,
        term: Term,
        commit: LogIndex,
        now: Instant,
    ) -> bool {
        self.0.take_if(|it| it.0 != term);
        let (_, since, before) = *self.0.get_or_insert((term, now, commit));
        let is_long = now.saturating_duration_since(since) >= limits::DIVERGED_GRACE_PERIOD;
        is_long && commit > before.max(log.last().index)
    }
}

/// Returns `true` if the leader of `term` has committed `prev`, an entry of its own term, and our log ends in an
/// earlier term. If terms are never reused, no later leader can then have our conflicting entries.
pub fn is_outvoted(log: &impl LocalLog, term: Term, prev: EntryId, commit: LogIndex) -> bool {
    prev.term == term && prev.index <= commit && log.last().term.term < term
}

/// The result of comparing a leader's message with our committed entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finding {
    /// The leader has proved that it has all our committed entries.
    Agrees,
    /// The leader has a different entry at an index that we have committed.
    Contradicts(Divergence),
    /// The leader's log is long enough to contain all our committed entries. Ask it to resend from
    /// the given index, so that they can be compared.
    Ask(LogIndex),
    /// Inconclusive: the leader lacks some of our committed entries, or has not sent them yet.
    Nothing,
}

impl Reconciliation {
    /// Forgets which entries matched the leader's log if the leader's term has changed.
    fn begin(&mut self, term: Term) {
        if self.term != term {
            *self = Self {
                term,
                ..Self::default()
            };
        }
    }

    /// Compares an append or heartbeat from the leader of `term` with our committed entries,
    /// starting at index `from`.
    pub fn observe(
        &mut self,
        log: &impl LocalLog,
        from: LogIndex,
        term: Term,
        prev: Option<EntryId>,
        entries: &[Entry],
    ) -> Finding {
        self.begin(term);
        let next = self.upto.map_or(from, LogIndex::next).max(from);
        if entries.first().is_some_and(|entry| entry.id.index <= next)
            && let Some(divergence) = self.compare(log, entries)
        {
            return Finding::Contradicts(divergence);
        }
        let commit = log.commit();
        if self.upto >= Some(commit) {
            return Finding::Agrees;
        }
        let last = entries.last().map(|entry| entry.id).or(prev);
        if last.is_some_and(|last| last.index >= commit) && !self.asked {
            self.asked = true;
            return Finding::Ask(from);
        }
        Finding::Nothing
    }

    /// Compares the last two entries of a leader's snapshot with our committed entries. One would
    /// not suffice, because two leaders that reuse a term write identical NO_OPs. The leader sends
    /// the entries after the snapshot without a request.
    pub fn observe_snapshot(
        &mut self,
        log: &impl LocalLog,
        term: Term,
        entries: [&Entry; 2],
    ) -> Finding {
        let [prev, last] = entries;
        if last.id.index > log.commit() {
            return Finding::Nothing;
        }
        self.observe(log, prev.id.index, term, None, &entries.map(Clone::clone))
    }

    /// Compares `entries` with our retained, committed entries, and returns the first mismatch.
    fn compare(&mut self, log: &impl LocalLog, entries: &[Entry]) -> Option<Divergence> {
        let commit = log.commit();
        for entry in entries.iter().filter(|entry| entry.id.index <= commit) {
            let index = entry.id.index;
            let Some(ours) = log.term_at(index) else {
                continue;
            };
            if !is_same(log, ours, entry) {
                let ours = EntryId {
                    index,
                    term: ours.term,
                };
                let theirs = entry.id;
                return Some(Divergence { ours, theirs });
            }
            self.upto = self.upto.max(Some(index));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::raft::epoch::{EpochId, EpochTerm};

    /// A mock log that starts at index 2. All entries but the last are committed.
    struct Log(Vec<Entry>);

    impl LocalLog for Log {
        fn first(&self) -> LogIndex {
            LogIndex::FIRST
        }

        fn last(&self) -> EpochId {
            let id = self.0.last().unwrap().id;
            EpochId {
                index: id.index,
                term: self.term_at(id.index).unwrap(),
            }
        }

        fn term_at(&self, index: LogIndex) -> Option<EpochTerm> {
            let found = self.0.iter().find(|entry| entry.id.index == index);
            found.map(|entry| EpochTerm {
                epoch: 0,
                term: entry.id.term,
            })
        }

        fn command_at(&self, index: LogIndex) -> Option<&[u8]> {
            let found = self.0.iter().find(|entry| entry.id.index == index);
            found.map(|entry| &*entry.command)
        }

        fn commit(&self) -> LogIndex {
            self.last().index.prev().unwrap()
        }
    }

    fn entry(index: u64, term: u64, command: &[u8]) -> Entry {
        Entry {
            id: EntryId {
                index: LogIndex::new(index).unwrap(),
                term: Term::new(term).unwrap(),
            },
            command: command.into(),
        }
    }

    fn at(index: u64) -> LogIndex {
        LogIndex::new(index).unwrap()
    }

    /// Returns a log with entries 2 to 6 in term 3 and commit index 5, and a copy of its entries.
    fn ours() -> (Log, Vec<Entry>) {
        let entries: Vec<_> = (2..=6).map(|i| entry(i, 3, &i.to_le_bytes())).collect();
        (Log(entries.clone()), entries)
    }

    const TERM: Term = Term::ZERO;

    #[test]
    fn leader_proves_it_has_our_committed_entries_by_resending_them_after_one_request() {
        let (log, entries) = ours();
        let mut seen = Reconciliation::default();
        let heartbeat = entry(9, 8, b"").id;
        let mut observe = |prev, entries: &[Entry]| seen.observe(&log, at(3), TERM, prev, entries);
        assert_eq!(observe(Some(heartbeat), &[]), Finding::Ask(at(3)));
        assert_eq!(observe(Some(heartbeat), &[]), Finding::Nothing);
        assert_eq!(
            observe(Some(entries[0].id), &entries[1..3]),
            Finding::Nothing
        );
        // An append that skips an entry cannot prove that the logs match until that entry arrives.
        let beyond = [entries[4].clone(), entry(7, 8, b"x")];
        assert_eq!(observe(Some(entries[3].id), &beyond), Finding::Nothing);
        assert_eq!(
            observe(Some(entries[2].id), &entries[3..4]),
            Finding::Agrees
        );
    }

    #[test]
    fn same_index_and_term_with_a_different_command_is_a_divergence() {
        let (log, entries) = ours();
        let mut seen = Reconciliation::default();
        // A heartbeat with the index and term of our last committed entry does not prove that the
        // leader has the same command there.
        let same = Some(entries[3].id);
        assert_eq!(
            seen.observe(&log, at(3), TERM, same, &[]),
            Finding::Ask(at(3))
        );
        let other = [entries[1].clone(), entry(4, 3, b"another")];
        let named = Divergence {
            ours: entries[2].id,
            theirs: entries[2].id,
        };
        let found = seen.observe(&log, at(3), TERM, Some(entries[0].id), &other);
        assert_eq!(found, Finding::Contradicts(named));
    }

    #[test]
    fn leader_whose_log_ends_before_our_commit_index_gets_no_resend_request() {
        let (log, entries) = ours();
        let mut seen = Reconciliation::default();
        let short = Some(entry(4, 9, b"").id);
        assert_eq!(
            seen.observe(&log, at(3), TERM, short, &[]),
            Finding::Nothing
        );
        // Entries that matched one leader's log must be compared again in the next term.
        let of_one = seen.observe(&log, at(3), TERM, None, &entries[1..3]);
        assert_eq!(of_one, Finding::Nothing);
        let later = TERM.next();
        let found = seen.observe(&log, at(3), later, Some(entries[2].id), &entries[3..4]);
        assert_eq!(found, Finding::Ask(at(3)));
    }

    /// S13: our log, which ends at index 6, is stale once a quorum keeps committing beyond it.
    #[test]
    fn diverged_log_is_obsolete_once_a_leader_commits_past_its_end_and_a_grace_period_ends() {
        let ((log, _), start) = (ours(), Instant::now());
        let long = limits::DIVERGED_GRACE_PERIOD;
        for (before, commit, after, goes_on) in [
            (5, 7, long, true),
            (5, 7, long / 2, false),
            // Our log is not obsolete while the leader's commit index is within it.
            (5, 6, long, false),
            // The commit index has not advanced, so the leader may have lost its quorum.
            (7, 7, long, false),
        ] {
            let mut seen = GracePeriod::default();
            assert!(!seen.supersedes_our_log(&log, TERM, at(before), start));
            let found = seen.supersedes_our_log(&log, TERM, at(commit), start + after);
            assert_eq!(found, goes_on, "{before} {commit} {after:?}");
            let later = seen.supersedes_our_log(&log, TERM.next(), at(9), start + after);
            assert!(!later, "the grace period restarts in each term");
        }
    }

    #[test]
    fn leaders_snapshot_matches_our_committed_log_only_if_its_last_two_entries_do() {
        let (log, entries) = ours();
        let mut seen = Reconciliation::default();
        let within = [&entries[1], &entries[2]];
        assert_eq!(seen.observe_snapshot(&log, TERM, within), Finding::Nothing);
        let behind = Some(entries[2].id);
        assert_eq!(
            seen.observe(&log, at(2), TERM, behind, &entries[3..4]),
            Finding::Agrees
        );
        // A snapshot that ends beyond our log cannot show that the leader has our entries.
        let mut seen = Reconciliation::default();
        let (prev, last) = (entry(8, 3, b"x"), entry(9, 3, b"y"));
        let beyond = seen.observe_snapshot(&log, TERM, [&prev, &last]);
        assert_eq!(beyond, Finding::Nothing);
        let (prev, last) = (entry(4, 3, b"x"), entry(5, 3, b"y"));
        let other = seen.observe_snapshot(&log, TERM, [&prev, &last]);
        assert_matches!(other, Finding::Contradicts(_), "{other:?}");
    }
}
