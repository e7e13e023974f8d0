//! Turns the survivor's configuration files into those of the new server. Pure. Editing them keeps
//! the operator's changes, and works for the files of every release.

use super::unsupported;
use crate::cli::new_cluster::address::HostAddress;
use crate::cli::new_cluster::host::NewHost;
use crate::cli::new_cluster::patroni::NO_BOOTSTRAP;
use crate::host::Document;

/// The values of `listen` that are valid on every host.
const WILDCARDS: [&str; 4] = ["*", "0.0.0.0", "::", "[::]"];
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The setting with which a server names the other one's replication slot.
pub(super) const SYNCHRONIZED_SLOTS: &str = "postgresql.parameters.synchronized_standby_slots";

/// Returns the name that Patroni gives the slot of a server.
pub(super) fn slot_name(server: &str) -> String {
    server.replace('-', "_")
}

/// Returns Patroni's file with the name and address of `new`, and without the section `bootstrap`.
pub(super) fn patroni(file: &Document, own: &NewHost, new: &NewHost) -> Result<String, String> {
    let mut copy = file.clone();
    // An alias of an address belongs to this host too.
    copy.follow_aliases();
    copy.set("name", new.name.as_str())?;
    for section in ["restapi", "postgresql"] {
        for name in ["listen", "connect_address"] {
            let key = format!("{section}.{name}");
            let address = file.text(&key).and_then(|it| it.rsplit_once(':'));
            let address = address.and_then(|(hosts, port)| Some((hosts, port.parse().ok()?)));
            let lacks = || unsupported(&format!("Patroni's file lacks {key} with a port"));
            match address.ok_or_else(lacks)? {
                (hosts, port) if name == "listen" => {
                    copy.set(&key, listen(hosts, port, &new.address))?
                }
                (_, port) => copy.set(&key, new.address.with_port(port))?,
            }
        }
    }
    if file.has(SYNCHRONIZED_SLOTS) {
        copy.set(SYNCHRONIZED_SLOTS, slot_name(&own.name))?;
    }
    copy.remove("bootstrap")?;
    let comment = if file.has("bootstrap") {
        NO_BOOTSTRAP
    } else {
        ""
    };
    Ok([comment, copy.as_str()].concat())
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
    file: &Document,
    own: &NewHost,
    old: &NewHost,
    new: &NewHost,
) -> Result<Document, String> {
    let [own, old, new] = [own, old, new].map(NewHost::raft_address);
    if file.text("clusters.0.self_addr") != Some(&own)
        || !file
            .list("clusters.0.partner_addrs")
            .contains(&old.as_str())
    {
        return Err(unsupported(
            "pg-witness's file does not have the Raft addresses in its list clusters",
        ));
    }
    let mut copy = file.clone();
    copy.replace("", &[(&own, &new), (&old, &own)])?;
    Ok(copy)
}

/// Returns pg-witness's file with `bootstrap: join`, so that the member never creates a Raft group.
pub(super) fn joining(mut file: Document) -> Result<String, String> {
    file.set("clusters.0.bootstrap", "join")?;
    Ok(file.as_str().into())
}
