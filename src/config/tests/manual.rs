//! The manual names every key and variable that is accepted, and its examples work.

use super::Folder;
use crate::config::schema::keys;
use crate::config::schema::setting::names;
use crate::config::source::variables;
use crate::config::{ConfigSource, Election, Env, Etcd3Section, load};

/// The words in backticks of the first column of the table of the manual whose head
/// begins with `head`.
fn documented(head: &str) -> Vec<String> {
    let manual = include_str!("../../manual/configuration.md");
    let from = manual.find(head).unwrap();
    let table = manual[from..].lines().skip(2);
    let rows = table.take_while(|line| line.starts_with("| `"));
    let cells = rows.map(|row| row.split('|').nth(1).unwrap());
    let words = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    let mut words: Vec<String> = words.map(Into::into).collect();
    words.sort();
    words
}

#[test]
fn the_manual_documents_what_is_accepted() {
    for (head, keys) in [
        ("| key | environment |", keys::of_raft()),
        ("| key of a cluster |", names(keys::CLUSTER)),
        ("| key of `\"probe\": {...}` |", names(keys::PROBE)),
        ("| key of `http` in the JSON |", names(keys::HTTP)),
        ("| key of `appliance` |", names(keys::APPLIANCE)),
        ("| key of `wireguard` |", names(keys::WIREGUARD)),
    ] {
        let mut accepted: Vec<String> = keys.iter().map(|key| (*key).to_owned()).collect();
        accepted.sort();
        assert_eq!(documented(head), accepted, "{head}");
    }
    let manual = concat!(
        include_str!("../../manual/configuration.md"),
        include_str!("../../manual/appliance.md")
    );
    let internal = [
        "PG_WITNESS_APPLIANCE",
        "PG_WITNESS_BOOTSTRAP",
        "PG_WITNESS_BUG",
        "PG_WITNESS_DEMO",
        "PG_WITNESS_DISK",
        "PG_WITNESS_HURRY",
        "PG_WITNESS_NOTIFY_",
        "PG_WITNESS_PROBE_",
        "PG_WITNESS_SEEDS",
        "PG_WITNESS_STOP_ENGINES_AFTER_MS",
        "PG_WITNESS_SYSTEM",
        "PG_WITNESS_TRIAL",
        "PG_WITNESS_WATCHDOG",
    ];
    for name in variables::known().iter().filter(|n| !internal.contains(n)) {
        assert!(manual.contains(&format!("`{name}")), "{name}");
    }
    for name in [
        "PATRONI_LOG_LEVEL",
        "PATRONI_SCOPE",
        "PATRONI_CONFIGURATION",
    ] {
        assert!(manual.contains(&format!("`{name}`")), "{name}");
    }
    let card = include_str!("../../../image/card/pg-witness.example.txt");
    for key in names(keys::APPLIANCE) {
        assert!(card.contains(&format!("\"{key}\"")), "{key}");
    }
}

#[test]
fn the_examples_of_notifications_can_be_pasted() {
    let page = include_str!("../../manual/notifications.md");
    let folder = Folder::new();
    let mut targets = Vec::new();
    for block in page
        .split("\n\n")
        .filter(|block| block.starts_with("    \"notify\""))
    {
        let json = format!(
            "{{\"data_dir\": \"/d\", \"clusters\": [{{\"name\": \"a\", \"self_addr\": \"a:1\", \
             \"partner_addrs\": [\"b:1\"]}}],\n{block}}}"
        );
        let source = ConfigSource {
            file: Some(folder.write("pg-witness.json", 0o600, &json)),
            ..ConfigSource::default()
        };
        let notify = load(&source, &Env::default()).unwrap().notify;
        targets.extend(notify.targets.iter().map(|it| it.channel.to_string()));
        targets.extend(notify.alive_url.map(|url| url.to_string()));
    }
    let expected = [
        "syslog udp://10.0.0.5:514",
        "syslog tcp://10.0.0.6:514",
        "syslog tls://logs.example.org:6514",
        "http://10.0.0.5:9093/... (alertmanager)",
        "https://ntfy.sh:443/... (ntfy)",
        "https://hooks.slack.com:443/... (slack)",
        "http://10.0.0.5:8080/... (json)",
        "mail to dba@example.org by 10.0.0.5:25",
        "command logger ...",
        "https://hc-ping.com:443/...",
    ];
    assert_eq!(targets, expected);
    for name in [keys::NOTIFY, keys::NOTIFY_HTTP, keys::NOTIFY_SMTP]
        .map(names)
        .concat()
    {
        let quoted = [format!("\"{name}\""), format!("`{name}`")];
        assert!(quoted.iter().any(|it| page.contains(it)), "{name}");
    }
}

