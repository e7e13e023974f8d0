//! The arguments, files and output of `new-cluster`.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;

use super::*;
use crate::cli::commands::Command;
use crate::cli::parse::parsed;
use crate::config::{self, Bind, ConfigSource, Env, PatroniFile};
use crate::host::Document;

pub(super) const ORDERS: &str = "orders pg1=10.0.1.1 pg2=10.0.2.1 witness=10.0.3.9";

pub(super) fn ordered(words: &str) -> Result<NewCluster, String> {
    match parsed(&format!("new-cluster {words}"))? {
        Command::NewCluster(args) => args.cluster().map_err(|it| it.to_string()),
        other => panic!("{other:?}"),
    }
}

/// Returns the output, followed by all files.
fn generated(options: &str) -> String {
    let cluster = ordered(&format!("{ORDERS} {options}")).unwrap();
    let files = files::all(&cluster, &ClusterSecrets::default());
    files
        .iter()
        .fold(instructions::text(&cluster), |all, (_, text)| {
            all + text.as_str()
        })
}

#[test]
fn os_and_version_select_packages_and_paths() {
    for (options, bin_dir, pinned, tested) in [
        ("", "lib/postgresql/15", true, true),
        ("--postgresql 18", "lib/postgresql/18", true, false),
        ("--os debian-13", "lib/postgresql/17", false, true),
        (
            "--os debian-13 --postgresql 19",
            "lib/postgresql/19",
            true,
            false,
        ),
        ("--os debian-15", "lib/postgresql/19", true, false),
        ("--os ubuntu-22.04", "lib/postgresql/14", true, false),
        ("--os ubuntu-24.04", "lib/postgresql/16", true, false),
        ("--os ubuntu-26.04", "lib/postgresql/18", true, false),
        ("--os rhel-9 --postgresql 16", "pgsql-16", true, false),
        ("--os rhel-10", "pgsql-17", true, false),
    ] {
        let text = generated(options);
        assert!(text.contains(&format!("bin_dir: /usr/{bin_dir}/bin\n")));
        assert_eq!(text.contains(os::PINNED_PATRONI), pinned, "{options}");
        assert_eq!(text.contains("[Install]"), pinned, "{options}");
        assert_eq!(text.contains(" patroni python3-etcd"), !pinned, "{options}");
        assert_eq!(text.contains("has not run"), !tested, "{options}");
    }
}

#[test]
fn every_os_has_the_same_unit_settings() {
    for os in args::OS_NAMES {
        let text = generated(&format!("--os {os}"));
        assert_eq!(text.matches(files::UNIT_SETTINGS).count(), 2, "{os}");
    }
    let (_, rest) = files::UNIT_SETTINGS.split_once("TimeoutStopSec=").unwrap();
    let limit_s: u64 = rest.lines().next().unwrap().parse().unwrap();
    assert!(limit_s > crate::cli::checkpoint::plan::TIME_MAX.as_secs() + 10);
}

#[test]
fn fast_failover_and_stall_failover_are_on_unless_declined() {
    for (name, effect) in [
        ("fast-failover", "fast_failover: true"),
        ("fast-failover", "primary_start_timeout: 0"),
        ("fast-failover", "Fast failover is on. The price"),
        ("stall-failover", "stall_timeout: 10"),
        ("stall-failover", "\"write_check\": true"),
        ("stall-failover", "authentication_timeout: 20s"),
        ("stall-failover", "Stall failover is on. The price"),
    ] {
        assert!(generated("").contains(effect), "{effect}");
        assert_eq!(generated(&format!("--{name}")), generated(""));
        assert!(
            !generated(&format!("--no-{name}")).contains(effect),
            "{effect}"
        );
        let error = ordered(&format!("{ORDERS} --{name} --no-{name}")).unwrap_err();
        assert!(error.contains("cannot be used with"), "{error}");
    }
    assert!(
        generated("--no-fast-failover")
            .contains("\n    pg_witness:\n      # See pg-witness help stall")
    );
    assert!(
        generated("--no-stall-failover")
            .contains("\n    pg_witness:\n      # See pg-witness help fast")
    );
    assert!(!generated("--no-fast-failover --no-stall-failover").contains("pg_witness:"));
}

#[test]
fn tls_is_off_unless_requested() {
    for (option, effect) in [
        ("--tls", "sslmode: verify-full"),
        ("--tls", "ssl_cert_file: /etc/patroni/server.crt"),
        ("--tls", "\"cert_file\""),
        ("--tls", "subjectAltName=IP:10.0.3.9 "),
        ("--tls", "subjectAltName=IP:10.0.2.1,IP:127.0.0.1 "),
    ] {
        assert!(generated(option).contains(effect), "{effect}");
        assert!(!generated("").contains(effect), "{effect}");
    }
    // Only the two servers get the password.
    assert_eq!(generated("").matches("\"sync_check\": true").count(), 2);
    assert_eq!(
        generated("--stall-failover")
            .matches("\"write_check\": true")
            .count(),
        2
    );
}

