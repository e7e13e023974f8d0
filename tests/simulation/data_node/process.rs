//! The process of a PySyncObj node: Patroni's startup, PySyncObj's loop, the sockets, and the local
//! writer.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use event_listener::Event;
use pg_witness::reactor::{self, TcpListener, TcpStream, Timer, draw, rng, simulated, wall_clock};
use pg_witness::transport::utility_client;
use pysyncobj::Value;
use pysyncobj::address::Address;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::Life;
use super::codec::{Reader, write_frame};
use super::observer::{Cause, Sender};
use crate::pysyncobj::{Effect, Files, Moment, Node as Model, Socket, content};
use crate::{client, journal, patroni};

/// `autoTickPeriod`: how long a poll waits for something to arrive.
const POLL: Duration = Duration::from_millis(50);

/// Patroni's `retry_timeout`, which limits the queries to all partners at startup (spec 8.3).
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

/// The Linux timeout for an unanswered connection attempt (spec 1.2).
const DIAL_TIME: Duration = Duration::from_secs(127);

/// The idle time before a TCP keepalive on an outgoing connection (`tcp_keepalive`, spec 1.2).
/// 0.3.11 has none: a peer that vanishes during the handshake stays lost until either side
/// restarts, and a run would never settle.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(16);

/// Bytes that are read at once.
const READ_BYTES: usize = 16 << 10;

/// The monotonic clock of a host when its world begins, in seconds.
const BOOTED_S: f64 = 1_000.0;

/// Keys that are written in turn.
const KEYS: u64 = 5;

/// An event that the loop has yet to handle.
enum Happened {
    Accepted(TcpStream, IpAddr),
    Dialled(Socket, Option<TcpStream>),
    /// A message, and whether the process that sent it still holds the connection.
    Received(Socket, Value, bool),
    Ended(Socket),
}

/// A connection, or a dial that is under way.
struct Wire {
    peer: IpAddr,
    out: Rc<RefCell<Vec<u8>>>,
    wake: Rc<Event>,
    /// Reads and writes, and ends the connection when it is dropped.
    task: Option<smol::Task<()>>,
}

struct Process {
    life: Rc<Life>,
    inbox: RefCell<Vec<Happened>>,
    news: Event,
    wires: RefCell<BTreeMap<Socket, Wire>>,
    proposals: RefCell<BTreeMap<u64, bool>>,
    proposed: Event,
    tickets: Cell<u64>,
}

/// Runs until it is killed.
pub(super) async fn run(life: Rc<Life>) {
    let mut config = life.config.clone();
    config.version = life.version.get();
    config.members = ask_partners(&life).await;
    config.encrypted = !life.registry.keys().is_empty();
    let files: Files = life.files.borrow().clone();
    let started = Model::start(config, files, now(), &mut || draw());
    let model = match started {
        Ok(model) => model,
        Err(error) => {
            journal::write(&format!("PYSYNCOBJ {}: does not start: {error}", life.name));
            return;
        }
    };
    let address: std::net::SocketAddr = life.config.address.as_str().parse().unwrap();
    let listener = TcpListener::bind(address).unwrap();
    life.observer.borrow_mut().begins(&life, &model);
    life.model.replace(Some(model));
    journal::write(&format!("PYSYNCOBJ {}: started", life.name));
    let process = Rc::new(Process {
        life,
        inbox: RefCell::default(),
        news: Event::new(),
        wires: RefCell::default(),
        proposals: RefCell::default(),
        proposed: Event::new(),
        tickets: Cell::new(0),
    });
    let accepting = process.clone();
    reactor::spawn(async move {
        while let Ok((stream, from)) = listener.accept().await {
            accepting.happens(Happened::Accepted(stream, from.ip()));
        }
    })
    .detach();

    let (writer, patronis) = (process.clone(), process.life.registry.patronis.clone());
    reactor::spawn(async move {
        let (write, ha) = (
            async |command, limit| writer.write(command, limit).await,
            &writer.life.registry.ha,
        );
        if ha.is_on.get() {
            let read = |key: &str| {
                super::store_of(writer.life.model.borrow().as_ref()?.data()).remove(key)
            };
            let patroni = crate::ha::run((ha, &patronis), address.ip(), write, read);
            smol::future::or(patroni, write_for_ever(writer.clone())).await;
        } else if patronis.are_there() {
            patroni::run(&patronis, address.ip(), write).await;
        }
        write_for_ever(writer).await;
    })
    .detach();
    process.poll_for_ever().await;
}

