//! Turns the survivor's configuration files into those of the new server. Pure. Editing them keeps
//! the operator's changes, and works for the files of every release.

use zeroize::Zeroizing;

use super::unsupported;
use crate::cli::new_cluster::address::HostAddress;
use crate::cli::new_cluster::host::NewHost;
use crate::cli::new_cluster::patroni::NO_BOOTSTRAP;

/// The values of `listen` that are valid on every host.
const WILDCARDS: [&str; 4] = ["*", "0.0.0.0", "::", "[::]"];
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The setting with which a server names the other one's replication slot.
pub(super) const SYNCHRONIZED_SLOTS: &str = "synchronized_standby_slots";

/// Returns the name that Patroni gives the slot of a server.
pub(super) fn slot_name(server: &str) -> String {
    server.replace('-', "_")
}

/// Returns Patroni's file with the name and address of `new`, and without the section `bootstrap`.
pub(super) fn patroni(text: &str, own: &NewHost, new: &NewHost) -> Result<String, String> {
    let (mut copy, mut section, mut identities) = (String::new(), "", 0);
    for line in text.lines() {
        let (start, value) = line.split_once(':').unwrap_or((line, ""));
        let (key, is_top) = (
            unquoted(start),
            line.starts_with(|c: char| !" \t#".contains(c)),
        );
        if is_top {
            section = key;
        }
        let address = unquoted(value.split(" #").next().unwrap_or_default()).rsplit_once(':');
        let address = address.and_then(|(hosts, port)| Some((hosts, port.parse().ok()?)));
        let identity = match (section, key, address) {
            ("name", "name", _) => Some(new.name.clone()),
            (_, "listen", Some((hosts, port))) => Some(listen(hosts, port, &new.address)),
            (_, "connect_address", Some((_, port))) => Some(new.address.with_port(port)),
            _ => None,
        };
        if section == "bootstrap" {
            copy.extend(is_top.then_some(NO_BOOTSTRAP));
        } else if let Some(value) = identity {
            identities += 1;
            copy += &format!("{start}: \"{value}\"\n");
        } else if key == SYNCHRONIZED_SLOTS {
            copy += &format!("{start}: \"{}\"\n", slot_name(&own.name));
        } else {
            copy.extend([line, "\n"]);
        }
    }
    // The name, and two addresses each for PostgreSQL and the REST API.
    (identities == 5).then_some(copy).ok_or_else(|| {
        unsupported("Patroni's file does not have name, and each listen and connect_address with its port, on a line of its own")
    })
}

fn unquoted(text: &str) -> &str {
    text.trim().trim_matches(['"', '\''])
}

fn listen(hosts: &str, port: u16, new: &HostAddress) -> String {
    let mut kept = Vec::from_iter(hosts.split(',').map(str::trim));
    if kept.iter().any(|it| WILDCARDS.contains(it)) {
        return format!("{hosts}:{port}");
    }
    kept.retain(|it| LOOPBACK.contains(it));
    if kept.is_empty() || new.is_name() {
        return new.listen(port);
    }
    format!("{},{new}:{port}", kept.join(","))
}

/// Returns pg-witness's file with `new` as its own address, and with `own` as a partner in place of `old`.
pub(super) fn pg_witness(
    text: &str,
    own: &NewHost,
    old: &NewHost,
    new: &NewHost,
) -> Result<String, String> {
    let [own, old, new] = [own, old, new].map(|it| format!("\"{}\"", it.raft_address()));
    if !text.contains(&own) || !text.contains(&old) {
        return Err(unsupported(
            "pg-witness's file does not have the Raft addresses as JSON strings",
        ));
    }
    Ok(Vec::from_iter(text.split(&own).map(|it| it.replace(&old, &own))).join(&new))
}

/// Returns pg-witness's file with `bootstrap: join`, so that the member never creates a Raft group.
pub(super) fn joining(text: &Zeroizing<String>) -> Result<String, String> {
    const JOIN: &str = r#""bootstrap": "join""#;
    match text.split_once(r#""self_addr""#) {
        Some(_) if text.contains(JOIN) => Ok(text.to_string()),
        Some((before, after)) if !text.contains(r#""bootstrap""#) => {
            Ok(format!("{before}{JOIN},\n      \"self_addr\"{after}"))
        }
        _ => Err(unsupported(
            "pg-witness's file lacks self_addr, or sets bootstrap to another value than join",
        )),
    }
}
