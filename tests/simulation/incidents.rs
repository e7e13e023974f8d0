//! Records actions of PySyncObj nodes that can lose acknowledged writes regardless of the witness.
//! A loss is attributed to PySyncObj only after such an incident. Rule violations by a witness that
//! are detected on a node are recorded here too.

use std::cell::RefCell;
use std::fmt;
use std::time::Duration;

use pg_witness::reactor::simulated;

use crate::journal;
use crate::oracle::Violation;

/// An action of a PySyncObj node that can lose acknowledged writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Incident {
    /// H7: the node voted twice in a term, after a restart or the loss of its `.meta`.
    VotedTwice { term: u64 },
    /// H7: the node leads in a term below that of its last entry. A member that lacks the new
    /// commits then wins elections against those that have them.
    LeadsEarlierTerm { term: i64, last: i64 },
    /// H8: the node truncated an acknowledged entry that its PySyncObj leader stores. Only the
    /// leader has the entry until it is resent.
    CutWhatItsLeaderHolds { index: i64, term: i64 },
    /// H7: a PySyncObj leader, elected after a term reset, made the node truncate a committed
    /// entry.
    CutWhatWasCommitted { index: i64, term: i64 },
    /// H30: a snapshot of a PySyncObj leader moved its commit index over entries of
    /// its own that nobody else holds.
    CommittedByChunk { from: i64, to: i64 },
    /// H10: up to 0.3.11 a leader commits entries of earlier terms by counting.
    CommittedOtherTerm { index: i64, term: i64 },
    /// H9: the node counted a reply from an earlier term, and committed without a majority.
    CommittedWithoutMajority { index: i64, term: i64 },
    /// H14: the node lost files that it needs to rebuild its state.
    LostState,
    /// H14: the node exited while writing its dump, and restarted without the acknowledged entries
    /// that follow the dump.
    BeganWithDump { from: i64, to: i64 },
    /// All PySyncObj nodes were restored from older copies of their files.
    RolledBack,
    /// H7: the node was restored from a copy that precedes a term reset. Its last entry has a
    /// higher term than the newer commits, so it can win an election and overwrite them.
    WentBackToLaterTerm { term: u64, others: u64 },
    /// H19: the node leads with a skewed clock, which it uses to expire keys.
    LeadsWithWrongClock,
}

impl Incident {
    /// Returns `true` if the incident can lose data, and `false` if it only expires a key early.
    fn loses(&self) -> bool {
        *self != Self::LeadsWithWrongClock
    }
}

/// The incidents of one run.
#[derive(Default)]
pub struct Incidents {
    seen: RefCell<Vec<Seen>>,
    /// A rule violation by a witness against a PySyncObj node.
    violation: RefCell<Option<Violation>>,
}

#[derive(Debug, Clone)]
struct Seen {
    at: Duration,
    node: String,
    what: Incident,
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {:?}: {:?}", self.node, self.at, self.what)
    }
}

impl Incidents {
    /// Records an incident.
    pub fn add(&self, node: &str, what: Incident) {
        journal::write(&format!("PYSYNCOBJ {node}: {what:?}"));
        self.seen.borrow_mut().push(Seen {
            at: simulated::passed(),
            node: node.to_owned(),
            what,
        });
    }

    /// Records a violation by a witness.
    pub fn accuse(&self, what: String) {
        journal::write(&format!("VIOLATION {what}"));
        self.violation
            .borrow_mut()
            .get_or_insert(Violation::always(what));
    }

    /// Records a violation by a witness, unless an incident may already have lost data. A leader in
    /// an earlier term is no excuse, because witnesses must detect it (S13).
    pub fn blame(&self, what: String) {
        let seen = self.seen.borrow();
        let excused = |seen: &Seen| {
            seen.what.loses() && !matches!(seen.what, Incident::LeadsEarlierTerm { .. })
        };
        if seen.iter().any(excused) {
            journal::write(&format!("EXCUSED {what}"));
        } else {
            self.accuse(what);
        }
    }

    /// Returns the recorded violation, if any.
    pub fn violation(&self) -> Option<Violation> {
        self.violation.borrow_mut().take()
    }

    /// Clears the incidents once they can have no further effect.
    pub fn end(&self) {
        self.seen.borrow_mut().clear();
    }

    /// Returns `true` if this incident is recorded.
    pub fn has(&self, what: &Incident) -> bool {
        self.seen.borrow().iter().any(|seen| seen.what == *what)
    }

    /// Describes the recorded incidents that can lose data, if any.
    pub fn told(&self) -> Option<String> {
        let seen = self.seen.borrow();
        let losses = seen.iter().filter(|seen| seen.what.loses());
        let told: Vec<String> = losses.map(Seen::to_string).collect();
        (!told.is_empty()).then(|| told.join("; "))
    }
}
