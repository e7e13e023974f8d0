//! Restarts the engine (openraft) from the state on disk when the member requests it (S14, engine
//! rebuild). Peer connections stay open.

use std::rc::Rc;
use std::time::Duration;

use futures_lite::future;
use pysyncobj::address::Address;
use pysyncobj::ids::Term;

use super::Driver;
use super::error::StartError;
use super::run::{configured_members, report_condition};
use crate::disk::set_aside_of;
use crate::member::state::InitialState;
use crate::member::{Member, RebuildReason};
use crate::raft::local_state::{self, LocalState};
use crate::reactor::{Instant, Timer, within};
use crate::util::limits;

/// Timeout for obtaining the initial membership of an empty log from a leader.
const LEADER_WAIT: Duration = Duration::from_secs(5);

/// Interval between attempts to find the leader.
const LEADER_SEARCH_INTERVAL: Duration = Duration::from_millis(200);

impl Driver {
    /// Restarts openraft whenever `Member` requests it, until shutdown.
    pub(super) async fn supervise(self: &Rc<Self>) {
        while !self.ask(Member::is_stopping) {
            // Boxed, so that these rarely used futures do not enlarge the long-lived task.
            match self.tell(Member::take_reasons).as_slice() {
                [] => self.wakers.reported.listen().await,
                [RebuildReason::ReservationVoid { leader, term }] => {
                    Box::pin(self.release_reservation(leader, *term)).await
                }
                reasons => Box::pin(self.rebuild(reasons)).await,
            }
        }
    }

    /// Lowers our term to that of `leader`, which has proved that it commits without us. Our term
    /// is higher only because, before a crash, we persisted a future term so that votes need not
    /// wait for the disk (S23, slow disks).
    ///
    /// openraft never lowers its vote, so a new engine is started. It may reuse the log in memory,
    /// because nothing was written since the state was read from disk (E8).
    async fn release_reservation(self: &Rc<Self>, leader: &Address, term: Term) {
        if !self.local.borrow().may_lower_term_to(term) {
            return;
        }
        self.stop_engine().await;
        if self.tell(|it| it.lower_term_to(leader, term))
            && let Err(error) = self.start_engine().await
        {
            self.tell(|it| it.report(RebuildReason::Stopped(error.to_string())));
        }
    }

    async fn rebuild(self: &Rc<Self>, reasons: &[RebuildReason]) {
        self.tell(|it| it.begin_rebuild(reasons));
        self.stop_engine().await;
        for reason in reasons {
            if let RebuildReason::MembersTruncated(index) = reason {
                self.local.borrow_mut().truncate_after(*index);
            }
        }
        self.save_initial_state().await;
        let mut stale = reasons.iter().any(RebuildReason::concerns_log_content);
        loop {
            self.cluster_progress.note();
            // Close the Raft storage before every attempt to reopen it: the previous attempt may
            // have opened it and then failed.
            let closed = self.local.borrow_mut().close();
            let _ = closed.await;
            match self.reopen(&mut stale).await {
                Ok(()) => return self.tell(|it| it.end_rebuild(reasons)),
                Err(error) => self.tell(|it| it.on_not_reopened(error.to_string().into())),
            }
            if within(limits::REBUILD_PAUSE, self.until(Member::is_stopping))
                .await
                .is_some()
            {
                return;
            }
        }
    }

    /// Reloads the state from disk and starts an engine on it. If `stale` is set, the old state is
    /// first archived without being read (S13, stale logs).
    async fn reopen(self: &Rc<Self>, stale: &mut bool) -> Result<(), StartError> {
        let dir = &self.config.data_dir;
        if *stale {
            let folder = set_aside_of(&self.worker, dir, "stale-past")?;
            *stale = false;
            self.tell(|it| it.seal_mut().forget());
            log::error!(
                "{}: this witness's Raft log is outdated, because the other members have continued without it; restarting with an empty log; the old log is kept in {}",
                self.name,
                folder.display()
            );
        }
        let (disk, recovered) = local_state::open(dir, &self.worker).await?;
        report_condition(&self.name, &recovered);
        let lost = recovered.set_aside;
        let fresh = recovered.checkpoint.is_none() && recovered.entries.is_empty();
        let members = self.local.borrow().log.members().clone();
        let (me, changed, now) = (self.me.clone(), self.wakers.changed.clone(), Instant::now());
        let local = LocalState::new(me, members.clone(), disk, recovered, changed, now)
            .map_err(StartError::Checkpoint)?;
        self.tell(|it| it.on_reopened(local, fresh));
        if fresh {
            self.begin_empty(members).await?;
        }
        // S7 (voter eligibility): if our old log was archived, we may have acknowledged entries
        // that we no longer have. We must then not vote on the assumption that the cluster is new.
        self.tell(|it| it.begin_recovery(lost));
        if self.awaits_initial_members() {
            self.find_first_members().await;
            self.save_initial_state().await;
        }
        self.start_engine().await
    }

    /// Takes the initial membership from the leader's member list after our log was replaced by an
    /// empty one (S13). The old log's members may differ, and the leader's log need not contain an
    /// entry that corrects them.
    ///
    /// This must precede the engine's start, or the leader's entries could arrive before its list.
    /// If no leader replies within `LEADER_WAIT`, the configured members are used.
    async fn find_first_members(&self) {
        let answered = async {
            loop {
                if let Some((leader, reply)) = self.find_leader(limits::STATUS_TIME_MAX).await {
                    self.read_members(&leader, &reply).await;
                }
                if self.tell(|it| it.initial_state().is_some()) {
                    return;
                }
                Timer::after(LEADER_SEARCH_INTERVAL).await;
            }
        };

        within(
            LEADER_WAIT,
            future::or(answered, self.until(Member::is_stopping)),
        )
        .await;
        self.tell(|it| {
            it.initial_state()
                .get_or_insert_with(|| InitialState::Members(configured_members(&self.config)));
        });
    }
}
