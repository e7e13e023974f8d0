use super::*;
use crate::cli::commands::Command;
use crate::cli::new_cluster::existing::tests::inspected;
use crate::cli::new_cluster::patroni;
use crate::cli::new_cluster::script::snapshots::assert_snapshots;
use crate::cli::new_cluster::tests::{ORDERS, assert_valid_shell, ordered};
use crate::cli::parse::parsed;

fn parse(text: &str) -> Document {
    Document::parse("file", text).unwrap()
}

/// Returns the first server of a new cluster, as the primary.
fn survivor(words: &str) -> Survivor {
    let (cluster, secrets) = (ordered(words).unwrap(), ClusterSecrets::default());
    let [host, second, witness] = cluster.hosts().map(Clone::clone);
    let patroni_yml = patroni::text(&cluster, &host, &secrets);
    Survivor {
        scope: cluster.name.clone(),
        partners: [witness, second],
        os: cluster.os,
        has_pinned_patroni: !cluster.has_packaged_patroni(),
        postgresql_port: 5432,
        dynamic: patroni_yml.clone(),
        patroni_yml: parse(&patroni_yml),
        witness_json: parse(&files::pg_witness(&cluster, &host, &secrets)),
        secrets,
        ca: None,
        shared_keys: Vec::from_iter(
            cluster
                .shared_keys
                .iter()
                .map(|it| (*it, String::new().into())),
        ),
        seal: None,
        primary: Some(host.name.clone()),
        host,
    }
}

fn replace(survivor: Survivor, words: &str) -> Result<Vec<File>, String> {
    plan(survivor, words)?.files("new")
}

fn plan(survivor: Survivor, words: &str) -> Result<Replacement, String> {
    match parsed(&format!("replace-host {words}"))? {
        Command::ReplaceHost(args) => {
            Replacement::new(survivor, &args.checked().map_err(|it| it.to_string())?)
        }
        other => panic!("{other:?}"),
    }
}

fn text<'a>(files: &'a [File], name: &str) -> &'a str {
    files.iter().find(|it| it.0 == name).map_or("", |it| &it.1)
}

#[test]
fn only_an_appliance_gets_a_token_in_a_cluster_without_tls() {
    for (words, has_token) in [("witness --witness appliance", true), ("witness", false)] {
        let mut survivor = survivor(ORDERS);
        survivor.secrets.status_token = String::from("fresh").into();
        let plan = plan(survivor, words).unwrap();
        let files = plan.files("new").unwrap();
        let found = [
            text(&files, "witness/token") == "fresh",
            text(&files, "witness/pg-witness.json").contains("token_file"),
            plan.instructions().contains("/witness/token"),
        ];
        assert_eq!(found, [has_token; 3], "{words}");
    }
}

