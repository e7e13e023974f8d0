//! This member's Raft state: log, vote, key-value store and disk handle.
//!
//! The member shares the state with openraft's log store and state machine. A borrow must never be
//! held across an await. This file recovers the state and applies entries and snapshots; `vote`
//! maps the vote to and from the persisted hard state, and `rest` decides which entries are written.

pub(super) mod rest;
mod vote;

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use event_listener::Event;
use futures_channel::oneshot;
use pysyncobj::Value;
use pysyncobj::address::Address;
use pysyncobj::ids::{EntryId, LogIndex, Term};
use pysyncobj::snapshot::Snapshot;

use self::rest::Resting;
use super::checkpoint::{self, CheckpointError, CheckpointState};
use super::counted_cell::CountedCell;
use super::epoch::{EpochId, EpochTerm};
use super::expiries::ServerExpiries;
use super::follower::{EngineAppend, VoteView};
use super::holders::LastHolders;
use super::log::{Log, id_of};
use super::proposals::StateView;
use super::reservation::TermReservation;
use super::types::{LogId, Members, StoredMembership, log_id, membership};
use crate::disk::{
    Disk, DiskError, Diverged, PeerEvidence, Recovered, StoredEntry, VoterStatus, Worker,
};
use crate::kv::{Applied, Call, Change, Poison, RecentChanges, Store, call_of};
use crate::patroni::leader_path;
use crate::reactor::Instant;
use crate::util::bugs::{Bug, planted};
use crate::util::limits::{DECODED_COMMAND_BYTES_MAX, DECODED_COMMANDS_MAX, LEADERS_FREED_MAX};

/// Handle through which the member and openraft's storage share the [`LocalState`].
pub type Shared = Rc<CountedCell<LocalState>>;

/// Receives `true` when the awaited entry is applied, or `false` if its index has another term.
pub type AppliedRx = oneshot::Receiver<bool>;

/// One member's log, vote, key-value store and disk handle. These change together, so they share
/// one cell.
pub struct LocalState {
    /// Our advertised address.
    pub me: Address,
    /// The Raft log, including membership and commit index.
    pub log: Log,
    /// The current vote. Either it is on disk, or a higher term is, which also prevents a second
    /// vote in its term after a crash.
    pub vote: VoteView,
    /// A newer vote that openraft is still saving.
    pub vote_pending: Option<VoteView>,
    /// Terms persisted in advance, so that votes in them need no fsync: S23 (slow disks).
    pub reservation: TermReservation,
    /// Whether this member may vote, or must abstain because it may have lost earlier votes and
    /// entries: S7 (voter eligibility).
    pub voter_status: VoterStatus,
    /// A leader's conflict with our committed log, if any: S2 (committed entries are permanent).
    pub diverged: Option<Diverged>,
    /// Whether a peer has reported that the cluster has data, and whether the leader listed us as a
    /// member while our log was empty. These facts decide when we may start voting (S7).
    pub peer_evidence: PeerEvidence,
    /// The key-value store, as of `applied`.
    pub store: Store,
    /// The index of the last applied entry.
    pub applied: LogIndex,
    /// Recent changes to the key-value store, if they are recorded for watch clients.
    pub recent: Option<Box<RecentChanges>>,
    /// The last holder of each of Patroni's leader keys, as of `applied`.
    pub holders: LastHolders,
    /// The last entry that openraft considers purged. `log` may still retain it.
    pub purged: Option<LogId>,
    /// Handle to the cluster's persistent storage.
    pub disk: Disk,
    /// The number of log appends that are not durable yet.
    pub writes_pending: usize,
    /// Whether a snapshot is installed in memory but not yet durable. openraft would accept a
    /// following append without waiting for it, violating S1 (durability before acknowledgement).
    pub is_installing: bool,
    /// Counts of expired keys and of entries that PySyncObj cannot apply, for `status`.
    pub counters: Counters,
    /// Patroni leader keys removed since this list was last drained: each cluster's key prefix, and
    /// whether the key expired or was deleted.
    pub leaders_freed: Vec<(Rc<str>, Freed)>,
    /// Recent expiries of Patroni's member keys.
    pub server_expiries: ServerExpiries,
    /// The entries that a witness has left unwritten: S32 (the resting witness).
    pub resting: Resting,
    /// The last log index recovered from disk. Applying entries up to this index again after a
    /// restart updates no event counters and produces no log messages.
    replayed_to: LogIndex,
    waiters: BTreeMap<LogIndex, (Term, oneshot::Sender<bool>)>,
    /// Decoded forms of the commands that we proposed and have not applied yet, in proposal order.
    decoded: VecDeque<(Arc<[u8]>, Call)>,
    changed: Rc<Event>,
}

