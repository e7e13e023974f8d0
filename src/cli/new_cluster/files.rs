//! The configuration files of a new cluster. Pure.

use zeroize::Zeroizing;

use super::args::{NewCluster, NewHost};
use super::platform::{Platform, StaticAddress};
use crate::config::{DEFAULT_PATRONI_FILE, Etcd3Section};

pub(super) const RAFT_PORT: u16 = 2222;
pub(super) const POSTGRESQL_PORT: u16 = 5432;
pub(super) const REST_API_PORT: u16 = 8008;
pub(super) const STATUS_PORT: u16 = 8272;

/// A drop-in for the distribution's unit of Patroni, and the end of the generated unit.
pub(super) const UNIT_SETTINGS: &str = include_str!("patroni-unit.conf");

/// The user name for Patroni's REST API.
const USER: &str = "patroni";

/// The role in the probe's startup packet. PostgreSQL reserves names that begin with `pg_`.
const PROBE_ROLE: &str = "pg_witness_probe";

/// The role with which the servers run the sync check and the write check.
const WRITE_CHECK_ROLE: &str = "write_check";

/// The secrets of a cluster, which must need no escaping. The witness host gets only `raft` and
/// `status_token`.
pub(super) struct ClusterSecrets {
    pub(super) raft: Zeroizing<String>,
    pub(super) superuser: Zeroizing<String>,
    pub(super) replication: Zeroizing<String>,
    pub(super) rest_api: Zeroizing<String>,
    pub(super) etcd3: Zeroizing<String>,
    pub(super) status_token: Zeroizing<String>,
    pub(super) write_check: Zeroizing<String>,
    /// The SCRAM verifier of `write_check`, which keeps the password out of a command line.
    pub(super) write_check_verifier: String,
}

/// Returns every file, with its path in the cluster's directory.
pub(super) fn all(
    cluster: &NewCluster,
    secrets: &ClusterSecrets,
) -> Vec<(String, Zeroizing<String>)> {
    let mut files = vec![("haproxy.cfg".into(), haproxy(cluster).into())];
    for host in cluster.hosts() {
        let mut add = |file: &str, text: String| {
            files.push((format!("{}/{file}", host.name), text.into()));
        };
        add("pg-witness.json", pg_witness(cluster, host, secrets));
        if cluster.tls {
            add("token", format!("{}\n", *secrets.status_token));
        }
        if cluster.is_server(host) {
            add("patroni.yml", patroni(cluster, host, secrets));
            if cluster.os.has_safe_patroni {
                add("patroni-unit.conf", UNIT_SETTINGS.into());
            } else {
                let unit = format!(
                    include_str!("patroni.service.in"),
                    config = DEFAULT_PATRONI_FILE,
                    settings = UNIT_SETTINGS,
                );
                add("patroni.service", unit);
            }
        }
    }
    files
}

fn only_if(condition: bool, text: &str) -> &str {
    if condition { text } else { "" }
}

