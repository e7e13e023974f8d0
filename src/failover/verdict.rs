//! The answer to whether a failover would work now, and why. `evaluate` gives it.

use super::checks::CheckFinding;
use super::{AtRisk, Check, CheckName, CheckState, Diagnosis, Remedy};
use crate::config::RemedyAction;
use crate::util::codes::codes;

codes! {
    /// Whether a failover would work now.
    #[derive(Default, PartialOrd, Ord)]
    pub enum FailoverAnswer {
        /// A failover would work.
        Yes = "yes",
        /// This member cannot tell.
        #[default]
        Unknown = "unknown",
        /// A failover is in progress, so another would not work.
        UnderWay = "under-way",
        /// A failover would not work.
        No = "no",
    }
}

impl FailoverAnswer {
    /// Returns the words that begin a verdict's sentence.
    pub fn words(self) -> &'static str {
        match self {
            Self::Yes => "Yes.",
            Self::Unknown => "Unknown.",
            Self::UnderWay => "Not now.",
            Self::No => "No.",
        }
    }
}

codes! {
    /// The reason for a verdict.
    #[derive(Default)]
    pub enum VerdictReason {
        /// A standby would take over.
        Ready = "ready",
        /// This member could not be started.
        NotStarted = "not-started",
        /// This member is starting, restarting or stopping.
        Starting = "starting",
        /// No Patroni has written to the DCS.
        #[default]
        NoCluster = "no-cluster",
        /// Some PostgreSQL clusters of the group are not evaluated.
        TooManyClusters = "too-many-clusters",
        /// Another process listens on the `etcd3` port.
        StorePortUnusable = "store-port-unusable",
        /// This member refuses a request that Patroni needs.
        StoreRefuses = "store-refuses",
        /// `recover` has left two Raft groups.
        TwoGroups = "two-groups",
        /// This member reaches no other member.
        Isolated = "isolated",
        /// The vote of this member is needed, and is withheld.
        NoVote = "no-vote",
        /// Too few members are available now.
        NoQuorum = "no-quorum",
        /// The Raft group has no leader.
        NoRaftLeader = "no-raft-leader",
        /// The local copy of the DCS lags.
        StoreBehind = "store-behind",
        /// This member does not reach the Raft leader.
        LeaderUnheard = "leader-unheard",
        /// A needed member has not reported its Raft log.
        RaftLogUnknown = "raft-log-unknown",
        /// The Raft log of a needed member lags.
        RaftLogBehind = "raft-log-behind",
        /// Clock skew may delay the expiry of the leader key.
        WrongClock = "wrong-clock",
        /// The disk of a needed member may be too slow for a takeover.
        SlowDisk = "slow-disk",
        /// It is unknown whether a quorum would remain without the primary.
        MajorityUnknown = "majority-unknown",
        /// No quorum would remain without the primary.
        NoMajorityLeft = "no-majority-left",
        /// The dynamic configuration cannot be read.
        ConfigUnreadable = "config-unreadable",
        /// Patroni is paused.
        Paused = "paused",
        /// No server holds the leader key.
        NoPrimary = "no-primary",
        /// A server is refused the leader key, because it lacks acknowledged commits.
        LacksCommits = "lacks-commits",
        /// The primary does not renew the leader key.
        PrimarySilent = "primary-silent",
        /// `failsafe_mode` keeps the primary running without the DCS.
        FailsafePrimary = "failsafe-primary",
        /// A promotion is in progress.
        Promoting = "promoting",
        /// A takeover or a promotion is overdue.
        NoTakeover = "no-takeover",
        /// A server without the leader key may accept writes, or Patroni does not recognize a running server.
        SecondPrimary = "second-primary",
        /// The primary has lost WAL, and no standby follows it.
        PrimaryReverted = "primary-reverted",
        /// The former primary has not rejoined as a standby yet.
        FailedOver = "failed-over",
        /// A required check of the standby could not be made.
        CandidateUnknown = "candidate-unknown",
        /// The takeover depends on an expired certificate.
        CertificateExpired = "certificate-expired",
        /// The synchronous standby receives no WAL.
        SyncStandbyStalled = "sync-standby-stalled",
        /// The standby would be promoted, and lacks commits.
        WritesLost = "writes-lost",
        /// The promotion would hang.
        ReplayStalled = "replay-stalled",
        /// No standby would be promoted.
        NoCandidate = "no-candidate",
        /// The new primary would reject writes.
        ReadOnly = "read-only",
        /// Commits on the new primary would wait, by `synchronous_mode_strict`.
        StrictWithoutStandby = "strict-without-standby",
        /// Commits on the new primary would wait, by `synchronous_standby_names`.
        StandbyNamesWithoutStandby = "standby-names-without-standby",
    }
}