/// The reason why a Patroni leader key was removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freed {
    /// The key's holder did not refresh it within its TTL.
    Expired,
    /// The key was deleted, for example by a primary that steps down.
    Released,
}

/// Counts of expired keys and of entries that PySyncObj cannot apply. Entries replayed from disk at
/// startup are excluded.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counters {
    /// The number of poison entries, which a PySyncObj node cannot apply (H1, H6).
    pub poison: u64,
    /// The number of expired keys.
    pub expired: u64,
}

impl LocalState {
    /// Builds the state from the data recovered from disk. `members` is the initial membership if
    /// there is no checkpoint.
    pub fn new(
        me: Address,
        members: Members,
        disk: Disk,
        recovered: Recovered,
        changed: Rc<Event>,
        now: Instant,
    ) -> Result<Self, CheckpointError> {
        let (state, mut log) = history(&recovered, members)?;
        let applied = log.commit();
        log.commit_to(recovered.commit.unwrap_or(LogIndex::FIRST));
        let replayed_to = log.last().index;
        let last = state.as_ref().map(|state| id_of(&state.last));
        let purged = last.filter(|last| last.index > LogIndex::FIRST).map(log_id);
        let store = state.map_or_else(|| Store::new(now), |state| Store::load(state.data, now));
        let vote = recovered.hard_state.as_ref().map_or_else(
            || VoteView {
                term: EpochTerm::default(),
                node: me.clone(),
                committed: false,
            },
            |hard| vote::of(hard, &me),
        );
        let hard = recovered.hard_state;
        let diverged = hard.as_ref().and_then(|hard| hard.diverged);
        let diverged = diverged.filter(|_| !planted(Bug::DivergedForgotten));
        let peer_evidence = hard
            .as_ref()
            .map(|hard| hard.peer_evidence)
            .unwrap_or_default();
        let resting = Resting::new(hard.as_ref().and_then(|hard| hard.rest));
        let voter_status = hard.map_or(VoterStatus::Recovering, |hard| hard.voter_status);
        Ok(Self {
            me,
            log,
            reservation: TermReservation::from_recovered_vote(&vote),
            vote,
            vote_pending: None,
            voter_status,
            diverged,
            peer_evidence,
            holders: LastHolders::of(&store, applied),
            store,
            applied,
            recent: None,
            purged,
            disk,
            writes_pending: 0,
            is_installing: false,
            counters: Counters::default(),
            leaders_freed: Vec::new(),
            server_expiries: ServerExpiries::default(),
            resting,
            replayed_to,
            waiters: BTreeMap::new(),
            decoded: VecDeque::new(),
            changed,
        })
    }

    /// Returns the index from which a leader must resend its log to prove that it has our committed
    /// entries: the point of divergence, if any, or else the start of the retained log.
    pub fn compared_from(&self) -> LogIndex {
        let contradicted = self.diverged.map(|diverged| diverged.ours.index);
        let first = contradicted.unwrap_or_else(|| self.log.first().next());
        first.min(self.log.commit())
    }

    /// Returns the other members, according to the latest membership in the log.
    pub fn others(&self) -> impl Iterator<Item = &Address> {
        let members = self.log.members().iter();
        members.filter(move |member| **member != self.me)
    }

    /// Starts recording changes to the key-value store in `recent`.
    pub fn follow_changes(&mut self) {
        self.recent = Some(Box::new(RecentChanges::new(self.applied)));
    }

    /// Wakes all tasks that wait for a change to this member's Raft state, such as its log or vote.
    pub fn notify(&self) {
        self.changed.notify(usize::MAX);
    }

