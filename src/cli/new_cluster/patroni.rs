//! Patroni's configuration for a server of a new cluster. Pure.

use super::admission;
use super::args::NewCluster;
use super::existing::{self, ExistingServer, yaml_text};
use super::host::NewHost;
use super::ports::REST_API_PORT;
use super::secrets::{ClusterSecrets, PROBE_ROLE, REWIND_ROLE, RolePassword, WRITE_CHECK_ROLE};
use super::text::only_if;
use super::tls::{CLUSTER, Identity};
use super::verification::Verification;
use crate::config::Etcd3Section;
use crate::host::paths::PATRONI_DIRECTORY;
use crate::host::settings::sizing::{
    RESERVED_CONNECTIONS, UNSIZED_CONNECTIONS, UNSIZED_SLOT_LIMIT, UNSIZED_WAL_KEEP,
};
use crate::patroni::settings::{IDENT_MAP, catch_up, pre_promote};

/// The user name for Patroni's REST API.
const USER: &str = "patroni";

const SIZED: &str = "
        # The install script sizes this value for its host, unless you change it.";

const LOGIN_TIMEOUT: &str = "
        # After a hang, the old primary's shutdown waits this long for abandoned logins.
        authentication_timeout: 20s";

/// The first version of PostgreSQL that has `reserved_connections`.
const RESERVED_SLOTS_VERSION: u8 = 16;

/// Patroni's defaults of 10 would let consumers lock the standby out. A table sync takes a further slot and sender.
const REPLICATION_LIMITS: &str = "
        # Room for ten consumers, besides the standby and a new copy of the database.
        max_replication_slots: 20
        max_wal_senders: 20";

/// The first version of PostgreSQL whose default of locks is not the one that Patroni passes.
const DOUBLED_LOCKS_VERSION: u8 = 19;

const DOUBLED_LOCKS: &str = "
        # PostgreSQL's default, which Patroni would override with that of older versions.
        max_locks_per_transaction: 128";

/// The first version of PostgreSQL that accepts a regular expression in `pg_hba.conf`.
const HBA_PATTERN_VERSION: u8 = 16;

const IGNORED_SLOTS: &str = "
    # Patroni drops an unknown slot unless it is ignored, and copies only those in slots.
    ignore_slots: [type: logical]";

pub(super) const NO_BOOTSTRAP: &str =
    "# Without a section bootstrap, this server can only copy the database, never create one.\n";

pub(super) fn text(cluster: &NewCluster, server: &NewHost, secrets: &ClusterSecrets) -> String {
    let (existing, port) = (cluster.existing.as_deref(), cluster.postgresql_port());
    let is_first = cluster.has_database(server);
    format!(
        include_str!("patroni.yml.in"),
        scope = cluster.name,
        name = server.name,
        etcd3 = Etcd3Section::new(&secrets.etcd3).yaml(),
        rest_api_listen = server.address.listen(REST_API_PORT),
        rest_api = server.address.with_port(REST_API_PORT),
        user = USER,
        rest_api_password = *secrets.rest_api,
        cluster_certificate = path(CLUSTER.certificate),
        cluster_key = path(CLUSTER.key),
        bootstrap = match existing {
            Some(_) if !is_first => NO_BOOTSTRAP.into(),
            _ => bootstrap(cluster, secrets),
        },
        database_listen = match existing {
            Some(it) => format!("{}:{port}", it.listen_addresses(&server.address, is_first)),
            None => server.address.listen_with_loopback(port),
        },
        database = server.address.with_port(port),
        directories = directories(cluster),
        wal_dir = existing
            .and_then(|it| it.wal_dir.as_ref())
            .map(|it| format!(", waldir: {}", yaml_text(it)))
            .unwrap_or_default(),
        home = cluster.os.postgres_home(),
        sockets = existing.map_or("/run/postgresql".into(), ExistingServer::sockets_yaml),
        statistics = existing
            .map(ExistingServer::statistics_yaml)
            .unwrap_or_default(),
        database_tls = cluster
            .database_identity()
            .map(database_tls)
            .unwrap_or_default(),
        logins = logins(cluster, secrets),
    )
}

fn database_tls(identity: Identity) -> String {
    let (certificate, key) = (path(identity.certificate), path(identity.key));
    format!("\n    ssl: \"on\"\n    ssl_cert_file: {certificate}\n    ssl_key_file: {key}")
}

