//! Which files `migrate` refuses, before it asks anybody or writes anything.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use super::*;
use crate::config::Etcd3Section;
use crate::util::secret::Secret;

const RAFT: &str = "raft:\n  self_addr: 10.0.0.1:2222\n  partner_addrs: [10.0.0.2:2222, \
                    10.0.0.9:2222]\n  data_dir: /raft\n";
const FLOW: &str = "raft: {self_addr: '10.0.0.1:2222', partner_addrs: ['10.0.0.2:2222'], \
                    data_dir: /raft}";

/// Why Patroni's file is refused; empty if it is not. `listen`: of a pg-witness that is configured.
fn refusal(target: PatroniStore, text: &str, listen: Option<&str>) -> String {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let file = folder.path().join(name);
        fs::write(&file, text).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        file
    };
    if let Some(listen) = listen {
        let password = write("password", "secret-4711");
        let own = format!(
            r#"{{"data_dir": "/state", "clusters": [{{"name": "a", "self_addr": "10.0.0.1:2222",
            "partner_addrs": ["10.0.0.2:2222"],
            "etcd3": {{"listen": "{listen}", "user": "u", "password_file": {password:?}}}}}]}}"#
        );
        write("config", &own);
    }
    let order = MigrateArgs {
        target,
        writes: false,
        patroni: write("patroni.yml", text),
        config: folder.path().join("config"),
    };
    let read = Files::read(&order, &Env::default());
    read.err().map(|it| it.to_string()).unwrap_or_default()
}

fn assert_says(said: &str, wanted: &str, case: &str) {
    let is_right = said.contains(wanted) && said.is_empty() == wanted.is_empty();
    assert!(is_right, "{case}: {said}");
}

#[test]
fn file_with_only_etcd3_has_nothing_to_move() {
    for target in [PatroniStore::Etcd3, PatroniStore::Raft] {
        let said = refusal(target, "etcd3: {host: localhost}", None);
        assert_says(&said, "already has etcd3", "");
    }
}

#[test]
fn a_section_etcd3_must_name_the_store_of_this_server() {
    let open = Some("0.0.0.0:2379");
    for (section, listen, wanted) in [
        ("{hosts: '127.0.0.1:2379'}", None, ""),
        ("{host: localhost}", None, ""),
        ("{url: 'http://127.0.0.1:2379/'}", None, ""),
        ("{hosts: [127.0.0.1], port: 80}", Some("127.0.0.1:80"), ""),
        ("{hosts: '[::1]:2379'}", Some("::1:2379"), ""),
        ("{hosts: '10.0.0.1:2379, 10.0.0.2:2379'}", open, ""),
        ("{hosts: '127.0.0.1:2379,10.0.0.2:2379'}", open, ""),
        (
            "{hosts: '127.0.0.55:2379,127.0.0.56:2379'}",
            None,
            "lists 127.0.0.55:2379, 127.0.0.56:2379, but",
        ),
        ("{hosts: [127.0.0.1, 10.0.0.2]}", None, "10.0.0.2:2379, but"),
        ("{hosts: [10.0.0.1, 10.0.0.7]}", open, "lists 10.0.0.7:2379"),
        ("{host: '127.0.0.1:4001'}", None, "lists 127.0.0.1:4001"),
        ("{proxy: 'http://u:p@etcd'}", None, "lists etcd:2379, but"),
        ("{srv: example.org}", None, "lists example.org"),
        ("{protocol: http}", None, "lists no server"),
        ("", None, "lists no server"),
    ] {
        for target in [PatroniStore::Etcd3, PatroniStore::Raft] {
            let said = refusal(target, &format!("{RAFT}etcd3: {section}\n"), listen);
            assert_says(&said, wanted, section);
        }
    }
}

