//! Why our vote does not count, if it does not, and what to do: gathers the evidence for
//! [`crate::reason`], and logs the result.

use std::rc::Rc;
use std::time::Duration;

use super::Member;
use crate::address::Address;
use crate::bugs::{Bug, planted};
use crate::disk::Standing;
use crate::election::presence::{Presence, Sighting};
use crate::election::quota::StoreFill;
use crate::election::slow_disk::DiskSpeed;
use crate::ids::Term;
use crate::limits;
use crate::reactor::{Instant, Timer};
use crate::reason::{Evidence, Reason, Remedy, RemedyContext, VoteRefusal};

/// How long after the start all members that run have been reached.
const SETTLING_TIME: Duration = Duration::from_secs(5);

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
        let is_ours = self.own_addresses().is_empty() && !self.twin().may_be_there();
        let is_settled = is_ours && self.started.elapsed() >= SETTLING_TIME;
        let others = self.others();
        let (member, are_all_there, lacks_one) = self.with_presence(&others, |presence| {
            let member = presence
                .there()
                .chain(&others)
                .find(|&it| Some(it) != about);
            (
                member.cloned(),
                presence.are_all_there(),
                presence.absent().next().is_some(),
            )
        });
        tell(&RemedyContext {
            commands: &self.config.commands,
            member: member.as_ref().map(Address::as_str),
            are_all_there,
            may_adopt: is_settled && lacks_one,
        })
    }

    /// Calls `tell` with what is known of these members.
    pub(super) fn with_presence<T>(
        &self,
        others: &[Address],
        tell: impl FnOnce(&Presence<'_>) -> T,
    ) -> T {
        let (leader, peers) = (self.known_leader(), self.elector.peers.borrow());
        let sighting = |address| Sighting {
            address,
            is_there: self.is_there(address, leader.as_ref()),
            misses: peers
                .recent_status(address, Instant::now())
                .map(|it| &*it.misses),
        };
        tell(&Presence(others.iter().map(sighting).collect()))
    }

    /// The members at whose address this witness itself answers.
    pub(super) fn own_addresses(&self) -> Vec<Address> {
        let (mut others, peers) = (self.others(), self.elector.peers.borrow());
        others.retain(|peer| peers.is_answered_by(peer, &self.me));
        others
    }

    /// Whether nothing keeps this reason from ending by itself within seconds.
    pub(super) fn passes_soon(&self, reason: Reason) -> bool {
        let is_new = self.started.elapsed() < SETTLING_TIME;
        let are_all_there = || self.with_presence(&self.others(), |it| it.are_all_there());
        match reason {
            Reason::Restarting => true,
            Reason::Recovering => is_new || are_all_there(),
            Reason::NoMember => is_new && self.elector.joining.borrow().obstacle().is_none(),
            _ => false,
        }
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
