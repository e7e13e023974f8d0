//! Log replication from this member, as leader, to PySyncObj followers.
//!
//! This module decides which append to send to each peer, interprets the replies, and tracks each
//! match index. It must never make a follower drop acknowledged entries (S3, no follower
//! truncation), although PySyncObj truncates on every append (H8) and its replies identify neither
//! term nor request (H9).
//!
//! A [`Leader`] is created when the engine (openraft) wins an election, and dropped when it loses
//! leadership. The engine decides votes and commits, using the match indexes tracked here. The
//! caller supplies a [`LogView`], the replies and the current time, and performs the [`Action`]s.
//! This module does no I/O and reads no clock.
//!
//! Call [`Leader::poll`] when the log grows, the commit index advances, a reply arrives, a
//! connection can accept more snapshot data, or [`Leader::next_wakeup`] has passed.
//!
//! In reading order:
//!
//! * `peer`, `log_view`, `action`: the inputs and outputs.
//! * `link`: the replication state machine of one connection.
//! * `batching`: what a witness gets while no commit needs it.
//! * `inflights`: the requests that await a reply.
//! * `snapshot`: the state of a snapshot transfer.

mod action;
mod batching;
mod inflights;
mod link;
mod log_view;
mod peer;
mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

pub use action::{Action, CloseReason};
pub use batching::{BATCH_INTERVAL, Delivery, NEEDED_TIME};
use batching::{Batching, Committed};
pub use link::LeadershipTiming;
use link::replies::{Bound, ReplyMeaning};
use link::{Beat, Link, Outgoing, PriorEntries};
pub use log_view::LogView;
pub use peer::{ConnId, Fence, Peer};
use pysyncobj::address::Address;
use pysyncobj::ids::{EntryId, LogIndex, Term, majority_of};
use pysyncobj::message::NextNodeIdx;

use crate::reactor::Instant;
use crate::util::bugs::{Bug, planted};

/// A longer gap between two polls means that this process was stalled.
const STALL: Duration = Duration::from_secs(1);

/// A peer's replication progress after a valid reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progressed {
    /// The peer's match index, as acknowledged in this term.
    pub matched: Option<LogIndex>,
    /// `matched` decreased, because the peer lost entries that it had acknowledged (H14).
    pub reverted: bool,
    /// Send time of the request that the peer replied to. The peer was in our term after this time.
    pub sent_at: Instant,
}

/// The leader's replication state for one term.
#[derive(Debug)]
pub struct Leader {
    term: Term,
    timing: LeadershipTiming,
    since: Instant,
    next_beat: Instant,
    polled_at: Instant,
    /// No peer times out before this time, so that replies that arrived while this process was
    /// suspended can be read first.
    grace_until: Instant,
    peers: BTreeMap<Peer, Progress>,
    /// Pending `Close` actions, for connections that are no longer used for replication.
    closes: Vec<(Peer, ConnId, CloseReason)>,
    /// A peer was removed in this term, so a peer that looks new may already have our entries.
    has_removed_peer: bool,
    batching: Batching,
}

/// The replication progress of one peer, which survives reconnections.
#[derive(Debug, Default)]
struct Progress {
    link: Option<Link>,
    /// The peer has been connected in this term, so it may have any of the term's entries,
    /// acknowledged or not.
    linked: bool,
    matched: Option<LogIndex>,
    /// The peer's last valid reply showed that it has lost acknowledged entries (H14).
    reverted: bool,
    last_response: Option<Instant>,
    answered_sent_at: Option<Instant>,
}

impl Leader {
    /// Creates the leader state for `term`, with no connections.
    pub fn new(term: Term, timing: LeadershipTiming, now: Instant) -> Self {
        Self {
            term,
            timing,
            since: now,
            next_beat: now,
            polled_at: now,
            grace_until: now,
            peers: BTreeMap::new(),
            closes: Vec::new(),
            has_removed_peer: false,
            batching: Batching::new(now),
        }
    }

