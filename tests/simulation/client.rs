//! A client that finds the leader, as Patroni does, and writes sequentially over the real protocol.
//!
//! It records a value as acknowledged when the leader that appended it has committed it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use event_listener::Event;
use pg_witness::reactor::{self, Timer, draw, rng, simulated};
use pg_witness::transport::connection::Connection;
use pg_witness::transport::{resolve, utility_client};
use pysyncobj::address::Address;
use pysyncobj::ids::{Entry, EntryId, Term};
use pysyncobj::message::{Append, AppendBody, ApplyOutcome, Hello, Message, NextNodeIdx};
use pysyncobj::utility::{MemberTarget, MembersReply, NodeState, UtilityRequest};
use pysyncobj::{Key, Session, Value, command};
use rand::RngExt as _;

use crate::incidents::Incidents;
use crate::registry::{Held, Registry};

/// Keys that are written in turn.
const KEYS: u64 = 20;

/// The key that expires unless it is refreshed.
pub const LEASE: &str = "/service/demo/leader";

/// The TTL of [`LEASE`].
pub const LEASE_TTL: Duration = Duration::from_secs(30);

/// The TTL of all other keys.
pub const FOR_EVER: Duration = Duration::from_secs(1_000_000);

/// The interval between refreshes of [`LEASE`].
const LEASE_REFRESH: Duration = Duration::from_secs(10);

/// The timeout of a `status` request.
const STATUS_TIME: Duration = Duration::from_millis(500);

/// How long a change of members may take before it is tried again.
const CHANGE_TIME: Duration = Duration::from_secs(10);

/// How long a write may take before its outcome counts as unknown.
const WRITE_TIME: Duration = Duration::from_secs(2);

/// The outcomes of the writes to one key.
#[derive(Debug, Clone, Default)]
pub struct KeyWrites {
    /// The last value that was acknowledged; 0 if none was.
    pub acknowledged: u64,
    /// Values of unanswered writes, each of which may still take effect.
    pub unknown: BTreeSet<u64>,
}

impl KeyWrites {
    /// Returns `true` if the key may have this value.
    pub fn allows(&self, value: u64) -> bool {
        value == self.acknowledged || self.unknown.contains(&value)
    }
}

/// The write history that all clients share.
#[derive(Default)]
pub struct History {
    values: Cell<u64>,
    pub keys: RefCell<BTreeMap<String, KeyWrites>>,
    /// How many writes were acknowledged.
    pub acknowledged: Cell<u64>,
    /// The send time and the log index of the last acknowledged lease refresh.
    pub refreshed: Cell<Option<(Duration, u64)>>,
    /// When the last refresh was tried, acknowledged or not.
    pub tried_refresh: Cell<Option<Duration>>,
    /// Enables the writers inside the members' processes.
    pub writing: Cell<bool>,
    /// Whether to refresh the lease.
    pub refreshing: Cell<bool>,
}

impl History {
    /// Returns a unique value.
    pub fn next_value(&self) -> u64 {
        self.values.set(self.values.get() + 1);
        self.values.get()
    }

    /// Records the start of a write.
    pub fn begins(&self, key: &str, value: u64) {
        let mut keys = self.keys.borrow_mut();
        keys.entry(key.to_owned())
            .or_default()
            .unknown
            .insert(value);
    }

    /// Records an acknowledgement. Each key has at most one write in flight.
    pub fn acknowledges(&self, key: &str, value: u64) {
        let mut keys = self.keys.borrow_mut();
        let writes = keys.entry(key.to_owned()).or_default();
        writes.unknown.remove(&value);
        writes.acknowledged = value;
        self.acknowledged.set(self.acknowledged.get() + 1);
    }

    /// Clears the history when the cluster is recreated, and suspends lease refreshes until the
    /// faults end.
    pub fn begins_anew(&self) {
        for writes in self.keys.borrow_mut().values_mut() {
            *writes = KeyWrites::default();
        }
        self.refreshed.set(None);
        self.tried_refresh.set(None);
        self.refreshing.set(false);
    }

