//! The install script of each host. Pure. A script checks before it changes anything, stops at the
//! first error, can be run again, and never deletes data or replaces a configuration.

use super::address::HostAddress;
use super::args::{NewCluster, NewHost};
use super::platform::Platform;
use super::ports::STATUS_PORT;
use crate::config::{CONFIG_DIRECTORY, Commands, DEFAULT_FILE, replaced};

mod container;
mod existing;
mod packages;
mod server;

pub(super) const NAME: &str = "install.sh";

/// The recommended appliance image.
pub(super) const IMAGE: &str = "pg-witness-pi-lts.img.xz";

/// The shell functions that the scripts read, except that of an appliance.
pub(super) const FUNCTIONS: &str = include_str!("functions.sh");

/// The further functions for the server that has the database.
pub(super) const TAKEOVER: &str = include_str!("takeover.sh");

/// The argument with which the second server's script does everything except start Patroni.
pub(super) const PREPARE: &str = "--prepare";

/// The files of a host with `--tls`, which `new-cluster` does not create.
const CERTIFICATES: [&str; 3] = ["ca.crt", "server.crt", "server.key"];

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
    let named = cluster.partners(host).filter(|it| it.address.is_name());
    let names = String::from_iter(named.map(|it| format!(" {}", it.address)));
    if !names.is_empty() {
        text += &format!("\nreport_dns{names}\n");
    }
    if cluster.moved().is_some() {
        return text
            + &format!(
                "\necho '{name} is installed. It joins when you run update.sh on the two other hosts.'\n"
            );
    }
    let status = Commands::status_of_the_package();
    text + &format!("\necho '{name} is installed. When all hosts are, run on a server: {status}'\n")
}

fn check_arguments(cluster: &NewCluster, host: &NewHost) -> String {
    if cluster.existing.is_some() && cluster.is_server(host) && !cluster.has_database(host) {
        format!(
            "[ $# = 0 ] || [ \"$*\" = {PREPARE} ] || refuse \"$*: the only option is {PREPARE}\"\n"
        )
    } else {
        "[ $# = 0 ] || refuse \"$*: this host's script has no options\"\n".into()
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
    vec![
        check_witness(cluster),
        Step("Install the package.", packages::for_witness()),
        Step("Start the witness.", start),
    ]
}

fn check_witness(cluster: &NewCluster) -> Step {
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
    let remedy =
        "To serve several clusters from one witness, see pg-witness help options-of-new-cluster";
    checks.extend(check_first_run(cluster, remedy, &[], &[*raft_port]));
    Step("Check the host.", checks)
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
    let mut checks = vec!["if ! is_installed; then".into()];
    let mut own = format!(
        "{DEFAULT_FILE} {CONFIG_DIRECTORY}/conf.d/*.json /var/lib/pg-witness/{}",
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
    let named = cluster
        .hosts()
        .into_iter()
        .filter(|it| it.address.is_name());
    checks.extend(named.map(|it| format!("    require_lasting_entry {}", it.address)));
    checks.extend(more.iter().map(|it| format!("    {it}")));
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
