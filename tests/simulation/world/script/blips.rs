//! S26 (fast failover): a handover cannot be taken back, so it must not follow a fault that the primary would have
//! survived until the end of a leader race.

use std::time::Duration;

use pg_witness::reactor::simulated::{self, network};

use super::releases::{Outage, seconds};
use super::{Measured, Role, Roles, Rows, World};
use crate::oracle::{Violation, ensure};

/// The longest interruption that the manual calls harmless.
const BLIP: Duration = Duration::from_millis(2_500);

#[derive(Debug, Clone, Copy)]
enum Blip {
    /// The primary has an outage of [`BLIP`], several times.
    Short(Outage),
    /// The primary's host accepts no new connections, and its open ones work.
    NoNewConnections,
    /// The primary is paused for longer than the detection time, just after the standby's Patroni has exited.
    StandbyPatroniDown,
    /// The primary is paused for as long, just after the standby's Patroni has stopped responding.
    StandbyPatroniHung,
}

impl World {
    /// Fails if the key is handed over, or if the primary does not commit afterwards.
    pub(super) fn primary_blips(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        use Blip::{NoNewConnections, Short, StandbyPatroniDown, StandbyPatroniHung};
        let blip = rows.pick(&[
            Short(Outage::Pause),
            NoNewConnections,
            StandbyPatroniDown,
            StandbyPatroniHung,
            Short(Outage::Partition),
        ]);
        // While the witness leads Raft, the link between the servers is idle.
        let leader = rows.pick(&[Role::Witness, Role::Primary, Role::Standby]);
        self.start_pair(false);
        let roles = self.stage_pair(leader)?;
        let row = self.begin_row(format!("{blip:?}, Raft leader {leader:?}"));
        let (pair, began) = (self.registry.pair.clone(), simulated::passed());
        let [primary, standby, witness] = self.hosts_of(roles);
        match blip {
            Short(outage) => {
                for _ in 0..5 {
                    self.interrupt(roles, outage, BLIP)?;
                    self.pass_between(seconds(5), seconds(7))?;
                }
            }
            NoNewConnections => {
                for other in [standby, witness] {
                    network::set_line(other, primary, |line| line.loses_openings = true);
                }
                self.pass(seconds(30))?;
            }
            StandbyPatroniDown | StandbyPatroniHung => {
                pair.change(standby, |it| match blip {
                    StandbyPatroniDown => it.is_patroni_down = true,
                    _ => it.is_rest_api_hung = true,
                });
                self.interrupt(roles, Outage::Pause, Duration::from_millis(4_500))?;
                self.pass(seconds(1))?;
            }
        }
        let is_harmless = matches!(blip, Short(_) | NoNewConnections);
        let (handovers, attempts) = (
            pair.handovers.get(),
            pair.releases.get() + pair.defeats.get(),
        );
        ensure(handovers == 0 && (attempts == 0 || !is_harmless), || {
            format!("S26: {row}: {attempts} attempts, and {handovers} handovers")
        })?;
        self.heal_pair(roles);
        let commits = pair.commits.get();
        self.time_until(seconds(15), |_| pair.commits.get() > commits)?;
        ensure(pair.commits.get() > commits, || {
            format!("S26: {row}: no commit afterwards")
        })?;
        Ok(self.count_releases(row, simulated::passed() - began))
    }

    fn interrupt(&mut self, roles: Roles, outage: Outage, time: Duration) -> Result<(), Violation> {
        self.set_outage(roles, outage, true);
        self.pass(time)?;
        self.set_outage(roles, outage, false);
        Ok(())
    }
}
