//! Handles appends and snapshots from the leader.
//!
//! `raft::follower` compares each message with the local log. This file carries out its verdict and
//! passes new entries to the engine (openraft). It also detects stalled replication, where the
//! leader is reachable but none of its appends is accepted (E7).

use pysyncobj::address::Address;
use pysyncobj::ids::Term;
use pysyncobj::message::{Append, NextNodeIdx};
use pysyncobj::snapshot::Snapshot;

use super::reassembly::Reassembled;
use crate::member::eligibility::slow_disk::DiskSpeed;
use crate::member::eligibility::stale_log::OtherLeader;
use crate::member::event::EngineCall;
use crate::member::peers::peer_connection::Awaited;
use crate::member::peers::table::PeerTable;
use crate::member::{Member, RebuildReason};
use crate::raft::checkpoint::CheckpointState;
use crate::raft::epoch::EpochId;
use crate::raft::follower::{self, AppendVerdict, EngineAppend, EngineInstall, Ignored, Incoming};
use crate::reactor::Instant;
use crate::transport::connection::Connection;
use crate::util::bugs::{Bug, planted};
use crate::util::limits;

/// The reason why no append from the leader has been accepted for `STALL_TIME`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StallCause {
    /// The leader's log ends before our commit index: S2 (committed entries are permanent).
    ShorterLog,
    /// We accept no appends for an unknown reason, so the leader's connection and openraft must be
    /// restarted (E7).
    Unexplained,
}

impl PeerTable {
    /// Returns the cause if replication from `leader` has stalled. `accepted` is the last time at
    /// which we accepted an append or were not expected to accept any.
    fn stuck(&self, leader: &Address, accepted: Instant, now: Instant) -> Option<StallCause> {
        let is_long = now.saturating_duration_since(accepted) >= limits::STALL_TIME;
        is_long.then(|| {
            if self.has_shorter_log(leader, now) {
                StallCause::ShorterLog
            } else {
                StallCause::Unexplained
            }
        })
    }
}

impl Member {
    pub(crate) fn on_append(&mut self, peer: &Address, connection: &Connection, append: Append) {
        if self.own_state().is_quarantined() {
            return self.on_append_quarantined(peer, connection, append);
        }
        let outdated = follower::outdated(&self.local.borrow().vote, peer, append.term);
        if let Some(why) = outdated {
            self.peers.ignore(peer, self.now);
            self.on_ignored(peer, append.term, why);
            let other = OtherLeader {
                address: peer.clone(),
                term: append.term,
                commit: append.commit.get(),
            };
            if !self.consider_stale(peer, other) {
                self.consider_reservation_release(peer, append.term);
            }
            return;
        }
        if self.is_deposed_in_memory(peer, append.term) {
            return;
        }
        self.record_leader_contact(peer, append.term, connection.came_at());
        let applied = self.local.borrow().applied;
        self.apply_lag
            .record_commit(append.commit, applied, self.now);
        if planted(Bug::NeverCatchesUp) {
            self.accepted = self.now;
            self.reply_without_ack(peer, connection);
        } else if self.has_engine() || self.is_disk_unavailable() {
            self.follow(peer, connection, append);
        } else {
            let until = self.wake_after(limits::REBUILD_PAUSE);
            self.pause(peer, connection, Awaited::Engine { append, until });
        }
    }

    fn on_ignored(&mut self, peer: &Address, term: Term, why: Ignored) {
        // Report two leaders in one term only after the peer's `status` was checked against our
        // log. It could otherwise belong to another cluster, whose terms are unrelated to ours.
        let known = self.peers.is_verified(peer);
        if why == Ignored::SecondLeader
            && known
            && self.peers.claims(peer, term)
            && let Some(times) = self.throttles.count("second leader")
        {
            let ours = self.local.borrow().vote.node.clone();
            log::error!(
                "{}: {peer} and {ours} both claim to be the Raft leader of term {term}: a member voted twice; ignoring {peer}{times}",
                self.name
            );
        }
    }

