//! Decides whether a server may lead, given the mark: S33 (no primary without the mark). Pure.
//!
//! Patroni believes the `sync` key, and cannot know that a disk has returned to an older state. The
//! primary's pg-witness therefore commits marks (`probe::mark`), and stores the latest with Patroni's next
//! write of `status`. A mark is an acknowledged synchronous commit like any other, so with intact disks every
//! server that Patroni may promote has it.
//!
//! A wrong refusal leaves the cluster without a primary. A server that cannot be tested is therefore
//! admitted, unless it has already been found to lack the mark. A server that an operator has chosen is
//! always admitted, and abandons a mark that it has not shown.

use std::time::Duration;

use crate::failover::{MarkAbsence, MarkRecord, MarkRefusal, StoredMark};
use crate::kv::Store;
use crate::patroni::conn_url::{self, Host};
use crate::patroni::{Config, Key, MemberKey, Requested, SyncMode};
use crate::probe::mark::{Possession, Shortfall};
use crate::reactor::Instant;
use crate::seal::Seal;
use crate::util::bugs::{Bug, planted};
use crate::util::limits::STATUS_MEMBERS_MAX;

mod gate;
mod marking;

pub(super) use self::gate::MarkTests;
pub(super) use self::marking::Markings;

/// The time for which replay must stand still before a server is reported to lack the mark. It is refused
/// either way.
const REPLAY_END_TIME: Duration = Duration::from_secs(5);

/// The requests of Patroni at which a server is tested. A renewal of the lease is none, so that a restart of
/// PostgreSQL alone keeps the leader key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeadRequest {
    /// Patroni creates the leader key.
    Take,
    /// Patroni puts its leader key under a new lease, as after a reboot within the `ttl`.
    Rebind,
    /// Patroni writes a `sync` key without a standby, after which its server can acknowledge commits alone.
    Alone,
}

/// The decision about one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    Admit,
    /// The request proceeds after the mark is stored as abandoned.
    Abandon,
    Refuse,
}

/// Decides on a request of `server`. `is_chosen` is the result of [`is_chosen`].
pub(super) fn decide(
    (server, request): (&str, LeadRequest),
    possession: Possession,
    record: &MarkRecord,
    is_chosen: bool,
) -> Decision {
    let refusal = record.lasting_refusal(server);
    let refusal = refusal.filter(|_| !planted(Bug::RefusalForgotten));
    // A refused server reaches a later timeline only by following a primary that has the mark.
    let has_followed = |now: Shortfall| {
        let marked = record.required().map(|it| it.timeline);
        !now.is_promoted && now.timeline > marked.max(refusal.and_then(|it| it.timeline))
    };
    match possession {
        _ if planted(Bug::MarkIgnored) => Decision::Admit,
        Possession::Has => Decision::Admit,
        Possession::Unconfirmed(it) if refusal.is_none() || has_followed(it) => Decision::Admit,
        _ if is_chosen => Decision::Abandon,
        // Patroni promotes only the holder of the key, so an operator has promoted this server, as in a pause.
        Possession::Lacks(it) | Possession::Unconfirmed(it)
            if it.is_promoted && request == LeadRequest::Take =>
        {
            Decision::Abandon
        }
        Possession::Unknown if refusal.is_none() => Decision::Admit,
        _ => Decision::Refuse,
    }
}

/// Returns `true` if an operator has accepted that `server` may lack commits: by asynchronous replication,
/// or by a forced failover, which `recover` requests too. A switchover accepts no loss. Nor does a pause: a
/// Patroni that began its cycle before the pause still asks for the key, and would promote its server.
pub(super) fn is_chosen(store: &Store, path: &str, server: &str) -> bool {
    let config = config(store, path, server);
    let request = store
        .value(&Key::Failover.at(path))
        .and_then(Requested::parse);
    let is_forced = request.is_some_and(|it| {
        it.from.is_none() && it.scheduled_at.is_none() && it.to.is_some_and(|it| it == server)
    });
    is_forced || config.synchronous_mode == SyncMode::Off
}

/// Returns the dynamic configuration as `server` applies it.
pub(super) fn config(store: &Store, path: &str, server: &str) -> Config {
    let release = || member_key(store, path, server).release();
    Config::read(store.value(&Key::Config.at(path)), Duration::ZERO, release)
}

fn member_key<'a>(store: &'a Store, path: &str, server: &str) -> MemberKey<'a> {
    MemberKey::parse(
        store
            .value(&Key::Member(server).at(path))
            .unwrap_or_default(),
    )
}