#[test]
fn remote_logins_need_tls_and_only_the_servers_get_the_key() {
    for options in ["", "--tls", "--witness appliance"] {
        let cluster = ordered(&format!("{ORDERS} --clients 10.0.4.0/24 {options}")).unwrap();
        let key_pair = key_pair::generate().unwrap();
        let key = key_pair.key.clone();
        let secrets = ClusterSecrets {
            key_pair,
            ..ClusterSecrets::default()
        };
        let files = files::all(&cluster, &secrets);
        let with_key = files.iter().filter(|it| it.1.contains(key.trim()));
        let with_key = Vec::from_iter(with_key.map(|it| &it.0));
        assert_eq!(with_key, ["pg1/cluster.key", "pg2/cluster.key"]);

        let text = patroni::text(&cluster, &cluster.servers[0], &secrets);
        let unencrypted = text.lines().filter_map(|it| it.split_once("- host "));
        let sources = Vec::from_iter(unencrypted.filter_map(|it| it.1.split(' ').nth(2)));
        assert_eq!(sources, ["all", "127.0.0.1/32", "::1/128"]);
        let file = Document::parse("file", &text).unwrap();
        for key in [
            "restapi.certfile",
            "restapi.cafile",
            "ctl.certfile",
            "ctl.cacert",
        ] {
            assert_eq!(file.text(key), Some("/etc/patroni/cluster.crt"), "{key}");
        }
        assert!(!file.has("postgresql.authentication.superuser.password"));
        assert_eq!(text.matches("sslmode: verify-").count(), 2);
    }
}

#[test]
fn libpq_14_is_not_asked_to_match_an_ip_address() {
    assert!(!generated("--tls --postgresql 14").contains("verify-full"));
    assert!(generated("--tls --postgresql 14").contains("sslmode: verify-ca"));
}

pub(super) fn assert_valid_shell(text: &str) {
    let mut shell = std::process::Command::new("sh");
    assert!(
        shell.arg("-nc").arg(text).status().unwrap().success(),
        "{text}"
    );
}

#[test]
fn printed_commands_and_scripts_are_valid_shell_on_every_os() {
    let platforms = ["package", "appliance", "container"];
    let systems = args::OS_NAMES.into_iter();
    for (os, witness) in systems.flat_map(|os| platforms.map(|it| (os, it))) {
        let words =
            format!("a b=b c=c d=10.0.0.3 --tls --postgresql 18 --os {os} --witness {witness}");
        let cluster = ordered(&words).unwrap();
        let text = instructions::text(&cluster);
        let commands: Vec<_> = text.lines().filter(|it| it.starts_with(' ')).collect();
        assert_valid_shell(&commands.join("\n"));
        for script in cluster
            .hosts()
            .into_iter()
            .map(|it| script::text(&cluster, it))
        {
            assert_valid_shell(&script);
        }
    }
}

#[test]
fn platform_changes_only_the_files_and_steps_of_the_witness() {
    for options in ["", "--tls", "--tls --no-fast-failover --no-stall-failover"] {
        let of = |more| ordered(&format!("{ORDERS} {options} {more}")).unwrap();
        assert_eq!(of("--witness package"), of(""));
        for (option, step) in [
            (
                "--witness appliance",
                "sh orders/witness/install.sh pg-witness-pi-lts.img.xz",
            ),
            ("--witness appliance", "dd if=orders/witness.img "),
            ("--witness appliance", "appliance.update_keys in orders/"),
            ("--witness container", "with Docker"),
        ] {
            let [files, default] = [option, ""].map(|it| {
                let mut files = files::all(&of(it), &ClusterSecrets::default());
                files.retain(|(name, _)| !name.starts_with("witness/"));
                files
            });
            assert_eq!(files, default);
            assert!(instructions::text(&of(option)).contains(step), "{step}");
            assert!(!instructions::text(&of("")).contains(step), "{step}");
        }
    }
}

