//! Performs the I/O of fast failover (S26): tests whether the primary is down and its standby is ready, and
//! then transfers the leader key. It also removes an unreachable standby. The decisions are made in the parent module.

use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::{or, try_zip, zip};
use pysyncobj::address::Address;
use pysyncobj::utility::UtilityRequest;

use super::lost_standby::{self, Removals};
use super::{INTERVAL_MIN, ReleaseStep, Suspicion, decide_release, primary_signs, suspect_primary};
use crate::failover::arming::{PrimaryWatch, ReleasePlan};
use crate::interventions::Interventions;
use crate::interventions::isolated_primary::IsolationTest;
use crate::probe::Prober;
use crate::reactor::{self, Instant, Timer, within};
use crate::transport::reach::{ATTEMPT_INTERVAL, PortState, stays};
use crate::util::bugs::{Bug, planted};
use crate::util::format::ms;
use crate::util::limits::ETCD3_WRITE_TIME_MAX;

/// The time limit for the tests of the standby. They begin at the end of `failure_timeout`.
const STANDBY_TEST_TIME_MAX: Duration = Duration::from_secs(2);

/// The primary's ports are probed until the leader key is transferred, which other limits end before this one.
const PROBE_TIME_MAX: Duration = Duration::from_secs(60);

impl Interventions {
    /// Monitors both servers until the task is cancelled. Runs only while fast failover is enabled.
    pub(in crate::interventions) async fn watch_servers(self: Rc<Self>, prober: Prober) {
        zip(self.watch_primary(prober), self.watch_standby()).await;
    }

    async fn watch_primary(&self, prober: Prober) {
        loop {
            if let Some(test) = self.driver.ask(IsolationTest::due) {
                Box::pin(self.test_isolation(&test)).await;
            }
            let now = Instant::now();
            let next_check = match self.driver.ask(|it| suspect_primary(it, now)) {
                Ok(suspicion) => {
                    // Boxed to keep this mostly idle task small.
                    Box::pin(self.examine(&suspicion, &prober)).await;
                    suspicion.next_check
                }
                Err(wait) => now + wait,
            };
            Timer::at(next_check).await;
        }
    }

    async fn watch_standby(&self) {
        let mut removals = Removals::default();
        loop {
            let now = Instant::now();
            let next_check = match self.driver.ask(|it| removals.suspect(it, now)) {
                Ok(suspicion) => {
                    if Box::pin(self.remove_standby(&suspicion)).await.is_some() {
                        removals.record(Instant::now());
                    }
                    suspicion.next_check
                }
                Err(wait) => now + wait,
            };
            Timer::at(next_check).await;
        }
    }

    /// Deletes the standby's member key. Returns `None` as soon as the standby is seen alive, or a test is inconclusive.
    async fn remove_standby(&self, suspicion: &Suspicion) -> Option<()> {
        let mut probes = probe_ports(suspicion).await?;
        let recovery = async { (&mut probes).await.and(None) };
        let confirmed = match planted(Bug::RemovalWithoutWitness) {
            true => Instant::now(),
            false => or(recovery, self.ask_witness(suspicion)).await?,
        };
        let decide = |it: &_| lost_standby::decide(it, suspicion, confirmed, Instant::now());
        while let ReleaseStep::Wait(time) = self.driver.ask(decide) {
            Timer::after(time).await;
        }
        let is_due = !probes.is_finished() && self.driver.ask(decide) == ReleaseStep::Release;
        let removal = self
            .driver
            .ask(|it| lost_standby::removal(it, &suspicion.plan));
        let committed = self
            .driver
            .commit(removal.filter(|_| is_due)?, ETCD3_WRITE_TIME_MAX);
        committed.await.ok().filter(|it| it.changes > 0)?;
        log::warn!(
            "{}: fast failover: deleted the member key of the standby {}, so that commits stop waiting for it: neither this host nor the witness reaches its host ({:.1} s)",
            self.driver.name,
            suspicion.plan.standby,
            suspicion.since.elapsed().as_secs_f64()
        );
        Some(())
    }

