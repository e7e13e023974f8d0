//! Scripted scenarios: a healthy cluster with a primary and a standby, one fault, and rules that
//! hold *during* that fault (S22 to S27). The seed selects a variant, called a row. This file has
//! the common setup.
//!
//! * `lines`, `uplink`, `thin_line`: network faults;
//! * `hand_back`: leadership transfer from the witness;
//! * `disks`: slow and unwritable disks;
//! * `answers`, `troubles`: the failover verdict, and the faults under which it is tested;
//! * `elections`: election time;
//! * `batches`, `rest`: a witness that gets its entries in batches, and one that crashes without having written them;
//! * `releases`, `races`, `replay`: fast failover;
//! * `old_primary`: the return of a former primary;
//! * `recovery`: a lost quorum;
//! * `machines`: returning hosts, clock skew and duplicate addresses.

mod answers;
mod batches;
mod blips;
mod disks;
mod elections;
mod hand_back;
mod lines;
mod machines;
mod old_primary;
mod races;
mod recovery;
mod releases;
mod replay;
mod rest;
mod reverts;
mod sync_check;
mod thin_line;
mod troubles;
mod uplink;

use std::time::Duration;

use pg_witness::reactor::simulated;
use pg_witness::transport::utility_client::ask;
use pysyncobj::utility::UtilityRequest;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::{Measured, World, client_host};
use crate::cast::Kind;
use crate::journal;
use crate::oracle::{Violation, ensure};

/// How long the primary may wait for a write while its node reaches another member. Patroni gives
/// up after 10 s.
const WRITE_TIME_MAX: Duration = Duration::from_secs(8);

/// How long a cluster runs before the fault, so that no member counts as recently connected.
const WARM_UP: Duration = Duration::from_secs(80);

/// How long it may take to get the leader that a script wants.
const CASTING_TIME: Duration = Duration::from_secs(1_200);

/// Patroni's default `loop_wait`, and those of clusters that write more.
const LOOP_WAITS_MS: [u64; 3] = [10_000, 2_000, 300];

/// A scripted scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Script {
    /// One network link fails for minutes, in one or both directions.
    CutLine,
    /// The link between the data nodes flaps.
    FlappingLine,
    /// The witness loses both its links, again and again.
    UplinkFails,
    /// The Raft leader loses its power while the witness cannot open connections.
    WitnessCannotConnect,
    /// The Raft leader loses its power while the witness's disk is slow, or hangs.
    LeaderDies,
    /// A witness with a slow disk restarts.
    WitnessReturns,
    /// The witness's disk cannot be written for minutes.
    UnwritableDisk,
    /// The disk of a data node's member cannot be written.
    StoreWithoutDisk,
    /// A data node that is a Raft follower fails and returns.
    NodeReturns,
    /// The clock of a data node is wrong by an hour.
    WrongClock,
    /// The primary fails while fast failover is armed.
    PrimaryFails,
    /// The primary is interrupted too briefly for a failover, or while its standby cannot take over.
    PrimaryBlips,
    /// The primary is interrupted again and again, amid other faults.
    PrimaryFalters,
    /// The primary is interrupted or fails while its standby lags in replay.
    ReplayLags,
    /// Like `PrimaryFalters`, with the sync check and the mark.
    MarkedPrimaryFalters,
    /// A server returns from a power cut with an older disk, or with an intact one.
    ServerReturns,
    /// The sync check cannot log in while the standby waits to become synchronous.
    SyncCheckFails,
    /// The primary stays healthy while single links and the witness fail.
    PrimaryIsHealthy,
    /// The standby loses its power while the primary's host cannot open connections.
    PrimaryCannotConnect,
    /// The primary drops its standby while its leader key is released.
    ReleaseRace,
    /// A server that lacks commits finds the leader key free.
    OldPrimary,
    /// A second machine starts with the witness's address.
    Twin,
    /// The failover verdict is requested, and then the primary fails.
    Answer,
    /// The verdict is requested every second while a slow disk makes the witness lag.
    Behind,
    /// The Raft leader of three pg-witness is lost.
    StoreLeaderDies,
    /// A sole survivor is recovered, and members of the old group return.
    ForcedRecovery,
    /// Hosts lose their state, move or stay away, and an operator follows the status.
    LostQuorum,
    /// The witness returns from an absence over a slow link.
    ThinLine,
    /// The witness leads a pair with `etcd3`, which becomes healthy.
    HandBack,
    /// The link between the servers of such a pair keeps failing.
    FlappingPair,
    /// A commit needs a witness that has been getting batches.
    Batches,
    /// A resting witness crashes, together with servers whose disks may be reverted or lost.
    RestingWitnessCrashes,
    /// A server's disk is reverted, and the other server returns after the Raft group has continued without it.
    IntactServerReturns,
    /// The standby of a pair is interrupted, and then fails.
    StandbyFails,
}

