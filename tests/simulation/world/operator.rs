//! Operator actions: changing the membership during faults, starting a witness with a wrong
//! address, and recreating the cluster. Operators make one change at a time (H17), and complete it
//! after the faults end.
//!
//! These actions use a separate random generator, so they do not affect runs without operators.

use std::time::Duration;

use pysyncobj::address::Address;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::{World, client_host};
use crate::client;
use crate::faults::{Fault, LostFile};
use crate::journal;
use crate::node::{self, View};
use crate::oracle::{Oracle, Violation};
use crate::trial::Plan;

/// The probability of an operator action whenever a fault is selected.
const ACTS: f64 = 0.1;

/// The actions that can occur during other faults.
const AMID_FAULTS: [Fault; 4] = [
    Fault::AddressChange,
    Fault::MemberChange,
    Fault::WrongSelfAddr,
    Fault::AnothersSelfAddr,
];

/// An unreachable address.
const NOBODY: &str = "10.0.0.77:2222";

/// Readdressed data nodes get host numbers above this one. Their addresses sort before those of the
/// witnesses, which therefore dial them.
const LAST_HOST: u8 = 100;

/// The minimum number of commits before a cluster is recreated, so that the witness detects the new
/// cluster before its log is half as long (S13).
const OLD_CLUSTER_MIN: u64 = 150;

/// The time needed to recreate a cluster: longer than a witness leads without a quorum (S12).
const REMAKING_TIME: Duration = Duration::from_secs(40);

/// The state of the operator's actions.
pub(super) struct Operator {
    rng: SmallRng,
    /// Enables random actions.
    acts: bool,
    /// The only fault of the world, if there is one.
    only: Option<Fault>,
    /// The pending additions and removals, in order.
    changes: Vec<(Address, bool)>,
    /// The task that requests the first pending change.
    asks: Option<smol::Task<()>>,
    /// The witness with a wrong `self_addr`.
    misled: Option<usize>,
    /// The last host that was given to a data node.
    last_host: u8,
}

impl Operator {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            rng: SmallRng::seed_from_u64(!plan.seed),
            acts: plan.operators,
            only: plan.only,
            changes: Vec::new(),
            asks: None,
            misled: None,
            last_host: LAST_HOST,
        }
    }

    /// Disables random actions.
    pub(super) fn rest(&mut self) {
        self.acts = false;
    }

    /// Decides whether to perform this action in a fault-free period.
    pub(super) fn does(&mut self, what: Fault) -> bool {
        match self.only {
            Some(only) => only == what,
            None => self.acts && self.rng.random_bool(what.likelihood()),
        }
    }

    /// Returns `true` if the fault is permitted after the earlier actions. A data node that loses
    /// some of its files may revert to an old membership, and PySyncObj never discovers a new
    /// member that it must dial.
    pub(super) fn permits(&self, fault: Fault) -> bool {
        let a_part = matches!(fault, Fault::Lost(file) if file != LostFile::All);
        !a_part || self.last_host == LAST_HOST
    }

    /// Occasionally selects an action to perform during other faults.
    pub(super) fn draw(&mut self) -> Option<Fault> {
        let acts = self.only.is_none() && self.acts && self.rng.random_bool(ACTS);
        acts.then(|| *AMID_FAULTS.choose(&mut self.rng).unwrap())
    }
}

impl World {
    /// Returns `true` if the cluster can recover from this action on member `n`.
    pub(super) fn operator_may(&self, what: Fault, n: usize) -> bool {
        match what {
            Fault::AddressChange => {
                !self.is_witness(n) && self.operator.last_host < u8::MAX && self.can_do_without(n)
            }
            Fault::MemberChange => self.third.is_some_and(|third| self.can_do_without(third)),
            Fault::WrongSelfAddr => self.is_known_voter(n),
            Fault::AnothersSelfAddr => self.is_known_voter(n) && !self.doubles(n).is_empty(),
            _ => false,
        }
    }

