//! Tracks the holder of one PostgreSQL cluster's leader key. A change of holder is recorded as a
//! failover only once the promotion of the new holder is observed.

use std::rc::Rc;
use std::time::{Duration, SystemTime};

use super::reverted::WalWatch;
use super::{LeaderKey, LossRecords, Moment, PrimaryChange};
use crate::failover::{Failover, FailoverCause, Loss, MarkRecord, StoredMark, Trigger};
use crate::patroni::{Name, ReportedRole, scope_of};
use crate::raft::local_state::Freed;
use crate::reactor::Instant;
use crate::util::format::{ms, shown};

/// The current and previous holders of one PostgreSQL cluster's leader key.
#[derive(Debug, Clone)]
pub(super) struct Primary {
    /// The holder of the leader key, or `None` while the key is free.
    pub(super) holder: Option<Rc<str>>,
    /// The most recent holder, which is retained while the key is free.
    last: Rc<str>,
    /// The server that was primary before the leader key's most recent holder.
    pub(super) before: Option<Rc<str>>,
    /// When the most recent holder took the leader key, or `None` if it already held the key when
    /// this process first saw it.
    pub(super) since: Option<Instant>,
    /// How often another server has taken the key since this witness started.
    pub(super) changes: u64,
    /// Whether this state comes from the saved history and the key has not been observed yet.
    pub(super) recalled: bool,
    /// The leader key's last known write timestamp. A new value means that the key was refreshed.
    updated: f64,
    /// When the most recent holder was last seen to refresh the leader key.
    pub(super) refreshed: Option<Instant>,
    /// The start and the end of its last silence, until it has run as the primary again.
    silence: Option<(Instant, Instant)>,
    /// Since when it has reported that PostgreSQL does not run, as during the shutdown of a switchover.
    stopping_since: Option<Instant>,
    /// Whether this primary held the leader key before this process started.
    is_older: bool,
    /// When this process first saw it refresh the leader key as a running primary.
    watched_since: Option<Instant>,
    /// How much of the most recent holder's time as a running primary this process has seen.
    watched: Watched,
    /// Whether the leader key expired or was deleted, and when.
    pub(super) freed: Option<(Freed, Instant)>,
    /// The last WAL position that the leader key's most recent holder reported.
    lsn: Option<u64>,
    /// Whether the most recent holder has lost WAL, also while the leader key was free.
    pub(super) wal: WalWatch,
    /// The synchronous standbys of the last promoted primary.
    in_sync: Vec<Name>,
    /// The last mark that was stored before the leader key's most recent holder stored its own.
    mark: MarkRecord,
    /// The evidence for the trigger of the change of primary that is pending or in progress.
    trigger: Option<Trigger>,
    /// The failover in progress, if the leader key's new holder has not been promoted yet.
    pub(super) takeover: Option<Takeover>,
}

/// The extent to which this process has seen a running primary renew its leader key. The DCS shows later
/// that the key has changed hands, but neither who deleted it nor whether commits were waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Watched {
    Never,
    /// This member has been disconnected since.
    Earlier,
    ToTheEnd,
}

/// A failover in progress: a server other than the last promoted primary has acquired the leader
/// key, but is not promoted yet.
#[derive(Debug, Clone)]
pub(super) struct Takeover {
    from: Rc<str>,
    cause: FailoverCause,
    watched: Watched,
    /// When the old primary last refreshed or released the key, if this witness observed that.
    lost: Option<Instant>,
    /// The start of a silence that preceded the release, as during a reboot within the `ttl`.
    silent_since: Option<Instant>,
    /// Whether the release came so soon after this process's start that the fault may be older.
    is_just_watched: bool,
    /// The timestamp of the old primary's last renewal of the leader key, by which the record of a
    /// fast failover is looked up.
    renewed: f64,
    at: SystemTime,
    /// The last WAL position of the old primary, if this witness observed the takeover as it
    /// happened.
    old_lsn: Option<u64>,
}

impl Primary {
    fn new(last: &str) -> Self {
        Self {
            holder: None,
            last: last.into(),
            before: None,
            since: None,
            changes: 0,
            recalled: false,
            updated: 0.0,
            refreshed: None,
            silence: None,
            stopping_since: None,
            is_older: false,
            watched_since: None,
            watched: Watched::Never,
            freed: None,
            lsn: None,
            wal: WalWatch::default(),
            in_sync: Vec::new(),
            mark: MarkRecord::default(),
            trigger: None,
            takeover: None,
        }
    }

