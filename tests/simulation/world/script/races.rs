//! S26 (fast failover): the races between a release and a primary that drops its standby, staged from the
//! counterexamples in `tests/model`. Each loses a commit with one of the bugs in `src/util/bugs.rs`.
//!
//! In each race the standby gets the key while `sync` names it, and reads `sync` again only after
//! the old primary has tried to stop waiting for it. No cycle of Patroni takes as long as `ttl`.

use std::net::IpAddr;
use std::time::Duration;

use pg_witness::reactor::simulated::{self, network};
use rand::RngExt as _;

use super::releases::{Outage, seconds};
use super::{Measured, Role, Roles, Rows, World};
use crate::oracle::{Violation, ensure};
use crate::sync_pair::{Step, stored};

/// How long a race waits for a release.
const RELEASE_TIME_MAX: Duration = seconds(6);

#[derive(Debug, Clone, Copy)]
enum Race {
    /// The primary has renewed its key and is about to write `sync`. The rewrite stops it (R5).
    WriteInFlight,
    /// The primary renews its key between the rewrite and the transfer, which then fails (R6).
    RenewalBeforeTransfer,
    /// The primary has taken its key back and is about to read `sync`. No second release follows (R2).
    KeyTakenBack,
}

impl World {
    pub(super) fn release_race(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        use Race::{KeyTakenBack, RenewalBeforeTransfer, WriteInFlight};
        let (race, hands_over) = rows.pick(&[
            (WriteInFlight, true),
            (RenewalBeforeTransfer, true),
            (WriteInFlight, false),
            (RenewalBeforeTransfer, false),
            (KeyTakenBack, false),
        ]);
        let leader = match race {
            // The transfer can be delayed only on its way to another member.
            RenewalBeforeTransfer => Role::Witness,
            _ => rows.pick(&Role::ALL),
        };
        self.start_pair(false);
        let roles = self.stage_pair(leader)?;
        let row = self.begin_row(format!(
            "{race:?}, handover {hands_over}, Raft leader {leader:?}"
        ));
        let (began, [primary, standby, _]) = (simulated::passed(), self.hosts_of(roles));
        let stall = if hands_over {
            Step::Renew
        } else {
            Step::Acquire
        };
        self.hold(standby, Some(stall));
        self.set_watch(standby, hands_over);
        match race {
            WriteInFlight => self.write_in_flight(roles)?,
            RenewalBeforeTransfer => self.renewal_before_transfer(roles)?,
            KeyTakenBack => self.key_taken_back(roles)?,
        }
        self.await_held(standby, seconds(3))?;
        if !hands_over {
            self.hold(standby, Some(Step::Reload));
            self.await_held(standby, seconds(3))?;
        }
        self.set_watch(standby, true);
        // A primary whose next cycle is overdue would be demoted before it acknowledges a commit.
        self.hold(primary, Some(Step::Read));
        self.pass(seconds(1))?;
        self.hold(standby, None);
        self.pass(seconds(5))?;
        self.heal_pair(roles);
        self.pass(seconds(10))?;
        let pair = &self.registry.pair;
        let outcome = (pair.releases.get(), pair.defeats.get());
        let row = format!("{row}, released {}, defeated {}", outcome.0, outcome.1);
        ensure(pair.holder().is_some(), || {
            format!("S26: {row}: no primary")
        })?;
        Ok(self.count_releases(row, simulated::passed() - began))
    }

    fn write_in_flight(&mut self, roles: Roles) -> Result<(), Violation> {
        let [primary, standby, _] = self.hosts_of(roles);
        self.await_step(primary, Step::Read)?;
        self.stop_replication(standby)?;
        self.await_step(primary, Step::WriteSync)?;
        self.pause_until_released(roles)
    }

    fn renewal_before_transfer(&mut self, roles: Roles) -> Result<(), Violation> {
        let [primary, standby, witness] = self.hosts_of(roles);
        self.await_step(primary, Step::Read)?;
        self.stop_replication(standby)?;
        let member = self.registry.witness(witness).unwrap();
        let before = stored(&member, "sync");
        self.set_outage(roles, Outage::Pause, true);
        self.nodes
            .run_until(RELEASE_TIME_MAX, || stored(&member, "sync") != before);
        let delay = self.rng.random_range(seconds(1)..seconds(2));
        network::set_line(standby, witness, |line| line.delay = delay..=delay);
        self.set_outage(roles, Outage::Pause, false);
        self.pass(delay / 3)?;
        self.await_step(primary, Step::WriteSync)?;
        self.pass(delay)?;
        network::heal();
        Ok(())
    }

    fn key_taken_back(&mut self, roles: Roles) -> Result<(), Violation> {
        let [primary, standby, _] = self.hosts_of(roles);
        self.await_step(primary, Step::Read)?;
        self.pause_until_released(roles)?;
        self.pass(seconds(1))?;
        self.await_step(primary, Step::Reload)?;
        // The standby's first attempt fails. A request for the status evaluates the guards at once.
        self.hold(standby, None);
        for _ in 0..3 {
            self.pass(seconds(1))?;
            self.arming(roles[Role::Standby]);
        }
        self.hold(standby, Some(Step::Acquire));
        self.stop_replication(standby)?;
        self.pause_until_released(roles)
    }

    pub(super) fn pause_until_released(&mut self, roles: Roles) -> Result<(), Violation> {
        let [primary, ..] = self.hosts_of(roles);
        self.set_outage(roles, Outage::Pause, true);
        self.time_until(RELEASE_TIME_MAX, |it| {
            it.registry.pair.holder() != Some(primary)
        })?;
        self.set_outage(roles, Outage::Pause, false);
        Ok(())
    }

    /// Opens or closes the watch of a running Patroni. Without it, the key is deleted and not handed over.
    pub(super) fn set_watch(&self, host: IpAddr, is_open: bool) {
        let member = self.registry.witness(host).unwrap();
        member.count_clients(|counts| counts.watches = is_open.into());
    }

    pub(super) fn stop_replication(&mut self, standby: IpAddr) -> Result<(), Violation> {
        self.registry
            .pair
            .change(standby, |it| it.is_receiver_down = true);
        self.pass(Duration::from_millis(300))
    }

    /// Makes the Patroni on this host stall before a step, and lets it continue from any other.
    pub(super) fn hold(&self, host: IpAddr, step: Option<Step>) {
        self.registry
            .pair
            .change(host, |it| (it.held_at, it.is_held) = (step, false));
    }

    /// Lets the Patroni on this host run until it stalls before this step, for one cycle at most.
    pub(super) fn await_step(&mut self, host: IpAddr, step: Step) -> Result<(), Violation> {
        self.hold(host, Some(step));
        self.await_held(
            host,
            self.registry.pair.settings.get().loop_wait + seconds(1),
        )
    }

    pub(super) fn await_held(&mut self, host: IpAddr, limit: Duration) -> Result<(), Violation> {
        self.time_until(limit, |it| it.registry.pair.server(host).is_held)?;
        Ok(())
    }
}
