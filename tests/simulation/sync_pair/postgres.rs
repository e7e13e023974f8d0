//! PostgreSQL with synchronous replication over the simulated network, and clients that keep committing.

use std::fmt;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use pg_witness::reactor::{self, TcpListener, TcpStream, Timer, within};
use smol::future::or;

use super::{OnDrop, SyncPair, sessions};
use crate::ha::{ASKS_FOR_PASSWORD, serve};

/// The interval between two commits, and between two messages of a WAL sender.
const COMMIT_INTERVAL: Duration = Duration::from_millis(200);

/// The time that slow replay needs for one commit.
pub const SLOW_REPLAY_TIME: Duration = Duration::from_millis(800);

/// The interval between the connection attempts of a WAL receiver.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// Replication has its own port here, so that the port for the probe needs no startup packet.
const REPLICATION_PORT: u16 = 5433;

const SEGMENT_BYTES: u64 = 16 << 20;

/// A position in the WAL. Timeline 0 is the empty WAL.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Position {
    pub timeline: u32,
    /// The number of commits before it, on all timelines.
    pub commits: u64,
}

impl Position {
    pub fn lsn(self) -> u64 {
        0x0100_0000 + 128 * self.commits
    }

    /// Returns the index of its timeline in the list of forks.
    pub fn index(self) -> usize {
        self.timeline as usize - 1
    }

    /// Returns the position on this timeline that has as many commits as `other`.
    pub fn on(self, other: Self) -> Self {
        Self {
            commits: other.commits,
            ..self
        }
    }

    async fn write(self, stream: &TcpStream) -> Option<()> {
        let message = u128::from(self.timeline) << 64 | u128::from(self.commits);
        stream.write_all(&message.to_be_bytes()).await.ok()
    }

    async fn read(stream: &TcpStream) -> Option<Self> {
        let (mut message, mut length) = ([0; 16], 0);
        while length < message.len() {
            let read = stream.read(&mut message[length..]).await;
            length += read.ok().filter(|count| *count > 0)?;
        }
        Some(Self {
            timeline: u32::from_be_bytes(message[4..8].try_into().unwrap()),
            commits: u64::from_be_bytes(message[8..].try_into().unwrap()),
        })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "commit {} of timeline {}", self.commits, self.timeline)
    }
}

/// The state of one PostgreSQL server.
#[derive(Debug, Clone, Copy, Default)]
pub struct Postgres {
    pub is_primary: bool,
    /// The end of its WAL, all of which is durable.
    pub end: Position,
    /// The number of commits that it has received as a standby, and not yet replayed.
    pub backlog: u64,
    /// Set while `synchronous_standby_names` names the standby: the number of commits before that.
    pub waits_since: Option<u64>,
    /// Set while a standby streams from it: the number of commits that the standby has flushed.
    pub flushed: Option<u64>,
    /// Whether Patroni has pointed it to the other server.
    pub follows: bool,
    pub is_streaming: bool,
    /// Whether crash recovery has skipped to the next WAL segment, and the server has not streamed since.
    pub has_skipped: bool,
}

impl Postgres {
    /// Restarts it as a standby without an upstream server. Waiting commits are not acknowledged.
    pub fn demote(&mut self) {
        *self = Self {
            end: self.end,
            has_skipped: self.is_primary || self.has_skipped,
            ..Self::default()
        };
    }

    /// Returns the WAL position that a session sees.
    pub fn reported_lsn(&self) -> u64 {
        self.end.lsn() + if self.has_skipped { SEGMENT_BYTES } else { 0 }
    }

    /// Returns the position up to which it has replayed its WAL.
    pub fn replayed(&self) -> Position {
        Position {
            commits: self.end.commits - self.backlog,
            ..self.end
        }
    }

    /// Returns `true` if commits wait for a standby that has all earlier ones.
    pub fn has_synchronous_standby(&self) -> bool {
        self.waits_since.is_some() && self.flushed >= self.waits_since
    }
}

/// Promotes the server on this host to a new timeline.
pub fn promote(pair: &SyncPair, host: IpAddr) {
    pair.change(host, |server| {
        let mut forks = pair.forks.borrow_mut();
        forks.push(server.postgres.end);
        server.postgres.demote();
        (server.postgres.is_primary, server.postgres.has_skipped) = (true, false);
        server.postgres.end.timeline = u32::try_from(forks.len()).unwrap();
    });
}