    /// Performs an action on member `n`.
    pub(super) fn operate(&mut self, what: Fault, n: usize) {
        match what {
            Fault::AddressChange => self.move_data_node(n),
            Fault::MemberChange => self.change_third(),
            Fault::WrongSelfAddr => {
                let nobody: Address = NOBODY.parse().unwrap();
                self.mislead(n, &nobody);
            }
            Fault::AnothersSelfAddr => {
                let doubles = self.doubles(n);
                let double = doubles.choose(&mut self.operator.rng).unwrap();
                self.mislead(n, double);
            }
            _ => {}
        }
    }

    /// Returns `true` if the run has no third data node, or if all members know of its removal and
    /// the witness votes.
    fn is_without_third(&self, witness: usize) -> bool {
        self.third.is_none_or(|third| {
            let gone = self.members[third].address();
            let mut views = self.views().into_iter();
            self.faults.absent() == Some(third)
                && self.is_known_voter(witness)
                && views.all(|view| !view.members.contains(gone))
        })
    }

    /// Whether the others are a majority without member `n` once all of them run, and agree on who
    /// the members are.
    fn can_do_without(&self, n: usize) -> bool {
        let views = self.calm(n);
        let Some(listed) = views.first().map(|view| &view.members) else {
            return false;
        };
        let others = self.members.iter().enumerate().filter(|(m, other)| {
            let may_vote = self.faults.absent() != Some(*m) && self.faults.votes(*m);
            *m != n && may_vote && listed.contains(other.address())
        });
        views.iter().all(|view| view.members == *listed) && 2 * others.count() > listed.len()
    }

    /// Returns `true` if witness `n` has followed a leader, and all members run and list it. An
    /// unlisted witness would be added under its wrong address.
    fn is_known_voter(&self, n: usize) -> bool {
        let member = &self.members[n];
        let (view, views) = (member.view(), self.views());
        let was_led = view.is_some_and(|view| view.votes && view.end.0 > 0);
        let all_run = views.len() == self.faults.present();
        let lists = |view: &View| view.members.contains(member.address());
        self.is_witness(n) && was_led && all_run && views.iter().all(lists)
    }

    /// Returns the addresses that a voting witness refuses as `self_addr`, because its stored state
    /// lists them as other members (S7).
    fn doubles(&self, n: usize) -> Vec<Address> {
        let member = &self.members[n];
        let is_durable = member.disk().is_some_and(|disk| !disk.has_unsynced());
        let Some(view) = member.view().filter(|_| is_durable) else {
            return Vec::new();
        };
        let others = self.members.iter().map(|other| other.address());
        let others = others.filter(|other| *other != member.address());
        let listed = others.filter(|other| view.members.contains(*other));
        listed.cloned().collect()
    }

    /// Changes the address of a data node. It becomes a new, empty member, because its files are
    /// named after its address.
    fn move_data_node(&mut self, n: usize) {
        self.operator.last_host += 1;
        let host = self.operator.last_host;
        let old = self.members[n].address().clone();
        let new: Address = format!("10.0.0.{host}:2222").parse().unwrap();
        let Some(moved) = self.members[n].moved_to(&format!("d{host}"), &new) else {
            return;
        };
        let (before, now) = (self.members[n].name(), moved.name());
        journal::write(&format!("WORLD {before} is {now} from now on, at {new}"));
        self.faults.begins_change();
        self.stop(n, true);
        self.members[n] = moved;
        node::rename(&mut self.addresses.borrow_mut(), &old, &new);
        self.start(n);
        let mut changes = vec![(old, false), (new, true)];
        // Without the witness, the two other nodes need the new member until the old one is
        // removed. The new member may not know both, because no configuration lists the third.
        let may_add_first = self.third.is_none() || self.voting_witnesses() > 0;
        if self.operator.rng.random_bool(0.5) && may_add_first {
            changes.reverse();
        }
        self.begin_changes(changes);
    }

    /// Adds or removes the third data node, regardless of other faults.
    fn change_third(&mut self) {
        let Some(third) = self.third else { return };
        self.faults.begins_change();
        let comes = self.third_comes_or_goes(third);
        let address = self.members[third].address().clone();
        self.begin_changes(vec![(address, comes)]);
    }