    /// Handles an append from the current leader: entries, an entry fragment or a snapshot chunk.
    pub(in crate::member) fn follow(
        &mut self,
        peer: &Address,
        connection: &Connection,
        append: Append,
    ) {
        let Append { term, commit, body } = append;
        match self.assemble(peer, term, body) {
            Reassembled::Nothing => {}
            Reassembled::PartOfEntry(_) => self.reply_without_ack(peer, connection),
            Reassembled::Snapshot(Ok(snapshot)) => {
                self.on_snapshot(peer, connection, term, snapshot)
            }
            Reassembled::Snapshot(Err(error)) => {
                // H12: unlike PySyncObj, we do not acknowledge a snapshot that cannot be decoded.
                if let Some(times) = self.throttles.count("unusable snapshot") {
                    let name = &self.name;
                    log::warn!(
                        "{name}: rejected an unusable Raft snapshot from {peer}: {error}{times}"
                    );
                }
                let reply = NextNodeIdx {
                    reset: true,
                    ..self.noncommittal_reply()
                };
                self.reply(peer, connection, reply);
            }
            Reassembled::Entries(prev, entries) => {
                let shared_prefix = self.peers.shared_prefix(peer);
                let incoming = Incoming {
                    from: peer,
                    term,
                    prev,
                    entries: &entries,
                    commit,
                    shared_prefix,
                };
                self.on_entries(connection, incoming);
            }
        }
    }

    fn on_entries(&mut self, connection: &Connection, incoming: Incoming<'_>) {
        let Incoming {
            from,
            term,
            prev,
            entries,
            commit,
            ..
        } = incoming;
        let is_in_memory = self.supervisor.memory.is_some();
        if !is_in_memory && !self.can_store_entries() {
            return self.reply_without_disk(from, connection);
        }
        let brings_entries = prev.filter(|_| !entries.is_empty());
        if let Some(overload) = brings_entries.and_then(|prev| self.overload(prev, entries)) {
            let reply = self.refuse_for_size(overload);
            return self.reply(from, connection, reply);
        }
        if is_in_memory {
            return self.follow_from_memory(connection, incoming);
        }
        if self.replaces_compacted(&incoming) {
            return self.diverge_from_shorter(from, term);
        }
        let (held, verdict) = (self.local.changes(), self.evaluate_append(incoming));
        self.peers.note_prev(from, prev.is_some(), self.now);
        let fits = matches!(
            verdict,
            AppendVerdict::Reply(NextNodeIdx { success: true, .. }) | AppendVerdict::Append(_)
        );
        // S7: a heartbeat below the leader's commit index was sent between two batches.
        let end = prev.filter(|prev| fits && entries.is_empty() && commit <= prev.index);
        self.note_append(from, term, end.map(|end| end.index));
        match verdict {
            AppendVerdict::Ignore(why) => self.on_ignored(from, term, why),
            AppendVerdict::Reply(reply) => {
                if let Some(last) = incoming.last().filter(|_| reply.success) {
                    self.peers.extend_shared_prefix(from, term, last);
                }
                self.note_durable(from);
                self.reply(from, connection, reply);
                if entries.is_empty() {
                    self.cache_heartbeat_reply(from, connection, term, reply, held);
                }
            }
            AppendVerdict::Append(append) => {
                self.note_stored_elsewhere(from, &append);
                self.take(from, connection, append, Some(term));
            }
            AppendVerdict::Diverged(divergence) => self.diverge(from, term, divergence),
            AppendVerdict::Install(_) => {}
        }
    }

    /// Returns `true` if an append can be passed to the engine. With stall failover, entries queue up
    /// behind a write that hangs, so that the store stays current: S29 (stall failover).
    fn can_store_entries(&self) -> bool {
        let may_queue = self.servers.has_stall_failover && self.can_call_engine();
        (may_queue || !self.is_disk_unavailable()) && !self.local.borrow().is_installing
    }

    /// Passes an append to openraft, and handles no further message from the connection until its
    /// entries are in the in-memory log. `shown_in` is the leader's term, or `None` if the entries
    /// came from a snapshot.
    fn take(
        &mut self,
        peer: &Address,
        connection: &Connection,
        append: EngineAppend,
        shown_in: Option<Term>,
    ) {
        if self.truncates_first(connection, Some(&append)) {
            return;
        }
        self.forgo_acknowledgements();
        let (reply, end, has_entries) = (append.reply, append.end(), !append.entries.is_empty());
        let ticket = self.store(peer, connection, EngineCall::Append(append), reply);
        match ticket.filter(|_| has_entries) {
            Some(ticket) => self.pause(
                peer,
                connection,
                Awaited::Log {
                    ticket,
                    end,
                    shown_in,
                },
            ),
            None => self.on_append_processed(peer, end, shown_in),
        }
    }

    /// Records that our log matches the leader's up to `end`, once the engine has processed an
    /// append. Does nothing if our log lacks `end`, or if the append was derived from a snapshot.
    pub(in crate::member) fn on_append_processed(
        &mut self,
        peer: &Address,
        end: EpochId,
        shown_in: Option<Term>,
    ) {
        if let Some(term) = shown_in.filter(|_| self.holds(end)) {
            self.peers.extend_shared_prefix(peer, term, end.index);
        }
    }

