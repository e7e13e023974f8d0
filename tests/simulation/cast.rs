//! Selects the members of a simulation run.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use pg_witness::reactor::simulated::nodes::Processes;
use pysyncobj::Key;
use pysyncobj::address::Address;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::client::{Addresses, History};
use crate::data_node::DataNode;
use crate::faults::Fault;
use crate::incidents::Incidents;
use crate::journal;
use crate::node::Node;
use crate::pysyncobj::{Config, Version};
use crate::registry::{Registered, Registry};
use crate::trial::{Plan, name_of};
use crate::witness::{Setup, Witness};

/// The witness's `vote_withdraws_after`: shorter than a fault-free period, but long enough for
/// faults to interrupt it.
const WITHDRAWS_AFTER: Duration = Duration::from_secs(20);

/// The probability that a cluster has a password.
const ENCRYPTED: f64 = 0.25;

/// The probability that the witness process serves a second cluster.
const SHARED: f64 = 0.25;

/// The composition of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Three witnesses.
    Witnesses,
    /// Three pg-witness members, each serving its store to a local Patroni and to contenders (S19).
    Stores,
    /// Three stores with stall failover enabled, whose disks often hang (S29).
    StallingStores,
    /// A PySyncObj node and two witnesses.
    OneDataNode,
    /// Two PySyncObj nodes and a witness: the main use case.
    TwoDataNodes,
    /// Two PySyncObj nodes, a witness with `vote: auto`, and a third node that is added and
    /// removed. The witness withdraws while there are three nodes.
    ThirdDataNode,
    /// Three PySyncObj nodes and an unlisted witness that is occasionally reinstalled. The witness
    /// asks to be added while any node may be down (S17).
    NewWitness,
    /// Three PySyncObj nodes that are mostly partitioned from each other, and a witness with one
    /// slow and two flapping links. Only the witness can lead, and it is repeatedly deposed and
    /// reelected while replies are in flight (S4).
    BadLines,
    /// Two PySyncObj nodes that lose their terms (H7) by restarting while the witness is down. The
    /// witness then returns with a stale log (S13).
    ForgetfulNodes,
    /// Three PySyncObj nodes, one in place of the witness: the baseline for scripts.
    Controller,
}

impl Kind {
    /// Every kind.
    #[allow(dead_code)] // Only `simulate` selects by name.
    pub const ALL: [Self; 10] = [
        Self::Witnesses,
        Self::Stores,
        Self::StallingStores,
        Self::OneDataNode,
        Self::TwoDataNodes,
        Self::ThirdDataNode,
        Self::NewWitness,
        Self::BadLines,
        Self::ForgetfulNodes,
        Self::Controller,
    ];

    /// Picks a random kind, most often the main use case.
    pub fn draw(rng: &mut SmallRng) -> Self {
        let likely = [
            Self::TwoDataNodes,
            Self::TwoDataNodes,
            Self::TwoDataNodes,
            Self::Witnesses,
            Self::Witnesses,
            Self::OneDataNode,
            Self::NewWitness,
        ];
        *likely.choose(rng).unwrap()
    }

    const fn data_nodes(self) -> usize {
        match self {
            Self::Witnesses | Self::Stores | Self::StallingStores => 0,
            Self::OneDataNode => 1,
            Self::TwoDataNodes | Self::ForgetfulNodes => 2,
            Self::ThirdDataNode | Self::NewWitness | Self::BadLines | Self::Controller => 3,
        }
    }

    const fn has_etcd3(self) -> bool {
        matches!(self, Self::Stores | Self::StallingStores)
    }

    /// Returns the number of hosts.
    const fn hosts(self) -> usize {
        match self {
            Self::ThirdDataNode | Self::NewWitness | Self::BadLines => 4,
            _ => 3,
        }
    }

    /// Returns the index of the node that is not a member initially.
    const fn third(self) -> Option<usize> {
        match self {
            Self::ThirdDataNode => Some(2),
            _ => None,
        }
    }

