//! The faults under which the failover verdict is tested.

use std::net::IpAddr;
use std::time::Duration;

use pg_witness::reactor::simulated::{self, network};
use pg_witness::reactor::{TcpListener, within};
use pysyncobj::address::Address;

use super::{Role, Roles, World};
use crate::oracle::Violation;
use crate::{ha, node};

/// The time that the witness needs to measure a stall, beyond what it gets for any trouble.
const STALL_DETECTION: Duration = Duration::from_secs(30);

/// A fault scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trouble {
    PrimarysClockAhead,
    NoWatchdog,
    PrimaryCutFromWitness,
    ServersCut,
    /// The standby has a new address, and its old one is still a member.
    StandbyReplaced,
    /// The witness restarts empty, with the standby's configuration file.
    CopiedFile,
    StandbyStopped,
    /// PostgreSQL keeps running.
    PrimarysPatroniKilled,
    StandbyWithoutPower,
    StandbyFrozen,
    StandbyCutFromWitness,
    StandbysClockBehind,
    WitnessWiped,
    RestApiClosed,
    PostgresClosed,
    Unreplicated,
    ReceiveStalled,
    ReplayStalled,
    PostmasterFrozen,
    /// No fault: the primary writes a megabyte of WAL each second.
    HeavyLoad,
    Nofailover,
    Paused,
    Strict,
    /// Two minutes of random faults. The verdict is tested after they end.
    Storm,
    None,
}

impl Trouble {
    pub(super) const ALL: [Self; 25] = [
        Self::PrimarysClockAhead,
        Self::NoWatchdog,
        Self::PrimaryCutFromWitness,
        Self::ServersCut,
        Self::StandbyReplaced,
        Self::CopiedFile,
        Self::StandbyStopped,
        Self::PrimarysPatroniKilled,
        Self::StandbyWithoutPower,
        Self::StandbyFrozen,
        Self::StandbyCutFromWitness,
        Self::StandbysClockBehind,
        Self::WitnessWiped,
        Self::RestApiClosed,
        Self::PostgresClosed,
        Self::Unreplicated,
        Self::ReceiveStalled,
        Self::ReplayStalled,
        Self::PostmasterFrozen,
        Self::HeavyLoad,
        Self::Nofailover,
        Self::Paused,
        Self::Strict,
        Self::Storm,
        Self::None,
    ];

    /// Returns `true` if the fault changes the membership. Such a fault comes first and is not
    /// repaired.
    pub(super) fn changes_members(self) -> bool {
        matches!(self, Self::StandbyReplaced | Self::CopiedFile)
    }
}

impl World {
    pub(super) fn make(&mut self, trouble: Trouble, roles: Roles) -> Result<(), Violation> {
        let [primary, standby, witness] = Role::ALL.map(|role| roles[role]);
        let (ha, host) = (self.registry.ha.clone(), self.members[standby].host());
        match trouble {
            Trouble::PrimarysClockAhead => simulated::set_skew(self.members[primary].host(), 3_600),
            Trouble::StandbysClockBehind => simulated::set_skew(host, -3_600),
            Trouble::PrimaryCutFromWitness => self.set_cut([primary, witness], [true; 2]),
            Trouble::StandbyCutFromWitness => self.set_cut([standby, witness], [true; 2]),
            Trouble::ServersCut => self.set_cut([primary, standby], [true; 2]),
            Trouble::StandbyReplaced => self.replace(standby)?,
            Trouble::StandbyStopped => {
                self.stop(standby, false);
                // A process that ends closes its links before its port.
                let port = async move {
                    let listener = TcpListener::bind((host, 2222).into()).unwrap();
                    within(Duration::from_millis(200), listener.accept()).await;
                };
                self.nodes.spawn(host, port).detach();
            }
            Trouble::StandbyWithoutPower => self.stop(standby, true),
            Trouble::StandbyFrozen => self.nodes.freeze(host),
            Trouble::PrimarysPatroniKilled => {
                let host = self.members[primary].host();
                self.stop(primary, false);
                ha.server(host).is_orphan = true;
                self.nodes.spawn(host, ha::postgres(ha, host)).detach();
            }
            Trouble::WitnessWiped | Trouble::CopiedFile => {
                self.stop(witness, false);
                self.forgets(witness);
                self.members[witness].reset();
                if trouble == Trouble::CopiedFile {
                    let [theirs, ours] = [standby, witness].map(|n| self.members[n].address());
                    self.members[witness].takes_itself_for(Some(theirs));
                    self.members[witness].is_told(theirs, ours);
                }
                self.start(witness);
            }
            Trouble::NoWatchdog => ha.server(host).watchdog_failed = true,
            Trouble::RestApiClosed => ha.server(host).is_rest_api_closed = true,
            Trouble::PostgresClosed => ha.server(host).is_postgres_closed = true,
            Trouble::Unreplicated => ha.server(host).is_unreplicated = true,
            Trouble::ReceiveStalled => {
                ha.server(host).receive_stall = Some(ha.written());
                self.pass(STALL_DETECTION)?;
            }
            Trouble::ReplayStalled => {
                ha.server(host).replay_stall = Some(ha.written());
                self.pass(STALL_DETECTION)?;
            }
            Trouble::PostmasterFrozen => ha.server(host).is_postmaster_frozen = true,
            Trouble::HeavyLoad => ha.busy_since.update(|it| it.or(Some(simulated::passed()))),
            Trouble::Nofailover => ha.server(host).nofailover = true,
            Trouble::Paused => ha.is_paused.set(true),
            Trouble::Strict => ha.is_strict.set(true),
            Trouble::Storm => {
                self.operator.rest();
                self.inject_faults(simulated::passed() + Duration::from_secs(120))?;
            }
            Trouble::None => {}
        }
        Ok(())
    }

    /// Repairs all links, clocks and hosts.
    pub(super) fn end_troubles(&mut self) {
        network::heal();
        self.revive();
        for n in 0..self.members.len() {
            if self.faults.is_down(n) {
                // A PostgreSQL without its Patroni.
                self.nodes.kill(self.members[n].host());
            }
            self.mend(n);
            self.start(n);
        }
    }

    fn replace(&mut self, n: usize) -> Result<(), Violation> {
        let host = IpAddr::from([10, 0, 0, 101]);
        let (old, new): (_, Address) = (
            self.members[n].address().clone(),
            format!("{host}:2222").parse().unwrap(),
        );
        let moved = self.members[n].moved_to("d101", &new).unwrap();
        self.faults.begins_change();
        self.stop(n, true);
        self.members[n] = moved;
        node::rename(&mut self.addresses.borrow_mut(), &old, &new);
        self.start(n);
        self.have_changed(&new, true)?;
        self.pass(Duration::from_secs(20))
    }
}