#[test]
fn the_example_of_a_data_nodes_member_can_be_pasted() {
    let page = include_str!("../../manual/configuration.md");
    for key in names(keys::ETCD3) {
        assert!(page.contains(&format!("`{key}`")), "{key}");
    }
    let example = page.split("\n\n").find(|block| block.starts_with("    {"));
    let folder = Folder::new();
    folder.write("orders.password", 0o600, "hunter2");
    let password = folder.write("etcd3.password", 0o600, "DCS_PASSWORD");
    let directory = password.parent().unwrap().to_str().unwrap();
    let json = example.unwrap().replace("/etc/pg-witness", directory);
    let source = ConfigSource {
        file: Some(folder.write("config", 0o600, &json)),
        ..ConfigSource::default()
    };
    let config = load(&source, &Env::default()).unwrap();
    let cluster = &config.clusters[0];
    let etcd3 = cluster.etcd3.as_ref().unwrap();
    assert_eq!(etcd3.url, "http://127.0.0.1:2379");
    let generated = Etcd3Section::new("DCS_PASSWORD");
    assert_eq!(etcd3.login, generated.login);
    assert!(page.contains(&generated.yaml().replace('\n', "\n    ")));
    assert_eq!(cluster.election, Election::Equal);
}

/// Returns the name and the text of a complete file with this block of the manual, or `None` if the
/// block is not pg-witness's configuration.
fn completed(block: &str) -> Option<(&'static str, String)> {
    let example = block.strip_prefix("    ")?.replace("\n    ", "\n");
    if example.starts_with("scope:") || example.contains("\"clusters\"") {
        return Some(("config", example));
    }
    if example.starts_with('{') {
        return Some(("conf.d/billing.json", example));
    }
    let (key, _) = example.strip_prefix('"')?.split_once('"')?;
    let addition = format!(", {example}");
    let json = if names(keys::CLUSTER).contains(&key) {
        witness_json(&addition, "")
    } else {
        witness_json("", &addition)
    };
    Some(("config", json))
}

fn witness_json(in_cluster: &str, at_top_level: &str) -> String {
    format!(
        r#"{{"data_dir": "/d", "clusters": [{{"name": "orders", "self_addr": "10.0.3.9:2222",
            "partner_addrs": ["10.0.1.1:2222", "10.0.2.1:2222"]{in_cluster}}}]{at_top_level}}}"#
    )
}

#[test]
fn each_section_with_settings_has_examples_that_load() {
    let page = include_str!("../../manual/configuration.md");
    for section in page.split("\n## ").skip(1) {
        let heading = section.lines().next().unwrap();
        let examples: Vec<_> = section.split("\n\n").filter_map(completed).collect();
        assert_eq!(examples.is_empty(), heading == "Reloading", "{heading}");
        for (name, text) in examples {
            let folder = Folder::new();
            for owner in ["orders", "billing", "etcd3", "probe"] {
                folder.write(&format!("{owner}.password"), 0o600, "hunter2");
            }
            let file = folder.write("config", 0o600, &witness_json("", ""));
            let directory = file.parent().unwrap().to_str().unwrap();
            folder.write(name, 0o600, &text.replace("/etc/pg-witness", directory));
            let source = ConfigSource {
                file: Some(file),
                ..ConfigSource::default()
            };
            let config = load(&source, &Env::default()).expect(heading);
            let clusters = if name == "config" { 1 } else { 2 };
            assert_eq!(config.clusters.len(), clusters, "{heading}");
        }
    }
}
