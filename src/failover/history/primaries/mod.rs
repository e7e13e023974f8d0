//! Tracks the primary of each PostgreSQL cluster, the failover history, and the servers whose
//! member keys disappeared recently.
//!
//! The key-value store contains only the current holder of each leader key. [`Primaries`] detects
//! changes by comparing it with the previous holder soon after each write. `primary` contains the
//! state machine for a single leader key.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use self::down_reports::DownPeriods;
use self::primary::{Primary, failover, taken_at};
use super::{Failover, FailoverCause, Trigger};
use crate::failover::{MarkRecord, Scope, Server};
use crate::patroni::recovery_record::RecoveryRecord;
use crate::patroni::servers::PostgresServer;
use crate::patroni::{Name, ReportedRole, Sync};
use crate::raft::local_state::Freed;
use crate::reactor::Instant;
use crate::util::format::ms;
use crate::util::limits::{
    CATCH_UP_TIME, FAILOVERS_MAX, FAILOVERS_SHOWN, GONE_SERVER_TIME, STATUS_MEMBERS_MAX,
    STATUS_SCOPES_MAX, STATUS_SERVERS_MAX,
};

mod down_reports;
mod primary;
mod reverted;

/// The current state of a Patroni leader key and of its holder.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LeaderKey<'a> {
    /// The name of the primary.
    pub holder: &'a str,
    /// The timestamp of the last write, which changes whenever the holder refreshes the key.
    pub updated: f64,
    /// When the holder took the key, by its own wall clock.
    pub created: Option<SystemTime>,
    /// The timeline that the holder reports.
    pub timeline: Option<u64>,
    /// The WAL position that the holder reports.
    pub lsn: Option<u64>,
    /// Whether the holder reports that its promotion has completed.
    pub is_promoted: bool,
    /// Whether `lsn` is a flushed position, which a power cut does not lower.
    pub reports_flush: bool,
}

/// Looks up the facts that determine a failover's cause and data loss: fast failover records,
/// timeline history, and the standby's earlier replication state.
pub trait LossRecords {
    /// Returns how the primary failed and how long that took to detect, if fast failover tried to
    /// delete the leader key that was last renewed at `renewed`.
    fn early_release(&self, renewed: f64) -> Option<(FailoverCause, Duration)>;

    /// Returns the request in Patroni's `failover` key, if it is due.
    fn request(&self, path: &str) -> Option<Trigger>;

    /// Returns the longest time between two refreshes of the leader key by a running Patroni.
    fn refresh_time(&self, path: &str) -> Duration;

    /// Returns the standby to which the holder of the maintenance lock switches over.
    fn maintenance_successor(&self) -> Option<&str>;

    /// Returns the role that a server's member key reports now, and whether its PostgreSQL is running.
    fn report(&self, path: &str, server: &str) -> Option<(ReportedRole, bool)>;

    /// Returns the position at which a timeline ended, according to Patroni's `history` key.
    fn switchpoint(&self, path: &str, timeline: u64) -> Option<u64>;

    /// Returns the position at which the WAL of `standby` had diverged before it took the leader
    /// key.
    fn diverged_at(&self, path: &str, standby: &str) -> Option<u64>;

    /// Returns the `sync` key, without its standbys while the sync check has not confirmed them.
    fn sync(&self, path: &str) -> Option<Sync>;

    /// Returns the mark, and the servers that were refused for lack of it.
    fn mark(&self, path: &str) -> MarkRecord;

    /// Returns the log index at which Patroni has written the key `initialize`.
    fn initialized(&self, path: &str) -> Option<i64>;

    /// Returns the last recovery of a cluster.
    fn recovery(&self, path: &str) -> Option<RecoveryRecord>;

    /// Returns `true` if the `sync` key could be trusted for `standby` before it took the leader key.
    fn trusts_sync_key(&self, path: &str, standby: &str) -> bool;

    /// Returns the list of the databases and roles whose commits do not wait for the standby.
    fn asynchronous_committers(&self, path: &str) -> Option<&str>;
}

/// When the store was read, and whether it was up to date then.
#[derive(Debug, Clone, Copy)]
pub struct Moment {
    /// The monotonic time of the read.
    pub now: Instant,
    /// The wall-clock time of the read, used only for the failover history.
    pub wall: SystemTime,
    /// Whether this witness is connected to its group and receives changes as they happen.
    pub connected: bool,
}

