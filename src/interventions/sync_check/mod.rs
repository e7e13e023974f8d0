//! Decides when the sync check runs, what it reports, and when the `sync` key may name a first standby:
//! S30 (proven synchronous standby). `probe::sync_check` obtains the proof.
//!
//! After each write of `sync`, and while Patroni tries to name a first standby, the check runs until
//! commits behave as that key says. It also runs while a first standby is expected, so that the proof precedes that
//! write. Without a proof, a first standby is refused for any length of time.

use std::time::Duration;

use super::sync_change::{Expectation, SyncChange};
use crate::failover::{SyncResult, SyncState};
use crate::kv::Store;
use crate::patroni::conn_url::{self, Host};
use crate::patroni::{Config, Key, MemberKey, Sync};
use crate::probe::sync_check::CommitBehaviour;
use crate::reactor::Instant;
use crate::seal::Seal;
use crate::util::bugs::{Bug, planted};
use crate::util::limits::{SYNC_PROOF_AGE_MAX, WRITE_RESULTS_MAX};

mod task;

pub(super) use self::task::SyncChecks;

/// The time in which the check normally succeeds. It is reported as pending only afterwards.
const USUAL_TIME: Duration = Duration::from_secs(2);

/// The reason why a proof is too old whenever Patroni needs it.
const SLOW_SAMPLES: &str = "its queries take more than a second";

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
    /// The first standby that Patroni is expected to name.
    addition: Option<SyncChange>,
    /// Whether commits wait even without a standby in the key.
    is_strict: bool,
    /// Whether the primary's Patroni recovers from a refused write of that key. That is assumed while
    /// it has no member key, which it writes again in its next cycle.
    tolerates_refusal: bool,
    /// The time after which a Patroni that has not repeated its write has given it up.
    retry_time: Duration,
}

impl SyncSubject {
    /// Returns the subject for each `sync` key in the store.
    fn all(store: &Store, seal: &Seal) -> Vec<Self> {
        let keys = store.records().filter_map(|(key, _)| Key::parse(key));
        let paths = keys
            .filter(|(_, key)| *key == Key::Sync)
            .take(WRITE_RESULTS_MAX);
        paths
            .filter_map(|(path, _)| Self::of(store, seal, path))
            .collect()
    }

    /// Returns the subject for the `sync` key under `path`, if that key names a leader. The check logs in at the
    /// address in that server's member key, which therefore needs its seal (S35).
    pub fn of(store: &Store, seal: &Seal, path: &str) -> Option<Self> {
        let sync = Sync::parse(store.value(&Key::Sync.at(path))?)?;
        let primary = seal.stored_value(store, &Key::Member(sync.leader.raw()).at(path));
        let has_member_key = primary.is_some();
        let primary = MemberKey::parse(primary.unwrap_or_default());
        let config = store.value(&Key::Config.at(path));
        let config = Config::read(config, Duration::ZERO, || primary.release());
        let hosts = primary.conn_url().and_then(|it| conn_url::hosts(&it).ok());
        Some(Self {
            path: path.into(),
            version: store.record(&Key::Sync.at(path))?.version()?,
            host: hosts.and_then(|it| it.into_iter().next()),
            has_standby: !sync.standbys.is_empty(),
            addition: SyncChange::expected(store, seal, path).filter(|_| sync.standbys.is_empty()),
            is_strict: config.synchronous_mode_strict,
            tolerates_refusal: primary
                .release()
                .map_or(!has_member_key, |it| it.corrects_standby_names()),
            retry_time: config.ttl(),
        })
    }

    /// Returns `true` if `written`, as the next value of the key, needs a proof. The removal or the
    /// replacement of a standby never does, because commits may be waiting for that write.
    pub fn needs_proof_for(&self, written: &str) -> bool {
        let names_standby = Sync::parse(written).is_some_and(|it| !it.standbys.is_empty());
        names_standby
            && !self.has_standby
            && self.tolerates_refusal
            && !planted(Bug::SyncWithoutProof)
    }
}

/// The progress of the check for one subject.
#[derive(Debug, Clone)]
pub struct SyncProgress {
    /// When this member first saw this version of the key.
    began: Instant,
    /// The first and the last refusal of the write that Patroni is repeating.
    refused: Option<(Instant, Instant)>,
    expectation: Expectation,
    expects_standby: bool,
    /// The latest result, unless it is too early for one.
    pub result: Option<SyncResult>,
}

impl SyncProgress {
    /// Starts with the result that this member has already stored for the subject, if it is final.
    pub fn new(stored: Option<SyncResult>, now: Instant) -> Self {
        Self {
            began: now,
            refused: None,
            expectation: Expectation::default(),
            expects_standby: false,
            result: stored.filter(|it| it.state == SyncState::Confirmed),
        }
    }

    /// Returns `true` if Patroni is repeating a write that was refused.
    pub fn is_refusing(&self) -> bool {
        self.refused.is_some()
    }

    /// Returns `true` if the check must run.
    pub fn needs_check(&self) -> bool {
        self.expects_standby || self.needs_result()
    }

    fn needs_result(&self) -> bool {
        self.is_refusing() || self.state() != Some(SyncState::Confirmed)
    }

    fn state(&self) -> Option<SyncState> {
        self.result.as_ref().map(|it| it.state)
    }

    /// Returns `true` if a write for which [`SyncSubject::needs_proof_for`] holds may proceed. Otherwise
    /// it must fail, and Patroni repeats it.
    pub fn admits(&mut self, behaviour: &CommitBehaviour, now: Instant) -> bool {
        let first = self.refused.map_or(now, |(first, _)| first);
        self.refused = Some((first, now));
        matches!(behaviour, CommitBehaviour::Waits(at) if now < *at + SYNC_PROOF_AGE_MAX)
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
        self.expects_standby = self.expectation.observe(subject.addition.clone(), now);
        if !self.needs_result() {
            return;
        }
        let must_wait = subject.has_standby || self.is_refusing();
        let since = self.refused.map_or(self.began, |(first, _)| first);
        let is_late = must_wait && now >= since + USUAL_TIME;
        let explained = |state, why: &str| SyncResult {
            state,
            detail: Some(why.into()),
        };
        let pending = |why| is_late.then(|| explained(SyncState::Pending, why));
        // The failure of the primary does not supply a proof that was missing.
        let is_doubted =
            self.is_refusing() || subject.has_standby && self.state() == Some(SyncState::Pending);
        self.result = match behaviour {
            // An older proof may be of a configuration that Patroni has replaced since.
            CommitBehaviour::Waits(at) if subject.has_standby && *at >= self.began => {
                Some(SyncState::Confirmed.into())
            }
            _ if subject.is_strict && !must_wait => Some(SyncState::Confirmed.into()),
            CommitBehaviour::Completes if !must_wait => Some(SyncState::Confirmed.into()),
            CommitBehaviour::StillWaits => Some(SyncState::StillWaits.into()),
            CommitBehaviour::Unobservable(why) if !is_doubted => {
                Some(explained(SyncState::Unusable, why))
            }
            CommitBehaviour::Unobservable(why) | CommitBehaviour::Delayed(why) => pending(why),
            CommitBehaviour::Waits(at) if is_late && now >= *at + SYNC_PROOF_AGE_MAX => {
                pending(SLOW_SAMPLES)
            }
            CommitBehaviour::Waits(_) => return,
            _ if is_late => Some(SyncState::Pending.into()),
            _ => return,
        };
    }
}

#[cfg(test)]
pub(super) mod tests;