    /// Returns `true` if this kind supports `fault`. Some faults require the third data node to be
    /// absent (see `world::operator`).
    pub fn can_have(self, fault: Fault) -> bool {
        let data_nodes = self.data_nodes();
        let away = usize::from(self.third().is_some());
        match fault {
            Fault::MemberChange => away > 0,
            Fault::AddressChange => data_nodes > 0,
            Fault::ReplacedCluster => data_nodes - away == 2,
            Fault::RollBack => 2 * data_nodes > self.hosts(),
            fault => data_nodes > 0 || !fault.is_of_data_node(),
        }
    }

    /// Picks a random kind that supports `fault` as its only fault.
    pub fn draw_for(fault: Fault, rng: &mut SmallRng) -> Self {
        let kinds = [Self::draw(rng), Self::TwoDataNodes, Self::ThirdDataNode];
        let found = kinds.into_iter().find(|kind| kind.can_have(fault));
        found.unwrap()
    }
}

/// The members and their shared state.
pub struct Cast {
    pub kind: Kind,
    pub members: Vec<Box<dyn Node>>,
    /// The index of the node that is added and removed. It is absent initially.
    pub third: Option<usize>,
    /// Whether all members list the witnesses before their first start.
    pub listed: bool,
    pub history: Rc<History>,
    pub registry: Rc<Registry>,
    pub incidents: Rc<Incidents>,
    /// Another cluster, whose last member lives in the process of the witness.
    pub second: Option<Box<Cast>>,
}

impl Cast {
    fn empty(kind: Kind, chance: &mut SmallRng) -> Self {
        let key = chance.random_bool(ENCRYPTED).then(|| chance.random());
        let cast = Self {
            kind,
            members: Vec::new(),
            third: kind.third(),
            listed: true,
            history: Rc::default(),
            registry: Rc::new(Registry::new(key.map(Key::from_bytes))),
            incidents: Rc::default(),
            second: None,
        };
        let has_stall_failover = kind == Kind::StallingStores;
        cast.registry.has_stall_failover.set(has_stall_failover);
        cast.history.refreshing.set(true);
        cast.history.writing.set(true);
        cast
    }

    /// Returns the addresses at which clients look for the leader.
    pub fn addresses(&self) -> Addresses {
        let addresses = self.members.iter().map(|member| member.address().clone());
        Rc::new(RefCell::new(addresses.collect()))
    }

    fn add_witness(&mut self, witness: Witness) {
        let member = Registered::Witness(witness.member());
        self.registry.add(witness.host(), member);
        self.members.push(Box::new(witness));
    }

    /// Creates a second cluster of two PySyncObj nodes, served by the same witness process.
    fn beside(witness: &mut Witness, rng: &mut SmallRng, nodes: &mut Processes) -> Self {
        let mut cast = Self::empty(Kind::TwoDataNodes, rng);
        let shared = format!("{}:2223", witness.host());
        let members = ["10.0.0.10:2222", "10.0.0.11:2222", shared.as_str()];
        let members = members.map(|address| address.parse::<Address>().unwrap());
        for (name, address) in ["d10", "d11"].into_iter().zip(&members) {
            cast.add_data_node(name, address, &members, rng);
        }
        let setup = Setup {
            name: &format!("{}-too", witness.name()),
            address: &members[2],
            host: None,
            members: &members,
            reluctant: rng.random(),
            withdraws_after: None,
            serves_etcd3: false,
        };
        let too = witness.serve(&setup, cast.registry.clone(), cast.incidents.clone());
        too.adopt(nodes);
        cast.add_witness(too);
        cast
    }

