use super::conversion::convert;
use super::*;
use crate::cli::new_cluster::args::NewCluster;
use crate::cli::new_cluster::os::Distribution;
use crate::cli::new_cluster::script::snapshots::assert_snapshots;
use crate::cli::new_cluster::tests::{ORDERS, assert_valid_shell, ordered};
use crate::cli::new_cluster::{files, instructions};
use crate::config::PatroniAccess;
use crate::net::tls::{Issuer, ServerCertificate};

/// A server with Debian's layout. Each line is a row, and `|` separates its values.
const DEBIAN: &str = "\
setting|server_version_num|150014
setting|in_recovery|false
setting|system_identifier|77
setting|port|5433
setting|ssl_library|OpenSSL
setting|listen_addresses|localhost, 192.168.0.5
setting|data_directory|/var/lib/postgresql/15/main
setting|config_file|/etc/postgresql/15/main/postgresql.conf
setting|hba_file|/etc/postgresql/15/main/pg_hba.conf
setting|ident_file|/etc/postgresql/15/main/pg_ident.conf
setting|unix_socket_directories|/var/run/postgresql|default
setting|bindir|/usr/bin
setting|sharedir|/usr/share
setting|pkglibdir|/usr/lib
setting|log_directory|log
setting|ssl_cert_file|/etc/ssl/db.crt|configuration file
setting|external_pid_file|/run/main.pid|configuration file
setting|max_connections|300
setting|wal_level|logical
setting|wal_keep_size|2048
setting|max_slot_wal_keep_size|-1
file|/etc/postgresql/15/main/conf.d/a.conf|work_mem
file|/etc/tuning.conf|shared_buffers
file|/var/lib/postgresql/15/main/postgresql.auto.conf|work_mem
library|$libdir/pgaudit
extension|postgis
tablespace|
tablespace|/srv/fast
slot|cdc|app|pgoutput
slot|barman";

/// Rows of `changes` take precedence.
pub(in crate::cli::new_cluster) fn inspected(changes: &str) -> Result<ExistingServer, String> {
    converted("", &facts(changes)).map(|it| *it.existing.unwrap())
}

fn converted(options: &str, facts: &Facts) -> Result<NewCluster, String> {
    convert(ordered(&format!("{ORDERS} {options}")).unwrap(), facts)
}

fn facts(changes: &str) -> Facts {
    let mut facts = Facts::default();
    for line in changes.lines().chain(DEBIAN.lines()) {
        let values = line.split('|').chain([""; 3]).take(4);
        facts.add(&String::from_iter(values.map(|it| format!("{it}\0"))));
    }
    facts.pg_hba = "# TYPE\r\n\r\nhost\tall \"a: b\" 10.0.4.0/24 md5 # ours\r\n".into();
    facts.pg_ident = "# MAP\r\nsso\t/^(.*)@a\\.b$ \\1\r\n".into();
    facts.cgroup = "0::/system.slice/system-postgresql.slice/postgresql@15-main.service\n".into();
    for path in references::used(&facts) {
        facts.add(&format!("access\0{path}\0-r\0\0"));
    }
    facts.wal_free_mb = Some(3000);
    facts
}

fn cluster(changes: &str) -> NewCluster {
    cluster_with("", changes)
}

pub(in crate::cli::new_cluster) fn cluster_with(options: &str, changes: &str) -> NewCluster {
    converted(options, &facts(changes)).unwrap()
}

fn file(cluster: &NewCluster, name: &str) -> String {
    let files = files::all(cluster, &ClusterSecrets::default());
    files.iter().find(|it| it.0 == name).unwrap().1.to_string()
}