    /// Asks for the first of some changes of the members.
    fn begin_changes(&mut self, changes: Vec<(Address, bool)>) {
        if let Some((who, comes)) = changes.first() {
            let (registry, others) = (self.registry.clone(), self.others(who));
            let asks = client::begin_change(registry, others, who.clone(), *comes);
            self.operator.asks = Some(self.nodes.spawn(client_host(), asks));
        }
        self.operator.changes = changes;
    }

    /// Completes the pending membership changes in order, after the faults have ended.
    pub(super) fn finish_changes(&mut self) -> Result<(), Violation> {
        self.operator.asks = None;
        let changes = std::mem::take(&mut self.operator.changes);
        for (who, comes) in &changes {
            self.have_changed(who, *comes)?;
        }
        // Update the configurations only now. Otherwise a restarted data node would treat the new
        // node as a member without its `add`, and omit it from its next snapshot.
        let [old, new] = [false, true].map(|comes| changes.iter().find(|it| it.1 == comes));
        if let (Some((old, _)), Some((new, _))) = (old, new) {
            self.members.iter().for_each(|it| it.is_told(old, new));
        }
        if !changes.is_empty() {
            self.forget_backups();
        }
        Ok(())
    }

    /// Discards the backups, which list former members.
    fn forget_backups(&mut self) {
        self.backups.iter_mut().for_each(|kept| *kept = None);
    }

    /// Restarts a witness with this `self_addr`.
    fn mislead(&mut self, n: usize, address: &Address) {
        let name = self.members[n].name();
        journal::write(&format!("WORLD {name} takes itself for {address}"));
        self.faults.begins_change();
        self.stop(n, false);
        self.members[n].takes_itself_for(Some(address));
        self.operator.misled = Some(n);
        self.start(n);
    }

    /// Corrects a wrong `self_addr`, and leaves that witness stopped.
    pub(super) fn correct_address(&mut self) {
        let Some(n) = self.operator.misled.take() else {
            return;
        };
        if !self.faults.is_down(n) {
            self.stop(n, false);
        }
        self.members[n].takes_itself_for(None);
    }

    /// Wipes all data nodes of a settled cluster, which then form a new one at the same addresses.
    /// The witness must not replicate the old data to them (S13). It stays out, reports why, and
    /// votes again after a reset.
    pub(super) fn replace_cluster(&mut self) -> Result<(), Violation> {
        let witness = self.members.len() - 1;
        if !self.is_replaceable(witness) || !self.operator.does(Fault::ReplacedCluster) {
            return Ok(());
        }
        journal::write("WORLD the data nodes are wiped, and begin a new cluster");
        self.faults.count();
        self.faults.begins_change();
        // Writes in flight are lost too.
        self.nodes.kill(client_host());
        if self.operator.rng.random_bool(0.3) {
            self.stop(witness, false);
        }
        for n in 0..witness {
            self.stop(n, true);
            self.members[n].loses(LostFile::All);
            self.forgets(n);
        }
        self.history.begins_anew();
        self.forget_backups();
        self.pass(REMAKING_TIME)?;
        // Terms and indices restart in the new cluster.
        self.oracle = Oracle::default();
        self.start_client();
        self.heal()?;
        let unnoticed_s = self.operator.rng.random_range(20..60);
        self.pass(Duration::from_secs(unnoticed_s))?;
        self.reset_sidelined(witness);
        self.settle()
    }

    /// Whether all data nodes list the only witness from their first start on, and it holds enough
    /// to tell a new cluster from this one. A third data node would be in no other's file, and left
    /// out of the new cluster.
    fn is_replaceable(&self, witness: usize) -> bool {
        let view = self.members[witness].view();
        (0..witness).all(|n| !self.is_witness(n))
            && self.listed
            && self.is_without_third(witness)
            && self.second.is_none()
            && view.is_some_and(|view| view.commit >= OLD_CLUSTER_MIN)
    }

    /// Resets a witness that reports being quarantined. A recovering witness needs no reset (S7).
    fn reset_sidelined(&mut self, witness: usize) {
        let member = &self.members[witness];
        let view = member.view();
        if view.is_some_and(|view| !view.votes && !view.recovers) {
            journal::write(&format!("WORLD {} is reset", member.name()));
            self.stop(witness, false);
            self.members[witness].reset();
            self.forgets(witness);
            self.start(witness);
        }
    }
}
