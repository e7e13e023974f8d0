//! Simulated Patronis with leader election, for runs that test the failover verdict. The primary
//! keeps the leader key or is demoted, and a standby takes the key once it is free. Each has a REST
//! API and a PostgreSQL for the probe. The timers are Patroni's defaults.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pg_witness::probe::Prober;
use pg_witness::reactor::{self, TcpListener, Timer, simulated, wall_clock};
use pysyncobj::{Value, command};
use serde_json::json;

use crate::client::{FOR_EVER, set_at, stored_at};
use crate::journal;
use crate::patroni::{LEADER_KEY, Patronis, TTL};

const LOOP_WAIT: Duration = Duration::from_secs(10);
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const TOUCH_TIME: Duration = Duration::from_secs(2);

/// The interval at which a standby polls the leader key. The real Patroni is notified.
const WATCH: Duration = Duration::from_millis(500);

/// The length of an SSLRequest. Every other request is longer.
const SSL_REQUEST_BYTES: usize = 8;

/// `AuthenticationMD5Password`.
pub const ASKS_FOR_PASSWORD: &[u8] = b"R\0\0\0\x0c\0\0\0\x05salt";

/// The actual state of one server.
#[derive(Debug, Clone, Copy, Default)]
pub struct Server {
    /// Whether Patroni has ever run on this host.
    has_started: bool,
    pub is_primary: bool,
    /// The time of the last change of role.
    pub changed: Duration,
    /// When it last refreshed the leader key.
    pub refreshed: Duration,
    /// Whether PostgreSQL is running without its Patroni.
    pub is_orphan: bool,
    pub watchdog_failed: bool,
    pub nofailover: bool,
    pub is_unreplicated: bool,
    /// The position at which it has stopped receiving WAL, and replaying it. It still reports `streaming`.
    pub receive_stall: Option<u64>,
    pub replay_stall: Option<u64>,
    /// Whether its postmaster accepts connections and answers none.
    pub is_postmaster_frozen: bool,
    /// Whether the witness gets no answer from its REST API, and from PostgreSQL.
    pub is_rest_api_closed: bool,
    pub is_postgres_closed: bool,
}

impl Server {
    /// Whether its promotion would complete, with all commits.
    pub fn can_take_over(&self) -> bool {
        let is_stalled = self.receive_stall.or(self.replay_stall).is_some();
        !(self.is_unreplicated || is_stalled || self.is_postmaster_frozen)
    }
}

/// The actual state of the PostgreSQL cluster.
#[derive(Default)]
pub struct Ha {
    /// Whether the world has such Patronis.
    pub is_on: Cell<bool>,
    pub is_paused: Cell<bool>,
    /// `synchronous_mode_strict`.
    pub is_strict: Cell<bool>,
    /// Makes the Patronis' writes fail while the cluster must be idle.
    pub is_silent: Cell<bool>,
    /// Since when a megabyte of WAL is written each second; before, a hundred bytes are.
    pub busy_since: Cell<Option<Duration>>,
    /// The probers of the running witnesses.
    pub probers: RefCell<BTreeMap<IpAddr, Weak<Prober>>>,
    /// Whether there has been a primary.
    has_begun: Cell<bool>,
    servers: RefCell<BTreeMap<IpAddr, Server>>,
}

impl Ha {
    pub fn server(&self, host: IpAddr) -> RefMut<'_, Server> {
        RefMut::map(self.servers.borrow_mut(), |all| {
            all.entry(host).or_default()
        })
    }

    /// The end of the WAL.
    pub fn written(&self) -> u64 {
        let now = simulated::passed();
        let busy = self.busy_since.get().map_or(Duration::ZERO, |it| now - it);
        u64::try_from(now.as_millis() / 10 + busy.as_micros()).unwrap()
    }

    fn config(&self) -> String {
        let strict = self.is_strict.get();
        json!({"pause": self.is_paused.get(), "synchronous_mode": strict, "synchronous_mode_strict": strict}).to_string()
    }

    fn status(&self, host: IpAddr) -> serde_json::Value {
        let server = *self.server(host);
        let mut status = json!({
            "state": "running",
            "role": if server.is_primary { "primary" } else { "replica" },
            "version": "4.1.5",
            "tags": {"nofailover": server.nofailover},
        });
        let received = server.receive_stall.filter(|_| !server.is_primary);
        let received = received.unwrap_or_else(|| self.written());
        status["xlog_location"] = received.into();
        if !server.is_primary {
            status["replay_lsn"] = received.min(server.replay_stall.unwrap_or(received)).into();
        }
        if !server.is_primary && !server.is_unreplicated {
            status["replication_state"] = "streaming".into();
        }
        status
    }

    /// Returns the rows of `pg_stat_replication`. That of a failed standby stays, as with a long
    /// `wal_sender_timeout`.
    fn senders(&self) -> serde_json::Value {
        let servers = self.servers.borrow();
        let standbys = servers
            .iter()
            .filter(|(_, it)| it.has_started && !it.is_primary && !it.is_unreplicated);
        let row = |(host, _): (&IpAddr, _)| json!({"application_name": name(*host), "client_addr": host.to_string(), "state": "streaming", "sync_state": "async"});
        standbys.map(row).collect()
    }
}

/// Patroni's name of the server on a host.
pub fn name(host: IpAddr) -> String {
    format!("pg-{host}")
}

