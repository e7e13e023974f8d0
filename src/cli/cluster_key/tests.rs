use super::progress::{Member, Progress, STAGES, Stage};
use super::{records, settings};
use crate::host::Document;

const POSTGRESQL: &str = "
postgresql:
  use_unix_socket: true
  use_unix_socket_repl: true
  parameters:
    ssl_cert_file: /etc/patroni/cluster.crt
    ssl_key_file: /etc/patroni/cluster.key
  authentication:
    replication:
      sslrootcert: /etc/patroni/cluster.crt
";

const REST_API: &str = "
restapi:
  certfile: /etc/patroni/cluster.crt
  keyfile: /etc/patroni/cluster.key
  cafile: /etc/patroni/cluster.crt
ctl:
  certfile: /etc/patroni/cluster.crt
  keyfile: /etc/patroni/cluster.key
  cacert: /etc/patroni/cluster.crt";

/// The REST API as with `--tls`.
const ISSUED_REST_API: &str = "
restapi:
  certfile: c
  keyfile: k
  cafile: /etc/patroni/cluster.crt
ctl:
  certfile: /etc/patroni/cluster.crt
  keyfile: /etc/patroni/cluster.key
  cacert: ca";

fn document(text: &str) -> Document {
    Document::parse("file", text).unwrap()
}

fn members() -> Vec<Member> {
    let list = r#"[{"Member": "pg1", "Host": "10.0.1.1:5433"}, {"Member": "pg.2", "Host": "fd00::2:5433"},
        {"Member": "pg3", "Host": "far:5433", "Tags": {"nofailover": true}}]"#;
    Member::list(&document(list), 5433)
}

#[test]
fn members_have_their_hosts_and_a_replica_is_no_server() {
    let found = Vec::from_iter(members().into_iter().map(|it| (it.host, it.is_server)));
    let expected = [("10.0.1.1", true), ("fd00::2", true), ("far", false)];
    assert_eq!(found, expected.map(|(host, is)| (host.to_owned(), is)));
}

#[test]
fn member_is_at_most_one_stage_ahead_of_every_other() {
    for (record, limit, rival) in [
        ("{}", Stage::Accepts, None),
        ("{key: old}", Stage::Accepts, None),
        ("{next_key: {pg.2: 3 new}}", Stage::Accepts, None),
        (
            "{next_key: {pg.2: 2 new, pg3: 1 new}}",
            Stage::Presents,
            None,
        ),
        (
            "{next_key: {pg.2: 2 new, pg3: 3 new}}",
            Stage::Requires,
            None,
        ),
        (
            "{next_key: {pg.2: 2 new, pg3: 9 new}}",
            Stage::Accepts,
            None,
        ),
        (
            "{next_key: {pg.2: 2 new, pg3: 2 other}}",
            Stage::Accepts,
            Some("pg3"),
        ),
        (
            "{next_key: {pg1: 1 other, replaced: 1 other}}",
            Stage::Accepts,
            None,
        ),
        ("{next_key: [1]}", Stage::Accepts, None),
        ("{key: new}", Stage::Requires, None),
    ] {
        let dynamic = document(&format!("pg_witness_catch_up: {record}"));
        let progress = Progress {
            dynamic: &dynamic,
            fingerprint: "new",
        };
        let others = &members()[1..];
        assert_eq!(
            (progress.limit(others), progress.rival(others)),
            (limit, rival),
            "{record}"
        );
    }
}

#[test]
fn pair_is_protected_only_while_a_member_installs_a_key() {
    for (record, installer) in [
        ("{}", None),
        ("{key: present}", None),
        ("{next_key: {pg1: 3 present}}", Some("pg1")),
        ("{next_key: {pg.2: 1 other}}", Some("pg.2")),
        ("{next_key: {absent: 1 present}}", Some("absent")),
        ("{next_key: {replaced: 1 other}}", None),
        ("{next_key: [1]}", None),
    ] {
        let progress = Progress {
            dynamic: &document(&format!("pg_witness_catch_up: {record}")),
            fingerprint: "present",
        };
        assert_eq!(progress.installer(&members()), installer, "{record}");
    }
}

