//! Handles the commands that peers and this member propose.
//!
//! The leader validates each command and queues it for the engine (openraft), which appends the
//! queue as one batch. A follower forwards the command to the leader or rejects it.

use std::mem;
use std::rc::Rc;
use std::sync::Arc;

use futures_channel::oneshot;
use pysyncobj::address::Address;
use pysyncobj::message::{ApplyError, ApplyOutcome, Message};

use super::leadership::Proposal;
use crate::member::Member;
use crate::member::event::Receipt;
use crate::member::state::Forwarded;
use crate::raft::proposal::Responder;
use crate::raft::proposals::{Admitted, Route, route};
use crate::raft::types::Payload;
use crate::transport::connection::Connection;
use crate::util::bugs::{Bug, planted};

fn refuse(responder: Option<Responder>, error: ApplyError) {
    if let Some(responder) = responder {
        responder.answer(ApplyOutcome::Refused(error));
    }
}

impl Member {
    /// Handles `apply_command` from a member or a read-only client (spec 3.7).
    pub(in crate::member) fn on_apply_command(
        &mut self,
        member: Option<&Address>,
        connection: &Rc<Connection>,
        command: Arc<[u8]>,
        request_id: Option<i64>,
    ) {
        let leads = self.leads()
            && !member.is_some_and(|member| {
                self.is_behind(member) && !planted(Bug::OutdatedLeaderAccepts)
            });
        let accepted = leads.then(|| self.accepts_proposals());
        if let Some(member) = member.filter(|_| leads) {
            self.note_primary(member, &command);
            self.note_forwarder(member);
        }
        // H3: send the command's result only on the connection that requested it. On a new
        // connection it could arrive after the command's log entry, which stops the Raft thread of
        // an older PySyncObj peer.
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
            Route::ProposeLater => self.defer(command, responder),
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

    /// Returns the connection to the leader, which stays known for a moment after it disconnects.
    pub(super) fn leader_connection(&self) -> Option<&Rc<Connection>> {
        self.connection(&self.known_leader()?)
    }

    /// Proposes a local command, or forwards it to the leader if we are a follower. Returns a
    /// receiver for the outcome, or `None` if no leader is known and connected.
    pub(crate) fn submit(&mut self, command: Arc<[u8]>) -> Option<oneshot::Receiver<ApplyOutcome>> {
        let (sender, receiver) = oneshot::channel();
        if self.leads() {
            let responder = Some(Responder::new(move |outcome| {
                let _ = sender.send(outcome);
            }));
            if self.accepts_proposals() {
                self.propose(command, responder)
            } else {
                self.defer(command, responder)
            }
            return Some(receiver);
        }
        let connection = self.leader_connection()?.clone();
        let Forwarded { requests, last_id } = &mut self.forwarded;
        *last_id = last_id.wrapping_add(1);
        requests.retain(|_, waiting| !waiting.is_canceled());
        requests.insert(*last_id, sender);
        let request_id = Some(*last_id);
        self.lift_low_water();
        connection.send(&Message::ApplyCommand {
            command,
            request_id,
        });
        Some(receiver)
    }

    /// Returns `true` if we are the leader and the first entry of our term is committed.
    fn accepts_proposals(&self) -> bool {
        self.leadership
            .as_ref()
            .is_some_and(|it| it.proposals.are_accepted(self.commit()))
    }

    /// Queues a command until the first entry of our term as leader is committed. If we step down
    /// first, dropping `responder` reports a rejection to the proposer.
    fn defer(&mut self, command: Arc<[u8]>, responder: Option<Responder>) {
        let Some(leadership) = &mut self.leadership else {
            return;
        };
        match leadership.proposals.wait(command.len()) {
            Ok(()) => leadership.deferred.push((command, responder)),
            Err(error) => refuse(responder, error),
        }
    }

    /// Proposes the commands that were waiting for the first entry of our term to be committed, if
    /// it now is.
    pub(in crate::member) fn propose_deferred(&mut self) {
        let is_due = self.accepts_proposals();
        let Some(leadership) = self.leadership.as_mut().filter(|_| is_due) else {
            return;
        };
        let deferred = mem::take(&mut leadership.deferred);
        for (command, _) in &deferred {
            leadership.proposals.end_wait(command.len());
        }
        for (command, responder) in deferred {
            self.propose(command, responder);
        }
    }

    /// Proposes a command as leader, or reports its rejection to `responder`.
    fn propose(&mut self, command: Arc<[u8]>, responder: Option<Responder>) {
        match self.admit(command) {
            Ok(proposal) => proposal.payload.responder = responder,
            Err(error) => refuse(responder, error),
        }
    }

    /// Validates a command and queues it for the engine. Fails if we are not the leader, the queue
    /// is full, or validation rejects the command.
    pub(crate) fn admit(&mut self, command: Arc<[u8]>) -> Result<&mut Proposal, ApplyError> {
        let leadership = self.leadership.as_mut().ok_or(ApplyError::NotLeader)?;
        let proposals = &mut leadership.proposals;
        proposals.wait(command.len())?;
        let mut local = self.local.borrow_mut();
        let admitted = proposals.admit(local.held(), &self.me, &command);
        if let Some(call) = proposals.take_call() {
            local.keep_decoded(&command, call);
        }
        let Admitted { index, members } =
            admitted.inspect_err(|_| proposals.end_wait(command.len()))?;
        local.notify();
        Ok(leadership.proposed.push_mut(Proposal {
            payload: Payload {
                command,
                members,
                responder: None,
            },
            receipt: Receipt {
                term: leadership.term,
                index,
                expires: None,
            },
        }))
    }

    /// Returns the number of proposals that are queued for the engine.
    pub(crate) fn proposed(&self) -> usize {
        self.leadership.as_ref().map_or(0, |it| it.proposed.len())
    }

    /// Returns `true` if queued proposals should be passed to the engine now.
    ///
    /// While entries are in flight to every connected follower, no more can be sent. New proposals
    /// therefore wait for the first reply, and are then batched into one disk write and one message
    /// per follower.
    pub(crate) fn may_append(&self) -> bool {
        self.leadership
            .as_ref()
            .is_some_and(|l| !l.proposed.is_empty() && !l.leader.is_busy())
            && self.transfer_in_progress().is_none()
    }

    /// Removes and returns the queued proposals, in the order in which the engine must append them.
    pub(crate) fn take_proposed(&mut self) -> Vec<Proposal> {
        let Some(leadership) = &mut self.leadership else {
            return Vec::new();
        };
        for proposal in &leadership.proposed {
            leadership
                .proposals
                .end_wait(proposal.payload.command.len());
        }
        mem::take(&mut leadership.proposed)
    }

    /// Records whether openraft appended or rejected a proposal, unless we are no longer the leader
    /// of the term in which it was proposed.
    pub(in crate::member) fn settle(&mut self, receipt: Receipt, is_appended: bool) {
        if let Some(leadership) = self
            .leadership
            .as_mut()
            .filter(|it| it.term == receipt.term)
        {
            leadership.proposals.settle(receipt.index, is_appended);
            if let Some(write) = receipt.expires {
                leadership.expiry.answered(write, is_appended);
            }
        }
    }
}