    /// Starts tracking a leader key that has no saved history, with its current holder as primary.
    pub(super) fn found(key: &LeaderKey<'_>) -> Self {
        Self {
            holder: Some(key.holder.into()),
            updated: key.updated,
            lsn: key.lsn,
            ..Self::new(key.holder)
        }
    }

    /// Restores the last and the previous primary from a failover that was saved before a restart.
    pub(super) fn recalled(failover: &Failover) -> Self {
        Self {
            before: failover.from.as_deref().map(Into::into),
            recalled: true,
            is_older: true,
            ..Self::new(&failover.to)
        }
    }

    /// Compares the leader key with its previous state, and returns the change, if any. `current`
    /// is whether this witness receives changes as they happen. `is_late` tells whether a time without a
    /// refresh is a silence.
    pub(super) fn compare(
        &mut self,
        key: Option<&LeaderKey<'_>>,
        current: bool,
        moment: Moment,
        is_late: impl Fn(Duration) -> bool,
    ) -> Option<PrimaryChange> {
        let is_late = |from: Instant, to: Instant| is_late(to.saturating_duration_since(from));
        let holder = key.map(|key| key.holder);
        let changed = holder != self.holder.as_deref();
        if !current {
            self.watched = self.watched.min(Watched::Earlier);
        }
        let Some(key) = key else {
            self.holder = None;
            let how = self.freed.map(|(how, _)| how);
            return changed.then(|| PrimaryChange::Lost(self.last.clone(), how));
        };
        let same = *key.holder == *self.last;
        let recalled = std::mem::take(&mut self.recalled);
        let is_seen = current && !recalled;
        let (freed, refreshed, renewed) = (self.freed.take(), self.refreshed, self.updated);
        if !same || self.updated.to_bits() != key.updated.to_bits() {
            // A refresh of the leader key that we see while catching up on the Raft log may be old,
            // so its time is unknown.
            self.refreshed = is_seen.then_some(moment.now);
            if same && is_seen && key.is_promoted && key.lsn.is_some() {
                self.watched = Watched::ToTheEnd;
                self.watched_since.get_or_insert(moment.now);
                self.silence.take_if(|(_, end)| is_late(*end, moment.now));
            }
            if let Some(last) = refreshed.filter(|it| same && is_seen && is_late(*it, moment.now)) {
                self.silence = Some((last, moment.now));
            }
        }
        self.updated = key.updated;
        if same {
            self.lsn = key.lsn.or(self.lsn);
        }
        if !changed {
            return None;
        }
        let by: Rc<str> = key.holder.into();
        self.holder = Some(by.clone());
        if same && recalled {
            return Some(PrimaryChange::Found(by));
        }
        self.since = Some(moment.now);
        if same {
            return Some(PrimaryChange::Back(by));
        }
        self.wal = WalWatch::default();
        self.changes = self.changes.saturating_add(1);
        let from = std::mem::replace(&mut self.last, by.clone());
        let stopping_since = self.stopping_since.take();
        let (cause, lost) = match freed {
            Some((Freed::Expired, _)) => (FailoverCause::Expired, refreshed),
            Some((Freed::Released, at)) => (FailoverCause::Released, stopping_since.or(Some(at))),
            // Stall failover does this, and leaves a record.
            None => (FailoverCause::Unknown, Some(moment.now)),
        };
        let released = lost.filter(|_| cause == FailoverCause::Released);
        let (silence, is_older) = (self.silence.take(), std::mem::take(&mut self.is_older));
        let watched_since = self.watched_since.take().filter(|_| is_older);
        let silent_since = released.and_then(|at| {
            let last = refreshed.filter(|it| is_late(*it, at));
            silence.map(|(start, _)| start).or(last)
        });
        let is_just_watched = released
            .zip(watched_since)
            .is_some_and(|(at, since)| !is_late(since, at));
        let at = taken_at(key, is_seen, moment);
        let watched = std::mem::replace(&mut self.watched, Watched::Never);
        // If the leader key's previous holder was never promoted, the failover still counts from
        // the primary before it.
        let takeover = self.takeover.take().unwrap_or(Takeover {
            from: from.clone(),
            cause,
            watched,
            lost: lost.filter(|_| is_seen),
            silent_since,
            is_just_watched,
            renewed,
            at,
            old_lsn: self.lsn.filter(|_| is_seen),
        });
        self.lsn = key.lsn;
        let takeover = Takeover { at, ..takeover };
        self.takeover = Some(takeover).filter(|it| it.from != by);
        self.before = self.takeover.as_ref().map(|it| it.from.clone());
        Some(PrimaryChange::Taken { by, from })
    }