/// Returns the members from the first partner that replies, or else from the configuration.
async fn ask_partners(life: &Life) -> Vec<Address> {
    let mut partners = life.partners.borrow().clone();
    partners.shuffle(&mut rng());
    let limit = RETRY_TIMEOUT / u32::try_from(partners.len().max(1)).unwrap();
    for partner in &partners {
        if let Ok(members) = utility_client::ask_members(partner, life.registry.keys(), limit).await
        {
            let members = members.0.into_iter().map(|member| member.address);
            return members
                .filter(|address| *address != life.config.address)
                .collect();
        }
    }
    life.partners.borrow().clone()
}

fn now() -> Moment {
    let wall = wall_clock().duration_since(SystemTime::UNIX_EPOCH);
    Moment {
        monotonic_s: BOOTED_S + simulated::passed().as_secs_f64(),
        wall_s: wall.unwrap_or_default().as_secs_f64(),
    }
}

impl Process {
    fn happens(&self, what: Happened) {
        self.inbox.borrow_mut().push(what);
        self.news.notify(1);
    }

    async fn poll_for_ever(self: &Rc<Self>) {
        loop {
            let news = self.news.listen();
            for what in self.inbox.take() {
                self.handle(what);
            }
            self.on(&Cause::Itself, |model| model.tick(now(), &mut || draw()));
            let late = async {
                Timer::after(POLL).await;
            };
            smol::future::or(news, late).await;
        }
    }

    fn handle(self: &Rc<Self>, what: Happened) {
        match what {
            Happened::Accepted(stream, peer) => {
                let mut model = self.life.model.borrow_mut();
                let Some(model) = model.as_mut().filter(|model| !model.is_dead()) else {
                    // The process no longer accepts, but the kernel still completes connections.
                    let unread = async move {
                        while stream.read(&mut [0; 512]).await.is_ok_and(|read| read > 0) {}
                    };
                    return reactor::spawn(unread).detach();
                };
                let socket = model.accept(now());
                self.hold(socket, peer);
                self.connect(socket, stream, false);
            }
            Happened::Dialled(socket, Some(stream)) => {
                self.connect(socket, stream, true);
                self.on(&Cause::Itself, |model| model.established(socket, now()));
            }
            Happened::Dialled(socket, None) | Happened::Ended(socket) => {
                self.wires.borrow_mut().remove(&socket);
                self.on(&Cause::Itself, |model| model.closed(socket, now()));
            }
            Happened::Received(socket, message, lives) => {
                let peer = self.wires.borrow().get(&socket).map(|wire| wire.peer);
                let Some(peer) = peer else { return };
                let sender = Sender {
                    socket,
                    host: peer,
                    lives,
                };
                let cause = Cause::Message(sender, content(&message));
                self.on(&cause, |model| {
                    model.received(socket, &message, now(), &mut || draw())
                });
            }
        }
    }

    /// Returns the timestamp for Fernet tokens, in seconds.
    fn stamp_s(&self) -> u64 {
        let now = now();
        let seconds = match self.life.version.get().checks_token_time() {
            true => now.monotonic_s,
            false => now.wall_s,
        };
        Duration::from_secs_f64(seconds).as_secs()
    }

    /// Passes an event to the node and executes the effects.
    fn on(self: &Rc<Self>, cause: &Cause<'_>, event: impl FnOnce(&mut Model) -> Vec<Effect>) {
        let effects = {
            let mut model = self.life.model.borrow_mut();
            let Some(model) = model.as_mut() else { return };
            event(model)
        };
        {
            let model = self.life.model.borrow();
            let Some(model) = model.as_ref() else { return };
            let mut observer = self.life.observer.borrow_mut();
            observer.look(&self.life, model, cause, &effects);
        }
        for effect in effects {
            self.carry_out(effect);
        }
    }

    fn carry_out(self: &Rc<Self>, effect: Effect) {
        match effect {
            Effect::Dial { socket, to } => self.dial(socket, to),
            Effect::Send { socket, message } => {
                let wires = self.wires.borrow();
                let Some(wire) = wires.get(&socket) else {
                    return;
                };
                let key = self.life.registry.keys().first();
                let stamp_s = self.stamp_s();
                write_frame(&message, key, stamp_s, &mut wire.out.borrow_mut());
                wire.wake.notify(1);
            }
            Effect::Close { socket } => {
                self.wires.borrow_mut().remove(&socket);
            }
            Effect::Done { ticket, outcome } => {
                let waits = self.proposals.borrow_mut().remove(&ticket).is_some();
                if waits && outcome.is_ok() {
                    self.proposals.borrow_mut().insert(ticket, true);
                }
                self.proposed.notify(usize::MAX);
            }
            Effect::Raised(_) => {}
        }
    }

