//! Starts a member, runs its tasks, and stops it.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use event_listener::Event;
use pysyncobj::Key;
use smol::lock::Semaphore;

use super::error::StartError;
use super::liveness::ClusterProgress;
use super::{Driver, history, seal, self_addr};
use crate::config::ClusterConfig;
use crate::disk::{Condition, Recovered, VoterStatus, Worker};
use crate::member::Member;
use crate::member::state::Wakers;
use crate::raft::local_state::{self, LocalState, Shared};
use crate::raft::types::Members;
use crate::reactor::{self, Instant, Timer};
use crate::util::limits;
use crate::util::logging::throttle::LogThrottles;

/// Timeout of each `members` request at startup, when no membership is known from disk (spec 8.3).
const MEMBERS_WAIT: Duration = Duration::from_millis(1500);

impl Driver {
    /// Opens the cluster's state and starts the engine (openraft).
    ///
    /// `keys` yields the encryption keys, the preferred one first, and is empty without a password.
    /// It is awaited only after the state is open.
    pub async fn start(
        config: ClusterConfig,
        keys: impl Future<Output = Vec<Arc<Key>>>,
        worker: &Worker,
    ) -> Result<Rc<Self>, StartError> {
        let (name, config): (Rc<str>, _) = (config.name.as_str().into(), Rc::new(config));
        let was_downgraded = seal::was_downgraded(&config, worker).await;
        let (disk, recovered) = local_state::open(&config.data_dir, worker).await?;
        let origin = match recovered.condition {
            Condition::Fresh => seal::Origin::New,
            _ if was_downgraded => seal::Origin::Downgraded,
            _ => seal::Origin::Own,
        };
        let seal = seal::recall(&config, origin, worker).await;
        report_condition(&name, &recovered);
        let lost = recovered.set_aside;
        let fresh = recovered.checkpoint.is_none() && recovered.entries.is_empty();
        let (me, members) = (config.self_addr.clone(), configured_members(&config));
        let wakers = Rc::new(Wakers::default());
        let (changed, now) = (wakers.changed.clone(), Instant::now());
        let local = LocalState::new(me.clone(), members, disk, recovered, changed, now)
            .map_err(StartError::Checkpoint)?;
        self_addr::admit(&config, &local, worker).await?;
        let primaries = history::recall(&name, &config.data_dir, worker).await;
        let keys = keys.await.into_iter().take(limits::PASSWORDS_MAX).collect();
        let (local, now): (Shared, _) = (Rc::new(local.into()), Instant::now());
        let driver = Rc::new_cyclic(|this| Self {
            member: Member::new(
                config.clone(),
                keys,
                local.clone(),
                primaries,
                wakers.clone(),
                now,
            )
            .into(),
            cluster_progress: Rc::new(ClusterProgress::new(name.clone())),
            name,
            me,
            config,
            this: this.clone(),
            wakers,
            local,
            worker: worker.clone(),
            engine: RefCell::default(),
            engine_started: Event::new(),
            sockets: RefCell::default(),
            pending_member_queries: Semaphore::new(limits::PENDING_MEMBER_QUERIES_MAX),
            prober: RefCell::default(),
            reach_test: Semaphore::new(2),
            throttles: LogThrottles::default(),
        });
        driver.tell(|it| *it.seal_mut() = seal);
        if fresh || driver.awaits_initial_members() {
            // Reinitialize the empty log: the configured members may have changed since the last
            // start.
            driver
                .begin_empty(configured_members(&driver.config))
                .await?;
        }
        driver.tell(|it| it.set_memory_mb(crate::util::memory::host_mb()));
        driver.tell(|it| it.begin_recovery(lost));
        // The leader's member list is needed only to initialize an empty log.
        if driver.awaits_initial_members()
            && let Some((leader, reply)) = driver.find_leader(MEMBERS_WAIT).await
        {
            driver.read_members(&leader, &reply).await;
            driver.save_initial_state().await;
        }
        driver.recall_replacement().await;
        driver.tell(Member::compare_partners);
        // Sharing a zone with a PostgreSQL server can forbid this witness to vote, so check the
        // zones before openraft can cast a vote.
        driver.tell(Member::consider_placement);
        driver.start_engine().await?;
        Ok(driver)
    }

