//! Store clients that contend for a few keys: they read, put, delete, compare and swap, and write
//! under leases. `record` keeps their history, which must be linearizable (S19), and `json` encodes
//! their requests.

mod json;
mod record;

use std::collections::BTreeMap;
use std::time::Duration;

use pg_witness::api::etcd3::response::Etcd3Error;
use pg_witness::reactor::{Timer, rng, simulated};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use serde_json::Value;

use crate::gateway::Gateway;
use crate::linearizability::history::{Condition, KeyValue, Lease, Request, Response, Write};
pub use record::Record;

/// The keys and their weights. The quiet key lasts long enough to be renewed and to expire.
const KEYS: [(&str, u32); 2] = [("busy", 3), ("quiet", 1)];

/// All contenders start a burst at multiples of this period, so that their requests often overlap.
const PERIOD_MS: u64 = 6_000;

/// The pause before each request of a burst: about as long as a commit takes.
const PAUSE_MS: std::ops::Range<u64> = 1..40;

/// Seconds that a lease lives: from less than a period to a few.
const TTL_S: std::ops::RangeInclusive<u64> = 3..=15;

/// A client that makes one request after the other.
pub struct Contender<'a> {
    name: String,
    gateway: &'a Gateway,
    record: &'a Record,
    /// The key prefix to which the fields below refer.
    directory: String,
    /// Each key as it was seen last, for conditions.
    seen: BTreeMap<String, KeyValue>,
    lease: Option<Lease>,
    /// The keys that may have been put under the lease, and whether that was acknowledged.
    leased: BTreeMap<String, bool>,
    /// Whether the last request had an unknown outcome. The client then only reads until it gets a
    /// response, because each unknown write makes the check more expensive and rarely takes effect.
    is_in_doubt: bool,
}

impl<'a> Contender<'a> {
    pub fn new(name: String, gateway: &'a Gateway, record: &'a Record) -> Self {
        Self {
            name,
            gateway,
            record,
            directory: record.directory(),
            seen: BTreeMap::new(),
            lease: None,
            leased: BTreeMap::new(),
            is_in_doubt: false,
        }
    }

    /// Runs as long as its pg-witness does.
    pub async fn run(mut self) {
        loop {
            for _ in 0..rng().random_range(1..=3) {
                Timer::after(Duration::from_millis(rng().random_range(PAUSE_MS))).await;
                if self.directory != self.record.directory() {
                    self = Self::new(self.name, self.gateway, self.record);
                }
                if !self.record.is_silent.get() {
                    self.act().await;
                }
            }
            let now_ms = u64::try_from(simulated::passed().as_millis()).unwrap();
            Timer::after(Duration::from_millis(PERIOD_MS - now_ms % PERIOD_MS)).await;
        }
    }

    async fn act(&mut self) {
        let held = self.lease.filter(|_| !self.leased.is_empty());
        match held {
            _ if self.is_in_doubt => self.read().await,
            Some(lease) if rng().random_bool(0.6) => self.renew(lease).await,
            _ if rng().random_bool(0.4) => self.read().await,
            _ => {
                if held.is_none() {
                    self.grant().await;
                }
                self.write().await;
            }
        }
    }

    async fn read(&mut self) {
        let keys = KEYS.map(|(name, _)| format!("{}/{name}", self.directory));
        let requests = keys.iter().map(|key| (key.clone(), Request::Get));
        let post = json::range(&self.directory);
        let responses = self.perform(post, requests.collect(), json::found).await;
        for (key, response) in keys.into_iter().zip(responses) {
            if let Response::Found(found) = response {
                self.seen.insert(key, found);
            }
        }
    }

    async fn write(&mut self) {
        let (name, _) = KEYS.choose_weighted(&mut rng(), |(_, it)| *it).unwrap();
        let key = format!("{}/{name}", self.directory);
        let (write, conditions) = self.draw_write(&key);
        let post = json::write(&key, write, &conditions);
        let request = (key.clone(), Request::Write(write, conditions.clone()));
        let read = |answer: &Value, _: &str| json::written(answer, write, &conditions);
        let response = self.perform(post, vec![request], read).await.pop();
        let Write::Put(value, lease) = write else {
            return;
        };
        let lease = lease.map(|lease| lease.id);
        if let Some(Response::Written(revision)) = response {
            self.seen.insert(
                key.clone(),
                KeyValue {
                    value,
                    revision,
                    lease,
                },
            );
        }
        match (lease, response) {
            (Some(_), Some(Response::Refused)) => self.lease = None,
            (Some(_), Some(Response::Written(_)) | None) => {
                *self.leased.entry(key).or_default() |= response.is_some();
            }
            _ => {}
        }
    }

    fn draw_write(&self, key: &str) -> (Write, Vec<Condition>) {
        use Condition::{Absent, Revision, Value};
        let lease = self.lease.filter(|_| rng().random_bool(0.6));
        let put = Write::Put(self.record.next_value(), lease);
        let mut writes = vec![(put, vec![]), (put, vec![Absent]), (Write::Delete, vec![])];
        if let Some(&seen) = self.seen.get(key) {
            writes.extend([
                (put, vec![Value(seen.value)]),
                (put, vec![Revision(seen)]),
                // As Patroni writes its leader key under a new lease.
                (put, vec![Value(seen.value), Absent]),
                (Write::Delete, vec![Value(seen.value)]),
                (Write::Delete, vec![Revision(seen)]),
            ]);
        }
        writes.choose(&mut rng()).unwrap().clone()
    }

    async fn grant(&mut self) {
        let (path, body) = json::grant(Duration::from_secs(rng().random_range(TTL_S)));
        let answer = self.gateway.ask(path, body).await;
        self.lease = answer.ok().as_ref().map(json::granted);
        self.leased.clear();
    }

    async fn renew(&mut self, lease: Lease) {
        let leased = self.leased.clone().into_iter();
        let requests = leased.map(|(key, was_put)| (key, Request::Renew { lease, was_put }));
        let read = |answer: &Value, _: &str| json::renewed(answer);
        let responses = self
            .perform(json::renew(lease), requests.collect(), read)
            .await;
        if responses.contains(&Response::Refused) {
            self.lease = None;
        }
    }

    /// Posts a request and records it for each affected key. Returns the responses that `read`
    /// extracts per key, or none if the outcome is unknown.
    async fn perform(
        &mut self,
        (path, body): json::Post,
        requests: Vec<(String, Request)>,
        read: impl Fn(&Value, &str) -> Response,
    ) -> Vec<Response> {
        let call =
            |(key, request): (String, _)| (self.record.calls(&self.name, &key, request), key);
        let calls: Vec<_> = requests.into_iter().map(call).collect();
        let answer = self.gateway.ask(path, body).await;
        let responses = calls.into_iter().filter_map(|(call, key)| {
            let response = match &answer {
                Ok(answer) => read(answer, &key),
                Err(Etcd3Error::LeaseNotFound | Etcd3Error::TooManyRequests) => Response::Refused,
                Err(_) => return None,
            };
            self.record.returns(call, response);
            Some(response)
        });
        let responses: Vec<Response> = responses.collect();
        self.is_in_doubt = responses.is_empty();
        responses
    }
}
