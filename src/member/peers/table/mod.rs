//! The peer table: one record per peer with the state that it has reported since our startup. The
//! table does no I/O and reads no clock.
//!
//! This file defines the records and paces `status` requests. The other files, in reading order:
//!
//! * `raft_messages`: terms, votes and log positions learned from Raft messages.
//! * `dialled`: confirms the identity of the node behind an outgoing connection.
//! * `orphaned`: detects peers that have lost committed entries.
//! * `apply_progress`: detects peers that cannot apply their log.

mod apply_progress;
pub(super) mod dialled;
mod orphaned;
mod raft_messages;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::Term;
use pysyncobj::utility::{ClientUrl, PG_WITNESS, StatusReply, is_of_witness, keeps_its_term};

use self::apply_progress::ApplyProgress;
use self::orphaned::MissingEntries;
use self::raft_messages::LinkRecord;
use crate::failover::{DiskFault, VoteRefusal};
use crate::member::eligibility::survey::HostState;
use crate::raft::reconcile::GracePeriod;
use crate::reactor::Instant;
use crate::util::limits::{PEER_RECORDS_MAX, STATUS_FRESH};

/// Number of failed `status` requests after which a peer that we dialled no longer counts as
/// connected ([`PeerTable::is_mute`]). A peer that dialled us is trusted instead, because
/// connections may be possible in only one direction.
const FAILED_REQUESTS_MAX: u32 = 3;

/// Validity period of a `status` that omits us from the membership. A peer that rejects our
/// connection is polled every second.
const OMISSION_TIME: Duration = Duration::from_secs(5);

/// Interval between the completion of a `status` request and the next request to the same peer.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A member's rank as a Raft leader. Leadership is transferred automatically only to a higher rank.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TakesLeadership {
    /// The follower ignores transfer requests, or its version is unknown.
    #[default]
    Never,
    /// A witness, which should lead only while no data node can.
    Witness,
    /// pg-witness on a data node (`etcd3`).
    Etcd3Node,
    /// A data node with PySyncObj 0.3.16 or later (`raft`).
    RaftNode,
}

impl TakesLeadership {
    /// Returns the rank of a member with this version.
    pub fn of(version: &str) -> Self {
        match keeps_its_term(version) {
            Some(true) => Self::RaftNode,
            Some(false) => Self::Never,
            None if is_of_witness(version) => Self::Witness,
            None if version.starts_with(PG_WITNESS) => Self::Etcd3Node,
            None => Self::Never,
        }
    }
}

/// Cached fields of a peer's latest `status` reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastStatus {
    /// The peer's reported version, sanitized for display.
    pub version: Rc<str>,
    /// The peer's commit index.
    pub commit: u64,
    /// The peer's current term.
    pub term: Term,
    /// The leader according to the peer.
    pub leader: Option<Address>,
    /// False if the peer reports that it cannot vote.
    pub has_vote: bool,
    /// The fault that the peer reports of its disk. It is used only for the assessment.
    pub disk: Option<DiskFault>,
    /// URL at which the peer serves etcd clients on other hosts.
    pub etcd3: Option<Box<ClientUrl>>,
    /// Members that the peer reports as disconnected.
    pub misses: Box<[Address]>,
    /// True if the peer lists this member in its Raft group.
    pub lists_us: bool,
    /// True if the peer is connected to a quorum of its group.
    pub has_quorum: bool,
    /// The state by which a recovery is judged (S28, forced recovery).
    pub host: HostState,
    /// Time at which the reply was received.
    pub at: Instant,
}

/// The state reported by one peer, kept in one record so that one function handles a reconnect.
///
/// Per-peer state with a different lifetime, or without influence on decisions, is kept elsewhere:
///
/// * For one term as leader: replication progress in [`Leader`](crate::raft::leader::Leader), and
///   the catch-up time and snapshot transfer in `Leadership`.
/// * During recovery: `status` results, regardless of connections, in
///   [`Eligibility`](crate::member::eligibility::recovery::Eligibility).
/// * Until the next request: the unknown nodes that the peer lists, in `PendingMembers`.
/// * The connection and its buffers, in `PeerConnection`.
#[derive(Debug, Clone, Default)]
pub struct PeerRecord {
    // --- Identity and capabilities ------------------------------------------
    last_status: Option<LastStatus>,
    pub(in crate::member) verified: bool,
    takes_leadership: TakesLeadership,
    forgets_terms: bool,
    omits_us: bool,
    /// Time of the `status` reply that set `takes_leadership`, `forgets_terms` and `omits_us`.
    answered: Option<Instant>,

