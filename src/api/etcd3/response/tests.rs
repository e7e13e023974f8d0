use serde_json::{Value as Json, json};

use super::*;

fn header() -> Header {
    Header {
        cluster: 5,
        revision: LogIndex::new(34).unwrap(),
        term: Term::new(2).unwrap(),
    }
}

fn parsed(text: &str) -> Json {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

fn stored(value: &str, lease: Option<&str>) -> Value {
    let mut fields = vec![
        ("value", Value::str(value)),
        ("updated", Value::Float(1.5)),
        ("created", Value::Float(1.5)),
        ("index", Value::Int(9)),
    ];
    fields.extend(lease.map(|lease| ("lease", Value::str(lease))));
    Value::dict(fields)
}

/// The fields of each response as etcd 3.5 sends them, and no other.
#[test]
fn responses_have_etcds_form() {
    let head = json!({"cluster_id": "5", "member_id": "1", "revision": "34", "raft_term": "2"});
    let put = json!([{"response_put": {"header": {"revision": "34"}}}]);
    let deleted =
        json!([{"response_delete_range": {"header": {"revision": "34"}, "deleted": "1"}}]);
    let second = transaction(header(), Some(WriteEffect::Put));
    for (text, expected) in [
        (
            VERSION.into(),
            json!({"etcdserver": "3.5.0", "etcdcluster": "3.5.0"}),
        ),
        (written(header(), WriteEffect::Put), json!({"header": head})),
        (
            written(header(), WriteEffect::Deleted(0)),
            json!({"header": head}),
        ),
        (
            written(header(), WriteEffect::Deleted(9)),
            json!({"header": head, "deleted": "9"}),
        ),
        (transaction(header(), None), json!({"header": head})),
        (
            transaction(header(), Some(WriteEffect::Put)),
            json!({"header": head, "succeeded": true, "responses": put}),
        ),
        (
            transaction(header(), Some(WriteEffect::Deleted(1))),
            json!({"header": head, "succeeded": true, "responses": deleted}),
        ),
        (
            second_transaction(header(), &second),
            json!({"header": head, "responses": [{"response_txn": parsed(&second)}]}),
        ),
        (
            lease(header(), LeaseId(7), 30),
            json!({"header": head, "ID": "7", "TTL": "30"}),
        ),
        (
            renewal(header(), LeaseId(7), Some(30)),
            json!({"result": {"header": head, "ID": "7", "TTL": "30"}}),
        ),
        (
            renewal(header(), LeaseId(7), None),
            json!({"result": {"header": head, "ID": "7"}}),
        ),
        (
            token(header(), "ab"),
            json!({"header": head, "token": "ab"}),
        ),
        (
            watch_created(header()),
            json!({"result": {"header": head, "created": true}}),
        ),
        (
            watch_canceled(header()),
            json!({"result": {"header": head, "canceled": true, "compact_revision": "34"}}),
        ),
        (range(header(), std::iter::empty()), json!({"header": head})),
    ] {
        assert_eq!(parsed(&text), expected);
    }
}

#[test]
fn keys_and_values_are_in_base64_and_defaults_are_left_out() {
    let (one, other) = (stored("v", Some("7")), stored("", None));
    let pairs = [("/b", Record(&other)), ("/a", Record(&one))];
    let pairs = pairs
        .into_iter()
        .map(|(key, stored)| KeyValue { key, stored });
    let told = parsed(&range(header(), pairs));
    let first = json!({
        "key": "L2E=", "create_revision": "9", "mod_revision": "9", "version": "1",
        "value": "dg==", "lease": "7"
    });
    let last = json!({"key": "L2I=", "create_revision": "9", "mod_revision": "9", "version": "1"});
    assert_eq!(told["kvs"], json!([first, last]));
    assert_eq!(told["count"], "2");

    let (key, index) = (Str::from("/a"), LogIndex::new(9).unwrap());
    let gone = LogIndex::new(12).unwrap();
    let changes = [(index, &key, Some(&one)), (gone, &key, None)];
    let told = parsed(&watch_events(header(), changes.into_iter()));
    let deleted = json!({"type": "DELETE", "kv": {"key": "L2E=", "mod_revision": "12"}});
    assert_eq!(told["result"]["events"], json!([{"kv": first}, deleted]));
}

#[test]
fn refusals_have_the_texts_that_patroni_knows() {
    for (refusal, code, text) in [
        (
            Etcd3Error::LeaseNotFound,
            5,
            "etcdserver: requested lease not found",
        ),
        (Etcd3Error::Unavailable, 14, "etcdserver: request timed out"),
        (
            Etcd3Error::StoreFull { is_retried: false },
            8,
            "etcdserver: mvcc: database space exceeded",
        ),
        (
            Etcd3Error::StoreFull { is_retried: true },
            14,
            "etcdserver: mvcc: database space exceeded",
        ),
        (
            Etcd3Error::InvalidToken,
            16,
            "etcdserver: invalid auth token",
        ),
        (Etcd3Error::NoToken, 3, "etcdserver: user name is empty"),
        (
            Etcd3Error::AuthNotEnabled,
            9,
            "etcdserver: authentication is not enabled",
        ),
    ] {
        let body = json!({"error": text, "message": text, "code": code});
        assert_eq!(parsed(&refusal.body()), body);
    }
}

#[test]
fn exhausted_limits_are_named_and_retried() {
    use crate::util::limits::{ETCD3_RESPONSES_BYTES_MAX, HTTP_ANSWERS_MAX, LEASES_MAX};
    for (refusal, limit) in [
        (Etcd3Error::TOO_MANY_LEASES, LEASES_MAX),
        (Etcd3Error::TOO_MANY_AT_ONCE, HTTP_ANSWERS_MAX),
        (Etcd3Error::TOO_MUCH_UNREAD, ETCD3_RESPONSES_BYTES_MAX >> 20),
    ] {
        assert!(refusal.text().contains(&format!("the limit of {limit} ")));
        assert_eq!(parsed(&refusal.body())["code"], 14);
        assert_eq!(refusal.status(), Etcd3Error::Unavailable.status());
    }
}
