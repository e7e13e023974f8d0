//! S27 (no return of an old primary): a Patroni that lacks acknowledged commits finds the leader key
//! free, because the server that has them is down. `sync_pair` checks that no commit is lost.

use std::net::IpAddr;

use pg_witness::reactor::simulated;

use super::releases::{Outage, seconds};
use super::{Measured, Role, Roles, Rows, World};
use crate::oracle::{Violation, ensure};
use crate::sync_pair::Step;

#[derive(Debug, Clone, Copy)]
enum Return {
    /// The old primary was demoted during a partition, and updates the key from its stale cache.
    AfterPartition,
    /// The old primary was paused, and updates the key while it still runs as a primary.
    AfterPause,
    /// The old primary was paused, sees the free key, and enters the leader race as a primary.
    InLeaderRace,
    /// The standby stalled after winning the race, and the primary has continued without it.
    StalledStandby,
}

impl World {
    pub(super) fn old_primary(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        use Return::{AfterPartition, AfterPause, InLeaderRace, StalledStandby};
        let how = rows.pick(&[AfterPartition, AfterPause, InLeaderRace, StalledStandby]);
        let leader = rows.pick(&Role::ALL);
        self.start_pair(false);
        let roles = self.stage_pair(leader)?;
        let row = self.begin_row(format!("{how:?}, Raft leader {leader:?}"));
        let (began, [primary, standby, _]) = (simulated::passed(), self.hosts_of(roles));
        let successor = match how {
            AfterPartition => self.supersede(roles, Outage::Partition, Step::Renew)?,
            AfterPause => self.supersede(roles, Outage::Pause, Step::Renew)?,
            InLeaderRace => self.supersede(roles, Outage::Pause, Step::Read)?,
            StalledStandby => {
                self.hold(standby, Some(Step::Acquire));
                self.await_step(primary, Step::Read)?;
                self.stop_replication(standby)?;
                self.set_watch(standby, false);
                self.pause_until_released(roles)?;
                self.set_watch(standby, true);
                self.await_held(standby, seconds(3))?;
                self.hold(primary, None);
                self.lose_after_commits(primary)?;
                self.hold(standby, None);
                primary
            }
        };
        self.pass(seconds(30))?;
        let pair = self.registry.pair.clone();
        ensure(pair.holder().is_none(), || {
            format!("S27: {row}: the leader key was taken without the commits")
        })?;
        self.heal_pair(roles);
        self.time_until(seconds(30), |_| pair.server(successor).postgres.is_primary)?;
        ensure(pair.holder() == Some(successor), || {
            format!("S27: {row}: the server with the commits does not lead again")
        })?;
        Ok(self.count_releases(row, simulated::passed() - began))
    }

    /// Fails over during an outage of the primary, and stops the new primary. The old one then
    /// continues at `step`. Returns the host of the new primary.
    fn supersede(&mut self, roles: Roles, outage: Outage, step: Step) -> Result<IpAddr, Violation> {
        let [primary, standby, _] = self.hosts_of(roles);
        self.await_step(primary, step)?;
        self.set_outage(roles, outage, true);
        if outage == Outage::Partition {
            self.registry
                .pair
                .change(primary, |it| it.postgres.demote());
        }
        self.lose_after_commits(standby)?;
        self.set_outage(roles, outage, false);
        self.pass(seconds(10))?;
        self.hold(primary, None);
        Ok(standby)
    }

    /// Lets the server on `host` acknowledge commits alone, kills it, and waits for a free key.
    fn lose_after_commits(&mut self, host: IpAddr) -> Result<(), Violation> {
        let pair = self.registry.pair.clone();
        self.pass(seconds(1))?;
        let before = pair.commits.get();
        self.time_until(seconds(120), |_| pair.commits.get() > before + 20)?;
        let has_committed = pair.holder() == Some(host) && pair.commits.get() > before;
        pair.change(host, |server| {
            (server.is_patroni_down, server.is_postgres_down) = (true, true);
            server.postgres.demote();
        });
        self.time_until(seconds(60), |_| pair.holder().is_none())?;
        ensure(has_committed && pair.holder().is_none(), || {
            "S27: the script did not reach a free key after newer commits".into()
        })
    }
}
