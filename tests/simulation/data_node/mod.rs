//! A simulated data node: the PySyncObj model with its process, files, sockets and Patroni.
//!
//! * `codec`: frames and encryption;
//! * `process`: the main loop, the sockets, startup (spec 8.3), and the local writer;
//! * `observer`: detects data loss by the node, and rule violations by a witness.
//!
//! A power cut only kills the process. [`LostFile`] models the loss of unsynced data, and is
//! injected only when all other members have that data.

mod codec;
mod observer;
mod process;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use observer::Observer;
use pg_witness::disk::SimulatedDisk;
use pg_witness::reactor::simulated;
use pg_witness::reactor::simulated::nodes::Processes;
use pysyncobj::Value;
use pysyncobj::address::Address;

use crate::client::History;
use crate::faults::LostFile;
use crate::incidents::{Incident, Incidents};
use crate::journal;
use crate::node::{self, Backup, Node, View};
use crate::pysyncobj::{Config, Files, Node as Model, State, Version};
use crate::registry::{Held, Registered, Registry};

/// The state of a node that outlives its process and is shared with the simulation.
pub struct Life {
    pub name: String,
    /// The configuration, with the node's initial release.
    pub config: Config,
    /// The partners in the current configuration file.
    partners: RefCell<Vec<Address>>,
    version: Cell<Version>,
    pub history: Rc<History>,
    pub registry: Rc<Registry>,
    pub incidents: Rc<Incidents>,
    /// The node, while its process runs.
    model: RefCell<Option<Model>>,
    files: RefCell<Files>,
    observer: RefCell<Observer>,
    /// The time at which the process last exited.
    ended: Cell<Duration>,
}

impl Life {
    /// Returns the state of the log at `index`.
    pub fn held(&self, index: i64) -> Held {
        // The model is already borrowed while it handles an event.
        let Ok(model) = self.model.try_borrow() else {
            return Held::Unknown;
        };
        let Some(model) = model.as_ref() else {
            return Held::Unknown;
        };
        let log = model.log();
        let first = log.first().map_or(i64::MAX, |entry| entry.index);
        let Ok(place) = usize::try_from(index - first) else {
            return Held::Unknown;
        };
        log.get(place)
            .map_or(Held::Nothing, |entry| Held::Term(entry.term))
    }

    /// Returns `true` if the process has been down for this long.
    pub fn is_away(&self, since: Duration) -> bool {
        let away = self.model.try_borrow().is_ok_and(|model| model.is_none());
        away && simulated::passed() >= self.ended.get() + since
    }

    /// The term in which it leads.
    pub fn leads(&self) -> Option<i64> {
        let model = self.model.try_borrow().ok()?;
        let model = model.as_ref()?;
        (model.state() == State::Leader && !model.is_dead()).then(|| model.term())
    }
}

/// A PySyncObj node.
pub struct DataNode(Rc<Life>);

impl DataNode {
    /// Creates a node that has never run.
    pub fn new(
        name: &str,
        config: Config,
        history: Rc<History>,
        registry: Rc<Registry>,
        incidents: Rc<Incidents>,
    ) -> Self {
        Self(Rc::new(Life {
            name: name.to_owned(),
            version: Cell::new(config.version),
            partners: RefCell::new(config.members.clone()),
            config,
            history,
            registry,
            incidents,
            model: RefCell::new(None),
            files: RefCell::default(),
            observer: RefCell::default(),
            ended: Cell::default(),
        }))
    }

    /// Returns the shared state, for the registry.
    pub fn life(&self) -> Rc<Life> {
        self.0.clone()
    }
}

impl Node for DataNode {
    fn name(&self) -> &str {
        &self.0.name
    }

    fn address(&self) -> &Address {
        &self.0.config.address
    }

    fn start(&self, nodes: &mut Processes) {
        nodes
            .spawn(self.host(), process::run(self.0.clone()))
            .detach();
    }

    fn view(&self) -> Option<View> {
        let model = self.0.model.borrow();
        let model = model.as_ref().filter(|model| !model.is_dead())?;
        let number = |number: i64| u64::try_from(number).unwrap_or_default();
        let last = model.log().last();
        Some(View {
            members: model.members().chain([model.address()]).cloned().collect(),
            leads: (model.state() == State::Leader).then(|| number(model.term())),
            votes: true,
            recovers: false,
            commit: number(model.commit()),
            applied: number(model.applied()),
            end: last.map_or((0, 0), |last| (number(last.term), number(last.index))),
            // The loss of unsynced data is a separate fault.
            durable: true,
            store: store_of(model.data()),
            log_len: model.log().len(),
        })
    }

