//! `pg-witness haproxy-config`: finds a running cluster's servers and clients in the DCS, whose values are
//! untrusted. Only `main` does I/O.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::sync::Arc;

use super::{Proxy, Server};
use crate::cli::configured::cluster_named;
use crate::cli::new_cluster::address::HostAddress;
use crate::cli::new_cluster::{admission, args, host::NewHost, ports::REST_API_PORT};
use crate::cli::{Failure, dcs, group::Group, output::complain, seal};
use crate::config::{self, ConfigSource, DEFAULT_FILE, DEFAULT_PATRONI_FILE, Env, Subnet, shown};
use crate::host::Document;
use crate::patroni::{Key, MemberKey, has_nofailover, host_and_port};
use crate::reactor::block_on;
use crate::util::json::Object;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct HaproxyArgs {
    /// Admit these networks besides those in pg_hba.
    #[arg(long, value_name = "NETWORK,...", value_delimiter = ',', value_parser = args::network)]
    clients: Vec<Subnet>,
    /// Listen only on this address of the proxy's host.
    #[arg(long, value_name = "IP")]
    bind: Option<IpAddr>,
    /// Name a server that is down or not yet installed.
    #[arg(long, value_name = "NAME=HOST", value_parser = args::host)]
    server: Vec<NewHost>,
}

pub(in crate::cli) fn main(args: &HaproxyArgs, env: &Env) -> Result<(), Failure> {
    let failed = |why| Failure::Failed(format!("{why}; see pg-witness help reconfiguring-haproxy"));
    let file = Document::read(DEFAULT_PATRONI_FILE)
        .map_err(|it| Failure::Failed(format!("run this command as root on a server: {it}")))?;
    let config = config::load(&ConfigSource::named(Some(DEFAULT_FILE.into())), env)?;
    let own = cluster_named(&config, file.text("scope").unwrap_or_default())?;
    let derive = |password| Arc::new(pysyncobj::Key::derive(password));
    let keys = Vec::from_iter(own.password.iter().map(|it| derive(it.expose())));
    let group = Group { keys: &keys };
    let mut nodes = [vec![own.self_addr.clone()], own.partner_addrs.clone()].concat();
    let (leader, store) = block_on(dcs::read(&group, &nodes)).map_err(failed)?;
    let members = block_on(group.members(&leader)).map_err(failed)?;
    nodes.extend(members.0.into_iter().map(|it| it.address));
    let voters = Vec::from_iter(nodes.iter().filter_map(|it| it.host().parse().ok()));
    let store = seal::verified(own, &store);
    let store = Vec::from_iter(store.values());
    let (proxy, omitted) = survey(args, &file, &store, &voters).map_err(failed)?;
    let why = "is omitted, because pg_hba may reject some of its logins; --clients admits it";
    for network in omitted {
        complain(&format_args!("warning: {network} {why}"));
    }
    let written = io::stdout().write_all(proxy.text().as_bytes());
    written.map_err(|it| Failure::Failed(format!("cannot write to standard output: {it}")))
}

/// Returns the proxy, and the networks that it omits because of a `reject` record.
fn survey(
    args: &HaproxyArgs,
    file: &Document,
    store: &[(&str, &str)],
    voters: &[HostAddress],
) -> Result<(Proxy, Vec<Subnet>), String> {
    if file.has("postgresql.pg_hba") || file.text("restapi.verify_client") == Some("required") {
        return Err("Patroni's file has pg_hba, or requires a certificate for checks".into());
    }
    let scope = args::name(file.text("scope").unwrap_or_default()).map_err(|it| it.to_string())?;
    let path = format!("/service/{scope}");
    let dynamic = store.iter().find(|it| it.0 == Key::Config.at(&path));
    let (key, dynamic) = dynamic.ok_or(format!("the DCS has no configuration in {path}"))?;
    let dynamic = Document::parse(key, dynamic).map_err(|it| it.to_string())?;
    let role = file.text("postgresql.authentication.replication.username");
    let mut hba = Hba::read(&dynamic.list("postgresql.pg_hba"), role);

    let mut servers = Vec::new();
    for (key, json) in store {
        if let Some((_, name)) = Key::member(key).filter(|it| it.0 == path) {
            let server = member(name, json, voters);
            servers.extend(server.map_err(|why| format!("{}: {why}", shown(key)))?);
        }
    }
    let first = servers.first().ok_or("Patroni runs on no server")?;
    let port = first.port;
    for host in &args.server {
        let is_known = |it: &Server| it.name == host.name || it.address == host.address;
        if !servers.iter().any(is_known) {
            servers.push(Server::new(host, port));
        }
    }
    check_complete(&servers, voters, &hba)?;
    servers.sort_by_key(|it| hba.position(&it.address));

    hba.clients.extend(&args.clients);
    hba.omitted.retain(|it| !hba.clients.contains(it));
    let options = args.clients.iter().map(|it| format!(" --clients {it}"));
    let options = String::from_iter(options.chain(args.bind.map(|it| format!(" --bind {it}"))));
    let proxy = Proxy {
        command: format!("haproxy-config{options}"),
        scope,
        servers,
        clients: hba.clients,
        bind: args.bind,
    };
    Ok((proxy, hba.omitted))
}

