//! Queries through which the CLI and the APIs inspect a running member.

use std::rc::Rc;
use std::time::Duration;

use pysyncobj::ids::Term;

use super::Driver;
use super::liveness::ClusterProgress;
use crate::failover::{Assessment, ConfigurationFindings, Failover, Reason, VoteState};
use crate::member::Member;
use crate::probe::MemberReport;

impl Driver {
    /// Assesses the cluster with the probe `reports` of its PostgreSQL servers. A report older than
    /// `fresh` is stale.
    pub fn assess(&self, reports: &[MemberReport], fresh: Duration) -> Assessment {
        let requires_sync_check = self.prober().is_some_and(|it| it.requires_sync_check());
        self.tell(|it| it.assess(reports, fresh, requires_sync_check))
    }

    /// Replaces the problems of the configuration that this cluster's status reports.
    pub fn set_configuration_findings(&self, findings: ConfigurationFindings) {
        self.tell(|it| it.set_configuration_findings(findings));
    }

    /// Returns the one-word summary of this member's voting state.
    pub fn vote_state(&self) -> VoteState {
        self.ask(Member::vote_state)
    }

    /// Returns `true` if no other member is connected.
    pub fn is_isolated(&self) -> bool {
        self.ask(|it| it.connected_members().is_empty())
    }

    /// Returns the first problem to solve, with its remedy, unless this member votes and has a leader.
    pub fn main_obstacle(&self) -> Option<String> {
        self.ask(Member::main_obstacle)
    }

    /// On an appliance, logs the problems that prevent voting, with their remedies, so that they
    /// appear on the console.
    pub fn show_problems(&self) {
        if self.config.commands.are_for_a_board() {
            self.ask(Member::log_voting_problems);
        }
    }

    /// Returns the reason why this member is not ready, or `None` if it is. A ready member is a
    /// voter that is connected to a leader and a quorum.
    pub fn unready(&self) -> Option<String> {
        self.ask(Member::unready)
    }

    /// Returns the reason why this member neither votes nor campaigns, or `None` if it may.
    pub fn reason(&self) -> Option<Reason> {
        self.ask(Member::reason)
    }

    /// Returns `true` if a leader's log conflicts with our committed entries (S2, committed entries
    /// are permanent).
    pub fn has_diverged(&self) -> bool {
        self.ask(|it| it.has_diverged() && !it.is_replaced())
    }

    /// Returns the current term if this member is the Raft leader.
    pub fn leading_term(&self) -> Option<Term> {
        self.ask(Member::leading_term)
    }

    /// Returns the most recent changes of primary, oldest first. The history survives restarts.
    pub fn failovers(&self) -> Vec<Failover> {
        self.ask(Member::failovers)
    }

    /// Returns the timer by which the liveness check detects that this cluster's openraft hangs.
    pub fn cluster_progress(&self) -> &Rc<ClusterProgress> {
        &self.cluster_progress
    }
}

/// Hooks through which the simulation inspects members and injects faults.
#[cfg(feature = "test-hooks")]
impl Driver {
    /// Returns the member's log, vote and key-value store.
    #[must_use]
    pub fn local_state_for_tests(&self) -> crate::raft::local_state::Shared {
        self.local.clone()
    }

    /// Drops the engine without stopping it, to simulate a killed process. The engine holds a
    /// reference to this driver, so both would otherwise leak.
    pub fn abandon_engine(&self) {
        self.engine.take();
    }

    /// Freezes only the engine's tasks, to simulate a hang in openraft.
    pub fn stop_engine_tasks(&self) {
        if let Some(engine) = self.engine() {
            engine.inject_stall();
        }
    }

    /// Returns the name, current size and limit of each capped collection (S10, bounded resources).
    #[must_use]
    pub fn held_for_tests(&self) -> Vec<(&'static str, usize, usize)> {
        let pending = (
            "unidentified connections",
            self.sockets.borrow().pending.len(),
            crate::util::limits::PENDING_CONNECTIONS_MAX,
        );
        self.ask(Member::held_for_tests)
            .into_iter()
            .chain([pending])
            .collect()
    }
}
