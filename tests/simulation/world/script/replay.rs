//! S26 (fast failover) with a standby that lags in replay. Its promotion would wait for that replay, so a
//! primary that returns must keep its role.

use std::time::Duration;

use pg_witness::reactor::simulated;

use super::releases::{Outage, seconds};
use super::{Measured, Role, Rows, World};
use crate::oracle::{Violation, ensure};
use crate::sync_pair::SLOW_REPLAY_TIME;

const INTERRUPTION: Duration = seconds(5);

/// The longest time without commits that such an interruption may cause.
const INTERRUPTION_COST_MAX: Duration = seconds(15);

/// The time that a failover may take beyond the `ttl` or the replay, and Patroni's next loop.
const PROMOTION_TIME_MAX: Duration = seconds(6);

/// Returns the time after which the manual promises that slow replay has been noticed. Its lag grows by 3 s in 4 s.
fn time_to_notice(loop_wait: Duration) -> Duration {
    (seconds(10) + 2 * loop_wait) * 4 / 3 + loop_wait + seconds(10)
}

impl World {
    /// Measures the time from the start of an outage to the next commit on either server.
    pub(super) fn replay_lags(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let outage = rows.pick(&[Outage::Pause, Outage::PowerCut, Outage::Partition]);
        let leader = rows.pick(&Role::ALL);
        self.start_pair(false);
        let roles = self.stage_pair(leader)?;
        let row = self.begin_row(format!("{outage:?}, Raft leader {leader:?}"));
        let (pair, standby) = (self.registry.pair.clone(), self.hosts_of(roles)[1]);
        pair.change(standby, |it| it.is_replay_slow = true);
        self.pass(time_to_notice(pair.settings.get().loop_wait))?;

        let (began, settings) = (simulated::passed(), pair.settings.get());
        let backlog = u32::try_from(pair.server(standby).postgres.backlog).unwrap();
        self.set_outage(roles, outage, true);
        self.pass(INTERRUPTION)?;
        let limit = if outage == Outage::PowerCut {
            (SLOW_REPLAY_TIME * backlog).max(settings.ttl) + settings.loop_wait + PROMOTION_TIME_MAX
        } else {
            self.set_outage(roles, outage, false);
            INTERRUPTION_COST_MAX
        };
        let commits = pair.commits.get();
        self.time_until(limit - INTERRUPTION, |_| pair.commits.get() > commits + 1)?;
        let (time, releases) = (simulated::passed() - began, pair.releases.get());
        ensure(pair.commits.get() > commits + 1 && releases == 0, || {
            format!("S26: {row}: {releases} releases, and no commit for {time:?}")
        })?;
        self.heal_pair(roles);
        self.pass(seconds(10))?;
        Ok(self.count_releases(row, time))
    }
}