    /// Remembers the standbys in the `sync` key, which a new primary overwrites before its promotion.
    pub(super) fn note_sync(&mut self, path: &str, records: &dyn LossRecords) {
        let primary = self.takeover.as_ref().map_or(&self.last, |it| &it.from);
        let primary = Name::from(primary.clone());
        if let Some(sync) = records.sync(path).filter(|it| it.leader.is_like(&primary)) {
            self.in_sync = sync.standbys;
        } else if self.holder.is_some() && self.takeover.is_none() {
            self.in_sync.clear();
        }
    }

    /// Remembers the mark during a failover, because the new primary replaces it.
    pub(super) fn note_mark(&mut self, path: &str, records: &dyn LossRecords) {
        let record = self.takeover.as_ref().map(|_| records.mark(path));
        let is_inherited = |it: &StoredMark| it.is_abandoned || *it.author != *self.last;
        match record {
            Some(record) if !record.mark.as_ref().is_some_and(is_inherited) => {}
            _ => self.mark = record.unwrap_or_default(),
        }
    }

    /// Returns `true` if the mark is evidence against a failover without loss. A standby overwrites its WAL
    /// with that of a reverted primary that runs, and confirms that primary's commits.
    fn is_contradicted_by_mark(&self, from: &Rc<str>, promoted_at: Option<u64>) -> bool {
        let is_missing =
            |it: &StoredMark| it.is_abandoned || promoted_at.is_some_and(|at| at < it.lsn);
        let has_run_reverted = self.trigger == Some(Trigger::MarkNotShown)
            && self.mark.absence(&from.clone().into()).is_some();
        has_run_reverted || self.mark.mark.as_ref().is_some_and(is_missing)
    }

    /// Collects the evidence for the trigger, which lasts only seconds: the new primary deletes the
    /// request, and the old one restarts as a standby.
    pub(super) fn note_trigger(&mut self, path: &str, records: &dyn LossRecords) {
        let request = records.request(path);
        let former = match (&self.takeover, &self.holder) {
            (Some(takeover), _) => &takeover.from,
            (None, None) => &self.last,
            (None, Some(_)) => return self.trigger = request,
        };
        let by_report = || match records.report(path, former)? {
            (ReportedRole::Demoted, _) => Some(Trigger::Crash),
            (ReportedRole::Primary, false) => Some(Trigger::Shutdown),
            _ => None,
        };
        // A crashed primary also reports that it is not running, before it is demoted.
        let is_certain = |it: &Trigger| *it != Trigger::Shutdown;
        let by_refusal = || {
            let record = records.mark(path);
            record
                .refusal(&former.clone().into())
                .map(|_| Trigger::MarkNotShown)
        };
        // A server is also refused after it has lost the key for another reason.
        let is_first = self.trigger.is_none();
        let certain = request.or(self.trigger.filter(is_certain));
        let certain = certain.or_else(|| by_refusal().filter(|_| is_first));
        self.trigger = certain.or_else(by_report).or(self.trigger);
    }

    /// Notes the start of a switchover's shutdown. Writes end with it, long before the release of the key if a
    /// checkpoint or a logical consumer is slow.
    pub(super) fn note_shutdown(&mut self, path: &str, records: &dyn LossRecords, now: Instant) {
        if self.holder.is_some() {
            let is_stopping = self.trigger == Some(Trigger::Switchover)
                && (records.report(path, &self.last)).is_some_and(|(_, runs)| !runs);
            self.stopping_since = is_stopping.then(|| self.stopping_since.unwrap_or(now));
        }
    }

