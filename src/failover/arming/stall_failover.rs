//! Decides when the leader key of a stalled primary is handed to its standby: S29 (stall failover).
//!
//! The rule: for `stall_timeout`, the write check has waited and no WAL was flushed, while the standby's
//! disk worked throughout, and `sync`, confirmed before the stall, did not change.
//!
//! Safety needs only the guards and the settling period of fast failover. The other conditions replace
//! the leader race, which Patroni skips when it finds that it holds the key, and avoid needless failovers.

use std::time::Duration;

use serde::Serialize;

use super::guards::{self, ServerPair};
use super::{Arming, ArmingState, Disarmed, KeyVersions, shared};
use crate::failover::standbys::Standbys;
use crate::failover::{Level, Note, Raft, Scope, Server, Topic};
use crate::patroni::Name;
use crate::patroni::settings::{FastFailoverSetting, StallTimeout};
use crate::probe::write_check::{Stall, StallCause, WriteState};
use crate::reactor::Instant;
use crate::util::format::{ms, quotation, seconds};
use crate::util::limits::SILENCE_CONFIRMATION_TIME;

/// A stall that is this short although the check has waited for seconds was restarted by a flush.
const STALL_RESTARTED: Duration = Duration::from_secs(2);

/// The state of stall failover.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct StallFailover {
    /// Whether the dynamic configuration enables it.
    pub enabled: bool,
    /// Whether a stall of the primary would cause a failover now, as far as this host can see.
    pub armed: bool,
    /// The state.
    pub reason: ArmingState,
    /// `stall_timeout` in milliseconds, if it is enabled.
    pub timeout_ms: Option<u64>,
    /// The state as a sentence.
    pub sentence: String,
    /// The clause that explains why it is not armed.
    #[serde(skip)]
    pub obstacle: String,
    /// The handover that this member must carry out now.
    #[serde(skip)]
    pub due: Option<Handover>,
}

/// A handover of the leader key. It is valid only while the keys have these `versions`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Handover {
    /// The path of the scope's keys.
    pub path: Name,
    /// Patroni's name of the primary.
    pub primary: Name,
    /// Patroni's name of the standby.
    pub standby: Name,
    /// The versions for which R2 and R3 were observed.
    pub versions: KeyVersions,
    /// Patroni's `ttl`.
    pub ttl: Duration,
    /// The evidence.
    pub stall: Stall,
    /// The Raft address of the witness, if it must first confirm that the primary is silent. That
    /// takes the rest of `stall_timeout`.
    pub witness: Option<String>,
}

impl Handover {
    /// Returns `true` if this decision rests on the same keys and the same stall as the `earlier` one.
    pub fn continues(&self, earlier: &Self) -> bool {
        (self.versions, self.stall.cause) == (earlier.versions, earlier.stall.cause)
            && self.stall.proven >= earlier.stall.proven
    }
}

impl Arming {
    /// Returns the state of stall failover. `is_alone`: whether the group has no other scope.
    pub(in crate::failover) fn evaluate_handover(
        &mut self,
        raft: &Raft,
        scope: &Scope,
        standbys: Standbys<'_>,
        is_alone: bool,
        now: Instant,
    ) -> StallFailover {
        let StallTimeout::On(timeout) = scope.config.stall_timeout else {
            let (reason, obstacle) = match &scope.config.stall_timeout {
                StallTimeout::Invalid(why) => (ArmingState::Invalid, why.to_string()),
                _ => (ArmingState::Off, String::new()),
            };
            return StallFailover {
                reason,
                obstacle,
                sentence: "Off.".into(),
                ..StallFailover::default()
            };
        };
        self.restart_if_changed(raft, scope, now);
        let primary = scope
            .primary_member()
            .or_else(|| self.stalled_without_key(scope));
        let armed = guards::check(raft, scope, primary, is_alone, false).and_then(|pair| {
            self.confirm(raft, scope, pair.primary, pair.standby, now)?;
            check_servers(&pair, standbys)?;
            guards::check_replay(scope, pair.standby)?;
            Ok(pair)
        });
        let decision = armed.as_ref().map(|pair| due(raft, scope, pair, timeout));
        let found = shared::of_standby(raft, scope).and_then(|it| it.stall_failover.as_ref());
        let reported = self.state_to_report(armed.as_ref().map(drop).map_err(Clone::clone), found);
        let (reason, sentence) = match (&reported, &decision) {
            (Ok(()), Ok(Ok(_)) | Err(_)) => {
                let time = seconds(ms(timeout));
                let sentence =
                    format!("Armed: a primary that cannot commit for {time} is replaced.");
                (ArmingState::Armed, sentence)
            }
            (Ok(()), Ok(Err(why))) => (
                ArmingState::Armed,
                format!("Armed, but it does not act now, because {why}."),
            ),
            (Err((reason, why)), _) => (*reason, format!("Not armed, because {why}.")),
        };
        StallFailover {
            enabled: true,
            armed: reported.is_ok(),
            obstacle: reported.err().map(|(_, why)| why).unwrap_or_default(),
            reason,
            timeout_ms: Some(ms(timeout)),
            sentence,
            due: decision.ok().and_then(Result::ok).flatten(),
        }
    }