/// The answer, why, and in words.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// In one word.
    pub answer: FailoverAnswer,
    /// The reason.
    pub reason: VerdictReason,
    /// A plain sentence.
    pub sentence: String,
    /// The remedy for the cause in that sentence. Both come from one [`Diagnosis`].
    pub remedy: Option<Remedy>,
    /// A forced failover that loses commits, for the case that the remedy is impossible. A note shows it.
    pub last_resort: Option<Remedy>,
    /// The checks that a Yes could not make, in words. A Yes is marked if there are any.
    pub unchecked: Vec<String>,
    /// The checks from which the verdict is derived.
    pub checks: Vec<Check>,
    /// The commits that the failover could lose; none with synchronous replication, or if unknown.
    pub at_risk: Option<AtRisk>,
    /// For how long the answer has been the same, in milliseconds; at most since the start.
    pub since_ms: Option<u64>,
    /// True if the answer is not Yes only because a host is under maintenance.
    pub is_excused: bool,
    /// The verdict that replaces this one if the state lasts too long.
    pub overdue: Option<Box<Verdict>>,
}

impl Verdict {
    /// A verdict.
    pub fn new(answer: FailoverAnswer, reason: VerdictReason, sentence: impl Into<String>) -> Self {
        Self {
            answer,
            reason,
            sentence: sentence.into(),
            ..Self::default()
        }
    }

    pub(super) fn no(reason: VerdictReason, why: &Diagnosis) -> Self {
        Self::because(FailoverAnswer::No, reason, why)
    }

    pub(super) fn not_now(reason: VerdictReason, why: &Diagnosis) -> Self {
        Self::because(FailoverAnswer::UnderWay, reason, why)
    }

    pub(super) fn unknown(reason: VerdictReason, why: &Diagnosis) -> Self {
        Self::because(FailoverAnswer::Unknown, reason, why)
    }

    fn because(answer: FailoverAnswer, reason: VerdictReason, why: &Diagnosis) -> Self {
        Self {
            remedy: why.remedy().cloned(),
            ..Self::new(
                answer,
                reason,
                format!("{} {}", answer.words(), why.cause()),
            )
        }
    }

    /// Returns the same answer and reason with another cause and its remedy, also when it is overdue.
    pub(super) fn explained_by(self, why: &Diagnosis) -> Self {
        Self {
            sentence: format!("{} {}", self.answer.words(), why.cause()),
            remedy: why.remedy().cloned(),
            overdue: self.overdue.map(|it| Box::new(it.explained_by(why))),
            ..self
        }
    }

    /// Splits the sentence after the answer, for a view that puts something before the cause.
    pub fn answer_and_cause(&self) -> (&str, &str) {
        let words = self.answer.words();
        let end = self.sentence.find(words).map_or(0, |at| at + words.len());
        let (answer, cause) = self.sentence.split_at(end);
        (answer, cause.trim_start())
    }

    /// Returns the advice to wait as a further sentence, or nothing unless the verdict is excused.
    pub fn excuse(&self) -> String {
        let remedy = self.remedy.as_ref().filter(|_| self.is_excused);
        remedy.map(|it| format!(" {it}.")).unwrap_or_default()
    }

    /// Returns the command in the remedy.
    pub fn action(&self) -> Option<&RemedyAction> {
        self.remedy.as_ref()?.action.as_ref()
    }

    pub(super) fn if_overdue(mut self, verdict: Self) -> Self {
        self.overdue = Some(Box::new(verdict));
        self
    }

    /// Returns a key by which the worse of two verdicts is the greater. A marked Yes is worse than a
    /// plain one.
    pub fn severity(&self) -> (FailoverAnswer, bool) {
        (self.answer, !self.unchecked.is_empty())
    }

    /// Returns the result of the check that led to this verdict, which is not a Yes.
    pub(super) fn as_finding(&self, name: CheckName) -> CheckFinding {
        let state = match self.answer {
            FailoverAnswer::Unknown => CheckState::NotChecked,
            _ => CheckState::Failed,
        };
        let (_, cause) = self.answer_and_cause();
        CheckFinding::new(name, state, cause.into()).aged(0)
    }

    /// Returns the verdict of a configured cluster whose member does not run.
    pub fn not_started(absence: Absence) -> Self {
        match absence {
            Absence::Starting => {
                let why = Diagnosis::new(
                    "pg-witness is starting or stopping for this cluster.",
                    "Wait. If this lasts for minutes, check the disk of data_dir",
                );
                Self::unknown(VerdictReason::Starting, &why)
            }
            Absence::StartFailed => {
                let why = Diagnosis::new(
                    "pg-witness could not start for this cluster. Its log shows the error.",
                    "Correct the error in that log, and reload pg-witness",
                );
                Self::no(VerdictReason::NotStarted, &why)
            }
        }
    }
}

/// The reason why a configured cluster has no running member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absence {
    /// No attempt to start it has failed. This includes the stop before a restart or an exit.
    Starting,
    /// An attempt has failed, and is being repeated.
    StartFailed,
}
