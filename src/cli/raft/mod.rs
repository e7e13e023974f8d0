//! `pg-witness raft`: inspects or changes a Raft group through PySyncObj's utility protocol
//! (spec 3.8), as `syncobj_admin` does. A change succeeds only once its result has been observed.

use clap::{Args, Subcommand};
use pysyncobj::address::{Address, AddressError};
use pysyncobj::utility::{MemberTarget, UtilityRequest};

use self::show::ShownReply;
use super::failure::Failure;
use super::group::Group;
use super::options::JsonOption;
use super::output::print;
use super::password::PasswordSource;
use crate::config::{self, ConfigSource, Env};
use crate::reactor;

mod membership;
mod show;
#[cfg(test)]
mod tests;
mod transfer;

#[derive(Debug, Args)]
pub(super) struct RaftArgs {
    #[command(subcommand)]
    question: RaftQuestion,
    #[command(flatten)]
    json: JsonOption,
    #[command(flatten)]
    password: PasswordSource,
}

#[derive(Debug, PartialEq, Eq, Subcommand)]
enum RaftQuestion {
    /// Show the node's Raft state.
    Status(AnyNode),
    /// List the Raft members known to the node.
    Members(AnyNode),
    /// Add the address MEMBER to the Raft group.
    Add(Change),
    /// Remove MEMBER from the Raft group. HOST:PORT must be a different node, and takes over if MEMBER is the
    /// Raft leader.
    Remove(Change),
    /// Transfer Raft leadership from HOST:PORT to MEMBER, or to any member. Both need pg-witness, or PySyncObj
    /// 0.3.16 or later.
    Transfer {
        #[arg(value_name = "HOST:PORT", value_parser = address)]
        node: Address,
        #[arg(value_parser = address)]
        member: Option<Address>,
    },
}

#[derive(Debug, PartialEq, Eq, Args)]
struct AnyNode {
    #[arg(value_name = "HOST:PORT", value_parser = address)]
    node: Option<Address>,
}

#[derive(Debug, PartialEq, Eq, Args)]
struct Change {
    #[arg(value_name = "HOST:PORT", value_parser = address)]
    node: Address,
    #[arg(value_parser = address)]
    member: Address,
}

/// Parses an address. PySyncObj writes an IPv6 address without brackets, so they are removed.
pub(super) fn address(text: &str) -> Result<Address, AddressError> {
    match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, port)) => format!("{host}{port}").parse(),
        None => text.parse(),
    }
}

pub(super) fn main(order: &RaftArgs, env: &Env) -> Result<(), Failure> {
    let node = match &order.question {
        RaftQuestion::Status(it) | RaftQuestion::Members(it) => match &it.node {
            Some(node) => node,
            None => &own_node(&order.password.config(env), env)?,
        },
        RaftQuestion::Add(it) | RaftQuestion::Remove(it) => &it.node,
        RaftQuestion::Transfer { node, .. } => node,
    };
    let keys = order.password.keys(node, env)?;
    let shown = reactor::block_on(carry_out(order, node, &Group { keys: &keys }));
    let shown = shown.map_err(Failure::Failed)?;
    print(&if order.json.is_set() {
        shown.json()
    } else {
        shown.text()
    });
    match shown {
        ShownReply::Outcome {
            success: false,
            why,
        } => Err(Failure::Failed(why)),
        _ => Ok(()),
    }
}

/// Returns the `self_addr` of a configuration with one cluster.
fn own_node(source: &ConfigSource, env: &Env) -> Result<Address, Failure> {
    let config = config::load(source, env)?;
    match config.clusters.as_slice() {
        [cluster] => Ok(cluster.self_addr.clone()),
        clusters => Err(Failure::Failed(format!(
            "{} has {} clusters; specify the node as HOST:PORT",
            config.source,
            clusters.len()
        ))),
    }
}

async fn carry_out(
    order: &RaftArgs,
    node: &Address,
    group: &Group<'_>,
) -> Result<ShownReply, String> {
    let target = |member: &Address| MemberTarget::Address(member.clone());
    let (request, result) = match &order.question {
        RaftQuestion::Status(_) => {
            return Ok(ShownReply::Status(Box::new(group.status(node).await?)));
        }
        RaftQuestion::Members(_) => return Ok(ShownReply::Members(group.members(node).await?)),
        RaftQuestion::Add(Change { member, .. }) => {
            membership::warn_of_quorum(group, node, member, true).await;
            let added = membership::add(group, node, member).await;
            (UtilityRequest::Add(target(member)), added)
        }
        RaftQuestion::Remove(Change { member, .. }) if member == node => {
            return Err(format!("{node} cannot remove itself; ask another member"));
        }
        RaftQuestion::Remove(Change { member, .. }) => {
            membership::check_listed(member, node, &group.members(node).await?)?;
            membership::warn_of_quorum(group, node, member, false).await;
            let removed = membership::remove(group, node, member).await;
            (UtilityRequest::Remove(target(member)), removed)
        }
        RaftQuestion::Transfer { member: to, .. } => {
            let status = group.status(node).await?;
            transfer::check_leader(node, &status)?;
            let transferred = transfer::transfer(group, node, &status, to.as_ref()).await;
            (UtilityRequest::Transfer(to.clone()), transferred)
        }
    };
    Ok(outcome(&request, result))
}

/// Formats a result in the words of `syncobj_admin`, followed by the cause of a failure.
fn outcome(request: &UtilityRequest, result: Result<(), String>) -> ShownReply {
    let success = result.is_ok();
    let mut why = request.outcome(success).trim().to_owned();
    if let Err(cause) = result {
        why = format!("{why}: {cause}");
    }
    ShownReply::Outcome { success, why }
}
