//! S22: a witness whose uplink fails causes no election, and one that gets no reply to its pre-vote can
//! still be elected.

use std::time::Duration;

use pg_witness::reactor::simulated::network;
use rand::RngExt as _;

use super::{Measured, Role, Rows, WRITE_TIME_MAX, World};
use crate::cast::Kind;
use crate::oracle::{Violation, ensure};

/// The delays between the witness and the servers, in milliseconds and one direction.
const DELAYS_MS: [u64; 3] = [1, 150, 300];

/// The longest outage of each round, in milliseconds. Connections survive the short ones.
const OUTAGES_MS: [u64; 5] = [3_000, 6_000, 9_000, 15_000, 60_000];

/// The time between two outages. Afterwards no connection counts as new any more.
const CALM_TIME: Duration = Duration::from_secs(90);

/// Two election timeouts of a reluctant witness, an unanswered pre-vote, and a few round trips.
const ELECTION_TIME_MAX: Duration = Duration::from_millis(9_500);

/// The hosts that cannot open connections, although their existing connections work.
#[derive(Debug, Clone, Copy)]
enum Blocked {
    Witness,
    WitnessAndStandby,
}

impl World {
    /// Measures the primary's longest wait for a write.
    pub(super) fn uplink_fails(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        // Only a witness beside PySyncObj nodes is asked for its status in the simulation.
        let has_status = self.kind == Kind::TwoDataNodes;
        self.registry.ha.is_on.set(has_status);
        let (delay, has_no_route) = (rows.pick(&DELAYS_MS), rows.pick(&[false, true]));
        let row = format!("{delay} ms, no route: {has_no_route}");
        let delay = Duration::from_millis(delay);
        self.set_uplink(|line| line.delay = delay..=delay);
        self.stage(Role::Primary)?;
        let row = self.begin_row(row);
        let mut leaders = self.pass_with_leaders(CALM_TIME)?;
        for longest in OUTAGES_MS {
            let outage = Duration::from_millis(self.rng.random_range(longest / 2..longest));
            for (is_cut, time) in [(true, outage), (false, CALM_TIME)] {
                self.set_uplink(|line| {
                    (line.cut, line.has_no_route) = (is_cut, is_cut && has_no_route);
                });
                leaders.extend(self.pass_with_leaders(time)?);
            }
            ensure(leaders.is_empty(), || {
                format!("S22: {row}: an outage of {outage:?} has caused an election")
            })?;
            if has_status {
                let reachable = self.ask_witness(&row)?.0["raft"]["reachable"].clone();
                ensure(reachable == 3, || {
                    format!("S25: {row}: only {reachable} members count as reachable")
                })?;
            }
        }
        Ok(Measured {
            time: self.writes_within(WRITE_TIME_MAX, &row)?,
            row,
            witness_led: 0,
        })
    }

    /// Measures the time from the leader's power cut to the election of the witness, which alone has the
    /// last entry and gets no reply to its pre-vote.
    pub(super) fn witness_cannot_connect(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let blocked = rows.pick(&[Blocked::Witness, Blocked::WitnessAndStandby]);
        let is_refused = rows.pick(&[false, true]);
        let roles = self.stage(Role::Primary)?;
        let [lost, standby, witness] = Role::ALL.map(|role| roles[role]);
        let row = self.begin_row(format!("{blocked:?} blocked, refused: {is_refused}"));
        let [primary_host, standby_host, witness_host] = self.hosts_of(roles);
        let mut lines = vec![(witness_host, primary_host), (witness_host, standby_host)];
        if matches!(blocked, Blocked::WitnessAndStandby) {
            lines.push((standby_host, witness_host));
        }
        for (from, to) in lines {
            network::set_line(from, to, |line| {
                (line.refuses_openings, line.loses_openings) = (is_refused, !is_refused);
            });
        }
        self.deliver_entry_only_to(witness, [lost, standby])?;
        self.stop(lost, true);
        let is_elected = |world: &Self| world.leader() == Some(witness);
        let time = self.time_until(ELECTION_TIME_MAX, is_elected)?;
        ensure(time <= ELECTION_TIME_MAX, || {
            format!("S22: {row}: the witness is not elected")
        })?;
        Ok(Measured {
            row,
            time,
            witness_led: 1,
        })
    }

    /// Changes the links between the witness and both servers, in both directions.
    pub(super) fn set_uplink(&self, change: impl Fn(&mut network::Line)) {
        let witness = self.members[self.witness()].host();
        for server in self.members[..self.witness()].iter().map(|it| it.host()) {
            network::set_line(server, witness, &change);
            network::set_line(witness, server, &change);
        }
    }
}
