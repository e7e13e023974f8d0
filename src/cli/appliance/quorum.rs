//! Checks that the appliance's reboot ends the quorum of none of its clusters. Each cluster reports its
//! state on its own port, with its own password.

use pysyncobj::address::Address;
use pysyncobj::utility::{StatusReply, UtilityRequest, is_of_witness};

use crate::cli::output::complain;
use crate::cli::upload::Port;
use crate::reactor;
use crate::transport::utility_client::ask;
use crate::util::limits::STATUS_TIME_MAX;

/// Returns `true` if the group has a quorum with this voter, but none without it.
pub(super) fn is_needed(status: &StatusReply) -> bool {
    let others = status.partners.iter().filter(|it| it.connected).count();
    let members = status.partners.len().saturating_add(1);
    status.has_vote && status.has_quorum && others <= members / 2
}

/// Checks the `first` cluster, whose status is known, and the `others`, each with its name. A cluster that
/// does not reply causes only a warning, because the new configuration may be about to add it.
///
/// # Errors
/// A cluster would lose its quorum.
pub(super) async fn check_reboot(
    first: (&Address, &StatusReply),
    others: Vec<(String, Port)>,
) -> Result<(), String> {
    let (address, status) = first;
    let mut needy = Vec::from_iter(is_needed(status).then(|| address.to_string()));
    let request = |(name, port): (String, Port)| {
        reactor::spawn(async move { (name, witness_status(&port).await, port.address) })
    };
    for request in others.into_iter().map(request).collect::<Vec<_>>() {
        match request.await {
            (name, Some(status), address) if is_needed(&status) => {
                needy.push(format!("{address} ({name})"));
            }
            (_, Some(_), _) => {}
            (name, None, address) => complain(&format_args!(
                "warning: the quorum of cluster {name} was not checked, because {address} does not reply; that is expected for a new cluster"
            )),
        }
    }
    if needy.is_empty() {
        return Ok(());
    }
    Err(format!(
        "{}: another member is down, so the cluster would lose its quorum during the appliance's reboot; start that member, or add --force",
        needy.join(", ")
    ))
}

/// Tries each key, because the cluster's password may be about to change.
pub(super) async fn witness_status(port: &Port) -> Option<StatusReply> {
    let keys = port.keys.chunks(1);
    for key in keys.chain(port.keys.is_empty().then_some([].as_slice())) {
        let reply = ask(&port.address, key, UtilityRequest::Status, STATUS_TIME_MAX).await;
        if let Some(status) = reply.and_then(|it| StatusReply::decode(&it).ok()) {
            return is_of_witness(&status.version).then_some(status);
        }
    }
    None
}
