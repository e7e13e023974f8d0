//! Looks for another machine with our address before the first member is dialled, and when a leader
//! talks to somebody else in our name (`election::twin`).

use std::rc::Rc;
use std::time::Duration;

use super::{Member, RebuildReason};
use crate::address::Address;
use crate::disk::Standing;
use crate::election::twin::{self, Twin, TwinSearch};
use crate::limits;
use crate::reactor::{self, Instant, Timer};
use crate::wire::utility::StatusReply;

/// From one round of questions to the next while there may be one.
pub(super) const ROUND_PAUSE: Duration = Duration::from_millis(500);

impl Member {
    pub(super) fn twin(&self) -> Twin {
        self.elector.twin.get()
    }

    /// Whether a member may be greeted now: our hello would cut a twin off.
    pub(super) async fn may_greet(self: &Rc<Self>) -> bool {
        if self.twin() == Twin::Unchecked {
            // Boxed: it is rare, and who dials lives as long as the member.
            Box::pin(self.search_twin()).await;
        }
        !self.twin().may_be_there()
    }

    /// Searches again if this peer claims a connection to our address over which nothing comes here.
    pub(super) fn suspect_twin(self: &Rc<Self>, peer: &Address, status: &StatusReply) {
        let link = self.connection(peer);
        let is_unheard = match &link {
            Some(link) => link.received_nothing_for() >= limits::LEADER_SILENCE_MAX,
            // Where we dial, it may be the connection that we have just given up.
            None => !self.dials(peer),
        };
        if is_unheard && twin::claims(status, &self.me) && !self.twin().may_be_there() {
            link.inspect(|link| link.close());
            self.judge_twin(std::slice::from_ref(status), false);
        }
    }

    /// Asks the members, until one answer is enough.
    async fn search_twin(self: &Rc<Self>) {
        let is_enough = |status: &StatusReply| twin::is_conclusive(status, &self.me);
        let answers = self.ask_until(self.others(), is_enough).await;
        let (linked, unlinked): (Vec<_>, Vec<_>) = answers
            .into_iter()
            .partition(|(peer, _)| self.connection(peer).is_some());
        let unlinked: Vec<_> = unlinked.into_iter().map(|(_, status)| status).collect();
        self.judge_twin(&unlinked, !linked.is_empty());
    }

    fn judge_twin(self: &Rc<Self>, unlinked: &[StatusReply], any_linked: bool) {
        let (me, end) = (&self.me, self.replica.borrow().log.last().index);
        let (before, mut twin) = (self.twin(), self.twin());
        let search = TwinSearch {
            me,
            end,
            unlinked,
            any_linked,
            connection_timeout: self.config.timing.connection_timeout,
        };
        twin.on_answers(&search, Instant::now());
        self.elector.twin.set(twin);
        if twin.may_be_there() && !self.sockets.watches_twin.replace(true) {
            reactor::spawn(Self::watch_twin(self.clone())).detach();
        }
        match (before.is_found(), twin.is_found()) {
            (false, true) => {
                self.report_no_vote();
                self.hang_up();
            }
            (true, false) => log::info!("{}: no other machine uses {me} any more", self.name),
            _ => {}
        }
        let is_voter = self.standing() == Standing::Voter;
        if twin.is_found() && is_voter && twin::has_outrun_us(unlinked, me, end) {
            self.set_standing(Standing::Recovering);
            self.report(RebuildReason::OutrunByTwin);
        }
    }

    async fn watch_twin(self: Rc<Self>) {
        while self.twin().may_be_there() && !self.machinery.stopping.get() {
            Timer::after(ROUND_PAUSE).await;
            Box::pin(self.search_twin()).await;
        }
        self.sockets.watches_twin.set(false);
    }
}