    /// Resolves the writes of unknown outcome from the values in an idle cluster.
    pub fn settles(&self, held: impl Fn(&str) -> u64) {
        for (key, writes) in self.keys.borrow_mut().iter_mut() {
            writes.acknowledged = held(key);
            writes.unknown.clear();
        }
    }
}

/// The addresses at which clients look for the leader.
pub type Addresses = Rc<RefCell<Vec<Address>>>;

/// Writes for ever.
pub async fn run(reader: Rc<Reader>, members: Addresses) {
    let registry = reader.registry.clone();
    let keys = registry.keys();
    loop {
        let members = members.borrow().clone();
        if let Some(leader) = find_leader(&members, keys).await
            && let Ok(stream) = resolve::connect(&leader).await
        {
            let session = Session::dial(Hello::ReadOnly, keys.first().cloned(), draw(), draw);
            let link = Link::new(Connection::new(stream, session), reader.clone(), &leader);
            link.is_up().await;
            // The client occasionally reconnects.
            let mut stays = !rng().random_bool(0.1);
            while stays && write(&reader.history, &link).await {
                let pause = rng().random_range(50..700);
                Timer::after(Duration::from_millis(pause)).await;
                stays = !rng().random_bool(0.02);
            }
            if !stays {
                link.is_shown_something().await;
            }
            link.connection.close();
        }
        Timer::after(Duration::from_millis(200)).await;
    }
}

/// Requests the addition or removal of a member until it succeeds, as an operator would.
pub async fn change_members(
    registry: Rc<Registry>,
    members: Vec<Address>,
    who: Address,
    add: bool,
) {
    let keys = registry.keys();
    loop {
        if let Some(leader) = find_leader(&members, keys).await {
            let request = change_of(&who, add);
            // A node that was rolled back may still have the old membership.
            let reply = utility_client::ask_members(&leader, keys, CHANGE_TIME).await;
            let lists = |reply: MembersReply| reply.0.iter().any(|member| member.address == who);
            if reply.is_ok_and(|reply| lists(reply) == add) {
                return;
            }
            let done = request.outcome(true);
            let answer = utility_client::ask(&leader, keys, request, CHANGE_TIME).await;
            if answer.is_some_and(|answer| answer.as_str() == Some(&done)) {
                return;
            }
        }
        Timer::after(Duration::from_secs(1)).await;
    }
}

/// Requests a membership change once, during faults. The result is checked after the faults end.
/// The connection stays open until the reply arrives (H32).
pub async fn begin_change(registry: Rc<Registry>, members: Vec<Address>, who: Address, add: bool) {
    let keys = registry.keys();
    loop {
        if let Some(leader) = find_leader(&members, keys).await {
            let request = change_of(&who, add);
            utility_client::ask_for_change(&leader, keys, request, CHANGE_TIME).await;
            return;
        }
        Timer::after(Duration::from_secs(1)).await;
    }
}

fn change_of(who: &Address, add: bool) -> UtilityRequest {
    let target = MemberTarget::Address(who.clone());
    if add {
        UtilityRequest::Add(target)
    } else {
        UtilityRequest::Remove(target)
    }
}

async fn find_leader(members: &[Address], keys: &[Arc<Key>]) -> Option<Address> {
    for member in members {
        let status = utility_client::ask_status(member, keys, STATUS_TIME).await;
        if status.is_ok_and(|status| status.state == NodeState::Leader) {
            return Some(member.clone());
        }
    }
    None
}

/// Refreshes the lease if due, or else writes the next value. Returns `true` if acknowledged.
async fn write(history: &History, link: &Rc<Link>) -> bool {
    let now = simulated::passed();
    let tried = history.tried_refresh.get();
    let due = tried.is_none_or(|tried| now >= tried + LEASE_REFRESH);
    if history.refreshing.get() && due {
        history.tried_refresh.set(Some(now));
        let written = link.write(LEASE, history.next_value(), LEASE_TTL).await;
        if let Some(id) = written {
            history.refreshed.set(Some((now, id.index.get())));
        }
        return written.is_some();
    }
    let value = history.next_value();
    let key = format!("/service/demo/k{}", value % KEYS);
    history.begins(&key, value);
    let written = link.write(&key, value, FOR_EVER).await;
    if written.is_some() {
        history.acknowledges(&key, value);
    }
    written.is_some()
}

