use super::*;
use crate::cli::commands::Command;
use crate::cli::new_cluster::args::NewCluster;
use crate::cli::new_cluster::existing::tests::cluster_with;
use crate::cli::new_cluster::patroni;
use crate::cli::new_cluster::secrets::ClusterSecrets;
use crate::cli::new_cluster::tests::{ORDERS, ordered};
use crate::cli::parse::parsed;
use crate::util::json;

/// A cluster as Patroni runs it from the generated files.
struct Running {
    file: Document,
    pg_hba: Vec<String>,
    /// Each name with the value of its member key.
    members: Vec<(String, String)>,
    voters: Vec<HostAddress>,
}

impl Running {
    fn of(cluster: &NewCluster) -> Self {
        let text = patroni::text(cluster, &cluster.servers[0], &ClusterSecrets::default());
        let file = Document::parse("file", &text).unwrap();
        let pg_hba = file.list("bootstrap.dcs.postgresql.pg_hba");
        let key = |it: &NewHost| {
            (
                it.name.clone(),
                member_key(&it.address, cluster.postgresql_port(), ""),
            )
        };
        Self {
            pg_hba: pg_hba.into_iter().map(String::from).collect(),
            file,
            members: cluster.servers.iter().rev().map(key).collect(),
            voters: cluster
                .hosts()
                .repeat(2)
                .iter()
                .map(|it| it.address.clone())
                .collect(),
        }
    }

    fn orders(options: &str) -> Self {
        Self::of(&ordered(&format!("{ORDERS} {options}")).unwrap())
    }

    /// Follows the manual's "Adding a server", without the vote.
    fn add_member(&mut self, tags: &str) -> HostAddress {
        let address = "10.0.4.1".parse().unwrap();
        self.members
            .push(("pg3".into(), member_key(&address, 5432, tags)));
        let records = ["all all", "replication replicator"];
        self.pg_hba.splice(
            ..0,
            records.map(|it| format!("hostssl {it} 10.0.4.1/32 scram-sha-256")),
        );
        address
    }

    fn survey(&self, options: &str) -> Result<(Proxy, Vec<Subnet>), String> {
        let Command::HaproxyConfig(args) = parsed(&format!("haproxy-config {options}"))? else {
            panic!("another command");
        };
        let dynamic = format!(
            r#"{{"postgresql":{{"pg_hba":{}}}}}"#,
            json::encode(&self.pg_hba).unwrap()
        );
        let keys = Vec::from_iter(
            self.members
                .iter()
                .map(|it| format!("/service/orders/members/{}", it.0)),
        );
        let mut store = vec![
            ("/service/orders/config", &*dynamic),
            ("/service/stock/members/x", "{}"),
        ];
        store.extend(
            keys.iter()
                .zip(&self.members)
                .map(|(key, it)| (&**key, &*it.1)),
        );
        survey(&args, &self.file, &store, &self.voters)
    }

    fn text(&self, options: &str) -> String {
        self.survey(options).unwrap().0.text()
    }

    fn refusal(&self, options: &str) -> String {
        self.survey(options).err().unwrap()
    }
}

fn member_key(address: &HostAddress, port: u16, tags: &str) -> String {
    let (database, api) = (address.with_port(port), address.with_port(8008));
    format!(
        r#"{{"conn_url":"postgres://{database}/postgres","api_url":"https://{api}/patroni","tags":{{{tags}}}}}"#
    )
}

#[test]
fn unchanged_cluster_gets_the_generated_file() {
    for options in [
        "",
        "--tls",
        "--postgresql 17 --clients 10.0.4.0/24",
        "--clients 10.0.1.1,10.0.0.0/8,fd00:4::/64,10.0.3.9",
    ] {
        let clusters = [
            ORDERS,
            "orders z-1=b.example.org a_2=a.example.org witness=c.example.org:2223",
            "orders pg1=fd00::2 pg2=fd00::1 witness=fd00::3",
        ];
        let clusters = clusters.map(|it| ordered(&format!("{it} {options}")).unwrap());
        let converted = cluster_with(options.trim_start_matches("--postgresql 17"), "");
        for cluster in clusters.into_iter().chain([converted]) {
            let generated = Proxy::of(&cluster)
                .text()
                .replacen("new-cluster", "haproxy-config", 1);
            assert_eq!(Running::of(&cluster).text(""), generated);
        }
    }
}

#[test]
fn further_member_is_a_server_unless_it_is_a_read_replica() {
    let replica = r#""nofailover":true"#;
    for (tags, votes, is_server) in [
        ("", true, true),
        (replica, true, true),
        ("", false, true),
        (replica, false, false),
    ] {
        let mut cluster = Running::orders("");
        let address = cluster.add_member(tags);
        cluster.voters.extend(votes.then_some(address));
        let text = cluster.text("");
        assert_eq!(text.contains("server pg3 10.0.4.1:5432 "), is_server);
        let rule =
            "checks/pg1) } !{ srv_is_up(orders-quick/pg3) } !{ srv_is_up(orders-quick/pg2) }\n";
        assert_eq!(text.contains(rule), is_server);
        assert!(!text.contains("10.0.4.1/32"));
    }
}