/// A change in the leader key or the primary of one PostgreSQL cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PrimaryChange {
    /// The named server already held the leader key when this process first saw the key.
    Found(Rc<str>),
    /// The named server lost the leader key, which is now free.
    Lost(Rc<str>, Option<Freed>),
    /// The last holder has taken the leader key again.
    Back(Rc<str>),
    /// Another server has taken the leader key.
    Taken {
        /// The server that now holds the leader key.
        by: Rc<str>,
        /// The server that held the leader key before.
        from: Rc<str>,
    },
    /// A new entry of the failover history: the server that took the leader key has completed its
    /// promotion, or is the first primary that this witness has seen.
    Complete(Box<Failover>),
}

/// A server that has a member key, or had one recently.
#[derive(Debug, Clone)]
struct KnownServer {
    /// The last known content of the member key.
    latest: PostgresServer,
    /// When the member key was found to be missing.
    gone: Option<Instant>,
    /// When the server started to report that it receives no WAL.
    unreplicated: Option<Instant>,
    down: DownPeriods,
}

/// The observed history of the primaries and servers in one Raft group.
#[derive(Debug, Default)]
pub struct Primaries {
    /// The state of each leader key, by the path of its scope.
    scopes: BTreeMap<Rc<str>, Primary>,
    /// The known servers, by the path of their scope and their name.
    servers: BTreeMap<(Rc<str>, Rc<str>), KnownServer>,
    /// The recent changes of primary, oldest first.
    failovers: VecDeque<Failover>,
    /// When our store is assumed to have caught up after startup or a reconnection. A change of
    /// primary that is seen before then may be old, so its time is unknown.
    current_from: Option<Instant>,
}

impl Primaries {
    /// Restores the state from the failovers that an earlier run saved, given oldest first.
    pub fn recall(failovers: Vec<Failover>) -> Self {
        let mut primaries = Self::default();
        for failover in failovers {
            let path = failover.path.as_str().into();
            primaries.scopes.insert(path, Primary::recalled(&failover));
            primaries.keep(failover);
        }
        primaries
    }

    /// Returns the recent changes of primary, oldest first.
    pub fn failovers(&self) -> impl Iterator<Item = &Failover> {
        self.failovers.iter()
    }

    /// Returns `true` if any PostgreSQL cluster has no primary or is waiting for a promotion.
    /// Ignores clusters that are known only from the saved history, because they may no longer
    /// exist.
    pub fn are_changing(&self) -> bool {
        let mut scopes = self.scopes.values().filter(|primary| !primary.recalled);
        scopes.any(|primary| primary.holder.is_none() || primary.takeover.is_some())
    }

    /// Compares all leader keys with their state at the previous call, and returns each change with
    /// the path of its scope. `freed` lists the keys that expired or were released since that call.
    pub fn observe(
        &mut self,
        keys: &BTreeMap<&str, LeaderKey<'_>>,
        freed: &[(Rc<str>, Freed)],
        moment: Moment,
        records: &dyn LossRecords,
    ) -> Vec<(Rc<str>, PrimaryChange)> {
        if !moment.connected || self.current_from.is_none() {
            self.current_from = moment.now.checked_add(CATCH_UP_TIME);
        }
        let current = self.current_from.is_some_and(|from| moment.now >= from);
        for (path, how) in freed {
            if let Some(known) = self.scopes.get_mut(path) {
                known.freed = Some((*how, moment.now));
            }
        }
        let mut changes = Vec::new();
        for (path, known) in &mut self.scopes {
            let key = keys.get(&**path);
            let change = known.compare(key, current, moment, |it| it > records.refresh_time(path));
            known.note_trigger(path, records);
            known.note_shutdown(path, records, moment.now);
            known.note_sync(path, records);
            known.note_mark(path, records);
            let recovered = records.recovery(path).map(|it| it.at);
            known.wal.set_origin((records.initialized(path), recovered));
            if let Some(key) = key {
                let switchpoint = |timeline| records.switchpoint(path, timeline);
                known.wal.observe(key, switchpoint, moment.now);
            }
            let complete = key.and_then(|key| known.complete(path, key, moment.now, records));
            let both = change
                .into_iter()
                .chain(complete.map(|it| PrimaryChange::Complete(it.into())));
            changes.extend(both.map(|change| (path.clone(), change)));
        }
        for (path, key) in keys {
            if self.scopes.contains_key(*path) || !self.make_room() {
                continue;
            }
            let (path, holder): (Rc<str>, Rc<str>) = ((*path).into(), key.holder.into());
            let found = Primary::found(key);
            let first = Failover {
                timeline: key.timeline,
                at: taken_at(key, false, moment),
                ..failover(&path, None, &holder)
            };
            self.scopes.insert(path.clone(), found);
            changes.push((path.clone(), PrimaryChange::Found(holder)));
            changes.push((path, PrimaryChange::Complete(first.into())));
        }
        for (path, key) in keys {
            if let Some(recovery) = self.new_recovery(path, key, records) {
                changes.retain(|(it, change)| {
                    **it != **path || !matches!(change, PrimaryChange::Complete(_))
                });
                changes.push(((*path).into(), PrimaryChange::Complete(recovery.into())));
            }
        }
        for (_, change) in &mut changes {
            if let PrimaryChange::Complete(failover) = change {
                failover.number = self
                    .failovers
                    .back()
                    .map_or(1, |last| last.number.saturating_add(1));
                self.keep(Failover::clone(failover));
            }
        }
        changes
    }