#[test]
fn status_page_of_an_appliance_needs_the_token_that_the_steps_name() {
    for (options, scheme) in [("", "http"), ("--tls", "https")] {
        let here = tempfile::tempdir().unwrap();
        let cluster = ordered(&format!("{ORDERS} --witness appliance {options}")).unwrap();
        write(&cluster, &here.path().join("orders")).unwrap();
        let file = |name| here.path().join("orders/witness").join(name);
        let source = ConfigSource::named(Some(file("pg-witness.json")));
        let env = Env::default().with(config::ON_A_BOARD, "1");
        let config = crate::cli::check_config::load(&source, &env).unwrap();
        let http = config.http.unwrap();
        assert!(!http.read_only && !http.is_loopback());
        assert_eq!(http.token_file, Some(file("token")));
        let step =
            format!("{scheme}://10.0.3.9:8272/ and enter the token from orders/witness/token");
        assert!(instructions::text(&cluster).contains(&step));
    }
}

#[test]
fn static_address_is_accepted_by_the_appliance() {
    for (hosts, address, section) in [
        (
            "b=b c=c d=d",
            "10.0.3.9/24,10.0.3.1",
            r#"{"address": "10.0.3.9/24", "gateway": "10.0.3.1", "dns": ["10.0.3.1"]}"#,
        ),
        (
            "b=b c=c d=10.0.3.9",
            "10.0.3.9/8",
            r#"{"address": "10.0.3.9/8"}"#,
        ),
        (
            "b=b c=c d=d",
            "10.0.3.9/8,10.0.3.1,10.0.0.53",
            r#""dns": ["10.0.0.53"]"#,
        ),
        (
            "b=fd00::1 c=fd00::2 d=fd00::9",
            "fd00::9/64,fe80::1",
            r#"{"address6": "fd00::9/64", "gateway6": "fe80::1"}"#,
        ),
    ] {
        let here = tempfile::tempdir().unwrap();
        let cluster = ordered(&format!("a {hosts} --tls --static-address {address}")).unwrap();
        write(&cluster, &here.path().join("a")).unwrap();
        let file = |host| here.path().join(format!("a/{host}/pg-witness.json"));
        assert!(fs::read_to_string(file("d")).unwrap().contains(section));
        assert!(!fs::read_to_string(file("b")).unwrap().contains("appliance"));
        let env = Env::default().with(config::ON_A_BOARD, "1");
        let config = crate::cli::check_config::load(&ConfigSource::named(Some(file("d"))), &env);
        assert_eq!(config.unwrap().warnings, [""; 0]);
    }
}

#[test]
fn invalid_static_address_is_rejected_with_the_remedy() {
    for (witness, address, wanted) in [
        ("d", "10.0.3.9", "write ADDRESS/PREFIX"),
        ("d", "10.0.3.9/33", "write ADDRESS/PREFIX"),
        ("d", "10.0.3.0/24", "write ADDRESS/PREFIX"),
        ("d", "10.0.3.9/24,", "write ADDRESS/PREFIX"),
        ("d", "10.0.3.9/24,10.0.3.1,10.0.3.1,10.0.3.1", "write"),
        ("d", "10.0.3.9/24,10.0.4.1", "the gateway must be"),
        ("d", "10.0.3.9/24,10.0.3.9", "the gateway must be"),
        ("d", "10.0.3.9/24,fd00::1", "the gateway must be"),
        ("d", "fd00::9/64", "needs an IPv4 address"),
        ("10.0.3.8", "10.0.3.9/24", "address, 10.0.3.8"),
        ("d", "10.0.3.9/24 --witness container", "applies only to"),
    ] {
        let words = format!("a b=b c=c d={witness} --static-address {address}");
        let error = ordered(&words).unwrap_err();
        assert!(error.contains(wanted), "{words}: {error}");
    }
}

#[test]
fn each_service_has_its_own_password_and_the_witness_has_none_of_them() {
    let here = tempfile::tempdir().unwrap();
    write(&ordered(ORDERS).unwrap(), &here.path().join("orders")).unwrap();
    let read = |file: &str| fs::read_to_string(here.path().join("orders").join(file)).unwrap();
    let passwords = |server: &str| -> Vec<String> {
        let text = read(&format!("{server}/patroni.yml"));
        let lines = text.lines().filter_map(|it| it.split_once("password: "));
        lines.map(|(_, password)| password.into()).collect()
    };
    let all = passwords("pg1");
    assert_eq!(all, passwords("pg2"));
    assert_eq!(BTreeSet::from_iter(&all).len(), 4);
    let [of_server, of_witness] =
        ["pg1", "witness"].map(|host| read(&format!("{host}/pg-witness.json")));
    let found_in = |text: &str| Vec::from_iter(all.iter().map(|it| text.contains(it)));
    // The etcd3 password comes first.
    assert_eq!(found_in(&of_server), [true, false, false, false]);
    assert_eq!(found_in(&of_witness), [false; 4]);
}