    /// Returns a receiver that resolves once `id.index` is applied. It yields `true` if the entry
    /// at that index has the term `id.term`.
    pub fn await_applied(&mut self, id: EntryId) -> AppliedRx {
        let (sender, receiver) = oneshot::channel();
        if id.index <= self.applied {
            let same = self
                .log
                .id_at(id.index)
                .is_some_and(|at| at.term.term == id.term);
            let _ = sender.send(same);
        } else {
            self.waiters.insert(id.index, (id.term, sender));
        }
        receiver
    }

    /// Applies the entry at `index` to the key-value store and returns its effect.
    ///
    /// Returns `None` without applying anything unless `index` directly follows `applied`. Also
    /// returns `None` after replaying an entry recovered from disk, so that its effect is not
    /// counted and logged twice.
    pub fn apply(&mut self, index: LogIndex, now: Instant) -> Option<Applied> {
        if index != self.applied.next() {
            return None;
        }
        let entry = self.log.get(index)?;
        let (term, command) = (entry.entry.id.term, entry.entry.command.clone());
        let replayed = index <= self.replayed_to;
        self.store.replaying(replayed);
        let decoded = self.take_decoded(&command).map(Ok);
        let applied = match decoded.or_else(|| call_of(&command)) {
            Some(Ok(call)) => self.store.apply(index, &call, now),
            Some(Err(poison)) => nothing(Some(poison)),
            None => nothing(None),
        };
        self.applied = index;
        self.holders.record(&applied.change, &self.store);
        if let Some(recent) = &mut self.recent {
            recent.record(index, &applied.change, &self.store);
        }
        if let Some((expected, waiter)) = self.waiters.remove(&index) {
            let _ = waiter.send(expected == term);
        }
        if replayed {
            return None;
        }
        self.note_freed(&applied.change);
        self.counters.poison += u64::from(applied.poison.is_some());
        if let Change::Expired(key) = &applied.change {
            self.counters.expired += 1;
            self.server_expiries
                .note(key.as_str().unwrap_or_default(), now);
        }
        Some(applied)
    }

    /// Caches the decoded form of a command that we propose, to avoid decoding it again on apply.
    pub fn keep_decoded(&mut self, command: &Arc<[u8]>, call: Call) {
        let is_short = command.len() <= DECODED_COMMAND_BYTES_MAX;
        if is_short && self.decoded.len() < DECODED_COMMANDS_MAX {
            self.decoded.push_back((command.clone(), call));
        }
    }

    fn take_decoded(&mut self, command: &Arc<[u8]>) -> Option<Call> {
        // Discard the cached commands before this one. They were rejected, or were proposed in an
        // earlier term.
        while let Some((kept, call)) = self.decoded.pop_front() {
            if Arc::ptr_eq(&kept, command) {
                return Some(call);
            }
        }
        None
    }

    fn note_freed(&mut self, change: &Change) {
        let (keys, how) = match change {
            Change::Expired(key) => (std::slice::from_ref(key), Freed::Expired),
            Change::Deleted(keys) => (&**keys, Freed::Released),
            _ => return,
        };
        for path in keys.iter().filter_map(|key| leader_path(key.as_str()?)) {
            if self.leaders_freed.len() < LEADERS_FREED_MAX {
                self.leaders_freed.push((path.into(), how));
            }
        }
    }

    /// Returns `true` while committed entries recovered from disk remain to be applied.
    pub fn is_replaying(&self) -> bool {
        self.applied < self.replayed_to.min(self.log.commit())
    }

    /// Returns the membership as of `applied`, with the ID of the entry that set it. If that entry
    /// is compacted, the first retained entry takes its place.
    pub fn stored_membership(&self) -> StoredMembership {
        let mut at = self.applied;
        while self.log.members_from(at).is_none() {
            match at.prev() {
                Some(prev) if prev >= self.log.first() => at = prev,
                _ => break,
            }
        }
        let members = self.log.members_at(self.applied).clone();
        StoredMembership::new(self.log.id_at(at).map(log_id), membership(members))
    }

    /// Returns a checkpoint of the applied state, and the log entries after it.
    pub fn checkpoint(&self) -> (crate::disk::Checkpoint, Vec<StoredEntry>) {
        let tail = self.log.from(self.applied.next()).cloned().collect();
        (
            checkpoint::encode(&self.log, self.applied, &self.store),
            tail,
        )
    }

