//! Manages the connections to peers, at most one per peer. We dial the members whose address sorts
//! before ours, and the others dial us (spec 1.2).
//!
//! Also tracks read-only clients, the state of the Raft port, and the encryption keys for new
//! connections.

use std::fmt;
use std::io;
use std::mem;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use pysyncobj::address::Address;
use pysyncobj::ids::Term;
use pysyncobj::message::AppendBody;
use pysyncobj::message::Hello;
use pysyncobj::{Key, Keys, SessionError};

use super::peer_connection::{Exchange, FailedHello};
use crate::member::Member;
use crate::member::event::MemberEffect;
use crate::member::replication::reassembly::Reassembled;
use crate::member::state::keep;
use crate::raft::leader::Peer;
use crate::transport::connection::{Closed, Connection};
use crate::transport::resolve::UNRESOLVED;
use crate::util::limits;

impl Member {
    /// Registers a new connection to `peer` and closes the previous one.
    pub(in crate::member) fn connected(
        &mut self,
        peer: &Address,
        connection: &Rc<Connection>,
        is_proven: bool,
    ) {
        let link = self.links.entry(peer.clone()).or_default();
        link.exchange = Exchange::default();
        link.report.answers_unlinked = None;
        if let Some(old) = link.connection.replace(connection.clone()) {
            old.close();
        }
        if is_proven {
            self.prove(peer, connection);
        }
        self.peers.on_reconnect(peer);
        self.verify_peers();
        // A joining node may connect before the entry that adds it is in our log. Do not replicate
        // to it until then.
        if !self.is_pending_member(peer) && self.may_lead(peer) {
            self.lead_peer(Peer::Member(peer.clone()), connection.id);
        } else {
            self.peers.lead_later(peer);
        }
        self.notify();
    }

    /// Returns `true` if `peer` does not list us as a member, and has sent nothing on our latest
    /// connection to it. Such a peer completes the handshake, and pg-witness then keeps the connection
    /// open for some seconds in case our `add` entry arrives.
    pub(in crate::member) fn is_rejected_by(&self, peer: &Address) -> bool {
        let omits_us = self.peers.last_status(peer).is_some_and(|it| !it.lists_us);
        let link = self.links.get(peer);
        omits_us
            && !self.reads_only
            && self.dials(peer)
            && link.is_some_and(|it| !it.exchange.has_received)
    }

    /// Returns `true` if we have a connection to `peer` that it does not reject.
    pub(in crate::member) fn is_accepted_by(&self, peer: &Address) -> bool {
        self.is_connected(peer) && !self.is_rejected_by(peer)
    }

    /// Records that the peer has accepted our handshake on this connection.
    pub(in crate::member) fn prove(&mut self, peer: &Address, connection: &Connection) {
        if self.is_rejected_by(peer) {
            return;
        }
        let now = self.now;
        let Some(link) = self
            .live_link(peer, connection)
            .filter(|it| !it.exchange.proven)
        else {
            return;
        };
        link.exchange.proven = true;
        link.links_made += 1;
        let report = &mut link.report;
        report.failed_hello = None;
        report.reported_down = false;
        let logged =
            report
                .throttle
                .count(now, limits::THROTTLE_QUIET, limits::THROTTLE_MEMBER_LINES);
        report.logged = logged.is_some();
        if let Some(times) = logged {
            log::info!("{}: {peer} connected{times}", self.name);
        }
    }

    pub(in crate::member) fn disconnected(
        &mut self,
        peer: &Address,
        connection: &Connection,
        why: &Closed,
    ) {
        self.lift_low_water();
        self.stop_leading_peer(&Peer::Member(peer.clone()), connection);
        // A connection that a peer closes at once is diagnosed as a failed handshake.
        let was_parked = connection.age(self.now) >= limits::LINK_PROOF_TIME;
        let is_rejected = self.is_rejected_by(peer) && (was_parked || !self.keys.is_empty());
        let Some(link) = self.live_link(peer, connection) else {
            return;
        };
        link.connection = None;
        link.exchange.awaited = None;
        if is_rejected {
            if !mem::replace(&mut link.report.reported_down, true) {
                let (name, me) = (&self.name, &self.me);
                log::warn!(
                    "{name}: {peer} rejects the connection, because its Raft group has no member {me}; retrying"
                );
            }
        } else if !link.exchange.proven {
            self.report_mismatch(peer, why);
        } else if link.report.logged {
            log::info!("{}: {peer} disconnected: {why}", self.name);
        }
    }

    /// Collects an append that may be one fragment of a large entry or a snapshot, and returns any
    /// entries or snapshot that it completes.
    pub(in crate::member) fn assemble(
        &mut self,
        peer: &Address,
        term: Term,
        body: AppendBody,
    ) -> Reassembled {
        let link = self.links.get_mut(peer);
        link.map_or(Reassembled::Nothing, |link| {
            link.exchange.reassembler.take(term, body)
        })
    }

    pub(in crate::member) fn reader_connected(
        &mut self,
        reader: &Peer,
        connection: &Rc<Connection>,
    ) {
        if keep(&mut self.readers, limits::READ_ONLY_MAX, connection) {
            self.refuse(
                "readers",
                format_args!("too many read-only clients at once"),
            );
        }
        self.lead_peer(reader.clone(), connection.id);
    }

    /// Closes the connection to each member.
    pub(in crate::member) fn hang_up(&self) {
        for connection in self.links.values().flat_map(|link| &link.connection) {
            connection.close();
        }
    }

