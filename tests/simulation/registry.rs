//! The simulation's global view of all members and their logs.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use pg_witness::driver::Driver;
use pysyncobj::Key;
use pysyncobj::address::Address;
use pysyncobj::ids::LogIndex;

use crate::contender::Record;
use crate::data_node::Life;
use crate::ha::Ha;
use crate::lessee::Leaders;
use crate::patroni::Patronis;
use crate::promises::Promises;
use crate::sync_pair::SyncPair;

/// The members by their hosts, and what the witnesses among them have promised.
#[derive(Default)]
pub struct Registry {
    members: RefCell<Vec<(IpAddr, Registered)>>,
    pub promises: Promises,
    /// The Patronis that consider themselves leader, in runs with `etcd3` stores.
    pub leaders: Leaders,
    /// The history of the other clients of these stores.
    pub record: Record,
    /// The primary and the standby of a scripted run.
    pub patronis: Rc<Patronis>,
    /// The primary and the standby of a run in which the Patronis elect them.
    pub ha: Rc<Ha>,
    /// The primary and the standby of a world with fast failover.
    pub pair: Rc<SyncPair>,
    /// Whether the clients of the stores enable stall failover.
    pub has_stall_failover: Cell<bool>,
    /// Whether the witness process has another resting site.
    pub has_resting_neighbour: Cell<bool>,
    /// The key of the cluster's password; none: it has no password.
    keys: Vec<Arc<Key>>,
    /// The hosts that may have lost state since the cluster last settled.
    forgetful: RefCell<Vec<IpAddr>>,
}

/// A member as it is now, if it runs.
#[derive(Clone)]
pub enum Registered {
    /// A pg-witness.
    Witness(Rc<RefCell<Weak<Driver>>>),
    /// A PySyncObj node.
    DataNode(Rc<Life>),
}

/// The state of a member's log at one index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Held {
    /// An entry of this term.
    Term(i64),
    /// The log ends before the index.
    Nothing,
    /// The member is down, or has compacted the entry.
    Unknown,
}

impl Registry {
    /// Creates a registry. `key` is `None` for a cluster without a password.
    pub fn new(key: Option<Key>) -> Self {
        Self {
            keys: key.into_iter().map(Arc::new).collect(),
            ..Self::default()
        }
    }

    /// The key of the cluster's password, if it has one.
    pub fn keys(&self) -> &[Arc<Key>] {
        &self.keys
    }

    pub fn add(&self, host: IpAddr, member: Registered) {
        self.members.borrow_mut().push((host, member));
    }

    fn get(&self, host: IpAddr) -> Option<Registered> {
        let members = self.members.borrow();
        let (_, member) = members.iter().find(|(of, _)| *of == host)?;
        Some(member.clone())
    }

    /// Returns `true` if this host runs a witness.
    pub fn is_witness(&self, host: IpAddr) -> bool {
        matches!(self.get(host), Some(Registered::Witness(_)))
    }

    /// Returns the state of this host's log at `index`.
    pub fn held(&self, host: IpAddr, index: i64) -> Held {
        match self.get(host) {
            Some(Registered::Witness(member)) => {
                let member = member.borrow().upgrade();
                member.map_or(Held::Unknown, |member| held_by(&member, index))
            }
            Some(Registered::DataNode(life)) => life.held(index),
            None => Held::Unknown,
        }
    }

    /// The term in which the member on this host leads.
    pub fn leads(&self, host: IpAddr) -> Option<i64> {
        match self.get(host)? {
            Registered::Witness(member) => {
                let term = member.borrow().upgrade()?.leading_term()?;
                i64::try_from(term.get()).ok()
            }
            Registered::DataNode(life) => life.leads(),
        }
    }

    /// Records that the member on this host has lost state.
    pub fn forgets(&self, host: IpAddr) {
        self.promises.forgets(host);
        self.forgetful.borrow_mut().push(host);
    }

    /// Records that the cluster has settled.
    pub fn end(&self) {
        self.forgetful.borrow_mut().clear();
    }

    /// The witness on this host, if it runs.
    pub fn witness(&self, host: IpAddr) -> Option<Rc<Driver>> {
        match self.get(host)? {
            Registered::Witness(member) => member.borrow().upgrade(),
            Registered::DataNode(_) => None,
        }
    }

    /// A member with one of these addresses that has not run for a while.
    pub fn away<'a>(
        &self,
        mut members: impl Iterator<Item = &'a Address>,
        since: Duration,
    ) -> Option<&'a Address> {
        members.find(|member| match self.get(member.host().parse().unwrap()) {
            Some(Registered::DataNode(life)) => life.is_away(since),
            Some(Registered::Witness(_)) | None => false,
        })
    }

    /// Returns `true` if no majority of `hosts` can have this entry: at least half are running,
    /// lack it, and have not lost state.
    pub fn lacks_majority(&self, hosts: &[IpAddr], index: i64, term: i64) -> bool {
        let forgetful = self.forgetful.borrow();
        let lacks = |held| !matches!(held, Held::Unknown) && held != Held::Term(term);
        let without = hosts
            .iter()
            .filter(|host| !forgetful.contains(host) && lacks(self.held(**host, index)));
        2 * without.count() >= hosts.len()
    }
}

/// Returns the state of a witness's log at `index`.
pub fn held_by(member: &Driver, index: i64) -> Held {
    let replica = member.local_state_for_tests();
    let replica = replica.borrow();
    let index = u64::try_from(index).ok().and_then(LogIndex::new);
    let Some(index) = index.filter(|index| *index >= replica.log.first()) else {
        return Held::Unknown;
    };
    let id = replica.log.id_at(index);
    id.map_or(Held::Nothing, |id| {
        Held::Term(i64::try_from(id.term.term.get()).unwrap_or(i64::MAX))
    })
}