/// One server's possession of the leader key, from one put of it to the next. A mark is stored only in the
/// tenure in which it was committed, because the server's data may be replaced between two.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Tenure {
    pub(super) primary: String,
    pub(super) host: Host,
    /// The log index of the put.
    since: i64,
    /// Patroni's `ttl`.
    pub(super) ttl: Duration,
}

impl Tenure {
    /// Returns the current tenure, if the cluster at `path` is synchronous. The marking logs in at the address
    /// in the primary's member key, which therefore needs its seal (S35).
    pub(super) fn of(store: &Store, seal: &Seal, path: &str) -> Option<Self> {
        let leader = store.record(&Key::Leader.at(path))?;
        let primary = leader.value()?;
        let config =
            Some(config(store, path, primary)).filter(|it| it.synchronous_mode != SyncMode::Off)?;
        let member = seal.stored_value(store, &Key::Member(primary).at(path))?;
        let hosts = conn_url::hosts(&MemberKey::parse(member).conn_url()?).ok()?;
        Some(Self {
            primary: primary.into(),
            host: hosts.into_iter().next()?,
            since: leader.written()?,
            ttl: config.ttl(),
        })
    }
}

/// Returns the record to store with Patroni's write of `status`. `own` has the results of the current
/// tenure. The mark only rises, so that a primary whose state was reverted cannot lower it.
pub(super) fn next_record(store: &Store, path: &str, own: MarkRecord) -> MarkRecord {
    let holder = store.value(&Key::Leader.at(path)).unwrap_or_default();
    if config(store, path, holder).synchronous_mode == SyncMode::Off {
        return MarkRecord::default();
    }
    let stored = MarkRecord::read(store, path);
    let is_higher = |new: &StoredMark| stored.required().is_none_or(|old| new.xid > old.xid);
    if own.mark.as_ref().is_some_and(is_higher) {
        return own;
    }
    MarkRecord {
        failure: own.failure,
        ..stored
    }
}

/// Returns the record with this refusal, unless it has that already, or a lasting one of the same server.
pub(super) fn with_refusal(mut record: MarkRecord, refusal: MarkRefusal) -> Option<MarkRecord> {
    let lasting = record.lasting_refusal(&refusal.server);
    let is_weaker =
        |it: &MarkRefusal| refusal.reason != MarkAbsence::Lacks || refusal.timeline < it.timeline;
    if record.refusals.contains(&refusal) || lasting.is_some_and(is_weaker) {
        return None;
    }
    record.refusals.retain(|it| it.server != refusal.server);
    record.refusals.insert(0, refusal);
    record.refusals.truncate(STATUS_MEMBERS_MAX);
    Some(record)
}

/// Returns the record without the lasting refusal of an admitted server, if it has one.
pub(super) fn without_refusal(mut record: MarkRecord, server: &str) -> Option<MarkRecord> {
    record.lasting_refusal(server)?;
    record.refusals.retain(|it| it.server != server);
    Some(record)
}

/// The replay of the server that was last refused. After a restart, an intact standby shows the mark only
/// when it has replayed its WAL again.
#[derive(Debug, Default)]
pub(super) struct ReplayProgress(Option<(String, u64, Instant)>);

impl ReplayProgress {
    /// Returns the refusal to report for `server`.
    pub(super) fn refusal(
        &mut self,
        server: &str,
        possession: Possession,
        now: Instant,
    ) -> MarkRefusal {
        let (reason, found) = match possession {
            Possession::Lacks(it) if self.advances(server, it, now) => {
                (MarkAbsence::Replaying, None)
            }
            Possession::Lacks(it) => (MarkAbsence::Lacks, Some(it)),
            _ => {
                self.0 = None;
                (MarkAbsence::NotRunning, None)
            }
        };
        MarkRefusal {
            server: server.into(),
            reason,
            next_xid: found.and_then(|it| it.next_xid),
            timeline: found.and_then(|it| it.timeline),
        }
    }

    fn advances(&mut self, server: &str, shortfall: Shortfall, now: Instant) -> bool {
        shortfall.replayed.is_some_and(|replayed| {
            self.0
                .take_if(|(name, at, _)| (&**name, *at) != (server, replayed));
            let (_, _, since) = self.0.get_or_insert((server.into(), replayed, now));
            now < *since + REPLAY_END_TIME
        })
    }
}

#[cfg(test)]
mod tests;