    /// Creates members of the plan's kind, or of a random kind. Witnesses get the highest
    /// addresses, as the manual recommends, so that they dial: a lost connection attempt of
    /// PySyncObj can take two minutes (H22). If `adopted`, listed witnesses start as voters;
    /// otherwise they bootstrap the cluster with the other members (S7 b).
    pub fn draw(plan: &Plan, adopted: bool, rng: &mut SmallRng, nodes: &mut Processes) -> Self {
        use Kind::{NewWitness, TwoDataNodes};
        let drawn = Kind::draw(rng);
        let kind = plan.kind().unwrap_or(drawn);
        // Scripts use the standard members, configured as the manual recommends.
        let is_free = plan.script.is_none();
        let addresses: Vec<Address> = (1..=kind.hosts())
            .map(|n| format!("10.0.0.{n}:2222").parse().unwrap())
            .collect();
        // A future member lists the others, but they do not list it.
        let third = kind.third().map(|third| addresses[third].clone());
        let first: Vec<Address> = addresses
            .iter()
            .filter(|address| Some(*address) != third.as_ref())
            .cloned()
            .collect();
        // A separate generator keeps the faults of a seed independent of these choices.
        let mut apart = SmallRng::seed_from_u64(rng.clone().random());
        let shared = kind == TwoDataNodes && apart.random_bool(SHARED) && is_free;
        let mut cast = Self::empty(kind, &mut apart);
        // An unlisted witness must ask to be added (S17).
        let unlisted =
            kind == NewWitness || kind == TwoDataNodes && rng.random_bool(0.2) && is_free;
        cast.listed = !unlisted;
        let listed = if unlisted {
            kind.data_nodes()
        } else {
            first.len()
        };
        let listed = &first[..listed];
        for (n, address) in addresses.iter().enumerate() {
            if n < kind.data_nodes() {
                cast.add_data_node(&format!("d{}", n + 1), address, listed, rng);
            } else {
                let name = format!("w{}", n + 1);
                // No safety rule depends on a reluctant witness; the setting affects only timing.
                let reluctant = match is_free {
                    true => n > 0 && rng.random_bool(0.5),
                    false => !kind.has_etcd3() || n == 2,
                };
                let setup = Setup {
                    name: &name,
                    address,
                    host: None,
                    members: &first,
                    reluctant,
                    withdraws_after: third.is_some().then_some(WITHDRAWS_AFTER),
                    serves_etcd3: kind.has_etcd3() && (n < 2 || !plan.has_plain_witness()),
                };
                let (registry, incidents) = (cast.registry.clone(), cast.incidents.clone());
                let mut witness = Witness::new(&setup, registry, incidents, rng.random());
                if adopted && !unlisted {
                    witness.adopt(nodes);
                }
                if shared {
                    let second = Self::beside(&mut witness, &mut apart, nodes);
                    cast.second = Some(Box::new(second));
                }
                cast.add_witness(witness);
            }
        }
        let with = |is_so, what| if is_so { what } else { "" };
        let (password, second) = (!cast.registry.keys().is_empty(), cast.second.is_some());
        journal::write(&format!(
            "WORLD {}{}{}{}",
            name_of(&kind),
            with(!adopted, ", founded by whoever starts first"),
            with(password, ", with a password"),
            with(second, ", and the witness serves a second cluster"),
        ));
        cast
    }

    fn add_data_node(
        &mut self,
        name: &str,
        address: &Address,
        members: &[Address],
        rng: &mut SmallRng,
    ) {
        let drawn = *Version::ALL.choose(rng).unwrap();
        let version = match self.kind {
            // The newest modelled release that does not persist its term.
            Kind::ForgetfulNodes => Version::V0_3_14,
            _ => drawn,
        };
        let others = members.iter().filter(|member| *member != address);
        let mut config = Config::new(version, address.clone(), others.cloned().collect());
        // Patroni's 300 s would leave most worlds without a dump.
        config.compaction_s = *[20.0, 60.0, 300.0].choose(rng).unwrap();
        config.compaction_entries = *[40, 5_000].choose(rng).unwrap();
        let node = DataNode::new(
            name,
            config,
            self.history.clone(),
            self.registry.clone(),
            self.incidents.clone(),
        );
        self.registry
            .add(node.host(), Registered::DataNode(node.life()));
        self.members.push(Box::new(node));
    }
}
