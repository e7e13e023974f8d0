//! Decides whether the maintenance of a host excuses a verdict, and raises the alarms about maintenance.
//! Neither changes the verdict's answer.
//!
//! An excuse keeps monitoring quiet, so it needs evidence that the host's absence is the only problem.

use std::rc::Rc;
use std::time::Duration;

use serde::Serialize;

use super::observations::{ago, lasted};
use super::{
    FailoverAnswer, Level, LogState, Note, Probe, Raft, RaftMember, Remedy, Scope, ScopeAssessment,
    Topic, Trigger, Verdict, VerdictReason,
};
use crate::config::ActionKind;
use crate::patroni::Name;
use crate::reactor::Instant;
use crate::util::format::{in_sentence, ms, quotation, seconds};

/// The time after which one host's maintenance is an alarm, and excuses nothing.
const DURATION_MAX: Duration = Duration::from_secs(30 * 60);

/// The time after which a host that is up again must run its server. With the default of `notify.after`, a
/// notification follows within five minutes of the boot.
const START_TIME_MAX: Duration = Duration::from_secs(90);

/// The reasons that the departure, the absence or the return of one host can cause.
const EFFECTS_OF_ABSENCE: [VerdictReason; 11] = [
    VerdictReason::Ready,
    VerdictReason::RaftLogUnknown,
    VerdictReason::RaftLogBehind,
    VerdictReason::MajorityUnknown,
    VerdictReason::NoMajorityLeft,
    VerdictReason::FailedOver,
    VerdictReason::CandidateUnknown,
    VerdictReason::SyncStandbyStalled,
    VerdictReason::WritesLost,
    VerdictReason::ReplayStalled,
    VerdictReason::NoCandidate,
];

const WITNESS: &str = "the witness";

const REPEAT: ActionKind = ActionKind([
    "maintain",
    "The last maintenance of this host has failed.",
    "When the cluster can spare the host, this updates its packages and reboots it.",
]);
const REPEAT_COMMAND: &str = "systemctl start pg-witness-maintain";

/// The keys of the store about maintenance.
#[derive(Debug, Clone, Default)]
pub struct MaintenanceFacts {
    /// The lock, if a member holds it.
    pub lock: Option<HeldLock>,
    /// The members whose last run has not succeeded, or not yet.
    pub runs: Vec<RunReport>,
}

/// The maintenance lock.
#[derive(Debug, Clone, Default)]
pub struct HeldLock {
    /// The holder's Raft address.
    pub member: String,
    /// The Patroni that the holder stops.
    pub server: Option<Name>,
    /// True if the command has ended, and the holder reboots or has started Patroni again.
    pub is_returning: bool,
    /// The time for which the lock has been held, at least.
    pub duration: Duration,
    /// Identifies the last write.
    pub write: u64,
}

/// The last run of `pg-witness maintain` on one host.
#[derive(Debug, Clone, Default)]
pub struct RunReport {
    /// The host's Raft address.
    pub member: String,
    /// The name of the host's Patroni.
    pub server: Option<Name>,
    /// The error of the last run that has ended, if that has failed.
    pub failure: Option<Rc<str>>,
    /// True if the last command that has begun on the host has not succeeded.
    pub is_incomplete: bool,
}

/// The maintenance of the host that holds the lock.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Maintenance {
    /// The host's Raft address.
    pub member: String,
    /// The server on that host.
    pub server: Option<Name>,
    /// The duration so far, in milliseconds.
    pub since_ms: u64,
    /// True if the host may be absent, and the cluster has no other problem.
    pub excused: bool,
    /// True if the host is the witness.
    #[serde(skip)]
    pub is_witness: bool,
}

/// A host whose last command in `pg-witness maintain` has not succeeded, or not yet.
#[derive(Debug, Clone, Default, Serialize)]
pub struct IncompleteUpdate {
    /// The host's Raft address.
    pub member: String,
    /// The server on that host.
    pub server: Option<Name>,
}

/// The times of the current maintenance.
#[derive(Debug, Default)]
pub(super) struct LockTimer {
    /// The lock, and its earliest known start. The store forgets the age of a key when it is reloaded.
    lock: Option<(HeldLock, Instant)>,
    /// The time since which the holder has failed to start its server.
    failing: Option<Instant>,
}

