//! Returning hosts (S22), clock skew (S8), and duplicate addresses (S24).

use std::net::IpAddr;
use std::time::Duration;

use pg_witness::failover::Reason;
use pg_witness::reactor::simulated;
use rand::RngExt as _;

use super::{Measured, Role, Rows, WRITE_TIME_MAX, World, count};
use crate::node::Node as _;
use crate::oracle::{Violation, ensure};
use crate::patroni::{LEADER_KEY, TTL};
use crate::witness::{Setup, Witness};

/// How long the key of a dead primary may outlive its time, with the election of a leader.
const EXPIRY_DELAY_MAX: Duration = Duration::from_secs(8);

/// The time limit for reporting a duplicate address. With a release that keeps idle connections
/// open, only a write reveals it.
const TWIN_TIME_MAX: Duration = Duration::from_secs(12);

impl World {
    /// Measures the primary's longest wait for a write.
    pub(super) fn node_returns(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let how = rows.pick(&["is restarted", "is frozen", "loses its power"]);
        let roles = self.stage(Role::Primary)?;
        // With host names, the witness cannot identify the standby, and intervenes as early as for
        // a primary.
        let use_names = self.registry.patronis.use_names.get();
        let names = if use_names { ", names in conn_url" } else { "" };
        let row = self.begin_row(format!("the standby {how}{names}"));
        let (standby, witness) = (roles[Role::Standby], roles[Role::Witness]);
        match how {
            "is frozen" => self.nodes.freeze(self.members[standby].host()),
            _ => self.stop(standby, how == "loses its power"),
        }
        let away = Duration::from_millis(self.rng.random_range(0..90_000));
        let mut leaders = self.pass_with_leaders(away)?;
        self.mend(standby);
        self.start(standby);
        leaders.extend(self.pass_with_leaders(Duration::from_secs(100))?);
        let witness_led = count(&leaders, witness);
        ensure(witness_led == 0 || use_names, || {
            format!("S22: {row}: the witness has taken the lead")
        })?;
        Ok(Measured {
            time: self.writes_within(WRITE_TIME_MAX, &row)?,
            row,
            witness_led,
        })
    }

    /// Measures how long the key of a dead primary lives.
    pub(super) fn wrong_clock(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let whose = rows.pick(&[Role::Primary, Role::Standby]);
        let (ahead_s, leader) = match (whose, rows.pick(&[true, false])) {
            // A PySyncObj leader would expire every key of the primary at once.
            (Role::Primary, true) => (-3_600, Role::Witness),
            (_, true) => (3_600, Role::Witness),
            // A PySyncObj leader would expire no key.
            (Role::Primary, false) => (3_600, Role::Standby),
            (_, false) => (-3_600, Role::Standby),
        };
        let roles = self.stage(leader)?;
        let row = format!("the clock of {whose:?} is {ahead_s} s ahead, {leader:?} leads");
        let row = self.begin_row(row);
        simulated::set_skew(self.members[roles[whose]].host(), ahead_s);
        let has_key = |world: &Self| {
            let view = world.members[roles[Role::Standby]].view();
            view.is_some_and(|view| view.store.contains_key(LEADER_KEY))
        };
        let healthy = Duration::from_secs(200);
        let kept = self.time_until(healthy, |world| !has_key(world))?;
        ensure(kept > healthy, || {
            format!("S8: {row}: the key of a healthy primary has expired")
        })?;
        ensure(self.leader() == Some(roles[leader]), || {
            format!("S22: {row}: another leads")
        })?;
        self.stop(roles[Role::Primary], true);
        let limit = TTL + EXPIRY_DELAY_MAX;
        let time = self.time_until(limit, |world| !has_key(world))?;
        ensure(time <= limit, || {
            format!("S8: {row}: the key of a dead primary lives on")
        })?;
        Ok(Measured {
            row,
            time,
            witness_led: 0,
        })
    }

    /// Measures how long the second machine takes to say that its address is taken.
    pub(super) fn twin(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let (leader, is_clone) = (rows.pick(&Role::ALL), rows.pick(&[true, false]));
        let roles = self.stage(leader)?;
        let first = roles[Role::Witness];
        let twin = self.twin_of(first, is_clone);
        let what = if is_clone { "a clone" } else { "a spare" };
        let row = self.begin_row(format!("{what} starts, {leader:?} leads"));
        twin.start(&mut self.nodes);
        let reason = || twin.member().borrow().upgrade()?.reason();
        let is_told = |_: &Self| reason().map(Reason::name) == Some("address-taken");
        let time = self.time_until(TWIN_TIME_MAX, is_told)?;
        ensure(time <= TWIN_TIME_MAX, || {
            format!("S24: {row}: it does not say that its address is taken")
        })?;

        // Each data node would have a majority with one of the two.
        let line = [roles[Role::Primary], roles[Role::Standby]];
        self.set_cut(line, [true; 2]);
        let cut = Duration::from_secs(60);
        let silent = self.time_until(cut, |world| !is_told(world))?;
        ensure(silent > cut, || format!("S24: {row}: it takes part"))?;
        self.writes_within(WRITE_TIME_MAX, &row)?;
        self.set_cut(line, [false; 2]);
        self.pass(Duration::from_secs(80))?;

        // The duplicate replaces the original once it has all entries that the original
        // acknowledged.
        self.stop(first, true);
        let limit = Duration::from_secs(60);
        let replaced = self.time_until(limit, |_| reason().is_none())?;
        ensure(replaced <= limit, || {
            format!("S24: {row}: it does not vote when the first is gone")
        })?;
        Ok(Measured {
            row,
            time,
            witness_led: 0,
        })
    }

    /// Another machine with the configuration of a witness, and with a copy of its disk if it
    /// `is_clone`.
    fn twin_of(&mut self, n: usize, is_clone: bool) -> Witness {
        let members = self.addresses.borrow().clone();
        let setup = Setup {
            name: self.members[n].name(),
            address: self.members[n].address(),
            host: Some(IpAddr::from([10, 0, 0, 4])),
            members: &members,
            reluctant: true,
            withdraws_after: None,
            serves_etcd3: false,
        };
        let (registry, incidents) = (self.registry.clone(), self.incidents.clone());
        let twin = Witness::new(&setup, registry, incidents, self.rng.random());
        if is_clone {
            twin.restore(&self.members[n].backup());
        }
        twin
    }
}
