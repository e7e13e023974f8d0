//! The steps of a server's install script. Pure.

use super::{
    CERTIFICATES, END_OF_CHECKS, Step, after_a_mistake, check_first_run, configure, existing,
    ip_word, packages,
};
use crate::cli::new_cluster::args::NewCluster;
use crate::cli::new_cluster::host::NewHost;
use crate::cli::new_cluster::ports::{ETCD3_PORT, REST_API_PORT};
use crate::config::DEFAULT_PATRONI_FILE;
use crate::host::paths::PATRONI_DIRECTORY;
use crate::util::text::shell_word;

pub(super) fn steps(cluster: &NewCluster, host: &NewHost) -> Vec<Step> {
    let ports = [cluster.postgresql_port(), REST_API_PORT];
    let mut witness = configure(cluster, host, "pg-witness", &ports);
    witness.extend(cluster.clients.iter().map(|it| {
        let [database, rest_api] = ports;
        format!("admit {}/{} {database} {rest_api}", it.address(), it.bits())
    }));
    witness.push("pg-witness prepare patroni.yml etcd3-tls".into());
    witness.push("systemctl enable --now pg-witness".into());
    let (before, after) = existing::steps(cluster, host);
    let mut steps = vec![
        Step("Check the host.", checks(cluster, host)),
        Step(
            "Install the software. Neither a package nor needrestart may start or restart PostgreSQL.",
            packages::for_server(cluster, host),
        ),
    ];
    steps.extend(before);
    steps.push(Step("Start the DCS.", witness));
    steps.extend(after);
    steps.push(Step("Start Patroni.", start_patroni(cluster, host)));
    steps
}

fn checks(cluster: &NewCluster, host: &NewHost) -> Vec<String> {
    let (address, os) = (&host.address, cluster.os);
    let (id, version) = (os.family.id(), os.version());
    let advice = after_a_mistake(cluster);
    let remedy = match cluster.existing {
        Some(_) => "both servers need the same system",
        None => "generate them again with the right --os, or see pg-witness help other-systems",
    };
    let mut checks = vec![
        // The system of an installed server may have been upgraded.
        format!(
            "is_installed || is_system {id} {version} || refuse 'these files are for {os}; {remedy}. {advice}'"
        ),
        format!(
            "has_address {address} || refuse 'this host lacks the address {address}; run the script on {}. {advice}'",
            host.name
        ),
    ];
    let named = cluster.partners(host).filter(|it| it.address.is_name());
    checks.extend(named.map(|it| format!("require_reverse_lookup {}", it.address)));
    checks.push("find_package".into());
    let remedy = "It belongs to another installation, which this script never replaces";
    // The operator's own certificate can already be in this directory.
    let files = private_files(cluster);
    let files = String::from_iter(files.iter().map(|it| format!(" {PATRONI_DIRECTORY}/{it}")));
    let mut first_run = vec![format!(
        "require_absent '{remedy}. {advice}' \\\n        {DEFAULT_PATRONI_FILE}{files}"
    )];
    let peers = cluster
        .partners(host)
        .filter(|it| cluster.is_server(it) && !address.is_name());
    first_run.extend(peers.map(|it| format!("require_source {address} {}", ip_word(&it.address))));
    let mut ports = vec![host.raft_port, ETCD3_PORT, REST_API_PORT];
    if !cluster.has_database(host) {
        first_run.push(check_no_data(cluster));
        ports.push(cluster.postgresql_port());
    }
    checks.extend(check_first_run(cluster, remedy, &first_run, &ports));
    checks.extend(existing::check_database(cluster, host));
    checks.push(END_OF_CHECKS.into());
    checks
}

fn check_no_data(cluster: &NewCluster) -> String {
    let home = cluster.os.postgres_home();
    let (remedy, own) = match &cluster.existing {
        Some(server) => (
            "This server must have no database; remove that one if nobody needs it",
            format!(" {}/*", shell_word(&server.data_dir)),
        ),
        None => (
            "To keep that database, see pg-witness help existing-server. Otherwise remove it",
            String::new(),
        ),
    };
    format!("require_absent '{remedy}' \\\n        {home}/*/PG_VERSION {home}/*/*/PG_VERSION{own}")
}

/// Returns the certificates and secrets that the script installs for Patroni and PostgreSQL.
fn private_files(cluster: &NewCluster) -> Vec<&str> {
    let mut files = cluster.shared_keys.clone();
    files.extend(CERTIFICATES.iter().filter(|_| cluster.tls));
    let secrets = cluster.existing.iter().flat_map(|it| &it.hba_secrets);
    files.extend(secrets.map(|it| it.name.as_str()));
    files
}

fn start_patroni(cluster: &NewCluster, host: &NewHost) -> Vec<String> {
    let mut commands = Vec::new();
    let keys = private_files(cluster);
    // pg_rewind and a base backup would copy a key in the data directory.
    commands.extend(
        keys.iter()
            .map(|it| format!("add postgres {it} {PATRONI_DIRECTORY}/{it}")),
    );
    let is_sized = cluster.is_sized();
    commands.extend(is_sized.then(|| "pg-witness prepare patroni.yml memory".into()));
    let goal = if cluster.has_database(host) {
        "takeover"
    } else {
        "patroni"
    };
    commands.extend([
        "exclude_from_automatic_updates".into(),
        "pg-witness prepare patroni.yml".into(),
        "configure_patronictl".into(),
        "systemctl enable patroni".into(),
        "# From the next command on, a reboot starts Patroni, and no longer PostgreSQL's own unit."
            .into(),
        format!("add postgres patroni.yml {DEFAULT_PATRONI_FILE}"),
        "systemctl enable --now patroni".into(),
    ]);
    // At a new address, the DCS on this host has no quorum until the other hosts are updated.
    if cluster.moved().is_none() {
        commands.push(format!("await_{goal} {}", host.name));
    }
    commands.extend(is_sized.then(|| "check_disk".into()));
    commands
}
