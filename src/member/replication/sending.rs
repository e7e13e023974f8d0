//! Sends the leader's appends, heartbeats and snapshots. `raft::leader` decides what to send to
//! each peer, and this file encodes the messages and queues them on the connections.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use pysyncobj::frame::{self, ZlibWriter};
use pysyncobj::ids::{EntryId, LogIndex, Term};
use pysyncobj::message::{Append, AppendBody, AppendEntries, Message, SnapshotChunk};

use super::leadership::{EncodedSnapshot, Leadership};
use crate::member::Member;
use crate::raft::leader::{Action, ConnId, Delivery, LogView, Peer};
use crate::raft::log::Log;
use crate::reactor::Instant;
use crate::transport::connection::{Connection, Heartbeat};
use crate::util::limits;

fn bytes_range(range: &Range<u64>) -> Range<usize> {
    let at = |position: u64| usize::try_from(position).unwrap_or(usize::MAX);
    at(range.start)..at(range.end)
}

impl LogView for Log {
    fn last(&self) -> EntryId {
        self.last().entry_id()
    }

    fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.id_at(index).map(|id| id.term.term)
    }

    fn command_len(&self, index: LogIndex) -> usize {
        self.get(index)
            .map_or(0, |stored| stored.entry.command.len())
    }

    fn commit(&self) -> LogIndex {
        self.commit()
    }
}

/// How long an encoded snapshot is reused for read-only clients. Any node can connect as such a
/// client and could otherwise force snapshots to be encoded at any rate: S16 (connection budgets).
const READ_ONLY_SNAPSHOT_AGE: Duration = Duration::from_secs(1);

