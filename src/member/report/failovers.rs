//! Passes Patroni's member keys and leader keys from the key-value store to `Primaries`, logs each
//! change of primary, and schedules the saving of completed failovers.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use pysyncobj::Value;
use pysyncobj::address::Address;

use super::{release_records, sync_results};
use crate::failover::primaries::{LeaderKey, LossRecords, Moment, Primaries, PrimaryChange};
use crate::failover::{Failover, FailoverCause, History, MarkRecord, Trigger};
use crate::kv::{Field, Record, Store};
use crate::member::Member;
use crate::member::event::BackgroundTask;
use crate::member::maintenance::lock;
use crate::member::state::Servers;
use crate::patroni::recovery_record::{self, RecoveryRecord};
use crate::patroni::servers::{self, PostgresServer};
use crate::patroni::timelines::switchpoint;
use crate::patroni::{
    Config, Key, MemberKey, ReportedRole, Requested, Sync, host_and_port, leader_path, title,
};
use crate::probe::Target;
use crate::raft::local_state::Freed;
use crate::reactor;
use crate::util::format::shown;
use crate::util::limits::GONE_SERVER_TIME;

impl Member {
    /// Returns the recent changes of primary, oldest first, including those saved before a restart.
    pub(crate) fn failovers(&self) -> Vec<Failover> {
        self.servers.primaries.failovers().cloned().collect()
    }

    /// Forgets the current primaries, but not the failover history, after the key-value store was
    /// reset. The empty store would otherwise be reported as the loss of a primary.
    pub(in crate::member) fn reset_primaries(&mut self) {
        self.servers.primaries = Primaries::recall(self.failovers());
        self.servers.applied_before_reload = 0;
    }

    /// Checks the store for changes to the PostgreSQL servers and leader keys.
    pub(in crate::member) fn check_postgres_servers(&mut self) {
        let (held, connected) = (self.local.changes(), self.receives_changes());
        // Fast path: the local state has not changed since the last check.
        if connected && self.servers.scanned_at_change == Some(held) {
            return;
        }
        self.consider_placement();
        self.check_primaries(connected);
        let is_settled = connected
            && self.servers.known_zones.is_settled()
            && self.servers.primaries.is_settled();
        self.servers.scanned_at_change = is_settled.then_some(held);
    }

    /// Probes the servers of the old group after a recovery, and while an old member runs. One of them
    /// may be a second primary.
    pub(in crate::member) fn recall_old_servers(&mut self) {
        let servers = self.postgres_servers();
        let paths: BTreeSet<&str> = servers.iter().map(|it| &*it.path).collect();
        for path in paths {
            let recovery = last_recovery(&self.local.borrow().store, path);
            let is_wanted = |it: &RecoveryRecord| {
                let age = reactor::wall_clock().duration_since(it.at);
                age.unwrap_or_default() < GONE_SERVER_TIME || !self.old_members().is_empty()
            };
            for server in recovery
                .filter(is_wanted)
                .into_iter()
                .flat_map(|it| it.others)
            {
                if self.servers.primaries.remember(server, self.now) {
                    self.wakers.servers_changed.notify(usize::MAX);
                }
            }
        }
    }

    /// Returns `true` if a PostgreSQL primary may run on the host of `member`, that is, if the
    /// holder of some leader key cannot be matched to the host of any other peer.
    pub(in crate::member) fn may_be_primary(&self, member: &Address) -> bool {
        let (local, servers) = (self.local.borrow(), self.postgres_servers());
        let mut keys = local.store.iter();
        keys.any(|(key, stored)| {
            let Some((path, held)) = leader_key(key, stored, &servers) else {
                return false;
            };
            let mut servers = servers.iter();
            let holder = servers.find(|it| *it.path == *path && *it.name == *held.holder);
            let url = holder.and_then(|holder| holder.conn_url.as_deref());
            let host = url.and_then(|url| host_and_port(url).0);
            let mut others = local.others();
            !others.any(|other| other != member && Some(other.host()) == host.as_deref())
        })
    }