impl HeldLock {
    /// Returns `true` if the holder's host is up after its command, but its Patroni does not report, or cannot
    /// start PostgreSQL. Patroni reports throughout a crash recovery or a rewind.
    fn fails_to_start(&self, raft: &Raft, scopes: &[ScopeAssessment]) -> bool {
        let Some(name) = self.server.as_ref().filter(|_| self.is_returning) else {
            return false;
        };
        let mut servers = scopes.iter().flat_map(|it| &it.scope.members);
        let server = servers.find(|it| it.name == *name);
        let probe = server.and_then(|it| it.probe_within(u64::MAX));
        let is_connected = |it: &RaftMember| it.address == self.member && (it.this || it.connected);
        let is_up = raft.members.iter().any(is_connected) || probe.is_some_and(Probe::is_refused);
        is_up && server.is_none_or(|it| it.stale || it.wal.failing_to_start_ms.is_some())
    }
}

impl LockTimer {
    fn observe(&mut self, lock: Option<&HeldLock>, now: Instant) -> Option<Duration> {
        let (last, lock) = (self.lock.take(), lock?);
        let same = last.filter(|(it, _)| (&it.member, it.write) == (&lock.member, lock.write));
        let began = ago(now, lock.duration).min(same.map_or(now, |(_, began)| began));
        self.lock = Some((lock.clone(), began));
        Some(now.saturating_duration_since(began).max(lock.duration))
    }
}

impl MaintenanceFacts {
    /// Marks the server whose Patroni must stay stopped, because a command still runs on its host.
    pub(super) fn mark_stopped_server(&self, raft: &Raft, scopes: &mut [Scope]) {
        let lock = (self.lock.as_ref()).filter(|it| !it.is_returning && is_current(raft));
        let name = lock.and_then(|it| it.server.as_ref());
        for server in scopes.iter_mut().flat_map(|it| &mut it.members) {
            server.is_maintained = name == Some(&server.name);
        }
    }

    /// Returns the maintenance in progress.
    pub(super) fn assess(
        &self,
        raft: &Raft,
        scopes: &[ScopeAssessment],
        timer: &mut LockTimer,
        now: Instant,
    ) -> Option<Maintenance> {
        let is_failing = (self.lock.as_ref()).is_some_and(|it| it.fails_to_start(raft, scopes));
        let failing_for = lasted(&mut timer.failing, is_failing, now);
        let duration = timer.observe(self.lock.as_ref(), now)?;
        // An outdated copy of the store can still have a lock that has expired.
        let lock = self.lock.as_ref().filter(|_| is_current(raft))?;
        let mut maintenance = Maintenance {
            member: lock.member.clone(),
            server: lock.server.clone().or(server_on(raft, &lock.member)),
            since_ms: ms(duration),
            excused: false,
            is_witness: is_witness(raft, &lock.member),
        };
        let existing = Vec::from_iter(scopes.iter().filter(|it| !it.scope.keys.abandoned));
        maintenance.excused = duration <= DURATION_MAX
            && failing_for < Some(START_TIME_MAX)
            && maintenance.are_other_members_healthy(raft)
            && !existing.is_empty()
            && existing
                .iter()
                .all(|it| maintenance.is_only_problem(it, existing.len() == 1));
        Some(maintenance)
    }

    /// Returns the alarms about runs that have failed.
    pub(super) fn alarms(&self, raft: &Raft) -> impl Iterator<Item = Note> {
        self.runs.iter().filter_map(|run| {
            let why = quotation(run.failure.as_deref()?.trim_end_matches('.'));
            let server = run.server.clone().or(server_on(raft, &run.member));
            let subject = label(server.as_ref(), &run.member);
            let host = if is_witness(raft, &run.member) { WITNESS } else { &subject };
            let mut text = format!("The maintenance of {host} has failed: {why}.");
            let mut remedy = Remedy::running(
                &format!(
                    "Correct the cause that journalctl -u pg-witness-maintain shows on {host}. To repeat the \
                     maintenance, run on {host}"
                ),
                REPEAT.action(&[], REPEAT_COMMAND),
            );
            if run.is_incomplete {
                text += " Its packages may be half-installed.";
                remedy = remedy.after(
                    "If Patroni or pg-witness cannot start there, first see pg-witness help \
                     repairing-an-interrupted-update",
                );
            }
            let note = Note::new(Level::Alarm, text).about(Topic::MaintenanceFailed);
            Some(note.concerning(&subject).with_remedy(remedy))
        })
    }