    /// Returns `true` if the leader's message would truncate a log with several uncommitted
    /// membership changes, which openraft cannot handle (E10). In that case, requests a restart of
    /// openraft on the truncated log, and closes the connection so that the leader resends.
    fn truncates_first(&mut self, connection: &Connection, append: Option<&EngineAppend>) -> bool {
        let Some(index) = self.local.borrow().truncation_before(append) else {
            return false;
        };
        if self.supervisor.engine.take().is_some() {
            self.report(RebuildReason::MembersTruncated(index));
        }
        connection.abort();
        true
    }

    pub(in crate::member) fn on_snapshot(
        &mut self,
        peer: &Address,
        connection: &Connection,
        term: Term,
        snapshot: Snapshot,
    ) {
        if self.awaits_install() && !planted(Bug::ConcurrentSnapshots) {
            return self.pause(peer, connection, Awaited::OtherInstall(term, snapshot));
        }
        let verdict = {
            let local = self.local.borrow();
            let (ends, durable) = ([&snapshot.prev, &snapshot.last], local.writes_pending == 0);
            let judge = || follower::snapshot(&local.log, &local.vote, peer, term, ends, durable);
            (!local.is_installing).then(judge)
        };
        match verdict {
            None => self.reply_without_disk(peer, connection),
            Some(AppendVerdict::Ignore(why)) => self.on_ignored(peer, term, why),
            Some(AppendVerdict::Reply(reply)) => self.reply(peer, connection, reply),
            Some(AppendVerdict::Append(append)) => self.take(peer, connection, append, None),
            Some(AppendVerdict::Diverged(divergence)) => self.diverge(peer, term, divergence),
            Some(AppendVerdict::Install(install)) => {
                self.install(peer, connection, install, snapshot)
            }
        }
    }

    fn install(
        &mut self,
        peer: &Address,
        connection: &Connection,
        install: EngineInstall,
        snapshot: Snapshot,
    ) {
        if self.truncates_first(connection, None) {
            return;
        }
        let (reply, last) = (install.reply, install.last);
        let state = Box::new(CheckpointState::of_snapshot(snapshot, last.term.epoch));
        if let Some(ticket) =
            self.store(peer, connection, EngineCall::Install(install, state), reply)
        {
            self.pause(peer, connection, Awaited::Install(ticket));
            if let Some(times) = self.throttles.count_of_member("snapshot") {
                let name = &self.name;
                log::info!(
                    "{name}: catching up: installing a snapshot from {peer}, up to entry {last}{times}"
                );
            }
        } else if let Some(link) = self.live_link(peer, connection) {
            link.exchange.snapshot_missed = !planted(Bug::MissedSnapshotForgotten);
        }
    }

    /// Detects that we are in contact with a leader but have accepted no append for `STALL_TIME`.
    /// Restarts the connection and the engine (E7), or reports a divergence if the leader's log is
    /// too short. Skips the check while the disk is slow or unusable, because a restart would not
    /// help.
    pub(in crate::member) fn watch_progress(&mut self) {
        let leader = self.known_leader().filter(|leader| *leader != self.me);
        let now = self.now;
        let is_disk_well = self.disk.speed() == DiskSpeed::Usual && !self.is_disk_unavailable();
        let Some(leader) = leader.filter(|leader| is_disk_well && self.acknowledges(leader)) else {
            self.accepted = now;
            return;
        };
        let Some(stuck) = self.peers.stuck(&leader, self.accepted, now) else {
            return;
        };
        self.accepted = now;
        match stuck {
            StallCause::ShorterLog => self.diverge_from_shorter(&leader, self.saved_term()),
            StallCause::Unexplained => {
                if let Some(connection) = self.connection(&leader) {
                    connection.abort();
                }
                log::warn!(
                    "{}: replication has stalled; reconnecting to the Raft leader. Appends rejected since startup: {}",
                    self.name,
                    self.counts.refused_appends
                );
                self.report(RebuildReason::Stalled);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::testing::address;

    /// E7. `has_prev` is whether the leader's appends have a `prevLogIdx`. Its absence indicates
    /// that the leader's log is shorter than ours.
    #[test]
    fn follower_detects_stalled_replication_after_accepting_no_append_for_too_long() {
        let (leader, start) = (address("A"), Instant::now());
        let long = limits::STALL_TIME;
        for (since, has_prev, stuck) in [
            (long / 2, true, None),
            (long / 2, false, None),
            (long, true, Some(StallCause::Unexplained)),
            (long, false, Some(StallCause::ShorterLog)),
        ] {
            let mut peers = PeerTable::default();
            peers.note_prev(&leader, has_prev, start);
            let found = peers.stuck(&leader, start, start + since);
            assert_eq!(found, stuck, "{since:?} {has_prev}");
        }
    }
}
