//! Injects and repairs random faults.

use std::time::Duration;

use pg_witness::reactor::simulated::{self, network};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::second::Second;
use super::{World, client_host};
use crate::cast::Kind;
use crate::faults::Fault;
use crate::incidents::Incident;
use crate::journal;
use crate::node::View;
use crate::oracle::Violation;
use crate::positions::Positions;

/// The latency of a persistently slow link, in milliseconds. It is below the leader's reply
/// timeout.
const FAR_MS: std::ops::Range<u64> = 1_000..2_800;

/// Seconds for which the data nodes run without the witness after they restarted together: more
/// than they need to commit something.
const AWAY_S: std::ops::Range<u64> = 5..20;

/// The duration of a sync on a hung disk, in seconds.
const HANG_S: std::ops::Range<u64> = 3..90;

/// Enough time for repaired members to connect and elect a leader, in most cases.
const ELECTION_TIME: Duration = Duration::from_secs(6);

/// The maximum clock skew, in seconds.
const SKEW_MAX_S: i32 = 120;

/// The number of attempts to select a permitted fault.
const DRAWS: usize = 4;

impl World {
    /// Injects and repairs faults until `end`.
    pub(super) fn inject_faults(&mut self, end: Duration) -> Result<(), Violation> {
        self.start_some();
        let far = Duration::from_millis(self.rng.random_range(FAR_MS));
        while simulated::passed() < end {
            if self.kind == Kind::BadLines && self.rng.random_bool(0.8) {
                self.flap(far)?;
                continue;
            }
            if self.kind == Kind::ForgetfulNodes && self.rng.random_bool(0.3) {
                self.restart_without_witness()?;
                continue;
            }
            if self.kind == Kind::StallingStores && self.rng.random_bool(0.2) {
                self.hang_disk()?;
            }
            let pause = Duration::from_millis(self.rng.random_range(20..8_000));
            self.pass(pause)?;
            if self.rng.random_bool(0.4) {
                self.repair();
            } else {
                self.break_something();
            }
        }
        Ok(())
    }

    /// Repairs everything, and then lets one disk hang while the other members commit. The hang
    /// may end with a power cut.
    fn hang_disk(&mut self) -> Result<(), Violation> {
        network::heal();
        for n in 0..self.members.len() {
            self.mend(n);
            self.start(n);
        }
        self.pass(ELECTION_TIME)?;
        let hung = self.rng.random_range(0..self.members.len());
        let sync = Duration::from_secs(self.rng.random_range(HANG_S));
        let member = &self.members[hung];
        journal::write(&format!("WORLD {}: syncs take {sync:?}", member.name()));
        member.disk().unwrap().set_delay(sync, sync);
        self.faults.count();
        self.pass(sync / 4)?;
        if self.rng.random_bool(0.4) {
            self.stop(hung, true);
        }
        Ok(())
    }

    /// Partitions the data nodes, slows the witness's link to the first, and briefly cuts its link
    /// to another.
    fn flap(&mut self, far: Duration) -> Result<(), Violation> {
        let [first, second, third, witness] = [0, 1, 2, 3].map(|n| self.members[n].host());
        for (from, to) in [(first, second), (second, third), (third, first)] {
            network::set_line(from, to, |line| line.cut = true);
            network::set_line(to, from, |line| line.cut = true);
        }
        network::set_line(witness, first, |line| line.delay = far..=far);
        let calm = Duration::from_millis(self.rng.random_range(500..9_000));
        self.pass(calm)?;
        self.faults.count();
        let deaf = Duration::from_millis(self.rng.random_range(300..2_500));
        let to = *[second, third].choose(&mut self.rng).unwrap();
        journal::write(&format!(
            "WORLD nothing passes from {witness} to {to} for {deaf:?}"
        ));
        network::set_line(witness, to, |line| line.cut = true);
        self.pass(deaf)?;
        network::set_line(witness, to, |line| line.cut = false);
        Ok(())
    }

