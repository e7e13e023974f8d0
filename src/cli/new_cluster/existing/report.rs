//! Tells the operator what the scripts will change on an existing server, and what they cannot carry
//! over. Pure.

use std::collections::BTreeSet;

use super::{ExistingServer, REPLICATION_ROLE, REWIND_ROLE};
use crate::cli::new_cluster::args::NewCluster;
use crate::cli::new_cluster::ports::REST_API_PORT;
use crate::cli::new_cluster::secrets::WRITE_CHECK_ROLE;
use crate::cli::new_cluster::tls::OwnCertificate;
use crate::host::paths::PATRONI_DIRECTORY;
use crate::util::text::escaped;

pub(in crate::cli::new_cluster) fn text(cluster: &NewCluster, server: &ExistingServer) -> String {
    let [first, second] = cluster.servers.each_ref().map(|it| &it.name);
    let list = |lines: Vec<String>| {
        String::from_iter(lines.iter().map(|it| format!("* {}\n", escaped(it))))
    };
    format!(
        "\nThe database in {} is unchanged. The script for {first} changes it as follows:\n{}\
         \nThese are not carried over to {second}:\n{}\
         \nThe operation of {first} changes too:\n{}",
        escaped(&server.data_dir),
        list(changes(cluster, server)),
        list(omissions(server)),
        list(operation(cluster, server)),
    )
}

fn changes(cluster: &NewCluster, server: &ExistingServer) -> Vec<String> {
    let [first, _] = &cluster.servers;
    let mut lines = vec![
        match &server.unit {
            Some(unit) => format!(
                "Patroni replaces {unit}. After the restart, PostgreSQL's standard error goes to Patroni's journal. If you gave that unit variables, limits or a RuntimeDirectory, give them to patroni.service on both servers."
            ),
            None => "Patroni starts and stops PostgreSQL. Disable whatever starts it now.".into(),
        },
        commits(cluster, server),
        "PostgreSQL loads the commit guard, so a query timeout no longer ends a commit. Your own libraries stay.".into(),
        format!("The roles {REPLICATION_ROLE}, {REWIND_ROLE} and {WRITE_CHECK_ROLE} are created."),
        format!(
            "postgresql.conf becomes postgresql.base.conf. The {} records of pg_hba.conf, and the maps of pg_ident.conf, move into Patroni's configuration.",
            server.pg_hba.len()
        ),
    ];
    let mut settings = server.parameters();
    settings.extend([
        (
            "listen_addresses",
            server.listen_addresses(&first.address, true),
        ),
        ("cluster_name", cluster.name.clone()),
        ("wal_log_hints", "on".into()),
        ("hot_standby", "on".into()),
    ]);
    for (name, new) in settings
        .into_iter()
        .filter(|(name, new)| server.setting(name) != new)
    {
        lines.push(format!(
            "At the restart, {name} changes from '{}' to '{new}'.",
            server.setting(name)
        ));
    }
    lines.push("wal_sender_timeout becomes 4s, except for logical replication. Keepalives end a dead session after 20 s.".into());
    if server.wal_keep_mb() != server.number("wal_keep_size") {
        let mb = server.wal_keep_mb();
        lines.push(format!(
            "wal_keep_size becomes {mb}MB, which each server keeps on its disk for pg_rewind."
        ));
    }
    if server.slot_limit_mb().is_none() {
        lines.push("A slot that retains more WAL than a quarter of the disk, or than most of its free space, is invalidated.".into());
    }
    lines.push(certificate(cluster, server));
    lines.extend(server.hba_secrets.iter().map(|it| {
        format!("A secret of pg_hba.conf moves into {PATRONI_DIRECTORY}/{} on both servers, because anybody can read the records from Patroni.", it.name)
    }));
    lines.extend(server.slots.iter().map(|[name, _, plugin]| {
        if plugin.is_empty() {
            format!("The slot {name} is kept. If nobody uses it, it retains WAL and can keep VACUUM from removing rows. To remove it after the conversion, run: patronictl edit-config --force -s slots.{name}=null")
        } else {
            format!("The slot {name} is kept, but a failover can skip its changes: see pg-witness help patronis-slots.")
        }
    }));
    lines
}