/// Runs the server on this host until it is dropped.
pub async fn run(pair: &Rc<SyncPair>, host: IpAddr) {
    let probes = async {
        if pair.settings.get().has_login {
            sessions::serve(pair, host).await;
        } else {
            serve(host, 5432, || Some(ASKS_FOR_PASSWORD.to_vec())).await;
        }
    };
    let may_not_receive = |it: super::Server| it.is_receiver_down || !it.postgres.follows;
    let receiver = pair.supervise(host, may_not_receive, async || {
        receive(pair, host).await;
        Timer::after(RECONNECT_INTERVAL).await;
    });
    let senders = pair.supervise(
        host,
        |it| !it.postgres.is_primary,
        async || {
            or(commit(pair, host), accept_standbys(pair, host)).await;
        },
    );
    let has_replayed_all = |it: super::Server| it.postgres.backlog == 0;
    let replay = pair.supervise(host, has_replayed_all, async || {
        Timer::after(SLOW_REPLAY_TIME).await;
        pair.change(host, |it| it.postgres.backlog -= 1);
    });
    or(or(probes, or(receiver, senders)), replay).await;
}

/// Commits without end, and acknowledges the commits that need not wait any longer.
async fn commit(pair: &SyncPair, host: IpAddr) {
    while !pair.settings.get().is_idle {
        pair.server_mut(host).postgres.end.commits += 1;
        acknowledge(pair, host);
        Timer::after(COMMIT_INTERVAL).await;
    }
    std::future::pending().await
}

/// Commits once, and returns the commit when it is acknowledged. A demotion ends the wait.
pub async fn commit_synchronously(pair: &SyncPair, host: IpAddr) -> Option<Position> {
    pair.server_mut(host).postgres.end.commits += 1;
    let commit = pair.server(host).postgres.end;
    loop {
        let postgres = Some(pair.server(host).postgres);
        let postgres = postgres.filter(|it| it.is_primary && it.end.timeline == commit.timeline)?;
        if postgres.waits_since.is_none() || postgres.flushed >= Some(commit.commits) {
            acknowledge(pair, host);
            return Some(commit);
        }
        Timer::after(COMMIT_INTERVAL / 4).await;
    }
}

fn acknowledge(pair: &SyncPair, host: IpAddr) {
    let postgres = pair.server(host).postgres;
    let commits = match postgres.waits_since {
        Some(_) => postgres.flushed,
        None => Some(postgres.end.commits),
    };
    if let Some(commits) = commits.filter(|_| postgres.is_primary) {
        pair.acknowledge(Position {
            commits,
            ..postgres.end
        });
    }
}

async fn accept_standbys(pair: &Rc<SyncPair>, host: IpAddr) {
    let listener = TcpListener::bind((host, REPLICATION_PORT).into()).unwrap();
    let mut _sender = None;
    while let Ok((stream, _)) = listener.accept().await {
        let pair = pair.clone();
        _sender = Some(reactor::spawn(
            async move { send(&pair, host, &stream).await },
        ));
    }
}

/// Runs a WAL sender until the standby is lost.
async fn send(pair: &SyncPair, host: IpAddr, stream: &TcpStream) -> Option<()> {
    let _exit = OnDrop(|| pair.server_mut(host).postgres.flushed = None);
    loop {
        let postgres = Some(pair.server(host).postgres).filter(|it| it.is_primary)?;
        postgres.end.write(stream).await?;
        let timeout = pair.settings.get().wal_sender_timeout;
        let flushed = within(timeout, Position::read(stream)).await??;
        pair.server_mut(host).postgres.flushed = Some(flushed.commits);
        acknowledge(pair, host);
        Timer::after(COMMIT_INTERVAL).await;
    }
}

/// Runs a WAL receiver until the primary is lost. A WAL that has diverged is rewound.
async fn receive(pair: &SyncPair, host: IpAddr) -> Option<()> {
    let _exit = OnDrop(|| pair.server_mut(host).postgres.is_streaming = false);
    let timeout = pair.settings.get().wal_sender_timeout;
    let connects = TcpStream::connect((pair.other(host), REPLICATION_PORT).into());
    let stream = within(timeout, connects).await?.ok()?;
    loop {
        let end = within(timeout, Position::read(&stream)).await??;
        let postgres = Some(pair.server(host).postgres).filter(|it| it.follows)?;
        pair.server_mut(host).postgres = Postgres {
            end,
            is_streaming: true,
            has_skipped: false,
            ..postgres
        };
        if pair.server(host).is_replay_slow {
            let received = end.commits - postgres.end.commits;
            pair.change(host, |it| it.postgres.backlog += received);
        }
        end.write(&stream).await?;
    }
}
