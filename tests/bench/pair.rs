//! The two other nodes of a witness's cluster, for benchmarks: one leads, the other answers
//! `status` and `members`.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use event_listener::Event;
use pg_witness::reactor::{self, TcpListener, Timer};
use pg_witness::transport::connection::Connection;
use pg_witness::transport::resolve;
use pysyncobj::address::Address;
use pysyncobj::ids::{Entry, EntryId, LogIndex, Term};
use pysyncobj::message::{Append, AppendBody, Hello, Message};
use pysyncobj::utility::{MemberStatus, MembersReply, NodeState, StatusReply, UtilityRequest};
use pysyncobj::{Key, Session, Value, command};

/// How long the witness may take for anything.
const PATIENCE: Duration = Duration::from_secs(60);

/// The members of a cluster and its password's key.
#[derive(Clone)]
pub struct Group {
    pub witness: Address,
    /// The first leads.
    pub nodes: [Address; 2],
    pub key: Option<Arc<Key>>,
}

/// The state that both nodes share.
struct Held {
    term: Cell<u64>,
    /// The log, including the initial entry.
    log: RefCell<Vec<Entry>>,
}

impl Held {
    /// All but the last entry.
    fn commit(&self) -> u64 {
        self.log.borrow().len().max(2) as u64 - 1
    }
}

/// The leader and its connection to the witness.
pub struct Pair {
    group: Group,
    link: Rc<Connection>,
    /// The other node's connection.
    other: Rc<Connection>,
    held: Rc<Held>,
    /// How many entries the next append leaves out.
    sent: Cell<usize>,
    /// The position up to which the witness has acknowledged.
    promised: Cell<i64>,
    success: Cell<bool>,
    replies: Cell<u64>,
    arrived: Event,
    /// Whether the witness has closed the connection.
    over: Cell<bool>,
}

fn index(i: u64) -> LogIndex {
    LogIndex::new(i).unwrap()
}

fn term(t: u64) -> Term {
    Term::new(t).unwrap()
}

impl Pair {
    /// Listens, and dials the witness until it answers.
    pub async fn start(group: Group) -> Rc<Self> {
        let first = Entry {
            id: EntryId {
                index: index(1),
                term: Term::ZERO,
            },
            command: command::noop(),
        };
        let held = Rc::new(Held {
            term: Cell::new(1),
            log: RefCell::new(vec![first]),
        });
        for me in &group.nodes {
            let listener = TcpListener::bind(me.as_str().parse().unwrap()).unwrap();
            reactor::spawn(answer(group.clone(), held.clone(), me.clone(), listener)).detach();
        }
        let pair = Rc::new(Self {
            link: dial(&group, &group.nodes[0]).await,
            other: dial(&group, &group.nodes[1]).await,
            held,
            sent: Cell::new(1),
            promised: Cell::new(0),
            success: Cell::new(false),
            replies: Cell::new(0),
            arrived: Event::new(),
            over: Cell::new(false),
            group,
        });
        let other = pair.other.clone();
        reactor::spawn(async move { other.serve(|_| std::future::ready(())).await }).detach();
        reactor::spawn(pair.clone().read()).detach();
        pair
    }

    async fn read(self: Rc<Self>) {
        let serve = self.link.serve(|value| {
            if let Ok(Message::NextNodeIdx(reply)) = Message::decode(&value) {
                self.replies.set(self.replies.get() + 1);
                self.success.set(reply.success);
                if reply.success {
                    self.promised.set(reply.next - 1);
                } else if reply.reset {
                    // The witness lacks earlier entries.
                    let sent = usize::try_from(reply.next - 1).unwrap();
                    self.sent.set(sent.clamp(1, self.held.log.borrow().len()));
                }
            }
            self.arrived.notify(usize::MAX);
            std::future::ready(())
        });
        serve.await;
        self.over.set(true);
    }

    /// Sends heartbeats at PySyncObj's rate until the witness disconnects.
    pub async fn beat(self: Rc<Self>) {
        while !self.over.get() {
            self.append();
            Timer::after(Duration::from_millis(100)).await;
        }
    }

    /// Disconnects the other node. Commits then need the witness, which stops deferring reads
    /// (S21).
    pub fn lose_other(&self) {
        self.other.close();
    }

    /// One heartbeat and its answer.
    pub async fn heartbeat(&self) {
        let before = self.replies.get();
        self.append();
        self.wait("an answer", || self.replies.get() > before).await;
    }

    /// How many appends the witness has answered.
    pub fn answers(&self) -> u64 {
        self.replies.get()
    }