#[test]
fn a_store_that_patroni_prefers_to_raft_is_refused_even_if_it_is_empty() {
    for store in ["consul", "etcd", "exhibitor", "kubernetes"] {
        let said = refusal(PatroniStore::Etcd3, &format!("{RAFT}{store}:\n"), None);
        assert_says(&said, &format!("{store}: Patroni uses the DCS"), store);
    }
    let unused = format!("{RAFT}zookeeper:\n");
    assert_eq!(refusal(PatroniStore::Etcd3, &unused, None), "");
}

#[test]
fn what_could_not_be_written_is_refused_at_the_first_look() {
    use PatroniStore::{Etcd3, Raft};
    let moved = format!("{RAFT}etcd3: {{host: localhost}}\n");
    let moved_in_a_line =
        format!("{{{FLOW}, etcd3: {{host: localhost, username: u, password: p}}}}\n");
    for (target, text, wanted) in [
        (Etcd3, format!("---\n{RAFT}"), ""),
        (Etcd3, format!("{FLOW}\n"), ""),
        (Etcd3, format!("{RAFT}...\n"), ""),
        (Etcd3, format!("{{{FLOW}}}\n"), ""),
        (Etcd3, format!("  {FLOW}\n"), ""),
        // There is nothing to change.
        (Etcd3, moved_in_a_line.clone(), ""),
        (Raft, format!("{RAFT}...\n"), ""),
        (Raft, moved_in_a_line, ""),
        (
            Raft,
            format!("{RAFT}etcd3: &x {{host: localhost}}\nother: *x\n"),
            "remove etcd3 by hand",
        ),
        (Raft, moved.replace("/raft", "raft"), "is a relative path"),
        (Raft, moved, ""),
    ] {
        assert_says(&refusal(target, &text, None), wanted, &text);
    }
}

#[test]
fn template_warning_quotes_a_managed_header_and_is_general_otherwise() {
    for (header, quoted) in [
        ("# Managed by Ansible\n", Some("Managed by Ansible")),
        ("---\n\n# orders\n#DO NOT EDIT\n", Some("DO NOT EDIT")),
        ("# Written by pg-witness new-cluster.\n", None),
        ("scope: orders\n# managed by the DBA team\n", None),
        ("", None),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("patroni.yml");
        fs::write(&path, format!("{header}{RAFT}")).unwrap();
        let file = crate::config::PatroniFile::read(&path).unwrap();
        for (target, change) in [
            (PatroniStore::Etcd3, "etcd3:\n      hosts: 127.0.0.1:2379\n"),
            (
                PatroniStore::Raft,
                "remove the section etcd3 from the template",
            ),
        ] {
            let warning = template::warning(target, &Etcd3Section::new("hunter2"), file.header());
            assert!(!warning.contains("hunter2"), "{warning}");
            assert!(warning.contains(change), "{warning}");
            // Scripts run the line that begins with this word.
            assert!(!warning.contains("\nnext"), "{warning}");
            let line = warning.lines().find(|line| line.starts_with('"'));
            assert_eq!(line.map(|it| it.trim_matches('"')), quoted, "{warning}");
        }
    }
}

/// Returns an order to move this configuration of Patroni to `etcd3`.
fn order_in(directory: &Path, patroni: &str, config: &str) -> MigrateArgs {
    fs::write(directory.join("patroni.yml"), patroni).unwrap();
    MigrateArgs {
        target: PatroniStore::Etcd3,
        writes: true,
        patroni: directory.join("patroni.yml"),
        config: directory.join(config),
    }
}

fn obstacles(order: &MigrateArgs, running: LocalMember) -> String {
    let files = Files::read(order, &Env::default()).unwrap();
    files.obstacles(order, running, &Env::default()).join("\n")
}

