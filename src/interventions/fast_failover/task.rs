//! Performs the I/O of fast failover (S26): tests whether the primary is down and its standby is ready, and
//! then transfers the leader key. The decisions are made in the parent module.

use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::{or, try_zip, zip};
use pysyncobj::address::Address;
use pysyncobj::utility::UtilityRequest;

use super::{INTERVAL_MIN, ReleaseStep, Suspicion, decide_release, primary_signs, suspect_primary};
use crate::failover::arming::{PrimaryWatch, ReleasePlan};
use crate::interventions::Interventions;
use crate::interventions::isolated_primary::IsolationTest;
use crate::probe::Prober;
use crate::reactor::{self, Instant, Timer, within};
use crate::transport::reach::{ATTEMPT_INTERVAL, PortState, stays};
use crate::util::format::ms;

/// The time limit for the tests of the standby. They begin at the end of `failure_timeout`.
const STANDBY_TEST_TIME_MAX: Duration = Duration::from_secs(2);

/// The primary's ports are probed until the leader key is transferred, which other limits end before this one.
const PROBE_TIME_MAX: Duration = Duration::from_secs(60);

impl Interventions {
    /// Monitors the primary until the task is cancelled. Runs only while fast failover is enabled.
    pub(in crate::interventions) async fn watch_primary(self: Rc<Self>, prober: Prober) {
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

    /// Probes one port of the primary until half of `failure_timeout` has passed, and then two until the
    /// leader key is transferred. Returns `None` as soon as the primary is seen alive, or a test is inconclusive.
    async fn examine(&self, suspicion: &Suspicion, prober: &Prober) -> Option<()> {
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
        stays_down(1, first).await?.then_some(())?;
        let mut probes = reactor::spawn(stays_down(2, PROBE_TIME_MAX));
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
        let PrimaryWatch::Host { member, witness } = &plan.watch else {
            return Some((Timer::after(plan.timeout / 2).await, false));
        };
        let (member, witness): (Address, Address) = (member.parse().ok()?, witness.parse().ok()?);
        // The witness ends its test up to one interval late.
        let left = suspicion
            .deadline()
            .saturating_duration_since(Instant::now() + ATTEMPT_INTERVAL);
        let time = left.max(plan.timeout / 2);
        let by_witness = async {
            let request = UtilityRequest::Reach(member, ms(time));
            let is_silent = self.driver.finds_no_response(&witness, request, time);
            is_silent.await.then(Instant::now).ok_or(())
        };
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
