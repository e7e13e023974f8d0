//! The leader's replication state for one connection to one follower.
//!
//! The invariant is S3 (no follower truncation): **no append has a `prev` below the follower's true
//! match index**, the length of the two logs' common prefix. PySyncObj truncates everything after
//! `prev`, even without a conflict (H8). The invariant holds because:
//!
//! * Every connection starts with a probe at our last entry. The probe starts one entry earlier
//!   only if the last entry is our NO_OP and the follower has been sent nothing in this term.
//! * A rejection (`reset`) reports either the length of the follower's shorter log or a conflict at
//!   `prev`. Both give an upper bound on the match index, and the next probe is sent exactly at
//!   that bound. A successful probe thus proves that the match index equals its `prev`, so it
//!   truncates none of our entries, however few it carries.
//! * After that, `prev` is the last index sent on this connection. Messages arrive in order, and no
//!   other leader appends to the follower in our term.
//!
//! A success therefore never rewinds replication, even if it acknowledges one entry too few, as
//! PySyncObj up to 0.3.11 does. A rejection takes effect only when no request is in flight, because
//! the replies that follow it are stale (H9 a).
//!
//! This file decides what to send and when; [`replies`] interprets the replies, [`batches`] delays the
//! entries for a witness, and [`snapshots`] replaces entries that the follower cannot use.

mod batches;
pub(super) mod replies;
mod snapshots;

use std::time::Duration;

use pysyncobj::ids::{EntryId, LogIndex, Term};

use super::inflights::{Inflights, Request};
use super::log_view::LogView;
use super::snapshot::{Chunk, Transfer};
use super::{CloseReason, ConnId};
use crate::reactor::Instant;
use crate::util::limits::{APPEND_BATCH_BYTES, APPEND_BATCH_ENTRIES, BACKLOG_BYTES_MIN};

/// The leader's heartbeat interval and reply timeout.
#[derive(Debug, Clone, Copy)]
pub struct LeadershipTiming {
    /// Interval between heartbeats. PySyncObj's `appendEntriesPeriod` is 0.1 s.
    pub heartbeat: Duration,
    /// A peer that has requests in flight and sends no reply for this long is disconnected.
    /// PySyncObj's `connectionTimeout` is 3.5 s.
    pub reply_timeout: Duration,
}

/// Multiplier of the reply timeout for a snapshot or a backlog. A follower sends no reply until it
/// has received and loaded all of it. The kernel still detects a failed link (`LINK_LOSS_TIME`).
const CATCH_UP_TIMEOUT_FACTOR: u32 = 10;

/// The follower's replication state on this connection.
#[derive(Debug)]
enum State {
    /// The connection is new, and the first probe has not been sent.
    Fresh(PriorEntries),
    /// The leader is searching for the match index, one probe at a time.
    Probe(Probe),
    /// The logs match. All entries through `sent` are on the follower or in flight.
    Replicate { sent: LogIndex },
    /// The follower needs a snapshot, usually because it lacks compacted entries.
    Snapshot(Transfer),
}

/// The entries of our term that a follower may already have when it connects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PriorEntries {
    /// The follower has no entry of this term: only we create them, and we have sent it none.
    NothingOf(Term),
    /// The follower may have been connected earlier in this term, so it may have any entry,
    /// including ones that it never acknowledged.
    Anything,
}

/// The state of the search for a follower's match index.
#[derive(Debug, Clone, Copy)]
struct Probe {
    /// Upper bound on the match index, and the `prev` of the next probe.
    bound: LogIndex,
    /// Number of consecutive probes that found a conflicting entry at `prev`.
    mismatches: u32,
    /// The last rejection did not narrow the search for the match index, so the next probe waits
    /// for the heartbeat timer instead of repeating immediately.
    paused: bool,
}

impl Probe {
    /// Starts a search for the match index at `bound`.
    fn at(bound: LogIndex) -> Self {
        Self {
            bound,
            mismatches: 0,
            paused: false,
        }
    }
}

/// A follower's rejection of an append, which the leader acts on once no request is in flight (H9
/// a). Of several rejections, the one that implies the lowest match index is kept.
#[derive(Debug, Clone, Copy)]
struct Refusal {
    /// New upper bound on the match index; `None` if not even the first entry can match.
    bound: Option<LogIndex>,
    /// The follower has a conflicting entry at `prev`.
    mismatch: bool,
}

/// Whether the heartbeat timer has fired in this poll.
#[derive(Debug, Clone, Copy)]
pub(super) enum Beat {
    No,
    /// A heartbeat is due on each connection that has sent nothing after `quiet_since`.
    Due {
        quiet_since: Instant,
    },
}

/// A message for the follower, or a request to prepare a snapshot for it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outgoing {
    Append { prev: EntryId, end: LogIndex },
    SnapshotNeeded,
    Chunk(Chunk),
    Idle,
    Pause,
}