    /// Closes the connections to all peers and read-only clients at shutdown.
    pub(crate) fn close_links(&mut self) {
        self.hang_up();
        self.links.clear();
        for connection in mem::take(&mut self.readers).into_values() {
            connection.close();
        }
    }

    /// Aligns the connections with the membership: starts dialling the members that we must dial,
    /// and drops the connections of removed members.
    pub(in crate::member) fn sync_links(&mut self) {
        let mut members = self.others();
        members.extend(self.pending_members.accepted().cloned());
        for address in &members {
            self.links.entry(address.clone()).or_default();
            if self.dials(address) {
                self.effects.push(MemberEffect::Dial(address.clone()));
            }
        }
        for (address, link) in self
            .links
            .extract_if(.., |address, _| !members.contains(address))
        {
            self.peers.removed(&address);
            if let Some(connection) = link.connection {
                connection.close();
                if let Some(leadership) = &mut self.leadership {
                    leadership.leader.removed(&Peer::Member(address.clone()));
                }
            }
            self.effects.push(MemberEffect::Forget(address));
        }
    }

    /// Returns `true` if `peer` should be dialled now.
    pub(crate) fn should_dial(&self, peer: &Address) -> bool {
        // As a read-only client, reuse the connection of a member that has dialled us.
        let is_read = self.reads_only && self.is_connected(peer);
        let may_dial = self
            .joining
            .may_dial(self.is_member(&self.me), self.reads_only);
        let is_wanted = self.dials(peer) && may_dial && !self.duplicate.is_suspected_or_found();
        let is_other = self.peers.is_answered_by_another(peer) || self.is_of_other_generation(peer);
        is_wanted && !is_read && !is_other
    }

    /// Returns the hello message that identifies us on outgoing connections.
    pub(crate) fn hello(&self) -> Hello {
        if self.reads_only {
            Hello::ReadOnly
        } else {
            Hello::Member(self.me.clone())
        }
    }

    /// Handles a failed attempt to connect to `peer`.
    pub(crate) fn on_unreachable(&mut self, peer: &Address, error: &io::Error) {
        if let Some(link) = self.links.get_mut(peer) {
            link.report.failed_hello = None;
            link.report.is_unresolved = error.kind() == UNRESOLVED;
        }
        self.report_unreachable(peer, error);
    }

    fn report_unreachable(&mut self, peer: &Address, error: &dyn fmt::Display) {
        if let Some(link) = self.links.get_mut(peer)
            && !mem::replace(&mut link.report.reported_down, true)
        {
            log::info!("{}: {peer} cannot be reached: {error}; retrying", self.name);
        }
    }

    /// Records a failed handshake, and logs its likely cause if the failure persists. PySyncObj
    /// silently closes connections from nodes that it does not know or cannot decrypt.
    pub(crate) fn report_mismatch(&mut self, peer: &Address, why: &Closed) {
        let me = &self.me;
        let likely = match why {
            Closed::Unreadable(error) => {
                format!("it sent an unreadable message: {error}; password mismatch?")
            }
            Closed::Lost(error) if error.kind() != io::ErrorKind::TimedOut => format!(
                "it closes every connection immediately; the likely cause is a Raft password mismatch, or that its partner_addrs lacks {me}"
            ),
            // The peer's kernel accepts connections even if its process is frozen.
            _ => return self.report_unreachable(peer, &"connected, but no answer"),
        };
        let Some(link) = self
            .links
            .get_mut(peer)
            .filter(|link| link.connection.is_none())
        else {
            return;
        };
        let (before, at) = (link.report.failed_hello.take(), self.now);
        let follows = |before: FailedHello| {
            at.saturating_duration_since(before.at) <= limits::UNREADABLE_NEWS_TIME
        };
        let is_repeated = matches!(why, Closed::Unreadable(_)) || before.is_some_and(follows);
        link.report.failed_hello = Some(FailedHello {
            why: likely.as_str().into(),
            at,
            is_repeated,
        });

        if is_repeated {
            self.report_unreachable(peer, &likely);
        }
    }

    pub(crate) fn report_unreadable(&mut self, from: SocketAddr, error: &SessionError) {
        self.counts.last_unreadable = Some((from.ip(), self.now));
        self.counts.unreadable += 1;
        if let Some(times) = self.throttles.count("unreadable") {
            log::warn!(
                "{}: {from} sent an unreadable message: {error}; password mismatch?{times}",
                self.name,
            );
        }
    }

    /// Records the result of opening the Raft port. Returns `true` if the port changed between
    /// listening and failed.
    pub(crate) fn note_listening(&mut self, error: Option<Rc<str>>) -> bool {
        mem::replace(&mut self.listen_error, error).is_some() != self.listen_error.is_some()
    }

    /// Adds the encryption keys of a new password ahead of the existing keys, and returns the
    /// existing keys.
    pub(crate) fn add_keys(&mut self, keys: Vec<Arc<Key>>) -> Keys {
        self.password.is_reloaded = true;
        let old = mem::take(&mut self.keys);
        let all = keys.into_iter().chain(old.iter().cloned());
        self.keys = all.take(limits::PASSWORDS_MAX).collect();
        old
    }

    pub(crate) fn drop_keys(&mut self, old: &Keys) {
        self.keys
            .retain(|key| !old.iter().any(|old| Arc::ptr_eq(old, key)));
    }
}
