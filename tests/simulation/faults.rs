//! The kinds of fault, and the state of those in progress.

use std::net::IpAddr;
use std::time::Duration;

use pg_witness::reactor::simulated::network;
use rand::RngExt as _;
use rand::rngs::SmallRng;

use crate::node::View;

/// A fault that the simulation can inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The process is killed.
    Kill,
    /// The host loses its power.
    PowerCut,
    /// The host loses power between a write and its sync.
    PowerCutAmidWrite,
    /// The process is suspended and later resumed.
    Freeze,
    /// The disk is replaced by an empty one.
    Wipe,
    /// The disk, or the files, are replaced by an older copy of themselves.
    Restore,
    /// All PySyncObj nodes go back to older copies of their files, as when their virtual
    /// machines are rolled back.
    RollBack,
    /// A PySyncObj node is upgraded to the next release and keeps its files.
    Upgrade,
    /// Something cannot be read at the next start.
    BadSector,
    /// Writes fail because the disk is full.
    FullDisk,
    /// Nothing can be written at all.
    WornDisk,
    /// Every sync takes long, up to many seconds.
    SlowDisk,
    /// A PySyncObj node loses a file.
    Lost(LostFile),
    /// The wall clock jumps forward or backward.
    Clock,
    /// A fault of the network link between two hosts.
    Line(LineFault),
    /// The host of a PySyncObj node gets another address: an operator removes the old member and
    /// adds a new one.
    AddressChange,
    /// An operator adds the third data node, or removes it.
    MemberChange,
    /// A witness starts with an unreachable `self_addr`.
    WrongSelfAddr,
    /// A witness is restarted with the `self_addr` of another member. It refuses that, and is down
    /// until that is corrected.
    AnothersSelfAddr,
    /// All PySyncObj nodes are wiped together, and begin a new cluster at the same addresses.
    ReplacedCluster,
    /// The cluster bootstraps without any witness having been adopted.
    FirstStart,
}

/// The files that a stopped PySyncObj node can lose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LostFile {
    /// Its log.
    Journal,
    /// Its commit index and, from 0.3.16 on, its term and vote.
    Meta,
    /// Its snapshot.
    Dump,
    /// Everything.
    All,
}

/// A fault of a network link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineFault {
    /// Nothing passes in one direction.
    CutOneWay,
    /// Nothing passes.
    Cut,
    /// High latency.
    Slow,
    /// Packet loss with retransmission.
    Lossy,
    /// Low bandwidth.
    Narrow,
    /// Connection attempts are dropped, but open connections keep working.
    LosesOpenings,
    /// Attempts to connect are refused.
    RefusesOpenings,
    /// All connections over it are reset.
    Reset,
    /// A witness that dials one member reaches another.
    LeadsElsewhere,
}

impl Fault {
    /// Returns `true` if the fault applies only to witnesses. Only they have a simulated disk, and
    /// PySyncObj does not verify the identity of a dialled peer.
    pub fn is_of_witness(self) -> bool {
        use Fault::{BadSector, FullDisk, Line, SlowDisk, WornDisk};
        matches!(
            self,
            BadSector | FullDisk | WornDisk | SlowDisk | Line(LineFault::LeadsElsewhere)
        )
    }

    /// Returns `true` if the fault applies only to PySyncObj nodes.
    pub fn is_of_data_node(self) -> bool {
        matches!(self, Self::Lost(_) | Self::RollBack | Self::Upgrade)
    }

    /// Returns `true` if the fault is an operator's action.
    pub fn is_of_operator(self) -> bool {
        !Self::ALL[..Self::USUAL].contains(&self)
    }

    /// Returns the probability that the fault is injected once selected. It is lower for faults
    /// that lose data, because little can be checked after them.
    pub fn likelihood(self) -> f64 {
        match self {
            Self::Lost(LostFile::Dump) => 0.1,
            Self::RollBack | Self::FirstStart => 0.2,
            Self::ReplacedCluster => 0.05,
            _ => 1.0,
        }
    }

