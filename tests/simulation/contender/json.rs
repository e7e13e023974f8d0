//! Converts the operations of a history to and from the format of etcd's JSON gateway.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::linearizability::history::{Condition, KeyValue, Lease, Response, Write};

/// The path and body of a request.
pub type Post = (&'static str, Value);

/// Reads all keys in a directory, as Patroni does.
pub fn range(directory: &str) -> Post {
    let [key, end] = ['/', '0'].map(|last| STANDARD.encode(format!("{directory}{last}")));
    ("/v3/kv/range", json!({"key": key, "range_end": end}))
}

/// Extracts one key from a range response.
pub fn found(answer: &Value, key: &str) -> Response {
    let key = STANDARD.encode(key);
    let mut pairs = answer["kvs"].as_array().into_iter().flatten();
    let Some(pair) = pairs.find(|pair| pair["key"] == key) else {
        return Response::NotFound;
    };
    let value = STANDARD.decode(pair["value"].as_str().unwrap()).unwrap();
    Response::Found(KeyValue {
        value: str::from_utf8(&value).unwrap().parse().unwrap(),
        revision: number(&pair["mod_revision"]),
        lease: pair.get("lease").map(number),
    })
}

/// Builds a write. Conditions become nested transactions that are tried in order.
pub fn write(key: &str, write: Write, conditions: &[Condition]) -> Post {
    let key = STANDARD.encode(key);
    let encoded = |value: u64| STANDARD.encode(value.to_string());
    let (path, name, body) = match write {
        Write::Put(value, lease) => {
            let lease = lease.map_or(0, |lease| lease.id);
            let body = json!({"key": key, "value": encoded(value), "lease": lease});
            ("/v3/kv/put", "request_put", body)
        }
        Write::Delete => (
            "/v3/kv/deleterange",
            "request_delete_range",
            json!({"key": key}),
        ),
    };
    let transactions = conditions.iter().map(|condition| {
        let (target, field, wanted) = match condition {
            Condition::Absent => ("CREATE", "create_revision", json!(0)),
            Condition::Value(value) => ("VALUE", "value", json!(encoded(*value))),
            Condition::Revision(seen) => ("MOD", "mod_revision", json!(seen.revision)),
        };
        let compare = json!({"key": key, "target": target, field: wanted});
        json!({"compare": [compare], "success": [{name: body}]})
    });
    let nested = transactions.rev().reduce(|second, mut first| {
        first["failure"] = json!([{"request_txn": second}]);
        first
    });
    nested.map_or((path, body), |transaction| ("/v3/kv/txn", transaction))
}

/// Decodes the response to a write.
pub fn written(answer: &Value, write: Write, conditions: &[Condition]) -> Response {
    let second = &answer["responses"][0]["response_txn"];
    let is_made = match (write, conditions) {
        (Write::Put(..), []) => true,
        (Write::Delete, []) => answer.get("deleted").is_some(),
        _ => answer["succeeded"] == true || second["succeeded"] == true,
    };
    match is_made {
        true => Response::Written(number(&answer["header"]["revision"])),
        false => Response::NotWritten,
    }
}

pub fn grant(ttl: Duration) -> Post {
    ("/v3/lease/grant", json!({"TTL": ttl.as_secs()}))
}

pub fn granted(answer: &Value) -> Lease {
    Lease {
        id: number(&answer["ID"]),
        ttl: Duration::from_secs(number(&answer["TTL"])),
    }
}

pub fn renew(lease: Lease) -> Post {
    ("/v3/lease/keepalive", json!({"ID": lease.id}))
}

pub fn renewed(answer: &Value) -> Response {
    match answer["result"].get("TTL") {
        Some(_) => Response::Renewed,
        None => Response::Refused,
    }
}

fn number(text: &Value) -> u64 {
    text.as_str().unwrap().parse().unwrap()
}
