//! The named checks from which a verdict is derived. `util::limits` has their thresholds.
//!
//! | check | module |
//! |---|---|
//! | quorum | `quorum` |
//! | receive, replay | `replication` |
//! | liveness | `liveness` |
//! | eligibility | `eligibility` |
//! | commits, durability | `commits` |

pub(super) mod checksums;
pub(super) mod commits;
pub(super) mod disowned;
pub(super) mod eligibility;
pub(super) mod held;
pub(super) mod liveness;
pub(super) mod mark;
pub(super) mod quorum;
pub(super) mod rejoining;
pub(super) mod replication;
pub(super) mod reverted;
pub(super) mod server;
pub(super) mod standby;
pub(super) mod sync_check;
pub(super) mod write_check;

use std::fmt::Display;

use serde::Serialize;

use crate::util::codes::codes;

use super::Diagnosis;

codes! {
    /// The condition that a check examines.
    pub enum CheckName {
        /// The members that would remain form a quorum and have current Raft logs.
        Quorum = "quorum",
        /// The candidate has received the WAL that the primary had written a bounded time ago.
        Receive = "receive",
        /// The candidate replays the WAL that it receives.
        Replay = "replay",
        /// The candidate's postmaster responds to the probe.
        Liveness = "liveness",
        /// The Patroni release that the candidate runs would promote it.
        Eligibility = "eligibility",
        /// Commits on the new primary would not wait for a standby that is down.
        Commits = "commits",
        /// The candidate has every acknowledged commit, or the amount at risk is known.
        Durability = "durability",
    }
}

impl CheckName {
    /// Returns `true` if a Yes requires this check to pass. Any other check must only not fail.
    pub fn is_required(self) -> bool {
        matches!(self, Self::Quorum | Self::Receive)
    }
}

codes! {
    /// The result of a check.
    pub enum CheckState {
        /// An observation shows that the condition holds.
        Passed = "passed",
        /// An observation shows that the condition does not hold.
        Failed = "failed",
        /// The observation is missing, or is not plausible.
        NotChecked = "not-checked",
    }
}

/// One check, with the observation that decided it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Check {
    /// The condition.
    pub name: CheckName,
    /// The result.
    pub state: CheckState,
    /// The observation, or the reason why there is none, as a sentence.
    pub observation: String,
    /// The age of the observation, in milliseconds.
    pub age_ms: Option<u64>,
    /// Whether the result only follows from an absent server that the verdict already reports.
    pub implied: bool,
}

/// The commits that a failover could lose now.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct AtRisk {
    /// WAL that the primary has reported and the candidate is not known to have, in bytes.
    pub bytes: u64,
    /// Time since the candidate was last known to have all WAL, in milliseconds.
    pub ms: u64,
}

/// A check, and its consequences for the verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckFinding {
    /// The check as it is shown.
    pub check: Check,
    /// For a failed check, the cause is the words that follow the server's name in the verdict. For
    /// one that was not made, it is the entry of `unchecked`.
    pub diagnosis: Diagnosis,
}

impl CheckFinding {
    /// Returns a finding whose observation is a complete sentence.
    pub fn new(name: CheckName, state: CheckState, observation: String) -> Self {
        Self {
            check: Check {
                name,
                state,
                observation,
                age_ms: None,
                implied: false,
            },
            diagnosis: Diagnosis::default(),
        }
    }

    /// Returns a passed check. `predicate` follows the name of `server`.
    pub fn passed(name: CheckName, server: impl Display, predicate: &str) -> Self {
        Self::new(name, CheckState::Passed, format!("{server} {predicate}."))
    }

    /// Returns a failed check. The cause of `fault` follows the name of `server`.
    pub fn failed(name: CheckName, server: impl Display, fault: Diagnosis) -> Self {
        let observation = format!("{server} {}.", fault.cause());
        Self {
            diagnosis: fault,
            ..Self::new(name, CheckState::Failed, observation)
        }
    }

    /// Returns a check of `subject` that could not be made, and needs no remedy.
    pub fn not_checked(name: CheckName, subject: &str, cause: &str) -> Self {
        Self::prevented(name, subject, &Diagnosis::without_remedy(cause))
    }

    /// Returns a check of `subject` that `obstacle` has prevented.
    pub fn prevented(name: CheckName, subject: &str, obstacle: &Diagnosis) -> Self {
        let diagnosis = obstacle.within(|cause| format!("{subject} ({cause})"));
        let observation = format!("Cannot check {}.", diagnosis.cause());
        Self {
            diagnosis,
            ..Self::new(name, CheckState::NotChecked, observation)
        }
    }

    /// Sets the age of the observation.
    #[must_use]
    pub fn aged(mut self, age_ms: u64) -> Self {
        self.check.age_ms = Some(age_ms);
        self
    }

    /// Returns `true` if the check failed.
    pub fn has_failed(&self) -> bool {
        self.check.state == CheckState::Failed
    }

    /// Returns `true` if the check failed, or is required and was not made.
    pub fn prevents_yes(&self) -> bool {
        self.has_failed() || self.check.name.is_required() && self.check.state != CheckState::Passed
    }
}
