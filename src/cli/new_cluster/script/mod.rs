//! The install script of each host. Pure. A script checks before it changes anything, stops at the
//! first error, can be run again, and never deletes data or replaces a configuration.

use super::address::HostAddress;
use super::args::NewCluster;
use super::host::NewHost;
use super::platform::Platform;
use super::ports::STATUS_PORT;
use super::tls::{CLUSTER, ISSUED, TRUSTED_BY_PROBE};
use crate::config::{CONFIG_DIRECTORY, Commands, DEFAULT_FILE, replaced, seal};

mod container;
mod existing;
mod packages;
mod server;

pub(super) const NAME: &str = "install.sh";

/// The recommended appliance image.
pub(super) const IMAGE: &str = "pg-witness-pi-lts.img.xz";

/// The shell functions that the scripts read, except that of an appliance.
pub(in crate::cli) const FUNCTIONS: &str = include_str!("functions.sh");

/// The further functions for the server that has the database.
pub(super) const TAKEOVER: &str = include_str!("takeover.sh");

/// The functions with which an operator sizes a server of another system.
pub(super) const SIZING: &str = include_str!("sizing.sh");

/// The further functions for a witness that already serves other clusters.
pub(super) const SITE: &str = include_str!("site.sh");

/// The argument with which the second server's script does everything except start Patroni.
pub(super) const PREPARE: &str = "--prepare";

/// Ends a script whose argument asks only for the checks of the host.
const END_OF_CHECKS: &str = "[ \"$*\" != --check ] || exit 0";

/// The files of a host with `--tls`, which `new-cluster` does not create.
const CERTIFICATES: [&str; 3] = [ISSUED.trusted, ISSUED.certificate, ISSUED.key];

/// A comment and its commands.
struct Step(&'static str, Vec<String>);

/// Returns the script of `host`. That of an appliance runs on another host, and prepares its image.
pub(super) fn text(cluster: &NewCluster, host: &NewHost) -> String {
    let steps = match cluster.platform {
        _ if cluster.is_server(host) => server::steps(cluster, host),
        Platform::Package => package_witness(cluster),
        Platform::Container => container::steps(cluster),
        Platform::Appliance(_) => return appliance(),
    };
    let (name, scope) = (&host.name, &cluster.name);
    let mut text = format!(
        "#!/bin/sh\n\
         # Written by pg-witness new-cluster. Installs {name} of the cluster {scope}, and can be run again.\n\
         set -eu\n\
         cd \"$(dirname \"$0\")\"\n\
         . ./functions.sh\n\
         [ \"$(id -u)\" = 0 ] || refuse 'run this script as root'\n"
    );
    text += &check_arguments(cluster, host);
    if cluster.replaced.is_some() {
        text += "\n# The old host has the same passwords, so only this very file shows an earlier run.\n\
                 is_installed() { cmp -s pg-witness.json /etc/pg-witness/config; }\n";
    }
    for Step(comment, commands) in steps.iter().filter(|it| !it.1.is_empty()) {
        text += &format!("\n# {comment}\n{}\n", commands.join("\n"));
    }
    text.extend(report_dns(cluster, host).map(|it| format!("\n{it}\n")));
    text + &format!("\n{}\n", conclusion(cluster, host))
}

fn report_dns(cluster: &NewCluster, host: &NewHost) -> Option<String> {
    let named = cluster.partners(host).filter(|it| it.address.is_name());
    let names = String::from_iter(named.map(|it| format!(" {}", it.address)));
    (!names.is_empty()).then(|| format!("report_dns{names}"))
}

fn conclusion(cluster: &NewCluster, NewHost { name, .. }: &NewHost) -> String {
    if cluster.moved().is_some() {
        return format!(
            "echo '{name} is installed. It joins when you run update.sh on the two other hosts.'"
        );
    }
    let status = Commands::status_of_the_package();
    format!("echo '{name} is installed. When all hosts are, run on a server: {status}'")
}

fn check_arguments(cluster: &NewCluster, host: &NewHost) -> String {
    if cluster.existing.is_some() && cluster.is_server(host) && !cluster.has_database(host) {
        format!(
            "case $* in '' | --check | {PREPARE}) ;; *) refuse \"$*: the options are --check and {PREPARE}\" ;; esac\n"
        )
    } else {
        "case $* in '' | --check) ;; *) refuse \"$*: the only option is --check\" ;; esac\n".into()
    }
}

/// Returns the end of each refusal that a mistake in the generating command can cause.
pub(super) fn after_a_mistake(cluster: &NewCluster) -> &'static str {
    match cluster.replaced {
        Some(_) => "After a mistake in replace-host, see pg-witness help replace-a-host",
        None => {
            "After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host"
        }
    }
}

