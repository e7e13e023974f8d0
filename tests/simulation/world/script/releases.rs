//! S26 (fast failover): how soon the key of a failed primary is released, that the key of a healthy one
//! never is, and random faults. `sync_pair` checks in all of them that no commit is lost.

use std::net::IpAddr;
use std::time::Duration;

use pg_witness::reactor::simulated::{self, network, network::Line};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::{Measured, Role, Roles, Rows, Script, World};
use crate::journal;
use crate::oracle::{Violation, ensure};
use crate::sync_pair::{Server, Settings};

/// `ttl`, `loop_wait` and `retry_timeout` in seconds: tuned for a short failover, and Patroni's defaults.
const TIMERS_S: [[u64; 3]; 2] = [[20, 2, 9], [30, 10, 10]];

/// The longest time from the end of all faults until fast failover is armed.
const ARMING_TIME_MAX: Duration = Duration::from_secs(240);

/// The longest time from a failure of the primary to the first commit of the new one.
const FAILOVER_TIME_MAX: Duration = Duration::from_secs(5);

/// The longest time from a failure of the standby to the next commit.
const REMOVAL_TIME_MAX: Duration = seconds(4);

/// The longest pause of a host. Patroni itself is safe only if a cycle takes less than `ttl`.
const PAUSE_MAX: Duration = Duration::from_secs(8);

/// A failure of the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outage {
    PowerCut,
    Partition,
    /// Patroni and PostgreSQL are killed, and pg-witness keeps running.
    Killed,
    /// Nothing arrives at its host.
    Deaf,
    /// Nothing leaves its host.
    Mute,
    /// The primary's VM is paused. Open connections continue without a retransmission delay.
    Pause,
}

/// A fault during which the primary is healthy, or restarts in an orderly way.
#[derive(Debug, Clone, Copy)]
enum Nuisance {
    CutLink,
    OneWayCut,
    FlappingLink,
    DroppingFirewall,
    RejectingFirewall,
    PatroniRestart,
    PostgresRestart,
    WitnessIsolated,
}

pub(super) const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

impl World {
    /// Starts a pair and its witness.
    pub(super) fn start_pair(&mut self, may_be_idle: bool) {
        let [ttl, loop_wait, retry_timeout] = TIMERS_S.choose(&mut self.rng).unwrap().map(seconds);
        let has_login = matches!(
            self.plan.script,
            Some(
                Script::ServerReturns
                    | Script::MarkedPrimaryFalters
                    | Script::RestingWitnessCrashes
                    | Script::IntactServerReturns
            )
        );
        let settings = Settings {
            ttl,
            loop_wait,
            retry_timeout,
            wal_sender_timeout: seconds(*[5, 60].choose(&mut self.rng).unwrap()),
            is_idle: may_be_idle && self.rng.random(),
            has_hook: self.plan.script == Some(Script::ReplayLags),
            has_sync_check: has_login || self.plan.script == Some(Script::SyncCheckFails),
            has_login,
        };
        journal::write(&format!("WORLD {settings:?}"));
        let first = self.rng.random_range(0..2);
        let hosts = [first, 1 - first].map(|n| self.members[n].host());
        self.registry.pair.hosts.set(Some(hosts));
        self.registry.pair.settings.set(settings);
        self.history.writing.set(false);
        (0..3).for_each(|n| self.start(n));
    }

    /// Returns the roles by the leader key.
    fn pair_roles(&self) -> Option<Roles> {
        let holder = self.registry.pair.holder()?;
        let primary = usize::from(self.members[1].host() == holder);
        Some(Roles([primary, 1 - primary, 2]))
    }

    /// Returns what `status` on this member says about fast failover: the reason, and the details.
    pub(super) fn arming(&mut self, n: usize) -> Option<(&'static str, String)> {
        let host = self.members[n].host();
        let (member, prober) = (
            self.registry.witness(host)?,
            self.registry.pair.prober(host)?,
        );
        let asks = self.nodes.spawn(host, async move {
            member.refresh_peers(1).await;
            let cluster = member.assess(&prober.reports(&member.name), prober.fresh());
            let scope = cluster.postgresql.first()?;
            let (state, verdict) = (&scope.fast_failover, &scope.failover);
            Some((
                state.reason.as_str(),
                format!("{} {verdict:?}", state.sentence),
            ))
        });
        assert!(self.nodes.run_until(seconds(10), || asks.is_finished()));
        smol::block_on(asks)
    }

