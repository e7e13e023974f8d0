//! Tracks the life cycle of the engine (openraft) and decides when to rebuild it from disk (S14,
//! engine rebuild). Peer connections stay open during a rebuild.

use std::rc::Rc;

use super::election::voting::GivenVotes;
use super::event::EngineState;
use super::replication::from_memory::MemoryFollower;
use super::state::InitialState;
use super::{Member, RebuildReason};
use crate::raft::engine::Role;
use crate::raft::local_state::LocalState;
use crate::util::bugs::{Bug, planted};

impl Member {
    pub(super) fn on_engine_started(&mut self, engine: EngineState) {
        self.supervisor.engine = Some(engine);
        self.restart_timer();
        self.notify();
    }

    /// Starts or stops leading when openraft reports a new role or term.
    pub(super) fn on_engine_changed(&mut self, changed: EngineState) {
        let Some(engine) = &mut self.supervisor.engine else {
            return;
        };
        *engine = changed;
        let elected = (changed.role == Role::Leader).then_some(changed.term);
        let elected = self.leaders.still_led(elected);
        if self.leading_term() != elected {
            self.stop_leading();
            if let Some(term) = elected {
                self.start_leading(term);
            }
        }
    }

    /// Requests the shutdown of this member and wakes all waiting tasks.
    pub(crate) fn stop(&mut self) {
        self.supervisor.stopping = true;
        self.wakers.reported.notify(usize::MAX);
        self.notify();
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.supervisor.stopping
    }

    /// Takes the reported reasons to rebuild the engine. Returns those that still apply, the most
    /// severe first.
    pub(crate) fn take_reasons(&mut self) -> Vec<RebuildReason> {
        let mut reasons = self.supervisor.reports.take();
        reasons.retain(|reason| match reason {
            // Check again: the stale log may have been archived after an earlier report.
            RebuildReason::StaleLog { peer, other } => self.is_stale(peer, other),
            RebuildReason::LogAbandoned(leader) => self.may_archive_log_for(&leader.address),
            RebuildReason::Contradicted { divergence, .. } => self.may_reinitialize(*divergence),
            RebuildReason::GroupReplaced(_) => self.is_recovering(),
            _ => true,
        });
        // Our initial members or vote may have been learned during the previous rebuild. Persisting
        // them takes another rebuild.
        if reasons.is_empty() && self.supervisor.initial_state.is_some() {
            reasons.push(RebuildReason::NewInitialState);
        }
        reasons
    }

    pub(crate) fn begin_rebuild(&mut self, reasons: &[RebuildReason]) {
        for reason in reasons {
            let level = match reason {
                RebuildReason::NewInitialState => log::Level::Info,
                _ => log::Level::Warn,
            };
            log::log!(
                level,
                "{}: reloading the Raft state from disk: {reason}",
                self.name
            );
        }
        self.counts.rebuilds += 1;
        self.stop_leading();
    }

    /// Returns the initial membership or vote that the driver must persist before it restarts
    /// openraft.
    pub(crate) fn initial_state(&mut self) -> &mut Option<InitialState> {
        &mut self.supervisor.initial_state
    }

    /// Replaces the in-memory Raft state with `local`, which was just read from disk. `is_fresh` is
    /// `true` if the disk had no state.
    pub(crate) fn on_reopened(&mut self, mut local: LocalState, is_fresh: bool) {
        let saved = local.diverged;
        let diverged = self.own_state().diverged_when_reopened(saved, is_fresh);
        local.diverged = diverged;
        {
            // Carry the counters over, so that a rebuild does not reset them.
            let mut before = self.local.borrow_mut();
            self.counts.disk = before.disk.stats().continuing(&self.counts.disk);
            local.counters = before.counters;
            let applied = &mut self.servers.applied_before_reload;
            *applied = before.applied.get().max(*applied);
            if before.recent.is_some() {
                local.follow_changes();
            }
            *before = local;
        }
        // S31: from here on, the next engine takes every entry in the log for durable.
        self.supervisor.memory = None;
        self.counts.reloads += 1;
        if diverged != saved {
            self.save_hard_state();
        }
        // Failures reported during the rebuild concern the openraft instance that was replaced.
        self.supervisor.reports.rebuilt();
        self.peers.log_reopened();
        // Forgetting the sent votes is safe, because the reloaded state covers them (S1, durability
        // before acknowledgement). If that state was archived, we do not vote until a second vote
        // in one term is ruled out (S7, voter eligibility).
        self.votes = GivenVotes::default();
        self.shared_addition = None;
        if is_fresh {
            self.reset_primaries();
        }
    }

    /// Records a failure to reopen the state on disk. Only the first failure is logged, because the
    /// driver retries every second, possibly for days.
    pub(crate) fn on_not_reopened(&mut self, error: Rc<str>) {
        if self.config.etcd3.is_some() && !self.is_recovering() {
            let begin = || MemoryFollower::new(&self.local.borrow());
            self.supervisor.memory.get_or_insert_with(begin);
        }
        if self.supervisor.disk_error.replace(error).is_none() {
            self.report_no_vote();
        }
    }

    /// Completes a rebuild once the new engine is running.
    pub(crate) fn end_rebuild(&mut self, reasons: &[RebuildReason]) {
        // A leader whose snapshot we could not install is still waiting for the reply. Closing the
        // connection makes it reconnect and resend the snapshot.
        let missed = self
            .links
            .values()
            .filter(|link| link.exchange.snapshot_missed);
        for connection in missed.filter_map(|link| link.connection.as_ref()) {
            connection.abort();
        }
        self.supervisor.disk_error = None;
        if reasons.iter().any(RebuildReason::defers_election)
            && !planted(Bug::CampaignsAfterStepDown)
        {
            self.let_others_lead();
        }
    }
}