    /// Restarts the data nodes while the witness is down. The witness then runs with its stale log
    /// for an equal time.
    fn restart_without_witness(&mut self) -> Result<(), Violation> {
        journal::write("WORLD the data nodes restart together while the witness is away");
        self.faults.count();
        let witness = self.members.len() - 1;
        for n in 0..=witness {
            if !self.faults.is_down(n) {
                self.stop(n, false);
            }
        }
        for n in 0..witness {
            self.start(n);
        }
        let away = Duration::from_secs(self.rng.random_range(AWAY_S));
        self.pass(away)?;
        self.start(witness);
        self.pass(away)
    }

    /// Starts a random subset of the stopped members, in random order.
    fn start_some(&mut self) {
        for n in 0..self.members.len() {
            if self.rng.random_bool(0.5) {
                self.start(n);
            }
        }
    }

    /// Injects one random fault that the current state permits.
    fn break_something(&mut self) {
        let n = self.rng.random_range(0..self.members.len());
        if self.faults.absent() == Some(n) {
            return;
        }
        let Some(fault) = self.draw_fault(n) else {
            return;
        };
        journal::write(&format!("WORLD {}: {fault:?}", self.members[n].name()));
        self.faults.count();
        let host = self.members[n].host();
        match fault {
            Fault::Kill => self.stop(n, false),
            Fault::PowerCut => self.stop(n, true),
            Fault::PowerCutAmidWrite => self.cut_amid_write(n),
            Fault::Freeze => self.nodes.freeze(host),
            Fault::Wipe => {
                self.stop(n, true);
                self.members[n].disk().unwrap().wipe();
                self.forgets(n);
            }
            Fault::Restore => {
                self.stop(n, true);
                self.restore(n);
            }
            Fault::RollBack => self.roll_back(),
            Fault::Upgrade => {
                self.stop(n, false);
                self.members[n].upgrade();
                self.start(n);
            }
            Fault::BadSector => {
                self.stop(n, true);
                let (member, after) = (self.members[n].as_ref(), self.rng.random_range(0..12));
                match Positions::read(member).filter(|_| after % 2 == 0) {
                    Some(_) => Positions::ALL
                        .choose(&mut self.rng)
                        .unwrap()
                        .apply(member, &[]),
                    None => member.disk().unwrap().fail_read(after),
                }
                self.forgets(n);
            }
            Fault::Lost(file) => {
                self.stop(n, false);
                self.members[n].loses(file);
                self.forgets(n);
            }
            Fault::Clock => {
                let ahead_s = self.rng.random_range(-SKEW_MAX_S..=SKEW_MAX_S);
                simulated::set_skew(host, ahead_s);
            }
            Fault::FullDisk => self.members[n].disk().unwrap().fill(),
            Fault::WornDisk => self.members[n].disk().unwrap().fail(),
            Fault::SlowDisk => {
                let most = Duration::from_millis(self.rng.random_range(50..20_000));
                self.members[n].disk().unwrap().set_delay(most / 10, most);
            }
            Fault::Line(kind) => {
                let m = (n + self.rng.random_range(1..self.members.len())) % self.members.len();
                let other = match self.rng.random_range(0..8) {
                    0 => client_host(),
                    _ => self.members[m].host(),
                };
                let third = self.members.iter().map(|member| member.host());
                let mut third = third.filter(|third| *third != host && *third != other);
                let hosts = [host, other, third.next_back().unwrap_or(other)];
                self.faults.break_line(kind, hosts, &mut self.rng);
            }
            by_operator => self.operate(by_operator, n),
        }
    }

    /// Restores a stopped member from its backup.
    fn restore(&mut self, n: usize) {
        if let Some((old, term)) = &self.backups[n] {
            let member = &self.members[n];
            let term = *term;
            let others = self.calm(n).iter().map(|view| view.end.0).max();
            if let Some(others) = others.filter(|others| term > *others && !self.is_witness(n)) {
                let earlier = Incident::WentBackToLaterTerm { term, others };
                self.incidents.add(member.name(), earlier);
            }
            member.restore(old);
            let forgetful = self.members.iter().any(|member| member.disk().is_none());
            if self.is_witness(n) && forgetful {
                self.oracle.goes_back(self.members[n].name());
            }
        }
        self.forgets(n);
    }