fn path(file: &str) -> String {
    format!("{PATRONI_DIRECTORY}/{file}")
}

fn directories(cluster: &NewCluster) -> String {
    let Some(server) = &cluster.existing else {
        let bin_dir = cluster.os.bin_dir(cluster.postgresql);
        return format!("  data_dir: {}\n  bin_dir: {bin_dir}", cluster.data_dir());
    };
    let [data, config, bin] =
        [&server.data_dir, &server.config_dir, &server.bin_dir].map(|it| yaml_text(it));
    format!("  data_dir: {data}\n  config_dir: {config}\n  bin_dir: {bin}")
}

fn logins(cluster: &NewCluster, secrets: &ClusterSecrets) -> String {
    let Verification {
        sslmode,
        sslrootcert,
    } = cluster.verification(PATRONI_DIRECTORY);
    // Without the setting, require would verify with ~/.postgresql/root.crt, which can have another purpose.
    let trusted = sslrootcert.unwrap_or("/nonexistent".into());
    let tls = format!("\n      sslmode: {sslmode}\n      sslrootcert: {trusted}");
    let login = |purpose: &str, role: &str, password: &RolePassword| {
        let password = &*password.plain;
        format!("\n    {purpose}:\n      username: {role}\n      password: \"{password}\"{tls}")
    };
    // Patroni logs in as the superuser only on the Unix socket, where the account `postgres` needs no password.
    String::from("\n    superuser:\n      username: postgres")
        + &login(
            "replication",
            replication_role(cluster),
            &secrets.replication,
        )
        + &login("rewind", REWIND_ROLE, &secrets.rewind)
}

fn replication_role(cluster: &NewCluster) -> &'static str {
    match cluster.existing {
        None => "replicator",
        Some(_) => existing::REPLICATION_ROLE,
    }
}

fn bootstrap(cluster: &NewCluster, secrets: &ClusterSecrets) -> String {
    let existing = cluster.existing.as_deref();
    let reserves_slots = cluster.postgresql >= RESERVED_SLOTS_VERSION;
    let verifier = &secrets.write_check.verifier;
    let initdb = format!(include_str!("initdb.yml.in"), check_verifier = verifier);
    let reserved_slots = format!(
        "
        # This includes the reserved connections.{SIZED}
        max_connections: {UNSIZED_CONNECTIONS}
        # Only pg_rewind and the checks can use these. See pg-witness help exhausted-connections.
        reserved_connections: {RESERVED_CONNECTIONS}"
    );
    let slot_limit_mb = existing.and_then(ExistingServer::slot_limit_mb);
    let list =
        |lines: Vec<String>| String::from_iter(lines.iter().map(|it| format!("\n        {it}")));
    format!(
        include_str!("bootstrap.yml.in"),
        initdb = only_if(existing.is_none(), &initdb),
        failover_options = failover_options(cluster),
        ignored_slots = only_if(existing.is_some(), IGNORED_SLOTS),
        slots = existing.map(ExistingServer::slots_yaml).unwrap_or_default(),
        catch_up_section = catch_up::SECTION,
        revision = catch_up::REVISION,
        pre_promote = pre_promote::generated(),
        wal_keep_size = existing.map_or(UNSIZED_WAL_KEEP.into(), |it| format!(
            "{}MB",
            it.wal_keep_mb()
        )),
        slot_limit = slot_limit_mb.map_or(UNSIZED_SLOT_LIMIT.into(), |it| format!("{it}MB")),
        sized_keep = only_if(existing.is_none(), SIZED),
        sized_limit = only_if(slot_limit_mb.is_none(), SIZED),
        login_timeout = only_if(cluster.stall_failover, LOGIN_TIMEOUT),
        carried_over = match existing {
            Some(server) => server.parameters_yaml(),
            None => [
                REPLICATION_LIMITS,
                only_if(reserves_slots, &reserved_slots),
                only_if(cluster.postgresql >= DOUBLED_LOCKS_VERSION, DOUBLED_LOCKS),
            ]
            .concat(),
        },
        pg_ident = list(pg_ident(cluster)),
        pg_hba = list(pg_hba(cluster)),
    )
}