    /// Returns the equivalent fault for a member without a simulated disk.
    pub fn to_files(self) -> Self {
        match self {
            Self::Wipe => Self::Lost(LostFile::All),
            Self::PowerCutAmidWrite => Self::PowerCut,
            other => other,
        }
    }

    /// The number of ordinary faults at the start of [`Fault::ALL`]. The rest are operator actions,
    /// which are selected separately (`world::operator`).
    pub const USUAL: usize = 25;

    /// Every fault.
    pub const ALL: [Self; 31] = [
        Self::Kill,
        Self::PowerCut,
        Self::PowerCutAmidWrite,
        Self::Freeze,
        Self::Wipe,
        Self::Restore,
        Self::RollBack,
        Self::Upgrade,
        Self::BadSector,
        Self::FullDisk,
        Self::WornDisk,
        Self::SlowDisk,
        Self::Lost(LostFile::Journal),
        Self::Lost(LostFile::Meta),
        Self::Lost(LostFile::Dump),
        Self::Clock,
        Self::Line(LineFault::CutOneWay),
        Self::Line(LineFault::Cut),
        Self::Line(LineFault::Slow),
        Self::Line(LineFault::Lossy),
        Self::Line(LineFault::Narrow),
        Self::Line(LineFault::LosesOpenings),
        Self::Line(LineFault::RefusesOpenings),
        Self::Line(LineFault::Reset),
        Self::Line(LineFault::LeadsElsewhere),
        Self::AddressChange,
        Self::MemberChange,
        Self::WrongSelfAddr,
        Self::AnothersSelfAddr,
        Self::ReplacedCluster,
        Self::FirstStart,
    ];
}

/// The faults in progress.
pub struct Faults {
    down: Vec<bool>,
    /// Each member's last observed commit index, or 0 after a loss of state.
    commits: Vec<u64>,
    /// Whether each member was a voter when last observed.
    votes: Vec<bool>,
    /// The member that has lost state since the cluster last settled.
    forgetful: Option<usize>,
    /// Whether an operator has made a change since the cluster last settled.
    changing: bool,
    /// The node that is currently stopped and not a member.
    absent: Option<usize>,
    counted: u64,
}

impl Faults {
    /// Creates the state for stopped nodes, of which `absent` is not yet a member.
    pub fn new(members: usize, absent: Option<usize>) -> Self {
        Self {
            down: vec![true; members],
            commits: vec![0; members],
            votes: vec![false; members],
            forgetful: None,
            changing: false,
            absent,
            counted: 0,
        }
    }

    /// Returns the node that is currently not a member.
    pub fn absent(&self) -> Option<usize> {
        self.absent
    }

    /// Sets the node that has been removed, if any.
    pub fn set_absent(&mut self, absent: Option<usize>) {
        self.absent = absent;
        if let Some(n) = absent {
            self.commits[n] = 0;
        }
    }

    /// Returns the number of current members.
    pub fn present(&self) -> usize {
        self.down.len() - usize::from(self.absent.is_some())
    }

    pub fn counted(&self) -> u64 {
        self.counted
    }

    pub fn count(&mut self) {
        self.counted += 1;
    }

    pub fn is_down(&self, n: usize) -> bool {
        self.down[n]
    }

    pub fn starts(&mut self, n: usize) {
        self.down[n] = false;
    }

    pub fn stops(&mut self, n: usize) {
        self.down[n] = true;
    }

    pub fn forgets(&mut self, n: usize) {
        self.forgetful = Some(n);
        self.commits[n] = 0;
    }

    /// Returns `true` if member `n` has lost state since the cluster last settled.
    pub fn has_forgotten(&self, n: usize) -> bool {
        self.forgetful == Some(n)
    }

    /// Records an operator's change. No member may lose state until the cluster settles.
    pub fn begins_change(&mut self) {
        self.changing = true;
    }

    /// Returns `true` if an operator has made a change since the cluster last settled.
    pub fn is_changing(&self) -> bool {
        self.changing
    }

    /// Records the observed state of member `n`.
    pub fn sees(&mut self, n: usize, view: &View) {
        self.commits[n] = view.commit;
        self.votes[n] = view.votes;
    }

