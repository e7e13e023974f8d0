//! The configuration files of a new cluster. Pure.

use zeroize::Zeroizing;

use super::args::NewCluster;
use super::haproxy::Proxy;
use super::host::NewHost;
use super::platform::{Platform, StaticAddress};
use super::ports::STATUS_PORT;
use super::secrets::{ClusterSecrets, PROBE_ROLE, WRITE_CHECK_ROLE};
use super::text::only_if;
use super::tls::{CLUSTER, ISSUER_FILE};
use super::{patroni, script};
use crate::config::seal::{self, SealSecrets};
use crate::config::{CONFIG_DIRECTORY, DEFAULT_PATRONI_FILE, Etcd3Section};
use crate::host::key_pair::KeyPair;

/// A drop-in for the distribution's unit of Patroni, and the end of the generated unit.
pub(super) const UNIT_SETTINGS: &str = include_str!("patroni-unit.conf");

/// A path in the generated directory, and the file's text.
pub(super) type File = (String, Zeroizing<String>);

/// Returns every file of a new cluster.
pub(super) fn all(cluster: &NewCluster, secrets: &ClusterSecrets) -> Vec<File> {
    let mut files = vec![("haproxy.cfg".into(), Proxy::of(cluster).text().into())];
    for host in cluster.hosts() {
        files.push(file(
            host,
            "pg-witness.json",
            pg_witness(cluster, host, secrets),
        ));
        if cluster.has_status_token(host) {
            files.push(file(host, "token", format!("{}\n", *secrets.status_token)));
        }
        if let Some(server) = &cluster.existing
            && cluster.has_database(host)
        {
            files.push(file(host, "roles.sql", server.roles_sql(secrets)));
        }
        if cluster.is_server(host) {
            files.push(file(
                host,
                "patroni.yml",
                patroni::text(cluster, host, secrets),
            ));
            let KeyPair { certificate, key } = &secrets.key_pair;
            files.push(file(host, CLUSTER.certificate, certificate));
            files.push(file(host, CLUSTER.key, key.as_str()));
            let secret = SealSecrets::new(vec![seal::derive(key)]).text();
            files.push(file(host, &seal::file_name(&cluster.name), secret.as_str()));
            files.extend(cluster.issuer_pem().map(|it| file(host, ISSUER_FILE, it)));
            let secrets = cluster.existing.iter().flat_map(|it| &it.hba_secrets);
            files.extend(secrets.map(|it| file(host, &it.name, it.text.as_str())));
        }
        files.extend(installer(cluster, host));
    }
    files
}

pub(super) fn file(host: &NewHost, name: &str, text: impl Into<String>) -> File {
    (format!("{}/{name}", host.name), text.into().into())
}

/// Returns the install script of `host`, its functions, and Patroni's unit.
pub(super) fn installer(cluster: &NewCluster, host: &NewHost) -> Vec<File> {
    let mut files = vec![file(host, script::NAME, script::text(cluster, host))];
    if cluster.is_server(host) {
        files.push(file(host, "functions.sh", script::FUNCTIONS));
        files.extend(
            cluster
                .is_sized()
                .then(|| file(host, "sizing.sh", script::SIZING)),
        );
    } else if !matches!(cluster.platform, Platform::Appliance(_)) {
        files.push(file(host, "functions.sh", script::FUNCTIONS));
        files.push(file(host, "site.sh", script::SITE));
    }
    if cluster.has_database(host) {
        files.push(file(host, "takeover.sh", script::TAKEOVER));
    }
    if cluster.is_server(host) {
        files.push(if cluster.has_packaged_patroni() {
            file(host, "patroni-unit.conf", UNIT_SETTINGS)
        } else {
            let unit = format!(
                include_str!("patroni.service.in"),
                config = DEFAULT_PATRONI_FILE,
                settings = UNIT_SETTINGS,
            );
            file(host, "patroni.service", unit)
        });
    }
    files
}

pub(super) fn pg_witness(cluster: &NewCluster, host: &NewHost, secrets: &ClusterSecrets) -> String {
    let address = |host: &NewHost| format!("\"{}\"", host.raft_address());
    let partners: Vec<_> = cluster.partners(host).map(address).collect();
    let etcd3 = Zeroizing::new(Etcd3Section::new(&secrets.etcd3).json());
    let etcd3 = Zeroizing::new(format!(",\n      {}", *etcd3));
    let http = format!(
        r#"
  "http": {{
    "listen": "{}:{STATUS_PORT}",
    "token_file": "/etc/pg-witness/token",
    "cert_file": "/etc/pg-witness/server.crt",
    "key_file": "/etc/pg-witness/server.key"
  }},"#,
        host.address.wildcard()
    );
    let http = match (cluster.tls, cluster.has_status_token(host)) {
        (true, _) => &http,
        (false, true) => "\n  \"http\": {\"token_file\": \"/etc/pg-witness/token\"},",
        (false, false) => "",
    };
    let appliance = match &cluster.platform {
        Platform::Appliance(Some(network)) if !cluster.is_server(host) => appliance(network),
        _ => String::new(),
    };
    let probe_login = Zeroizing::new(if cluster.is_server(host) {
        format!(
            r#""user": "{WRITE_CHECK_ROLE}",
    "password": "{}",
    "sync_check": true{}"#,
            *secrets.write_check.plain,
            only_if(cluster.stall_failover, ",\n    \"write_check\": true"),
        )
    } else {
        format!(r#""user": "{PROBE_ROLE}""#)
    });
    format!(
        r#"{{
  "data_dir": "/var/lib/pg-witness",{appliance}{http}
  "probe": {{
    {probe_login}{probe_tls}
  }},
  "clusters": [
    {{
      "name": "{name}",
      "self_addr": {own},
      "partner_addrs": [{partners}],
      "password": "{password}"{etcd3}
    }}
  ]
}}
"#,
        probe_login = *probe_login,
        probe_tls = probe_tls(cluster, host),
        name = cluster.name,
        own = address(host),
        partners = partners.join(", "),
        password = *secrets.raft,
        etcd3 = only_if(cluster.is_server(host), &etcd3),
    )
}

/// Returns the keys of the section `probe` that verify PostgreSQL. The witness's probe sends no password, so
/// it needs no file of the cluster's key pair.
fn probe_tls(cluster: &NewCluster, host: &NewHost) -> String {
    let database = cluster.verification(CONFIG_DIRECTORY);
    let mut keys = Vec::new();
    if cluster.is_server(host) || cluster.database_identity().is_some_and(|it| it.names_host) {
        keys.push(("sslmode", database.sslmode));
        keys.extend(
            database
                .sslrootcert
                .as_deref()
                .map(|it| ("sslrootcert", it)),
        );
    }
    String::from_iter(
        keys.iter()
            .map(|(key, value)| format!(",\n    \"{key}\": \"{value}\"")),
    )
}

fn appliance(network: &StaticAddress) -> String {
    let (address, prefix) = (network.address, network.prefix);
    let family = only_if(address.is_ipv6(), "6");
    let mut keys = vec![format!(r#""address{family}": "{address}/{prefix}""#)];
    keys.extend(
        network
            .gateway
            .map(|it| format!(r#""gateway{family}": "{it}""#)),
    );
    keys.extend(network.dns.map(|it| format!(r#""dns": ["{it}"]"#)));
    format!("\n  \"appliance\": {{{}}},", keys.join(", "))
}