/// Runs the PostgreSQL of one host.
pub async fn postgres(ha: Rc<Ha>, host: IpAddr) {
    let answer = move || match *ha.server(host) {
        server if server.is_postmaster_frozen => None,
        server if server.is_postgres_closed => Some(Vec::new()),
        _ => Some(ASKS_FOR_PASSWORD.to_vec()),
    };
    serve(host, 5432, answer).await;
}

async fn rest_api(ha: Rc<Ha>, host: IpAddr) {
    let answer = move || {
        let (mut status, server) = (ha.status(host), *ha.server(host));
        status["watchdog_failed"] = server.watchdog_failed.into();
        if server.is_primary {
            status["replication"] = ha.senders();
        }
        (!server.is_rest_api_closed)
            .then(|| format!("HTTP/1.0 200 OK\r\n\r\n{status}").into_bytes())
    };
    serve(host, 8008, answer).await;
}

/// Reads the request of each connection, and gives this answer or none.
pub async fn serve(host: IpAddr, port: u16, answer: impl Fn() -> Option<Vec<u8>>) {
    let listener = TcpListener::bind((host, port).into()).unwrap();
    while let Ok((stream, _)) = listener.accept().await {
        let answer = answer();
        reactor::spawn(async move {
            let length = stream.read(&mut [0; 1_024]).await.unwrap_or(0);
            if length == SSL_REQUEST_BYTES && answer.as_ref().is_some_and(|it| !it.is_empty()) {
                let _ = stream.write_all(b"N").await;
                let _ = stream.read(&mut [0; 1_024]).await;
            }
            match answer {
                Some(answer) => drop(stream.write_all(&answer).await),
                None => drop(Timer::after(LOOP_WAIT).await),
            }
        })
        .detach();
    }
}

/// Runs the Patroni of one host. `write` returns `true` if a command is applied locally in time.
pub async fn run(
    (ha, patronis): (&Rc<Ha>, &Patronis),
    host: IpAddr,
    write: impl AsyncFn(Arc<[u8]>, Duration) -> bool,
    read: impl Fn(&str) -> Option<String>,
) {
    let _serves = [
        reactor::spawn(postgres(ha.clone(), host)),
        reactor::spawn(rest_api(ha.clone(), host)),
    ];
    let name = name(host);
    ha.server(host).has_started = true;
    ha.server(host).is_primary = false;
    ha.server(host).is_orphan = false;
    let write = async |command, limit| !ha.is_silent.get() && write(command, limit).await;
    loop {
        if patronis.primary.get() == Some(host) && !ha.has_begun.replace(true) {
            ha.server(host).is_primary = true;
        }
        let (server, holder) = (*ha.server(host), read(LEADER_KEY));
        let may_race = ha.has_begun.get()
            && !(ha.is_paused.get() || server.watchdog_failed || server.nofailover);
        let wants_key = holder
            .as_ref()
            .map_or(server.is_primary || may_race, |holder| *holder == name);
        let has_key = wants_key
            && lock(&name, holder.is_some(), &write).await
            && read(LEADER_KEY) == Some(name.clone());
        if has_key {
            ha.server(host).refreshed = simulated::passed();
        }
        if has_key != server.is_primary && !ha.is_paused.get() {
            journal::write(&format!(
                "PATRONI {name} is {}",
                if has_key { "promoted" } else { "demoted" }
            ));
            ha.server(host).is_primary = has_key;
            ha.server(host).changed = simulated::passed();
        }
        let url_host = match patronis.use_names.get() {
            true => format!("{name}.example"),
            false => host.to_string(),
        };
        let mut member = ha.status(host);
        member["conn_url"] = format!("postgres://{url_host}:5432/postgres").into();
        member["api_url"] = format!("http://{url_host}:8008/patroni").into();
        let key = format!("/service/orders/members/{name}");
        write(set_at(&key, &member.to_string(), TTL, now_s()), TOUCH_TIME).await;
        let key = "/service/orders/config";
        if read(key) != Some(ha.config()) {
            write(set_at(key, &ha.config(), FOR_EVER, now_s()), TOUCH_TIME).await;
        }
        let (was_held, end) = (holder.is_some(), simulated::passed() + LOOP_WAIT);
        while simulated::passed() < end && (has_key || read(LEADER_KEY).is_some() == was_held) {
            Timer::after(WATCH).await;
        }
    }
}

/// Writes the leader key if it `is_ours` or free. Returns `true` if the write was applied within
/// `retry_timeout`.
async fn lock(name: &str, is_ours: bool, write: impl AsyncFn(Arc<[u8]>, Duration) -> bool) -> bool {
    let condition = match is_ours {
        true => ("prevValue", Value::str(name)),
        false => ("prevExist", Value::Bool(false)),
    };
    let Value::Str(key) = Value::str(LEADER_KEY) else {
        unreachable!()
    };
    let command = command::set(&key, &stored_at(name, TTL, now_s()), &[condition]);
    let attempts = async {
        while !write(command.clone(), RETRY_TIMEOUT).await {
            Timer::after(Duration::from_secs(1)).await;
        }
    };
    reactor::within(RETRY_TIMEOUT, attempts).await.is_some()
}

/// The clock of this host.
fn now_s() -> f64 {
    wall_clock()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap()
        .as_secs_f64()
}