    /// Restores every PySyncObj member from its backup.
    fn roll_back(&mut self) {
        for n in 0..self.members.len() {
            let member = &self.members[n];
            if self.registry.is_witness(member.host()) || self.faults.absent() == Some(n) {
                continue;
            }
            self.incidents.add(member.name(), Incident::RolledBack);
            self.stop(n, true);
            self.restore(n);
        }
    }

    /// Whether there are older copies of all PySyncObj nodes, and those are a majority.
    fn can_roll_back(&self) -> bool {
        let mut nodes = self.members.iter().zip(&self.backups).enumerate();
        let mut count = 0;
        let kept = nodes.all(|(n, (member, kept))| {
            let counts =
                !self.registry.is_witness(member.host()) && self.faults.absent() != Some(n);
            count += usize::from(counts);
            kept.is_some() || !counts
        });
        kept && 2 * count > self.faults.present()
    }

    pub(super) fn is_witness(&self, n: usize) -> bool {
        self.registry.is_witness(self.members[n].host())
    }

    pub(super) fn forgets(&mut self, n: usize) {
        self.faults.forgets(n);
        self.registry.forgets(self.members[n].host());
        if let Some(second) = self.second.as_ref().filter(|_| self.is_witness(n)) {
            second.forgets();
        }
    }

    /// Selects a permitted fault for member `n`, or returns `None` after a few attempts.
    fn draw_fault(&mut self, n: usize) -> Option<Fault> {
        let has_disk = self.members[n].disk().is_some();
        let others = self.calm(n);
        let by_operator = self.operator.draw();
        for _ in 0..DRAWS {
            let mut fault = match by_operator.or(self.plan.only) {
                Some(only) => only,
                None => *Fault::ALL[..Fault::USUAL].choose(&mut self.rng).unwrap(),
            };
            if !has_disk {
                fault = fault.to_files();
            }
            let fits = match fault {
                Fault::RollBack => !has_disk && self.can_roll_back(),
                Fault::Upgrade => self.members[n].can_upgrade(),
                fault if fault.is_of_operator() => self.operator_may(fault, n),
                fault if has_disk => !fault.is_of_data_node(),
                fault => !fault.is_of_witness(),
            };
            let drawn = self.plan.only.is_some() || self.rng.random_bool(fault.likelihood());
            let fits = fits && drawn;
            let forgets = matches!(fault, Fault::Wipe | Fault::BadSector | Fault::Restore);
            let allowed = !(forgets && self.is_witness(n))
                || (self.second.as_ref()).is_none_or(Second::does_without_witness);
            let allowed = allowed && self.operator.permits(fault);
            if fits && allowed && self.faults.allows(fault, n, &others) {
                return Some(fault);
            }
        }
        None
    }

    /// Cuts the power between a write and its sync, if a write occurs soon.
    fn cut_amid_write(&mut self, n: usize) {
        let disk = self.members[n].disk().unwrap().clone();
        self.nodes
            .run_until(Duration::from_secs(5), || disk.has_unsynced());
        // Leave time for a premature reply to be sent.
        let pause = Duration::from_millis(self.rng.random_range(0..30));
        self.nodes.run_for(pause);
        self.stop(n, true);
    }

    /// Returns the views of the other members, which determine whether member `n` may lose state.
    pub(super) fn calm(&self, n: usize) -> Vec<View> {
        let others = (0..self.members.len()).filter(|m| *m != n);
        others.filter_map(|m| self.members[m].view()).collect()
    }

    /// Repairs one fault.
    fn repair(&mut self) {
        let n = self.rng.random_range(0..self.members.len());
        match self.rng.random_range(0..3) {
            0 => self.start(n),
            1 => self.mend(n),
            _ => {
                network::heal();
            }
        }
    }

    /// Resumes a host's process and repairs its disk.
    pub(super) fn mend(&mut self, n: usize) {
        let member = &self.members[n];
        self.nodes.thaw(member.host());
        simulated::set_skew(member.host(), 0);
        if let Some(disk) = member.disk() {
            disk.heal();
            disk.set_delay(Duration::from_micros(500), Duration::from_millis(20));
        }
    }
}