    /// Returns the entry for a recovery whose primary now runs, unless the history has reached its time.
    fn new_recovery(
        &self,
        path: &str,
        key: &LeaderKey<'_>,
        records: &dyn LossRecords,
    ) -> Option<Failover> {
        let recovery = records.recovery(path)?;
        let from = recovery.from.as_deref().unwrap_or(key.holder);
        let entry = Failover {
            timeline: key.timeline,
            at: recovery.at,
            trigger: Some(Trigger::Recovery),
            ..failover(path, Some(from), key.holder)
        };
        let mut changes = self.failovers.iter().filter(|it| it.from.is_some());
        let is_recorded = changes.any(|it| it.path == entry.path && it.at >= entry.at);
        let is_tracked = self.scopes.contains_key(path);
        (key.is_promoted && key.holder == recovery.to && is_tracked && !is_recorded)
            .then_some(entry)
    }

    /// Returns the key prefix and the holder of each leader key that was seen to be renewed `within`
    /// this time.
    pub fn renewing(&self, within: Duration, now: Instant) -> impl Iterator<Item = (&str, &str)> {
        self.scopes.iter().filter_map(move |(path, primary)| {
            let age = now.saturating_duration_since(primary.refreshed?);
            Some((
                &**path,
                primary.holder.as_deref().filter(|_| age <= within)?,
            ))
        })
    }

    /// Treats a server as recently removed, unless it or its address is known. Returns `true` if it is new.
    pub fn remember(&mut self, server: PostgresServer, now: Instant) -> bool {
        let mut known = self.servers.values().map(|it| &it.latest);
        let is_known = known.any(|it| {
            it.path == server.path && (it.name == server.name || it.conn_url == server.conn_url)
        });
        let is_new =
            !is_known && server.conn_url.is_some() && self.servers.len() < STATUS_SERVERS_MAX;
        if is_new {
            let key = (server.path.clone(), server.name.clone());
            let removed = KnownServer {
                latest: server,
                gone: Some(now),
                unreplicated: None,
                down: DownPeriods::default(),
            };
            self.servers.insert(key, removed);
        }
        is_new
    }

    fn keep(&mut self, failover: Failover) {
        while self.failovers.len() >= FAILOVERS_MAX {
            self.failovers.pop_front();
        }
        self.failovers.push_back(failover);
    }

    /// Returns `true` if another Patroni cluster can be tracked. At `STATUS_SCOPES_MAX`, evicts a
    /// cluster without a primary.
    fn make_room(&mut self) -> bool {
        if self.scopes.len() < STATUS_SCOPES_MAX {
            return true;
        }
        let free = self.scopes.iter().find(|(_, it)| it.holder.is_none());
        let free = free.map(|(path, _)| path.clone());
        free.is_some_and(|path| self.scopes.remove(&path).is_some())
    }