#[test]
fn clients_get_none_of_the_clusters_roles_and_need_no_reverse_lookup_if_possible() {
    let (server, rejection) = ("replicator c.example ", "write_check all reject");
    let excluding = "all /^(?!(replicator|patroni_rewind|write_check)$) 10.1.0.0/16 ";
    for (version, order) in [
        (
            15,
            [server, rejection, "all all 10.1.0.0/16 ", " d.example "],
        ),
        (16, [excluding, server, rejection, " d.example "]),
    ] {
        let hosts = "b=b.example c=c.example d=d.example";
        let words = format!("a {hosts} --clients 10.1.0.0/16 --postgresql {version}");
        let cluster = ordered(&words).unwrap();
        let text = patroni::text(&cluster, &cluster.servers[0], &ClusterSecrets::default());
        assert!(order.map(|it| text.find(it).unwrap()).is_sorted(), "{text}");
        assert_eq!(text.matches("10.1.0.0/16").count(), 1);
    }
}

#[test]
fn output_says_if_no_application_is_admitted() {
    let words = "No application is admitted";
    assert!(generated("").contains(words));
    assert!(!generated("--clients 10.0.4.0/24").contains(words));
}

#[test]
fn output_says_who_opens_each_raft_connection() {
    let text = instructions::text(&ordered("a b=10.0.1.1 c=10.0.9.1 d=10.0.10.1:2223").unwrap());
    // As text, 10.0.1.1 < 10.0.10.1 < 10.0.9.1.
    assert!(
        text.contains("d must reach port 2222 of b, and c must reach port 2223 of d."),
        "{text}"
    );
}

#[test]
fn witness_can_have_its_own_port() {
    for (hosts, address) in [
        ("b=10.0.0.1 c=c d=10.0.0.3:2223", "\"10.0.0.3:2223\""),
        ("b=fd00::1 c=fd00::2 d=[fd00::3]:2223", "\"fd00::3:2223\""),
        ("b=fd00::1 c=fd00::2 d=fd00::2223", "\"fd00::2223:2222\""),
    ] {
        let files = files::all(
            &ordered(&format!("a {hosts}")).unwrap(),
            &ClusterSecrets::default(),
        );
        assert_eq!(
            files.iter().filter(|(_, it)| it.contains(address)).count(),
            3,
            "{hosts}"
        );
    }
}

#[test]
fn output_has_the_roles_then_the_steps_then_the_caveats() {
    let cluster = ordered("orders db1=10.0.1.1 pi=10.0.3.9 db2=10.0.2.1").unwrap();
    let text = instructions::text(&cluster);
    let order = [
        "pi (10.0.3.9) becomes a PostgreSQL server",
        "db2 (10.0.2.1) becomes the witness",
        "Created",
        "    pg-witness status",
        "The price",
    ];
    assert!(order.map(|it| text.find(it).unwrap()).is_sorted(), "{text}");
}

