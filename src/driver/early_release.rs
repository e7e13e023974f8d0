//! Performs the I/O of fast failover: tests whether the primary is down, and deletes its leader key
//! before the `ttl` expires (S26, early release). The decisions are made in
//! `member::replication::early_release`.

use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use futures_lite::future::zip;
use pysyncobj::address::Address;
use pysyncobj::utility::UtilityRequest;

use super::Driver;
use crate::failover::arming::PrimaryWatch;
use crate::member::Member;
use crate::member::replication::early_release::{ReleaseCommands, ReleaseStep, Suspicion};
use crate::probe::Prober;
use crate::reactor::{self, Instant, Timer};
use crate::transport::reach::{PortState, stays};
use crate::transport::utility_client::ask;
use crate::util::bugs::{Bug, planted};
use crate::util::format::ms;
use crate::util::limits::{ETCD3_WRITE_TIME_MAX, FAILURE_TIMEOUT_MAX, REACH_REPLY_TIME_MAX};

impl Driver {
    /// Monitors the primary until the task is cancelled. Runs only while fast failover is enabled.
    pub(super) async fn watch_primary(self: Rc<Self>, prober: Prober) {
        loop {
            if let Some(test) = self.ask(Member::suspect_isolation) {
                Box::pin(self.test_isolation(&test)).await;
            }
            let wait = match self.ask(Member::suspect_primary) {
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
        self.assess(&prober.reports(&self.name), prober.fresh());
        loop {
            let wall = reactor::wall_clock().duration_since(UNIX_EPOCH);
            let wall = wall.unwrap_or_default().as_secs_f64();
            match self.ask(|it| it.decide_release(suspicion, confirmed, wall)) {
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
                let (own, other) =
                    zip(own, self.finds_no_response(&witness, request, second)).await;
                Some(own? && other)
            }
        }
    }

    /// Sends `witness` a request to test a port for `time`. Returns `true` if the witness got no response.
    pub(super) async fn finds_no_response(
        &self,
        witness: &Address,
        request: UtilityRequest,
        time: Duration,
    ) -> bool {
        let (lost, keys) = (request.outcome(false), self.ask(Member::keys));
        let reply = ask(witness, &keys, request, time + REACH_REPLY_TIME_MAX).await;
        reply.is_some_and(|reply| reply.as_str() == Some(&lost))
    }

    /// Serves a `reach` request. Returns whether the host of `member` responds within `time_ms`, or
    /// `None` if that is unknown. Only one test runs at a time, and only against a member.
    pub(super) async fn reaches(&self, member: &Address, time_ms: u64) -> Option<bool> {
        let time = Duration::from_millis(time_ms);
        let is_valid = time <= FAILURE_TIMEOUT_MAX && self.ask(|it| it.is_member(member));
        let _turn = self.reach_test.try_acquire().filter(|_| is_valid)?;
        let port = [(member.host(), member.port())];
        let is_silent = Box::pin(stays(PortState::Silent, &port, time)).await?;
        Some(!is_silent)
    }

    async fn release(&self, suspicion: &Suspicion, commands: ReleaseCommands) {
        let plan = &suspicion.plan;
        let succeeds = async |command| {
            let committed = self.commit(command, ETCD3_WRITE_TIME_MAX).await;
            committed.is_ok_and(|it| it.changes > 0)
        };
        let rewrite =
            async { planted(Bug::ReleaseWithoutRewrite) || succeeds(commands.rewrite).await };
        let (_, is_fenced) = zip(succeeds(commands.record), rewrite).await;
        let is_released = is_fenced
            && self.ask(|it| it.may_complete_release(plan))
            && succeeds(commands.delete).await;
        let (name, primary) = (&self.name, &plan.primary);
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