    /// Compares the leader keys with their previous state and logs the changes. Does nothing during
    /// log replay or while a reloaded store catches up, which would report old changes again.
    fn check_primaries(&mut self, connected: bool) {
        let moment = Moment {
            now: self.now,
            wall: reactor::wall_clock(),
            connected,
        };
        let is_set_back = self.local.borrow().applied.get() < self.servers.applied_before_reload;
        if is_set_back || self.local.borrow().is_replaying() {
            return;
        }
        let freed = self.take_freed();
        let changes = {
            let local = self.local.borrow();
            let servers = self.postgres_servers();
            let keys: BTreeMap<_, _> = local
                .store
                .iter()
                .filter_map(|(key, stored)| leader_key(key, stored, &servers))
                .collect();
            let Servers {
                primaries, history, ..
            } = &mut self.servers;
            for (path, key) in &keys {
                if let Some(position) = key.lsn {
                    history
                        .observations
                        .note_written(path, position, moment.now);
                }
            }
            primaries.notice(&servers, moment.now);
            primaries.observe(&keys, &freed, moment, &StoreRecords(&local.store, history))
        };
        for (path, change) in &changes {
            self.report_primary(&shown(title(path)), change);
        }
        let complete = |(_, change): &_| matches!(change, PrimaryChange::Complete(_));
        if changes.iter().any(complete) && !mem::replace(&mut self.servers.saving, true) {
            self.start(BackgroundTask::SaveFailovers);
        }
    }

    /// Drains the list of Patroni leader keys that expired or were deleted. Avoids a mutable borrow
    /// if the list is empty, because that marks the Raft state as changed and invalidates caches.
    fn take_freed(&self) -> Vec<(Rc<str>, Freed)> {
        let are_none = self.local.borrow().leaders_freed.is_empty();
        if are_none {
            Vec::new()
        } else {
            mem::take(&mut self.local.borrow_mut().leaders_freed)
        }
    }

    /// Returns the next failover to write to disk. `None` stops [`BackgroundTask::SaveFailovers`].
    pub(crate) fn next_to_save(&mut self) -> Option<Failover> {
        let Servers {
            primaries,
            saved,
            saving,
            ..
        } = &mut self.servers;
        let next = primaries.failovers().find(|it| it.number > *saved).cloned();
        *saving = next.is_some();
        next.inspect(|next| *saved = next.number)
    }

    /// Returns `true` if the local key-value store is receiving the group's changes promptly.
    fn receives_changes(&self) -> bool {
        // Do not use `self.reason()`, the reason why we cannot vote. It also covers peers that omit
        // us from their member lists, which does not stop us from receiving entries.
        let outdated = self.has_stopped_following(self.evidence().first())
            || self.excessive_apply_lag().is_some();
        let local = self.local.borrow();
        let is_alone = local.others().next().is_none();
        let mut others = local.others();
        !outdated && (is_alone || others.any(|peer| self.is_connected(peer)))
    }

    fn report_primary(&self, scope: &str, change: &PrimaryChange) {
        let cluster = &self.name;
        match change {
            PrimaryChange::Found(name) => log::info!(
                "{cluster}: PostgreSQL {scope}: {} is the primary",
                shown(name)
            ),
            PrimaryChange::Lost(name, how) => log::warn!(
                "{cluster}: PostgreSQL {scope}: there is no primary: the leader key of {} {}",
                shown(name),
                match how {
                    Some(Freed::Expired) => "expired",
                    Some(Freed::Released) => "was released",
                    None => "is gone",
                }
            ),
            PrimaryChange::Back(name) => log::info!(
                "{cluster}: PostgreSQL {scope}: {} is the primary again",
                shown(name)
            ),
            PrimaryChange::Taken { by, from } => log::info!(
                "{cluster}: PostgreSQL {scope}: {} took the leader key, after {}",
                shown(by),
                shown(from)
            ),
            // A record without a previous primary is not a failover, and the `Found` arm has
            // already logged that server as the primary.
            PrimaryChange::Complete(failover) if failover.from.is_none() => {}
            PrimaryChange::Complete(failover) => {
                let loss = &failover.loss.text;
                let why = failover
                    .explanation()
                    .map(|it| format!(". {it}"))
                    .unwrap_or_default();
                log::warn!("{cluster}: primary changed: {failover}; data lost: {loss}{why}");
            }
        }
    }

    /// Returns a server as its member key describes it, or else as it last did. The key of a frozen Patroni
    /// expires, and that Patroni resumes its cycle without writing the key first.
    pub(crate) fn last_known_server(&self, path: &str, name: &str) -> Option<PostgresServer> {
        let key = Key::Member(name).at(path);
        let current = self.view_store(|it| {
            let value = it.seal.stored_value(it.store, &key)?;
            servers::of_store([(&*key, value)].into_iter()).pop()
        });
        let known = self.servers.primaries.known_server(path, name);
        let former = || known.filter(|it| self.may_log_in(it)).cloned();
        current.flatten().or_else(former)
    }