    /// Sends what the witness has not got, and commits all before the last entry.
    fn append(&self) {
        let log = self.held.log.borrow();
        let (before, entries) = log.split_at(self.sent.replace(log.len()));
        self.link.send(&Message::AppendEntries(Append {
            term: term(self.held.term.get()),
            commit: index(self.held.commit()),
            body: AppendBody::Entries {
                prev: before.last().map(|entry| entry.id),
                entries: entries.to_vec(),
            },
        }));
    }

    /// Adds an entry, and sends it.
    fn propose(&self) -> LogIndex {
        let index = self.last().index.next();
        let id = EntryId {
            index,
            term: term(self.held.term.get()),
        };
        self.held.log.borrow_mut().push(Entry {
            id,
            command: command::noop(),
        });
        self.append();
        index
    }

    fn last(&self) -> EntryId {
        self.held.log.borrow().last().unwrap().id
    }

    async fn wait(&self, what: &str, done: impl Fn() -> bool) {
        let wait = async {
            loop {
                let arrived = self.arrived.listen();
                if done() {
                    return;
                }
                arrived.await;
            }
        };
        smol::future::or(wait, async {
            Timer::after(PATIENCE).await;
            panic!("{}: never {what}", self.group.witness);
        })
        .await;
    }

    /// Waits until the witness is a voter, which requires heartbeats and a commit without it.
    pub async fn voter(&self) {
        let begun = Instant::now();
        while !self.success.get() {
            assert!(
                begun.elapsed() < PATIENCE,
                "{}: no vote",
                self.group.witness
            );
            self.propose();
            let success = async {
                while !self.success.get() {
                    self.arrived.listen().await;
                }
            };
            smol::future::or(success, async {
                Timer::after(Duration::from_secs(1)).await;
            })
            .await;
        }
    }

    /// How long a write takes until the witness has acknowledged it.
    pub async fn write(&self) -> Duration {
        let begun = Instant::now();
        let wanted = self.propose().get().cast_signed();
        self.wait("an acknowledgement", || self.promised.get() >= wanted)
            .await;
        begun.elapsed()
    }
}

async fn dial(group: &Group, me: &Address) -> Rc<Connection> {
    let stream = loop {
        match resolve::connect(&group.witness).await {
            Ok(stream) => break stream,
            Err(_) => Timer::after(Duration::from_millis(20)).await,
        };
    };
    let hello = Hello::Member(me.clone());
    Connection::new(
        stream,
        Session::dial(hello, group.key.clone(), rand::random(), rand::random),
    )
}

/// Replies to the witness's `status` and `members` requests.
async fn answer(group: Group, held: Rc<Held>, me: Address, listener: TcpListener) {
    while let Ok((stream, _)) = listener.accept().await {
        let keys: Vec<_> = group.key.iter().cloned().collect();
        let connection =
            Connection::new(stream, Session::accept(&keys, rand::random(), rand::random));
        let (group, held, me) = (group.clone(), held.clone(), me.clone());
        reactor::spawn(async move {
            let serve = connection.serve(|value: Value| {
                match Hello::decode(&value) {
                    Ok(Hello::Utility(UtilityRequest::Status)) => {
                        connection.send(&status(&group, &held, &me));
                    }
                    Ok(Hello::Utility(UtilityRequest::Members)) => {
                        connection.send(&members(&group, &me));
                    }
                    _ => {}
                }
                std::future::ready(())
            });
            serve.await;
        })
        .detach();
    }
}

/// All three are members, the one that is asked last.
fn members(group: &Group, me: &Address) -> MembersReply {
    let others = group.nodes.iter().filter(|node| *node != me);
    let all = others.chain([&group.witness, me]);
    let all = all.map(|address| MemberStatus {
        address: address.clone(),
        leader: *address == group.nodes[0],
        connected: true,
    });
    MembersReply(all.collect())
}

fn status(group: &Group, held: &Held, me: &Address) -> StatusReply {
    let leader = &group.nodes[0];
    StatusReply {
        version: "0.3.14".into(),
        this: Some(me.clone()),
        state: match me == leader {
            true => NodeState::Leader,
            false => NodeState::Follower,
        },
        leader: Some(leader.clone()),
        has_quorum: true,
        has_vote: true,
        leader_is_silent: false,
        disk_fault: None,
        missing_passwords: Default::default(),
        etcd3: None,
        partners: Vec::new(),
        readonly: Vec::new(),
        log_len: held.log.borrow().len() as u64,
        last_applied: held.commit(),
        commit_idx: held.commit(),
        raft_term: term(held.term.get()),
        leader_commit_idx: Some(held.commit()),
        uptime_s: 1,
        self_code_version: 0,
        enabled_code_version: 0,
    }
}
