//! The member's entry point, which dispatches each event and Raft message to its handler.
//!
//! Nothing is awaited between a message and its reply. A message that has to wait is stored with
//! its connection and resumed in a later step.

use std::mem;
use std::rc::Rc;

use pysyncobj::Value;
use pysyncobj::address::Address;
use pysyncobj::message::Message;

use super::event::{MemberEffect, MemberEvent};
use super::peers::peer_connection::Awaited;
use super::peers::terms::term_of;
use super::{Member, RebuildReason};
use crate::raft::leader::Peer;
use crate::reactor::Instant;
use crate::transport::connection::Connection;

impl Member {
    /// Handles an event that occurred at `now`. Returns the effects for the driver to execute; the
    /// vector is usually empty and then does not allocate.
    pub fn step(&mut self, now: Instant, event: MemberEvent<'_>) -> Vec<MemberEffect> {
        self.now = now;
        self.on_event(event);
        self.take_effects()
    }

    /// Sets the current time before a timer or background task calls the member directly. The
    /// caller must collect any resulting effects with `take_effects`.
    pub(crate) fn at(&mut self, now: Instant) -> &mut Self {
        self.now = now;
        self
    }

    pub(crate) fn take_effects(&mut self) -> Vec<MemberEffect> {
        mem::take(&mut self.effects)
    }

    fn on_event(&mut self, event: MemberEvent<'_>) {
        match event {
            MemberEvent::Up {
                peer,
                connection,
                is_proven,
            } => match peer {
                Peer::Member(peer) => self.connected(peer, connection, is_proven),
                Peer::ReadOnly(_) => self.reader_connected(peer, connection),
            },
            MemberEvent::Proven(peer, connection) => self.prove(peer, connection),
            MemberEvent::Message(Peer::Member(peer), connection, value) => {
                self.on_link(peer, connection, value)
            }
            MemberEvent::Message(reader, connection, value) => {
                self.on_reader(reader, connection, value)
            }
            MemberEvent::Down(Peer::Member(peer), connection, why) => {
                self.disconnected(peer, connection, why)
            }
            MemberEvent::Down(reader, connection, _) => {
                self.readers.remove(&connection.id);
                self.stop_leading_peer(reader, connection);
            }
            MemberEvent::EngineStarted(engine) => self.on_engine_started(engine),
            MemberEvent::EngineChanged(engine) => self.on_engine_changed(engine),
            MemberEvent::EngineStopping => self.supervisor.engine = None,
            MemberEvent::EngineFailed(error) => {
                self.report(RebuildReason::Stopped(error.to_string()))
            }
            MemberEvent::Stored(peer, ticket, result) => {
                self.supervisor.unanswered -= 1;
                self.on_stored(peer, ticket, result);
                self.resume_links();
            }
            MemberEvent::Voted(peer, ticket, result) => {
                self.supervisor.unanswered -= 1;
                self.on_voted(peer, ticket, result);
            }
            MemberEvent::Settled(receipt, is_appended) => self.settle(receipt, is_appended),
            MemberEvent::Changed => {
                self.resume_links();
                self.review_rest();
                self.watch_members();
                self.propose_deferred();
                self.continue_transfer();
                self.ask_leader_when_due();
            }
        }
    }

    /// Resumes each message that has finished waiting for openraft, the disk or a peer's `status`.
    fn resume_links(&mut self) {
        while let Some((peer, connection, awaited)) = self.unpause_next() {
            let (peer, connection) = (&peer, &connection);
            match awaited {
                Awaited::Engine { append, .. } => self.follow(peer, connection, append),
                Awaited::Log { end, shown_in, .. } => self.on_append_processed(peer, end, shown_in),
                Awaited::Install(_) => {}
                Awaited::OtherInstall(term, snapshot) => {
                    self.on_snapshot(peer, connection, term, snapshot)
                }
                Awaited::Status { term, last, .. } => {
                    self.evaluate_candidate(peer, connection, term, last)
                }
                Awaited::Vote { term, request, .. } => {
                    if !self.refuses_shorter_log(peer, term, request) {
                        self.give_vote(peer, connection, term);
                    }
                }
            }
        }
    }

    fn on_link(&mut self, peer: &Address, connection: &Rc<Connection>, value: &Value) {
        if self.reply_from_cache(peer, connection, value) {
            return;
        }
        if let Some(link) = self.live_link(peer, connection) {
            link.exchange.has_received = true;
        }
        self.prove(peer, connection);
        match Message::decode(value) {
            Ok(message) => self.on_message(peer, connection, message),
            Err(error) => {
                if let Some(times) = self.throttles.count("malformed") {
                    let name = &self.name;
                    log::warn!("{name}: malformed message from {peer}: {error}{times}");
                }
                connection.close();
            }
        }
        // The message is waiting for openraft, the disk or a `status`, which may be ready already.
        if connection.is_paused() {
            self.resume_links();
        }
    }

    fn on_message(&mut self, peer: &Address, connection: &Rc<Connection>, message: Message) {
        if self.rejects_message(peer, &message) {
            return;
        }
        // While another member sends anything but keepalives, the leader's messages may be urgent too.
        if !matches!(message, Message::Keepalive) {
            self.lift_low_water();
        }
        if let Some(term) = term_of(&message).filter(|term| !self.accepts_term(*term)) {
            self.refuse(
                "term",
                format_args!("{peer} sent the implausible Raft term {term}, too far ahead of the group's known term"),
            );
            // Reconnecting refreshes the peer's `status`. If the members' statuses show that the
            // group really has reached this high term, we accept it next time.
            return connection.close();
        }
        match message {
            Message::AppendEntries(append) => {
                self.saw_term(peer, append.term);
                self.on_append(peer, connection, append);
            }
            Message::NextNodeIdx(reply) => {
                self.on_reply(&Peer::Member(peer.clone()), connection, &reply);
            }
            Message::RequestVote { term, last } => {
                self.saw_term(peer, term);
                self.on_request_vote(peer, connection, term, last);
            }
            Message::ResponseVote { term } => self.on_vote(peer, connection, term),
            Message::ApplyCommand {
                command,
                request_id,
            } => {
                self.on_apply_command(Some(peer), connection, command, request_id);
            }
            Message::ApplyCommandResponse {
                request_id,
                outcome,
            } => {
                if let Some(sender) = self.forwarded.requests.remove(&request_id) {
                    let _ = sender.send(outcome);
                }
            }
            Message::TimeoutNow { term } => self.on_timeout_now(peer, term),
            Message::TakingOver { term } => self.on_taking_over(term),
            Message::Pause => self.on_pause(peer),
            Message::Keepalive | Message::Unknown => {}
        }
    }

    fn on_reader(&mut self, reader: &Peer, connection: &Rc<Connection>, value: &Value) {
        match Message::decode(value) {
            Ok(Message::NextNodeIdx(reply)) => {
                self.on_reply(reader, connection, &reply);
            }
            Ok(Message::ApplyCommand {
                command,
                request_id,
            }) => {
                self.on_apply_command(None, connection, command, request_id);
            }
            Ok(_) => {}
            Err(error) => {
                self.refuse(
                    "malformed",
                    format_args!("malformed message from a read-only client: {error}"),
                );
                connection.close();
            }
        }
    }
}
