//! The words of `new-cluster`, and what it makes of them.

use std::ffi::{OsStr, OsString};
use std::os::unix::fs::PermissionsExt as _;

use super::*;
use crate::cli::{Invocation, parse};
use crate::config::{self, Bind, ConfigSource, Env, PatroniFile};

const ORDERS: &str = "orders pg1=10.0.1.1 pg2=10.0.2.1 witness=10.0.3.9";

fn ordered(words: &str) -> Result<NewCluster, String> {
    let words = ["new-cluster"].into_iter().chain(words.split_whitespace());
    match parse(words.map(OsString::from), OsStr::new("pg-witness")) {
        Ok(Invocation::NewCluster(cluster)) => Ok(cluster),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(error.to_string()),
    }
}

#[test]
fn wrong_words_are_refused_with_the_remedy() {
    let long = "a".repeat(64);
    for (right, wrong, wanted) in [
        (ORDERS, "", "name the cluster, two servers and the witness"),
        ("orders", "", "name the cluster"),
        ("orders", "orders pg0=10.0.0.1", "name the cluster"),
        ("orders", "../orders", "\"../orders\": a name has"),
        ("orders", "_orders", "a name has"),
        ("orders", &long, "a name has up to 63"),
        ("pg1", "", "\"\": a name has"),
        ("pg1", "Pg1", "small letters"),
        ("pg1", "pg\"1", "a name has"),
        ("pg1=", "", "\"10.0.1.1\": write NAME=IP"),
        ("10.0.1.1", "", "write an IP address"),
        ("10.0.1.1", "pg1.example.org", "write an IP address"),
        ("10.0.1.1", "10.0.1.1:2222", "without a port"),
        ("10.0.1.1", "127.0.0.1", "two other machines reach"),
        ("10.0.1.1", "::ffff:127.0.0.1", "two other machines reach"),
        ("10.0.1.1", "0.0.0.0", "two other machines reach"),
        ("10.0.1.1", "224.0.0.1", "two other machines reach"),
        ("10.0.1.1", "255.255.255.255", "two other machines reach"),
        ("10.0.1.1", "fe80::1", "two other machines reach"),
        ("10.0.1.1", "fd00::1", "pg1 and pg2 mix IPv4 and IPv6"),
        ("10.0.3.9", "10.0.2.1", "pg2 and witness have the same"),
        ("witness", "pg1", "pg1 and pg1 count as the same name"),
        ("1=10.0.1.1 pg2", "-1=10.0.1.1 pg_1", "the same name"),
        ("pg2=10.0.2.1 witness", "witness=10.0.2.1 pg2", "last"),
    ] {
        let words = ORDERS.replace(right, wrong);
        let said = ordered(&words).unwrap_err();
        assert!(said.contains(wanted), "{words}: {said}");
    }
}

#[test]
fn the_files_are_private_and_make_one_group() {
    let longest = format!("{} a=10.0.0.1 b=10.0.0.2 c=10.0.0.3", "a".repeat(63));
    let mut passwords = Vec::new();
    for (words, rest_api) in [
        (ORDERS, "10.0.1.1:8008"),
        ("1 no=fd00::1 2=fd00::2 pi=fd00::9", "[fd00::1]:8008"),
        (&longest, "10.0.0.1:8008"),
    ] {
        let (cluster, here) = (ordered(words).unwrap(), tempfile::tempdir().unwrap());
        let folder = here.path().join(&cluster.name);
        write(&cluster, &folder).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&folder), 0o700);
        for (file, _) in texts::files(&cluster, "", "") {
            assert_eq!(mode(&folder.join(&file)), 0o600, "{file}");
            assert!(texts::instructions(&cluster).contains(&format!(" {file} ")));
        }

        let members = cluster.machines().map(|machine| {
            let file = folder.join(&machine.name).join("pg-witness.json");
            let mut config =
                config::load(&ConfigSource::named(Some(file)), &Env::default()).unwrap();
            assert_eq!(config.warnings, [""; 0]);
            config.clusters.remove(0)
        });
        let password = members[0].password.clone().unwrap();
        for (member, machine) in members.iter().zip(cluster.machines()) {
            let all = members.iter().map(|it| it.self_addr.clone());
            let others: Vec<_> = all.filter(|it| *it != member.self_addr).collect();
            assert_eq!(member.self_addr.host(), machine.ip.to_string());
            assert_eq!(member.partner_addrs, others);
            assert_eq!(member.password.as_ref(), Some(&password));

            let patroni = PatroniFile::read(&folder.join(&machine.name).join("patroni.yml"));
            assert_eq!(patroni.is_ok(), *machine != cluster.witness);
            assert_eq!(patroni.is_ok(), member.etcd3.is_some());
            if let (Ok(patroni), Some(store)) = (patroni, &member.etcd3) {
                let is_ours = |server: &Bind| *server == store.listen;
                assert!(patroni.has_etcd3() && patroni.check_etcd3(&store.listen, is_ours).is_ok());
                let is_first = *machine == cluster.servers[0];
                assert_eq!(patroni.rest_api() == Some(rest_api), is_first);
            }
        }
        let patronis =
            fs::read_to_string(folder.join(&cluster.servers[0].name).join("patroni.yml"));
        assert!(
            !patronis
                .unwrap()
                .contains(str::from_utf8(password.expose()).unwrap())
        );
        assert!(password.expose().len() == 32 && !passwords.contains(&password));
        passwords.push(password);
    }
}

#[test]
fn nothing_is_overwritten() {
    let (cluster, here) = (ordered(ORDERS).unwrap(), tempfile::tempdir().unwrap());
    let (folder, link) = (here.path().join("orders"), here.path().join("link"));
    write(&cluster, &folder).unwrap();
    std::os::unix::fs::symlink("nowhere", &link).unwrap();
    let file = folder.join("pg1/patroni.yml");
    let before = fs::read(&file).unwrap();
    for taken in [&folder, &file, &link] {
        let said = write(&cluster, taken).unwrap_err().to_string();
        assert!(said.contains("exists already"), "{said}");
    }
    assert_eq!(fs::read(&file).unwrap(), before);
}