    /// Whether member `n` had a vote when it was seen last.
    pub fn votes(&self, n: usize) -> bool {
        self.votes[n]
    }

    /// Records that the cluster has settled.
    pub fn end(&mut self) {
        self.forgetful = None;
        self.changing = false;
    }

    /// Returns `true` if the guarantees still apply after this fault on member `n`.
    ///
    /// * Only one member may lose state at a time, and only while all `others` have half of the
    ///   committed log. Otherwise the third member would assume a recreated cluster and wait for
    ///   the operator.
    /// * A member that cannot detect its loss (a restored disk, or PySyncObj) may lose state only
    ///   while all others have the entries that it acknowledged.
    /// * Operators make one change at a time (H17), and only while no member has lost state.
    pub fn allows(&self, fault: Fault, n: usize, others: &[View]) -> bool {
        let committed = self.commits.iter().max().copied().unwrap_or_default();
        let holds = |commit: u64| commit > 1 && commit >= committed / 2;
        let there = |m: usize| m != n && self.absent != Some(m);
        let mut held = self.commits.iter().enumerate().filter(|(m, _)| there(*m));
        let alone =
            self.forgetful.is_none_or(|other| other == n) && held.all(|(_, commit)| holds(*commit));
        let same = |pair: &[View]| {
            pair[0].commit == pair[1].commit
                && pair[0].applied == pair[1].applied
                && pair[0].end == pair[1].end
        };
        let level = others.len() + 1 == self.present()
            && others.iter().all(|view| view.votes && view.durable)
            && others.windows(2).all(same)
            && others.iter().any(|view| view.leads.is_some());
        let none_forgets = self.forgetful.is_none() && !self.changing;
        match fault {
            Fault::Wipe | Fault::BadSector => alone && !self.changing,
            // A new member is empty, and a departing one may have entries that another lacks.
            Fault::Lost(_) | Fault::Restore | Fault::AddressChange | Fault::MemberChange => {
                none_forgets && alone && level
            }
            // A rollback is unrecoverable, so it is not combined with another loss of state.
            Fault::RollBack => none_forgets,
            // A wiped witness has no stored address, and would act as the other member (S7).
            Fault::WrongSelfAddr | Fault::AnothersSelfAddr => none_forgets && !self.down[n],
            // Not amid other faults.
            Fault::ReplacedCluster | Fault::FirstStart => false,
            Fault::Kill | Fault::PowerCut | Fault::PowerCutAmidWrite | Fault::Upgrade => {
                !self.down[n]
            }
            _ => true,
        }
    }

    /// Injects a fault into the link between two hosts. `third` receives misdirected connections.
    pub fn break_line(
        &self,
        kind: LineFault,
        [one, other, third]: [IpAddr; 3],
        rng: &mut SmallRng,
    ) {
        let ms = |ms| Duration::from_millis(ms);
        match kind {
            LineFault::CutOneWay => network::set_line(one, other, |line| line.cut = true),
            LineFault::Cut => {
                network::set_line(one, other, |line| line.cut = true);
                network::set_line(other, one, |line| line.cut = true);
            }
            LineFault::Slow => {
                let least = rng.random_range(1..600);
                let most = least + rng.random_range(1..600);
                network::set_line(one, other, |line| line.delay = ms(least)..=ms(most));
            }
            LineFault::Lossy => {
                let lost = rng.random_range(1..400);
                network::set_line(one, other, |line| line.lost_per_mille = lost);
            }
            LineFault::Narrow => {
                let rate = rng.random_range(500..20_000);
                network::set_line(one, other, |line| line.bytes_per_s = Some(rate));
            }
            LineFault::LosesOpenings => {
                network::set_line(one, other, |line| line.loses_openings = true);
            }
            LineFault::RefusesOpenings => {
                network::set_line(one, other, |line| line.refuses_openings = true);
            }
            LineFault::Reset => network::reset(one, other),
            LineFault::LeadsElsewhere => {
                network::set_line(one, other, |line| line.leads_to = Some(third));
            }
        }
    }
}
