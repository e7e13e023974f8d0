//! Commands on their way into the log: those of other nodes, and our own.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_channel::oneshot;
use futures_lite::future;

use super::{Member, RebuildReason};
use crate::address::Address;
use crate::election::expiry;
use crate::ids::{EntryId, LogIndex};
use crate::links::connection::Connection;
use crate::raft::proposal::Responder;
use crate::raft::proposals::{Admitted, Proposals, Route, route};
use crate::raft::types::Payload;
use crate::reactor::{self, Instant, within};
use crate::wire::message::{ApplyError, ApplyOutcome, Message};

/// Why it is not known that a command was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExecuteError {
    /// The leader refuses it: it is not applied.
    Refused,
    /// It may be applied, or may still be.
    Unknown,
}

fn refuse(responder: Option<Responder>, error: ApplyError) {
    if let Some(responder) = responder {
        responder.answer(ApplyOutcome::Refused(error));
    }
}

impl Member {
    /// Whether a member has committed more than our log holds, as its `status` shows: then we do
    /// not lead it.
    pub(super) fn is_behind(&self, peer: &Address) -> bool {
        let end = self.replica.borrow().log.last().index;
        let peers = self.elector.peers.borrow();
        peers.has_committed_beyond(peer, end)
    }

    /// A member or a read-only client proposes a command (spec 3.7).
    pub(super) fn on_apply_command(
        self: &Rc<Self>,
        member: Option<&Address>,
        connection: &Rc<Connection>,
        command: Arc<[u8]>,
        request_id: Option<i64>,
    ) {
        let leads = self.leadership.borrow().is_some()
            && !member.is_some_and(|member| self.is_behind(member));
        let accepted = leads.then(|| self.accepts_proposals());
        if let Some(member) = member.filter(|_| leads) {
            self.note_primary(member, &command);
        }
        // Only ever on the connection that asked: on a later one it could come after the
        // entry (H3).
        let connection = Rc::downgrade(connection);
        let responder = request_id.map(|request_id| {
            Responder::new(move |outcome| {
                if let Some(connection) = connection.upgrade() {
                    connection.send(&Message::ApplyCommandResponse {
                        request_id,
                        outcome,
                    });
                }
            })
        });
        match route(accepted, responder.is_some(), self.known_leader()) {
            Route::Propose => self.propose(command, responder),
            Route::ProposeLater => self.propose_later(command, responder),
            Route::Refuse(error) => refuse(responder, error),
            Route::Forward(leader) => {
                if let Some(leader) = self.connection(&leader) {
                    leader.send(&Message::ApplyCommand {
                        command,
                        request_id: None,
                    });
                }
            }
            Route::Drop => {}
        }
    }

    /// Proposes once the engine accepts proposals. Not in the connection's own task, which must go
    /// on reading: this waits for answers that may come on it.
    fn propose_later(self: &Rc<Self>, command: Arc<[u8]>, responder: Option<Responder>) {
        let Some(proposals) = self.proposals() else {
            return; // Responder says that we do not lead.
        };
        let bytes = command.len();
        let waits = proposals.borrow_mut().wait(bytes);
        if let Err(error) = waits {
            refuse(responder, error);
            return;
        }
        let member = self.clone();
        reactor::spawn(async move {
            member.await_acceptance().await;
            proposals.borrow_mut().end_wait(bytes);
            member.propose(command, responder);
        })
        .detach();
    }

    fn proposals(&self) -> Option<Rc<RefCell<Proposals>>> {
        let leadership = self.leadership.borrow();
        leadership.as_ref().map(|l| l.proposals.clone())
    }

    /// Whether the engine accepts proposals, or we lead no more and each is refused.
    fn accepts_proposals(&self) -> bool {
        self.proposals().is_none_or(|proposals| {
            let commit = self.replica.borrow().log.commit();
            proposals.borrow().are_accepted(commit)
        })
    }

    /// Resolves when [`Self::accepts_proposals`] holds.
    async fn await_acceptance(&self) {
        self.until(|| self.accepts_proposals()).await;
    }

    /// Proposes to our own log, unless the command must be refused.
    pub(super) fn propose(&self, command: Arc<[u8]>, responder: Option<Responder>) {
        let Some(proposals) = self.proposals() else {
            return refuse(responder, ApplyError::NotLeader);
        };
        let admitted = self.admit(&mut proposals.borrow_mut(), &command);
        let Admitted { index, members } = match admitted {
            Ok(admitted) => admitted,
            Err(error) => return refuse(responder, error),
        };
        let responder = Responder::new(move |outcome| {
            let appended = matches!(outcome, ApplyOutcome::Appended(_));
            proposals.borrow_mut().settle(index, appended);
            if let Some(responder) = responder {
                responder.answer(outcome);
            }
        });
        let payload = Payload {
            command,
            members,
            responder: Some(responder),
        };
        if let Some(leadership) = self.leadership.borrow_mut().as_mut() {
            leadership.proposed.push(payload);
        }
        self.notify();
    }

    /// Lets a command wait for the engine, unless it must be refused.
    fn admit(
        &self,
        proposals: &mut Proposals,
        command: &Arc<[u8]>,
    ) -> Result<Admitted, ApplyError> {
        proposals.wait(command.len())?;
        let mut replica = self.replica.borrow_mut();
        let admitted = proposals.admit(replica.held(), &self.me, command);
        if let Some(call) = proposals.take_call() {
            replica.keep_decoded(command, call);
        }
        admitted.inspect_err(|_| proposals.end_wait(command.len()))
    }

    /// How many proposals wait for the engine.
    fn proposed(&self) -> usize {
        let leadership = self.leadership.borrow();
        leadership.as_ref().map_or(0, |l| l.proposed.len())
    }

