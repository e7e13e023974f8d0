//! Decides when the sync check runs, what it reports, and when the `sync` key may name a first standby:
//! S30 (proven synchronous standby). `probe::sync_check` obtains the proof.
//!
//! After each write of `sync`, and while Patroni tries to name a first standby, the check runs until
//! commits behave as that key says.

use std::time::Duration;

use crate::failover::{SyncResult, SyncState};
use crate::kv::Store;
use crate::patroni::conn_url::{self, Host};
use crate::patroni::{Config, Key, MemberKey, Sync};
use crate::probe::sync_check::CommitBehaviour;
use crate::reactor::Instant;
use crate::util::bugs::{Bug, planted};
use crate::util::limits::{SYNC_PROOF_AGE_MAX, SYNC_REFUSAL_TIME_MAX, WRITE_RESULTS_MAX};

mod task;

pub(super) use self::task::SyncChecks;

/// The time in which the check normally succeeds. It is reported as pending only afterwards.
const USUAL_TIME: Duration = Duration::from_secs(2);

/// One version of a `sync` key, with the primary that must behave accordingly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncSubject {
    /// The path of the scope's keys.
    pub path: String,
    /// The version of the `sync` key.
    pub version: i64,
    /// The PostgreSQL server of the key's leader, unless that has no member key.
    pub host: Option<Host>,
    has_standby: bool,
    /// Whether commits wait even without a standby in the key.
    is_strict: bool,
    /// Whether the primary's Patroni recovers from a refused write of that key.
    tolerates_refusal: bool,
    /// The time after which a Patroni that has not repeated its write has given it up.
    retry_time: Duration,
}

impl SyncSubject {
    /// Returns the subject for each `sync` key in the store.
    fn all(store: &Store) -> Vec<Self> {
        let keys = store.records().filter_map(|(key, _)| Key::parse(key));
        let paths = keys
            .filter(|(_, key)| *key == Key::Sync)
            .take(WRITE_RESULTS_MAX);
        paths
            .filter_map(|(path, _)| Self::of(store, path))
            .collect()
    }

    /// Returns the subject for the `sync` key under `path`, if that key names a leader.
    pub fn of(store: &Store, path: &str) -> Option<Self> {
        let sync = Sync::parse(store.value(&Key::Sync.at(path))?)?;
        let primary = store.value(&Key::Member(sync.leader.raw()).at(path));
        let primary = MemberKey::parse(primary.unwrap_or_default());
        let config = store.value(&Key::Config.at(path));
        let config = Config::read(config, Duration::ZERO, || primary.release());
        let hosts = primary.conn_url().and_then(|it| conn_url::hosts(&it).ok());
        Some(Self {
            path: path.into(),
            version: store.record(&Key::Sync.at(path))?.version()?,
            host: hosts.and_then(|it| it.into_iter().next()),
            has_standby: !sync.standbys.is_empty(),
            is_strict: config.synchronous_mode_strict,
            tolerates_refusal: primary
                .release()
                .is_some_and(|it| it.corrects_standby_names()),
            retry_time: config.ttl(),
        })
    }

    /// Returns `true` if `written`, as the next value of the key, needs a proof. The removal or the
    /// replacement of a standby never does, because commits may be waiting for that write.
    pub fn needs_proof_for(&self, written: &str) -> bool {
        let names_standby = Sync::parse(written).is_some_and(|it| !it.standbys.is_empty());
        let can_prove = self.tolerates_refusal && self.host.is_some();
        names_standby && !self.has_standby && can_prove && !planted(Bug::SyncWithoutProof)
    }
}

/// The decision about a write that names the first synchronous standby.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission {
    /// Commits are proven to wait for a standby that has all earlier ones.
    Admit,
    /// The write must fail, and Patroni repeats it.
    Refuse,
    /// The write proceeds without a proof, for this reason.
    GiveWay(String),
}

/// The progress of the check for one subject.
#[derive(Debug, Clone)]
pub struct SyncProgress {
    /// When this member first saw this version of the key.
    began: Instant,
    /// The first and the last refusal of the write that Patroni is repeating.
    refused: Option<(Instant, Instant)>,
    /// The latest result, unless it is too early for one.
    pub result: Option<SyncResult>,
}

impl SyncProgress {
    /// Starts with the result that this member has already stored for the subject, if it is final.
    pub fn new(stored: Option<SyncResult>, now: Instant) -> Self {
        Self {
            began: now,
            refused: None,
            result: stored.filter(|it| it.state == SyncState::Confirmed),
        }
    }

    /// Returns `true` if Patroni is repeating a write that was refused.
    pub fn is_refusing(&self) -> bool {
        self.refused.is_some()
    }

    /// Returns `true` if the check must run.
    pub fn needs_check(&self) -> bool {
        self.is_refusing() || self.state() != Some(SyncState::Confirmed)
    }

    fn state(&self) -> Option<SyncState> {
        self.result.as_ref().map(|it| it.state)
    }

    /// Decides on a write for which [`SyncSubject::needs_proof_for`] holds.
    pub fn admit(&mut self, behaviour: &CommitBehaviour, now: Instant) -> Admission {
        let first = self.refused.map_or(now, |(first, _)| first);
        self.refused = Some((first, now));
        match behaviour {
            CommitBehaviour::Waits(at) if now < *at + SYNC_PROOF_AGE_MAX => Admission::Admit,
            CommitBehaviour::Unobservable(why) => Admission::GiveWay(why.to_string()),
            _ if now >= first + SYNC_REFUSAL_TIME_MAX => {
                Admission::GiveWay("it has not succeeded within its time limit".into())
            }
            _ => Admission::Refuse,
        }
    }

    /// Updates the result from the check's current `behaviour`.
    pub fn observe(&mut self, subject: &SyncSubject, behaviour: &CommitBehaviour, now: Instant) {
        if self
            .refused
            .take_if(|(_, last)| now > *last + subject.retry_time)
            .is_some()
        {
            self.result = None;
        }
        if !self.needs_check() {
            return;
        }
        let must_wait = subject.has_standby || self.is_refusing();
        let since = self.refused.map_or(self.began, |(first, _)| first);
        let state = match behaviour {
            // An older proof may be of a configuration that Patroni has replaced since.
            CommitBehaviour::Waits(at) if subject.has_standby && *at >= self.began => {
                SyncState::Confirmed
            }
            _ if subject.is_strict && !must_wait => SyncState::Confirmed,
            CommitBehaviour::Completes if !must_wait => SyncState::Confirmed,
            CommitBehaviour::StillWaits => SyncState::StillWaits,
            CommitBehaviour::Delayed(why) if now < since + SYNC_REFUSAL_TIME_MAX => {
                let (state, detail) = (SyncState::Pending, Some(why.clone()));
                let is_late = must_wait && now >= since + USUAL_TIME;
                return self.result = is_late.then_some(SyncResult { state, detail });
            }
            // The failure of the primary does not supply the missing proof.
            CommitBehaviour::Unobservable(_) | CommitBehaviour::Delayed(_)
                if subject.has_standby && self.state() == Some(SyncState::Pending) =>
            {
                return;
            }
            CommitBehaviour::Unobservable(why) | CommitBehaviour::Delayed(why) => {
                let (state, detail) = (SyncState::Unusable, Some(why.clone()));
                return self.result = Some(SyncResult { state, detail });
            }
            CommitBehaviour::Waits(_) => return,
            _ if must_wait && now >= since + USUAL_TIME => SyncState::Pending,
            _ => return,
        };
        self.result = Some(state.into());
    }
}

#[cfg(test)]
mod tests;
