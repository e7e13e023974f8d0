//! Reads the surviving server's files, the DCS and PostgreSQL, and tries to reach the old host. It
//! changes none of them.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pysyncobj::Key;
use pysyncobj::address::Address;
use pysyncobj::utility::MembersReply;

use super::args::ReplaceArgs;
use super::{Replacement, SHARED_KEYS, Survivor, unsupported};
use crate::cli::group::Group;
use crate::cli::new_cluster::args::{self};
use crate::cli::new_cluster::existing::inspect::{self, read};
use crate::cli::new_cluster::existing::{ExistingServer, references};
use crate::cli::new_cluster::host::NewHost;
use crate::cli::new_cluster::secrets::ClusterSecrets;
use crate::cli::new_cluster::tls::OwnCertificate;
use crate::cli::{dcs, seal};
use crate::config::{
    self, ClusterConfig, ConfigSource, DEFAULT_FILE, DEFAULT_PATRONI_FILE, Env, PatroniAccess,
    PatroniFile, PatroniServer, shown,
};
use crate::host::Document;
use crate::host::paths::MEMORY_FILE;
use crate::host::paths::PATRONI_DIRECTORY;
use crate::net::Endpoint;
use crate::reactor;
use crate::util::json;

const CONNECT_TIME: Duration = Duration::from_secs(2);

const CA_FILE: &str = "/etc/pg-witness/ca.crt";
const TOKEN_FILE: &str = "/etc/pg-witness/token";

pub(in crate::cli::new_cluster) fn plan(
    args: &ReplaceArgs,
    env: &Env,
) -> Result<Replacement, String> {
    let file = Path::new(DEFAULT_PATRONI_FILE);
    let patroni = PatroniAccess::read(file)
        .map_err(|error| format!("run this command as root on a surviving server: {error}"))?;
    if !PatroniFile::read(file).is_ok_and(|it| it.has_etcd3()) {
        return Err(unsupported("Patroni's DCS is not etcd3"));
    }
    let config = config::load(&ConfigSource::named(Some(DEFAULT_FILE.into())), env);
    let clusters = config.map_err(|it| unsupported(&it.to_string()))?.clusters;
    let [member] = clusters.as_slice() else {
        return Err(unsupported(
            "pg-witness on this server has several clusters",
        ));
    };
    let mut survivor = survivor(member, &patroni)?;
    let members = reactor::block_on(read_dcs(member, &mut survivor))?;
    let mut plan = Replacement::new(survivor, args)?;
    if let Some(port) = reactor::block_on(open_port(&plan, &members)) {
        return Err(format!(
            "the old host {} still responds on port {port}; shut it down permanently. If it has just failed, repeat this command in 30 seconds. The name witness selects the witness, and any other name the other server",
            plan.old.address
        ));
    }
    if plan.is_of_server() {
        let server = database(&plan, &patroni)?;
        plan.cluster.postgresql = server.version;
        plan.cluster.existing = Some(Box::new(server));
    }
    Ok(plan)
}

fn survivor(member: &ClusterConfig, patroni: &PatroniAccess) -> Result<Survivor, String> {
    let server = PatroniServer::read(Path::new(DEFAULT_PATRONI_FILE));
    let server = server.filter(|it| {
        it.scope == member.name && args::name(&it.scope).and(args::name(&it.name)).is_ok()
    });
    let server = server.ok_or_else(|| {
        unsupported("Patroni's scope and name are not those of a generated cluster")
    })?;
    let [one, other] = member.partner_addrs.as_slice() else {
        return Err(unsupported("partner_addrs does not list two hosts"));
    };
    let patroni_yml = Document::read(DEFAULT_PATRONI_FILE)?;
    let pgpass = patroni_yml.text("postgresql.pgpass").unwrap_or_default();
    if !pgpass.ends_with(&format!("/{}.pgpass", server.scope)) {
        return Err(unsupported("new-cluster has not written Patroni's file"));
    }
    let password = member
        .password
        .as_ref()
        .and_then(|it| json::encode(&str::from_utf8(it.expose()).ok()?));
    let password = password
        .as_ref()
        .and_then(|it| it.trim_end().strip_prefix('"')?.strip_suffix('"'));
    let password = password.ok_or_else(|| unsupported("the Raft group has no password"))?;
    let (ca, token) = read(CA_FILE).ok().zip(read(TOKEN_FILE).ok()).unzip();
    let key_file = |name| {
        Some((
            name,
            read(&format!("{PATRONI_DIRECTORY}/{name}")).ok()?.into(),
        ))
    };
    Ok(Survivor {
        scope: server.scope,
        host: host(&server.name, &member.self_addr)?,
        partners: [host("", one)?, host("", other)?],
        os: inspect::system()?,
        has_pinned_patroni: Path::new("/opt/patroni/bin/patroni").exists(),
        postgresql_port: patroni.port,
        patroni_yml,
        witness_json: Document::read(DEFAULT_FILE)?,
        secrets: ClusterSecrets {
            raft: password.to_owned().into(),
            status_token: token.map_or_else(crate::cli::password::generate, Into::into),
            ..ClusterSecrets::default()
        },
        ca,
        shared_keys: SHARED_KEYS.into_iter().filter_map(key_file).collect(),
        seal: member.seal.clone(),
        primary: None,
        dynamic: String::new(),
    })
}