fn pg_witness(cluster: &NewCluster, host: &NewHost, secrets: &ClusterSecrets) -> String {
    let address = |host: &NewHost| format!("\"{}:{RAFT_PORT}\"", host.address);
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
    let appliance = match &cluster.platform {
        Platform::Appliance(Some(network)) if !cluster.is_server(host) => appliance(network),
        _ => String::new(),
    };
    let probe_login = Zeroizing::new(if cluster.is_server(host) {
        format!(
            r#""user": "{WRITE_CHECK_ROLE}",
    "password": "{}",
    "sync_check": true{}"#,
            *secrets.write_check,
            only_if(cluster.stall_failover, ",\n    \"write_check\": true"),
        )
    } else {
        format!(r#""user": "{PROBE_ROLE}""#)
    });
    let probe_tls = r#",
    "sslmode": "verify-full",
    "sslrootcert": "/etc/pg-witness/ca.crt",
    "rest_api_ca_file": "/etc/pg-witness/ca.crt""#;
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
        http = only_if(cluster.tls, &http),
        probe_login = *probe_login,
        probe_tls = only_if(cluster.tls, probe_tls),
        name = cluster.name,
        own = address(host),
        partners = partners.join(", "),
        password = *secrets.raft,
        etcd3 = only_if(cluster.is_server(host), &etcd3),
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

const LOGIN_TIMEOUT: &str = "
        # After a hang, the old primary's shutdown waits this long for abandoned logins.
        authentication_timeout: 20s";

fn patroni(cluster: &NewCluster, server: &NewHost, secrets: &ClusterSecrets) -> String {
    let [first, second] = cluster.servers.each_ref().map(|it| &it.address);
    let has_names = first.is_name() || second.is_name();
    // A server whose own name resolves to the loopback connects to itself from 127.0.0.1.
    let mut servers = Vec::from_iter(has_names.then(|| "samehost".to_owned()));
    servers.extend([first.hba_field(), second.hba_field()]);
    let probers = [servers.as_slice(), &[cluster.witness.address.hba_field()]].concat();
    let kind = if cluster.tls { "hostssl" } else { "host" };
    let hba = |database: &str, role: &str, addresses: &[String]| -> String {
        let record = |from| format!("\n        - {kind} {database} {role} {from} scram-sha-256");
        addresses.iter().map(record).collect()
    };
    let rest_api_tls = "
  certfile: /etc/patroni/server.crt
  keyfile: /etc/patroni/server.key

ctl:
  cacert: /etc/patroni/ca.crt";
    let server_tls = "
    ssl: \"on\"
    ssl_cert_file: /etc/patroni/server.crt
    ssl_key_file: /etc/patroni/server.key";
    let client_tls = "
      sslmode: verify-full
      sslrootcert: /etc/patroni/ca.crt";
    format!(
        include_str!("patroni.yml.in"),
        scope = cluster.name,
        name = server.name,
        etcd3 = Etcd3Section::new(&secrets.etcd3).yaml(),
        rest_api_listen = server.address.listen(REST_API_PORT),
        rest_api = server.address.with_port(REST_API_PORT),
        user = USER,
        rest_api_password = *secrets.rest_api,
        rest_api_tls = only_if(cluster.tls, rest_api_tls),
        check_role = WRITE_CHECK_ROLE,
        check_verifier = secrets.write_check_verifier,
        login_timeout = only_if(cluster.stall_failover, LOGIN_TIMEOUT),
        failover_options = failover_options(cluster),
        hba_servers = hba("all", "all", &servers) + &hba("replication", "replicator", &servers),
        hba_probe = hba("postgres", PROBE_ROLE, &probers),
        database_listen = server.address.listen(POSTGRESQL_PORT),
        database = server.address.with_port(POSTGRESQL_PORT),
        home = cluster.os.postgres_home(),
        bin_dir = cluster.os.bin_dir(cluster.postgresql),
        server_tls = only_if(cluster.tls, server_tls),
        client_tls = only_if(cluster.tls, client_tls),
        superuser_password = *secrets.superuser,
        replication_password = *secrets.replication,
    )
}

/// Returns the lines of the dynamic configuration for fast failover and stall failover.
fn failover_options(cluster: &NewCluster) -> String {
    let section = "
    pg_witness:";
    let stall_failover = "
      # See pg-witness help stall-failover.
      stall_timeout: 10";
    let fast_failover = "
      # See pg-witness help fast-failover.
      fast_failover: true
    # After a crash of PostgreSQL, fail over instead of waiting for crash recovery.
    primary_start_timeout: 0";
    [
        only_if(cluster.stall_failover || cluster.fast_failover, section),
        only_if(cluster.stall_failover, stall_failover),
        only_if(cluster.fast_failover, fast_failover),
    ]
    .concat()
}

fn haproxy(cluster: &NewCluster) -> String {
    let server = |NewHost { name, address }: &NewHost| {
        let family = only_if(address.is_name(), "ipv4@");
        let mut line = format!("\n    server {name} {family}{address}:{POSTGRESQL_PORT} check");
        if cluster.tls {
            line += " check-ssl verify required ca-file /etc/haproxy/ca.crt";
            // HAProxy cannot match an IP address in a certificate.
            if address.is_name() {
                line += &format!(" verifyhost {address}");
            }
        }
        line
    };
    format!(
        include_str!("haproxy.cfg.in"),
        scope = cluster.name,
        rest_api_port = REST_API_PORT,
        wildcard = cluster.witness.address.wildcard(),
        servers = cluster.servers.iter().map(server).collect::<String>(),
    )
}