#[test]
fn first_server_keeps_what_patroni_would_override_or_drop() {
    let cluster = cluster("");
    let text = file(&cluster, "pg1/patroni.yml");
    for part in [
        "max_connections: 300",
        "wal_level: \"logical\"",
        "wal_keep_size: 2048MB",
        "listen: \"localhost,192.168.0.5,10.0.1.1:5433\"",
        "\"cdc\": {type: logical, database: \"app\", plugin: \"pgoutput\"}",
        "\"barman\": {type: physical}",
        r#"- "host all \"a: b\" 10.0.4.0/24 md5 # ours""#,
        "- patroni_local postgres patroni_replication",
        r#"- "sso /^(.*)@a\\.b$ \\1""#,
    ] {
        assert!(text.contains(&format!(" {part}\n")), "{part}: {text}");
    }
    assert!(file(&cluster, "haproxy.cfg").contains("10.0.2.1:5433"));
    let script = file(&cluster, "pg1/install.sh");
    assert!(script.contains("/postgresql@15-main.service.d/") && !script.contains("postgresql-15"));
}

#[test]
fn second_server_cannot_create_a_database_and_checks_what_it_needs() {
    let cluster = cluster("");
    let text = file(&cluster, "pg2/patroni.yml");
    assert!(!text.contains("\nbootstrap:") && text.contains("\"localhost,10.0.2.1:5433\""));
    let server = cluster.existing.unwrap();
    let required = [
        "/srv/fast",
        "/usr/bin/postgres",
        "/usr/lib/pgaudit.so",
        "/usr/share/extension/postgis.control",
        "/var/run/postgresql",
    ];
    assert_eq!(Vec::from_iter(server.required_paths.keys()), required);
    let copied = ["/etc/postgresql/15/main", "/etc/tuning.conf"];
    assert_eq!(Vec::from_iter(server.outside_configuration), copied);
}

#[test]
fn files_of_the_commit_guard_are_neither_required_nor_copied() {
    let rows = "library|/etc/patroni/commit-guard.so\nfile|/etc/patroni/commit-guard.conf|a";
    let [with, without] = [rows, ""].map(|it| inspected(it).unwrap());
    assert_eq!(with.required_paths, without.required_paths);
    assert_eq!(with.outside_configuration, without.outside_configuration);
}

#[test]
fn cluster_keeps_at_least_max_wal_size_of_wal() {
    for (max_wal_mb, kept_mb) in [(1024, 2048), (3000, 3000)] {
        let server = inspected(&format!("setting|max_wal_size|{max_wal_mb}")).unwrap();
        assert_eq!(server.wal_keep_mb(), kept_mb);
    }
}

#[test]
fn report_names_each_change_and_each_omission() {
    let text = instructions::text(&cluster("setting|wal_level|minimal\nreceiver|barman"));
    for part in [
        "wal_level changes from 'minimal' to 'replica'",
        "quarter of the disk",
        "The slot cdc is kept, but a failover can skip its changes",
        "The slot barman is kept.",
        "The replication client barman",
        "Use patronictl reload orders pg1",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("max_connections") && !text.contains("wal_keep_size"));
}

#[test]
fn server_that_patroni_cannot_take_over_is_refused_with_the_remedy() {
    for (change, remedy) in [
        ("setting|server_version_num|130020", "upgrade it"),
        ("setting|in_recovery|true", "on the primary"),
        ("file|/data/postgresql.base.conf|port", "help migrating"),
        ("setting|config_file|/etc/db.conf", "correct config_file"),
        ("setting|hba_file|/etc/pg_hba.conf", "or hba_file"),
        ("setting|synchronous_standby_names|*", "remove that"),
        (
            "file|/data/postgresql.auto.conf|wal_sender_timeout",
            "RESET wal_sender_timeout",
        ),
        (
            "failover_slot|cdc",
            "help converting-a-server-that-has-a-failover-slot",
        ),
        ("setting|max_wal_size|8192", "takes 6144 MB more"),
        ("role|write_check", "rename the role"),
        ("setting|ssl_library|", "built without TLS"),
        (
            "tls_record|hostssl|line 3 of f|hostssl all",
            "dormant record in line 3 of f: hostssl all.",
        ),
        (
            "tls_record|hostnossl|line 3 of f|hostnossl all",
            "change hostnossl to host",
        ),
        ("setting|ssl_ca_file|root.crt", "activate ssl_ca_file"),
        ("setting|ssl_ecdh_curve|secp521r1", "to secp384r1"),
        ("setting|ssl_groups|X448:P-521", "its ssl_groups"),
        ("setting|ssl_max_protocol_version|TLSv1.1", "to TLSv1.3"),
        ("file|/data/postgresql.auto.conf|ssl", "RESET ssl"),
        (
            "file|/data/postgresql.auto.conf|ssl_key_file",
            "RESET ssl_key_file",
        ),
        (
            "setting|ssl_ciphers|ECDHE-RSA-AES128-SHA:!aNULL",
            "only RSA",
        ),
    ] {
        let error = inspected(change).unwrap_err();
        assert!(error.contains(remedy), "{change}: {error}");
    }
}

