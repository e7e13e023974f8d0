//! Patroni's etcd3 client: the requests of `patroni/dcs/etcd3.py` in release 4.1.5. A function returns
//! `None` if the store did not answer within `retry_timeout`, or gave an error that is not retried.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pg_witness::api::etcd3::response::Etcd3Error;
use pg_witness::reactor::{Timer, simulated, within};
use serde_json::{Value, json};

use super::{PATH, Settings};
use crate::gateway::Gateway;

const RETRY_PAUSE: Duration = Duration::from_millis(300);

/// One key of the cluster.
#[derive(Debug, Clone)]
pub struct Key {
    pub value: String,
    pub version: Value,
    pub lease: Value,
}

/// The keys of the cluster by their names, from one state of the store.
pub type Keys = BTreeMap<String, Key>;

pub struct Dcs<'a> {
    gateway: &'a Gateway,
    settings: Settings,
    /// Patroni's name of this server.
    name: String,
    lease: Option<Value>,
    /// The time from which the next use of the lease renews it.
    renewal_due: Duration,
}

fn encoded(key: &str) -> String {
    STANDARD.encode(format!("{PATH}{key}"))
}

fn decoded(text: &Value) -> String {
    let bytes = STANDARD.decode(text.as_str().unwrap_or_default());
    String::from_utf8(bytes.unwrap()).unwrap()
}

impl<'a> Dcs<'a> {
    pub fn new(gateway: &'a Gateway, settings: Settings, name: String) -> Self {
        Self {
            gateway,
            settings,
            name,
            lease: None,
            renewal_due: Duration::ZERO,
        }
    }

    async fn ask(&mut self, path: &str, body: Value) -> Option<Value> {
        let attempts = async {
            loop {
                match self.gateway.ask(path, body.clone()).await {
                    Ok(response) => return Some(response),
                    Err(Etcd3Error::LeaseNotFound) => return Some(Value::Null),
                    Err(Etcd3Error::Isolated) => return None,
                    Err(_) => drop(Timer::after(RETRY_PAUSE).await),
                }
            }
        };
        let response = within(self.settings.retry_timeout, attempts).await??;
        self.lease.take_if(|_| response.is_null());
        Some(response)
    }

    /// Reads the local store, which may lag like the cache that Patroni's watch fills.
    pub async fn load(&mut self) -> Option<Keys> {
        let end = STANDARD.encode(format!("{}0", PATH.trim_end_matches('/')));
        let range = json!({"key": encoded(""), "range_end": end, "serializable": true});
        let response = self.ask("/v3/kv/range", range).await?;
        let pairs = response["kvs"].as_array().into_iter().flatten();
        let keys = pairs.map(|pair| {
            let key = Key {
                value: decoded(&pair["value"]),
                version: pair["mod_revision"].clone(),
                lease: pair["lease"].clone(),
            };
            (decoded(&pair["key"]).replace(PATH, ""), key)
        });
        Some(keys.collect())
    }

    /// Makes the next cycle renew the lease, as Patroni's `watch` does.
    pub fn end_cycle(&mut self) {
        self.renewal_due = Duration::ZERO;
    }

    /// Returns the lease, which is renewed if `is_forced`, once in each cycle, and after `loop_wait`.
    async fn refresh_lease(&mut self, is_forced: bool) -> Option<Value> {
        let is_due = is_forced || simulated::passed() >= self.renewal_due;
        if self.lease.is_some() && !is_due {
            return self.lease.clone();
        }
        if let Some(id) = self.lease.clone() {
            let renewed = self.ask("/v3/lease/keepalive", json!({"ID": id})).await?;
            self.lease.take_if(|_| renewed["result"]["TTL"].is_null());
        }
        if self.lease.is_none() {
            let grant = json!({"TTL": self.settings.ttl.as_secs()});
            self.lease = Some(self.ask("/v3/lease/grant", grant).await?["ID"].clone());
        }
        self.renewal_due = simulated::passed() + self.settings.loop_wait;
        self.lease.clone()
    }

    /// Returns the transaction that creates the leader key.
    fn creation(&self, lease: &Value) -> Value {
        let (key, name) = (encoded("leader"), STANDARD.encode(&self.name));
        json!({
            "compare": [{"target": "CREATE", "key": key, "create_revision": "0"}],
            "success": [{"request_put": {"key": key, "value": name, "lease": lease}}],
        })
    }

    /// Returns whether the free leader key was taken.
    pub async fn acquire_leader(&mut self) -> Option<bool> {
        for _ in 0..2 {
            let lease = self.refresh_lease(false).await?;
            let response = self.ask("/v3/kv/txn", self.creation(&lease)).await?;
            if self.lease.is_some() {
                return Some(response["succeeded"] == true);
            }
        }
        Some(false)
    }

    /// Returns whether the leader key was renewed, or written again under a new lease.
    pub async fn update_leader(&mut self, leader: &Key) -> Option<bool> {
        let lease = self.refresh_lease(true).await?;
        if leader.lease == lease {
            return Some(true);
        }
        let (creation, name) = (self.creation(&lease), STANDARD.encode(&self.name));
        let transaction = json!({
            "compare": [{"target": "VALUE", "key": encoded("leader"), "value": name}],
            "success": creation["success"],
            "failure": [{"request_txn": creation}],
        });
        let response = self.ask("/v3/kv/txn", transaction).await?;
        let second = &response["responses"][0]["response_txn"];
        Some(response["succeeded"] == true || second["succeeded"] == true)
    }

    /// Writes `sync` if it has this version, or without a condition if there was none. Returns the new
    /// version if that is known to have succeeded.
    pub async fn write_sync(&mut self, value: &Value, version: Option<&Value>) -> Option<Value> {
        let key = encoded("sync");
        let put = json!({"key": key, "value": STANDARD.encode(value.to_string())});
        let Some(version) = version else {
            return Some(self.ask("/v3/kv/put", put).await?["header"]["revision"].clone());
        };
        let transaction = json!({
            "compare": [{"target": "MOD", "key": key, "mod_revision": version}],
            "success": [{"request_put": put}],
        });
        let response = self.ask("/v3/kv/txn", transaction).await?;
        (response["succeeded"] == true).then(|| response["header"]["revision"].clone())
    }

    /// Writes a key without a lease, unless `keys` has this value. Makes one attempt.
    pub async fn set(&self, keys: &Keys, key: &str, value: &Value) {
        let value = value.to_string();
        if keys.get(key).is_none_or(|it| it.value != value) {
            let put = json!({"key": encoded(key), "value": STANDARD.encode(value)});
            let _ = self.gateway.ask("/v3/kv/put", put).await;
        }
    }

    /// Writes the member key, unless `keys` has this value under the current lease.
    pub async fn touch_member(&mut self, keys: &Keys, value: &Value) -> Option<()> {
        let (lease, value) = (self.refresh_lease(false).await?, value.to_string());
        let key = format!("members/{}", self.name);
        if keys
            .get(&key)
            .is_none_or(|it| it.value != value || it.lease != lease)
        {
            let put =
                json!({"key": encoded(&key), "value": STANDARD.encode(value), "lease": lease});
            let response = self.gateway.ask("/v3/kv/put", put).await;
            self.lease
                .take_if(|_| response == Err(Etcd3Error::LeaseNotFound));
        }
        Some(())
    }
}