    /// Returns the failover once the holder of `key` reports its promotion.
    pub(super) fn complete(
        &mut self,
        path: &str,
        key: &LeaderKey<'_>,
        now: Instant,
        records: &dyn LossRecords,
    ) -> Option<Failover> {
        let takeover = self.takeover.take_if(|_| key.is_promoted)?;
        // The new primary's current WAL position is past its promotion point and would understate
        // the data loss, so use the earliest of the known positions.
        let parent = key.timeline.and_then(|it| it.checked_sub(1));
        let switchpoint = parent.and_then(|it| records.switchpoint(path, it));
        let fork = records.diverged_at(path, &self.last);
        let new_lsn = [fork, switchpoint, key.lsn].into_iter().flatten().min();
        // The positions alone would report a possible loss for a standby that had every commit.
        let can_judge = takeover.watched > Watched::Never || records.sync(path).is_none();
        let is_unrequested = matches!(
            self.trigger,
            None | Some(Trigger::Crash | Trigger::MarkNotShown)
        );
        let has_missed_fault = takeover.is_just_watched && is_unrequested;
        let old_lsn = takeover.old_lsn.filter(|_| can_judge && !has_missed_fault);
        let was_synchronous = old_lsn.is_some()
            && !self.is_contradicted_by_mark(&takeover.from, new_lsn)
            && self
                .in_sync
                .iter()
                .any(|it| it.is_like(&self.last.clone().into()))
            && records.trusts_sync_key(path, &self.last);
        let early = records.early_release(takeover.renewed);
        let early = early.filter(|_| takeover.cause == FailoverCause::Released);
        // A handover is recorded under the creation time of the key that it has written.
        let created = key
            .created
            .and_then(|it| it.duration_since(SystemTime::UNIX_EPOCH).ok());
        let early = early.or_else(|| records.early_release(created?.as_secs_f64()));
        // Fast failover deletes the key as Patroni does. Its record is found by the last renewal, which a
        // member that was away has missed.
        let is_ambiguous =
            takeover.cause == FailoverCause::Released && takeover.watched < Watched::ToTheEnd;
        let cause = if is_ambiguous {
            FailoverCause::Unknown
        } else {
            takeover.cause
        };
        let (cause, detection) = early.unwrap_or((cause, Duration::ZERO));
        let silent_since = takeover
            .silent_since
            .filter(|_| early.is_none() && is_unrequested);
        let without = (silent_since.or(takeover.lost))
            .filter(|_| cause != FailoverCause::Unknown && (early.is_some() || !has_missed_fault))
            .map(|it| now.saturating_duration_since(it) + detection);
        // Only a manual failover follows the loss of a key that its holder did not release.
        let trigger = self.trigger.take();
        let trigger =
            trigger.filter(|it| cause == FailoverCause::Released || *it == Trigger::ManualFailover);
        // A member that has just started has seen neither the request nor the release.
        let is_of_maintenance = records.maintenance_successor() == Some(key.holder)
            && matches!(cause, FailoverCause::Released | FailoverCause::Unknown)
            && trigger.is_none_or(|it| it == Trigger::Switchover);
        Some(Failover {
            timeline: key.timeline,
            at: takeover.at,
            without_ms: without.map(ms),
            cause,
            trigger,
            is_of_maintenance,
            loss: Loss::new(was_synchronous, old_lsn, new_lsn)
                .except_for(records.asynchronous_committers(path)),
            ..failover(path, Some(&takeover.from), &self.last)
        })
    }
}

/// Returns when the holder acquired the leader key. This is the current time if the change was
/// `seen` as it happened. Otherwise it is the key's creation time, unless that is in the future.
pub(super) fn taken_at(key: &LeaderKey<'_>, seen: bool, moment: Moment) -> SystemTime {
    let created = key.created.filter(|at| !seen && *at < moment.wall);
    created.unwrap_or(moment.wall)
}

/// Returns a failover record in which only the scope and the server names are set.
pub(super) fn failover(path: &str, from: Option<&str>, to: &str) -> Failover {
    Failover {
        number: 0,
        scope: shown(scope_of(path)),
        path: shown(path),
        from: from.map(shown),
        to: shown(to),
        timeline: None,
        at: SystemTime::UNIX_EPOCH,
        without_ms: None,
        cause: FailoverCause::Unknown,
        is_of_maintenance: false,
        trigger: None,
        loss: Loss::default(),
    }
}