#[test]
fn new_host_gets_the_files_of_new_cluster_but_can_create_nothing() {
    for (words, old, new) in [
        (ORDERS, "pg2=10.0.2.1", "pg2=10.0.2.1"),
        (ORDERS, "pg2=10.0.2.1", "pg2=10.0.1.11"),
        (ORDERS, "witness=10.0.3.9", "witness=10.0.3.9:2223"),
        (
            "a b=fd00::1 c=fd00::2 d=fd00::3",
            "c=fd00::2",
            "c=fd00::1:2",
        ),
        ("a a=a b=b c=c", "b=b", "b=b.example"),
    ] {
        let files = replace(survivor(words), new).unwrap();
        let fresh = files::all(
            &ordered(&words.replace(old, new)).unwrap(),
            &ClusterSecrets::default(),
        );
        let (host, _) = new.split_once('=').unwrap();
        let both = |name| [&files, &fresh].map(|it| text(it, &format!("{host}/{name}")));
        let [json, expected] = both("pg-witness.json");
        // On a new cluster, the install script adds this key.
        let certificate = format!(r#", "cert_file": "{LOOPBACK_KEY_PAIR}""#);
        assert_eq!(json.contains(&certificate), host != WITNESS);
        let without_certificate = json.replace(&certificate, "");
        assert_eq!(
            without_certificate.replace(",\n      \"bootstrap\": \"join\"", ""),
            expected
        );
        assert_ne!(json, expected);
        let [yml, expected] = both("patroni.yml");
        if host != WITNESS {
            let (before, _) = expected.split_once("bootstrap:").unwrap();
            let (_, after) = expected.split_once("\n\npostgresql:").unwrap();
            assert_eq!(
                yml,
                format!("{}{before}\npostgresql:{after}", patroni::NO_BOOTSTRAP)
            );
        }
        assert_eq!(text(&files, UPDATE_SCRIPT).is_empty(), old == new);
        assert_valid_shell(text(&files, UPDATE_SCRIPT));
        assert_valid_shell(text(&files, PASSWORD_SCRIPT));
    }
}

#[test]
fn edits_of_the_operator_are_kept_however_the_file_was_saved() {
    let mut edited = survivor(ORDERS);
    let yml = edited.patroni_yml.as_str().replacen(
        "\"localhost,10.0.1.1:5432\"",
        "localhost, 10.9.9.9,10.0.1.1:5433 # a: 1",
        1,
    );
    let yml = yml.replace(
        "    unix_socket_d",
        "    synchronized_standby_slots: pg2\n    unix_socket_d",
    );
    edited.patroni_yml = parse(&format!("{yml}tags:\n  name: a").replace('\n', "\r\n"));
    let files = replace(edited, "pg2").unwrap();
    for part in [
        "listen: localhost,10.0.2.1:5433 # a: 1\r\n",
        "standby_slots: pg1\r\n",
        "tags:\r\n  name: a",
    ] {
        assert!(text(&files, "pg2/patroni.yml").contains(part), "{part}");
    }
}

#[test]
fn invalid_argument_is_refused_with_the_remedy() {
    for (words, remedy) in [
        ("", "<NAME[=HOST]>"),
        ("../pg2", "a name must have"),
        ("pg1", "on the surviving server"),
        ("pg2=10.0.3.9", "have the same address"),
        ("pg2=pg2.example", "by an IP address"),
        ("pg2 --witness container", "apply only to"),
        ("witness --static-address 10.0.3.8/24", "address, 10.0.3.9"),
    ] {
        let error = replace(survivor(ORDERS), words).unwrap_err();
        assert!(error.contains(remedy), "{words}: {error}");
    }
}

#[test]
fn unsuitable_cluster_is_refused() {
    let refusal = |words, change: fn(&mut Survivor)| {
        let mut changed = survivor(ORDERS);
        change(&mut changed);
        replace(changed, words).err().unwrap_or_default()
    };
    assert!(refusal("witness", |it| it.primary = None).contains("is free"));
    assert!(refusal("pg2", |it| it.primary = Some("pg2".into())).contains("belongs to pg2"));
    assert_eq!(refusal("witness", |it| it.primary = Some("pg2".into())), "");
    assert!(refusal("pg2", |it| it.dynamic.clear()).contains("help replacing-a-server-by-hand"));
    assert!(
        refusal("pg2", |it| it.patroni_yml = parse("{name: pg1}")).contains("lacks restapi.listen")
    );
}

#[test]
fn scripts_equal_their_snapshots() {
    let mut plan = plan(survivor(ORDERS), "pg2=10.0.4.1").unwrap();
    plan.cluster.existing = Some(Box::new(inspected("").unwrap()));
    assert_snapshots("replaced", &plan.files("NEW_PASSWORD").unwrap());
}

#[test]
fn new_server_gets_the_patroni_of_an_upgraded_survivor() {
    let upgraded = Survivor {
        os: Distribution::named("debian-13").unwrap(),
        ..survivor(ORDERS)
    };
    let files = replace(upgraded, "pg2").unwrap();
    assert!(text(&files, "pg2/install.sh").contains("pip install"));
}

#[test]
fn untested_system_is_named_for_a_server() {
    for (os, name, is_named) in [
        ("rhel-10", "pg2", true),
        ("rhel-10", "witness", false),
        ("debian-13", "pg2", false),
    ] {
        let plan = plan(survivor(&format!("{ORDERS} --os {os}")), name).unwrap();
        assert_eq!(plan.instructions().contains("has not run"), is_named);
    }
}