#[test]
fn server_without_a_member_key_must_be_named() {
    let mut cluster = Running::orders("");
    let complete = cluster.text("");
    assert_eq!(cluster.text("--server pg2=10.0.2.1"), complete);
    cluster.members.retain(|it| it.0 != "pg2");
    assert_eq!(cluster.text("--server pg2=10.0.2.1"), complete);
    for options in [
        "",
        "--server pg1=10.0.2.1",
        "--server pg2=10.0.2.2",
        "--server pg2=10.0.3.9",
    ] {
        assert!(
            cluster
                .refusal(options)
                .contains("10.0.2.1 has no member key")
        );
    }
    cluster.pg_hba.retain(|it| !it.contains("10.0.2.1"));
    assert!(cluster.refusal("").contains("10.0.2.1 or 10.0.3.9"));
}

#[test]
fn restricted_or_rejected_network_is_not_admitted() {
    const OPEN: &str = "hostssl all all 10.0.4.0/24 scram-sha-256";
    for (records, is_admitted, is_reported) in [
        (
            &["hostssl app all 10.0.4.0/24 scram-sha-256"][..],
            false,
            false,
        ),
        (&["hostssl all app 10.0.4.0/24 scram-sha-256"], false, false),
        (&["hostssl all all 10.0.4.0/24 cert"], false, false),
        (
            &["hostssl all all 10.0.4.0/24 scram-sha-256 clientcert=verify-full"],
            false,
            false,
        ),
        (&["hostssl all all 10.0.4.0/24 reject"], false, false),
        (&["host all postgres 10.0.4.7/32 reject", OPEN], false, true),
        (&["host all all 10.0.0.0/8 reject", OPEN], false, true),
        (
            &["host all all 10.0.0.0 255.0.0.0 reject", OPEN],
            false,
            true,
        ),
        (&["host all \"a b\" all reject", OPEN], false, true),
        (&["host all all 10.0.5.0/24 reject", OPEN], true, false),
        (&["hostnossl all all all reject", OPEN], true, false),
        (&[OPEN, "host all all all reject"], true, false),
    ] {
        let mut cluster = Running::orders("");
        cluster
            .pg_hba
            .extend(records.iter().map(ToString::to_string));
        let (proxy, omitted) = cluster.survey("").unwrap();
        assert_eq!(
            proxy.text().contains("10.0.4.0"),
            is_admitted,
            "{records:?}"
        );
        assert_eq!(!omitted.is_empty(), is_reported, "{records:?}");
        assert!(
            cluster
                .survey("--clients 10.0.4.0/24")
                .unwrap()
                .1
                .is_empty()
        );
    }
}

#[test]
fn first_line_has_the_options_that_repeat_the_file() {
    let cluster = Running::orders("--clients 10.0.4.0/24");
    let text = cluster.text("--bind 127.0.0.1 --clients 10.0.5.7,fd00::/8");
    assert!(text.contains("::1 10.0.4.0/24 10.0.5.7/32 fd00::/8\n"));
    assert_eq!(
        text.matches("bind 127.0.0.1:").count(),
        text.matches("    bind ").count() - text.matches("bind unix@").count()
    );
    let (_, rest) = text.split_once("haproxy-config").unwrap();
    assert_eq!(cluster.text(rest.split_once(". See").unwrap().0), text);
}

#[test]
fn invalid_or_foreign_member_is_refused() {
    for (name, old, new, why) in [
        ("pg2\n    bind :1", "", "", "a name must have"),
        ("pg2.recently", "", "", "a name must have"),
        ("pg2", "10.0.2.1:5432", "a%0Abind:5432", "conn_url"),
        ("pg2", "10.0.2.1:5432", "a$b:5432", "conn_url"),
        ("pg2", "{", "[", "conn_url"),
        ("pg2", "https:", "http:", "REST API"),
        ("pg2", "8008", "8009", "REST API"),
    ] {
        let mut cluster = Running::orders("");
        cluster.members[0] = (name.into(), cluster.members[0].1.replace(old, new));
        let refusal = cluster.refusal("");
        assert!(
            refusal.contains(why) && !refusal.contains('\n'),
            "{refusal}"
        );
    }
    let mut cluster = Running::orders("");
    cluster.pg_hba = vec!["host replication all 10.0.0.0/8 md5".into()];
    assert!(cluster.refusal("").contains("no record for replication"));
    cluster
        .file
        .set("restapi.verify_client", "required")
        .unwrap();
    assert!(cluster.refusal("").contains("requires a certificate"));
}
