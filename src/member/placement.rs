//! Has `election::placement` judge in which zones the members are, logs what an operator should
//! know of it, and stops leading if our vote is withheld.

use std::mem;
use std::rc::Rc;

use super::{Member, RebuildReason};
use crate::election::placement::{Advice, Voters, judge};

impl Member {
    /// Looks again if the store's servers may have changed.
    fn look_for_servers(&mut self) {
        if self.servers.list.look(&self.replica.borrow().store) {
            self.wakers.servers_changed.notify(usize::MAX);
        }
    }

    /// Judges again, logs what changed, and stops leading if it must not vote.
    pub(crate) fn consider_placement(&mut self) {
        self.look_for_servers();
        if self.config.etcd3.is_some() {
            // The member of a data node is in the zone of that node.
            return;
        }
        let servers = self.postgres_servers();
        let zones = servers.iter().map(|it| (&it.name, it.zone.as_ref()));
        self.servers.known_zones.notice(zones, self.now);
        let voters = Voters {
            others: self.replica.borrow().others().count(),
            are_we: self.is_member(&self.me),
        };
        let placement = judge(&self.config.placement, &self.servers.known_zones, voters);
        // The usual case.
        if placement == *self.servers.placement {
            return;
        }
        let before = mem::replace(&mut self.servers.placement, Rc::new(placement));
        let now = self.placement();
        let (told, advice) = self.with_remedy_context(None, |context| {
            (before.advice(context), now.advice(context))
        });
        for Advice { text, remedy } in advice.iter().filter(|advice| !told.contains(advice)) {
            log::warn!("{}: placement: {text}. {remedy}", self.name);
        }
        match (before.withheld, now.withheld) {
            (None, Some(_)) => self.report_no_vote(),
            (Some(_), None) => log::info!("{}: this witness may vote again", self.name),
            _ => {}
        }
        if now.withheld.is_some() && self.leads() {
            self.report(RebuildReason::VoteWithheld);
        }
    }
}