    fn vote_of(&self, line: &str) -> Option<(u64, String)> {
        let vote = line.strip_prefix(&format!("PYSYNCOBJ {}: votes for ", self.name()))?;
        let (candidate, term) = vote.split_once(" in term ")?;
        Some((term.parse().ok()?, candidate.to_owned()))
    }

    fn leads_of(&self, line: &str) -> Option<u64> {
        let term = line.strip_prefix(&format!("PYSYNCOBJ {}: leads, term ", self.name()))?;
        term.parse().ok()
    }

    fn may_vote_twice(&self) -> bool {
        let observer = self.0.observer.borrow();
        observer.forgets_terms(self.0.version.get())
    }

    fn left_term(&self) -> u64 {
        let observer = self.0.observer.borrow();
        u64::try_from(observer.left_term).unwrap_or_default()
    }

    fn disk(&self) -> Option<&SimulatedDisk> {
        None
    }

    fn dies(&self, power: bool) {
        if let Some(model) = self.0.model.take() {
            self.0.files.replace(model.files());
            self.0.ended.set(simulated::passed());
        }
        if power {
            simulated::network::power_off(self.host());
        }
    }

    fn backup(&self) -> Backup {
        let model = self.0.model.borrow();
        let files = model.as_ref().map(Model::files);
        Backup::Files(files.unwrap_or_else(|| self.0.files.borrow().clone()))
    }

    fn restore(&self, backup: &Backup) {
        if let Backup::Files(files) = backup {
            self.0.files.replace(files.clone());
            let mut observer = self.0.observer.borrow_mut();
            // The term and the vote revert to those of the backup.
            observer.lost_meta = true;
            observer.loses_log();
        }
    }

    fn can_upgrade(&self) -> bool {
        self.0.version.get().next().is_some()
    }

    fn upgrade(&self) {
        let version = self.0.version.get();
        let Some(next) = version.next() else { return };
        journal::write(&format!("WORLD {} is {} now", self.0.name, next.text()));
        self.0.version.set(next);
        // The previous release may not have persisted its term.
        self.0.observer.borrow_mut().lost_meta |= !version.stores_term();
    }

    fn moved_to(&self, name: &str, address: &Address) -> Option<Box<dyn Node>> {
        let life = &self.0;
        let config = Config {
            version: life.version.get(),
            address: address.clone(),
            members: life.partners.borrow().clone(),
            ..life.config.clone()
        };
        let moved = Self::new(
            name,
            config,
            life.history.clone(),
            life.registry.clone(),
            life.incidents.clone(),
        );
        let registered = Registered::DataNode(moved.life());
        life.registry.add(moved.host(), registered);
        Some(Box::new(moved))
    }

    fn is_told(&self, old: &Address, new: &Address) {
        node::rename(&mut self.0.partners.borrow_mut(), old, new);
    }

    fn loses(&self, file: LostFile) -> bool {
        let mut files = self.0.files.borrow_mut();
        journal::write(&format!("WORLD {} has lost: {file:?}", self.0.name));
        let dumped = files.dump.is_some();
        match file {
            LostFile::All => *files = Files::default(),
            LostFile::Journal => files.journal = None,
            LostFile::Meta => files.meta = None,
            LostFile::Dump => files.dump = None,
        }
        let mut observer = self.0.observer.borrow_mut();
        observer.lost_meta |= matches!(file, LostFile::All | LostFile::Meta);
        observer.loses_log();
        // The log now starts after unapplied entries, or ends before the commit index.
        if dumped && matches!(file, LostFile::Dump) || matches!(file, LostFile::Journal) {
            self.0.incidents.add(&self.0.name, Incident::LostState);
        }
        true
    }

    fn is_dead(&self) -> bool {
        let model = self.0.model.borrow();
        model.as_ref().is_some_and(Model::is_dead)
    }
}

fn store_of(data: &[(Value, Value)]) -> BTreeMap<String, String> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    data.iter()
        .filter_map(|(key, stored)| Some((text(key)?, text(stored.get("value")?)?)))
        .collect()
}