fn host(name: &str, raft: &Address) -> Result<NewHost, String> {
    let address = raft.host().parse();
    Ok(NewHost {
        name: name.into(),
        address: address
            .map_err(|_| unsupported(&format!("{raft} is not the address of a separate host")))?,
        raft_port: raft.port(),
    })
}

/// Adds the keys to `survivor`, and returns the members of the Raft group.
async fn read_dcs(member: &ClusterConfig, survivor: &mut Survivor) -> Result<MembersReply, String> {
    let keys = Vec::from_iter(
        member
            .password
            .iter()
            .map(|it| Arc::new(Key::derive(it.expose()))),
    );
    let (group, scope) = (Group { keys: &keys }, &member.name);
    let (_, store) = dcs::read(&group, std::slice::from_ref(&member.self_addr)).await.map_err(|why| {
        format!("{why}. A replacement needs a quorum; if two hosts are lost, first run pg-witness recover {scope}")
    })?;
    // The successor enforces the seal from its first start.
    let required = member.seal.as_ref().filter(|it| !it.accepts_unsealed);
    if let Some(key) = required.and_then(|it| seal::unsealed_config(it, &store)) {
        let key = shown(key);
        return Err(format!(
            "{key} has no valid seal; run pg-witness seal, and then this command again"
        ));
    }
    let store = seal::verified(member, &store);
    let value = |key| {
        store
            .value(&format!("/service/{scope}/{key}"))
            .map(String::from)
    };
    (survivor.primary, survivor.dynamic) = (value("leader"), value("config").unwrap_or_default());
    let members = group.members(&member.self_addr).await?;
    let mut addresses = members.0.iter().map(|it| &it.address);
    match addresses.find(|it| **it != member.self_addr && !member.partner_addrs.contains(it)) {
        Some(other) => Err(format!(
            "{other} is a member of the Raft group, but is not in partner_addrs; finish the previous replacement, or correct that key"
        )),
        None => Ok(members),
    }
}

/// Returns a port of the cluster on which the old host responds. An empty host at its address has none.
async fn open_port(plan: &Replacement, members: &MembersReply) -> Option<u16> {
    let old = &plan.old;
    if members
        .0
        .iter()
        .any(|it| it.connected && it.address.as_str() == old.raft_address())
    {
        return Some(old.raft_port);
    }
    let ports = if plan.is_of_server() {
        plan.server_ports().into()
    } else {
        vec![old.raft_port]
    };
    for port in ports {
        let endpoint = Endpoint {
            host: old.address.to_string(),
            port,
            tls: None,
        };
        if let Some(Ok(_)) = reactor::within(CONNECT_TIME, endpoint.connect()).await {
            return Some(port);
        }
    }
    None
}

/// Inspects the primary as `--existing` does.
fn database(plan: &Replacement, patroni: &PatroniAccess) -> Result<ExistingServer, String> {
    let (socket, port) = (
        patroni.socket.as_deref().unwrap_or_default(),
        patroni.port.to_string(),
    );
    let mut facts = inspect::facts(&[("PGHOST", socket), ("PGPORT", &port)])?;
    let (survivor, mut server) = (&plan.survivor, ExistingServer::describe(&facts));
    if matches!(
        plan.cluster.own_certificate,
        Some(OwnCertificate::Verified(_))
    ) && server.has_certificate_in_data()
    {
        inspect::certificate(&mut facts, &plan.cluster.servers);
        let address = plan.new.address.to_string();
        if !matches!(facts.certificate, Some(Ok(it)) if it.named_hosts.contains(&address)) {
            return Err(format!(
                "the new server will copy {}, so that certificate must also name {address}; renew it first",
                shown(&server.certificate_file)
            ));
        }
    }
    server.unit = disabled_unit();
    server.is_sized = Path::new(MEMORY_FILE).exists();
    server.outside_configuration.remove(MEMORY_FILE);
    let is_installed = |path: &str| survivor.is_installed_by_script(path);
    server.required_paths.retain(|it, _| !is_installed(it));
    let mut patroni_yml = survivor.patroni_yml.clone();
    // Patroni writes this file itself.
    let _ = patroni_yml.remove("postgresql.pgpass");
    let lines = patroni_yml
        .as_str()
        .lines()
        .chain(survivor.witness_json.as_str().lines());
    let named = lines.flat_map(references::absolute_paths);
    let files = named.filter(|it| {
        Path::new(it).is_file() && !is_installed(it) && !it.starts_with(&server.config_dir)
    });
    server.cluster_files = files.map(String::from).collect();
    Ok(server)
}

/// Returns the unit of PostgreSQL that a conversion has disabled.
fn disabled_unit() -> Option<String> {
    let entries = fs::read_dir("/etc/systemd/system").ok()?.flatten();
    let overridden = entries.filter(|it| it.path().join("patroni.conf").exists());
    let mut units =
        overridden.filter_map(|it| Some(it.file_name().to_str()?.strip_suffix(".d")?.to_owned()));
    units.find(|it| it.starts_with("postgres"))
}
