//! A minimal follower: one `epoll_wait`, one `recv` and one `send` of constant bytes per heartbeat,
//! on one thread, as in `src/reactor/epoll/mod.rs`. It measures the kernel's share of the cost,
//! which is the lower bound for any witness. `tests/bench/run` and `tests/bench/many.rs` use it.
//!
//! With `--lead` it is a minimal leader: one wait, and for each partner one `send` of a constant
//! heartbeat and one `recv` of the previous reply.
//!
//! Usage: `floor [--lead] ADDRESS PARTNER...`, with the password in `RAFT_PASSWORD`. It dials, so
//! its address must be the highest. The cluster must be idle.

// A benchmark fails by panicking.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing
)]
#![allow(dead_code)] // Each benchmark uses its part.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use pysyncobj::address::Address;
use pysyncobj::ids::{EntryId, Term};
use pysyncobj::message::{Append, AppendBody, Hello, Message, NextNodeIdx};
use pysyncobj::{Codec, Key, Session};
use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};

/// The number of identical replies after which the reply is treated as constant.
const ALIKE: u32 = 20;

/// The interval between keepalives to a follower, which sends no heartbeats and closes a connection
/// after 3.5 s of silence.
const KEEPALIVE: Duration = Duration::from_secs(1);

/// From one heartbeat of a leader to the next.
const PERIOD: Duration = Duration::from_millis(100);

/// How long to wait for a heartbeat.
const SILENCE_MAX: Timespec = Timespec {
    tv_sec: 1,
    tv_nsec: 0,
};

fn main() {
    let mut arguments = std::env::args().skip(1).peekable();
    let leads = arguments.next_if_eq("--lead").is_some();
    let mut addresses = arguments.map(|text| text.parse().unwrap());
    let me: Address = addresses.next().expect("floor [--lead] ADDRESS PARTNER...");
    let password = std::env::var("RAFT_PASSWORD").ok();
    let key = password.map(|password| Arc::new(Key::derive(password.as_bytes())));
    let mut codec = Codec::default();
    let links = addresses
        .map(|partner| Link::dial(me.clone(), &partner, key.clone(), &mut codec))
        .collect();
    if leads {
        lead(links, codec);
    } else {
        answer_all(links, codec);
    }
}

/// Answers two partners at each of these addresses, without a password. They dial. `together`: how
/// many heartbeats are read at once and get one answer (S21).
pub fn accept(addresses: impl Iterator<Item = Address>, together: usize) -> ! {
    let listeners: Vec<_> = addresses
        .map(|me| TcpListener::bind(me.as_str()).unwrap())
        .collect();
    let partners = listeners
        .iter()
        .flat_map(|listener| [listener.accept(), listener.accept()]);
    let links = partners.map(|partner| {
        let session = Session::accept(&[], rand::random(), rand::random);
        Link::new(partner.unwrap().0, session, together)
    });
    answer_all(links.collect(), Codec::default())
}

fn answer_all(mut links: Vec<Link>, mut codec: Codec) -> ! {
    let epoll = epoll::create(epoll::CreateFlags::CLOEXEC).unwrap();
    for (link, number) in links.iter().zip(0..) {
        let data = epoll::EventData::new_u64(number);
        let flags = epoll::EventFlags::IN | epoll::EventFlags::ET;
        epoll::add(&epoll, &link.stream, data, flags).unwrap();
    }
    let mut events = Vec::with_capacity(links.len());
    let mut buffer = vec![0; 65536];
    let mut kept_alive = Instant::now();
    loop {
        events.clear();
        epoll::wait(&epoll, spare_capacity(&mut events), Some(&SILENCE_MAX)).unwrap();
        for event in &events {
            let link = &mut links[usize::try_from(event.data.u64()).unwrap()];
            let count = link.stream.read(&mut buffer).unwrap();
            assert!(count > 0, "a partner hung up");
            link.was_heard = true;
            link.answer(&mut codec, &buffer[..count]);
        }
        if kept_alive.elapsed() >= KEEPALIVE {
            kept_alive = Instant::now();
            for link in &mut links {
                if !std::mem::take(&mut link.was_heard) {
                    link.answer(&mut codec, &[]);
                }
            }
        }
    }
}