/// The interval at which the send queue is polled for free space during a snapshot transfer.
const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Member {
    /// Sends all replication messages that are due. Returns the time of the next call, if one is
    /// needed.
    pub(crate) fn pump(&mut self) -> Option<Instant> {
        self.leadership.as_ref()?;
        self.update_batching();
        let sending = self.leadership.as_ref()?.snapshots.keys();
        let windows = sending.filter_map(|peer| {
            let connection = self.connection_of(peer)?;
            let window = limits::SNAPSHOT_WINDOW_BYTES.saturating_sub(connection.queued());
            Some((peer.clone(), connection.id, window))
        });
        let (windows, mut actions) = (Vec::from_iter(windows), Vec::new());
        let leader = &mut self.leadership.as_mut()?.leader;
        for (peer, conn, window) in windows {
            leader.writable(&peer, conn, window);
        }
        leader.poll(&self.local.borrow().log, self.now, &mut |it| {
            actions.push(it)
        });
        // Preparing or sending a snapshot, or closing a connection, can make another message due at
        // once, so ask to be called again. Sending an append cannot.
        let is_plain = |it: &Action| matches!(it, Action::Append { .. } | Action::Pause { .. });
        let again = !actions.iter().all(is_plain);
        for action in actions {
            self.act(action);
        }
        let leadership = self.leadership.as_ref()?;
        let next = leadership.leader.next_wakeup();
        let soon = self.now + SNAPSHOT_POLL_INTERVAL;
        if again {
            Some(self.now)
        } else if leadership.snapshots.is_empty() {
            next
        } else {
            Some(next.map_or(soon, |next| next.min(soon)))
        }
    }

    fn connection_of(&self, peer: &Peer) -> Option<&Rc<Connection>> {
        match peer {
            Peer::Member(address) => self.connection(address),
            Peer::ReadOnly(id) => self.readers.get(&ConnId(*id)),
        }
    }

    /// Sends an append, prepares or sends a snapshot, or closes a connection, unless the connection
    /// is gone or we have stepped down. The return value exists only so that the body can use `?`.
    fn act(&mut self, action: Action) -> Option<()> {
        let term = self.leading_term()?;
        let still = |peer, conn| self.connection_of(peer).filter(|it| it.id == conn);
        match &action {
            Action::Append {
                peer,
                conn,
                prev,
                entries,
                commit,
            } => {
                let connection = still(peer, *conn)?;
                self.send_entries(
                    peer,
                    connection,
                    Heartbeat {
                        term,
                        commit: *commit,
                        prev: *prev,
                    },
                    entries,
                );
            }
            Action::SnapshotNeeded { peer, conn } => self.prepare_snapshot(peer, *conn),
            Action::SnapshotChunk {
                peer,
                conn,
                data,
                first,
                last,
            } => {
                let bytes = self.leadership.as_ref()?.snapshots.get(peer);
                let data = bytes
                    .and_then(|it| it.get(bytes_range(data)))
                    .unwrap_or_default();
                let chunk = SnapshotChunk {
                    data: data.into(),
                    first: *first,
                    last: *last,
                };
                send_snapshot(still(peer, *conn)?, term, Some(chunk));
                if *last {
                    self.leadership.as_mut()?.snapshots.remove(peer);
                }
            }
            Action::SnapshotIdle { peer, conn } => send_snapshot(still(peer, *conn)?, term, None),
            Action::Pause { peer, conn } => still(peer, *conn)?.send(&Message::Pause),
            Action::Close { peer, conn, reason } => {
                still(peer, *conn)?.abort();
                let times = self.throttles.count_of_member("closing")?;
                log::info!(
                    "{}: closing the connection to {peer}: {reason}{times}",
                    self.name
                );
            }
        }
        Some(())
    }

    /// Selects compression for a member's backlog, which would occupy a slow link for longer than an
    /// election timeout, and for a batch. A read-only client must not cause that work: S16 (connection budgets).
    fn zlib_writer(&self, peer: &Peer) -> ZlibWriter {
        match (peer, &self.leadership) {
            (Peer::Member(_), Some(it))
                if it.leader.sends_backlog(peer)
                    || it.leader.delivery(peer) < Delivery::Commits =>
            {
                frame::compress
            }
            _ => frame::store,
        }
    }

    fn send_entries(
        &self,
        peer: &Peer,
        connection: &Connection,
        head: Heartbeat,
        entries: &Range<LogIndex>,
    ) {
        if entries.is_empty() {
            return connection.send_heartbeat(head, self.now);
        }
        let local = self.local.borrow();
        let count = entries.end.get().saturating_sub(entries.start.get());
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let entries = local.log.from(entries.start).take(count);
        let append = AppendEntries {
            term: head.term,
            commit: head.commit,
            prev: Some(head.prev),
            entries: entries.map(|stored| &stored.entry),
        };
        connection.send_with(&append, self.zlib_writer(peer));
    }

    fn prepare_snapshot(&mut self, peer: &Peer, conn: ConnId) {
        let (snapshot, now) = (self.encoded_snapshot(peer), self.now);
        let Some(Leadership {
            leader, snapshots, ..
        }) = &mut self.leadership
        else {
            return;
        };
        let Some(EncodedSnapshot { last, bytes, .. }) = snapshot else {
            // A PySyncObj snapshot contains the last two applied entries, so none can be built
            // until two have been applied.
            return leader.snapshot_failed(peer, conn, now);
        };
        let length = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        if let Some(times) = self.throttles.count_of_member("snapshot") {
            let name = &self.name;
            log::info!(
                "{name}: sending {peer} a snapshot so that it catches up, up to entry {last}, {length} bytes{times}"
            );
        }
        if leader.snapshot_ready(peer, conn, length, last, &self.local.borrow().log, now) {
            snapshots.insert(peer.clone(), bytes);
        }
        self.notify();
    }

    /// Encodes a snapshot for `peer`. Read-only clients share a cached snapshot while it is fresh.
    fn encoded_snapshot(&mut self, peer: &Peer) -> Option<EncodedSnapshot> {
        let is_read_only = matches!(peer, Peer::ReadOnly(_));
        let shared = &mut self.leadership.as_mut()?.read_only_snapshot;
        let is_fresh = |it: &EncodedSnapshot| self.now < it.made + READ_ONLY_SNAPSHOT_AGE;
        if is_read_only && shared.as_ref().is_some_and(is_fresh) {
            return shared.clone();
        }
        let (snapshot, last) = self.local.borrow().snapshot()?;
        let made = EncodedSnapshot {
            last,
            bytes: snapshot.encode().into(),
            made: self.now,
        };
        if is_read_only {
            *shared = Some(made.clone());
        }
        Some(made)
    }
}

fn send_snapshot(connection: &Connection, term: Term, chunk: Option<SnapshotChunk>) {
    connection.send(&Message::AppendEntries(Append {
        term,
        // H30: withhold the real commit index. A PySyncObj follower would commit up to it without
        // checking that its log matches ours.
        commit: LogIndex::FIRST,
        body: AppendBody::Snapshot(chunk),
    }));
}