/// A read-only client like Patroni's tools. It replicates the leader's log as a PySyncObj node
/// does, and keeps it across connections (spec 3.3).
pub struct Reader {
    history: Rc<History>,
    registry: Rc<Registry>,
    incidents: Rc<Incidents>,
    /// The term of each entry that it holds.
    log: RefCell<BTreeMap<i64, i64>>,
}

impl Reader {
    pub fn new(history: Rc<History>, registry: Rc<Registry>, incidents: Rc<Incidents>) -> Self {
        Self {
            history,
            registry,
            incidents,
            log: RefCell::default(),
        }
    }

    /// Handles an append and returns the reply.
    fn take(&self, leader: (IpAddr, Term), prev: EntryId, entries: &[Entry]) -> NextNodeIdx {
        let prev = number(prev);
        let mut log = self.log.borrow_mut();
        let end = log.last_key_value().map(|(index, _)| *index);
        let begun = log
            .first_key_value()
            .is_some_and(|(first, _)| *first <= prev.0);
        if let Some(end) = end.filter(|end| begun && *end < prev.0) {
            return refused(end + 1);
        }
        if begun && log.get(&prev.0) != Some(&prev.1) {
            self.cut(&mut log, leader, prev.0);
            return refused(prev.0);
        }
        let entries: Vec<_> = entries.iter().map(|entry| number(entry.id)).collect();
        self.cut(&mut log, leader, prev.0 + 1);
        log.insert(prev.0, prev.1);
        log.extend(entries);
        let end = log.last_key_value().map_or(prev.0, |(index, _)| *index);
        NextNodeIdx {
            next: end + 1,
            reset: false,
            success: true,
        }
    }

    /// Truncates the log at `from`. A witness must not cause the truncation of an entry that it
    /// stores, even if it resends it (S3). Entries of later terms are exempt, because a real node
    /// with such an entry would ignore this leader.
    fn cut(&self, log: &mut BTreeMap<i64, i64>, (leader, leads): (IpAddr, Term), from: i64) {
        let cut = log.split_off(&from);
        if !self.registry.is_witness(leader) {
            return;
        }
        let held = |(index, term): &(&i64, &i64)| {
            **term <= leads.get().cast_signed()
                && self.registry.held(leader, **index) == Held::Term(**term)
        };
        if let Some((index, term)) = cut.iter().find(held) {
            // After a term reset, this may be a different entry with the same index and term.
            self.incidents.blame(format!(
                "S3: the witness {leader} cut entry {index} of term {term} from a reader, which \
                 it holds"
            ));
        }
    }
}

/// Index and term as numbers.
fn number(id: EntryId) -> (i64, i64) {
    (id.index.get().cast_signed(), id.term.get().cast_signed())
}

const fn refused(next: i64) -> NextNodeIdx {
    NextNodeIdx {
        next,
        reset: true,
        success: false,
    }
}

/// A read-only client's connection.
struct Link {
    connection: Rc<Connection>,
    reader: Rc<Reader>,
    leader: IpAddr,
    over: Cell<bool>,
    /// The term and the commit index that the leader has reported.
    shown: Cell<(u64, u64)>,
    outcome: Cell<Option<(i64, ApplyOutcome)>>,
    request: Cell<i64>,
    news: Event,
}

impl Link {
    fn new(connection: Rc<Connection>, reader: Rc<Reader>, leader: &Address) -> Rc<Self> {
        let link = Rc::new(Self {
            connection,
            reader,
            leader: leader.host().parse().unwrap(),
            over: Cell::new(false),
            shown: Cell::new((0, 0)),
            outcome: Cell::new(None),
            request: Cell::new(0),
            news: Event::new(),
        });
        let served = link.clone();
        reactor::spawn(async move {
            let handle = |value| {
                served.on_value(&value);
                std::future::ready(())
            };
            let progressed = || {
                served.news.notify(usize::MAX);
            };
            served.connection.serve_with(&progressed, handle).await;
            served.over.set(true);
            served.news.notify(usize::MAX);
        })
        .detach();
        link
    }