    /// Whether the engine may have what was proposed. While entries are on their way to every
    /// follower, more could be sent to nobody. So what comes meanwhile waits for the first answer,
    /// and is then one write to our disk, and one message to each follower.
    pub(super) fn may_append(&self) -> bool {
        let leadership = self.leadership.borrow();
        let leadership = leadership.as_ref();
        leadership.is_some_and(|l| !l.proposed.is_empty() && !l.leader.is_busy())
    }

    /// Gives the engine what was proposed, with what has come already and is handled in the next
    /// turns: a connection handles one message in each. Only one task does this, or the order of
    /// admission would be lost.
    pub(super) async fn append_proposed(&self) {
        let mut count = 0;
        while count < self.proposed() {
            count = self.proposed();
            future::yield_now().await;
        }
        let Some(engine) = self.engine() else { return };
        let proposed = {
            let mut leadership = self.leadership.borrow_mut();
            let Some(leadership) = leadership.as_mut() else {
                return;
            };
            let proposed = std::mem::take(&mut leadership.proposed);
            let mut proposals = leadership.proposals.borrow_mut();
            for payload in &proposed {
                proposals.end_wait(payload.command.len());
            }
            proposed
        };
        for payload in proposed {
            if let Err(error) = engine.propose(payload).await {
                self.report(RebuildReason::Stopped(error.to_string()));
            }
        }
    }

    /// Proposes the expiry of the keys for which that is due (S8).
    pub(super) fn expire(&self, now: Instant) {
        let Some(expiry) = self.leadership.borrow().as_ref().map(|l| l.expiry.clone()) else {
            return;
        };
        let proposed: Vec<_> = {
            let replica = self.replica.borrow();
            let store = &replica.store;
            let writes = (expiry.borrow_mut()).on_due(store.due(now), replica.applied, now);
            let commands = writes.into_iter();
            commands
                .filter_map(|write| Some((write, store.expire_command(write)?)))
                .collect()
        };
        for (write, command) in proposed {
            let expiry = expiry.clone();
            let responder = Responder::new(move |outcome| {
                let accepted = matches!(outcome, ApplyOutcome::Appended(_));
                expiry.borrow_mut().answered(write, accepted);
            });
            self.propose(command, Some(responder));
        }
    }

    /// Has a PySyncObj leader expire the keys that it should have expired by now. It goes by its wall
    /// clock, which may be behind the writer's (H19). An expiry has no effect behind a refresh (S8).
    pub(super) fn expire_overdue(&self, now: Instant) {
        let commands: Vec<_> = {
            let store = &self.replica.borrow().store;
            let overdue = self
                .elector
                .overdue
                .borrow_mut()
                .take(store.overdue(expiry::OVERDUE_AFTER, now), now);
            overdue
                .into_iter()
                .filter_map(|write| store.expire_command(write))
                .collect()
        };
        // The usual case.
        if commands.is_empty() || !self.may_vote() {
            return;
        }
        let is_python = |leader: &Address| !self.elector.peers.borrow().may_be_pg_witness(leader);
        let leader = self.known_leader().filter(is_python);
        let Some((connection, leader)) = leader.and_then(|it| Some((self.connection(&it)?, it)))
        else {
            return;
        };
        if let Some(times) = self.counts.tallies.count_of_member("overdue") {
            log::warn!(
                "{}: {leader} lets keys outlive their ttl; asking it to expire them. Check the clocks of the data nodes{times}",
                self.name
            );
        }
        for command in commands {
            connection.send(&Message::ApplyCommand {
                command,
                request_id: None,
            });
        }
    }

    /// Proposes a command for an operator or a client, through the leader, this witness or
    /// another, and waits until it is applied here. Returns its index.
    pub(super) async fn execute(
        self: &Rc<Self>,
        command: Arc<[u8]>,
        limit: Duration,
    ) -> Result<LogIndex, ExecuteError> {
        let work = async {
            // H20: a request that comes during an election waits for it.
            self.until(|| self.known_leader().is_some()).await;
            match self.ask_leader(command).await {
                Some(ApplyOutcome::Appended(id)) if self.applied(id).await == Some(true) => {
                    Ok(id.index)
                }
                Some(ApplyOutcome::Refused(ApplyError::RequestDenied | ApplyError::QueueFull)) => {
                    Err(ExecuteError::Refused)
                }
                _ => Err(ExecuteError::Unknown),
            }
        };
        let executed = within(limit, work).await;
        executed.unwrap_or(Err(ExecuteError::Unknown))
    }

    async fn ask_leader(self: &Rc<Self>, command: Arc<[u8]>) -> Option<ApplyOutcome> {
        let (sender, receiver) = oneshot::channel();
        if self.leadership.borrow().is_some() {
            let responder = Responder::new(move |outcome| {
                let _ = sender.send(outcome);
            });
            self.await_acceptance().await;
            self.propose(command, Some(responder));
        } else {
            let leader = self.known_leader()?;
            let connection = self.connection(&leader)?;
            let request_id = self.forwarded.last_id.get().wrapping_add(1);
            self.forwarded.last_id.set(request_id);
            let mut requests = self.forwarded.requests.borrow_mut();
            requests.retain(|_, waiting| !waiting.is_canceled());
            requests.insert(request_id, sender);
            drop(requests);
            self.lift_low_water();
            connection.send(&Message::ApplyCommand {
                command,
                request_id: Some(request_id),
            });
        }
        receiver.await.ok()
    }

    async fn applied(&self, id: EntryId) -> Option<bool> {
        let applied = self.replica.borrow_mut().await_applied(id);
        applied.await.ok()
    }
}
