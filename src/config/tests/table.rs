//! Properties of every row of `keys`, and a comparison of the JSON reader with `serde_json`.

use std::net::IpAddr;

use super::Folder;
use crate::config::patroni;
use crate::config::schema::keys;
use crate::config::schema::section::Section;
use crate::config::schema::setting::{Setting, ValueKind};
use crate::config::source::variables;
use crate::config::syntax::json;
use crate::config::{ConfigError, ConfigSource, Env, Ntp, Place, load};

/// Each row with the keys of its object.
fn rows(keys: &'static [Setting]) -> Vec<(&'static Setting, &'static [Setting])> {
    let with_inner = |row: &'static Setting| [vec![(row, keys)], rows(row.keys())].concat();
    keys.iter().flat_map(with_inner).collect()
}

fn read(text: &str, keys: &'static [Setting]) -> Result<Section, ConfigError> {
    json::read(text, &Place::top("t"), keys)
}

#[test]
fn each_key_accepts_its_type_or_null_and_rejects_duplicates() {
    for (row, keys) in rows(keys::FILE) {
        let name = row.name;
        let with = |value: &str| read(&format!("{{\"{name}\": {value}}}"), keys);
        let right = match row.kind {
            ValueKind::Text => "\"hunter2\"",
            ValueKind::Flag => "true",
            ValueKind::Seconds(_) | ValueKind::Whole(_) => "7",
            ValueKind::Texts | ValueKind::CommandLines | ValueKind::Objects(..) => "[]",
            ValueKind::Zones | ValueKind::Object(_) => "{}",
        };
        let refusal = format!(
            "t: {name}: the value has the wrong type; write {}",
            row.example
        );
        for value in ["\"hunter2\"", "true", "7", "[]", "{}"] {
            let found = with(value).map(|section| section.has(name));
            let expected = (value == right).then_some(true).ok_or(refusal.clone());
            assert_eq!(found.map_err(|error| error.to_string()), expected);
        }
        assert!(with("null").unwrap().is_empty(), "{name}");
        let twice = with(&format!("null, \"{name}\": {right}")).err().unwrap();
        assert!(twice.to_string().contains("given twice"), "{twice}");
    }
}

#[test]
fn a_variable_sets_its_key_and_no_other() {
    for (row, keys) in rows(keys::FILE) {
        let Some(variable) = row.variable else {
            continue;
        };
        let value = match row.kind {
            ValueKind::Zones => "pg1=a",
            _ if row.name == "partner_addrs" => "pg1:1",
            _ => "1",
        };
        let env = Env::default().with(variable, value);
        let mut section = Section::new(Place::top("t"), keys);
        variables::overlay(&mut section, &env).unwrap();
        patroni::overlay(&mut section, &env, &mut Vec::new()).unwrap();
        let set: Vec<_> = keys.iter().filter(|it| section.has(it.name)).collect();
        assert!(set.len() == 1 && set[0].name == row.name, "{variable}");
        assert!(variable.ends_with(&row.name.to_uppercase()), "{variable}");
    }
}

#[test]
fn settings_that_check_config_omits_reach_their_fields() {
    let key = "YNqHbfBQKaGvzefSSbeVs0UZnSDh8eU4gJTJmZzVZ1A=";
    let signer = "RWQf6LRCGA9i53mlYecO4IzT51TGPpvWucNSCh1CBM0QTaLn73Y7GFO3";
    let text = r#"{
        "http": {"hosts": ["W.example"]}, "probe": {"md5": true},
        "clusters": [{"name": "a", "self_addr": "10.0.0.9:1", "partner_addrs": ["b:1"],
            "adopt": "x", "reset": "y", "member_zones": {"pg1": "z"}}],
        "appliance": {"dns": ["10.0.0.1"], "ntp": [], "mdns": true, "factory_reset": "today",
            "update_keys": ["SIGNER"], "update_from": "http://u/", "update_hour": 3,
            "wireguard": {"address": "10.99.0.9/24", "private_key": "KEY", "listen_port": 65535,
                "peers": [{"public_key": "KEY", "allowed_ips": ["10.99.0.1"], "keepalive": 0}]}}
    }"#;
    let folder = Folder::new();
    let text = text.replace("KEY", key).replace("SIGNER", signer);
    let file = folder.write("pg-witness.json", 0o600, &text);
    let config = load(&ConfigSource::named(Some(file)), &Env::default()).unwrap();
    assert_eq!(config.http.unwrap().hosts, ["w.example"]);
    assert!(config.probe.md5);
    let cluster = &config.clusters[0];
    assert_eq!(cluster.repair.adopt.as_deref(), Some("x"));
    assert_eq!(cluster.repair.reset.as_deref(), Some("y"));
    assert_eq!(cluster.placement.member_zones["pg1"], "z");
    let card = config.appliance.unwrap();
    assert_eq!(card.dns, [IpAddr::from([10, 0, 0, 1])]);
    assert_eq!((card.ntp, card.mdns), (Ntp::Servers(Vec::new()), true));
    assert_eq!(card.factory_reset.as_deref(), Some("today"));
    assert_eq!(
        (card.update.keys, card.update.hour),
        (vec![signer.into()], 3)
    );
    assert_eq!(card.update.from.unwrap().server.host, "u");
    let tunnel = card.wireguard.unwrap();
    assert_eq!(tunnel.private_key.unwrap().expose(), key.as_bytes());
    assert_eq!((tunnel.listen_port, tunnel.peers[0].keepalive), (65535, 0));
}

#[test]
fn a_file_that_ends_too_soon_is_refused_at_its_end() {
    for (text, place) in [
        ("{\"zone\": \"a\",\n \"log\": {}\n\n", "line 2, column 10"),
        ("{\"zone\": \"a\",\n \"data_dir\": \n", "line 2, column 12"),
        (
            "{\"zone\": \"\u{e9}\", \"data_dir\": \"/d}\n",
            "line 1, column 31",
        ),
    ] {
        let refused = read(text, keys::FILE).err().unwrap().to_string();
        let expected = format!("t: {place}: not JSON: EOF");
        assert!(refused.starts_with(&expected), "{refused}");
    }
}

proptest::proptest! {
    #[test]
    fn a_text_is_read_as_serde_json_reads_it(
        inside in r#"([a"/bfnrtu0é🔑]|\\|\\u(00e9|d83d|dd11|D7FF|12)){0,8}"#
    ) {
        let text = format!("{{\"zone\": \"{inside}\"}}");
        let ours = read(&text, keys::FILE).ok();
        let theirs = serde_json::from_str::<serde_json::Value>(&text).ok();
        proptest::prop_assert_eq!(
            ours.as_ref().map(|top| top.text("zone").unwrap().value.as_str()),
            theirs.as_ref().map(|top| top["zone"].as_str().unwrap())
        );
    }
}