    /// Returns the applied state as a PySyncObj snapshot, with the ID of its last entry. Returns
    /// `None` until two entries are applied, because a snapshot carries the last two (spec 7.3).
    pub fn snapshot(&self) -> Option<(Snapshot, EntryId)> {
        let last = self.log.get(self.applied)?.entry.clone();
        let prev = self.log.get(self.applied.prev()?)?.entry.clone();
        let id = last.id;
        let data = self
            .store
            .iter()
            .map(|(k, v)| (k.clone(), v.clone()))
            .collect();
        let members = self.log.members_at(self.applied).iter().cloned().collect();
        Some((
            Snapshot {
                data,
                last,
                prev,
                members,
            },
            id,
        ))
    }

    /// Returns the index after which the caller must truncate the log before passing `append` to
    /// openraft, or `None` if no such step is needed. Pass `None` as `append` for a snapshot.
    ///
    /// E10: openraft tracks at most one uncommitted membership change and assumes that the previous
    /// one is committed. If a leader overwrites both, openraft panics or keeps members that never
    /// existed. The caller therefore truncates the log and rebuilds the engine from it.
    pub fn truncation_before(&self, append: Option<&EngineAppend>) -> Option<LogIndex> {
        if self.log.pending_changes() < 2 {
            return None;
        }
        let Some(append) = append else {
            return Some(self.log.commit());
        };
        let rewritten = append.entries.iter().find(|(epoch, entry)| {
            let theirs = EpochId::new(*epoch, entry.id);
            self.log
                .id_at(theirs.index)
                .is_some_and(|ours| ours != theirs)
        });
        rewritten.and_then(|(_, entry)| entry.id.index.prev())
    }

    /// Removes the entries after `index`, in memory and on disk. openraft must be stopped or have
    /// requested the truncation.
    pub fn truncate_after(&mut self, index: LogIndex) {
        self.log.truncate_after(index);
        let last = self.log.last().index;
        self.replayed_to = self.replayed_to.min(last);
        self.disk.truncate_after(last);
    }

    /// Returns a view of the log and the key-value store for validating proposals.
    pub fn held(&self) -> StateView<'_> {
        StateView {
            log: &self.log,
            store: &self.store,
            applied: self.applied,
        }
    }

    /// Replaces the in-memory log and key-value store with a leader's snapshot.
    pub fn install(&mut self, state: CheckpointState, now: Instant) {
        self.log = state.log();
        self.resting.close_gap();
        self.applied = self.log.commit();
        self.purged = self.log.id_at(self.applied).map(log_id);
        self.store = Store::load(state.data, now);
        self.holders = LastHolders::of(&self.store, self.applied);
        if self.recent.is_some() {
            self.follow_changes();
        }
        let applied = self.applied;
        self.replayed_to = self.replayed_to.min(applied);
        self.waiters = self.waiters.split_off(&applied.next());
    }
}

/// Opens a cluster's data directory. A malformed checkpoint or a gap in the log is handled like any
/// other corruption: S15 (recoverable state).
///
/// # Errors
/// As [`Disk::open`].
pub fn open(
    dir: &Path,
    worker: &Worker,
) -> impl Future<Output = Result<(Disk, Recovered), DiskError>> + 'static {
    Disk::open_readable(dir, worker, |recovered| {
        let history = history(recovered, Members::new());
        history.map(drop).map_err(|error| error.to_string())
    })
}

/// Decodes the recovered checkpoint, if any, and rebuilds the log, committed up to that checkpoint.
/// `members` is the initial membership if there is no checkpoint.
pub(crate) fn history(
    recovered: &Recovered,
    members: Members,
) -> Result<(Option<CheckpointState>, Log), CheckpointError> {
    let saved = recovered.checkpoint.as_ref();
    let state = saved
        .map(|saved| checkpoint::decode(&saved.body))
        .transpose()?;
    let mut log = state
        .as_ref()
        .map_or_else(|| Log::initial(members), CheckpointState::log);
    let behind = log.last().index;
    for stored in &recovered.entries {
        if stored.entry.id.index > behind && !log.push(stored.clone()) {
            return Err(CheckpointError);
        }
    }
    Ok((state, log))
}

fn nothing(poison: Option<Poison>) -> Applied {
    Applied {
        result: Value::None,
        change: Change::Nothing,
        poison,
    }
}
