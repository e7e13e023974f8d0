//! `pg-witness dcs`: lists, reads and deletes keys through the Raft leader.
//!
//! Each command commits a log entry, so it never shows the stale state of a partitioned member.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use pysyncobj::address::Address;
use pysyncobj::{Value, command};

use self::show::{ShownKey, ShownKeys};
use super::configured::{cluster_named, usable};
use super::failure::{Failure, UsageError};
use super::group::Group;
use super::options::JsonOption;
use super::output::{complain, print};
use super::password::PasswordSource;
use super::raft;
use crate::config::{self, Env, shown};
use crate::kv::Store;
use crate::reactor;

mod names;
mod show;
#[cfg(test)]
mod tests;

#[derive(Debug, Args)]
pub(super) struct DcsArgs {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    json: JsonOption,
    /// Confirm the deletion of leader, sync, or a key below /pg-witness.
    #[arg(long, global = true)]
    force: bool,
    /// Succeed without output if KEY does not exist.
    #[arg(long, global = true)]
    if_exists: bool,
    /// Use this cluster, if the configuration has several.
    #[arg(long, global = true, value_name = "NAME")]
    cluster: Option<String>,
    /// Contact the member at this Raft address instead of the configured members.
    #[arg(long, global = true, value_name = "HOST:PORT", value_parser = raft::address)]
    address: Option<Address>,
    #[command(flatten)]
    password: PasswordSource,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List all keys, or those that begin with PREFIX.
    List { prefix: Option<String> },
    /// Print the value of KEY.
    Get {
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        key: String,
    },
    /// Delete KEY, and print its last value.
    Delete {
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        key: String,
    },
}

impl DcsArgs {
    /// Returns the key, or the prefix of the keys, as the operator wrote it.
    fn key(&self) -> &str {
        match &self.action {
            Action::List { prefix } => prefix.as_deref().unwrap_or_default(),
            Action::Get { key } | Action::Delete { key } => key,
        }
    }

    fn check(&self) -> Result<(), UsageError> {
        let is_guarded = matches!(self.action, Action::Delete { .. }) && !self.force;
        match names::danger(self.key()).filter(|_| is_guarded) {
            Some(danger) => Err(UsageError::new(format!(
                "{danger}. To delete it anyway, add --force"
            ))),
            None => Ok(()),
        }
    }
}

pub(super) fn main(args: &DcsArgs, env: &Env) -> Result<(), Failure> {
    args.check()?;
    let result = run(args, env);
    match &result {
        Ok(keys) if args.json.is_set() => print(&keys.json()),
        Ok(keys) => print(&keys.text()),
        Err(failure) if args.json.is_set() => print(&show::failure_json(&failure.to_string())),
        Err(_) => {}
    }
    result.map(drop)
}

fn run(args: &DcsArgs, env: &Env) -> Result<ShownKeys, Failure> {
    let (first, partners, scope) = match &args.address {
        Some(address) => (address.clone(), Vec::new(), args.cluster.clone()),
        None => {
            // Without a name, a skipped file must not make another cluster the only one.
            let load = if args.cluster.is_some() {
                usable
            } else {
                config::load
            };
            let config = load(&args.password.config(env), env)?;
            let cluster = match (&args.cluster, config.clusters.as_slice()) {
                (Some(name), _) => cluster_named(&config, name)?,
                (None, [only]) => only,
                (None, clusters) => {
                    return Err(Failure::Failed(format!(
                        "{} has {} clusters; select one with --cluster NAME",
                        config.source,
                        clusters.len()
                    )));
                }
            };
            let (first, name) = (cluster.self_addr.clone(), cluster.name.clone());
            (first, cluster.partner_addrs.clone(), Some(name))
        }
    };
    let keys = args.password.keys(&first, env)?;
    let nodes = [vec![first], partners].concat();
    let group = Group { keys: &keys };
    reactor::block_on(carry_out(args, &group, &nodes, scope.as_deref())).map_err(Failure::Failed)
}

async fn carry_out(
    args: &DcsArgs,
    group: &Group<'_>,
    nodes: &[Address],
    scope: Option<&str>,
) -> Result<ShownKeys, String> {
    let (leader, store) = read(group, nodes).await?;
    let stored = store.iter().filter_map(|(key, _)| key.as_str());
    let key = names::resolve(args.key(), stored, scope)?;
    if matches!(args.action, Action::List { .. }) {
        return Ok(ShownKeys::List(ShownKey::all_below(&store, &key)));
    }
    let missing = || {
        let why = format!("the key {} does not exist", shown(&key));
        args.if_exists.then_some(ShownKeys::Missing).ok_or(why)
    };
    let Some(found) = ShownKey::find(&store, &key) else {
        return missing();
    };
    if matches!(args.action, Action::Get { .. }) {
        return Ok(ShownKeys::One(found));
    }
    // H1: without the condition, a key that has expired meanwhile would stop every PySyncObj node.
    let deletion = command::delete(&key.as_str().into(), &[("prevExist", Value::Bool(true))]);
    let before = group.commit(&leader, deletion).await;
    let before = before.map_err(|why| format!("the deletion is not confirmed: {why}"))?;
    let value = before.value(&key);
    if let Some(consequence) = value.and_then(|it| names::consequence(&key, it)) {
        complain(&format_args!("warning: {consequence}"));
    }
    ShownKey::find(&before, &key).map_or_else(missing, |it| Ok(ShownKeys::Deleted(it)))
}

/// Returns the Raft leader and its current store. Tries once more if the leader fails meanwhile.
pub(super) async fn read(group: &Group<'_>, nodes: &[Address]) -> Result<(Address, Store), String> {
    let (leader, _) = group.leader(nodes).await?;
    if let Ok(store) = group.commit(&leader, command::noop()).await {
        return Ok((leader, store));
    }
    let (leader, _) = group.leader(nodes).await?;
    let store = group.commit(&leader, command::noop()).await?;
    Ok((leader, store))
}