#[test]
fn any_scope_becomes_a_valid_cluster_name() {
    let long = "a".repeat(65);
    for (scope, name) in [
        ("заказы", "main"),
        ("订单-2", "2"),
        (long.as_str(), &long[1..]),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let order = order_in(
            directory.path(),
            &format!("scope: {scope}\n{RAFT}"),
            "config",
        );
        assert_eq!(obstacles(&order, LocalMember::Patroni), "", "{scope}");
        let files = Files::read(&order, &Env::default()).unwrap();
        let planned = files.planned_config(&order, &Env::default()).unwrap();
        assert_eq!(planned.clusters[0].name, name);
    }
}

#[test]
fn what_would_fail_at_write_is_found_without_writing() {
    let long_password = format!("  password: '\\{}'\n", "a".repeat(5000));
    for (raft, config, wanted) in [
        ("", "new/directory/config", ""),
        ("  password: ''\n", "config", "raft.password is empty"),
        (long_password.as_str(), "config", "the limit of 4096 bytes"),
        ("  bind_addr: 0.0.0.0:2379\n", "config", "another port"),
        ("", "config.yml", "rename it"),
        ("", "patroni.yml/config", "written: not a directory"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let order = order_in(directory.path(), &format!("{RAFT}{raft}"), config);
        assert_says(&obstacles(&order, LocalMember::Patroni), wanted, config);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}

#[test]
fn all_obstacles_are_reported_together() {
    let directory = tempfile::tempdir().unwrap();
    let order = order_in(directory.path(), RAFT, "config");
    let password = directory.path().join("password");
    fs::write(&password, "secret-4711").unwrap();
    fs::set_permissions(&password, fs::Permissions::from_mode(0o600)).unwrap();
    let own = format!(
        r#"{{"data_dir": "/state", "clusters": [{{"name": "a", "self_addr": "10.0.0.1:2222",
        "partner_addrs": ["10.0.0.2:2222"],
        "etcd3": {{"listen": "127.0.0.1:2379", "user": "u", "password_file": {password:?}}}}}]}}"#
    );
    fs::write(&order.config, own).unwrap();
    fs::create_dir(directory.path().join("patroni.yml.new")).unwrap();
    let found = obstacles(&order, LocalMember::PgWitness);
    for wanted in ["is a directory", "it is running"] {
        assert!(found.contains(wanted), "{found}");
    }
}

/// The scope names the state directory that `--write` resets, so no real cluster must have it.
const SCOPE: &str = "scope: unit-test-of-migrate\n";

/// Writes the files for `target`, and reads them again.
fn migrated(order: &MigrateArgs, target: PatroniStore) -> Files {
    let (mut order, env) = (order.clone(), Env::default());
    order.target = target;
    let files = Files::read(&order, &env).unwrap();
    files.write(&order, &env).unwrap();
    Files::read(&order, &env).unwrap()
}

/// Migrates to `etcd3`, and returns the login on which both files agree.
fn migrated_login(order: &MigrateArgs) -> Option<(String, Secret)> {
    assert_eq!(obstacles(order, LocalMember::Absent), "");
    let files = migrated(order, PatroniStore::Etcd3);
    let port = files.member().unwrap().etcd3.clone().unwrap();
    assert_eq!(port.login, files.patroni.etcd3_login());
    port.login
}

#[test]
fn new_port_gets_a_random_password_that_survives_a_return_to_raft() {
    let mut logins = std::collections::HashSet::new();
    for section in [
        "",
        "etcd3:\n  hosts: 127.0.0.1:2379\n",
        "etcd3: {host: localhost, username: u, password: ''}\n",
        "etcd3: {url: 'http://localhost', username: u, password: ignored}\n",
    ] {
        let directory = tempfile::tempdir().unwrap();
        let text = format!("{SCOPE}{section}{RAFT}");
        let order = order_in(directory.path(), &text, "config");
        let login = migrated_login(&order).unwrap();
        assert_eq!(login.1.expose().len(), 32, "{section}");

        migrated(&order, PatroniStore::Raft);
        let restored = fs::read_to_string(&order.patroni).unwrap();
        assert_eq!(restored.replace("# ", ""), text);
        assert_eq!(migrated_login(&order).unwrap(), login);
        assert!(logins.insert(login));
    }
}

