use std::assert_matches;

use super::*;

// As Patroni 4.1.5 sends them: "L2E=" is /a, "L2Ev" is /a/, "L2Ew" is /a0, "dg==" is v.

fn parsed(path: &str, body: &str) -> Result<Etcd3Request, Etcd3Error> {
    Etcd3Request::parse(path, body.as_bytes())
}

fn put(lease: Option<u64>) -> Put {
    Put {
        key: "/a".into(),
        value: "v".into(),
        lease: lease.map(LeaseId),
    }
}

fn prefix() -> KeyRange {
    KeyRange::Prefix("/a/".into())
}

#[test]
fn patroni_requests_are_parsed() {
    let transaction = |condition, operation| {
        Etcd3Request::Transaction(Transaction {
            condition,
            operation,
            otherwise: None,
        })
    };
    let at = |index| LogIndex::new(index).unwrap();
    for (path, body, expected) in [
        ("/v3/cluster/member/list", "{}", Etcd3Request::ListMembers),
        (
            "/v3/auth/authenticate",
            r#"{"name": "patroni", "password": "a\"b\u00e4\ud83d\udd11"}"#,
            Etcd3Request::Authenticate {
                name: "patroni".into(),
                password: "a\"b\u{e4}\u{1f511}".into(),
            },
        ),
        (
            "/v3/lease/grant",
            r#"{"TTL": 30}"#,
            Etcd3Request::GrantLease { ttl: 30 },
        ),
        (
            "/v3/lease/keepalive",
            r#"{"ID": "7611824551058828807"}"#,
            Etcd3Request::KeepAlive(LeaseId(7_611_824_551_058_828_807)),
        ),
        (
            "/v3/kv/range",
            r#"{"key": "L2Ev", "range_end": "L2Ew", "serializable": true}"#,
            Etcd3Request::Range {
                keys: prefix(),
                linearizable: false,
            },
        ),
        (
            "/v3/kv/range",
            r#"{"key": "L2E=", "serializable": false}"#,
            Etcd3Request::Range {
                keys: KeyRange::One("/a".into()),
                linearizable: true,
            },
        ),
        (
            "/v3/kv/put",
            r#"{"key": "L2E=", "value": "dg==", "lease": "7"}"#,
            Etcd3Request::Put(put(Some(7))),
        ),
        (
            "/v3/kv/deleterange",
            r#"{"key": "L2Ev", "range_end": "L2Ew"}"#,
            Etcd3Request::Delete(prefix()),
        ),
        (
            "/v3/kv/txn",
            r#"{"compare": [{"target": "CREATE", "create_revision": "0", "key": "L2E="}],
                "success": [{"request_put": {"key": "L2E=", "value": "dg=="}}]}"#,
            transaction(WriteCondition::Absent, Operation::Put(put(None))),
        ),
        (
            "/v3/kv/txn",
            r#"{"compare": [{"target": "MOD", "mod_revision": "14", "key": "L2E="}],
                "success": [{"request_delete_range": {"key": "L2E="}}]}"#,
            transaction(
                WriteCondition::WrittenBy(at(14)),
                Operation::Delete("/a".into()),
            ),
        ),
        (
            "/v3/watch",
            r#"{"create_request": {"key": "L2Ev", "range_end": "L2Ew", "start_revision": "15",
                "filters": []}}"#,
            Etcd3Request::Watch {
                keys: prefix(),
                from: Some(at(15)),
            },
        ),
    ] {
        assert_eq!(parsed(path, body), Ok(expected), "{path} {body}");
    }
}

