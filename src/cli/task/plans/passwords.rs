//! The change of all passwords that the servers have, and of the cluster's key.

use std::collections::BTreeMap;

use serde_json::json;

use super::{Cluster, Random};
use crate::cli::new_cluster::host::NewHost;
use crate::cli::new_cluster::replacement::scripts::{PASSWORD_SCRIPT, password_script};
use crate::cli::task::draft::{Draft, On, PRIMARY, SERVERS, STANDBY};
use crate::cli::task::plan::{Plan, Role};
use crate::host::key_pair::KeyPair;

const PATRONIS: On<'static> = On::Each(&[Role::Server, Role::Replica]);
const VOTERS: On<'static> = On::Each(&[Role::Server, Role::Witness]);

const SUMMARY: &str = "These passwords change: those of the roles in the servers' files, of Patroni's REST API, of the etcd3 port, and of
the Raft group. A tool of yours that uses one needs the new value from those files. Writes continue.
";

const KEY_SUMMARY: &str = "First the cluster's key changes. The task stops once, so that you can give clients the new certificate.\n";

const KEY_CONCLUSION: &str = "Remove the old certificate from your clients. With --tls, also see pg-witness help changing-the-ca.\n";

/// Returns the roles of the further hosts that get passwords over ssh.
pub(super) fn other_roles(is_appliance: bool) -> &'static [Role] {
    if is_appliance {
        &[Role::Replica]
    } else {
        &[Role::Replica, Role::Witness]
    }
}

pub(in crate::cli::task) fn draft(
    plan: Plan,
    cluster: &Cluster,
    pair: Option<&KeyPair>,
    is_appliance: bool,
    random: Random<'_>,
) -> Result<Draft, String> {
    cluster.members.require_all_present()?;
    let mut draft = cluster.draft(plan, other_roles(is_appliance));
    draft.plan.summary = SUMMARY.into();
    draft.plan.conclusion = "The passwords are new, and a failover would work.\n".into();
    // Whoever has the old key could pass for a server, and receive the new passwords.
    if let Some(pair) = pair {
        add_key(&mut draft, pair);
    }
    add(&mut draft, cluster, is_appliance, None, random)?;
    draft.end_with_yes();
    Ok(draft)
}

fn add_key(draft: &mut Draft, pair: &KeyPair) {
    draft.give(PATRONIS, "next.crt", pair.certificate.as_bytes());
    draft.give(PATRONIS, "next.key", pair.key.as_bytes());
    draft.plan.kept.add("next.crt", &pair.certificate);
    draft.change(PATRONIS, "copy-key", "Copy the new key");
    let text = format!(
        "Each client that has the cluster's certificate must now accept {}/next.crt too. Append that file to its copy of\n\
         cluster.crt, and reload it. That includes PgBouncer, and a read replica without Patroni.",
        draft.plan.directory
    );
    draft.stop(
        "stop-for-clients",
        "Stop while you update the clients",
        text,
    );
    // Each run goes as far as the other members permit, which is at least one stage.
    draft.change(PATRONIS, "accept-key", "Accept the new key");
    draft.change(PATRONIS, "present-key", "Present the new key");
    draft.change(PATRONIS, "require-key", "Accept only the new key");
    draft.when_abandoned(
        PATRONIS,
        "report-key",
        "Report an unfinished change of the key",
    );
    draft.plan.summary += KEY_SUMMARY;
    draft.plan.conclusion += KEY_CONCLUSION;
}

/// Adds the steps that change the passwords. `address_change` has the old and the new Raft address of a server, which
/// an appliance gets together with its password.
pub(super) fn add(
    draft: &mut Draft,
    cluster: &Cluster,
    is_appliance: bool,
    address_change: Option<(String, String)>,
    random: Random<'_>,
) -> Result<(), String> {
    let old = cluster.own_file.text("clusters.0.password");
    let old = old.ok_or("/etc/pg-witness/config does not contain the Raft password; see pg-witness help raft-password")?;
    let voters = cluster.members.voters.each_ref().map(NewHost::raft_address);
    let script = password_script(&cluster.scope, &voters, old, &random());
    let [patroni, own] = new_passwords(cluster, random);
    draft.define("passwords", include_str!("passwords.sh"));
    draft.give(PATRONIS, "patroni.json", patroni.as_bytes());
    draft.give(SERVERS, "pg-witness.json", own.as_bytes());
    draft.give(VOTERS, PASSWORD_SCRIPT, script.as_bytes());
    for host in draft.plan.hosts.clone().iter().filter(|it| !it.is_new) {
        draft.check(
            On::Host(&host.name),
            "check-passwords",
            "Check that the files have the passwords",
        );
    }
    draft.change(PRIMARY, "change-roles", "Change the passwords of the roles");
    draft.change(
        PATRONIS,
        "change-files",
        "Change the passwords in the files",
    );
    draft.change(PATRONIS, "check-login", "Log in with the new password");
    draft.change(STANDBY, "begin-raft-password", "Change the Raft password");
    draft.change(VOTERS, "change-raft-password", "Change the Raft password");
    if is_appliance {
        draft.plan.kept.add(PASSWORD_SCRIPT, script);
        let text = appliance_step(&draft.plan.directory, address_change);
        draft.stop(
            "stop-for-appliance",
            "Stop while you send the password to the appliance",
            text,
        );
    }
    draft.change(
        VOTERS,
        "restart-member",
        "Restart pg-witness, which ends the old connections",
    );
    draft.when_abandoned(
        SERVERS,
        "settle-roles",
        "Give the roles the primary's passwords",
    );
    draft.when_abandoned(
        PATRONIS,
        "settle-files",
        "Store any new passwords of the roles",
    );
    draft.when_abandoned(
        VOTERS,
        "settle-raft-password",
        "Complete a begun change of the Raft password",
    );
    Ok(())
}

/// Returns the new values for Patroni's file and for pg-witness's. A role with two purposes gets one password.
fn new_passwords(cluster: &Cluster, random: Random<'_>) -> [String; 2] {
    let (rest_api, etcd3, mut roles) = (random(), random(), BTreeMap::new());
    let mut of_role = |role| json!({"password": *roles.entry(role).or_insert_with(&mut *random)});
    let mut login = |purpose| {
        of_role(
            cluster
                .patroni
                .text(&format!("postgresql.authentication.{purpose}.username")),
        )
    };
    let patroni = json!({
        "postgresql": {"authentication": {"superuser": login("superuser"), "replication": login("replication"), "rewind": login("rewind")}},
        "restapi": {"authentication": {"password": rest_api}},
        "ctl": {"authentication": {"password": rest_api}},
        "etcd3": {"password": etcd3},
    });
    let own = json!({"probe": of_role(cluster.own_file.text("probe.user")), "clusters": [{"etcd3": {"password": etcd3}}]});
    [patroni.to_string(), own.to_string()]
}

fn appliance_step(directory: &str, address_change: Option<(String, String)>) -> String {
    let address = address_change.map(|(old, new)| {
        format!("    pg-witness config replace DIRECTORY/pg-witness.json '{old}={new}'\n")
    });
    format!(
        "Within an hour, send the new password to the appliance. Use a host that reaches the Raft ports, and replace DIRECTORY\n\
         by the appliance's directory, which you have kept:\n{}    sh {directory}/{PASSWORD_SCRIPT} --appliance DIRECTORY\n\
         Delete that script afterwards.",
        address.unwrap_or_default()
    )
}