/// Returns the server of a member key, or `None` for a read replica, which has no vote and is never promoted.
fn member(name: &str, json: &str, voters: &[HostAddress]) -> Result<Option<Server>, String> {
    let key = MemberKey::parse(json);
    let (host, port) = host_and_port(&key.conn_url().unwrap_or_default());
    let address = host.and_then(|it| it.parse::<HostAddress>().ok());
    let (address, port) = address.zip(port).ok_or("conn_url has no valid address")?;
    if !voters.contains(&address) && Object::parse(json).is_some_and(|it| has_nofailover(&it)) {
        return Ok(None);
    }
    let expected = format!("https://{}/", address.with_port(REST_API_PORT));
    let api = key.api_url().unwrap_or_default().to_ascii_lowercase();
    if !api.starts_with(&expected) {
        return Err(format!("the REST API is not at {expected}"));
    }
    let name = args::name(name).map_err(|it| it.to_string())?;
    Ok(Some(Server {
        name,
        address,
        port,
    }))
}

/// Fails if a server may be missing. The member key of a server that is down expires, but its vote and its record
/// for replication remain. Only the witness has a vote without such a record.
fn check_complete(servers: &[Server], voters: &[HostAddress], hba: &Hba) -> Result<(), String> {
    let mut absent = voters.to_vec();
    absent.retain(|voter| servers.iter().all(|it| it.address != *voter));
    let down = absent.iter().find(|it| hba.position(it).is_some());
    let all = BTreeSet::from_iter(absent.iter().map(ToString::to_string));
    if down.is_some() || all.len() > 1 {
        let host = down.map_or(Vec::from_iter(all).join(" or "), ToString::to_string);
        let remedy = "Start its Patroni, or add --server NAME=HOST";
        return Err(format!("the server {host} has no member key. {remedy}"));
    }
    let unlisted = |it: &&Server| hba.position(&it.address).is_none();
    let field = servers
        .iter()
        .find(unlisted)
        .map(|it| it.address.hba_field());
    field.map_or(Ok(()), |it| {
        Err(format!("pg_hba has no record for replication from {it}"))
    })
}

#[derive(Default)]
struct Hba<'a> {
    /// The address fields of the records with which Patroni replicates.
    servers: Vec<&'a str>,
    clients: Vec<Subnet>,
    /// The networks that an earlier `reject` record may overlap. The proxy would let them bypass that record.
    omitted: Vec<Subnet>,
}

impl<'a> Hba<'a> {
    fn read(records: &[&'a str], replication_role: Option<&str>) -> Self {
        let (mut hba, mut rejected) = (Self::default(), Vec::new());
        let other_roles = admission::other_roles(replication_role.unwrap_or_default());
        for record in records {
            let fields = Vec::from_iter(record.split_whitespace());
            let from = fields.get(3).copied().unwrap_or_default();
            // `None` is a keyword, a host name or an address with a netmask, and can match any network.
            let network = from.parse::<Subnet>().ok().filter(|_| from.contains('/'));
            let is_generated =
                |users| *record == format!("hostssl all {users} {from} scram-sha-256");
            match (fields.as_slice(), network) {
                (["local" | "hostnossl", ..], _) => {}
                // This record applies to every address, and so does not distinguish a network from the proxy.
                _ if admission::rejected_role(record).is_some() => {}
                _ if record.contains("reject") => rejected.push(network),
                ([_, "replication", role, ..], _) if Some(*role) == replication_role => {
                    hba.servers.push(from);
                    // A server's own record for all roles precedes this one.
                    for list in [&mut hba.clients, &mut hba.omitted] {
                        if let Some(own) = list.iter().rposition(|it| Some(*it) == network) {
                            list.remove(own);
                        }
                    }
                }
                // The exact text excludes most of a converted server's own records, which new-cluster does not admit.
                (_, Some(net)) if ["all", &other_roles].into_iter().any(is_generated) => {
                    let overlaps =
                        |it: Subnet| it.contains(net.address()) || net.contains(it.address());
                    if rejected.iter().any(|it| it.is_none_or(overlaps)) {
                        hba.omitted.push(net);
                    } else {
                        hba.clients.push(net);
                    }
                }
                _ => {}
            }
        }
        hba
    }

    fn position(&self, server: &HostAddress) -> Option<usize> {
        self.servers.iter().position(|it| *it == server.hba_field())
    }
}

#[cfg(test)]
mod tests;
