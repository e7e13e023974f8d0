//! Reads what a plan needs from this server and the DCS, and changes neither.

use std::path::Path;
use std::sync::Arc;
use std::time::UNIX_EPOCH;
use std::{fs, iter};

use super::args::Task;
use super::members::{Member, Members};
use super::plan::Plan;
use super::plans::{self, Cluster, Inputs, backups, notifications, replace};
use crate::cli::group::Group;
use crate::cli::new_cluster::host::NewHost;
use crate::cli::new_cluster::{args, generated};
use crate::cli::{dcs, password, seal};
use crate::config::{
    self, ClusterConfig, ConfigSource, DEFAULT_FILE, DEFAULT_PATRONI_FILE, Env, PatroniAccess,
    shown,
};
use crate::host::{Document, key_pair};
use crate::kv::Store;
use crate::patroni::{Key, MemberKey, host_and_port};
use crate::{driver, reactor};

pub(super) fn plan(
    task: &Task,
    words: Vec<String>,
    inputs: &Inputs,
    env: &Env,
) -> Result<Plan, String> {
    let plan = Plan {
        id: password::generate().to_string(),
        words,
        composed_at: reactor::wall_clock()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |it| it.as_secs() + 1),
        ..Plan::default()
    };
    let random = &mut || password::generate().to_string();
    let draft = match task {
        Task::Install(args) => {
            let cluster = args.clone().cluster().map_err(|it| it.to_string())?;
            let generated =
                generated::cluster(cluster, args.existing).map_err(|it| it.to_string())?;
            plans::install::draft(plan, &generated, args.existing)
        }
        Task::Replace { host, witness, .. } => {
            let (host, ca_key) = (
                host.clone().checked().map_err(|it| it.to_string())?,
                inputs.get(replace::CA_KEY),
            );
            let (generated, succession) =
                generated::successor(&host, ca_key.map(String::as_str), env)
                    .map_err(|it| it.to_string())?;
            let is_server = succession.new.name != "witness";
            let cluster = survey(is_server.then_some(&succession.old), env)?;
            replace::draft(
                plan,
                cluster,
                &generated,
                &succession,
                witness.appliance,
                random,
            )?
        }
        Task::ChangePasswords { key, witness } => {
            let pair = key.then(key_pair::generate).transpose()?;
            plans::passwords::draft(
                plan,
                &survey(None, env)?,
                pair.as_ref(),
                witness.appliance,
                random,
            )?
        }
        Task::SetUpBackups(args) => {
            backups::draft(plan, &survey(None, env)?, args, inputs, random)?
        }
        Task::SetUpNotifications { .. } => notifications::draft(plan, &survey(None, env)?, inputs),
        Task::Upgrade { version, bin_dir } => {
            plans::upgrade::draft(plan, &survey(None, env)?, *version, bin_dir.as_deref())?
        }
        Task::Abandon(_) => return Err("no task is unfinished on this server".into()),
    };
    Ok(draft.finish())
}

fn unsupported(why: &str) -> String {
    format!("{why}. pg-witness help tasks says which clusters this command supports")
}

/// `lost` is a server that need not be running.
fn survey(lost: Option<&NewHost>, env: &Env) -> Result<Cluster, String> {
    let patroni = Document::read(DEFAULT_PATRONI_FILE).map_err(|why| {
        format!("run this command as root on a server, or name one with --server: {why}")
    })?;
    let config = config::load(&ConfigSource::named(Some(DEFAULT_FILE.into())), env)
        .map_err(|it| unsupported(&it.to_string()))?;
    let scope = patroni.text("scope").and_then(|it| args::name(it).ok());
    let own = match config.clusters.as_slice() {
        [own] if own.etcd3.is_some() && Some(&own.name) == scope.as_ref() => own,
        _ => {
            return Err(unsupported(
                "pg-witness on this server must have one cluster, which is Patroni's DCS",
            ));
        }
    };
    let (store, path) = (sealed_store(own)?, format!("/service/{}", own.name));
    let dynamic = Document::parse(
        "the dynamic configuration",
        store.value(&Key::Config.at(&path)).unwrap_or("{}"),
    )?;
    let mut running = running_members(&store, &path)?;
    if let Some(lost) = lost {
        running.retain(|it| it.name != lost.name && it.address != lost.address);
        running.push(Member {
            name: lost.name.clone(),
            address: lost.address.clone(),
        });
    }
    let voters = iter::once(&own.self_addr)
        .chain(&own.partner_addrs)
        .map(|it| {
            Some(NewHost {
                name: String::new(),
                address: it.host().parse().ok()?,
                raft_port: it.port(),
            })
        });
    let voters = Option::<Vec<_>>::from_iter(voters).and_then(|it| it.try_into().ok());
    let voters =
        voters.ok_or_else(|| unsupported("partner_addrs does not list two other hosts"))?;
    let lists = [&patroni, &dynamic]
        .map(|it| it.list("postgresql.pg_hba"))
        .concat();
    let role = patroni.text("postgresql.authentication.replication.username");
    let access = PatroniAccess::read(DEFAULT_PATRONI_FILE.as_ref())?;
    Ok(Cluster {
        scope: own.name.clone(),
        members: Members::new(voters, running, &lists, role.unwrap_or_default())?,
        primary: store.value(&format!("{path}/leader")).map(String::from),
        version: read(access.data_dir.join("PG_VERSION")).and_then(|it| it.trim().parse().ok()),
        own_file: Document::read(DEFAULT_FILE)?,
        backup_files: Inputs::from_iter(
            backups::FILES
                .into_iter()
                .filter_map(|it| named(it.as_ref())),
        ),
        notifications: Inputs::from_iter(
            fs::read_dir(notifications::STORED)
                .into_iter()
                .flatten()
                .flatten()
                .filter_map(|it| named(&it.path())),
        ),
        access,
        patroni,
    })
}

/// Without the seal, the witness could pass for a server, and would get its secrets.
fn sealed_store(own: &ClusterConfig) -> Result<Store, String> {
    if driver::seal::read(own).saved().is_none() {
        return Err("this server does not enforce the seal; see pg-witness help catching-up-an-older-cluster".into());
    }
    let keys = Vec::from_iter(
        own.password
            .iter()
            .map(|it| Arc::new(pysyncobj::Key::derive(it.expose()))),
    );
    let nodes = [vec![own.self_addr.clone()], own.partner_addrs.clone()].concat();
    let (_, store) = reactor::block_on(dcs::read(&Group { keys: &keys }, &nodes))?;
    Ok(seal::verified(own, &store))
}

fn running_members(store: &Store, path: &str) -> Result<Vec<Member>, String> {
    let members = store.values().filter_map(|(key, json)| {
        let (_, name) = Key::member(key).filter(|it| it.0 == path)?;
        let (host, _) = host_and_port(&MemberKey::parse(json).conn_url().unwrap_or_default());
        let member = args::name(name)
            .ok()
            .filter(|it| it != "witness")
            .zip(host.and_then(|it| it.parse().ok()));
        let invalid = || {
            unsupported(&format!(
                "the name or the address of the member {} is invalid",
                shown(name)
            ))
        };
        Some(
            member
                .map(|(name, address)| Member { name, address })
                .ok_or_else(invalid),
        )
    });
    members.collect()
}

fn read(path: impl AsRef<Path>) -> Option<String> {
    Some(config::read_file(path.as_ref()).ok()?.text.to_string())
}

fn named(path: &Path) -> Option<(String, String)> {
    Some((path.file_name()?.to_str()?.into(), read(path)?))
}
