//! Runs the tables in `tests/data/config/`. Each case has an input and its expected result, in a
//! form that a person can read and extend.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use super::schema::keys;
use super::syntax::node::{YamlKey, YamlNode};
use super::syntax::{json, yaml};
use super::*;
use crate::cli::check_config;
use crate::util::limits;

mod card;
mod files;
mod manual;
mod selection;
mod table;
mod yaml_syntax;

/// A temporary directory for one test. It is removed on drop.
pub struct Folder(PathBuf);

impl Folder {
    pub fn new() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("pg-witness-config-{}-{count}", std::process::id());
        let path = std::env::temp_dir().join(name);
        fs::create_dir(&path).unwrap();
        Self(path)
    }

    pub fn write(&self, name: &str, mode: u32, text: &str) -> PathBuf {
        let path = self.0.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        path
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).unwrap();
    }
}

/// One case of a table. The header of each table describes the format.
#[derive(Default)]
struct Case {
    title: String,
    env: Vec<(String, String)>,
    files: Vec<(String, u32, String)>,
    load: Option<String>,
    default: Option<String>,
    as_controller: bool,
    refused: bool,
    expected: Vec<String>,
}

fn cases(table: &str) -> Vec<Case> {
    let mut cases: Vec<Case> = Vec::new();
    let mut outcome = false;
    for line in table.lines().skip_while(|line| !line.starts_with("=== ")) {
        if let Some(title) = line.strip_prefix("=== ") {
            outcome = false;
            cases.push(Case {
                title: title.into(),
                ..Case::default()
            });
            continue;
        }
        let case = cases.last_mut().unwrap();
        if let Some(word) = line.strip_prefix("--- ") {
            outcome = true;
            case.refused = word == "refused";
            assert!(case.refused || word == "accepted", "{}", case.title);
        } else if outcome {
            if !line.trim().is_empty() {
                case.expected.push(line.to_owned());
            }
        } else if let Some(variable) = line.strip_prefix("$ ") {
            let (name, value) = variable.split_once('=').unwrap();
            let value = value.replace("\\n", "\n");
            case.env.push((name.into(), value));
        } else if let Some(name) = line.strip_prefix("? ") {
            case.default = Some(name.into());
        } else if let Some(file) = line.strip_prefix("> ") {
            let (name, mode) = file.split_once(' ').unwrap_or((file, "600"));
            let mode = u32::from_str_radix(mode, 8).unwrap();
            case.files.push((name.into(), mode, String::new()));
        } else if let Some(load) = line.strip_prefix("@ ") {
            case.as_controller = load.starts_with("patroni_raft_controller");
            case.load = load.split(' ').nth(1).map(Into::into);
        } else if let Some((_, _, text)) = case.files.last_mut() {
            writeln!(text, "{line}").unwrap();
        }
    }
    cases
}

/// Loads a case. Returns the result and its report, without the path of the temporary directory.
fn outcome(case: &Case) -> (Result<Config, ConfigError>, String) {
    let folder = Folder::new();
    let within = format!("{}/", folder.0.display());
    for (name, mode, text) in &case.files {
        folder.write(name, *mode, &text.replace("$DIR/", &within));
    }
    let named = case
        .load
        .as_ref()
        .or(case.files.first().map(|(name, ..)| name));
    let source = ConfigSource {
        file: named
            .filter(|name| *name != "nothing")
            .map(|name| folder.0.join(name)),
        default_file: case.default.as_ref().map(|name| folder.0.join(name)),
        as_controller: case.as_controller,
        log_format: None,
    };
    let env = case
        .env
        .iter()
        .map(|(name, value)| (name.clone(), value.replace("$DIR/", &within)))
        .collect();
    let result = load(&source, &env);
    let told = match &result {
        Ok(config) => check_config::report(config),
        Err(error) => error.to_string(),
    };
    let words = told.lines().map(|line| line.split_whitespace());
    let lines: Vec<String> = words
        .map(|line| line.collect::<Vec<_>>().join(" "))
        .collect();
    (result, lines.join("\n").replace(&within, ""))
}

