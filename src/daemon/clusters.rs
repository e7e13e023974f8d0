//! The clusters of this process. Each has one task, which starts the member, retries if that fails,
//! and runs it. A reload adds and removes clusters while the others keep running;
//! `config/reload/mod.rs` decides which.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_channel::oneshot;
use pysyncobj::Key;

use super::certificates::Certificates;
use crate::api::etcd3;
use crate::appliance::host;
use crate::config::{ClusterChange, ClusterConfig};
use crate::disk::Worker;
use crate::driver::Driver;
use crate::driver::error::StartError;
use crate::driver::liveness::{ClusterProgress, ProgressWatch};
use crate::driver::{derive_keys, derive_keys_first, repair_requests};
use crate::failover::{Absence, ConfigurationFindings, VoteState};
use crate::interventions::Interventions;
use crate::net::tls::TlsServer;
use crate::probe::Prober;
use crate::reactor::{self, Timer, within};

/// How long the old password is still accepted after a reload. The protocol has no negotiation, so
/// the nodes are changed one after the other.
const PASSWORD_WINDOW: Duration = Duration::from_secs(3600);

/// Pause before a cluster that could not start is tried again.
const RESTART_PAUSE: Duration = Duration::from_secs(10);

/// How long the start waits for the other clusters once one runs. Their keys are derived a few at a time,
/// which can outlast the start timeout of systemd or of an appliance's watchdog.
const START_WAIT_MAX: Duration = Duration::from_secs(10);

/// The key of a cluster's password; empty without a password.
type Keys = Vec<Arc<Key>>;

/// The running and starting clusters, and their shared services. Clones refer to the same clusters.
#[derive(Clone)]
pub struct RunningClusters {
    running: Rc<RefCell<Vec<Running>>>,
    /// The problems of the configuration, by the name of the cluster that reports them.
    findings: Rc<RefCell<BTreeMap<String, ConfigurationFindings>>>,
    worker: Worker,
    /// Probes the PostgreSQL servers of all clusters.
    pub prober: Prober,
    /// The certificates of all ports.
    pub certificates: Rc<Certificates>,
    /// Whether every cluster makes progress.
    pub progress: Rc<ProgressWatch>,
}

struct Running {
    name: String,
    /// `None` until the member has started.
    member: Rc<RefCell<Option<Rc<Driver>>>>,
    /// True once an attempt to start the member has failed.
    has_failed: Rc<Cell<bool>>,
    life: smol::Task<()>,
}

impl Running {
    /// Stops the cluster cleanly, or cancels its start.
    async fn stop(self) {
        let member = self.member.borrow().clone();
        match member {
            Some(member) => {
                member.stop();
                self.life.await;
            }
            None => drop(self.life.cancel().await),
        }
    }
}

impl RunningClusters {
    /// No clusters yet.
    pub fn new(worker: Worker, prober: Prober, certificates: Rc<Certificates>) -> Self {
        Self {
            running: Rc::default(),
            findings: Rc::default(),
            worker,
            prober,
            certificates,
            progress: Rc::default(),
        }
    }

    /// The members that have started.
    pub fn members(&self) -> Vec<Rc<Driver>> {
        let running = self.running.borrow();
        let members = running.iter().map(|one| one.member.borrow().clone());
        members.flatten().collect()
    }

    /// Returns why a configured cluster is not among the [`Self::members`].
    pub fn absence(&self, name: &str) -> Absence {
        let running = self.running.borrow();
        let mut failed = running.iter().filter(|one| one.has_failed.get());
        if failed.any(|one| one.name == name) {
            Absence::StartFailed
        } else {
            Absence::Starting
        }
    }

    /// Returns the worst vote state among all clusters.
    pub fn vote_state(&self) -> VoteState {
        let running = self.running.borrow();
        let states = running.iter().map(|one| match &*one.member.borrow() {
            Some(member) => member.vote_state(),
            None => VoteState::Stuck(None),
        });
        states.min().unwrap_or(VoteState::Stuck(None))
    }

    /// Returns the worst vote state without the clusters that reach no other member, unless that is all.
    pub fn trial_state(&self) -> VoteState {
        let members = self.members();
        let lit = members.iter().filter(|it| !it.is_isolated());
        let worst = lit.map(|it| it.vote_state()).min();
        match self.vote_state() {
            stuck @ VoteState::Stuck(_) => stuck,
            of_all => worst.unwrap_or(of_all),
        }
    }

    /// Returns the cause and the remedy for the worst cluster, unless the witness votes or abstains there.
    pub fn main_obstacle(&self) -> Option<String> {
        let worst = self
            .members()
            .into_iter()
            .min_by_key(|it| it.vote_state())?;
        (worst.vote_state() < VoteState::Following).then(|| worst.main_obstacle())?
    }