#[test]
fn login_in_one_file_is_copied_to_the_other() {
    let directory = tempfile::tempdir().unwrap();
    let section = r#"etcd3: {host: localhost, username: 'no', password: 'a"\ #é'}"#;
    let text = format!("{SCOPE}{RAFT}{section}\n");
    let order = order_in(directory.path(), &text, "config");
    let login = Some(("no".into(), Secret::verbatim(r#"a"\ #é"#)));
    assert_eq!(migrated_login(&order), login);
    assert_eq!(fs::read_to_string(&order.patroni).unwrap(), text);
    migrated(&order, PatroniStore::Raft);
    assert_eq!(migrated_login(&order), login);
}

#[test]
fn open_port_of_an_older_release_is_migrated_and_named_in_the_last_step() {
    let directory = tempfile::tempdir().unwrap();
    let text = format!(
        "{RAFT}\n# Added by pg-witness migrate. Without this section Patroni uses raft again.\n\
         etcd3:\n  hosts: 127.0.0.1:2379\n"
    );
    let order = order_in(directory.path(), &text, "config");
    let own = r#"{"data_dir": "/state", "clusters": [{"name": "a", "self_addr": "10.0.0.1:2222",
        "partner_addrs": ["10.0.0.2:2222"], "etcd3": {"listen": "127.0.0.1:2379"}}]}"#;
    fs::write(&order.config, own).unwrap();
    for (target, expected) in [(PatroniStore::Raft, RAFT), (PatroniStore::Etcd3, &text)] {
        let files = migrated(&order, target);
        assert!(files.is_written(target));
        let exposure = Exposure::seen_by(files.member().unwrap(), &[]);
        let step = passwords_step(exposure.as_ref());
        assert!(step.contains("no Raft password, and no login on the etcd3 port of 10.0.0.1"));
        assert_eq!(fs::read_to_string(&order.patroni).unwrap(), expected);
    }
}

#[test]
fn return_to_raft_needs_a_password_that_was_added_after_the_migration() {
    let directory = tempfile::tempdir().unwrap();
    let mut order = order_in(directory.path(), &format!("{SCOPE}{RAFT}"), "config");
    migrated(&order, PatroniStore::Etcd3);
    let own = fs::read_to_string(&order.config).unwrap();
    let own = own.replace(r#""self_addr""#, r#""password": "added", "self_addr""#);
    fs::write(&order.config, own).unwrap();
    order.target = PatroniStore::Raft;
    let files = Files::read(&order, &Env::default()).unwrap();
    assert_eq!(files.raft_password(), Some(&Secret::verbatim("added")));
    assert!(obstacles(&order, LocalMember::PgWitness).contains("raft.password is not the group's"));
}

#[test]
fn no_written_or_archived_file_is_readable_by_other_accounts() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name| directory.path().join(name);
    let raft = RAFT.replace("/raft", &directory.path().to_string_lossy());
    let order = order_in(directory.path(), &format!("{SCOPE}{raft}"), "config");
    let (journal, archived) = ("10.0.0.1:2222.journal", "10.0.0.1:2222.journal.old");
    for name in ["config.new", journal] {
        fs::write(path(name), "").unwrap();
    }
    for name in ["config.new", journal, "patroni.yml"] {
        fs::set_permissions(path(name), fs::Permissions::from_mode(0o644)).unwrap();
    }
    let notice = |files: &Files| files.restrictions(PatroniStore::Etcd3);
    let before = Files::read(&order, &Env::default()).unwrap();
    assert!(notice(&before).contains("patroni.yml the owner"));
    assert_eq!(notice(&migrated(&order, PatroniStore::Etcd3)), "");
    migrated(&order, PatroniStore::Raft);
    for name in ["config", "patroni.yml", archived] {
        let mode = path(name).metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
}