/// Returns the lines of the list `pg_ident`, which include the maps of an existing server.
fn pg_ident(cluster: &NewCluster) -> Vec<String> {
    let mut lines = vec![format!(
        "- {IDENT_MAP} postgres {}",
        replication_role(cluster)
    )];
    let kept = cluster.existing.iter().flat_map(|it| &it.pg_ident);
    lines.extend(kept.map(|it| format!("- {}", yaml_text(it))));
    lines
}

/// Returns the lines of the list `pg_hba`. A record with a host name makes every login that reaches
/// it wait for a reverse lookup, so the witness comes last, and the clients first if a pattern can exclude the
/// cluster's roles.
fn pg_hba(cluster: &NewCluster) -> Vec<String> {
    let record = |database: &str, role: &str, from: &str| {
        format!("- hostssl {database} {role} {from} scram-sha-256")
    };
    let addresses = cluster.servers.each_ref().map(|it| &it.address);
    // A server whose own name resolves to the loopback connects to itself from 127.0.0.1.
    let has_names = addresses.iter().any(|it| it.is_name());
    let mut servers = Vec::from_iter(has_names.then(|| "samehost".to_owned()));
    servers.extend(addresses.map(|it| it.hba_field()));
    let from_servers = |database: &str, role: &str| {
        Vec::from_iter(servers.iter().map(|from| record(database, role, from)))
    };
    let replication = replication_role(cluster);
    let clients = |users: &str| {
        let networks = cluster.clients.iter();
        Vec::from_iter(
            networks.map(|it| record("all", users, &format!("{}/{}", it.address(), it.bits()))),
        )
    };
    let rejection = [
        "# The cluster's roles can log in only from the servers. Admit clients below this record."
            .into(),
        format!("- {}", admission::rejection(replication)),
    ];
    let local_replication = format!("- local replication {replication} peer map={IDENT_MAP}");
    let mut lines = Vec::new();
    match &cluster.existing {
        None => {
            lines.push("- local all all peer".into());
            lines.push(local_replication);
            lines.push("- local replication all peer".into());
            let applications = |users: &str| {
                let loopback = |from| format!("- host all {users} {from} scram-sha-256");
                [
                    ["127.0.0.1/32", "::1/128"].map(loopback).into(),
                    clients(users),
                ]
                .concat()
            };
            let (before, after) = if has_names && cluster.postgresql >= HBA_PATTERN_VERSION {
                (
                    applications(&admission::other_roles(replication)),
                    Vec::new(),
                )
            } else {
                (Vec::new(), applications("all"))
            };
            lines.extend(before);
            lines.push("# The two servers.".into());
            lines.extend(from_servers("all", "all"));
            lines.extend(from_servers("replication", replication));
            lines.extend(rejection);
            lines.extend(after);
        }
        Some(server) => {
            lines.push("# These match only the new roles.".into());
            lines.push(local_replication);
            lines.extend(from_servers("replication", replication));
            lines.extend(from_servers(
                "postgres",
                &format!("{REWIND_ROLE},{WRITE_CHECK_ROLE}"),
            ));
            lines.extend(rejection);
            lines.push("# The server's own records.".into());
            lines.extend(
                server
                    .pg_hba
                    .iter()
                    .map(|it| format!("- {}", yaml_text(it))),
            );
            lines.extend(clients("all"));
        }
    }
    lines.push("# The probe with this role never logs in, and the role cannot exist.".into());
    lines.push("# PostgreSQL logs a probe that matches no record as FATAL.".into());
    lines.push(record(
        "postgres",
        PROBE_ROLE,
        &cluster.witness.address.hba_field(),
    ));
    lines
}

/// Returns the lines of the dynamic configuration for fast failover and stall failover.
fn failover_options(cluster: &NewCluster) -> String {
    let section = "
    pg_witness:";
    let stall_failover = "
      # See pg-witness help stall-failover.
      stall_timeout: 10";
    let fast_failover = "
      # See pg-witness help fast-failover.
      fast_failover: true
    # After a crash of PostgreSQL, fail over instead of waiting for crash recovery.
    primary_start_timeout: 0";
    [
        only_if(cluster.stall_failover || cluster.fast_failover, section),
        only_if(cluster.stall_failover, stall_failover),
        only_if(cluster.fast_failover, fast_failover),
    ]
    .concat()
}