    /// Waits until fast failover is armed on both servers, or is disarmed by earlier releases.
    fn await_armed(&mut self) -> Result<Roles, Violation> {
        let end = simulated::passed() + ARMING_TIME_MAX;
        loop {
            self.pass(seconds(10))?;
            let states = [0, 1].map(|n| self.arming(n).unwrap_or_default());
            let is_armed = states.iter().all(|it| matches!(it.0, "armed" | "repeated"));
            if let Some(roles) = self.pair_roles().filter(|_| is_armed) {
                return Ok(roles);
            }
            ensure(simulated::passed() < end, || {
                format!("S26: fast failover is not armed in a healthy cluster: {states:?}")
            })?;
        }
    }

    /// Waits until fast failover is armed and the member with this role leads the Raft group.
    pub(super) fn stage_pair(&mut self, leader: Role) -> Result<Roles, Violation> {
        let roles = self.await_armed()?;
        self.await_leader(|now| now == roles[leader])?;
        self.pass_between(Duration::ZERO, seconds(20))?;
        Ok(roles)
    }

    pub(super) fn pass_between(
        &mut self,
        least: Duration,
        most: Duration,
    ) -> Result<(), Violation> {
        let time = self.rng.random_range(least..=most);
        self.pass(time)
    }

    pub(super) fn hosts_of(&self, roles: Roles) -> [IpAddr; 3] {
        roles.0.map(|n| self.members[n].host())
    }

    /// Begins or ends an outage of the primary.
    pub(super) fn set_outage(&mut self, roles: Roles, outage: Outage, is_on: bool) {
        let verb = if is_on { "begins" } else { "ends" };
        journal::write(&format!("WORLD {outage:?} of the primary {verb}"));
        let [primary, others @ ..] = self.hosts_of(roles);
        let lines = |inward: bool, change: fn(&mut Line) -> &mut bool| {
            for other in others {
                let (from, to) = if inward {
                    (other, primary)
                } else {
                    (primary, other)
                };
                network::set_line(from, to, |line| *change(line) = is_on);
            }
        };
        match outage {
            Outage::PowerCut if is_on => self.stop(roles[Role::Primary], true),
            Outage::PowerCut => self.start(roles[Role::Primary]),
            Outage::Partition => {
                lines(true, |line| &mut line.cut);
                lines(false, |line| &mut line.cut);
            }
            Outage::Deaf | Outage::Mute => lines(outage == Outage::Deaf, |line| &mut line.cut),
            Outage::Killed => self.registry.pair.change(primary, |server| {
                (server.is_patroni_down, server.is_postgres_down) = (is_on, is_on);
                server.postgres.demote();
            }),
            Outage::Pause => {
                lines(true, |line| &mut line.loses_openings);
                self.set_frozen(primary, is_on);
            }
        }
    }

    fn set_frozen(&mut self, host: IpAddr, is_frozen: bool) {
        match is_frozen {
            true => self.nodes.freeze(host),
            false => self.nodes.thaw(host),
        }
    }

    /// Ends all faults except outages.
    pub(super) fn heal_pair(&mut self, roles: Roles) {
        journal::write("WORLD all faults end");
        network::heal();
        for (n, host) in roles.0.into_iter().zip(self.hosts_of(roles)) {
            self.nodes.thaw(host);
            self.start(n);
            let disk = self.members[n].disk().unwrap();
            disk.set_delay(Duration::from_micros(500), Duration::from_millis(20));
            self.registry.pair.change(host, |server| {
                *server = Server {
                    postgres: server.postgres,
                    was_reverted: server.was_reverted,
                    ..Server::default()
                };
            });
        }
    }

