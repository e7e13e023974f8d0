//! `pg-witness raft`: inspects or changes a Raft group through PySyncObj's utility protocol
//! (spec 3.8), as `syncobj_admin` does. A change succeeds only once its result has been observed.

use std::ffi::OsString;

use pysyncobj::address::Address;
use pysyncobj::utility::{MemberTarget, UtilityRequest};

use self::show::ShownReply;
use super::arguments::Arguments;
use super::failure::{Failure, UsageError};
use super::group::Group;
use super::output::print;
use super::password::PasswordSource;
use crate::config::{self, ConfigSource, Env, shown};
use crate::reactor;

mod membership;
mod show;
#[cfg(test)]
mod tests;
mod transfer;

/// The arguments of `raft`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Args {
    question: RaftQuestion,
    /// `None` selects the configured `self_addr`.
    node: Option<Address>,
    json: bool,
    password: PasswordSource,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum RaftQuestion {
    Status,
    Members,
    Add(Address),
    Remove(Address),
    Transfer(Option<Address>),
}

/// Parses `raft SUBCOMMAND [HOST:PORT] [MEMBER]`.
pub(super) fn order(arguments: &mut Arguments) -> Result<Args, UsageError> {
    let password = PasswordSource::of(arguments)?;
    let word = arguments.subcommand()?;
    let node = arguments.word().map(|word| address(&word)).transpose()?;
    let member = match word {
        // The caller refuses further arguments.
        "status" | "members" => None,
        _ if node.is_none() => {
            let why = format!("missing address of the node to contact: raft {word} HOST:PORT");
            return Err(UsageError::new(why));
        }
        _ => arguments.word().map(|word| address(&word)).transpose()?,
    };
    let needed = |member: Option<Address>| {
        let why = || UsageError::new(format!("missing member: raft {word} HOST:PORT MEMBER"));
        member.ok_or_else(why)
    };
    let question = match (word, member) {
        ("add", member) => RaftQuestion::Add(needed(member)?),
        ("remove", member) => RaftQuestion::Remove(needed(member)?),
        ("transfer", member) => RaftQuestion::Transfer(member),
        ("status", _) => RaftQuestion::Status,
        _ => RaftQuestion::Members,
    };
    Ok(Args {
        question,
        node,
        json: arguments.wants_json()?,
        password,
    })
}

/// Parses an address. PySyncObj writes an IPv6 address without brackets, so they are removed.
pub(super) fn address(word: &OsString) -> Result<Address, UsageError> {
    let text = word.to_string_lossy();
    let bare = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, port)) => format!("{host}{port}"),
        None => text.clone().into_owned(),
    };
    bare.parse()
        .map_err(|error| UsageError::new(format!("{}: {error}", shown(&text))))
}

pub(super) fn main(order: &Args, env: &Env) -> Result<(), Failure> {
    let node = match &order.node {
        Some(node) => node,
        None => &own_node(&order.password.config(env), env)?,
    };
    let keys = order.password.keys(node, env)?;
    let shown = reactor::block_on(carry_out(order, node, &Group { keys: &keys }));
    let shown = shown.map_err(Failure::Failed)?;
    print(&if order.json {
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

async fn carry_out(order: &Args, node: &Address, group: &Group<'_>) -> Result<ShownReply, String> {
    let target = |member: &Address| MemberTarget::Address(member.clone());
    let (request, result) = match &order.question {
        RaftQuestion::Status => return Ok(ShownReply::Status(Box::new(group.status(node).await?))),
        RaftQuestion::Members => return Ok(ShownReply::Members(group.members(node).await?)),
        RaftQuestion::Add(member) => {
            membership::warn_of_quorum(group, node, member, true).await;
            let added = membership::add(group, node, member).await;
            (UtilityRequest::Add(target(member)), added)
        }
        RaftQuestion::Remove(member) if member == node => {
            return Err(format!("{node} cannot remove itself; ask another member"));
        }
        RaftQuestion::Remove(member) => {
            membership::check_listed(member, node, &group.members(node).await?)?;
            membership::warn_of_quorum(group, node, member, false).await;
            let removed = membership::remove(group, node, member).await;
            (UtilityRequest::Remove(target(member)), removed)
        }
        RaftQuestion::Transfer(to) => {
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
