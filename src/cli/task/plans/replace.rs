//! The replacement of a lost server or witness, which ends with new passwords.

use super::{Cluster, Random, backups, install, notifications, passwords};
use crate::appliance::remote::keys::OPERATOR_KEY_FILE;
use crate::cli::new_cluster::generated::{Generated, Succession};
use crate::cli::new_cluster::replacement::scripts::UPDATE_SCRIPT;
use crate::cli::task::draft::{Draft, On};
use crate::cli::task::plan::Plan;

/// The input with the key of the CA.
pub(in crate::cli::task) const CA_KEY: &str = "ca.key";

const DISABLED: &str = "Disable the old host permanently before you proceed: remove its disk, or delete its virtual machine. It does not
respond, but it may only be unreachable, and its return can lose commits.
";

const SAME_ADDRESS: &str = "A new address is safer. At the old one, a returning server can confirm commits in its successor's place.\n";

const AFTER_A_SERVER: &str = "The old server keeps the cluster's key, and the credentials of the backups. If others can read its disk, run
pg-witness cluster change-passwords --key, and give the backups new credentials.
Set up again what only it had: other scheduled jobs, the weekly update, a watchdog, and firewall rules for clients. Then
prove the new server with a switchover.
";

const AFTER_A_WITNESS: &str = "The old witness keeps the credentials of its notifications. Only it knew the settings of its status page, its zone and
its Raft timers. If it served several clusters, repeat this command for each.
";

pub(in crate::cli::task) fn draft(
    plan: Plan,
    mut cluster: Cluster,
    generated: &Generated,
    succession: &Succession,
    has_appliance: bool,
    random: Random<'_>,
) -> Result<Draft, String> {
    let Succession {
        old,
        new,
        synchronized_slot,
    } = succession;
    cluster.members.require_all_present()?;
    let [survivor, server, witness] = &mut cluster.members.voters;
    let is_server = server.name == new.name;
    let (lost, third) = if is_server {
        (server, witness)
    } else {
        (witness, server)
    };
    lost.clone_from(new);
    let (survivor, third) = (survivor.name.clone(), third.name.clone());
    let is_appliance = if is_server {
        has_appliance
    } else {
        generated.appliance_steps.is_some()
    };
    let mut draft = Draft::new(
        plan,
        &cluster.scope,
        cluster.members.hosts(passwords::other_roles(is_appliance)),
    );
    let (on_new, is_moved) = (On::Host(&new.name), old != new);
    draft.set("lost_member", &old.raft_address());
    draft.check(
        On::Host(&survivor),
        "check-survivor",
        "Check that no host is being updated",
    );
    install::add_host(&mut draft, generated, &new.name);
    let has_backups = is_server && backups::add_successor(&mut draft, &cluster, on_new);
    install::install(&mut draft, generated, &new.name);
    for (path, content) in &generated.files {
        if path == OPERATOR_KEY_FILE {
            draft.plan.kept.add(path, content);
        } else if path == UPDATE_SCRIPT {
            for on in [&survivor, &third].map(|it| On::Host(it)) {
                draft.give(on, path, content);
                draft.change(on, "update-address", "Replace the old address");
            }
        }
    }
    if let Some(slot) = synchronized_slot {
        draft.set("slot", slot);
        draft.change(
            On::Host(&survivor),
            "name-slot",
            "Let logical consumers wait for the new server",
        );
    }
    draft.change(
        On::Host(&survivor),
        "await-standby",
        "Wait until the new host has joined",
    );
    let address_change = (is_server && is_moved).then(|| (old.raft_address(), new.raft_address()));
    passwords::add(&mut draft, &cluster, is_appliance, address_change, random)?;
    let has_notifications =
        !is_server && !is_appliance && notifications::add_successor(&mut draft, &cluster);
    if is_server {
        notifications::store(&mut draft, &cluster.notifications, on_new);
    }
    draft.when_abandoned(on_new, "report-installation", "Report what is installed");
    draft.end_with_yes();
    let gain = match (is_server, has_backups, has_notifications) {
        (true, true, _) => "The new server gets the settings of the backups.\n",
        (true, false, _) => {
            "The survivor has no backups in /etc/pgbackrest.conf; see pg-witness help backups.\n"
        }
        (false, _, true) => {
            "The new witness gets the notifications that the servers have stored.\n"
        }
        (false, _, false) => {
            "The new witness has no notifications; see pg-witness help notifications.\n"
        }
    };
    let only_if = |condition, text| if condition { text } else { "" };
    draft.plan.summary = format!(
        "The host at {} replaces {} ({}), and then all passwords change. Writes continue.\n{gain}{}\n{DISABLED}{}",
        new.address,
        old.name,
        old.address,
        generated.summary,
        only_if(is_server && !is_moved, SAME_ADDRESS)
    );
    let clients = format!(
        "Give your applications and proxies the address {}, or they fail at the next failover. For HAProxy, see\n\
         pg-witness help reconfiguring-haproxy.\n",
        new.address
    );
    draft.plan.conclusion = format!(
        "{} is replaced, the passwords are new, and a failover would work.\n{}{}",
        old.name,
        only_if(is_server && is_moved, &clients),
        if is_server {
            AFTER_A_SERVER
        } else {
            AFTER_A_WITNESS
        }
    );
    Ok(draft)
}
