//! The files of a new cluster, and the lines that set its machines up. Pure.

use std::net::SocketAddr;

use zeroize::Zeroizing;

use super::order::{NewCluster, NewMachine};
use crate::config::{Commands, DEFAULT_FILE, DEFAULT_PATRONI_FILE};

/// The release of PostgreSQL that Debian 12 has.
const POSTGRESQL: &str = "15";

/// Where the Patroni of a server finds the pg-witness beside it.
const STORE: &str = "127.0.0.1:2379";

/// The role in the witness's probe. PostgreSQL reserves names that begin with `pg_`.
const PROBE_ROLE: &str = "pg_witness_probe";

/// The names of the files in a machine's folder.
const OWN_FILE: &str = "pg-witness.json";
const PATRONI_FILE: &str = "patroni.yml";

/// Every file, with its path in the cluster's folder. The passwords, `of_group` and `of_roles`, need
/// no escapes. They are two, so that whoever takes the witness cannot log in to PostgreSQL.
pub(super) fn files(
    cluster: &NewCluster,
    of_group: &str,
    of_roles: &str,
) -> Vec<(String, Zeroizing<String>)> {
    let mut files = Vec::new();
    for machine in cluster.machines() {
        let mut add = |file: &str, text: String| {
            files.push((format!("{}/{file}", machine.name), text.into()));
        };
        add(OWN_FILE, own_file(cluster, machine, of_group));
        if *machine != cluster.witness {
            add(PATRONI_FILE, patroni_file(cluster, machine, of_roles));
        }
    }
    files
}

fn own_file(cluster: &NewCluster, machine: &NewMachine, password: &str) -> String {
    let address = |machine: &NewMachine| format!("\"{}:2222\"", machine.ip);
    let partners = cluster.machines().into_iter().filter(|it| *it != machine);
    let partners = partners.map(address).collect::<Vec<_>>().join(", ");
    let (probe, etcd3) = if *machine == cluster.witness {
        let probe = format!("\n  \"probe\": {{\"user\": \"{PROBE_ROLE}\"}},");
        (probe, String::new())
    } else {
        let etcd3 = format!(",\n      \"etcd3\": {{\"listen\": \"{STORE}\"}}");
        (String::new(), etcd3)
    };
    format!(
        r#"{{
  "data_dir": "/var/lib/pg-witness",{probe}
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
        name = cluster.name,
        own = address(machine),
    )
}

fn patroni_file(cluster: &NewCluster, server: &NewMachine, password: &str) -> String {
    let [first, second] = &cluster.servers;
    format!(
        include_str!("patroni.yml.in"),
        scope = cluster.name,
        name = server.name,
        store = STORE,
        rest_api = SocketAddr::new(server.ip, 8008),
        database = SocketAddr::new(server.ip, 5432),
        first = first.ip,
        second = second.ip,
        witness = cluster.witness.ip,
        probe_role = PROBE_ROLE,
        bits = if server.ip.is_ipv4() { 32 } else { 128 },
        postgresql = POSTGRESQL,
        password = password,
    )
}

/// What is printed: what to type on each machine.
pub(super) fn instructions(cluster: &NewCluster) -> String {
    let mut text = format!(
        "The folder {} has a folder for each machine. The files hold the cluster's passwords.\n\
         Copy each folder, and the Debian package of pg-witness, to its machine, a fresh Debian 12.\n\
         Type these lines there as root, beside the two. The machines may come in any order.\n",
        cluster.name
    );
    for machine in cluster.machines() {
        let NewMachine { name, ip } = machine;
        let own = format!("install -b -o pg-witness -m 600 {name}/{OWN_FILE} {DEFAULT_FILE}");
        text += &format!("\nOn {name} ({ip}):\n\n");
        text += &match *machine == cluster.witness {
            true => format!(
                "    apt install ./pg-witness_*.deb
    {own}
    systemctl start pg-witness
"
            ),
            false => format!(
                "    apt update
    apt install --no-install-recommends patroni python3-etcd postgresql-{POSTGRESQL} ./pg-witness_*.deb
    systemctl disable --now postgresql postgresql@{POSTGRESQL}-main   # Patroni runs its own
    {own}
    install -b -o postgres -m 600 {name}/{PATRONI_FILE} {DEFAULT_PATRONI_FILE}
    systemctl start pg-witness patroni
"
            ),
        };
    }
    let status = Commands::status_of_the_package();
    text + &format!(
        "\nThen on any of them, until it says Yes:\n\n    {status}\n\n\
            To let applications in, see pg-witness help from-scratch.\n"
    )
}
