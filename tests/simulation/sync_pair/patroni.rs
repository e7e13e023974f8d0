//! Patroni's main loop with `synchronous_mode: true`, in the order of `patroni/ha.py` in release 4.1.5,
//! and its REST API. Checks that can only prevent a promotion are left out, as in `tests/model`.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use pg_witness::driver::Driver;
use pg_witness::interventions::Wakes;
use pg_witness::reactor::{self, Instant, Timer, before, simulated, within};
use serde_json::{Value, json};
use smol::future::or;

use super::dcs::{Dcs, Keys};
use super::{OnDrop, PATH, SyncPair, postgres, stored};
use crate::gateway::Gateway;
use crate::ha::{name, serve};
use crate::journal;

/// How long a standby waits for the REST API of the lost primary before it takes the key.
const REST_API_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a primary waits for a change of `synchronous_standby_names` to take effect.
const RELOAD_TIME: Duration = Duration::from_secs(2);

/// The steps before which Patroni can stall.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The read of the store that begins a cycle.
    Read,
    /// The renewal of the leader key.
    Renew,
    /// The attempt to take the free leader key.
    Acquire,
    /// The second read of the store, after the key was taken.
    Reload,
    /// A write of `sync`.
    WriteSync,
}

struct Patroni<'a> {
    pair: &'a SyncPair,
    host: IpAddr,
    dcs: Dcs<'a>,
    /// The keys as the current cycle has read them, with its own writes of `sync`.
    keys: Keys,
}

/// Runs the Patroni on this host until it is dropped.
pub async fn run(pair: &Rc<SyncPair>, host: IpAddr, member: &Driver, gateway: &Gateway) {
    member.count_clients(|counts| counts.watches += 1);
    let _watch = OnDrop(|| member.count_clients(|counts| counts.watches -= 1));
    let settings = pair.settings.get();
    let mut patroni = Patroni {
        pair,
        host,
        dcs: Dcs::new(gateway, settings, name(host)),
        keys: Keys::new(),
    };
    let cycles = async {
        let mut wakes = Wakes::default();
        loop {
            let next = simulated::passed() + settings.loop_wait;
            let is_leader = patroni.cycle().await == Some(true);
            if !is_leader && pair.server(host).postgres.is_primary {
                journal::write(&format!("PATRONI {} is demoted", name(host)));
                pair.change(host, |it| it.postgres.demote());
            }
            let value = member_value(pair, host);
            patroni.dcs.touch_member(&patroni.keys, &value).await;
            patroni.dcs.end_cycle();
            // Only a node without the leader key is woken by a change of it.
            let holder = patroni.keys.get("leader").map(|it| it.value.clone());
            let changes = async {
                while is_leader || stored(member, "leader").map(|it| it.0) == holder {
                    let changed = member.store_changes();
                    match gateway.next_wake(PATH, &mut wakes) {
                        Some(at) if at <= Instant::now() => return drop(wakes.wake("", at)),
                        Some(at) => _ = before(at, changed).await,
                        None => changed.await,
                    }
                }
            };
            within(next.saturating_sub(simulated::passed()), changes).await;
        }
    };
    let response = || {
        let text = format!("HTTP/1.0 200 OK\r\n\r\n{}", status(pair, host));
        (!pair.server(host).is_rest_api_hung).then(|| text.into_bytes())
    };
    or(cycles, serve(host, 8008, response)).await;
}