    /// Proposes a command. Returns `true` if the node acknowledges it in time.
    async fn write(self: &Rc<Self>, command: Arc<[u8]>, limit: Duration) -> bool {
        let ticket = self.tickets.get() + 1;
        self.tickets.set(ticket);
        self.proposals.borrow_mut().insert(ticket, false);
        self.on(&Cause::Itself, |model| {
            model.propose(command, Some(ticket), now())
        });
        let decided = async {
            loop {
                let news = self.proposed.listen();
                match self.proposals.borrow().get(&ticket) {
                    Some(false) => {}
                    Some(true) => return true,
                    None => return false,
                }
                news.await;
            }
        };
        let acknowledged = reactor::within(limit, decided).await == Some(true);
        self.proposals.borrow_mut().remove(&ticket);
        acknowledged
    }

    fn hold(&self, socket: Socket, peer: IpAddr) {
        let wire = Wire {
            peer,
            out: Rc::default(),
            wake: Rc::default(),
            task: None,
        };
        self.wires.borrow_mut().insert(socket, wire);
    }

    fn dial(self: &Rc<Self>, socket: Socket, to: Address) {
        let target: std::net::SocketAddr = to.as_str().parse().unwrap();
        self.hold(socket, target.ip());
        let process = self.clone();
        let task = reactor::spawn(async move {
            let connect = async { TcpStream::connect(target).await.ok() };
            let late = async {
                Timer::after(DIAL_TIME).await;
                None
            };
            let stream = smol::future::or(connect, late).await;
            process.happens(Happened::Dialled(socket, stream));
        });
        if let Some(wire) = self.wires.borrow_mut().get_mut(&socket) {
            wire.task = Some(task);
        }
    }

    /// Starts serving an established connection.
    fn connect(self: &Rc<Self>, socket: Socket, stream: TcpStream, dialled: bool) {
        let mut wires = self.wires.borrow_mut();
        let Some(wire) = wires.get_mut(&socket) else {
            return;
        };
        let (out, wake) = (wire.out.clone(), wire.wake.clone());
        let process = self.clone();
        wire.task = Some(reactor::spawn(async move {
            let served =
                smol::future::or(process.read(socket, &stream), write(&stream, &out, &wake));
            let forgotten = async {
                while !dialled || stream.is_held_by_peer() {
                    Timer::after(KEEPALIVE_IDLE).await;
                }
            };
            smol::future::or(served, forgotten).await;
            process.happens(Happened::Ended(socket));
        }));
    }

    /// Reads frames until the stream ends or a frame is invalid.
    async fn read(&self, socket: Socket, stream: &TcpStream) {
        let mut bytes = vec![0; READ_BYTES];
        let checks_time = self.life.version.get().checks_token_time();
        let mut reader = Reader::new(self.life.registry.keys().first().cloned(), checks_time);
        loop {
            match stream.read(&mut bytes).await {
                Ok(0) | Err(_) => return,
                Ok(count) => reader.feed(&bytes[..count]),
            }
            loop {
                match reader.next() {
                    Ok(Some(value)) => {
                        let lives = stream.is_held_by_peer();
                        self.happens(Happened::Received(socket, value, lives));
                    }
                    Ok(None) => break,
                    Err(_) => return,
                }
            }
        }
    }
}

async fn write(stream: &TcpStream, out: &RefCell<Vec<u8>>, wake: &Event) {
    loop {
        let more = wake.listen();
        let batch = out.take();
        if batch.is_empty() {
            more.await;
        } else if stream.write_all(&batch).await.is_err() {
            return;
        }
    }
}

/// Simulates the local Patroni, which writes sequentially once the local log is applied. A write is
/// acknowledged when `_set` returns.
async fn write_for_ever(process: Rc<Process>) {
    let life = process.life.clone();
    loop {
        let pause = rng().random_range(500..4_000);
        Timer::after(Duration::from_millis(pause)).await;
        let ready = {
            let model = life.model.borrow();
            let ready = model.as_ref().is_some_and(Model::has_applied_local_log);
            ready && life.history.writing.get()
        };
        if !ready {
            continue;
        }
        let value = life.history.next_value();
        let key = format!("/service/demo/{}{}", life.name, value % KEYS);
        life.history.begins(&key, value);
        let command = client::set(&key, value, client::FOR_EVER);
        if process.write(command, RETRY_TIMEOUT).await {
            life.history.acknowledges(&key, value);
        }
    }
}