    /// Registers a connection for replication, either new or open since before this term.
    ///
    /// A peer has one live connection, so its previous one is closed. If replies from an earlier
    /// term may still arrive on the connection ([`Fence::Dirty`]), it is closed too, and
    /// replication starts on the next one (H9 c).
    pub fn connected(&mut self, peer: Peer, conn: ConnId, fence: Fence, now: Instant) {
        let progress = self.peers.entry(peer.clone()).or_default();
        if progress.link.as_ref().is_some_and(|link| link.conn == conn) {
            return;
        }
        if let Some(old) = progress.link.take() {
            self.closes
                .push((peer.clone(), old.conn, CloseReason::Replaced));
        }
        if fence == Fence::Dirty && !planted(Bug::StaleMatch) {
            self.closes.push((peer, conn, CloseReason::Unfenced));
            return;
        }
        // A read-only client gets a new identity on each connection but keeps its log, so it may
        // already have entries of this term.
        let is_read_only = matches!(peer, Peer::ReadOnly(_));
        let linked = std::mem::replace(&mut progress.linked, true);
        let brings = is_read_only && !planted(Bug::ProbesBelow);
        let holds = if linked || brings || self.has_removed_peer {
            PriorEntries::Anything
        } else {
            PriorEntries::NothingOf(self.term)
        };
        progress.link = Some(Link::new(conn, holds, now));
    }

    /// Starts the search for a new connection's match index at `commit`, which the peer has reported.
    /// That saves a round trip if it lacks a batch. Only a pg-witness keeps the entries after `prev`
    /// (S3, no follower truncation).
    pub fn probe_from(&mut self, peer: &Peer, commit: LogIndex, log: &impl LogView) {
        let link = self.peers.get_mut(peer).and_then(|it| it.link.as_mut());
        if let Some(link) = link.filter(|_| log.term_at(commit).is_some()) {
            link.probe_from(commit);
        }
    }

    /// Names the witness that no commit needs, and the least that it accepts.
    pub fn spare(&mut self, witness: Option<(Peer, Delivery)>) {
        self.batching.witness = witness;
    }

    /// Sends that witness each entry as soon as it is committed, for the next seconds.
    pub fn interrupt_batches(&mut self, now: Instant) {
        self.batching.require(Delivery::Commits, now);
    }

    /// Returns how long a commit took as of the last poll.
    pub const fn commit_time(&self) -> Duration {
        self.batching.commit_time
    }

    /// Returns what the peer got at the last poll.
    pub fn delivery(&self, peer: &Peer) -> Delivery {
        self.batching.delivery(peer, self.polled_at)
    }

    /// Handles a closed connection. A member's match index is retained; a read-only client is
    /// forgotten (spec 3.9).
    pub fn disconnected(&mut self, peer: &Peer, conn: ConnId) {
        let Some(progress) = self.peers.get_mut(peer) else {
            return;
        };
        if progress.link.as_ref().is_some_and(|link| link.conn != conn) {
            return;
        }
        progress.link = None;
        if matches!(peer, Peer::ReadOnly(_)) {
            self.peers.remove(peer);
        }
    }

    /// Forgets a peer that was removed from the group. The caller closes its connection (H16).
    pub fn removed(&mut self, peer: &Peer) {
        self.has_removed_peer |= self.peers.remove(peer).is_some();
    }

    /// Handles a `next_node_idx` reply. Returns the peer's progress, or `None` if the reply matches
    /// no request that was sent in this term on this connection (H9).
    pub fn on_reply(
        &mut self,
        peer: &Peer,
        conn: ConnId,
        reply: &NextNodeIdx,
        now: Instant,
    ) -> Option<Progressed> {
        let progress = self.peers.get_mut(peer)?;
        let link = progress.link.as_mut().filter(|link| link.conn == conn)?;
        match link.answer(reply, now) {
            ReplyMeaning::Unsolicited => None,
            ReplyMeaning::OutOfStep => {
                progress.link = None;
                self.closes
                    .push((peer.clone(), conn, CloseReason::OutOfStep));
                None
            }
            ReplyMeaning::Counted {
                sent_at,
                held,
                bound,
            } => {
                progress.last_response = Some(now);
                progress.answered_sent_at = progress.answered_sent_at.max(Some(sent_at));
                progress.matched = progress.matched.max(held);
                let reverted = bound.is_some_and(|Bound(bound)| bound < progress.matched);
                if let Some(Bound(bound)) = bound {
                    progress.matched = progress.matched.min(bound);
                }
                progress.reverted = reverted;
                Some(Progressed {
                    matched: progress.matched,
                    reverted,
                    sent_at,
                })
            }
        }
    }