#[test]
fn invalid_arguments_are_rejected_with_the_remedy() {
    let long = "a".repeat(64);
    for (right, wrong, wanted) in [
        (ORDERS, "", "<CLUSTER> <PG1=HOST> <PG2=HOST> <WITNESS=HOST>"),
        ("orders", "", "a name must have"),
        ("orders", "orders pg0=10.0.0.1", "unexpected argument"),
        ("orders", "../orders", "\"../orders\": a name must have"),
        ("orders", "_orders", "a name must have"),
        ("orders", &long, "a name must have up to 63"),
        ("pg1", "", "\"\": a name must have"),
        ("pg1", "Pg1", "lowercase letters"),
        ("pg1", "pg\"1", "a name must have"),
        ("pg1=", "", "\"10.0.1.1\": write NAME=HOST"),
        ("10.0.1.1", "", "write an IP address"),
        ("10.0.1.1", "10.0.1", "write an IP address"),
        ("10.0.1.1", "10.0.1.256", "write an IP address"),
        ("10.0.1.1", "0x7f000001", "write an IP address"),
        ("10.0.1.1", ".example.org", "or a host name"),
        ("10.0.1.1", "-pg1", "or a host name"),
        ("10.0.1.1", "pg$1", "or a host name"),
        ("10.0.1.1", &long, "or a host name"),
        ("10.0.1.1", &["a"; 128].join("."), "too long"),
        ("10.0.1.1", "ALL", "a keyword in pg_hba.conf"),
        ("10.0.1.1", "localhost", "two other hosts reach"),
        ("10.0.1.1 pg2=10.0.2.1", "db pg2=DB", "the same address"),
        ("orders", "orders --os debian-11", "must be debian-12, "),
        ("orders", "orders --postgresql 13", "from 14 to 19"),
        ("orders", "orders --postgresql 17.2", "from 14 to 19"),
        ("10.0.3.9", "10.0.3.9:22", "from 1024 to 65535"),
        (
            "orders",
            "orders --clients 10.0.4.0/33",
            "too large; write networks",
        ),
        (
            "orders",
            "orders --existing --os debian-13",
            "cannot be used with",
        ),
        ("10.0.1.1", "10.0.1.1:2222", "without a port"),
        ("10.0.1.1", "127.0.0.1", "two other hosts reach"),
        ("10.0.1.1", "::ffff:127.0.0.1", "two other hosts reach"),
        ("10.0.1.1", "0.0.0.0", "two other hosts reach"),
        ("10.0.1.1", "224.0.0.1", "two other hosts reach"),
        ("10.0.1.1", "255.255.255.255", "two other hosts reach"),
        ("10.0.1.1", "fe80::1", "two other hosts reach"),
        ("10.0.1.1", "fd00::1", "pg1 and pg2 mix IPv4 and IPv6"),
        ("10.0.3.9", "10.0.2.1", "pg2 and witness have the same"),
        ("witness", "pg1", "pg1 and pg1 have the same name"),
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
        ("a b=b.example c=c d=10.0.0.3", "b.example:8008"),
        (&longest, "10.0.0.1:8008"),
    ] {
        let (cluster, here) = (ordered(words).unwrap(), tempfile::tempdir().unwrap());
        let directory = here.path().join(&cluster.name);
        write(&cluster, &directory).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&directory), 0o700);
        for (file, _) in files::all(&cluster, &ClusterSecrets::default()) {
            assert_eq!(mode(&directory.join(&file)), 0o600, "{file}");
            let (host, name) = file.split_once('/').unwrap_or_default();
            let script = fs::read_to_string(directory.join(host).join(script::NAME));
            // The manual of 0.10.0 reads this file.
            let is_used = name == "sizing.sh" || script.is_ok_and(|it| it.contains(name));
            assert!(
                is_used || instructions::text(&cluster).contains(&file),
                "{file}"
            );
        }

        let members = cluster.hosts().map(|host| {
            let file = directory.join(&host.name).join("pg-witness.json");
            let mut config =
                config::load(&ConfigSource::named(Some(file)), &Env::default()).unwrap();
            assert_eq!(config.warnings, [""; 0]);
            config.clusters.remove(0)
        });
        let password = members[0].password.clone().unwrap();
        for (member, host) in members.iter().zip(cluster.hosts()) {
            let all = members.iter().map(|it| it.self_addr.clone());
            let others: Vec<_> = all.filter(|it| *it != member.self_addr).collect();
            assert_eq!(member.self_addr.host(), host.address.to_string());
            assert_eq!(member.partner_addrs, others);
            assert_eq!(member.password.as_ref(), Some(&password));

            let patroni = PatroniFile::read(&directory.join(&host.name).join("patroni.yml"));
            assert_eq!(patroni.is_ok(), *host != cluster.witness);
            assert_eq!(patroni.is_ok(), member.etcd3.is_some());
            if let (Ok(patroni), Some(store)) = (patroni, &member.etcd3) {
                assert!(store.login.is_some());
                let is_ours = |server: &Bind| *server == store.listen;
                assert!(patroni.has_etcd3() && patroni.check_etcd3(&store.listen, is_ours).is_ok());
                let is_first = *host == cluster.servers[0];
                assert_eq!(patroni.rest_api() == Some(rest_api), is_first);
            }
        }
        let patronis =
            fs::read_to_string(directory.join(&cluster.servers[0].name).join("patroni.yml"));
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
fn only_postgresql_19_and_later_get_more_locks() {
    for (version, is_set) in [(18, false), (19, true)] {
        let text = generated(&format!("--postgresql {version}"));
        assert_eq!(text.contains("max_locks_per_transaction: 128\n"), is_set);
    }
}

#[test]
fn nothing_is_overwritten() {
    let (cluster, here) = (ordered(ORDERS).unwrap(), tempfile::tempdir().unwrap());
    let (directory, link) = (here.path().join("orders"), here.path().join("link"));
    write(&cluster, &directory).unwrap();
    std::os::unix::fs::symlink("nowhere", &link).unwrap();
    let file = directory.join("pg1/patroni.yml");
    let before = fs::read(&file).unwrap();
    for taken in [&directory, &file, &link] {
        let said = write(&cluster, taken).unwrap_err().to_string();
        assert!(said.contains("already exists"), "{said}");
    }
    assert_eq!(fs::read(&file).unwrap(), before);
}