    /// Adds one row to the report for each release and each defeated one, and returns the script's own.
    pub(super) fn count_releases(&mut self, row: String, time: Duration) -> Measured {
        let measured = |row, time| Measured {
            row,
            time,
            witness_led: 0,
        };
        let pair = &self.registry.pair;
        for (row, count) in [
            ("releases", &pair.releases),
            ("defeated releases", &pair.defeats),
        ] {
            let rows = (0..count.get()).map(|_| measured(row.into(), Duration::ZERO));
            self.measured.extend(rows);
        }
        self.history.acknowledged.set(pair.commits.get());
        measured(row, time)
    }

    /// Measures the time from a failure of the primary to the first commit of the new one.
    pub(super) fn primary_fails(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let outage = rows.pick(&[Outage::PowerCut, Outage::Partition, Outage::Killed]);
        let leader = rows.pick(&Role::ALL);
        self.start_pair(false);
        let roles = self.stage_pair(leader)?;
        let row = self.begin_row(format!("{outage:?}, Raft leader {leader:?}"));
        let (pair, standby) = (self.registry.pair.clone(), self.hosts_of(roles)[1]);
        let began = simulated::passed();
        self.set_outage(roles, outage, true);
        self.time_until(FAILOVER_TIME_MAX, |_| pair.first_commit(standby).is_some())?;
        let first = pair.first_commit(standby);
        ensure(first.is_some() && pair.releases.get() == 1, || {
            let releases = pair.releases.get();
            format!("S26: {row}: {releases} releases, and the first commit at {first:?}")
        })?;
        ensure(pair.removals.get() == 0, || {
            format!("S26: {row}: the failed primary has removed its standby")
        })?;
        let is_handed_over = pair.handovers.get() == 1;
        ensure(is_handed_over == (outage != Outage::Killed), || {
            format!("S26: {row}: handed over: {is_handed_over}")
        })?;
        self.pass_between(Duration::ZERO, seconds(10))?;
        self.set_outage(roles, outage, false);
        self.pass(seconds(10))?;
        Ok(self.count_releases(row, first.unwrap() - began))
    }

    /// Measures the time for which commits wait for a lost standby. An interruption of 2.5 s first removes none.
    pub(super) fn standby_fails(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        use Outage::{Deaf, Mute, Partition, Pause, PowerCut};
        let leader = rows.pick(&Role::ALL);
        let outage = rows.pick(&[PowerCut, Partition, Mute, Pause]);
        let interruption = rows.pick(&[Pause, Partition, Deaf, Mute]);
        self.start_pair(false);
        let pair = self.registry.pair.clone();
        let of_standby = |Roles([primary, standby, witness])| Roles([standby, primary, witness]);
        let roles = of_standby(self.stage_pair(leader)?);
        let row = self.begin_row(format!("{outage:?}, Raft leader {leader:?}"));
        self.set_outage(roles, interruption, true);
        self.pass(Duration::from_millis(2_500))?;
        self.set_outage(roles, interruption, false);
        self.pass(seconds(10))?;
        ensure(pair.removals.get() == 0, || {
            format!("S26: {row}: the standby is removed after a short {interruption:?}")
        })?;
        let roles = of_standby(self.stage_pair(leader)?);
        self.set_outage(roles, outage, true);
        self.pass(seconds(1))?;
        let commits = pair.commits.get();
        let time = seconds(1) + self.time_until(seconds(90), |_| pair.commits.get() > commits)?;
        ensure(time <= REMOVAL_TIME_MAX && pair.releases.get() == 0, || {
            format!("S26: {row}: commits have waited for {time:?}")
        })?;
        self.set_outage(roles, outage, false);
        self.stage_pair(leader)?;
        Ok(self.count_releases(row, time))
    }