    /// Returns the PostgreSQL servers to probe. These include servers whose member keys disappeared
    /// recently, because such a server may still accept writes.
    pub(crate) fn probe_targets(&self) -> Vec<Target> {
        let (named, primaries) = (self.postgres_servers(), &self.servers.primaries);
        let is_named = |old: &PostgresServer| {
            named
                .iter()
                .any(|it| (&it.path, &it.name) == (&old.path, &old.name))
        };
        let gone = primaries.removed_servers().filter(|old| !is_named(old));
        let target = |server: &PostgresServer| {
            Some(Target {
                scope: server.scope.clone(),
                member: server.name.clone(),
                conn_url: server.conn_url.clone()?,
                api_url: server.api_url.clone(),
                defers_login: self.servers.list.is_bootstrapping(&server.path)
                    || !self.may_log_in(server),
                has_rewind_slot: self.servers.list.has_rewind_slot(&server.path),
            })
        };
        named.iter().chain(gone).filter_map(target).collect()
    }
}

fn last_recovery(store: &Store, path: &str) -> Option<RecoveryRecord> {
    RecoveryRecord::parse(store.value(recovery_record::KEY)?, path)
}

struct StoreRecords<'a>(&'a Store, &'a History);

impl StoreRecords<'_> {
    fn value(&self, path: &str, key: Key<'_>) -> Option<&str> {
        self.0.value(&key.at(path))
    }
}

impl LossRecords for StoreRecords<'_> {
    fn initialized(&self, path: &str) -> Option<i64> {
        self.0.record(&Key::Initialize.at(path))?.written()
    }

    fn mark(&self, path: &str) -> MarkRecord {
        MarkRecord::read(self.0, path)
    }

    fn recovery(&self, path: &str) -> Option<RecoveryRecord> {
        last_recovery(self.0, path)
    }

    fn request(&self, path: &str) -> Option<Trigger> {
        let request = Requested::parse(self.value(path, Key::Failover)?)?;
        Trigger::of_request(&request, reactor::wall_clock())
    }

    fn refresh_time(&self, path: &str) -> Duration {
        Config::read(self.value(path, Key::Config), Duration::ZERO, || None).refresh_time()
    }

    fn maintenance_successor(&self) -> Option<&str> {
        lock::successor(self.0)
    }

    fn report(&self, path: &str, server: &str) -> Option<(ReportedRole, bool)> {
        let key = MemberKey::parse(self.value(path, Key::Member(server))?);
        Some((key.role(), key.is_running()))
    }

    fn early_release(&self, renewed: f64) -> Option<(FailoverCause, Duration)> {
        release_records::find(self.0, renewed)
    }

    fn switchpoint(&self, path: &str, timeline: u64) -> Option<u64> {
        switchpoint(self.value(path, Key::History)?, timeline)
    }

    fn diverged_at(&self, path: &str, standby: &str) -> Option<u64> {
        self.1.observations.diverged_at(path, standby)
    }

    fn sync(&self, path: &str) -> Option<Sync> {
        let check = sync_results::conclusion(self.0, path);
        let mut sync = Sync::parse(self.value(path, Key::Sync)?)?;
        if check.is_some_and(|it| it.state.doubts_standby()) {
            sync.standbys.clear();
        }
        Some(sync)
    }

    fn trusts_sync_key(&self, path: &str, standby: &str) -> bool {
        self.1.observations.trusts_sync_key(path, standby)
    }

    fn asynchronous_committers(&self, path: &str) -> Option<&str> {
        self.1.observations.asynchronous_committers(path)
    }
}

/// Parses a Patroni leader key into the path of its scope and the state of its holder. Returns
/// `None` for any other key, and for a leader key without a holder.
fn leader_key<'a>(
    key: &'a Value,
    stored: &'a Value,
    servers: &[PostgresServer],
) -> Option<(&'a str, LeaderKey<'a>)> {
    let path = leader_path(key.as_str()?)?;
    let record = Record(stored);
    let holder = record.value()?;
    let server = servers
        .iter()
        .find(|server| *server.path == *path && *server.name == *holder);
    let key = LeaderKey {
        holder,
        updated: record.time(Field::Updated).unwrap_or_default(),
        created: record.time(Field::Created).and_then(wall_clock),
        timeline: server.and_then(|server| server.timeline),
        lsn: server.and_then(|server| server.lsn),
        is_promoted: server.is_some_and(|server| server.role.is_promoted()),
        reports_flush: server.is_some_and(|server| server.reports_flush),
    };
    (!holder.is_empty()).then_some((path, key))
}

fn wall_clock(seconds: f64) -> Option<SystemTime> {
    let since = Duration::try_from_secs_f64(seconds).ok()?;
    SystemTime::UNIX_EPOCH.checked_add(since)
}
