//! The installation of a new cluster, and the conversion of a server.

use crate::cli::new_cluster::generated::Generated;
use crate::cli::task::draft::{Draft, On, SERVERS};
use crate::cli::task::plan::{Host, Plan, Role};

const CONVERSION: &str = "
PostgreSQL restarts once, which interrupts all sessions for a few seconds. Afterwards the standby can take over, so your
applications must follow the primary. For those on this server, see pg-witness help local-applications.
";

pub(in crate::cli::task) fn draft(plan: Plan, generated: &Generated, is_conversion: bool) -> Draft {
    let roles = generated
        .hosts
        .iter()
        .zip([Role::Server, Role::Server, Role::Witness]);
    let mut hosts =
        Vec::from_iter(roles.map(|(it, role)| Host::new(&it.name, &it.address.to_string(), role)));
    hosts.retain(|it| it.role == Role::Server || generated.appliance_steps.is_none());
    let mut draft = Draft::new(plan, &generated.scope, hosts);
    let [first, second, witness] = generated.hosts.each_ref().map(|it| it.name.as_str());
    for name in [first, second, witness] {
        add_host(&mut draft, generated, name);
    }
    let for_clients = format!("{first}/cluster.crt");
    for (path, content) in &generated.files {
        if !path.contains('/') || *path == for_clients {
            draft
                .plan
                .kept
                .add(path.rsplit('/').next().unwrap_or_default(), content);
        }
    }
    if is_conversion {
        draft.change(
            On::Host(second),
            "prepare",
            "Install the software, and check what the database needs",
        );
    }
    install(&mut draft, generated, witness);
    if is_conversion {
        draft.change(
            On::Host(first),
            "install",
            "Let Patroni take over the running database",
        );
        draft.change(On::Host(first), "restart", "Restart PostgreSQL");
        draft.change(On::Host(second), "install", "Start the standby");
        draft.conclude("await-yes");
    } else {
        draft.change(SERVERS, "install", "Install");
        draft.conclude("check-disk");
    }
    draft.when_abandoned(
        On::Each(&[Role::Server, Role::Witness]),
        "report-installation",
        "Report what is installed",
    );
    draft.plan.summary = generated.summary.clone() + if is_conversion { CONVERSION } else { "" };
    draft.plan.conclusion = format!(
        "The cluster {} is installed, and a failover would work. The directory {} has haproxy.cfg and the certificates for\n\
         clients; see pg-witness help clients. Keep any key in it secret.\n\
         The cluster has neither backups nor notifications yet; see pg-witness help getting-started.\n",
        generated.scope, generated.directory
    );
    draft
}

/// Gives a new host its files and its check. The operator gets those of an appliance.
pub(super) fn add_host(draft: &mut Draft, generated: &Generated, name: &str) {
    draft.define("install", include_str!("install.sh"));
    draft.plan.directory.clone_from(&generated.directory);
    let own = generated.files.iter().filter_map(|(path, content)| {
        Some((path, path.strip_prefix(name)?.strip_prefix('/')?, content))
    });
    match draft.plan.hosts.iter_mut().find(|it| it.name == name) {
        Some(host) => {
            host.is_new = true;
            own.for_each(|(_, file, content)| host.files.add(&format!("host/{file}"), content));
        }
        None => own.for_each(|(path, _, content)| draft.plan.kept.add(path, content)),
    }
    draft.check(On::Host(name), "check-host", "Check the host");
}

/// Installs the witness, or lets the operator prepare its card.
pub(super) fn install(draft: &mut Draft, generated: &Generated, name: &str) {
    match &generated.appliance_steps {
        Some(steps) => draft.stop(
            "stop-for-card",
            "Stop while you prepare the appliance",
            steps.clone(),
        ),
        None => draft.change(On::Host(name), "install", "Install"),
    }
}