fn appliance() -> String {
    let check = Commands::check_for_an_appliance(r#""$directory/pg-witness.json""#);
    include_str!("appliance.sh.in")
        .replace("@IMAGE@", IMAGE)
        .replace("@CHECK@", &check)
}

fn package_witness(cluster: &NewCluster) -> Vec<Step> {
    let host = &cluster.witness;
    let mut start = configure(cluster, host, "pg-witness", &[]);
    start.push("systemctl enable --now pg-witness".into());
    let mut steps = begin_witness(cluster);
    steps.extend([
        Step("Install the package.", packages::for_witness()),
        Step("Start the witness.", start),
    ]);
    steps
}

/// Returns the first steps for the package and the container. On a running witness, the script ends with them.
fn begin_witness(cluster: &NewCluster) -> Vec<Step> {
    let NewHost {
        address, raft_port, ..
    } = &cluster.witness;
    let (mut checks, advice) = (Vec::new(), after_a_mistake(cluster));
    for NewHost { name, address, .. } in &cluster.servers {
        checks.push(format!(
            "! has_address {address} || refuse 'this host is {name}; run the script of that name. {advice}'"
        ));
    }
    // The address can be that of a router which forwards the port.
    checks.push(format!(
        "has_address {address} || echo 'Note: this host lacks the address {address}, at which the servers must reach it.'"
    ));
    let remedy = "It belongs to another installation, which this script never replaces";
    vec![
        Step("Check the host.", checks),
        add_site(cluster),
        Step(
            "Check that nothing remains of another installation.",
            check_first_run(cluster, remedy, &[], &[*raft_port]),
        ),
    ]
}

fn add_site(cluster: &NewCluster) -> Step {
    let (host, advice) = (&cluster.witness, after_a_mistake(cluster));
    let (name, port) = (&cluster.name, host.raft_port);
    let mut site = require_lasting_entries(cluster);
    site.push(format!(
        "[ \"$*\" != --check ] || {{ check_site {name} {port} '{advice}'; exit; }}"
    ));
    site.push(format!("add_site {name} {port} '{advice}'"));
    // The status page shows every cluster, so its port stays closed.
    let servers = cluster.partners(host);
    site.extend(servers.map(|it| format!("admit {} {port}", ip_word(&it.address))));
    site.push(format!("report_shared_tls {}", cluster.tls));
    site.extend(report_dns(cluster, host));
    site.extend([conclusion(cluster, host), "exit".into()]);
    let mut commands = vec![
        ". ./site.sh".into(),
        "if has_other_configuration; then".into(),
    ];
    commands.extend(site.iter().map(|it| format!("    {it}")));
    commands.push("fi".into());
    Step(
        "If this host is already a witness, only add the cluster to conf.d.",
        commands,
    )
}

fn require_lasting_entries(cluster: &NewCluster) -> Vec<String> {
    let hosts = cluster.hosts().into_iter();
    let named = hosts.filter(|it| it.address.is_name());
    Vec::from_iter(named.map(|it| format!("require_lasting_entry {}", it.address)))
}

/// Returns the checks that nothing else on the host has the files or ports of this cluster. `more`
/// has further ones that an installed cluster would fail.
fn check_first_run(
    cluster: &NewCluster,
    remedy: &str,
    more: &[String],
    ports: &[u16],
) -> Vec<String> {
    let advice = after_a_mistake(cluster);
    let mut checks = vec![
        format!("require_own_files '{advice}'"),
        "if ! is_installed; then".into(),
    ];
    let mut own = format!(
        "{DEFAULT_FILE} {CONFIG_DIRECTORY}/conf.d/*.json {CONFIG_DIRECTORY}/{} {CONFIG_DIRECTORY}/{} /var/lib/pg-witness/{}",
        CLUSTER.certificate,
        seal::file_name(&cluster.name),
        cluster.name
    );
    if cluster.tls {
        let files = CERTIFICATES.join(" ");
        checks.push(format!(
            "    require_present 'Create them as pg-witness has printed' {files}"
        ));
        own += &format!(" {CONFIG_DIRECTORY}/*.crt {CONFIG_DIRECTORY}/token");
    }
    checks.push(format!(
        "    require_absent '{remedy}. {advice}' \\\n        {own}"
    ));
    let entries = require_lasting_entries(cluster);
    checks.extend(entries.iter().chain(more).map(|it| format!("    {it}")));
    checks.push(format!(
        "    require_free_ports {}",
        port_list(cluster, ports)
    ));
    checks.push("fi".into());
    checks
}

pub(super) fn port_list(cluster: &NewCluster, ports: &[u16]) -> String {
    let ports = ports.iter().chain(cluster.tls.then_some(&STATUS_PORT));
    Vec::from_iter(ports.map(u16::to_string)).join(" ")
}

/// Returns the commands that install pg-witness's files, and admit the other hosts to the Raft port
/// and to `ports`.
fn configure(cluster: &NewCluster, host: &NewHost, owner: &str, ports: &[u16]) -> Vec<String> {
    // This file comes first, because it marks the others as this cluster's.
    let mut commands = vec![format!("add {owner} pg-witness.json {DEFAULT_FILE}")];
    if cluster.replaced.is_some() {
        let file = replaced::file_name(&cluster.name);
        commands.push(format!("rm -f {CONFIG_DIRECTORY}/{file}"));
        commands.push(format!("add {owner} {file} {CONFIG_DIRECTORY}/{file}"));
    }
    if cluster.tls {
        let files = CERTIFICATES.join(" ");
        commands.push(format!(
            "for file in {files} token; do add {owner} $file {CONFIG_DIRECTORY}/$file; done"
        ));
    }
    if cluster.is_server(host) {
        let trusted = TRUSTED_BY_PROBE
            .iter()
            .filter(|it| cluster.shared_keys.contains(it));
        commands.extend(trusted.map(|it| format!("add {owner} {it} {CONFIG_DIRECTORY}/{it}")));
        let file = cluster.has_seal.then(|| seal::file_name(&cluster.name));
        commands.extend(file.map(|it| format!("add {owner} {it} {CONFIG_DIRECTORY}/{it}")));
    }
    let ports = port_list(cluster, &[&[host.raft_port], ports].concat());
    let partners = cluster.partners(host);
    commands.extend(partners.map(|it| format!("admit {} {ports}", ip_word(&it.address))));
    commands
}

/// Returns a shell word that expands to the IP address.
pub(super) fn ip_word(address: &HostAddress) -> String {
    match address {
        HostAddress::Ip(ip) => ip.to_string(),
        HostAddress::Name(name) => format!("\"$(lookup {name})\""),
    }
}

#[cfg(test)]
pub(super) mod snapshots;
#[cfg(test)]
mod tests;
