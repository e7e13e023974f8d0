//! Decides when the primary's member tests whether its host is isolated. S26 (fast failover).
//!
//! With fast failover, the standby is promoted while an isolated primary still retries the renewal
//! of its lease. To shorten the time with two primaries, the store then refuses the renewal with an
//! error that Patroni does not retry, but treats as an outage of the DCS: it applies `failsafe_mode`,
//! and otherwise shuts PostgreSQL down cleanly. A demotion loses no commit, so safety does not depend
//! on this decision.

use std::time::Duration;

use crate::failover::arming::{PrimaryWatch, ReleasePlan};
use crate::member::Member;
use crate::util::limits::HANDOVER_DELAY;

mod task;

pub(super) use self::task::IsolationSignal;

/// The state of the test for whether the primary's host is partitioned from the other hosts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Isolation {
    /// There is no sign of a partition.
    #[default]
    None,
    /// All Raft connections are silent, and the ports of the other hosts are being probed.
    Suspected,
    /// The host is isolated, and the standby may have taken the leader key.
    Confirmed,
}

/// A connectivity test: this host is isolated if none of the `ports` responds within `time`, and no
/// Raft traffic arrives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsolationTest {
    /// The Raft ports of both other hosts, and the standby's PostgreSQL port. If only the Raft
    /// ports are blocked, Patroni's `failsafe_mode` keeps the primary, so we must not demote it
    /// either.
    pub ports: Vec<(String, u16)>,
    /// How long to probe: the time left until the leader key may be handed to the standby.
    pub time: Duration,
    /// A Raft connection that has been silent for less than this shows that the host is not isolated.
    pub silence_min: Duration,
}

impl IsolationTest {
    /// Returns the test if fast failover is armed, `member` runs on the primary's host, and all its peers
    /// are silent.
    pub(super) fn due(member: &Member) -> Option<Self> {
        let (plan, peers) = (member.armed_plan()?, member.others());
        let links = peers
            .iter()
            .map(|it| ((it.host(), it.port()), member.peer_silence(it)));
        Self::start(plan, links)
    }

    /// Returns `true` if Raft traffic contradicts the test. A firewall may drop new connections and still
    /// pass the established ones.
    fn has_raft_traffic(&self, member: &Member) -> bool {
        let is_active = |peer| !is_silent(member.peer_silence(&peer), self.silence_min);
        member.others().into_iter().any(is_active)
    }

    /// Returns the ports to probe if we run on the primary's host, and every Raft connection is
    /// closed or has been silent for a quarter of `failure_timeout`. `links` yields the Raft
    /// address of each other member and the time since data last arrived from it.
    fn start<'a>(
        plan: &ReleasePlan,
        links: impl Iterator<Item = ((&'a str, u16), Option<Duration>)>,
    ) -> Option<Self> {
        let PrimaryWatch::Processes { standby, .. } = &plan.watch else {
            return None;
        };
        let quarter = plan.timeout / 4;
        let silent = links.map(|((host, port), silence)| {
            is_silent(silence, quarter).then(|| (host.to_owned(), port))
        });
        let mut ports: Vec<_> = silent.collect::<Option<_>>()?;
        ports.push(standby.clone());
        // A primary that returns before the handover keeps its role, so it must not be demoted sooner. With
        // `failsafe_mode`, Patroni itself waits longer than that for the standby before it demotes.
        let wait = HANDOVER_DELAY * u32::from(!plan.has_failsafe_mode);
        Some(Self {
            ports,
            time: (plan.timeout + wait).saturating_sub(quarter),
            silence_min: quarter,
        })
    }
}

/// Returns `true` if a Raft connection is closed, or has been silent for at least `least`.
fn is_silent(silence: Option<Duration>, least: Duration) -> bool {
    silence.is_none_or(|it| it >= least)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interventions::fast_failover::tests::plan;

    fn start(is_on_standby: bool, silences_ms: [Option<u64>; 2]) -> Option<IsolationTest> {
        let silences = silences_ms.map(|it| it.map(Duration::from_millis));
        let links = [("pg2", 2222), ("w", 2222)].into_iter().zip(silences);
        IsolationTest::start(&plan(is_on_standby), links)
    }

    #[test]
    fn only_the_primarys_host_probes_for_a_partition_and_only_if_both_peers_are_silent() {
        assert_eq!(start(false, [Some(499), None]), None);
        assert_eq!(start(false, [Some(9_000), Some(100)]), None);
        assert_eq!(start(true, [None, None]), None);
        let test = start(false, [Some(500), None]).unwrap();
        let ports = [("pg2", 2222), ("w", 2222), ("pg2", 5432)];
        assert_eq!(test.ports, ports.map(|(host, port)| (host.into(), port)));
        assert_eq!(test.time, Duration::from_millis(2_500));
    }

    #[test]
    fn failsafe_mode_replaces_the_wait_for_the_standby() {
        let plan = ReleasePlan {
            has_failsafe_mode: true,
            ..plan(false)
        };
        let test = IsolationTest::start(&plan, std::iter::empty()).unwrap();
        assert_eq!(test.time, Duration::from_millis(1_500));
    }
}
