//! Warnings about settings that are valid but probably unintended. They are logged at startup and
//! shown by `check-config`, and never cause a configuration to be rejected.

use std::collections::HashSet;

use super::appliance::ApplianceConfig;
use super::appliance::addressing::Addressing;
use super::error::{Place, shown};
use super::patroni::value_lints;
use super::schema::section::Section;
use super::values::address::{ip, is_loopback};
use super::{ADDING_PASSWORDS, ALLOW_NO_PASSWORD, Bootstrap, ClusterConfig};

/// The password is the only key of the Raft traffic, and PySyncObj derives it with a fixed salt.
const PASSWORD_BYTES_MIN: usize = 16;

/// Returns the warnings for one cluster, from its `written` settings and those in effect.
pub fn of_cluster(written: &Section, cluster: &ClusterConfig) -> Vec<String> {
    let mut doubts = partners(written, cluster);
    doubts.extend(loopback(written, cluster));
    doubts.extend(unprotected(cluster, &written.place).or_else(|| plain(cluster, &written.place)));
    doubts.extend(password(written, cluster));
    let data_dir = written.text("data_dir");
    doubts.extend(data_dir.and_then(|said| value_lints::of_value(&said.value, &said.place)));
    doubts
}

/// Warns of a password that is short, or probably not the intended one.
fn password(written: &Section, cluster: &ClusterConfig) -> Option<String> {
    let place = match &cluster.password_file {
        Some(file) => &Place::top(file.display().to_string()),
        None => &written.text("password")?.place,
    };
    let password = cluster.password.as_ref()?.expose();
    let is_weak = password.len() < PASSWORD_BYTES_MIN && !is_loopback(cluster.self_addr.host());
    value_lints::of_password(password, place).or_else(|| {
        is_weak.then(|| {
            format!(
                "{place}: shorter than {PASSWORD_BYTES_MIN} characters, so it can be guessed from recorded Raft traffic; give all members the same random password, for example from openssl rand -hex 24"
            )
        })
    })
}

/// Warns if `partner_addrs` contains `self_addr` or a duplicate, or is empty.
fn partners(written: &Section, cluster: &ClusterConfig) -> Vec<String> {
    let mut doubts = Vec::new();
    let mut seen = HashSet::new();
    if let Some(said) = written.texts("partner_addrs") {
        for (index, text) in said.value.iter().enumerate() {
            let place = said.place.element(index);
            let name = shown(text);
            if *text == cluster.self_addr.as_str() {
                doubts.push(format!(
                    "{place}: \"{name}\": left out, because it is this witness's own self_addr; list only the servers"
                ));
            } else if !seen.insert(text) {
                doubts.push(format!("{place}: \"{name}\": listed twice; remove it"));
            }
        }
    }
    if cluster.partner_addrs.is_empty() && cluster.bootstrap != Bootstrap::New {
        doubts.push(format!(
            "{}: no server is listed, so this witness forms a Raft group of its own and protects no cluster; list the servers, such as 10.0.0.1:2222, 10.0.0.2:2222",
            written.place.key("partner_addrs")
        ));
    }
    doubts
}

/// Warns if loopback and other addresses are mixed, because some members are then unreachable.
fn loopback(written: &Section, cluster: &ClusterConfig) -> Option<String> {
    let ours = is_loopback(cluster.self_addr.host());
    let place = match ours {
        true => written.text("self_addr")?.place.clone(),
        false => written.texts("partner_addrs")?.place.clone(),
    };
    let partners = &cluster.partner_addrs;
    let other = partners.iter().find(|p| is_loopback(p.host()) != ours)?;
    let (here, there) = match ours {
        true => (&cluster.self_addr, other),
        false => (other, &cluster.self_addr),
    };
    Some(format!(
        "{place}: \"{here}\": this is a loopback address, which {there} on another host cannot reach; write an address that the other host can reach"
    ))
}

/// Warns that a server lacks a password. The file is valid, because an existing group must keep running.
fn unprotected(cluster: &ClusterConfig, place: &Place) -> Option<String> {
    let missing = cluster.missing_passwords();
    let lacks = match (missing.raft, missing.etcd3) {
        (false, false) => return None,
        (true, false) => "no Raft password",
        (false, true) => "no login on its etcd3 port",
        (true, true) => "neither a Raft password nor a login on its etcd3 port",
    };
    Some(format!(
        "{place}: the cluster has {lacks}, so others can run commands as postgres. A new Raft group does not form, and an existing one raises an alarm. See {ADDING_PASSWORDS}, or accept the risk with {ALLOW_NO_PASSWORD}=true on each server"
    ))
}

/// B5: warns that without a password, any client that reaches the port can act as a member.
fn plain(cluster: &ClusterConfig, place: &Place) -> Option<String> {
    let bind = cluster.bind();
    if cluster.password.is_some() || !cluster.allow_from.is_empty() || is_loopback(&bind.host) {
        return None;
    }
    let hosts: Option<Vec<String>> = cluster
        .partner_addrs
        .iter()
        .map(|partner| ip(partner.host()).map(|ip| ip.to_string()))
        .collect();
    let networks = match hosts.filter(|hosts| !hosts.is_empty()) {
        Some(hosts) => hosts.join(","),
        None => "10.0.1.1,10.0.2.1".into(),
    };
    Some(format!(
        "{}: not set, so anybody who reaches {bind} can read and write the DCS, and add and remove Raft members. Set the same password on all members, or restrict access with PG_WITNESS_ALLOW_FROM={networks}, or allow_from in the JSON. If the servers use etcd3, a new Raft group needs the password",
        place.key("password")
    ))
}

/// Warns of each cluster whose `self_addr` differs from the appliance's static address.
pub fn of_card<'a>(
    card: &ApplianceConfig,
    clusters: impl Iterator<Item = (&'a ClusterConfig, &'a Place)>,
) -> Vec<String> {
    let addresses = match &card.wireguard {
        Some(tunnel) => [Some(tunnel.address), None],
        None => [static_of(&card.ipv4), static_of(&card.ipv6)],
    };
    clusters
        .filter_map(|(cluster, place)| {
            let ours = ip(cluster.self_addr.host())?.to_canonical();
            let written = addresses
                .iter()
                .flatten()
                .find(|address| address.is_ipv4() == ours.is_ipv4())?;
            (*written != ours).then(|| {
                format!(
                    "{}: \"{}\": differs from the appliance's static address {written}; use the same address in both settings, unless the servers reach the appliance through NAT",
                    place.key("self_addr"),
                    cluster.self_addr
                )
            })
        })
        .collect()
}

fn static_of<A: Copy + Into<std::net::IpAddr>>(
    addressing: &Addressing<A>,
) -> Option<std::net::IpAddr> {
    match addressing {
        Addressing::Static { address, .. } => Some((*address).into()),
        _ => None,
    }
}