    /// Interrupts the primary again and again, amid other faults.
    pub(super) fn primary_falters(&mut self) -> Result<Measured, Violation> {
        use Outage::{Deaf, Killed, Mute, Partition, Pause, PowerCut};
        self.start_pair(false);
        let pair = self.registry.pair.clone();
        // Further releases would be withheld for a quarter of an hour.
        let may_release = || pair.releases.get() + pair.defeats.get() < 3;
        while simulated::passed() < self.plan.time && may_release() {
            let leader = *Role::ALL.choose(&mut self.rng).unwrap();
            let roles = self.stage_pair(leader)?;
            let hosts = self.hosts_of(roles);
            self.disturb_pair(hosts);
            self.pass_between(Duration::ZERO, seconds(3))?;
            for _ in 0..self.rng.random_range(1..=2) {
                let outages = [PowerCut, Partition, Killed, Deaf, Mute, Pause];
                let outage = *outages.choose(&mut self.rng).unwrap();
                self.faults.count();
                self.set_outage(roles, outage, true);
                self.pass_between(seconds(1), PAUSE_MAX / 2)?;
                let stalled = hosts[self.rng.random_range(1..3)];
                let is_stalled = self.rng.random_bool(0.3);
                self.set_frozen(stalled, is_stalled);
                let is_long = outage != Pause && !is_stalled && self.rng.random_bool(0.2);
                let longest = if is_long { seconds(40) } else { PAUSE_MAX / 2 };
                self.pass_between(Duration::ZERO, longest)?;
                self.set_outage(roles, outage, false);
                self.pass_between(Duration::ZERO, seconds(2))?;
                self.nodes.thaw(stalled);
                self.pass_between(Duration::ZERO, seconds(6))?;
            }
            self.heal_pair(roles);
        }
        self.pass(seconds(20))?;
        Ok(self.count_releases("worlds".into(), simulated::passed()))
    }

    /// Draws slow and lossy links, stalls of Patroni, and a failure of replication.
    fn disturb_pair(&mut self, hosts: [IpAddr; 3]) {
        for (from, to) in links(hosts) {
            let delay = Duration::from_millis(self.rng.random_range(1..600));
            match self.rng.random_range(0..8) {
                0 => network::set_line(from, to, |line| line.delay = delay / 2..=delay),
                1 => network::set_line(from, to, |line| line.lost_per_mille = 200),
                _ => {}
            }
        }
        for host in &hosts[..2] {
            let stall_max = seconds(*[0, 1, 3].choose(&mut self.rng).unwrap());
            let is_receiver_down = self.rng.random();
            self.registry.pair.change(*host, |server| {
                (server.stall_max, server.is_receiver_down) = (stall_max, is_receiver_down);
            });
        }
    }

    /// Fails if the release of a healthy primary's key is even begun.
    pub(super) fn primary_is_healthy(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        use Nuisance::*;
        let mut nuisances = [
            CutLink,
            OneWayCut,
            FlappingLink,
            DroppingFirewall,
            RejectingFirewall,
            PatroniRestart,
            PostgresRestart,
            WitnessIsolated,
        ];
        nuisances.rotate_left(rows.pick(&[0, 1, 2, 3, 4, 5, 6, 7]));
        self.start_pair(true);
        for nuisance in nuisances.into_iter().cycle() {
            let leader = *Role::ALL.choose(&mut self.rng).unwrap();
            let roles = self.stage_pair(leader)?;
            let row = self.begin_row(format!("{nuisance:?}, Raft leader {leader:?}"));
            self.degrade_witness(roles);
            self.annoy(roles, nuisance)?;
            self.heal_pair(roles);
            self.pass(seconds(5))?;
            let pair = &self.registry.pair;
            ensure(pair.releases.get() + pair.defeats.get() == 0, || {
                format!("S26: {row}: the key of a healthy primary is released")
            })?;
            ensure(pair.removals.get() == 0, || {
                format!("S26: {row}: a standby that the witness reaches is removed")
            })?;
            if simulated::passed() >= self.plan.time {
                break;
            }
        }
        Ok(self.count_releases("worlds".into(), simulated::passed()))
    }