/// Returns a server whose certificate has a known CA, and names `hosts`.
fn with_certificate(changes: &str, hosts: &str, is_self_signed: bool) -> Facts {
    let mut facts = facts(&format!("setting|ssl|on\n{changes}"));
    facts.certificate = Some(Ok(ServerCertificate {
        is_self_signed,
        unsupported_key: None,
        named_hosts: hosts.split(' ').map(String::from).collect(),
        issuer: Some(Ok(Issuer::Pem("root".into()))),
    }));
    facts
}

#[test]
fn own_certificate_stays_and_is_verified_only_by_its_ca_and_name() {
    let (in_data, both) = ("setting|ssl_cert_file|server.crt", "10.0.1.1 10.0.2.1");
    let snakeoil = "setting|ssl_cert_file|/etc/ssl/certs/ssl-cert-snakeoil.pem";
    for (changes, hosts, is_self_signed, sslmode, plan) in [
        (
            "",
            "10.0.1.1",
            false,
            "verify-full",
            "on pg2 must name 10.0.2.1",
        ),
        (
            in_data,
            both,
            false,
            "verify-full",
            "/15/main/server.crt stays",
        ),
        (snakeoil, both, false, "verify-full", "snakeoil.pem stays"),
        ("", both, true, "require", "it is self-signed"),
        ("", "10.0.2.1", false, "require", "does not name 10.0.1.1"),
        (
            in_data,
            "10.0.1.1",
            false,
            "require",
            "does not name 10.0.2.1",
        ),
        (
            "setting|server_version_num|140009",
            both,
            false,
            "require",
            "cannot match an IP address",
        ),
    ] {
        for options in ["", "--tls"] {
            let cluster =
                converted(options, &with_certificate(changes, hosts, is_self_signed)).unwrap();
            let text = instructions::text(&cluster);
            assert!(
                text.contains(plan) && text.contains("WARNING: your") == (sslmode == "require"),
                "{text}"
            );
            let (patroni, probe) = (
                file(&cluster, "pg2/patroni.yml"),
                file(&cluster, "pg2/pg-witness.json"),
            );
            assert!(
                !patroni.contains("ssl_cert_file") && probe.contains(&format!("\"{sslmode}\""))
            );
            assert_eq!(patroni.matches(&format!("sslmode: {sslmode}\n")).count(), 2);
            assert!(!file(&cluster, "witness/pg-witness.json").contains("sslmode"));
            let script = file(&cluster, "pg2/install.sh");
            let is_verified = sslmode == "verify-full";
            assert_eq!(probe.contains("sslrootcert"), is_verified);
            assert_eq!(
                script.matches("/issuer.crt\n").count() >= 2,
                is_verified,
                "{script}"
            );
            assert_eq!(
                script.contains("\nrequire_certificate "),
                is_verified && changes != in_data
            );
        }
    }
    let cluster = converted("", &with_certificate(snakeoil, "", true)).unwrap();
    assert!(instructions::text(&cluster).contains("instead of Debian's snakeoil"));
    assert!(file(&cluster, "pg1/patroni.yml").contains("ssl_cert_file: /etc/patroni/cluster.crt"));
}

