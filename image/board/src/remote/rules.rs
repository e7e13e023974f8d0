//! Decides whether an authentic request may be carried out. Pure. Each error is the end of a
//! sentence for the sender.

use pg_witness::appliance::remote::request::Request;
use pg_witness::config::{ClusterChange, Config, RepairRequest, reload, shown};
use pg_witness::util::text::decode_lossy;

use super::challenge::Challenge;

/// Accepts a request only once, and only if it is meant for the appliance with this configuration.
pub(super) fn check_request(
    request: &Request,
    challenge: &Challenge,
    current: &Config,
) -> Result<(), String> {
    let own = current.clusters.iter().map(|it| it.self_addr.to_string());
    let own: Vec<String> = own.collect();
    if !challenge.accepts(request.challenge) {
        Err(
            "the request is outdated, because it was delayed or replayed, or another request came \
             first; repeat the command"
                .into(),
        )
    } else if !own.iter().any(|it| request.recipients.contains(it)) {
        Err(format!(
            "it is for another appliance; this one's self_addr is {}",
            own.join(" and ")
        ))
    } else {
        Ok(())
    }
}

/// Accepts a configuration only if a rollback can undo it. `factory_reset` is the card's value.
pub(super) fn check_change(
    current: &Config,
    new: &Config,
    factory_reset: Option<&str>,
) -> Result<(), String> {
    let appliance = new.appliance.as_ref();
    let reset = appliance.and_then(|it| it.factory_reset.as_deref());
    if reset.is_some_and(|it| Some(it) != factory_reset) {
        return Err("factory_reset can be changed only on the card".into());
    }
    for cluster in &new.clusters {
        let name = shown(&cluster.name);
        if cluster.repair != RepairRequest::default() {
            return Err(format!(
                "cluster {name} has the key adopt or reset; remove it, and use pg-witness appliance adopt or reset"
            ));
        }
        // S7: after a rollback, the member would vote with the state from before the trial.
        let mut same_member = (current.clusters.iter())
            .filter(|it| it.name == cluster.name || it.self_addr == cluster.self_addr);
        if let Some(old) = same_member.find(|it| it.data_dir != cluster.data_dir) {
            return Err(format!(
                "the Raft state of cluster {name} must stay in {}; change a cluster's name or data_dir on the card",
                old.data_dir.display()
            ));
        }
    }
    Ok(())
}

const NEEDS_TRIAL: &str =
    "which needs a trial; send the directory with pg-witness appliance configure first";

/// Accepts a configuration without a trial only if the other sites keep running, so that the sender still reaches the
/// appliance. An outdated copy of the directory therefore removes no site.
pub(super) fn check_site_change(current: &Config, new: &Config, site: &str) -> Result<(), String> {
    if current.appliance != new.appliance {
        return Err(format!(
            "the directory also changes the section appliance, {NEEDS_TRIAL}"
        ));
    }
    for change in reload(current, new)?.clusters {
        let name = match &change {
            ClusterChange::Add(cluster) => &cluster.name,
            ClusterChange::Remove { name } => name,
            ClusterChange::Restart { cluster, .. } | ClusterChange::Password { cluster, .. } => {
                let name = shown(&cluster.name);
                return Err(format!(
                    "the directory also changes cluster {name}, {NEEDS_TRIAL}"
                ));
            }
        };
        if name != site {
            return Err(format!(
                "cluster {} is in only one of the directory and the appliance; use the current copy of the directory, or run add-site or remove-site for that cluster first",
                shown(name)
            ));
        }
    }
    Ok(())
}

/// Accepts a file `hosts` without a trial only if it keeps every line.
pub(super) fn check_hosts(current: &[u8], new: &[u8]) -> Result<(), String> {
    let [current, new] = [current, new].map(decode_lossy);
    let is_kept = |line: &str| line.is_empty() || new.lines().any(|it| it.trim() == line);
    match current.lines().map(str::trim).all(is_kept) {
        true => Ok(()),
        false => Err(format!(
            "the directory also changes lines of hosts, {NEEDS_TRIAL}"
        )),
    }
}