#[test]
fn primary_needs_no_file_of_its_former_primary_conninfo() {
    let conninfo = "ssl = 'on'\nprimary_conninfo = 'sslrootcert=/etc/patroni/both.crt'";
    let key = "ssl_key_file = '/etc/patroni/next.key'";
    assert!(settings::postgresql_needs_interim_file(conninfo, true));
    assert!(!settings::postgresql_needs_interim_file(conninfo, false));
    assert!(settings::postgresql_needs_interim_file(key, false));
}

#[test]
fn recorded_stage_is_read_back() {
    let empty = document("{}");
    for stage in STAGES {
        let change = Progress {
            dynamic: &empty,
            fingerprint: "1234",
        }
        .reached("a: 'b'", stage);
        let progress = Progress {
            dynamic: &document(&change),
            fingerprint: "1234",
        };
        assert_eq!(progress.stage("a: 'b'"), Some(stage));
    }
}

/// Returns the names of the files in these keys after each stage.
fn files(rest_api: &str, keys: &[&str]) -> Vec<String> {
    let mut file = document(&format!("{rest_api}{POSTGRESQL}"));
    assert_eq!(settings::obstacle(&file), None);
    Vec::from_iter(STAGES.map(|stage| {
        file = settings::at(stage, &file).unwrap();
        assert!(settings::at(stage, &file).unwrap() == file);
        let names = keys
            .iter()
            .map(|it| file.text(it).unwrap_or("-").replace("/etc/patroni/", ""));
        Vec::from_iter(names).join(" ")
    }))
}

#[test]
fn rest_api_gets_the_key_in_stages_and_keeps_the_operators_certificates() {
    let keys = [
        "ctl.keyfile",
        "ctl.cacert",
        "restapi.keyfile",
        "restapi.cafile",
    ];
    for (rest_api, expected) in [
        (
            REST_API,
            [
                "cluster.key both.crt cluster.key both.crt",
                "next.key both.crt next.key both.crt",
                "cluster.key cluster.crt cluster.key cluster.crt",
            ],
        ),
        (
            ISSUED_REST_API,
            [
                "cluster.key ca k both.crt",
                "next.key ca k both.crt",
                "cluster.key ca k cluster.crt",
            ],
        ),
        (
            "restapi: {certfile: c, keyfile: k, cafile: ca}\nctl: {certfile: c, keyfile: k}",
            ["k - k ca"; 3],
        ),
    ] {
        assert_eq!(files(rest_api, &keys), expected);
    }
}

#[test]
fn change_of_the_key_ends_with_the_former_text() {
    let before = document(&format!("{REST_API}{POSTGRESQL}"));
    let mut file = before.clone();
    for (stage, absent) in STAGES.into_iter().zip(["next.", "cluster.", "both."]) {
        file = settings::at(stage, &file).unwrap();
        assert!(!file.as_str().contains(absent), "{}", file.as_str());
    }
    assert_eq!(file.as_str(), before.as_str());
}

#[test]
fn line_that_a_reload_would_remove_is_found() {
    let text = "# Do not edit.\nlocal a\n\nhost b\n";
    assert_eq!(records::unlisted(text, &["local a"]), Some(4));
    assert_eq!(records::unlisted(text, &["local a", "host b "]), None);
    assert_eq!(records::unlisted(text, &[]), None);
}

#[test]
fn interrupted_first_key_is_no_key() {
    let map = "postgresql: {pg_ident: [patroni_local postgres replicator]}\npg_witness_catch_up:";
    for (dynamic, lacks) in [
        (
            format!("{map} {{generated: 2, next_key: {{a: 3 f}}}}"),
            true,
        ),
        (format!("{map} {{generated: 2, key: f}}"), false),
        (format!("{map} {{generated: 5}}"), false),
        ("postgresql: {use_pg_rewind: true}".into(), false),
    ] {
        let document = Document::parse("dynamic", &dynamic).unwrap();
        assert_eq!(super::progress::lacks_key(&document), lacks, "{dynamic}");
    }
}
