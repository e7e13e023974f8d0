//! Performs the I/O of fast failover: tests whether the primary is down, and deletes its leader key
//! before the `ttl` expires (S26, fast failover). The decisions are made in
//! the parent module.

use std::rc::Rc;

use futures_lite::future::zip;
use pysyncobj::address::Address;
use pysyncobj::utility::UtilityRequest;

use super::{
    ReleaseCommands, ReleaseStep, Suspicion, decide_release, may_complete_release, suspect_primary,
};
use crate::failover::arming::PrimaryWatch;
use crate::interventions::Interventions;
use crate::interventions::isolated_primary::IsolationTest;
use crate::probe::Prober;
use crate::reactor::{Instant, Timer, wall_seconds};
use crate::transport::reach::{PortState, stays};
use crate::util::bugs::{Bug, planted};
use crate::util::format::ms;
use crate::util::limits::ETCD3_WRITE_TIME_MAX;

impl Interventions {
    /// Monitors the primary until the task is cancelled. Runs only while fast failover is enabled.
    pub(in crate::interventions) async fn watch_primary(self: Rc<Self>, prober: Prober) {
        loop {
            if let Some(test) = self.driver.ask(IsolationTest::due) {
                Box::pin(self.test_isolation(&test)).await;
            }
            let wait = match self.driver.ask(|it| suspect_primary(it, Instant::now())) {
                Ok(suspicion) => {
                    // Boxed to keep this mostly idle task small.
                    Box::pin(self.examine(&suspicion, &prober)).await;
                    suspicion.plan.timeout / 4
                }
                Err(wait) => wait,
            };
            Timer::after(wait).await;
        }
    }

    async fn examine(&self, suspicion: &Suspicion, prober: &Prober) {
        if self.ports_confirm(suspicion).await != Some(true) {
            return;
        }
        let confirmed = Instant::now();
        // A new assessment withdraws the plan if a server's tags have changed in the meantime.
        self.driver
            .assess(&prober.reports(&self.driver.name), prober.fresh());
        loop {
            let (now, wall) = (Instant::now(), wall_seconds());
            match self
                .driver
                .ask(|it| decide_release(it, suspicion, confirmed, now, wall))
            {
                ReleaseStep::Abandon => return,
                ReleaseStep::Wait(time) => drop(Timer::after(time).await),
                ReleaseStep::Release(commands) => return self.release(suspicion, commands).await,
            }
        }
    }

    /// Probes one port of the primary until half of `failure_timeout` has passed, then two ports
    /// for the other half. Returns whether all stayed down, or `None` if a probe was inconclusive.
    async fn ports_confirm(&self, suspicion: &Suspicion) -> Option<bool> {
        let plan = &suspicion.plan;
        let first = suspicion
            .halfway()
            .saturating_duration_since(Instant::now());
        let (postgresql, second) = ((&*plan.postgresql.0, plan.postgresql.1), plan.timeout / 2);
        match &plan.watch {
            PrimaryWatch::Processes { rest_api, .. } => {
                let both = [postgresql, (&*rest_api.0, rest_api.1)];
                Some(
                    stays(PortState::Refusing, &[postgresql], first).await?
                        && stays(PortState::Refusing, &both, second).await?,
                )
            }
            PrimaryWatch::Host { member, witness } => {
                let (member, witness): (Address, _) = (member.parse().ok()?, witness.parse().ok()?);
                let both = [(member.host(), member.port()), postgresql];
                if !stays(PortState::Silent, both.get(..1)?, first).await? {
                    return Some(false);
                }
                let own = stays(PortState::Silent, &both, second);
                let request = UtilityRequest::Reach(member.clone(), ms(second));
                let (own, other) = zip(
                    own,
                    self.driver.finds_no_response(&witness, request, second),
                )
                .await;
                Some(own? && other)
            }
        }
    }

    async fn release(&self, suspicion: &Suspicion, commands: ReleaseCommands) {
        let plan = &suspicion.plan;
        let succeeds = async |command| {
            let committed = self.driver.commit(command, ETCD3_WRITE_TIME_MAX).await;
            committed.is_ok_and(|it| it.changes > 0)
        };
        let rewrite =
            async { planted(Bug::ReleaseWithoutRewrite) || succeeds(commands.rewrite).await };
        let (_, is_fenced) = zip(succeeds(commands.record), rewrite).await;
        let is_released = is_fenced
            && self
                .driver
                .view_store(|it| may_complete_release(it.store, plan))
                == Some(true)
            && succeeds(commands.delete).await;
        let (name, primary) = (&self.driver.name, &plan.primary);
        let (evidence, lasted) = (suspicion.cause().evidence(), suspicion.since.elapsed());
        let evidence = format!(
            "{} ({:.1} s)",
            evidence.unwrap_or_default(),
            lasted.as_secs_f64()
        );
        if is_released {
            log::warn!("{name}: fast failover: released the leader key of {primary}: {evidence}");
        } else {
            log::warn!(
                "{name}: fast failover: the release of the leader key of {primary} conflicted with another write, or was not confirmed; the ttl applies: {evidence}"
            );
        }
    }
}