    // --- Log state ----------------------------------------------------------
    pub(in crate::member) lack: Option<MissingEntries>,
    pub(in crate::member) to_be_led: bool,
    pub(in crate::member) applying: Option<ApplyProgress>,

    // --- State learned from Raft messages -----------------------------------
    /// Highest term received from the peer on any connection.
    pub(in crate::member) seen: Term,
    /// The time for which the peer has led without us during the current quarantine.
    grace_period: GracePeriod,
    /// State that is valid only for the peer's most recent connection.
    pub(in crate::member) link: LinkRecord,

    // --- Status requests ----------------------------------------------------
    /// True while a `status` request that checks the peer's identity and log is in flight.
    asking: bool,
    /// Earliest time for the next `status` request that checks the peer's identity and log.
    pause: Option<Instant>,
    /// Number of failed attempts to check the peer's `status` since it last connected.
    pub(in crate::member) unanswered: u32,
    /// True while a request to refresh `last_status` is in flight.
    refreshing: bool,
    silent: bool,

    // --- Detection of a wrong node at the peer's address --------------------
    /// The other node that last replied at the peer's address. `Some(None)` if that node reported
    /// no address of its own.
    pub(in crate::member) answered_by: Option<Option<Address>>,
    /// Number of times that a wrong node has started to reply at the peer's address.
    pub(in crate::member) misdirected: u64,
    /// Number of consecutive replies in which the peer reported us as disconnected although our
    /// outgoing connection was up.
    pub(in crate::member) unlinked: u32,

    // --- Rejected candidates and leaders ------------------------------------
    /// Reason for our latest refusal to vote for the peer.
    refused: Option<VoteRefusal>,
    /// Latest term in which the peer claimed leadership although that term had another leader.
    second_leader: Option<Term>,
    /// Time at which we last ignored the peer's claim to be leader.
    ignored: Option<Instant>,
}

impl PeerRecord {
    fn is_fully_checked(&self) -> bool {
        self.verified
            && self.lack.is_none()
            && self.answered_by.is_none()
            && !self.applying.is_some_and(ApplyProgress::is_open)
    }
}

/// The records of all peers. They are boxed because each `BTreeMap` node reserves space for eleven
/// values.
#[derive(Debug, Default)]
pub struct PeerTable(BTreeMap<Address, Box<PeerRecord>>);

impl PeerTable {
    pub(in crate::member) fn get(&self, peer: &Address) -> Option<&PeerRecord> {
        self.0.get(peer).map(AsRef::as_ref)
    }

    pub(in crate::member) fn records(&self) -> impl Iterator<Item = (&Address, &PeerRecord)> {
        self.0.iter().map(|(peer, record)| (peer, record.as_ref()))
    }

    fn records_mut(&mut self) -> impl Iterator<Item = &mut PeerRecord> {
        self.0.values_mut().map(AsMut::as_mut)
    }

    pub(in crate::member) fn record(&mut self, peer: &Address) -> &mut PeerRecord {
        self.0.entry(peer.clone()).or_default()
    }

    /// Returns `true` if the peer's `status` was found compatible with our log since it last
    /// connected, or if the peer is trusted without a reply; see S13 (stale logs).
    pub fn is_verified(&self, peer: &Address) -> bool {
        self.get(peer).is_some_and(|record| record.verified)
    }

    /// Returns the condition under which leadership may be transferred to the peer.
    pub fn takes_leadership(&self, peer: &Address) -> TakesLeadership {
        let record = self.get(peer);
        record.map_or_else(TakesLeadership::default, |record| record.takes_leadership)
    }

    /// Returns `true` if the peer restarts at term 0, as PySyncObj up to 0.3.15 does (H7).
    pub fn forgets_terms(&self, peer: &Address) -> bool {
        self.get(peer).is_some_and(|record| record.forgets_terms)
    }

    /// Returns `true` if the peer has replied before, but the latest request to update its cached
    /// `status` failed. It may be down although TCP has not detected that yet.
    pub fn is_silent(&self, peer: &Address) -> bool {
        self.get(peer).is_some_and(|record| record.silent)
    }