#[test]
fn only_the_fields_of_64_bits_are_put_in_quotes() {
    for (body, expected) in [
        (r#"{"TTL" : 30 ,"ID":7}"#, r#"{"TTL":"30" ,"ID":"7"}"#),
        (r#"{"lease": 7"#, r#"{"lease":"7""#),
    ] {
        assert_eq!(numbers_as_text(body.as_bytes()), expected.as_bytes());
    }
    for same in [
        r#"{"lease": "7", "ID": null, "key": 1234}"#,
        r#"{"name": "ID", "password": "\"ID\": 7"}"#,
    ] {
        assert_eq!(numbers_as_text(same.as_bytes()), same.as_bytes());
    }
}

#[test]
fn nested_transaction_for_the_leader_key_is_parsed() {
    let body = r#"{
        "compare": [{"key": "L2E=", "target": "VALUE", "value": "dg=="}],
        "success": [{"request_put": {"key": "L2E=", "value": "dg==", "lease": "7"}}],
        "failure": [{"request_txn": {
            "compare": [{"key": "L2E=", "target": "CREATE", "create_revision": "0"}],
            "success": [{"request_put": {"key": "L2E=", "value": "dg==", "lease": "7"}}]}}]}"#;
    let attempt = |condition, otherwise| Transaction {
        condition,
        operation: Operation::Put(put(Some(7))),
        otherwise,
    };
    let second = Some(Box::new(attempt(WriteCondition::Absent, None)));
    let expected = attempt(WriteCondition::Value("v".into()), second);
    assert_eq!(
        parsed("/v3/kv/txn", body),
        Ok(Etcd3Request::Transaction(expected))
    );
}

#[test]
fn unsupported_and_invalid_requests_are_rejected() {
    let txn = |compare: &str, success: &str| {
        format!(r#"{{"compare": [{compare}], "success": [{success}]}}"#)
    };
    let put = r#"{"request_put": {"key": "L2E=", "value": "dg=="}}"#;
    let delete = r#"{"request_delete_range": {"key": "L2E="}}"#;
    let absent = r#"{"target": "CREATE", "create_revision": "0", "key": "L2E="}"#;
    let unwritten = r#"{"target": "MOD", "mod_revision": "0", "key": "L2E="}"#;
    let other_key = r#"{"target": "CREATE", "create_revision": "0", "key": "L2I="}"#;
    let created = r#"{"target": "CREATE", "create_revision": "7", "key": "L2E="}"#;
    let wrong_number = r#"{"target": "MOD", "mod_revision": "x", "key": "L2E="}"#;
    for (path, body, refusal) in [
        ("/v3/kv/nosuch", "{}".into(), Etcd3Error::UnknownPath),
        (
            "/v3/lease/revoke",
            r#"{"ID": "7"}"#.into(),
            Etcd3Error::UnknownPath,
        ),
        ("/v3/kv/put", String::new(), Etcd3Error::Unsupported),
        (
            "/v3/kv/put",
            r#"{"key": 12}"#.into(),
            Etcd3Error::Unsupported,
        ),
        (
            "/v3/kv/put",
            r#"{"key": "L2E=", "prev_kv": true}"#.into(),
            Etcd3Error::Unsupported,
        ),
        // A range that is not a prefix: from /a to /c.
        (
            "/v3/kv/range",
            r#"{"key": "L2E=", "range_end": "L2M="}"#.into(),
            Etcd3Error::Unsupported,
        ),
        (
            "/v3/kv/txn",
            txn(&format!("{absent}, {absent}"), put),
            Etcd3Error::Unsupported,
        ),
        (
            "/v3/kv/txn",
            txn(absent, &format!("{put}, {put}")),
            Etcd3Error::Unsupported,
        ),
        ("/v3/kv/txn", txn(absent, "{}"), Etcd3Error::Unsupported),
        ("/v3/kv/txn", txn(other_key, put), Etcd3Error::Unsupported),
        ("/v3/kv/txn", txn(created, put), Etcd3Error::Unsupported),
        // H1: deleting a missing key.
        ("/v3/kv/txn", txn(absent, delete), Etcd3Error::Unsupported),
        (
            "/v3/kv/txn",
            txn(unwritten, delete),
            Etcd3Error::Unsupported,
        ),
    ] {
        assert_eq!(parsed(path, &body), Err(refusal), "{path} {body}");
    }
    for (path, body) in [
        ("/v3/lease/grant", r#"{"TTL": 0}"#.into()),
        ("/v3/lease/grant", r#"{"TTL": 4294967297}"#.into()),
        ("/v3/lease/keepalive", r#"{"ID": "-1"}"#.into()),
        ("/v3/kv/put", r#"{"key": "L2E"}"#.into()),
        ("/v3/kv/put", r#"{"key": "/w=="}"#.into()), // Not UTF-8.
        ("/v3/kv/txn", txn(wrong_number, put)),
    ] {
        let refused = parsed(path, &body);
        assert_matches!(
            refused,
            Err(Etcd3Error::Invalid(_)),
            "{path} {body}: {refused:?}"
        );
    }
}
