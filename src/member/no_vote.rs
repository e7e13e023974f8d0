//! Why our vote does not count, if it does not, and what to do: gathers the evidence for
//! [`crate::reason`], and logs the result.

use std::rc::Rc;

use super::Member;
use crate::address::Address;
use crate::bugs::{Bug, planted};
use crate::disk::Standing;
use crate::election::quota::StoreFill;
use crate::election::slow_disk::DiskSpeed;
use crate::ids::Term;
use crate::limits;
use crate::reactor::{Instant, Timer};
use crate::reason::{Evidence, Reason, Remedy, RemedyContext, VoteRefusal};

impl Member {
    /// What speaks against our vote.
    pub(super) fn evidence(&self) -> Evidence {
        let standing = self.standing();
        Evidence::new(|reason| match reason {
            Reason::AddressTaken => self.twin().is_found(),
            Reason::DiskUnusable => self.machinery.disk_error.borrow().is_some(),
            Reason::DiskHangs => self.disk_speed() == DiskSpeed::Hangs,
            Reason::Diverged => self.has_diverged(),
            Reason::OtherGroup => self.is_of_other_group(),
            Reason::Orphaned => standing == Standing::Orphaned,
            Reason::StoreFull => self.store_fill() == StoreFill::BeyondQuota,
            Reason::NeverVotes | Reason::SharedZone => {
                self.servers.placement.borrow().withheld == Some(reason)
            }
            Reason::NotWanted => self.withdrawn_beside().is_some(),
            Reason::NoMember => !self.is_member(&self.me),
            Reason::Recovering => standing == Standing::Recovering || planted(Bug::NeverAVoter),
            Reason::Restarting => self.machinery.engine.borrow().is_none(),
        })
    }

    /// Why we neither vote nor start elections, as it is shown; none if we may.
    pub fn reason(&self) -> Option<Reason> {
        let omitted = self.is_omitted().then_some(Reason::NoMember);
        self.evidence().first().into_iter().chain(omitted).min()
    }

    /// Whether the others say that we are no member, while nobody leads us: a group tells nobody
    /// that it was removed (H16). It is only shown, because a stale leader would say so too.
    fn is_omitted(&self) -> bool {
        let (peers, now) = (self.elector.peers.borrow(), Instant::now());
        let mut others = self.others().into_iter();
        self.known_leader().is_none() && others.any(|other| peers.just_omitted_us(&other, now))
    }

    /// The reason in words that follow "it".
    pub(super) fn reason_in_words(&self, reason: Reason) -> String {
        match self.detail(reason) {
            Some(detail) => format!("{}: {detail}", reason.words()),
            None => reason.words().into(),
        }
    }

    /// What the reason is about, where that is known.
    fn detail(&self, reason: Reason) -> Option<String> {
        match reason {
            Reason::DiskUnusable => {
                let error = self.machinery.disk_error.borrow();
                error.as_deref().map(ToString::to_string)
            }
            Reason::AddressTaken => Some(self.me.to_string()),
            Reason::DiskHangs => self.slow_write(),
            Reason::NoMember => {
                let joining = self.elector.joining.borrow();
                joining.obstacle().map(ToString::to_string)
            }
            Reason::NotWanted => {
                let data = self.withdrawn_beside()?;
                Some(format!("{data} data nodes"))
            }
            Reason::Recovering => Some(self.elector.eligibility.borrow().awaits().to_string()),
            _ => None,
        }
    }

    /// What ends it.
    pub(super) fn remedy(&self, reason: Reason) -> Remedy {
        let joining = self.elector.joining.borrow();
        if let (Reason::NoMember, Some(obstacle)) = (reason, joining.obstacle()) {
            return obstacle.remedy(&self.config.commands);
        }
        self.with_remedy_context(None, |context| reason.remedy(context))
    }

    /// Calls `tell` with what a remedy needs to know of this witness. The member that an operator
    /// is to ask is another than `about`.
    pub(super) fn with_remedy_context<T>(
        &self,
        about: Option<&Address>,
        tell: impl FnOnce(&RemedyContext<'_>) -> T,
    ) -> T {
        let replica = self.replica.borrow();
        let other = replica.others().find(|&member| Some(member) != about);
        tell(&RemedyContext {
            commands: &self.config.commands,
            member: other.map(Address::as_str),
        })
    }

    /// Logs why a candidate gets no vote, unless that was the answer last time.
    pub(super) fn report_refusal(&self, peer: &Address, term: Term, refusal: VoteRefusal) {
        let news = self.elector.peers.borrow_mut().refuse(peer, refusal);
        if news {
            log::info!(
                "{}: no vote for {peer} in term {term}: {refusal}",
                self.name
            );
        }
    }

    /// Logs why we do not vote, and what to do.
    pub(super) fn report_no_vote(&self) {
        let Some(reason) = self.reason() else { return };
        log::log!(
            reason.level().into(),
            "{}: no vote ({}): this witness {}. {}",
            self.name,
            reason.name(),
            self.reason_in_words(reason),
            self.remedy(reason)
        );
    }

    /// Logs it again now and then, as long as it lasts.
    pub(super) async fn repeat_no_vote(self: Rc<Self>) {
        Timer::after(limits::NO_VOTE_PATIENCE).await;
        loop {
            self.report_no_vote();
            Timer::after(limits::NO_VOTE_REMINDER).await;
        }
    }
}
