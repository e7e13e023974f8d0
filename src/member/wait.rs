//! Pauses a connection while one of its messages waits, usually for a call to the engine
//! (openraft).
//!
//! [`Awaited`] lists the conditions to wait for. `step` resumes the message once its condition is
//! met.

use std::rc::Rc;
use std::time::Duration;

use pysyncobj::address::Address;

use super::Member;
use super::event::{EngineCall, MemberEffect, Ticket};
use super::peers::peer_connection::{Awaited, PeerConnection};
use crate::reactor::Instant;
use crate::transport::connection::Connection;
use crate::util::limits;

impl Member {
    /// Returns the connection state of `peer` if `connection` is its current connection. Messages
    /// from a replaced connection must not affect that state (S4, reply matching).
    pub(super) fn live_link(
        &mut self,
        peer: &Address,
        connection: &Connection,
    ) -> Option<&mut PeerConnection> {
        let link = self.links.get_mut(peer)?;
        link.is_live(connection).then_some(link)
    }

    /// Stops processing messages from this connection until `awaited` completes.
    pub(super) fn pause(&mut self, peer: &Address, connection: &Connection, awaited: Awaited) {
        if let Some(link) = self.live_link(peer, connection) {
            link.exchange.awaited = Some(Box::new(awaited));
            connection.pause();
        }
    }

    /// Asks the driver to wake the member after `time`. Returns the wake-up time.
    pub(super) fn wake_after(&mut self, time: Duration) -> Instant {
        let at = self.now + time;
        self.effects.push(MemberEffect::WakeAt(at));
        at
    }

    /// Finds a connection whose message has finished waiting for openraft, the disk or a `status`.
    /// Resumes reading from it, and returns it with that message.
    pub(super) fn unpause_next(&mut self) -> Option<(Address, Rc<Connection>, Awaited)> {
        let mut links = self.links.iter();
        let (peer, link) = links.find(|(peer, link)| self.is_wait_over(peer, link))?;
        let (peer, connection) = (peer.clone(), link.up()?.clone());
        let awaited = self.unpause(&peer)?;
        Some((peer, connection, awaited))
    }

    pub(super) fn unpause(&mut self, peer: &Address) -> Option<Awaited> {
        let link = self.links.get_mut(peer)?;
        link.connection.as_ref()?.resume();
        link.exchange.awaited.take().map(|awaited| *awaited)
    }

    fn is_wait_over(&self, peer: &Address, link: &PeerConnection) -> bool {
        let exchange = &link.exchange;
        match exchange.awaited.as_deref().filter(|_| link.up().is_some()) {
            None => false,
            Some(Awaited::Engine { until, .. }) => self.has_engine() || self.now >= *until,
            Some(Awaited::Log { ticket, end, .. }) => {
                self.holds(*end) || !exchange.is_storing(*ticket)
            }
            Some(Awaited::Install(ticket)) => !exchange.is_storing(*ticket),
            Some(Awaited::OtherInstall(..)) => !self.awaits_install(),
            Some(Awaited::Status { until, .. }) => {
                self.peers.is_verified(peer) || self.now >= *until
            }
            Some(Awaited::Vote { request, .. }) => {
                let local = self.local.borrow();
                local.can_send_reserved_vote(peer, *request) || request.last < local.log.last()
            }
        }
    }

    /// Returns `true` if a connection is waiting for the engine to store a leader's snapshot,
    /// either by installing it or by appending its entries.
    pub(super) fn awaits_install(&self) -> bool {
        let mut awaited = self
            .links
            .values()
            .filter_map(|link| link.exchange.awaited.as_deref());
        awaited.any(|it| {
            matches!(
                it,
                Awaited::Install(_) | Awaited::Log { shown_in: None, .. }
            )
        })
    }

    /// Queues a peer's request for the engine. Returns `None` if no engine is running or too many
    /// calls are in flight (S10, bounded resources).
    pub(super) fn call(&mut self, peer: &Address, call: EngineCall) -> Option<Ticket> {
        if !self.can_call_engine() {
            return None;
        }
        let supervisor = &mut self.supervisor;
        supervisor.unanswered += 1;
        supervisor.ticket = supervisor.ticket.next();
        self.effects
            .push(MemberEffect::Call(peer.clone(), supervisor.ticket, call));
        Some(supervisor.ticket)
    }

    /// Returns `true` if the engine runs, and has room for another pending call.
    pub(super) fn can_call_engine(&self) -> bool {
        self.supervisor.engine.is_some() && self.supervisor.unanswered < limits::ENGINE_CALLS_MAX
    }
}
