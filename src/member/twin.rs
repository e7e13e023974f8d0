//! Whether another machine has our address (`election::twin`): it is looked for before the first
//! member is dialled, and when a leader talks to somebody else in our name.

use std::collections::BTreeMap;
use std::mem;

use super::event::Series;
use super::{Member, RebuildReason};
use crate::address::Address;
use crate::disk::Standing;
use crate::election::twin::{self, Twin, TwinSearch};
use crate::limits;
use crate::wire::utility::StatusReply;

impl Member {
    /// What is known of that.
    pub(crate) fn twin(&self) -> Twin {
        self.twin
    }

    /// Searches again if this peer claims a connection to our address over which nothing comes here.
    pub(super) fn suspect_twin(&mut self, peer: &Address, status: &StatusReply) {
        let link = self.connection(peer);
        let is_unheard = match &link {
            Some(link) => link.received_nothing_for(self.now) >= limits::LEADER_SILENCE_MAX,
            // Where we dial, it may be the connection that we have just given up.
            None => !self.dials(peer),
        };
        if is_unheard && twin::claims(status, &self.me) && !self.twin.may_be_there() {
            link.inspect(|link| link.close());
            self.judge_twin(std::slice::from_ref(status), false);
        }
    }

    /// The members were asked about it, and these have answered.
    pub(crate) fn on_twin_search(&mut self, answers: BTreeMap<Address, StatusReply>) {
        let any_linked = answers.keys().any(|peer| self.is_connected(peer));
        let unlinked = answers
            .into_iter()
            .filter(|(peer, _)| !self.is_connected(peer));
        let unlinked: Vec<_> = unlinked.map(|(_, status)| status).collect();
        self.judge_twin(&unlinked, any_linked);
    }

    fn judge_twin(&mut self, unlinked: &[StatusReply], any_linked: bool) {
        let (was_found, end) = (self.twin.is_found(), self.last_entry().index);
        let search = TwinSearch {
            me: &self.me,
            end,
            unlinked,
            any_linked,
            connection_timeout: self.config.timing.connection_timeout,
        };
        self.twin.on_answers(&search, self.now);
        if self.twin.may_be_there() && !mem::replace(&mut self.watches_twin, true) {
            self.start(Series::WatchTwin);
        }
        match (was_found, self.twin.is_found()) {
            (false, true) => {
                self.report_no_vote();
                self.hang_up();
            }
            (true, false) => {
                log::info!("{}: no other machine uses {} any more", self.name, self.me)
            }
            _ => {}
        }
        let is_voter = self.standing() == Standing::Voter;
        if self.twin.is_found() && is_voter && twin::has_outrun_us(unlinked, &self.me, end) {
            self.set_standing(Standing::Recovering);
            self.report(RebuildReason::OutrunByTwin);
        }
    }

    /// Whether the members are to be asked once more.
    pub(crate) fn keeps_watching_twin(&mut self) -> bool {
        self.watches_twin = self.twin.may_be_there() && !self.machinery.stopping;
        self.watches_twin
    }
}