    /// Returns the hosts to which `maintain` must not switch over.
    pub(super) fn incomplete_updates(&self, raft: &Raft) -> Vec<IncompleteUpdate> {
        let update = |it: &RunReport| IncompleteUpdate {
            member: it.member.clone(),
            server: it.server.clone().or(server_on(raft, &it.member)),
        };
        self.runs
            .iter()
            .filter(|it| it.is_incomplete)
            .map(update)
            .collect()
    }
}

impl Maintenance {
    /// Returns the note about this maintenance, which is an alarm once it is overdue.
    pub(super) fn note(&self) -> Note {
        let (host, time) = (self.host(), seconds(self.since_ms));
        let text = format!("The maintenance of {host} has lasted {time}.");
        if self.since_ms <= ms(DURATION_MAX) {
            return Note::new(Level::Advice, text).about(Topic::Maintenance);
        }
        let advice = format!(
            "Check that {host} has booted. If pg-witness maintain still runs there, find out what its command \
             waits for, or end that command"
        );
        let note = Note::new(
            Level::Alarm,
            text + " No other host can be updated meanwhile.",
        );
        note.about(Topic::MaintenanceOverdue)
            .concerning(&label(self.server.as_ref(), &self.member))
            .with_remedy(Remedy::from(advice))
    }

    /// Replaces the remedy of a verdict that this maintenance explains.
    pub(super) fn excuse(&self, verdict: &mut Verdict) {
        if self.excused && verdict.answer != FailoverAnswer::Yes {
            verdict.is_excused = true;
            verdict.remedy =
                Some(format!("Wait until the maintenance of {} has ended", self.host()).into());
        }
    }

    fn host(&self) -> String {
        if self.is_witness {
            WITNESS.into()
        } else {
            label(self.server.as_ref(), &self.member)
        }
    }

    fn are_other_members_healthy(&self, raft: &Raft) -> bool {
        let is_healthy =
            |it: &RaftMember| it.counts() && !matches!(it.log, LogState::Behind { .. });
        let mut others = raft.members.iter().filter(|it| it.address != self.member);
        others.all(is_healthy) && raft.cut_lines.iter().all(|it| it.contains(&self.member))
    }

    /// `is_alone`: whether the Raft group has no other PostgreSQL cluster.
    fn is_only_problem(&self, assessed: &ScopeAssessment, is_alone: bool) -> bool {
        let scope = &assessed.scope;
        let is_primary_new = scope.primary_since_ms.is_some_and(|it| it < self.since_ms);
        // After a restart, only the trigger of a switchover is known.
        let is_requested = scope.failovers.last().is_some_and(|it| {
            let is_from_here = it.from == self.server.as_ref().map(Name::shown);
            it.is_of_maintenance || it.trigger == Some(Trigger::Switchover) && is_from_here
        });
        // A server is forgotten some time after its member key has expired.
        let is_standby = self.server.as_ref().is_some_and(|name| {
            scope.primary() != Some(name)
                && (is_alone || scope.replicas().any(|it| it.name == *name))
        });
        // In its switchover, the primary stops reporting a position before it releases the leader key.
        let primary = scope.primary_member();
        let is_stopping = primary
            .is_some_and(|it| Some(&it.name) == self.server.as_ref() && it.key.lsn.is_none());
        EFFECTS_OF_ABSENCE.contains(&assessed.failover.reason)
            && assessed.writes.level.is_none()
            && (is_requested || !is_primary_new)
            && (is_standby || is_stopping || assessed.standbys().any(|it| it.ready))
    }
}

fn is_current(raft: &Raft) -> bool {
    !raft.store_outdated && !raft.is_isolated()
}

fn server_on(raft: &Raft, member: &str) -> Option<Name> {
    let mut members = raft.members.iter();
    members.find(|it| it.address == member)?.name.clone()
}

fn is_witness(raft: &Raft, member: &str) -> bool {
    let mut members = raft.members.iter();
    members.any(|it| it.address == member && it.is_witness())
}

fn label(server: Option<&Name>, member: &str) -> String {
    server.map_or_else(
        || format!("the host {}", in_sentence(member)),
        ToString::to_string,
    )
}
