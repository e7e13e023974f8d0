//! Follows a leader below the term that the disk gave back, once that is proved safe
//! (`election::taking_back`).

use super::event::Series;
use super::{Member, RebuildReason};
use crate::address::Address;
use crate::election::taking_back::TakingBack;
use crate::ids::Term;

impl Member {
    /// The leader of this term is ignored. Has the proof looked for that it may be followed, if only a
    /// promise may be in the way.
    pub(super) fn consider_taking_back(&mut self, leader: &Address, term: Term) {
        if self.replica.borrow().may_go_back_to(term) && self.taking_back.begin(self.now) {
            self.start(Series::TakeBack(leader.clone()));
        }
    }

    /// That has ended. `proven`: the term in which the leader has committed without us.
    pub(crate) fn on_taking_back(&mut self, leader: Address, proven: Option<Term>) {
        if let Some(term) = proven {
            self.report(RebuildReason::PromiseVoid { leader, term });
        }
        self.taking_back = TakingBack::Ended(self.now);
    }

    /// Goes back to that term, while no engine runs. Whether it did: the last one may have taken a vote
    /// meanwhile.
    pub(crate) fn go_back_to(&mut self, leader: &Address, term: Term) -> bool {
        let has_gone_back = self.replica.borrow_mut().go_back_to(term);
        match has_gone_back {
            true => log::info!(
                "{}: {leader} has committed without this witness, which takes back the votes that it had promised; term {term}",
                self.name
            ),
            false => self.report(RebuildReason::Stopped("its vote has changed".into())),
        }
        has_gone_back
    }
}