impl Patroni<'_> {
    /// Lets the time before a step pass: a little, or as much as the script wants.
    async fn before(&self, step: Step) {
        let (pair, host) = (self.pair, self.host);
        let share = f64::from(reactor::draw::<u8>()) / 255.0;
        let stall = pair.server(host).stall_max.mul_f64(share.powi(3));
        Timer::after(Duration::from_millis(5) + stall).await;
        pair.server_mut(host).is_held = true;
        pair.until(host, |it| it.held_at != Some(step)).await;
        pair.server_mut(host).is_held = false;
    }

    /// Runs one cycle, and returns whether this node has the leader key.
    async fn cycle(&mut self) -> Option<bool> {
        let (pair, host) = (self.pair, self.host);
        self.before(Step::Read).await;
        self.keys = self.dcs.load().await?;
        let is_leader = match self.keys.get("leader").cloned() {
            Some(leader) if leader.value == name(host) => {
                self.before(Step::Renew).await;
                self.dcs.update_leader(&leader).await?
            }
            Some(_) => {
                if !pair.server(host).postgres.is_primary {
                    pair.change(host, |it| it.postgres.follows = true);
                }
                false
            }
            None => self.race().await?,
        };
        if is_leader && !pair.server(host).is_postgres_down {
            self.lead().await;
        }
        Some(is_leader)
    }

    /// Takes the free leader key if this node may, and returns whether it did.
    async fn race(&mut self) -> Option<bool> {
        let (server, me) = (self.pair.server(self.host), name(self.host));
        let is_named = match self.sync() {
            Some(sync) => sync["leader"] == me || sync["sync_standby"] == me,
            None => self.pair.hosts.get().unwrap()[0] == self.host,
        };
        if server.is_postgres_down || !(server.postgres.is_primary || is_named) {
            return Some(false);
        }
        if !server.postgres.is_primary {
            let api = (self.pair.other(self.host), 8008).into();
            within(REST_API_TIMEOUT, reactor::TcpStream::connect(api)).await;
        }
        self.before(Step::Acquire).await;
        if !self.dcs.acquire_leader().await? {
            return Some(false);
        }
        journal::write(&format!("PATRONI {me} takes the leader key"));
        // Patroni does not check that it still has the key in what it reads here.
        self.before(Step::Reload).await;
        self.keys = self.dcs.load().await?;
        Some(true)
    }

    async fn lead(&mut self) {
        let (pair, host) = (self.pair, self.host);
        let settings = pair.settings.get();
        let mut config = json!({
            "ttl": settings.ttl.as_secs(),
            "loop_wait": settings.loop_wait.as_secs(),
            "retry_timeout": settings.retry_timeout.as_secs(),
            "synchronous_mode": true,
            "pg_witness": {"fast_failover": true},
        });
        if settings.has_hook {
            config["postgresql"] = json!({"pre_promote": "pg-witness end-readers"});
        }
        self.dcs.set(&self.keys, "config", &config).await;
        if settings.has_login {
            self.dcs.set(&self.keys, "initialize", &json!(7311)).await;
        }
        if pair.server(host).postgres.is_primary {
            self.process_sync_replication().await;
        } else if self.write_sync(false).await.is_some() {
            // The promotion cannot be recalled, and first replays all WAL.
            if pair.server(host).postgres.backlog > 0 {
                return pair.change(host, |it| it.postgres.follows = false);
            }
            journal::write(&format!("PATRONI {} is promoted", name(host)));
            postgres::promote(pair, host);
        }
        let status = json!({"optime": pair.server(host).postgres.end.lsn()});
        self.dcs.set(&self.keys, "status", &status).await;
    }

    /// Removes the standby from `sync` before commits stop waiting for it, and adds it afterwards.
    async fn process_sync_replication(&mut self) -> Option<()> {
        let (pair, host) = (self.pair, self.host);
        let (postgres, sync) = (pair.server(host).postgres, self.sync()?);
        let member_key = format!("members/{}", name(pair.other(host)));
        let is_active = postgres.flushed.is_some() && self.keys.contains_key(&member_key);
        let is_confirmed = is_active && postgres.has_synchronous_standby();
        let mut is_named = !sync["sync_standby"].is_null();
        if sync["leader"] != name(host) || is_named && !is_confirmed {
            self.write_sync(false).await?;
            is_named = false;
        }
        pair.change(host, |server| {
            let (since, end) = (server.postgres.waits_since, server.postgres.end);
            server.postgres.waits_since = since.or(Some(end.commits)).filter(|_| is_active);
        });
        if is_active && !is_confirmed {
            Timer::after(RELOAD_TIME).await;
        }
        if !is_named && pair.server(host).postgres.has_synchronous_standby() {
            self.write_sync(true).await?;
        }
        Some(())
    }

    fn sync(&self) -> Option<Value> {
        serde_json::from_str(&self.keys.get("sync")?.value).ok()
    }

    /// Writes `sync`, on condition that it has not changed since this cycle read it.
    async fn write_sync(&mut self, has_standby: bool) -> Option<()> {
        self.before(Step::WriteSync).await;
        let standby = has_standby.then(|| name(self.pair.other(self.host)));
        let value = json!({"leader": name(self.host), "sync_standby": standby, "quorum": 0});
        let version = self.keys.get("sync").map(|it| &it.version);
        let written = self.dcs.write_sync(&value, version).await;
        let verb = written.as_ref().map_or("fails to write", |_| "writes");
        journal::write(&format!("PATRONI {} {verb} {value}", name(self.host)));
        if let Some(sync) = self.keys.get_mut("sync") {
            (sync.version, sync.value) = (written.clone()?, value.to_string());
        }
        written.map(drop)
    }
}

/// Returns the fields that the member key and the REST API have in common.
fn description(pair: &SyncPair, host: IpAddr) -> Value {
    let server = pair.server(host);
    let mut value = json!({
        "state": if server.is_postgres_down { "restarting" } else { "running" },
        "role": if server.postgres.is_primary { "primary" } else { "replica" },
        "timeline": server.postgres.end.timeline,
    });
    if server.postgres.is_streaming {
        value["replication_state"] = "streaming".into();
    }
    value
}

fn member_value(pair: &SyncPair, host: IpAddr) -> Value {
    let (mut value, postgres) = (description(pair, host), pair.server(host).postgres);
    value["conn_url"] = format!("postgres://{host}:5432/postgres").into();
    value["api_url"] = format!("http://{host}:8008/patroni").into();
    value["version"] = "4.1.5".into();
    value["xlog_location"] = postgres.end.lsn().into();
    if !postgres.is_primary {
        value["replay_lsn"] = postgres.replayed().lsn().into();
    }
    value
}

/// Returns the response to `GET /patroni`.
fn status(pair: &SyncPair, host: IpAddr) -> Value {
    let (mut value, postgres) = (description(pair, host), pair.server(host).postgres);
    let (mut lsn, replayed) = (postgres.end.lsn(), postgres.replayed().lsn());
    if pair.settings.get().has_login {
        lsn = postgres.reported_lsn();
    }
    value["patroni"] = json!({"version": "4.1.5", "name": name(host)});
    value["xlog"] = match postgres.is_primary {
        true => json!({"location": lsn}),
        false => json!({"received_location": lsn, "replayed_location": replayed, "paused": false}),
    };
    if postgres.flushed.is_some() {
        value["replication"] = json!([{
            "application_name": name(pair.other(host)),
            "state": "streaming",
            "sync_state": postgres.waits_since.map_or("async", |_| "sync"),
        }]);
    }
    value
}