    /// Returns `true` if the peer accepts connections but never replies, as happens after its Raft
    /// thread has died. Such a peer is not counted as connected.
    pub fn is_mute(&self, peer: &Address) -> bool {
        self.get(peer)
            .is_some_and(|record| !record.verified && record.unanswered >= FAILED_REQUESTS_MAX)
    }

    /// Returns `true` if the peer runs pg-witness, as a witness or on a data node.
    pub fn is_pg_witness(&self, peer: &Address) -> bool {
        self.last_status(peer)
            .is_some_and(|last| last.version.starts_with(PG_WITNESS))
    }

    /// Returns `true` if the peer runs pg-witness or has not reported its version.
    pub fn may_be_pg_witness(&self, peer: &Address) -> bool {
        self.last_status(peer).is_none() || self.is_pg_witness(peer)
    }

    /// Returns `true` if the peer reports that it is a witness rather than a data node.
    pub fn is_witness(&self, peer: &Address) -> bool {
        self.last_status(peer)
            .is_some_and(|last| is_of_witness(&last.version))
    }

    /// Returns `true` if the verified peer has a leader and does not list us as a member. This
    /// hints at our removal, of which PySyncObj does not notify us (H16).
    pub fn omits_us(&self, peer: &Address) -> bool {
        self.get(peer)
            .is_some_and(|record| record.verified && record.omits_us)
    }

    /// Returns `true` if the peer's `status` that [`Self::omits_us`] reads predates `time`.
    pub fn answered_before(&self, peer: &Address, time: Option<Instant>) -> bool {
        self.get(peer).is_some_and(|record| record.answered < time)
    }

    /// Returns `true` if the peer recently reported a leader and a membership that omits us.
    pub fn just_omitted_us(&self, peer: &Address, now: Instant) -> bool {
        self.get(peer).is_some_and(|record| {
            let answered = record.answered;
            let is_new = |at: Instant| now.saturating_duration_since(at) <= OMISSION_TIME;
            record.omits_us && answered.is_some_and(is_new)
        })
    }

    pub fn last_status(&self, peer: &Address) -> Option<&LastStatus> {
        self.get(peer)?.last_status.as_ref()
    }

    /// Returns the peer's latest `status`, unless it is older than two refresh intervals.
    pub fn recent_status(&self, peer: &Address, now: Instant) -> Option<&LastStatus> {
        let last = self.last_status(peer);
        last.filter(|last| now.saturating_duration_since(last.at) <= STATUS_FRESH * 2)
    }

    /// Returns `true` if the latest reply at the peer's address came from the node `other`.
    pub fn is_answered_by(&self, peer: &Address, other: &Address) -> bool {
        let by = self
            .get(peer)
            .and_then(|record| record.answered_by.as_ref()?.as_ref());
        by == Some(other)
    }

    /// Evicts the peers that are not `known` once the table exceeds [`PEER_RECORDS_MAX`]. They are
    /// kept until then because a leader that is not yet in our membership may prove our log stale
    /// (S13).
    pub fn forget_unknown(&mut self, known: impl Fn(&Address) -> bool) {
        if self.0.len() > PEER_RECORDS_MAX {
            self.0.retain(|peer, _| known(peer));
        }
    }

    /// Resets the peer's record after a reconnect, because the peer may have restarted.
    pub fn on_reconnect(&mut self, peer: &Address) {
        let record = self.record(peer);
        record.verified = false;
        record.lack = None;
        record.applying = None;
        record.to_be_led = false;
        record.silent = false;
        // Do not wait for a request from before the reconnect: its reply may be outdated.
        record.asking = false;
        // Request the peer's `status` without delay: its vote request may arrive at any moment, and
        // cannot be granted before that check.
        record.pause = None;
        record.unanswered = 0;
        record.link = LinkRecord::default();
    }

    // --- Status requests ----------------------------------------------------

    /// Returns `true` if the peer needs no further polling: it is verified, it has and applies our
    /// committed entries, and no other node replies at its address. An address with a wrong node is
    /// not dialled, so only polling can detect that it is correct again.
    pub fn is_fully_checked(&self, peer: &Address) -> bool {
        self.get(peer).is_some_and(PeerRecord::is_fully_checked)
    }