/// The replication state of one connection in the current term.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) conn: ConnId,
    state: State,
    inflights: Inflights,
    refusal: Option<Refusal>,
    /// The follower's last reply acknowledged fewer entries than were sent (H10), so an empty
    /// append must follow to get the rest acknowledged.
    short: bool,
    /// Number of snapshot attempts since the follower last accepted a probe. Determines the delay
    /// before the next attempt.
    snapshot_failures: u32,
    /// The follower has our log but cannot apply it, and needs a snapshot; see [`Link::restore`].
    restore: bool,
    /// Lowest acceptable last index of a snapshot. An older one would truncate the follower's log.
    snapshot_end_min: LogIndex,
    /// The follower has been sent our whole log at some time since it connected.
    has_caught_up: bool,
    /// The latest append with entries was a backlog: a large one before the follower had caught up.
    pub(super) sends_backlog: bool,
    /// The commit index in the most recent append.
    commit_sent: Option<LogIndex>,
    /// The follower's last reply has acknowledged an append. A recovering witness acknowledges none.
    acknowledges: bool,
    /// The time of the last append that carried entries up to the end of our log.
    completed_at: Instant,
    /// The follower has been told to expect no heartbeat until the next batch.
    is_paused: bool,
    sent_at: Option<Instant>,
    heard_at: Instant,
}

impl Link {
    pub(super) fn new(conn: ConnId, holds: PriorEntries, now: Instant) -> Self {
        Self {
            conn,
            state: State::Fresh(holds),
            inflights: Inflights::default(),
            refusal: None,
            short: false,
            snapshot_failures: 0,
            restore: false,
            snapshot_end_min: LogIndex::FIRST,
            has_caught_up: false,
            sends_backlog: false,
            commit_sent: None,
            acknowledges: false,
            completed_at: now,
            is_paused: false,
            sent_at: None,
            heard_at: now,
        }
    }

    pub(super) fn unanswered(&self) -> usize {
        self.inflights.len()
    }

    /// Returns `true` if an append with entries is in flight.
    pub(super) fn is_busy(&self) -> bool {
        self.inflights.carry_entries()
    }

    pub(super) fn probe_from(&mut self, index: LogIndex) {
        if matches!(self.state, State::Fresh(_)) {
            self.state = State::Probe(Probe::at(index));
        }
    }

    /// Emits every message that can be sent on this connection now.
    pub(super) fn poll(
        &mut self,
        log: &impl LogView,
        now: Instant,
        beat: Beat,
        emit: &mut impl FnMut(Outgoing),
    ) {
        if let State::Fresh(holds) = self.state {
            self.state = State::Probe(Probe::at(first_probe(log, holds)));
        }
        self.begin_snapshot_repair(log, now);
        self.leave_compacted(log, now);
        match self.state {
            State::Fresh(_) => {}
            State::Probe(probe) => self.poll_probe(probe, log, now, beat, emit),
            State::Replicate { sent } => self.poll_replicate(sent, log, now, beat, emit),
            State::Snapshot(_) => self.poll_snapshot(now, beat, emit),
        }
    }

    fn poll_probe(
        &mut self,
        probe: Probe,
        log: &impl LogView,
        now: Instant,
        beat: Beat,
        emit: &mut impl FnMut(Outgoing),
    ) {
        if let Some(newest) = self.inflights.newest() {
            // H9 a: suppress heartbeats after a rejection. Otherwise the in-flight queue would
            // never drain when the round-trip time exceeds the heartbeat interval.
            let at = newest.request.end();
            if self.refusal.is_none() && self.beat_is_due(beat) {
                self.append_empty(at, log, now, emit);
            }
            return;
        }
        if probe.paused && !self.beat_is_due(beat) {
            return;
        }
        let Some(prev) = entry(log, probe.bound) else {
            return;
        };
        // After two conflicts, finding the match index may take many probes, so send them empty.
        let end = match probe.mismatches {
            0 | 1 => batch_end(log, prev.index),
            _ => prev.index,
        };
        self.append(prev, end, log, now, emit);
    }

    fn poll_replicate(
        &mut self,
        sent: LogIndex,
        log: &impl LogView,
        now: Instant,
        beat: Beat,
        emit: &mut impl FnMut(Outgoing),
    ) {
        if self.refusal.is_some() {
            return;
        }
        let Some(prev) = entry(log, sent) else {
            // The entry at `sent` has been compacted, but the snapshot must wait for the in-flight
            // requests. Send a heartbeat that needs no `prev`.
            if self.beat_is_due(beat) {
                self.idle(now, emit);
            }
            return;
        };
        if sent < log.last().index {
            if !self.inflights.carry_entries() && !self.inflights.is_full() {
                let end = batch_end(log, sent);
                self.append(prev, end, log, now, emit);
                self.state = State::Replicate { sent: end };
                return;
            }
        } else if self.inflights.is_empty() && (self.short || self.commit_sent < Some(log.commit()))
        {
            self.append(prev, sent, log, now, emit);
            return;
        }
        if self.beat_is_due(beat) {
            self.append_empty(sent, log, now, emit);
        }
    }

