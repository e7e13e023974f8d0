//! The answers to what a leader sends: in order, each once what it acknowledges is durable, and
//! as a success only if we may acknowledge anything.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use super::peer_link::{DurableAnswer, PendingAnswer};
use super::{Member, RebuildReason};
use crate::address::Address;
use crate::election::following;
use crate::limits;
use crate::links::connection::Connection;
use crate::reactor::{self, Instant};
use crate::wire::message::{Message, NextNodeIdx};

impl Member {
    /// Answers an append: at once if it is durable (no `done`) and no earlier answer waits for the
    /// disk, else in order.
    pub(super) fn answer(
        self: &Rc<Self>,
        peer: &Address,
        connection: &Rc<Connection>,
        answer: NextNodeIdx,
        done: Option<DurableAnswer>,
    ) {
        let queue = {
            let links = self.sockets.links.borrow();
            // Another connection must not get the answer (S4).
            let Some(link) = links.get(peer).filter(|link| link.is_live(connection)) else {
                return;
            };
            let (waiting, answers) = (&link.exchange.answers_waiting, &link.exchange.answers);
            let waits = done.is_some() || waiting.get() > 0;
            waits.then(|| (waiting.clone(), answers.clone()))
        };
        let Some((waiting, answers)) = queue else {
            connection.send(&Message::NextNodeIdx(self.permitted_answer(peer, answer)));
            return;
        };
        if answers.borrow().len() >= limits::ANSWERS_WAITING_MAX {
            // The disk has not kept up for long; the leader starts again.
            connection.close();
            return;
        }
        let done = done.unwrap_or_else(|| Box::pin(async { Ok(true) }));
        let pending = PendingAnswer { done, answer };
        answers.borrow_mut().push_back(pending);
        waiting.set(waiting.get().saturating_add(1));
        if waiting.get() == 1 {
            let (member, peer, connection) = (self.clone(), peer.clone(), connection.clone());
            let sent = member.answer_in_order(peer, connection, answers, waiting);
            reactor::spawn(sent).detach();
        }
    }

    /// Answers an append that is not taken because the disk takes nothing now, so that the link stays
    /// (S14). Behind answers that wait for the disk it gets none: those would only grow in number.
    pub(super) fn answer_without_disk(
        self: &Rc<Self>,
        peer: &Address,
        connection: &Rc<Connection>,
    ) {
        let waiting = self
            .sockets
            .links
            .borrow()
            .get(peer)
            .map(|link| link.exchange.answers_waiting.get());
        if waiting == Some(0) {
            self.answer(peer, connection, self.nothing_promised(), None);
        }
    }

    /// Whether what we hold may be acknowledged to this leader.
    pub(super) fn acknowledges(&self, leader: &Address) -> bool {
        let (ours, peers) = (self.evidence(), self.elector.peers.borrow());
        peers.is_acknowledged(leader, &ours)
    }

    /// The answer as we may give it. Notes that the leader's append was accepted.
    fn permitted_answer(&self, peer: &Address, answer: NextNodeIdx) -> NextNodeIdx {
        if answer.success {
            self.accepted.set(Instant::now());
        }
        following::permitted_answer(answer, self.acknowledges(peer))
    }

    /// Sends the answers of one connection in order, each when what it promises is durable. It ends
    /// with the last one, and gives back the memory: nearly all links are idle.
    async fn answer_in_order(
        self: Rc<Self>,
        peer: Address,
        connection: Rc<Connection>,
        answers: Rc<RefCell<VecDeque<PendingAnswer>>>,
        waiting: Rc<Cell<usize>>,
    ) {
        loop {
            let Some(PendingAnswer { mut done, answer }) = answers.borrow_mut().pop_front() else {
                answers.take();
                return;
            };
            let result = match futures_lite::future::poll_once(&mut done).await {
                Some(result) => result,
                None => {
                    let _hold = self.hold_timer();
                    done.await
                }
            };
            waiting.set(waiting.get().saturating_sub(1));
            match result {
                Ok(true) => {
                    self.note_durable(&peer);
                    connection.send(&Message::NextNodeIdx(self.permitted_answer(&peer, answer)));
                }
                Ok(false) => {
                    let count = self.counts.refused_appends.get().saturating_add(1);
                    self.counts.refused_appends.set(count);
                }
                // The link stays (S14): the next engine answers what comes later.
                Err(error) => self.report(RebuildReason::Stopped(error.to_string())),
            }
        }
    }
}