    /// Starts sending the snapshot that [`Action::SnapshotNeeded`] requested. It has `len` bytes,
    /// and `last` is its last included entry.
    ///
    /// Returns `false` if the snapshot is no longer needed, or if `last` is not in our log. Such a
    /// snapshot may be older than the follower's log, and PySyncObj would still install it (H12).
    pub fn snapshot_ready(
        &mut self,
        peer: &Peer,
        conn: ConnId,
        len: u64,
        last: EntryId,
        log: &impl LogView,
        now: Instant,
    ) -> bool {
        let Some(link) = self.link(peer, conn) else {
            return false;
        };
        if log.term_at(last.index) != Some(last.term) {
            link.snapshot_failed(now);
            return false;
        }
        link.snapshot_ready(len, last.index, now)
    }

    /// Reports that the requested snapshot is unavailable. It is requested again after a backoff.
    pub fn snapshot_failed(&mut self, peer: &Peer, conn: ConnId, now: Instant) {
        if let Some(link) = self.link(peer, conn) {
            link.snapshot_failed(now);
        }
    }

    /// Reports that the connection can queue `window` bytes of snapshot data. A chunk (up to
    /// `SNAPSHOT_CHUNK_BYTES`) is sent only if it fits completely.
    pub fn writable(&mut self, peer: &Peer, conn: ConnId, window: usize) {
        if let Some(link) = self.link(peer, conn) {
            link.writable(window);
        }
    }

    /// Requests a repair snapshot for a peer that has our log but cannot apply it, such as a
    /// PySyncObj node that lost its dump file. The snapshot is sent once it would discard none of
    /// the peer's entries.
    pub fn restore(&mut self, peer: &Peer) {
        let progress = self.peers.get_mut(peer);
        if let Some(link) = progress.and_then(|progress| progress.link.as_mut()) {
            link.restore();
        }
    }

    fn link(&mut self, peer: &Peer, conn: ConnId) -> Option<&mut Link> {
        let link = self.peers.get_mut(peer)?.link.as_mut()?;
        (link.conn == conn).then_some(link)
    }

    /// Emits all actions that are due at `now`.
    pub fn poll(&mut self, log: &impl LogView, now: Instant, emit: &mut impl FnMut(Action)) {
        let beat = self.beat(now);
        self.notice_stall(now);
        self.batching
            .observe(log, self.required_by_links(log, now), now);
        for (peer, progress) in &mut self.peers {
            let Some(link) = &mut progress.link else {
                continue;
            };
            let conn = link.conn;
            if let Some(reason) = link.overdue(&self.timing, now)
                && now >= self.grace_until
            {
                progress.link = None;
                self.closes.push((peer.clone(), conn, reason));
                continue;
            }
            let mut emit = |send| emit(action(peer, conn, send, log));
            match self.batching.delivery(peer, now) {
                Delivery::Everything => link.poll(log, now, beat, &mut emit),
                Delivery::Commits => link.poll(&Committed(log), now, beat, &mut emit),
                batches => {
                    let pauses = batches == Delivery::Batches;
                    link.poll_batched(&Committed(log), now, beat, pauses, &mut emit);
                }
            }
        }
        for (peer, conn, reason) in self.closes.drain(..) {
            emit(Action::Close { peer, conn, reason });
        }
    }

    /// Returns what the witness must get because of the state of the members' connections.
    fn required_by_links(&self, log: &impl LogView, now: Instant) -> Delivery {
        let members = self.peers.iter();
        let members = members.filter(|(peer, _)| matches!(peer, Peer::Member(_)));
        let required = members.map(|(peer, progress)| match &progress.link {
            Some(link) => link.requires(log, self.batching.is_witness(peer), now),
            None => Delivery::Everything,
        });
        required.max().unwrap_or(Delivery::Everything)
    }

    /// Advances the heartbeat timer. All peers share it, so an idle leader wakes once per interval.
    fn beat(&mut self, now: Instant) -> Beat {
        if now < self.next_beat {
            return Beat::No;
        }
        self.next_beat = now + self.timing.heartbeat;
        match now.checked_sub(self.timing.heartbeat / 2) {
            Some(quiet_since) => Beat::Due { quiet_since },
            None => Beat::Due { quiet_since: now },
        }
    }

    /// Postpones reply timeouts if this process was stalled, for example by SIGSTOP. Replies may be
    /// waiting in the sockets, and must be read before any peer times out. S8 (monotonic expiry)
    /// postpones the expiry of keys for the same reason.
    fn notice_stall(&mut self, now: Instant) {
        if now.saturating_duration_since(self.polled_at) > STALL {
            self.grace_until = now + self.timing.heartbeat * 2;
        }
        self.polled_at = now;
    }