    /// Runs the member's tasks until [`Driver::stop`] is called, then shuts the member down.
    pub async fn run(self: Rc<Self>) {
        let tasks = [
            reactor::spawn(self.clone().listen_for_ever()),
            reactor::spawn(self.clone().watch_role()),
            reactor::spawn(self.clone().watch_changes()),
            reactor::spawn(self.clone().tick()),
            reactor::spawn(self.clone().start_elections_when_due()),
            reactor::spawn(self.clone().join()),
            reactor::spawn(self.clone().watch_self_addr()),
            reactor::spawn(self.clone().repeat_no_vote()),
            reactor::spawn(self.clone().monitor_engine()),
        ];
        self.supervise().await;
        for task in tasks {
            task.cancel().await;
        }
        self.tell(Member::close_links);
        self.sockets.borrow_mut().forget_all();
        self.stop_engine().await;
        let closed = self.local.borrow_mut().close();
        if let Err(error) = closed.await {
            log::error!("{}: cannot close the Raft state: {error}", self.name);
        }
    }

    /// Requests shutdown, which makes [`Driver::run`] return.
    pub fn stop(&self) {
        self.tell(Member::stop);
    }

    /// Returns the key of the current password, so that a restart of the member need not derive it.
    pub fn current_keys(&self) -> Vec<Arc<Key>> {
        self.ask(Member::keys).iter().take(1).cloned().collect()
    }

    /// Switches to the keys of a new password, which outgoing connections use from now on. For
    /// `window`, the old password is still accepted, and is tried if a peer rejects the new one.
    pub fn change_keys(&self, keys: Vec<Arc<Key>>, window: Duration) {
        let old = self.tell(|it| it.add_keys(keys));
        log::info!(
            "{}: the Raft password changed; the old one is accepted for {} minutes",
            self.name,
            window.as_secs() / 60
        );
        let this = self.this.clone();
        reactor::spawn(async move {
            Timer::after(window).await;
            if let Some(this) = this.upgrade() {
                this.tell(|it| it.drop_keys(&old));
                log::info!("{}: the old password is no longer accepted", this.name);
            }
        })
        .detach();
    }
}

/// Logs any damage to the Raft state that was read from disk, and its term and voter status.
pub(super) fn report_condition(name: &str, recovered: &Recovered) {
    match &recovered.condition {
        Condition::Fresh | Condition::Intact => {}
        Condition::SetAside { folder } => log::info!(
            "{name}: an earlier Raft state was archived; it is kept in {}",
            folder.display()
        ),
        Condition::TornTail { bytes } => log::info!(
            "{name}: discarded a torn write at the end of the Raft log (never acknowledged; expected after a power loss): {bytes} bytes"
        ),
        Condition::Damaged { what, set_aside } => log::error!(
            "{name}: the Raft state on disk cannot be used: {what}. It is kept in {}; this witness starts empty, and votes again after catching up with the other members",
            set_aside.display()
        ),
    }
    if recovered.is_without_state() {
        return;
    }
    if let Some(hard_state) = &recovered.hard_state {
        let voter_status = match hard_state.voter_status {
            VoterStatus::Voter => "a voter",
            VoterStatus::Recovering => "not a voter yet",
            VoterStatus::Orphaned => "orphaned: the cluster was recreated without this witness",
        };
        log::info!(
            "{name}: Raft state found, term {}, {voter_status}",
            hard_state.term
        );
    } else if recovered.checkpoint.is_some() {
        log::info!("{name}: Raft state found, not a voter yet");
    }
}

/// Returns the configured members, including this witness.
pub(super) fn configured_members(config: &ClusterConfig) -> Members {
    config
        .partner_addrs
        .iter()
        .cloned()
        .chain([config.self_addr.clone()])
        .collect()
}