/// Takes over from the current leader and sends heartbeats.
fn lead(mut links: Vec<Link>, mut codec: Codec) -> ! {
    let mut buffer = vec![0; 65536];
    for link in &links {
        link.stream.set_nonblocking(true).unwrap();
    }
    // Follow first, to learn the last log entry that a heartbeat must name.
    for _ in 0..ALIKE {
        std::thread::sleep(PERIOD);
        for link in &mut links {
            if let Ok(count) = link.stream.read(&mut buffer) {
                link.answer(&mut codec, &buffer[..count]);
            }
        }
    }
    let heard = links.iter().find_map(|link| link.heard);
    let (term, last) = heard.expect("no partner leads");
    let heartbeat = Append {
        term: term.next(),
        commit: last.index,
        body: AppendBody::Entries {
            prev: Some(last),
            entries: Vec::new(),
        },
    };
    for link in &mut links {
        link.reply.clear();
        link.session
            .send(&mut codec, &heartbeat, 0, &mut link.reply)
            .unwrap();
    }
    loop {
        for link in &mut links {
            let answer = link.stream.read(&mut buffer);
            assert!(!matches!(answer, Ok(0)), "a partner hung up");
            link.stream.write_all(&link.reply).unwrap();
        }
        std::thread::sleep(PERIOD);
    }
}

/// A connection to a partner.
struct Link {
    stream: TcpStream,
    session: Session,
    /// How many heartbeats are read at once.
    together: usize,
    /// The term of the partner's last heartbeat, and the last entry of its log.
    heard: Option<(Term, EntryId)>,
    alike: u32,
    /// The constant message to send.
    reply: Vec<u8>,
    /// Whether data has arrived since the last keepalive.
    was_heard: bool,
}

impl Link {
    fn dial(me: Address, partner: &Address, key: Option<Arc<Key>>, codec: &mut Codec) -> Self {
        let mut stream = TcpStream::connect((partner.host(), partner.port())).unwrap();
        let mut session = Session::dial(Hello::Member(me), key, rand::random(), rand::random);
        let mut hello = Vec::new();
        session.start(codec, 0, &mut hello).unwrap();
        stream.write_all(&hello).unwrap();
        Self::new(stream, session, 1)
    }

    fn new(stream: TcpStream, session: Session, together: usize) -> Self {
        stream.set_nodelay(true).unwrap();
        Self {
            stream,
            session,
            together,
            heard: None,
            alike: 0,
            reply: Vec::new(),
            was_heard: false,
        }
    }

    /// Replies to the received data. Without data, the reply serves as a keepalive.
    fn answer(&mut self, codec: &mut Codec, received: &[u8]) {
        if self.alike < ALIKE {
            let before = self.heard;
            self.read(codec, received);
            self.alike = match before == self.heard {
                true => self.alike + 1,
                false => 0,
            };
            if self.alike == ALIKE && self.together > 1 {
                self.wait_for_more(received);
            }
        }
        self.stream.write_all(&self.reply).unwrap();
    }

    /// Defers reading until a full batch of such heartbeats has arrived.
    fn wait_for_more(&self, heartbeat: &[u8]) {
        // A partner that does not lead has sent none.
        if let Some(length) = heartbeat.first_chunk::<4>() {
            let body = usize::try_from(i32::from_le_bytes(*length)).unwrap();
            tcp_options::set_low_water(&self.stream, self.together * (length.len() + body));
        }
    }

    /// Decodes messages and prepares the reply.
    fn read(&mut self, codec: &mut Codec, received: &[u8]) {
        self.session.feed(received);
        self.reply.clear();
        while let Some(value) = self.session.next(codec, 0, &mut self.reply).unwrap() {
            if let Ok(Message::AppendEntries(append)) = Message::decode(&value)
                && let AppendBody::Entries { prev, entries } = append.body
            {
                let last = entries.last().map(|entry| entry.id).or(prev).unwrap();
                self.heard = Some((append.term, last));
            }
        }
        if self.session.is_up() {
            let next = self.heard.map_or(1, |(_, last)| last.index.get() + 1);
            let answer = Message::NextNodeIdx(NextNodeIdx {
                next: next.cast_signed(),
                reset: false,
                success: true,
            });
            self.session
                .send(codec, &answer, 0, &mut self.reply)
                .unwrap();
        }
    }
}