    fn on_value(&self, value: &Value) {
        match Message::decode(value).unwrap() {
            Message::AppendEntries(append) => self.on_append(&append),
            Message::ApplyCommandResponse {
                request_id,
                outcome,
            } => self.outcome.set(Some((request_id, outcome))),
            _ => {}
        }
        self.news.notify(usize::MAX);
    }

    fn on_append(&self, append: &Append) {
        self.shown.set((append.term.get(), append.commit.get()));
        match &append.body {
            AppendBody::Entries {
                prev: Some(prev),
                entries,
            } => {
                let answer = self.reader.take((self.leader, append.term), *prev, entries);
                self.connection.send(&Message::NextNodeIdx(answer));
            }
            // The missing entries were compacted, so the client restarts with an empty log.
            AppendBody::Snapshot(Some(_)) => {
                self.reader.log.borrow_mut().clear();
                self.connection.close();
            }
            _ => {}
        }
    }

    /// Waits until the connection is usable, which with a password requires the key exchange.
    async fn is_up(&self) {
        self.when(|| self.connection.is_up()).await;
    }

    /// Resolves at the first append.
    async fn is_shown_something(&self) {
        self.when(|| self.shown.get() != (0, 0)).await;
    }

    /// Resolves when the condition holds, or when it is clear that it will not.
    async fn when(&self, holds: impl Fn() -> bool) {
        let holds = async {
            loop {
                let news = self.news.listen();
                if holds() || self.over.get() {
                    return;
                }
                news.await;
            }
        };
        let late = async {
            Timer::after(STATUS_TIME).await;
        };
        smol::future::or(holds, late).await;
    }

    /// Writes a value. Returns its committed entry, or `None` if the outcome is unknown.
    async fn write(&self, key: &str, value: u64, ttl: Duration) -> Option<EntryId> {
        let written = async {
            let request = self.request.get() + 1;
            self.request.set(request);
            self.connection.send(&Message::ApplyCommand {
                command: set(key, value, ttl),
                request_id: Some(request),
            });
            let mut appended = None;
            loop {
                let news = self.news.listen();
                match self.outcome.take() {
                    Some((id, ApplyOutcome::Appended(at))) if id == request => appended = Some(at),
                    Some((id, _)) if id == request => return None,
                    _ => {}
                }
                let (term, commit) = self.shown.get();
                // The leader keeps its own entry until a leader of a higher term overwrites it.
                let id: Option<EntryId> = appended;
                let committed = |id: &EntryId| term == id.term.get() && commit >= id.index.get();
                if let Some(id) = id.filter(committed) {
                    return Some(id);
                }
                if self.over.get() {
                    return None;
                }
                news.await;
            }
        };
        let late = async {
            Timer::after(WRITE_TIME).await;
            None
        };
        smol::future::or(written, late).await
    }
}

/// Returns Patroni's command to set a key to a number, without clock skew.
pub fn set(key: &str, value: u64, ttl: Duration) -> Arc<[u8]> {
    let now = 1_767_225_600.0 + simulated::passed().as_secs_f64();
    set_at(key, &value.to_string(), ttl, now)
}

/// Returns Patroni's command to set a key. `now` is its clock, in seconds since the epoch.
pub fn set_at(key: &str, value: &str, ttl: Duration, now: f64) -> Arc<[u8]> {
    match Value::str(key) {
        Value::Str(key) => command::set(&key, &stored_at(value, ttl, now), &[]),
        _ => unreachable!(),
    }
}

/// Returns the value that [`set_at`] stores.
pub fn stored_at(value: &str, ttl: Duration, now: f64) -> Value {
    Value::dict([
        ("value", Value::str(value)),
        ("created", Value::Float(now)),
        ("updated", Value::Float(now)),
        ("expire", Value::Float(now + ttl.as_secs_f64())),
    ])
}
