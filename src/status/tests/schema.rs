//! `/status.json` is what `image/monitoring/status.schema.json` says: a key that is
//! added, removed or changed here must be changed there too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::UNIX_EPOCH;

use serde_json::Value as Json;

use super::*;

/// What is wrong with a value, by its place; enough of JSON Schema for that file.
fn check(schema: &Json, root: &Json, value: &Json, at: &str, wrong: &mut Vec<String>) {
    if let Some(reference) = schema["$ref"].as_str() {
        let target = root.pointer(reference.trim_start_matches('#'));
        check(target.expect(reference), root, value, at, wrong);
    }
    if let Some(choices) = schema["anyOf"].as_array() {
        let fits = |choice| {
            let mut wrong = Vec::new();
            check(choice, root, value, at, &mut wrong);
            wrong
        };
        let each: Vec<_> = choices.iter().map(fits).collect();
        if !each.iter().any(Vec::is_empty) {
            wrong.extend(each.into_iter().flatten());
        }
    }
    let is = |kind: &str| match kind {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "integer" => value.is_i64() || value.is_u64(),
        "string" => value.is_string(),
        "array" => value.is_array(),
        "object" => value.is_object(),
        other => panic!("{other}"),
    };
    let fits = match &schema["type"] {
        Json::Null => true,
        Json::String(kind) => is(kind),
        kinds => kinds
            .as_array()
            .unwrap()
            .iter()
            .any(|kind| is(kind.as_str().unwrap())),
    };
    let listed = schema["enum"]
        .as_array()
        .is_none_or(|all| all.contains(value));
    let constant = schema.get("const").is_none_or(|it| it == value);
    let positive = schema.get("minimum").is_none() || !value.is_i64() || value.is_u64();
    if !(fits && listed && constant && positive) {
        wrong.push(format!("{at}: {value}"));
    }
    for (number, item) in value.as_array().into_iter().flatten().enumerate() {
        check(
            &schema["items"],
            root,
            item,
            &format!("{at}/{number}"),
            wrong,
        );
    }
    let (Some(object), Some(known)) = (value.as_object(), schema["properties"].as_object()) else {
        return;
    };
    for (key, value) in object {
        match known.get(key) {
            Some(schema) => check(schema, root, value, &format!("{at}/{key}"), wrong),
            None => wrong.push(format!("{at}/{key} is not in the schema")),
        }
    }
    for key in schema["required"].as_array().into_iter().flatten() {
        if !object.contains_key(key.as_str().unwrap()) {
            wrong.push(format!("{at}/{key} is missing"));
        }
    }
}

fn printed(clusters: Vec<Assessment>) -> Json {
    let overview = Overview {
        watcher: Watcher::default(),
        clusters,
    };
    let text: String = json::status(&overview).collect();
    serde_json::from_str(&text).unwrap()
}

fn shipped_schema() -> Json {
    let schema = std::fs::read_to_string("image/monitoring/status.schema.json").unwrap();
    serde_json::from_str(&schema).unwrap()
}

#[test]
fn the_status_is_as_its_schema_says() {
    let schema = shipped_schema();
    let mut asked = Case::healthy();
    asked.set("failover", r#"{"leader": "a", "member": "b"}"#);
    let mut failed_over = Case::healthy().judged();
    failed_over.postgresql[0].scope.failovers.push(Failover {
        number: 1,
        scope: "orders".into(),
        path: "/service/orders".into(),
        from: Some("b".into()),
        to: "a".into(),
        timeline: Some(3),
        at: UNIX_EPOCH,
        without_ms: Some(18_000),
        cause: FailoverCause::Expired,
        is_of_maintenance: false,
        trigger: None,
        loss: Default::default(),
    });
    let mut silent = without_vote(0).clusters.remove(0);
    silent.raft.etcd3 = Some(Etcd3Clients::default());
    silent
        .certificates
        .push(crate::failover::WatchedCertificate::example("a"));
    failed_over.maintenance = Some(Default::default());
    failed_over.incomplete_updates.push(Default::default());
    let status = printed(vec![asked.judged(), failed_over, silent]);
    let mut wrong = Vec::new();
    check(&schema, &schema, &status, "", &mut wrong);
    assert_eq!(wrong, [""; 0]);
    // It notices.
    let mut other = status;
    other["status"]["clusters"][1]["postgresql"][0]["failovers"][0]["cause"] = "x".into();
    other["status"]["watcher"]["new"] = 1.into();
    check(&schema, &schema, &other, "", &mut wrong);
    assert_eq!(wrong.len(), 2, "{wrong:?}");
}

/// Collects the values of each `enum` below `schema`, by their place.
fn enumerations(schema: &Json, at: &str, found: &mut BTreeMap<String, BTreeSet<String>>) {
    if let Some(values) = schema["enum"].as_array() {
        let codes = values.iter().filter_map(Json::as_str).map(String::from);
        found.insert(
            at.replace("/$defs/", "").replace("/properties", ""),
            codes.collect(),
        );
    }
    for (key, child) in schema.as_object().into_iter().flatten() {
        enumerations(child, &format!("{at}/{key}"), found);
    }
    for (index, child) in schema.as_array().into_iter().flatten().enumerate() {
        enumerations(child, &format!("{at}/{index}"), found);
    }
}

#[test]
fn each_enumeration_of_the_schema_has_the_codes_of_its_type() {
    use crate::failover::*;
    fn codes(all: impl serde::Serialize) -> BTreeSet<String> {
        serde_json::from_value(serde_json::to_value(all).unwrap()).unwrap()
    }
    let types = [
        (
            "watcher/start-cause",
            codes(crate::appliance::host::start::StartCause::ALL),
        ),
        ("raft-member/disk-fault", codes(DiskFault::ALL)),
        ("sync-mode", codes(crate::patroni::SyncMode::ALL)),
        ("failover-answer", codes(FailoverAnswer::ALL)),
        ("failover/trigger", codes(Trigger::ALL)),
        ("failover-cause", codes(FailoverCause::ALL)),
        ("level", codes(Level::ALL)),
        ("what-if/outcome", codes(Outcome::ALL)),
        ("machine-risk/role", codes(HostRole::ALL)),
        ("machine-risk/up", codes(Seen::ALL)),
        ("line-risk/up", codes(Seen::ALL)),
        ("check/name", codes(CheckName::ALL)),
        ("check/state", codes(CheckState::ALL)),
        ("writes-answer", codes(WritesAnswer::ALL)),
        ("writes/basis", codes(Basis::ALL)),
        ("loss/kind", codes(LossKind::ALL)),
        ("watched-certificate/kind", codes(CertificateKind::ALL)),
        ("watched-certificate/state", codes(CertificateState::ALL)),
        ("condition/state", codes(ServiceState::ALL)),
    ];
    let mut found = BTreeMap::new();
    enumerations(&shipped_schema(), "", &mut found);
    for (place, expected) in types {
        assert_eq!(found.remove(place), Some(expected), "{place}");
    }
    assert!(found.is_empty(), "no type is listed for {found:?}");
}