fn check(table: &str) {
    let cases = cases(table);
    assert!(cases.len() > 5, "the table was not understood");
    let mut wrong = String::new();
    for case in &cases {
        let (result, told) = outcome(case);
        let fits = result.is_err() == case.refused
            && !case.expected.is_empty()
            && if case.refused {
                told == case.expected.join("\n")
            } else {
                case.expected
                    .iter()
                    .all(|line| match line.strip_prefix("not ") {
                        Some(line) => !told.lines().any(|told| told.starts_with(line)),
                        None => told.lines().any(|told| told == line),
                    })
            };
        if !fits {
            writeln!(wrong, "=== {}\n{told}\n", case.title).unwrap();
        }
        // S11: every secret in the tables contains this word.
        let debug = format!("{:?}", result);
        assert!(!told.contains("hunter2"), "{}: {told}", case.title);
        assert!(!debug.contains("hunter2"), "{}: {debug}", case.title);
    }
    assert!(wrong.is_empty(), "these went otherwise:\n{wrong}");
}

#[test]
fn patroni_yaml() {
    check(include_str!("../../../tests/data/config/patroni.txt"));
}

#[test]
fn tls_settings() {
    check(include_str!("../../../tests/data/config/tls.txt"));
}

#[test]
fn own_json() {
    check(include_str!("../../../tests/data/config/json.txt"));
}

#[test]
fn environment() {
    check(include_str!("../../../tests/data/config/environment.txt"));
}

/// Formats a value as `tests/integration/python/yaml_scalars.py` does.
fn canonical(node: &YamlNode) -> String {
    match node {
        YamlNode::Null => "none".into(),
        YamlNode::Bool(true) => "bool True".into(),
        YamlNode::Bool(false) => "bool False".into(),
        YamlNode::Int(Some(value)) => format!("int {value}"),
        YamlNode::Int(None) => "int large".into(),
        YamlNode::Float(value) if value.is_nan() => "float nan".into(),
        YamlNode::Float(value) => format!("float {:016x}", value.to_bits()),
        YamlNode::Text(text) => format!("str{}", python_json(text)),
        YamlNode::Bytes(bytes) => bytes.iter().fold("bytes ".into(), |mut text, byte| {
            write!(text, "{byte:02x}").unwrap();
            text
        }),
        YamlNode::Time => "time".into(),
        YamlNode::List(list) => {
            let list: Vec<String> = list.iter().map(canonical).collect();
            format!("[{}]", list.join(", "))
        }
        YamlNode::Map(map) => {
            let mut pairs: Vec<String> = map
                .iter()
                .map(|(key, node)| match key {
                    YamlKey::Text(text) => format!("{}: {}", python_json(text), canonical(node)),
                    YamlKey::Other(text) => format!("{text}: {}", canonical(node)),
                })
                .collect();
            pairs.sort();
            format!("{{{}}}", pairs.join(", "))
        }
    }
}

/// `json.dumps` of a text.
fn python_json(text: &str) -> String {
    let mut json = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => json.push_str("\\\""),
            '\\' => json.push_str("\\\\"),
            '\n' => json.push_str("\\n"),
            '\t' => json.push_str("\\t"),
            '\r' => json.push_str("\\r"),
            ' '..='~' => json.push(c),
            c => {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    write!(json, "\\u{unit:04x}").unwrap();
                }
            }
        }
    }
    json.push('"');
    json
}

#[test]
fn yaml_is_read_as_pyyaml_reads_it() {
    let table = include_str!("../../../tests/data/config/yaml_scalars.txt");
    let mut wrong = String::new();
    let mut count = 0;
    for line in table.lines() {
        let (document, expected) = line.split_once('\t').unwrap();
        let mut buffer = [0; 4096];
        let (document, _): (String, _) =
            serde_json_core::from_str_escaped(document, &mut buffer).unwrap();
        let read = yaml::parse(&document, &Place::top("t"));
        let read = read.map_or_else(|_| "error".into(), |node| canonical(&node));
        if read != expected {
            writeln!(wrong, "{document:?}: PyYAML {expected}, here {read}").unwrap();
        }
        count += 1;
    }
    assert!(count > 1000);
    assert!(wrong.is_empty(), "{wrong}");
}