    fn append_empty(
        &mut self,
        at: LogIndex,
        log: &impl LogView,
        now: Instant,
        emit: &mut impl FnMut(Outgoing),
    ) {
        if !self.inflights.is_full()
            && let Some(prev) = entry(log, at)
        {
            self.append(prev, at, log, now, emit);
        }
    }

    fn append(
        &mut self,
        prev: EntryId,
        end: LogIndex,
        log: &impl LogView,
        now: Instant,
        emit: &mut impl FnMut(Outgoing),
    ) {
        let request = Request::Append {
            prev: prev.index,
            end,
        };
        if self.inflights.push(request, now).is_err() {
            return;
        }
        if request.carries_entries() {
            self.sends_backlog = !self.has_caught_up && is_large(log, prev.index, end);
            if end == log.last().index {
                self.completed_at = now;
            }
        }
        self.has_caught_up |=
            end == log.last().index && matches!(self.state, State::Replicate { .. });
        self.commit_sent = Some(log.commit());
        self.sent_at = Some(now);
        (self.short, self.is_paused) = (false, false);
        emit(Outgoing::Append { prev, end });
    }

    fn idle(&mut self, now: Instant, emit: &mut impl FnMut(Outgoing)) {
        self.sent_at = Some(now);
        emit(Outgoing::Idle);
    }

    fn beat_is_due(&self, beat: Beat) -> bool {
        match (self.sent_at, beat) {
            (None, _) => true,
            (Some(sent_at), Beat::Due { quiet_since }) => sent_at <= quiet_since,
            (Some(_), Beat::No) => false,
        }
    }

    /// Returns the time at which the connection times out, unless the follower replies or another
    /// snapshot chunk can be sent.
    pub(super) fn deadline(&self, timing: &LeadershipTiming) -> Option<Instant> {
        let patient = timing.reply_timeout.saturating_mul(CATCH_UP_TIMEOUT_FACTOR);
        if let State::Snapshot(Transfer::Sending(sending)) = &self.state {
            return Some(sending.moved_at + patient);
        }
        let oldest = self.inflights.oldest()?;
        let patience: Duration = match oldest.request {
            request if request.carries_entries() && self.sends_backlog => patient,
            Request::Append { .. } => timing.reply_timeout,
            Request::Snapshot { .. } => patient,
        };
        Some(oldest.sent_at.max(self.heard_at) + patience)
    }

    /// Returns the reason to close the connection if its deadline has passed.
    pub(super) fn overdue(&self, timing: &LeadershipTiming, now: Instant) -> Option<CloseReason> {
        (self.deadline(timing)? <= now).then_some(CloseReason::Silent)
    }
}

fn entry(log: &impl LogView, index: LogIndex) -> Option<EntryId> {
    let term = log.term_at(index)?;
    Some(EntryId { index, term })
}

/// Returns the `prev` index of a connection's first probe, normally our last index.
///
/// If the last entry is our term's only entry (the NO_OP) and the follower cannot have it yet,
/// returns the index before it, because most followers lack only that entry (spec 5.4).
fn first_probe(log: &impl LogView, holds: PriorEntries) -> LogIndex {
    let last = log.last();
    let before = last.index.prev().and_then(|index| entry(log, index));
    match (holds, before) {
        (PriorEntries::NothingOf(term), Some(before))
            if last.term == term && before.term != term =>
        {
            before.index
        }
        _ => last.index,
    }
}

/// Returns `true` if the commands after `prev` through `end` have [`BACKLOG_BYTES_MIN`].
fn is_large(log: &impl LogView, prev: LogIndex, end: LogIndex) -> bool {
    let indexes = (prev.next().get()..=end.get()).filter_map(LogIndex::new);
    indexes.map(|it| log.command_len(it)).sum::<usize>() >= BACKLOG_BYTES_MIN
}

/// Returns the last index of the batch that follows `prev`. A batch has up to
/// [`APPEND_BATCH_BYTES`] of commands, including the entry that crosses the limit. Entries are
/// never fragmented (H4).
fn batch_end(log: &impl LogView, prev: LogIndex) -> LogIndex {
    let last = log.last().index;
    let mut end = prev;
    let mut bytes = 0;
    for _ in 0..APPEND_BATCH_ENTRIES {
        if end >= last || bytes >= APPEND_BATCH_BYTES {
            break;
        }
        end = end.next();
        bytes += log.command_len(end);
    }
    end
}
