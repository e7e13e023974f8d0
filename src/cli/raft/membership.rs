//! `raft add` and `raft remove`: change the members, and confirm that the change is committed.

use std::slice;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::command;
use pysyncobj::ids::majority_of;
use pysyncobj::utility::{MemberTarget, MembersReply, UtilityRequest};

use super::transfer::{check_leader, transfer};
use crate::cli::group::{Group, POLL_INTERVAL, REQUEST_TIME};
use crate::cli::output::complain;
use crate::reactor::{Instant, Timer};
use crate::util::limits;

/// Longer than the node waits for the commit, so that its reply arrives.
const CHANGE_TIME: Duration = limits::MEMBERSHIP_TIME_MAX.saturating_add(REQUEST_TIME);

/// A leader refuses a change until its first entry and the previous change are committed (H17).
const RETRY_TIME: Duration = Duration::from_secs(5);

pub(super) async fn add(group: &Group<'_>, node: &Address, member: &Address) -> Result<(), String> {
    let request = UtilityRequest::Add(MemberTarget::Address(member.clone()));
    change(group, node, request, |reply| lists(reply, member)).await
}

/// Removes `member`. A leader cannot remove itself, so its leadership is transferred first.
pub(super) async fn remove(
    group: &Group<'_>,
    node: &Address,
    member: &Address,
) -> Result<(), String> {
    if group.status(node).await?.leader.as_ref() == Some(member)
        && let Ok(status) = group.status(member).await
    {
        let transferred = async {
            check_leader(member, &status)?;
            transfer(group, member, &status, Some(node)).await
        };
        transferred.await.map_err(|why| {
            format!("{member} is the Raft leader, and {why}. Alternatively, stop that member and repeat the command")
        })?;
    }
    let request = UtilityRequest::Remove(MemberTarget::Address(member.clone()));
    change(group, node, request, |reply| !lists(reply, member)).await
}

/// Warns if the group has a quorum, and would lose it by adding or removing `member`.
pub(super) async fn warn_of_quorum(
    group: &Group<'_>,
    node: &Address,
    member: &Address,
    adds: bool,
) {
    let Ok(MembersReply(members)) = group.members(node).await else {
        return;
    };
    let is_quorum = |connected: &[bool]| {
        connected.iter().filter(|it| **it).count() >= majority_of(connected.len())
    };
    let before: Vec<bool> = members.iter().map(|it| it.connected).collect();
    let others = members.iter().filter(|it| it.address != *member);
    let mut after: Vec<bool> = others.map(|it| it.connected).collect();
    after.extend(adds.then_some(false));
    let is_change = before.len() != after.len();
    if !is_change || !is_quorum(&before) || is_quorum(&after) {
        return;
    }
    if !adds {
        complain(&format_args!(
            "warning: without {member}, the members that {node} reaches are no quorum, so this change ends it. To restore the quorum, start a member that is down, and then undo the change with raft add {node} {member}"
        ));
    } else if group.status(member).await.is_err() {
        complain(&format_args!(
            "warning: {member} does not reply, so this change ends the quorum. To restore it, start that member or another that is down. You can then undo the change with raft remove {node} {member}"
        ));
    }
}

/// Sends `request` to `node` until a committed member list satisfies `is_done`.
async fn change(
    group: &Group<'_>,
    node: &Address,
    request: UtilityRequest,
    is_done: impl Fn(&MembersReply) -> bool,
) -> Result<(), String> {
    if group.status(node).await?.leader.is_none() {
        group.leader(slice::from_ref(node)).await?;
    }
    let mut deadline = None;
    loop {
        let is_applied = group.request(node, request.clone(), CHANGE_TIME).await;
        let is_listed = is_done(&group.members(node).await?);
        if is_applied && is_listed {
            return Ok(());
        }
        // The reply may have been lost. A member list also shows an uncommitted change, so a later
        // entry must be committed.
        let uncommitted = |why| {
            if is_listed {
                format!("the change is not committed, but may still take effect: {why}")
            } else {
                why
            }
        };
        let leader = group.leader(slice::from_ref(node)).await;
        let (leader, _) = leader.map_err(uncommitted)?;
        let barrier = group.commit(&leader, command::noop());
        if is_done(&group.members(&leader).await?) {
            barrier.await.map_err(uncommitted)?;
            if is_done(&group.members(&leader).await?) {
                return Ok(());
            }
        }
        if Instant::now() >= *deadline.get_or_insert(Instant::now() + RETRY_TIME) {
            return Err(format!(
                "the Raft leader {leader} refused the change. An earlier change may be uncommitted; check that with raft status {leader}"
            ));
        }
        Timer::after(POLL_INTERVAL * 4).await;
    }
}

fn lists(reply: &MembersReply, member: &Address) -> bool {
    reply.0.iter().any(|listed| listed.address == *member)
}

/// Checks that `node` lists the member that it is to remove. It would report success, or wait in
/// vain, for any other address.
pub(super) fn check_listed(
    member: &Address,
    node: &Address,
    reply: &MembersReply,
) -> Result<(), String> {
    if lists(reply, member) {
        return Ok(());
    }
    let listed: Vec<&str> = reply.0.iter().map(|it| it.address.as_str()).collect();
    Err(format!(
        "nothing was removed, because {member} is not a member according to {node}. The members are {}. If a removal has just failed, it may still be rolled back",
        listed.join(", ")
    ))
}