#[test]
fn names_from_the_server_stay_text() {
    let name = "/srv/it's \"$(exit)\" \\ #\u{1b}é";
    let kinds = [
        "setting|data_directory",
        "tablespace",
        "locale",
        "slot|s",
        "receiver",
    ];
    let cluster = cluster(&kinds.map(|it| format!("{it}|{name}")).join("\n"));
    assert!(!instructions::text(&cluster).contains('\u{1b}'));
    let here = tempfile::tempdir().unwrap();
    for host in ["pg1", "pg2"] {
        assert_valid_shell(&file(&cluster, &format!("{host}/install.sh")));
        let path = here.path().join(host);
        std::fs::write(&path, file(&cluster, &format!("{host}/patroni.yml"))).unwrap();
        assert_eq!(
            PatroniAccess::read(&path).unwrap().data_dir,
            Path::new(name)
        );
    }
}

#[test]
fn both_patronis_get_a_statistics_directory_that_is_outside_the_data_directory() {
    for (directory, expected) in [
        ("/run/postgresql/14-main.pg_stat_tmp", true),
        ("pg_stat_tmp", false),
        ("", false),
    ] {
        let cluster = cluster(&format!("setting|stats_temp_directory|{directory}"));
        for name in ["pg1/patroni.yml", "pg2/patroni.yml"] {
            let line = format!("\n    stats_temp_directory: \"{directory}\"\n");
            assert_eq!(
                file(&cluster, name).contains(&line),
                expected,
                "{directory}"
            );
        }
    }
}

#[test]
fn plan_does_not_claim_that_asynchronous_commits_wait() {
    let plan = instructions::text(&cluster("setting|synchronous_commit|off"));
    assert!(plan.contains("synchronous_commit stays off") && !plan.contains("Commits wait"));
}

#[test]
fn server_whose_commits_do_not_wait_fails_over_early_only_on_request() {
    for (value, options, expected, reason) in [
        ("on", "", [true, true], "Commits wait"),
        ("remote_write", "", [true, true], "Commits wait"),
        ("on", "--no-fast-failover", [false, true], "Commits wait"),
        ("off", "", [false, false], "therefore stay off"),
        ("local", "", [false, false], "therefore stay off"),
        ("off", "--fast-failover", [true, false], "that you gave"),
        ("local", "--stall-failover", [false, true], "that you gave"),
    ] {
        let cluster = cluster_with(options, &format!("setting|synchronous_commit|{value}"));
        let text = file(&cluster, "pg1/patroni.yml");
        let enabled = ["fast_failover: true", "stall_timeout:"].map(|it| text.contains(it));
        assert_eq!(enabled, expected, "{value} {options}");
        assert!(
            instructions::text(&cluster).contains(reason),
            "{value} {options}"
        );
    }
}

#[test]
fn second_server_gets_postgresql_from_the_same_source_on_rhel() {
    for (os, bin_dir, command) in [
        ("rhel-9", "/usr/bin", "dnf module enable -y postgresql:15"),
        (
            "rhel-9",
            "/usr/pgsql-15/bin",
            "dnf_install postgresql15-server",
        ),
        ("rhel-10", "/usr/bin", "dnf_install postgresql15-server"),
        ("rhel-10", "/usr/pgsql-15/bin", "/EL-10-"),
    ] {
        let cluster = NewCluster {
            os: Distribution::named(os).unwrap(),
            ..cluster(&format!("setting|bindir|{bin_dir}"))
        };
        let script = file(&cluster, "pg2/install.sh");
        assert!(script.contains(command), "{script}");
        assert_eq!(script.contains("dnf module"), os == "rhel-9");
        assert_eq!(script.contains("pgdg"), bin_dir != "/usr/bin");
        let first = file(&cluster, "pg1/install.sh");
        assert!(!first.contains(command));
        assert_eq!(
            first.contains("exclude_from_red_hat"),
            bin_dir != "/usr/bin"
        );
    }
}

#[test]
fn scripts_equal_their_snapshots() {
    let mut files = files::all(&cluster(""), &ClusterSecrets::default());
    files.retain(|(name, _)| !name.starts_with("witness"));
    assert_snapshots("converted", &files);
}