fn commits(cluster: &NewCluster, server: &ExistingServer) -> String {
    let [_, second] = cluster.servers.each_ref().map(|it| &it.name);
    if server.commits_wait() {
        return format!("Commits wait for {second}, once it has copied the database.");
    }
    let consequence = if cluster.fast_failover || cluster.stall_failover {
        "With the failover options that you gave, even a short interruption can do so."
    } else {
        "Fast failover and stall failover therefore stay off, because with them even a short interruption could do so."
    };
    format!(
        "WARNING: synchronous_commit stays {}, so commits do not wait for {second}, and a failover can lose them. {consequence}",
        server.setting("synchronous_commit")
    )
}

fn certificate(cluster: &NewCluster, server: &ExistingServer) -> String {
    let [first, second] = &cluster.servers;
    let generated = if cluster.tls {
        format!("{}/server.crt", first.name)
    } else {
        "the cluster's certificate".into()
    };
    let file = &server.certificate_file;
    match &cluster.own_certificate {
        None if server.setting("ssl") == "on" => format!(
            "PostgreSQL presents {generated} instead of Debian's snakeoil certificate, which differs on each server. If a client verifies that one, keep it: copy it and its key to other names, set ssl_cert_file and ssl_key_file to those, reload PostgreSQL, and repeat this command."
        ),
        None => format!(
            "ssl is turned on, with {generated}. Your records still admit clients without TLS."
        ),
        Some(OwnCertificate::Verified(_)) => format!(
            "Your certificate {file} stays, and the servers verify each other with its CA. That file on {} must name {}. Renew both in time, with the same CA.",
            second.name, second.address
        ),
        Some(OwnCertificate::Unverified(why)) => format!(
            "WARNING: your certificate {file} stays, but the servers cannot verify it, because {why}. They use sslmode require, so whoever can take a server's address can obtain the passwords of replication and pg_rewind, and read the database. See pg-witness help the-certificate-of-a-converted-server."
        ),
    }
}

fn omissions(server: &ExistingServer) -> Vec<String> {
    let mut lines = vec![
        "Extensions, libraries, custom locales, and the files, directories and programs that settings name. Its script reports those that it lacks.".into(),
        "Scheduled jobs, backup tools, mounts, system accounts, and the rows of unlogged tables.".into(),
        format!("Firewall rules. Admit your applications and proxies to ports {} and {REST_API_PORT} of both servers; with ufw or firewalld, --clients does that.", server.port),
        "Changes to the configuration files from now on, and slots that are created later.".into(),
    ];
    if server.setting("archive_mode") != "off" {
        lines.push("The archiver's own configuration and credentials. Both servers must reach the same archive: see pg-witness help backups.".into());
    }
    lines.extend(server.receivers.iter().map(|name| {
        format!("The replication client {name}, which must follow the primary itself.")
    }));
    lines
}

fn operation(cluster: &NewCluster, server: &ExistingServer) -> Vec<String> {
    let [first, _] = &cluster.servers;
    let target = format!("{} {}", cluster.name, first.name);
    let listed = |names: &BTreeSet<String>| {
        (!names.is_empty()).then(|| Vec::from_iter(names.iter().map(String::as_str)).join(", "))
    };
    let lines = [
        Some("After any restart of Patroni, this server can be the read-only standby. Applications must then follow the primary.".into()),
        listed(&server.local_sessions).map(|it| {
            format!("WARNING: these sessions are local, and do not follow the primary: {it}. Even with a proxy, an application on this host fails with the host.")
        }),
        server.unit.as_ref().map(|_| {
            format!("systemctl reload, restart and stop postgresql will do nothing. Use patronictl reload {target}, patronictl restart {target} and systemctl stop patroni.")
        }),
        server.is_data_linked.then(|| {
            "WARNING: the data directory is a symbolic link, which patronictl reinit would replace by a directory on the link's own disk. To prevent that, set data_directory to its target, restart PostgreSQL, and repeat this command.".into()
        }),
        listed(&server.altered).map(|it| {
            format!("These settings of ALTER SYSTEM override patronictl edit-config, until you reset them on both servers: {it}.")
        }),
    ];
    lines.into_iter().flatten().collect()
}