    /// Returns `true` if a `status` request to the peer is due, and marks it as in flight. A peer
    /// is polled until its identity, log and applied index are confirmed, and for as long as the
    /// caller sets `wanted`.
    pub fn begin_verification(&mut self, peer: &Address, wanted: bool, now: Instant) -> bool {
        let record = self.record(peer);
        let open = !record.is_fully_checked();
        let paused = record.pause.is_some_and(|until| until > now);
        (open || wanted) && !paused && !std::mem::replace(&mut record.asking, true)
    }

    /// Records that the `status` request that checks the peer has completed or failed, and delays
    /// the next one by the polling interval.
    pub fn end_verification(&mut self, peer: &Address, now: Instant) {
        let record = self.record(peer);
        record.asking = false;
        record.pause = Some(now + POLL_INTERVAL);
    }

    /// Records from the peer's `status` whether it lists us, accepts leadership transfers and
    /// persists its term. Caches `last_status`.
    pub fn answered(
        &mut self,
        peer: &Address,
        status: &StatusReply,
        last_status: LastStatus,
        me: &Address,
    ) {
        let listed = status.partners.iter().any(|p| p.address == *me);
        let record = self.record(peer);
        record.omits_us = status.leader.is_some() && !listed;
        record.takes_leadership = TakesLeadership::of(&status.version);
        record.forgets_terms = keeps_its_term(&status.version) == Some(false);
        record.answered = Some(last_status.at);
        record.last_status = Some(last_status);
    }

    /// Marks the peer as verified: its `status` gave no evidence that our log is stale (S13).
    pub fn verified(&mut self, peer: &Address) {
        self.record(peer).verified = true;
    }

    /// Returns `true` if the peer's cached `status` should be refreshed, and marks the refresh as
    /// in flight. A refresh is due if the cache is older than `fresh` or the previous refresh
    /// failed.
    pub fn begin_refresh(&mut self, peer: &Address, fresh: Duration, now: Instant) -> bool {
        let record = self.record(peer);
        let last = record.last_status.as_ref();
        let old = last.is_none_or(|last| now.saturating_duration_since(last.at) >= fresh);
        (old || record.silent) && !std::mem::replace(&mut record.refreshing, true)
    }

    /// Returns `true` if a refresh of the peer's cached `status` is in flight.
    pub fn is_refreshing(&self, peer: &Address) -> bool {
        self.get(peer).is_some_and(|record| record.refreshing)
    }

    /// Returns `true` if the peer last failed to reply or reported that it cannot vote. Either
    /// condition may have cleared since.
    pub fn was_missing(&self, peer: &Address) -> bool {
        let had_no_vote = self.last_status(peer).is_some_and(|last| !last.has_vote);
        had_no_vote || self.is_silent(peer)
    }

    /// Completes a `status` request started by [`PeerTable::begin_refresh`] and caches the reply.
    /// Unlike [`PeerTable::answered`], does not update whether the peer accepts leadership
    /// transfers or persists its term.
    pub fn end_refresh(&mut self, peer: &Address, answer: Option<LastStatus>) {
        let record = self.record(peer);
        record.refreshing = false;
        record.silent = answer.is_none() && record.last_status.is_some();
        record.last_status = answer.or(record.last_status.take());
    }

    // --- Rejected candidates and leaders ------------------------------------

    /// Records why the peer is refused a vote. Returns `true` if the reason changed and should be
    /// logged; a peer without a leader repeats its request every second.
    pub fn refuse(&mut self, peer: &Address, why: VoteRefusal) -> bool {
        self.record(peer).refused.replace(why) != Some(why)
    }

    /// Records that the peer claims to be a second leader of `term`. Returns `true` only the first
    /// time, because every heartbeat repeats the claim.
    pub fn claims(&mut self, peer: &Address, term: Term) -> bool {
        self.record(peer).second_leader.replace(term) != Some(term)
    }

    /// Records that we ignored the peer's claim to be leader.
    pub fn ignore(&mut self, peer: &Address, now: Instant) {
        self.record(peer).ignored = Some(now);
    }

    /// Forgets that we have ignored the peer's claim to be leader.
    pub fn heed(&mut self, peer: &Address) {
        self.record(peer).ignored = None;
    }

    /// Returns `true` if we ignored the peer's claim to be leader at most `within` ago.
    pub fn is_ignored(&self, peer: &Address, within: Duration, now: Instant) -> bool {
        let ignored = self.get(peer).and_then(|record| record.ignored);
        ignored.is_some_and(|at| now.saturating_duration_since(at) <= within)
    }
}

#[cfg(test)]
mod tests;
