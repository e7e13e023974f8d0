//! A simulated Patroni that takes the leader key in its local store and renews its lease. It
//! considers itself leader until the renewal expires, without reading the key, so no other Patroni
//! may get the key during that time (S19).

use std::cell::RefCell;
use std::net::IpAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pg_witness::driver::Driver;
use pg_witness::reactor::{Timer, simulated};
use serde_json::{Value, json};

use crate::gateway::Gateway;
use crate::incidents::Incidents;
use crate::journal;

/// Patroni's `ttl` and `loop_wait`.
const TTL: Duration = Duration::from_secs(30);
const LOOP: Duration = Duration::from_secs(10);

/// The time until which each Patroni considers itself leader, even if its pg-witness exits.
#[derive(Default)]
pub struct Leaders(RefCell<Vec<(IpAddr, Duration)>>);

impl Leaders {
    /// Records that the Patroni on `host` considers itself leader up to `until`.
    fn leads_until(&self, host: IpAddr, until: Duration, incidents: &Incidents) {
        let now = simulated::passed();
        if until <= now {
            return;
        }
        journal::write(&format!("LEADER {host} until {until:?}"));
        let mut leaders = self.0.borrow_mut();
        leaders.retain(|(of, until)| *of != host && *until > now);
        if let Some((other, until)) = leaders.first() {
            incidents.accuse(format!(
                "S19: {host} leads, and {other} may take itself for the leader until {until:?}"
            ));
        }
        leaders.push((host, until));
    }
}

/// Sets `stall_timeout`, and returns when the member has noticed it.
pub async fn enable_stall_failover(gateway: &Gateway, member: &Driver) {
    let is_enabled = || {
        let scopes = member.assess(&[], Duration::ZERO).postgresql;
        scopes.iter().any(|scope| scope.stall_failover.enabled)
    };
    let put = json!({
        "key": STANDARD.encode("/service/lessees/config"),
        "value": STANDARD.encode(r#"{"pg_witness":{"stall_timeout":10}}"#),
    });
    while !is_enabled() {
        gateway.ask("/v3/kv/put", put.clone()).await.ok();
        Timer::after(Duration::from_secs(1)).await;
    }
    journal::write("PATRONI has enabled stall failover");
}

/// One Patroni, as long as its pg-witness runs.
pub async fn run(gateway: &Gateway, host: IpAddr, leaders: &Leaders, incidents: &Incidents) {
    let ask = async |path: &str, body: Value| gateway.ask(path, body).await.ok();
    let key = STANDARD.encode("/service/lessees/leader");
    let me = STANDARD.encode(host.to_string());
    let mut lease: Option<Value> = None;
    let mut has_key = false;
    loop {
        let began = simulated::passed();
        if lease.is_none() {
            let granted = ask("/v3/lease/grant", json!({"TTL": TTL.as_secs()})).await;
            lease = granted.map(|granted| granted["ID"].clone());
            has_key = false;
        }
        if let Some(id) = &lease {
            let leads = if has_key {
                let renewed = ask("/v3/lease/keepalive", json!({"ID": id})).await;
                match renewed.map(|renewed| renewed["result"].get("TTL").is_some()) {
                    Some(false) => {
                        lease = None;
                        continue;
                    }
                    renewed => renewed.is_some(),
                }
            } else {
                // Write the key if this Patroni still owns it, or else if it is free.
                let put = json!([{"request_put": {"key": key, "value": me, "lease": id}}]);
                let is_mine = json!([{"target": "VALUE", "key": key, "value": me}]);
                let is_free = json!([{"target": "CREATE", "key": key, "create_revision": "0"}]);
                let otherwise = json!([{"request_txn": {"compare": is_free, "success": put}}]);
                let transaction = json!({"compare": is_mine, "success": put, "failure": otherwise});
                let done = ask("/v3/kv/txn", transaction).await;
                has_key = done.is_some_and(|done| {
                    let second = &done["responses"][0]["response_txn"]["succeeded"];
                    done["succeeded"] == true || *second == true
                });
                has_key
            };
            if leads {
                leaders.leads_until(host, began + TTL, incidents);
            }
        }
        Timer::after(LOOP).await;
    }
}