    /// Fails if the primary is demoted as isolated, although an open Raft connection gives it a quorum.
    pub(super) fn primary_cannot_connect(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        self.start_pair(false);
        let leader = rows.pick(&Role::ALL);
        let roles = self.stage_pair(leader)?;
        let row = self.begin_row(format!("Raft leader {leader:?}"));
        let [primary, _, witness] = self.hosts_of(roles);
        let before = self.registry.pair.server(primary).postgres.end.timeline;
        network::set_line(primary, witness, |line| line.loses_openings = true);
        self.stop(roles[Role::Standby], true);
        self.pass(seconds(20))?;
        let after = self.registry.pair.server(primary).postgres;
        ensure(after.is_primary && after.end.timeline == before, || {
            format!("S26: {row}: a primary with a quorum was demoted")
        })?;
        self.heal_pair(roles);
        self.pass(seconds(10))?;
        Ok(self.count_releases(row, seconds(20)))
    }

    /// Draws 5 % packet loss on all links, 150 ms of delay to the witness, and a slow disk there.
    fn degrade_witness(&mut self, roles: Roles) {
        let hosts = self.hosts_of(roles);
        let [is_lossy, is_far, is_slow]: [bool; 3] = self.rng.random();
        journal::write(&format!(
            "WORLD loss {is_lossy}, delay {is_far}, slow disk {is_slow}"
        ));
        for (from, to) in links(hosts) {
            network::set_line(from, to, |line| {
                line.lost_per_mille = if is_lossy { 50 } else { 0 };
                if is_far && [from, to].contains(&hosts[2]) {
                    line.delay = Duration::from_millis(150)..=Duration::from_millis(160);
                }
            });
        }
        if is_slow {
            let sync =
                Duration::from_millis(*super::disks::SYNCS_MS.choose(&mut self.rng).unwrap());
            let disk = self.members[roles[Role::Witness]].disk().unwrap();
            disk.set_delay(sync, sync);
        }
    }

    /// Lets a nuisance last for a while, during which the witness may stall and restart.
    fn annoy(&mut self, roles: Roles, nuisance: Nuisance) -> Result<(), Violation> {
        let hosts @ [primary, standby, witness] = self.hosts_of(roles);
        let (from, to) = *links(hosts).choose(&mut self.rng).unwrap();
        journal::write(&format!("WORLD the link is {from} to {to}"));
        let cut = |one, other, is_cut| {
            network::set_line(one, other, |line| line.cut = is_cut);
            network::set_line(other, one, |line| line.cut = is_cut);
        };
        let pair = self.registry.pair.clone();
        let troubles_witness = self.rng.random_bool(0.5);
        for round in 0..self.rng.random_range(2..16) {
            match nuisance {
                Nuisance::CutLink => cut(from, to, true),
                Nuisance::OneWayCut => network::set_line(from, to, |line| line.cut = true),
                Nuisance::FlappingLink => cut(from, to, round % 2 == 0),
                Nuisance::DroppingFirewall => {
                    network::set_line(from, to, |line| line.loses_openings = true);
                }
                Nuisance::RejectingFirewall => {
                    for other in [standby, witness] {
                        network::set_line(other, primary, |line| line.refuses_openings = true);
                    }
                }
                Nuisance::PatroniRestart => {
                    pair.change(primary, |it| it.is_patroni_down = round == 0);
                }
                Nuisance::PostgresRestart => {
                    pair.change(primary, |it| it.is_postgres_down = round == 0);
                }
                Nuisance::WitnessIsolated => {
                    cut(witness, primary, true);
                    cut(witness, standby, true);
                }
            }
            match self.rng.random_range(0..6) {
                0 if troubles_witness => self.nodes.freeze(witness),
                1 if troubles_witness => self.stop(roles[Role::Witness], round % 2 == 0),
                _ => {}
            }
            self.pass_between(Duration::from_millis(200), seconds(7))?;
            self.nodes.thaw(witness);
            self.start(roles[Role::Witness]);
        }
        Ok(())
    }
}

/// Returns all links between the hosts, once for each direction.
fn links([a, b, c]: [IpAddr; 3]) -> [(IpAddr, IpAddr); 6] {
    [(a, b), (b, a), (a, c), (c, a), (b, c), (c, b)]
}