/// S9: no truncation or single-byte change of a valid file causes a panic or reveals the secret.
#[test]
fn malformed_files_cause_no_panic_and_reveal_no_secret() {
    let yaml = "scope: main\nraft: &r\n  self_addr: 10.0.0.9:1\n  partner_addrs:\n  - 10.0.0.1:1\n  \
                - \"10.0.0.2:1\"\n  password: hunter2hunter2\n  min_timeout: 0.5 # x\nb:\n  <<: *r\n  \
                c: |\n    d\n  e: {f: [g, !!int 1]}\n";
    let json = "{\"data_dir\": \"/d\", \"clusters\": [{\"name\": \"main\", \"self_addr\": \
                \"10.0.0.9:1\", \"password\": \"hunter2hunter2\\u00e9\\n\", \"ttl\": 1.5, \
                \"partner_addrs\": [\"10.0.0.1:1\"]}]}";
    let place = Place::top("t");
    let told = |result: Result<(), ConfigError>| {
        let message = result.err().map(|error| error.to_string());
        assert!(message.is_none_or(|message| !message.contains("hunter2hunter2")));
    };
    let understand = |text: &str| {
        told(
            yaml::parse(text, &place)
                .and_then(|root| patroni::read(root, &place, &mut Vec::new()).map(drop)),
        );
        told(json::read(text, &place, keys::FILE).map(drop));
    };
    for good in [yaml, json] {
        for at in 0..=good.len() {
            understand(&good[..at]);
            understand(&good[at..]);
            for byte in b"\0\t\n \"'#%&*,-:<>?[]{}|!@\\~9" {
                let mut text = good.as_bytes().to_vec();
                if let Some(changed) = text.get_mut(at) {
                    *changed = *byte;
                }
                understand(std::str::from_utf8(&text).unwrap());
            }
        }
    }
    for deep in [
        "[",
        "{",
        "- ",
        "{a: ",
        "? ",
        "[{",
        "!!str [",
        "\"",
        "{\"clusters\":[",
    ] {
        understand(&deep.repeat(limits::CONFIG_BYTES_MAX / deep.len()));
    }
}

#[test]
fn probe_logs_in_only_to_data_nodes_and_allowed_hosts() {
    let folder = Folder::new();
    let json = "{\"data_dir\": \"/d\", \"probe\": {\"allow\": [\"10.9.0.0/16\", \"PG3.example\"]}, \
                \"clusters\": [{\"name\": \"a\", \"self_addr\": \"10.0.0.9:1\", \"partner_addrs\": \
                [\"10.0.0.1:1\", \"pg2:1\"]}]}";
    let source = ConfigSource {
        file: Some(folder.write("pg-witness.json", 0o600, json)),
        ..ConfigSource::default()
    };
    let probe = load(&source, &Env::default()).unwrap().probe;
    let may = |name: &str, address: &str| {
        let address = address.parse().unwrap();
        probe.login_to.iter().any(|known| known.is(name, address))
    };
    assert!(may("10.0.0.1", "10.0.0.1") && may("pg1.example", "10.0.0.1"));
    assert!(may("PG2", "10.0.0.2") && may("pg3.example", "192.0.2.3"));
    assert!(may("10.9.1.1", "10.9.1.1") && may("10.9.1.1", "::ffff:10.9.1.1"));
    assert!(!may("10.0.0.9", "10.0.0.9") && !may("evil.example", "192.0.2.1"));
    assert!(!probe.md5);
}

#[test]
fn member_on_a_data_node_logs_in_to_its_own_host() {
    let folder = Folder::new();
    let json = r#"{"data_dir": "/d", "clusters": [{"name": "a", "self_addr": "10.0.0.1:1",
        "partner_addrs": ["10.0.0.2:1"], "etcd3": {"listen": "127.0.0.1:2379"}}]}"#;
    let source = ConfigSource {
        file: Some(folder.write("pg-witness.json", 0o600, json)),
        ..ConfigSource::default()
    };
    let hosts = load(&source, &Env::default()).unwrap().probe.login_to;
    let own = "10.0.0.1".parse().unwrap();
    assert!(hosts.iter().any(|host| host.is("10.0.0.1", own)));
}