    /// Returns the time at which [`Leader::poll`] must be called even without an event, or `None`
    /// if no peer is connected.
    pub fn next_wakeup(&self) -> Option<Instant> {
        let links = self
            .peers
            .values()
            .filter_map(|progress| progress.link.as_ref());
        links
            .flat_map(|link| {
                [
                    link.deadline(&self.timing)
                        .map(|at| at.max(self.grace_until)),
                    link.retry_at(),
                    Some(self.next_beat),
                    self.batching.deadline(self.polled_at),
                ]
            })
            .flatten()
            .min()
    }

    /// Returns the peer's match index, as acknowledged in this term.
    pub fn matched(&self, peer: &Peer) -> Option<LogIndex> {
        self.peers.get(peer)?.matched
    }

    /// Returns `true` if the peer's last valid reply showed that it lost acknowledged entries
    /// (H14).
    pub fn has_reverted(&self, peer: &Peer) -> bool {
        let progress = self.peers.get(peer);
        progress.is_some_and(|progress| progress.reverted)
    }

    /// Returns the time of the peer's last valid reply.
    fn last_response(&self, peer: &Peer) -> Option<Instant> {
        self.peers.get(peer)?.last_response
    }

    /// Returns the send time of the latest request that the peer replied to. The peer recognized us
    /// as leader at or after that time.
    pub fn answered_sent_at(&self, peer: &Peer) -> Option<Instant> {
        self.peers.get(peer)?.answered_sent_at
    }

    /// Returns the number of in-flight requests on the peer's current connection.
    pub fn unanswered(&self, peer: &Peer) -> usize {
        let link = self
            .peers
            .get(peer)
            .and_then(|progress| progress.link.as_ref());
        link.map_or(0, Link::unanswered)
    }

    /// Returns `true` if the latest entries for the peer are a large batch that it missed before it
    /// connected.
    pub fn sends_backlog(&self, peer: &Peer) -> bool {
        let link = self.peers.get(peer).and_then(|it| it.link.as_ref());
        link.is_some_and(|link| link.sends_backlog)
    }

    /// Returns `true` if at least one member is connected and each has entries in flight. No
    /// further entries can be sent until one of them replies. A witness that gets only committed entries
    /// is ignored.
    pub fn is_busy(&self) -> bool {
        let members = self.peers.iter().filter(|(peer, _)| {
            matches!(peer, Peer::Member(_)) && self.delivery(peer) == Delivery::Everything
        });
        let mut links = members.filter_map(|(_, progress)| progress.link.as_ref());
        links.next().is_some_and(Link::is_busy) && links.all(Link::is_busy)
    }

    /// Records that we are the only member, and so a quorum, at `now`. A second member then has the
    /// whole check-quorum timeout for its first reply.
    pub fn note_alone(&mut self, now: Instant) {
        self.since = now;
    }

    /// Returns the time since a majority of `members` last replied (S12, check-quorum).
    ///
    /// If `me` is a member, it is always treated as responsive. A peer that has not replied yet is
    /// treated as having replied when we became leader (spec 5.4).
    pub fn majority_silence<'a>(
        &self,
        members: impl IntoIterator<Item = &'a Address>,
        me: &Address,
        now: Instant,
    ) -> Duration {
        let silence = |member: &'a Address| {
            let heard = self.last_response(&Peer::Member(member.clone()));
            if member == me {
                Duration::ZERO
            } else {
                now.saturating_duration_since(heard.unwrap_or(self.since))
            }
        };
        let mut silences: Vec<Duration> = members.into_iter().map(silence).collect();
        silences.sort_unstable();
        let last_needed = majority_of(silences.len()).saturating_sub(1);
        silences.get(last_needed).copied().unwrap_or(Duration::MAX)
    }
}

fn action(peer: &Peer, conn: ConnId, send: Outgoing, log: &impl LogView) -> Action {
    let peer = peer.clone();
    match send {
        Outgoing::Append { prev, end } => {
            let entries = prev.index.next()..end.next();
            Action::Append {
                peer,
                conn,
                prev,
                entries,
                commit: log.commit(),
            }
        }
        Outgoing::SnapshotNeeded => Action::SnapshotNeeded { peer, conn },
        Outgoing::Chunk(chunk) => Action::SnapshotChunk {
            peer,
            conn,
            data: chunk.data,
            first: chunk.first,
            last: chunk.last,
        },
        Outgoing::Idle => Action::SnapshotIdle { peer, conn },
        Outgoing::Pause => Action::Pause { peer, conn },
    }
}