    /// Replaces the problems of the configuration that the clusters report.
    pub fn report(&self, findings: BTreeMap<String, ConfigurationFindings>) {
        self.findings.replace(findings);
        self.members().iter().for_each(|it| self.inform(it));
    }

    fn inform(&self, member: &Driver) {
        let findings = self.findings.borrow().get(&*member.name).cloned();
        member.set_configuration_findings(findings.unwrap_or_default());
    }

    /// Starts every cluster. One that cannot start does not hold up the others.
    ///
    /// # Errors
    /// None could start; this is the first error.
    pub async fn start(&self, clusters: Vec<ClusterConfig>) -> Result<(), String> {
        let starts: Vec<_> = clusters.into_iter().map(|c| self.add(c, None)).collect();
        let (mut starts, mut first_error) = (starts.into_iter(), None);
        while let Some(start) = starts.next() {
            let Ok(Err(error)) = start.await else {
                let others = async {
                    for start in starts {
                        drop(start.await);
                    }
                };
                within(START_WAIT_MAX, others).await;
                return Ok(());
            };
            first_error.get_or_insert(error);
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Applies the changes of a reload; the other clusters keep running. Returns after the old
    /// members have stopped, and before the new ones have started. `names` lists all clusters in
    /// their new order.
    pub async fn change(&self, changes: Vec<ClusterChange>, names: &[String]) {
        let (mut new, mut ended, mut removed) = (Vec::new(), Vec::new(), Vec::new());
        for change in changes {
            match change {
                ClusterChange::Add(cluster) => {
                    log::info!("{}: cluster added", cluster.name);
                    new.push((cluster, None));
                }
                ClusterChange::Remove { name } => {
                    let state = if host::is_board() {
                        "is deleted"
                    } else {
                        "stays on disk"
                    };
                    log::info!(
                        "{name}: cluster removed from the configuration; its Raft state {state}"
                    );
                    ended.extend(self.take(&name));
                    removed.push(name);
                }
                ClusterChange::Restart {
                    cluster,
                    changed,
                    keeps_password,
                } => {
                    // A running cluster must not stop to wait for its key.
                    let keys = match self.member(&cluster.name) {
                        Some(member) if keeps_password => Some(member.current_keys()),
                        Some(_) => Some(derive_keys_first(cluster.password.clone()).await),
                        None => None,
                    };
                    let changed = changed.join(", ");
                    log::info!(
                        "{}: restarting the Raft member of this cluster, because its settings changed: {changed}",
                        cluster.name
                    );
                    ended.extend(self.take(&cluster.name));
                    new.push((cluster, keys));
                }
                ClusterChange::Password { cluster, password } => {
                    if let Some(member) = self.member(&cluster.name) {
                        let keys = derive_keys_first(Some(password)).await;
                        member.change_keys(keys, PASSWORD_WINDOW);
                    } else {
                        // The cluster is still trying to start, with the old password.
                        ended.extend(self.take(&cluster.name));
                        new.push((cluster, None));
                    }
                }
            }
        }
        // Stop all before starting any: an address or a directory may pass from one cluster to
        // another.
        for cluster in &ended {
            if let Some(member) = &*cluster.member.borrow() {
                member.stop();
            }
        }
        for cluster in ended {
            cluster.stop().await;
        }
        // Until it has stopped, a cluster may register its probe targets again.
        for name in removed {
            self.prober.set_targets(&name, Vec::new());
        }
        for (cluster, keys) in new {
            drop(self.add(cluster, keys));
        }
        let position = |one: &Running| names.iter().position(|name| *name == one.name);
        self.running.borrow_mut().sort_by_cached_key(position);
    }

    /// Stops all clusters cleanly.
    pub async fn stop(&self) {
        let running = self.running.take();
        for member in running.iter().filter_map(|one| one.member.borrow().clone()) {
            member.stop();
        }
        for cluster in running {
            cluster.stop().await;
        }
    }

    fn member(&self, name: &str) -> Option<Rc<Driver>> {
        let running = self.running.borrow();
        let cluster = running.iter().find(|one| one.name == name)?;
        cluster.member.borrow().clone()
    }

    fn take(&self, name: &str) -> Option<Running> {
        let mut running = self.running.borrow_mut();
        let at = running.iter().position(|one| one.name == name)?;
        Some(running.remove(at))
    }

    /// Spawns a cluster's task. The receiver gets the result of the first start attempt. `keys` is
    /// `None` if they have yet to be derived.
    fn add(
        &self,
        cluster: ClusterConfig,
        keys: Option<Keys>,
    ) -> oneshot::Receiver<Result<(), String>> {
        let (started, first_start) = oneshot::channel();
        let (member, has_failed) = (Rc::default(), Rc::new(Cell::new(false)));
        // Taken now, because a later reload may replace it with that of other settings.
        let tls = self.certificates.server(Some(&cluster.name));
        let running = Running {
            name: cluster.name.clone(),
            member: Rc::clone(&member),
            has_failed: has_failed.clone(),
            life: reactor::spawn(self.clone().live(
                Box::new(cluster),
                keys,
                tls,
                member,
                move |result| {
                    has_failed.set(result.is_err());
                    // After a reload there is no receiver, so a failed send is expected.
                    let _ = started.send(result);
                },
            )),
        };
        self.running.borrow_mut().push(running);
        first_start
    }

    /// Starts one cluster, and runs it until it is stopped.
    async fn live(
        self,
        cluster: Box<ClusterConfig>,
        keys: Option<Keys>,
        tls: Option<Rc<TlsServer>>,
        slot: Rc<RefCell<Option<Rc<Driver>>>>,
        started: impl FnOnce(Result<(), String>),
    ) {
        let etcd3 = cluster.etcd3.clone();
        // Boxed, like the configuration: otherwise this long-lived task would keep the memory of
        // the start.
        let member = Box::pin(self.start_member(*cluster, keys, started)).await;
        self.inform(&member);
        *slot.borrow_mut() = Some(member.clone());
        let interventions = Interventions::new(member.clone());
        let _probing = reactor::spawn(interventions.clone().run(self.prober.clone()));
        let serving = etcd3.map(|config| etcd3::serve(interventions, config, tls));
        let _serving = serving.map(reactor::spawn);
        self.progress.watch(member.cluster_progress());
        member.clone().run().await;
        // Other tasks may briefly keep a reference to the member, which must not appear stalled.
        self.progress.forget(member.cluster_progress());
    }

    /// Retries until the cluster has started. Calls `started` with the result of the first attempt.
    async fn start_member(
        &self,
        cluster: ClusterConfig,
        keys: Option<Keys>,
        started: impl FnOnce(Result<(), String>),
    ) -> Rc<Driver> {
        // Derived while the disk is opened, and once for all attempts.
        let password = cluster.password.clone();
        let mut derivation = reactor::spawn(async {
            match keys {
                Some(keys) => keys,
                None => derive_keys(password).await,
            }
        });
        let mut derived = None;
        let keys = async { derived.insert((&mut derivation).await).clone() };
        match start(cluster.clone(), keys, self.worker.clone()).await {
            Ok(member) => {
                started(Ok(()));
                return member;
            }
            Err(error) => {
                log::error!("{}: cannot start: {error}", cluster.name);
                started(Err(error));
            }
        }
        let keys = match derived {
            Some(keys) => keys,
            None => derivation.await,
        };
        // A failed attempt counts as progress; an attempt that hangs does not.
        let progress = Rc::new(ClusterProgress::new(cluster.name.as_str().into()));
        self.progress.watch(&progress);
        loop {
            Timer::after(RESTART_PAUSE).await;
            progress.note();
            let keys = std::future::ready(keys.clone());
            if let Ok(member) = start(cluster.clone(), keys, self.worker.clone()).await {
                return member;
            }
        }
    }
}

/// Starts a cluster's member. An error is returned as text, with its remedy.
async fn start(
    mut cluster: ClusterConfig,
    keys: impl Future<Output = Keys>,
    worker: Worker,
) -> Result<Rc<Driver>, String> {
    let commands = cluster.commands.clone();
    let told = |error: StartError| error.with_remedy(&commands);
    repair_requests::carry_out(&mut cluster, &worker)
        .await
        .map_err(told)?;
    Driver::start(cluster, keys, &worker).await.map_err(told)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::Target;

    /// Registers a probe target when it is dropped.
    struct LastWord(Prober);

    impl Drop for LastWord {
        fn drop(&mut self) {
            let target = Target {
                scope: "main".into(),
                member: "pg1".into(),
                conn_url: "none".into(),
                api_url: None,
                defers_login: false,
                has_rewind_slot: false,
            };
            self.0.set_targets("orders", vec![target]);
        }
    }

    #[test]
    fn late_targets_of_a_removed_cluster_are_not_probed() {
        let clusters =
            RunningClusters::new(Worker::start().unwrap(), Prober::default(), Rc::default());
        let last_word = LastWord(clusters.prober.clone());
        let life = async move {
            let _last_word = last_word;
            std::future::pending().await
        };
        clusters.running.borrow_mut().push(Running {
            name: "orders".into(),
            member: Rc::default(),
            has_failed: Rc::default(),
            life: reactor::spawn(life),
        });
        let removal = ClusterChange::Remove {
            name: "orders".into(),
        };
        reactor::block_on(clusters.change(vec![removal], &[]));
        assert!(clusters.prober.reports("orders").is_empty());
    }
}