    /// Returns the primary whose leader key has expired during a stall, as it does if its member shares
    /// the hung disk. With `failsafe_mode`, its Patroni then keeps the standby from taking the key.
    fn stalled_without_key<'a>(&self, scope: &'a Scope) -> Option<&'a Server> {
        let sync = scope.sync_in_force()?;
        let server = scope
            .members
            .iter()
            .find(|it| sync.leader.is_like(&it.name))?;
        let is_stalled = matches!(
            server.write_checks.state()?,
            WriteState::DiskStalled | WriteState::Unresponsive
        );
        let is_kept = scope.primary().is_none() && scope.config.failsafe_mode;
        (is_stalled && is_kept && self.is_confirmed).then_some(server)
    }
}

/// Checks that the standby's member observes both servers, and that Patroni would promote the standby.
fn check_servers(pair: &ServerPair<'_>, standbys: Standbys<'_>) -> Result<(), Disarmed> {
    let (primary, standby) = (pair.primary, pair.standby);
    let reports = [primary, standby].map(|server| {
        let report = server.write_checks.by(&pair.on_standby.address);
        report.filter(|it| it.state != WriteState::Untested)
    });
    let [Some(of_primary), Some(_)] = reports else {
        let why = format!(
            "the write check of {} does not run on both servers",
            standby.name
        );
        return Err((ArmingState::NoWriteCheck, why));
    };
    if let Some(error) = &of_primary.observer_error {
        let why = format!(
            "the write check cannot see what a commit waits for ({})",
            quotation(error)
        );
        return Err((ArmingState::NoWriteCheck, why));
    }
    if standbys.promotable_at(&standby.name).is_none() {
        let why = format!("{} is not confirmed as ready to be promoted", standby.name);
        return Err((ArmingState::NotEligible, why));
    }
    if !primary.is_running() && !primary.gone {
        let why = format!("PostgreSQL on {} is being stopped or started", primary.name);
        return Err((ArmingState::Checks, why));
    }
    Ok(())
}

/// Returns the handover if this is the standby's member, and the stall has lasted for `timeout`.
///
/// # Errors
/// The primary has a fault that causes no handover, for this reason.
fn due(
    raft: &Raft,
    scope: &Scope,
    pair: &ServerPair<'_>,
    timeout: Duration,
) -> Result<Option<Handover>, String> {
    let Some(mut stall) = stall(pair)? else {
        return Ok(None);
    };
    let (primary, standby) = (&pair.primary.name, &pair.standby.name);
    let of_standby = pair.standby.write_checks.by(&pair.on_standby.address);
    let mut needed = timeout;
    if stall.cause == StallCause::Silence {
        if !matches!(scope.config.fast_failover, FastFailoverSetting::On(_)) {
            return Err(format!(
                "{primary} is silent, which is a stall only with fast failover"
            ));
        }
        // A silent primary cannot report a flush, but its standby would receive that WAL.
        let idle = of_standby.and_then(|it| it.receive_age);
        stall.proven = stall.proven.min(idle.unwrap_or_default());
        needed = timeout.saturating_sub(SILENCE_CONFIRMATION_TIME);
    }
    // Both servers may use the same storage, which need not return for both at once.
    let faults = [
        raft.disk.slow_age,
        of_standby.and_then(|it| it.file_fault_age),
    ];
    if faults.into_iter().flatten().any(|age| age < timeout) {
        let time = seconds(ms(timeout));
        return Err(format!(
            "the disk of {standby} has been slow in the last {time} too"
        ));
    }
    if stall.proven < needed {
        return Ok(None);
    }
    if of_standby
        .and_then(|it| it.file_age)
        .is_none_or(|age| age > stall.proven)
    {
        return Err(format!(
            "{standby} has not written a file since the stall began"
        ));
    }
    Ok(scope.key_versions.map(|versions| Handover {
        path: scope.path.clone(),
        primary: primary.clone(),
        standby: standby.clone(),
        versions,
        ttl: scope.config.ttl(),
        stall,
        witness: (stall.cause == StallCause::Silence).then(|| pair.witness.address.clone()),
    }))
}

/// Returns the primary's stall. Only the standby's member has one.
///
/// # Errors
/// The primary has another fault, with this explanation.
fn stall(pair: &ServerPair<'_>) -> Result<Option<Stall>, String> {
    use WriteState::{DiskFull, DiskStalled, Standby, Unresponsive, Untested, Waiting};
    let (name, checks) = (&pair.primary.name, &pair.primary.write_checks);
    let own = checks
        .by(&pair.on_standby.address)
        .filter(|_| pair.on_standby.this);
    match (checks.state(), own.and_then(|it| it.stall)) {
        // Sessions that still commit restart the stall at each sample.
        (Some(DiskStalled | Unresponsive), Some(stall)) if stall.proven < STALL_RESTARTED => {
            Err(format!("{name} still flushes WAL"))
        }
        (state, Some(stall)) if state != Some(DiskFull) => Ok(Some(stall)),
        _ if checks.commits() => Ok(None),
        (None | Some(Standby | Untested), _) => Ok(None),
        (Some(DiskStalled | Unresponsive | Waiting), _) if own.is_none() => Ok(None),
        (Some(state), _) => Err(format!(
            "the write check of {name} reports {}, and no commit is seen to wait for the disk",
            state.as_str()
        )),
    }
}

/// Returns the note about an invalid setting.
pub(in crate::failover) fn note(scope: &Scope) -> Option<Note> {
    let StallTimeout::Invalid(why) = &scope.config.stall_timeout else {
        return None;
    };
    let text = format!("Stall failover is off: in Patroni's dynamic configuration, {why}.");
    Some(Note::new(Level::Warning, text).about(Topic::StallTimeoutInvalid))
}