    /// Transfers the leader key. Returns `None` as soon as the primary is seen alive, or a test is inconclusive.
    async fn examine(&self, suspicion: &Suspicion, prober: &Prober) -> Option<()> {
        let mut probes = probe_ports(suspicion).await?;
        let recovery = async { (&mut probes).await.and(None) };
        let (confirmed, has_mark) = or(recovery, self.confirm(suspicion, prober)).await?;
        let decide = |confirmed| {
            if probes.is_finished() {
                return ReleaseStep::Abandon;
            }
            self.driver
                .ask(|it| decide_release(it, suspicion, confirmed, Instant::now()))
        };
        loop {
            let wait = match decide(confirmed) {
                ReleaseStep::Abandon => return None,
                ReleaseStep::Wait(time) => time,
                ReleaseStep::Release => {
                    // The assessment also withdraws the plan if a guard has failed in the meantime.
                    let reports = prober.reports(&self.driver.name);
                    let cluster = self.driver.assess(&reports, prober.fresh());
                    let is_ready = has_mark && suspicion.is_standby_ready(&cluster);
                    let transfer = || {
                        let signs = self.driver.ask(|it| primary_signs(it, &suspicion.plan));
                        suspicion.transfer(signs, is_ready, Instant::now())
                    };
                    let first = transfer();
                    let is_due = || {
                        decide(Instant::now()) == ReleaseStep::Release
                            && transfer().successor == first.successor
                    };
                    if is_due() && self.transfer_key(&first, is_due).await {
                        return Some(());
                    }
                    INTERVAL_MIN
                }
            };
            Timer::after(wait).await;
        }
    }

    /// Awaits the rest of the evidence: on the standby's host, that of the witness and the tests of the standby.
    /// Returns the time of the confirmation, and whether the mark permits a handover.
    async fn confirm(&self, suspicion: &Suspicion, prober: &Prober) -> Option<(Instant, bool)> {
        let plan = &suspicion.plan;
        if let PrimaryWatch::Processes { .. } = plan.watch {
            return Some((Timer::after(plan.timeout / 2).await, false));
        }
        let by_witness = async { self.ask_witness(suspicion).await.ok_or(()) };
        let of_standby = async {
            Timer::at(suspicion.since + plan.timeout).await;
            let standby = plan.standby.raw();
            let probe = prober.probe_selected_now(&self.driver.name, |it| it == standby);
            let tests = zip(probe, self.admits_handover(plan.path.raw(), standby));
            let results = within(STANDBY_TEST_TIME_MAX, tests).await;
            Ok(results.is_some_and(|((), has_mark)| has_mark))
        };
        try_zip(by_witness, of_standby).await.ok()
    }

    /// Returns the time at which the witness has confirmed that the suspected host does not respond.
    async fn ask_witness(&self, suspicion: &Suspicion) -> Option<Instant> {
        let PrimaryWatch::Host { member, witness } = &suspicion.plan.watch else {
            return None;
        };
        let (member, witness): (Address, Address) = (member.parse().ok()?, witness.parse().ok()?);
        // The witness ends its test up to one interval late.
        let left = suspicion
            .deadline()
            .saturating_duration_since(Instant::now() + ATTEMPT_INTERVAL);
        let time = left.max(suspicion.plan.timeout / 2);
        let request = UtilityRequest::Reach(member, ms(time));
        let is_silent = self.driver.finds_no_response(&witness, request, time);
        is_silent.await.then(Instant::now)
    }
}

/// Probes one port of the suspected server until half of `failure_timeout` has passed. Unless that contradicts the
/// suspicion, returns the task that then probes two, and that ends as soon as one of them does.
async fn probe_ports(suspicion: &Suspicion) -> Option<smol::Task<Option<bool>>> {
    let (state, ports) = ports_of_failure(&suspicion.plan)?;
    let stays_down = move |count: usize, time| {
        let ports = ports.clone();
        async move {
            let ports = ports.each_ref().map(|(host, port)| (&**host, *port));
            stays(state, ports.get(..count)?, time).await
        }
    };
    let first = suspicion
        .halfway()
        .saturating_duration_since(Instant::now());
    let is_down = stays_down(1, first).await?;
    is_down.then(|| reactor::spawn(stays_down(2, PROBE_TIME_MAX)))
}

/// Returns the two ports that show the failure, and their state in it. The first one is probed first.
fn ports_of_failure(plan: &ReleasePlan) -> Option<(PortState, [(String, u16); 2])> {
    let postgresql = plan.postgresql.clone();
    Some(match &plan.watch {
        PrimaryWatch::Processes { rest_api, .. } => {
            (PortState::Refusing, [postgresql, rest_api.clone()])
        }
        PrimaryWatch::Host { member, .. } => {
            let member: Address = member.parse().ok()?;
            let raft = (member.host().to_owned(), member.port());
            (PortState::Silent, [raft, postgresql])
        }
    })
}
