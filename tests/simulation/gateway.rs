//! The store of a pg-witness as the clients on its host use it: etcd's JSON gateway, without HTTP.

use std::cell::Cell;
use std::rc::Rc;

use pg_witness::api::etcd3::request::{Etcd3Request, KeyRange};
use pg_witness::api::etcd3::response::Etcd3Error;
use pg_witness::api::etcd3::service::Etcd3Service;
use pg_witness::config::Etcd3Config;
use pg_witness::interventions::{Interventions, Wakes};
use pg_witness::reactor::Instant;
use serde_json::Value;

pub struct Gateway {
    service: Etcd3Service,
    /// The cluster ID and the term of the last response.
    last_header: Cell<[u64; 2]>,
}

impl Gateway {
    pub fn new(interventions: Rc<Interventions>, config: &Etcd3Config) -> Self {
        Self {
            service: Etcd3Service::new(interventions, config),
            last_header: Cell::default(),
        }
    }

    pub async fn ask(&self, path: &str, body: Value) -> Result<Value, Etcd3Error> {
        let request = Etcd3Request::parse(path, body.to_string().as_bytes()).unwrap();
        let answer = self.service.answer(&request).await?;
        let answer: Value = serde_json::from_str(&answer).unwrap();
        self.check_term(&answer.get("result").unwrap_or(&answer)["header"]);
        Ok(answer)
    }

    /// Returns the time at which a watch of the keys below `prefix` would next wake its Patroni.
    pub fn next_wake(&self, prefix: &str, wakes: &mut Wakes) -> Option<Instant> {
        self.service
            .next_wake(&KeyRange::Prefix(prefix.into()), wakes)
    }

    /// S19: Patroni stops using a store whose term decreases under the same cluster ID.
    fn check_term(&self, header: &Value) {
        let number = |field| header[field].as_str().unwrap().parse().unwrap();
        let [cluster, term] = ["cluster_id", "raft_term"].map(number);
        let [last_cluster, last_term] = self.last_header.replace([cluster, term]);
        assert!(
            cluster != last_cluster || term >= last_term,
            "the reported term decreased from {last_term} to {term}"
        );
    }
}