impl Script {
    /// Every script.
    #[allow(dead_code)] // Only `simulate` selects by name.
    pub const ALL: [Self; 34] = [
        Self::CutLine,
        Self::FlappingLine,
        Self::UplinkFails,
        Self::WitnessCannotConnect,
        Self::LeaderDies,
        Self::WitnessReturns,
        Self::UnwritableDisk,
        Self::StoreWithoutDisk,
        Self::NodeReturns,
        Self::WrongClock,
        Self::PrimaryFails,
        Self::PrimaryBlips,
        Self::PrimaryFalters,
        Self::ReplayLags,
        Self::MarkedPrimaryFalters,
        Self::ServerReturns,
        Self::SyncCheckFails,
        Self::PrimaryIsHealthy,
        Self::PrimaryCannotConnect,
        Self::ReleaseRace,
        Self::OldPrimary,
        Self::Twin,
        Self::Answer,
        Self::Behind,
        Self::StoreLeaderDies,
        Self::ForcedRecovery,
        Self::LostQuorum,
        Self::ThinLine,
        Self::HandBack,
        Self::FlappingPair,
        Self::Batches,
        Self::RestingWitnessCrashes,
        Self::IntactServerReturns,
        Self::StandbyFails,
    ];
}

/// A member's role in a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Primary,
    Standby,
    /// The last member: the witness, or the PySyncObj node in its place.
    Witness,
}

impl Role {
    const ALL: [Self; 3] = [Self::Primary, Self::Standby, Self::Witness];
}

/// Which member has which role.
#[derive(Debug, Clone, Copy)]
struct Roles([usize; 3]);

impl std::ops::Index<Role> for Roles {
    type Output = usize;

    fn index(&self, role: Role) -> &usize {
        &self.0[role as usize]
    }
}

/// Chooses among the rows of a script, so that consecutive seeds go through all of them.
struct Rows(u64);

impl Rows {
    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        let count = all.len() as u64;
        let picked = all[usize::try_from(self.0 % count).unwrap()];
        self.0 /= count;
        picked
    }
}

impl World {
    /// Runs a script, and returns its measurement or the violation.
    pub(super) fn play(&mut self, script: Script) -> Result<Measured, Violation> {
        let rows = Rows(self.plan.seed);
        match script {
            Script::CutLine => self.cut_line(rows),
            Script::FlappingLine => self.flapping_line(rows),
            Script::UplinkFails => self.uplink_fails(rows),
            Script::WitnessCannotConnect => self.witness_cannot_connect(rows),
            Script::LeaderDies => self.leader_dies(rows),
            Script::WitnessReturns => self.witness_returns(rows),
            Script::UnwritableDisk => self.unwritable_disk(rows),
            Script::StoreWithoutDisk => self.store_without_disk(rows),
            Script::NodeReturns => self.node_returns(rows),
            Script::WrongClock => self.wrong_clock(rows),
            Script::PrimaryFails => self.primary_fails(rows),
            Script::PrimaryBlips => self.primary_blips(rows),
            Script::PrimaryFalters | Script::MarkedPrimaryFalters => self.primary_falters(),
            Script::ServerReturns => self.server_returns(rows),
            Script::ReplayLags => self.replay_lags(rows),
            Script::SyncCheckFails => self.sync_check_fails(rows),
            Script::PrimaryIsHealthy => self.primary_is_healthy(rows),
            Script::PrimaryCannotConnect => self.primary_cannot_connect(rows),
            Script::ReleaseRace => self.release_race(rows),
            Script::OldPrimary => self.old_primary(rows),
            Script::Twin => self.twin(rows),
            Script::Answer => self.answer(rows),
            Script::Behind => self.behind(rows),
            Script::StoreLeaderDies => self.store_leader_dies(rows),
            Script::ForcedRecovery => self.forced_recovery(rows),
            Script::LostQuorum => self.lost_quorum(rows),
            Script::ThinLine => self.thin_line(rows),
            Script::HandBack => self.hand_back(rows),
            Script::FlappingPair => self.flapping_pair(rows),
            Script::Batches => self.batches(rows),
            Script::RestingWitnessCrashes => self.resting_witness_crashes(rows),
            Script::IntactServerReturns => self.intact_server_returns(rows),
            Script::StandbyFails => self.standby_fails(rows),
        }
    }

