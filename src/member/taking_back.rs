//! Follows a leader below the term that the disk gave back, once that is proved safe
//! (`election::taking_back`).

use std::rc::Rc;
use std::time::Duration;

use super::{Member, RebuildReason};
use crate::address::Address;
use crate::election::joining::has_committed;
use crate::election::taking_back::{PROOF_TIME, TakingBack, can_commit_without};
use crate::ids::Term;
use crate::links::utility_client::{ask_log_end, ask_status};
use crate::reactor::{self, Instant, Timer, within};

/// From one question for the leader's commit index to the next.
const COMMIT_PAUSE: Duration = Duration::from_millis(50);

impl Member {
    /// The leader of this term is ignored. Looks for the proof that it may be followed, if only a
    /// promise may be in the way.
    pub(super) fn consider_taking_back(self: &Rc<Self>, leader: &Address, term: Term) {
        let may = self.replica.borrow().may_go_back_to(term);
        if !(may && self.elector.taking_back.borrow_mut().begin(Instant::now())) {
            return;
        }
        let (member, leader) = (self.clone(), leader.clone());
        reactor::spawn(async move {
            let proof = within(PROOF_TIME, member.commit_without_us(&leader)).await;
            if let Some(term) = proof.flatten() {
                member.report(RebuildReason::PromiseVoid { leader, term });
            }
            let ended = TakingBack::Ended(Instant::now());
            member.elector.taking_back.replace(ended);
        })
        .detach();
    }

    /// Has the leader commit a new entry. The term in which it has done so.
    async fn commit_without_us(&self, leader: &Address) -> Option<Term> {
        let keys = self.keys.borrow().clone();
        let status = async || ask_status(leader, &keys, PROOF_TIME).await.ok();
        if !can_commit_without(&self.me, &status().await?) {
            return None;
        }
        let (term, end) = ask_log_end(leader, &keys, PROOF_TIME).await.ok()?;
        self.propose_noop(leader);
        while !has_committed(&status().await?, term, end.next())? {
            Timer::after(COMMIT_PAUSE).await;
        }
        Some(term)
    }

    /// Goes back to the term of a leader that has given the proof. openraft never lowers its vote,
    /// so another engine is started. Nothing was written since the state was read (E8).
    pub(super) async fn take_back(self: &Rc<Self>, leader: &Address, term: Term) {
        if !self.replica.borrow().may_go_back_to(term) {
            return;
        }
        self.stop_engine().await;
        // Unless the engine has taken a vote meanwhile.
        let has_gone_back = self.replica.borrow_mut().go_back_to(term);
        if !has_gone_back {
            return self.report(RebuildReason::Stopped("its vote has changed".into()));
        }
        log::info!(
            "{}: {leader} has committed without this witness, which takes back the votes that it had promised; term {term}",
            self.name
        );
        if let Err(error) = self.start_engine().await {
            self.report(RebuildReason::Stopped(error.to_string()));
        }
    }
}
