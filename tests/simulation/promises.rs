//! The state of each witness that must survive a kill or a power cut: its term, its vote, its
//! acknowledged entries and its divergence. It is read from memory just before the process exits,
//! and compared with the state that the next process loads.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;

use pg_witness::disk::{SimulatedDisk, VoterStatus};
use pg_witness::driver::Driver;
use pg_witness::raft::epoch::EpochTerm;

use crate::registry::{Held, held_by};

/// The required state of each witness, by host.
#[derive(Default)]
pub struct Promises(RefCell<BTreeMap<IpAddr, Promise>>);

#[derive(Debug, Clone, Default)]
struct Promise {
    /// Whether the witness has been a voter since it last lost state.
    voter: bool,
    /// The durable term.
    term: EpochTerm,
    /// The durable vote in that term.
    voted_for: String,
    /// Whether a divergence is durably recorded.
    diverged: bool,
    /// The index and term of the last acknowledged entry.
    acknowledged: Option<(i64, i64)>,
}

impl Promises {
    /// Records the state of a witness. `disk` is `None` if the member has stopped.
    pub fn sees(&self, host: IpAddr, member: &Driver, disk: Option<&SimulatedDisk>) {
        let mut promises = self.0.borrow_mut();
        let promise = promises.entry(host).or_default();
        let replica = member.local_state_for_tests();
        let replica = replica.borrow();
        promise.voter |= replica.voter_status == VoterStatus::Voter;
        promise.term = replica.vote.term;
        promise.voted_for = replica.vote.node.to_string();
        // A power cut may undo a write that is not yet durable.
        let taken =
            replica.disk.failure().is_none() && disk.is_some_and(|disk| !disk.has_unsynced());
        promise.diverged = replica.diverged.is_some() && (promise.diverged || taken);
        // A later leader may have truncated the entry.
        let acknowledged = promise.acknowledged;
        promise.acknowledged =
            acknowledged.filter(|(index, term)| held_by(member, *index) == Held::Term(*term));
    }

    /// Drops the requirements for a witness that may have lost its state.
    pub fn forgets(&self, host: IpAddr) {
        self.0.borrow_mut().remove(&host);
    }

    /// Records the acknowledgement of a stored entry. Returns the violation, if any.
    pub fn acknowledges(&self, host: IpAddr, entry: (i64, i64), member: &Driver) -> Option<String> {
        let mut promises = self.0.borrow_mut();
        let promise = promises.entry(host).or_default();
        promise.voter |= member.local_state_for_tests().borrow().voter_status == VoterStatus::Voter;
        let (index, term) = entry;
        if held_by(member, index) == Held::Term(term) {
            promise.acknowledged = Some(entry);
        }
        (!promise.voter)
            .then(|| format!("S7: the witness {host} acknowledged entry {index} without a vote"))
    }

    /// Checks the state that a new process has loaded. Returns a violation if required state is
    /// missing and the witness has not detected the loss (S7).
    pub fn opened(&self, host: IpAddr, member: &Driver) -> Option<String> {
        let promises = self.0.borrow();
        let promise = promises.get(&host)?;
        let replica = member.local_state_for_tests();
        let replica = replica.borrow();
        if replica.voter_status == VoterStatus::Recovering {
            return None;
        }
        let (term, voted_for) = (replica.vote.term, replica.vote.node.to_string());
        // Following a leader is not a vote, and need not have reached the disk.
        let is_other = voted_for != promise.voted_for && !replica.vote.committed;
        if term < promise.term || term == promise.term && is_other {
            return Some(format!(
                "S1: {host} had voted for {} in term {:?}, and finds a vote for {voted_for} in \
                 {term:?}",
                promise.voted_for, promise.term
            ));
        }
        if promise.diverged && replica.diverged.is_none() {
            return Some(format!("S2: {host} has forgotten that it has diverged"));
        }
        let (index, term) = promise.acknowledged?;
        let held = held_by(member, index);
        let kept = held == Held::Term(term) || held == Held::Unknown;
        (!kept).then(|| {
            let end = replica.log.last();
            format!(
                "S1: {host} had acknowledged entry {index} of term {term}, and finds {held:?}; \
                 its log ends with {end:?}"
            )
        })
    }
}