    /// Records the servers that currently have member keys, and marks all others as removed.
    pub fn notice(&mut self, servers: &[PostgresServer], now: Instant) {
        // A removed server whose URLs reappear under another name was renamed. Forget it, so that
        // it is not probed under its old name too.
        let is_renamed = |old: &PostgresServer| {
            let mut named = servers.iter().filter(|it| it.path == old.path);
            named.any(|it| {
                it.conn_url.is_some()
                    && (&it.conn_url, &it.api_url) == (&old.conn_url, &old.api_url)
            })
        };
        self.servers
            .retain(|_, server| server.gone.is_none() || !is_renamed(&server.latest));
        let is_known = |gone: Instant| now.saturating_duration_since(gone) < GONE_SERVER_TIME;
        self.servers
            .retain(|_, server| server.gone.is_none_or(is_known));
        for server in self.servers.values_mut() {
            server.gone.get_or_insert(now);
        }
        for server in servers {
            let key = (server.path.clone(), server.name.clone());
            let known = self.servers.get(&key).map(|known| known.unreplicated);
            if known.is_some() || self.servers.len() < STATUS_SERVERS_MAX {
                let earlier = self.servers.remove(&key);
                let mut down = earlier.map(|it| it.down).unwrap_or_default();
                down.observe(server.is_down, now);
                let known = KnownServer {
                    down,
                    latest: server.clone(),
                    gone: None,
                    unreplicated: server
                        .is_unreplicated
                        .then(|| known.flatten().unwrap_or(now)),
                };
                self.servers.insert(key, known);
            }
        }
    }

    /// Returns the last known content of a server's member key, also if that key has disappeared recently.
    pub fn known_server(&self, path: &str, name: &str) -> Option<&PostgresServer> {
        Some(&self.servers.get(&(path.into(), name.into()))?.latest)
    }

    /// Returns the servers whose member keys disappeared recently.
    pub fn removed_servers(&self) -> impl Iterator<Item = &PostgresServer> {
        let gone = self.servers.values().filter(|server| server.gone.is_some());
        gone.map(|server| &server.latest)
    }

    /// Returns `true` if no check is needed until the key-value store changes: no removed server is
    /// waiting to be forgotten after a timeout, and no promotion is pending.
    pub fn is_settled(&self) -> bool {
        self.servers.values().all(|server| server.gone.is_none())
            && self.scopes.values().all(|scope| scope.takeover.is_none())
    }

    /// Adds historical data to the status of `scope`: its changes of primary and its recently
    /// removed servers. `wall` is the wall-clock time at `now`.
    pub fn fill(&self, scope: &mut Scope, now: Instant, wall: SystemTime) {
        let newest = self.failovers.iter().rev();
        // A record has the displayed form of each name.
        let recorded_path = scope.path.shown();
        let newest = newest.filter(|it| it.path == recorded_path);
        scope.failovers = newest.take(FAILOVERS_SHOWN).cloned().collect();
        scope.failovers.reverse();
        if let Some(seen) = self.scopes.get(scope.path.raw()) {
            scope.previous_primary = seen.before.clone().map(Name::from);
            scope.primary_changes = seen.changes;
            scope.first_timeline = seen.wal.first_timeline;
            let reverted = seen.wal.reverted;
            scope.reverted = reverted.map(|(it, at)| (it, now.saturating_duration_since(at)));
            // If the primary took over before this witness started, use the time in the history.
            let saved = || {
                let last = scope.failovers.last();
                let last =
                    last.filter(|last| scope.primary().is_some_and(|it| it.shown() == last.to))?;
                wall.duration_since(last.at).ok()
            };
            let since = seen.since.map(|since| now.saturating_duration_since(since));
            let since = since.or_else(saved).filter(|_| seen.holder.is_some());
            scope.primary_since_ms = since.map(ms);
        }
        let ago = |at: Instant| now.saturating_duration_since(at);
        let (path, pause_max) = (scope.path.clone(), scope.config.start_cycle_time());
        for known in self.servers.values().filter(|it| path == &*it.latest.path) {
            let mut members = scope.members.iter_mut();
            if let Some(member) = members.find(|it| it.name == &*known.latest.name) {
                member.unreplicated_ms = known.unreplicated.map(ago).map(ms);
                member.down_reports = known.down.series(pause_max, now);
            } else if scope.members.len() < STATUS_MEMBERS_MAX {
                let age = known.gone.map(ago).unwrap_or_default();
                let server = Server::without_key(scope, &known.latest, age);
                scope.members.push(server);
            }
        }
    }
}

#[cfg(test)]
mod tests;