    /// Starts a cluster, and lets it run until the member with this role leads it.
    fn stage(&mut self, leader: Role) -> Result<Roles, Violation> {
        let witness = self.members.len() - 1;
        let patronis = self.registry.patronis.clone();
        let hosts = self.members[..witness].iter().map(|member| member.host());
        patronis.hosts.replace(hosts.collect());
        patronis.use_names.set(self.rng.random_bool(0.25));
        let loop_wait = *LOOP_WAITS_MS.choose(&mut self.rng).unwrap();
        patronis.loop_wait.set(Duration::from_millis(loop_wait));
        self.history.writing.set(false);
        for n in 0..=witness {
            // Only recent releases hand leadership over.
            while leader == Role::Witness && self.members[n].can_upgrade() {
                self.members[n].upgrade();
            }
            self.start(n);
        }
        self.pass(WARM_UP)?;
        // The election picks the leader, and the roles are assigned to match.
        self.await_leader(|leader| leader < witness)?;
        let first = self.leader().unwrap();
        let second = usize::from(first == 0);
        let roles = match leader {
            Role::Primary => Roles([first, second, witness]),
            Role::Standby | Role::Witness => Roles([second, first, witness]),
        };
        let primary = self.members[roles[Role::Primary]].host();
        patronis.primary.set(Some(primary));
        self.pass(Duration::from_secs(11))?;
        self.await_leader(|now| now == roles[leader])?;
        let phase = Duration::from_millis(self.rng.random_range(5_000..25_000));
        self.pass(phase)?;
        patronis.take_longest_refresh();
        Ok(roles)
    }

    /// Transfers leadership, or restarts a leader that cannot, until a `wanted` member leads.
    fn await_leader(&mut self, wanted: impl Fn(usize) -> bool) -> Result<(), Violation> {
        let end = simulated::passed() + CASTING_TIME;
        while !self.leader().is_some_and(&wanted) {
            ensure(simulated::passed() < end, || {
                "the script gets no leader".into()
            })?;
            match self.leader() {
                Some(leader) if self.members[leader].can_upgrade() => {
                    self.stop(leader, false);
                    self.pass(Duration::from_secs(10))?;
                    self.start(leader);
                }
                Some(leader) => {
                    let heir = (0..self.members.len()).find(|n| wanted(*n)).unwrap();
                    self.transfer(leader, heir);
                    // A write at the same instant defeats the transfer, and a pair's writes have a fixed period.
                    if self.registry.pair.hosts.get().is_some() {
                        self.pass(Duration::from_millis(370))?;
                    }
                }
                None => {}
            }
            self.pass(Duration::from_secs(10))?;
        }
        Ok(())
    }

    /// Asks a leader to hand leadership over, as an operator does.
    fn transfer(&mut self, from: usize, to: usize) {
        let [from, to] = [from, to].map(|n| self.members[n].address().clone());
        let registry = self.registry.clone();
        let asks = async move {
            let request = UtilityRequest::Transfer(Some(to));
            ask(&from, registry.keys(), request, Duration::from_secs(5)).await;
        };
        self.nodes.spawn(client_host(), asks).detach();
    }

    /// Returns the highest term that has a leader, and that leader.
    fn leadership(&self) -> Option<(u64, usize)> {
        let members = self.members.iter().enumerate();
        let leaders = members.filter_map(|(n, member)| Some((member.view()?.leads?, n)));
        leaders.max()
    }

    fn leader(&self) -> Option<usize> {
        self.leadership().map(|(_, leader)| leader)
    }

    /// Advances time, and returns the newly elected leaders in order.
    fn pass_with_leaders(&mut self, time: Duration) -> Result<Vec<usize>, Violation> {
        let (end, mut leaders) = (simulated::passed() + time, Vec::new());
        let mut last = self.leadership();
        while simulated::passed() < end {
            self.pass(super::WATCH)?;
            if let Some((term, leader)) = self.leadership().filter(|now| Some(*now) > last) {
                last = Some((term, leader));
                leaders.push(leader);
            }
        }
        Ok(leaders)
    }

    /// Logs and counts the start of this row's fault.
    fn begin_row(&mut self, row: String) -> String {
        journal::write(&format!("WORLD {row}"));
        self.faults.count();
        row
    }

    /// Returns the primary's longest wait for a write, or a violation if it exceeds `limit`. The
    /// limit does not apply with a PySyncObj node in place of the witness.
    fn writes_within(&self, limit: Duration, row: &str) -> Result<Duration, Violation> {
        let longest = self.registry.patronis.take_longest_refresh();
        ensure(longest <= limit || self.kind == Kind::Controller, || {
            format!("S22: {row}: the primary has waited {longest:?} for a write")
        })?;
        Ok(longest)
    }
}

/// How often this member is among the leaders.
fn count(leaders: &[usize], member: usize) -> usize {
    leaders.iter().filter(|leader| **leader == member).count()
}
