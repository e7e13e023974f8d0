//! The commands that set up the hosts of a new cluster, as printed for the operator. Pure.

use super::args::NewCluster;
use super::host::NewHost;
use super::platform::Platform;
use super::ports::{REST_API_PORT, STATUS_PORT};
use super::text::{block, only_if};
use super::{appliance_steps, existing, script};
use crate::config::Commands;

const DROP_INS: &str = "/etc/systemd/system/patroni.service.d";

const REQUEST: &str = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc";

const FAST_FAILOVER_PRICE: &str = "
Fast failover is on. The price: an interruption of the primary of about 3 s causes a failover,
commits that do not wait for the standby can be lost, and a partitioned former primary can serve
stale reads until Patroni demotes it. To decline, add --no-fast-failover. See pg-witness help
fast-failover.
";

const STALL_FAILOVER_PRICE: &str = "
Stall failover is on. The price: a freeze of the primary's storage for more than 10 s, such as a slow
snapshot, causes a failover, and the write check keeps an idle cluster writing WAL. To decline, add
--no-stall-failover. See pg-witness help stall-failover.
";

const FAST_FAILOVER_GAIN: &str = "
Fast failover is off. With it, a power cut of the primary stops writes for about 4 s
instead of 23 s. See pg-witness help fast-failover.
";

const STALL_FAILOVER_GAIN: &str = "
Stall failover is off. With it, a hung disk of the primary stops writes for about 13 s
instead of until its repair. See pg-witness help stall-failover.
";

pub(super) const UPDATES: &str = "
A server's script excludes PostgreSQL from automatic updates, which would break the running server.
A weekly timer can update and reboot one host at a time; see pg-witness help minor-upgrades.
To enable it, run on each host with the package: systemctl enable --now pg-witness-maintain.timer
";

const NO_CLIENTS: &str = "
No application is admitted, because --clients is absent. To admit one later, see pg-witness help admitting-a-client.
";

const RESTART: &str = "At a time of your choice, restart PostgreSQL once, which interrupts all sessions. Until then, a
standby may be unable to connect, and this server cannot be rewound after a failover";

const APPLICATIONS: &str = "
Now let every application follow the primary, because the standby can take over after the next step.
For those on this host, see pg-witness help local-applications, and for others pg-witness help clients.
";

const WATCHDOG: &str = "Optional, first on each server: a watchdog resets the primary's host if Patroni hangs for 15 s.
Without it, libpq and JDBC can stay on a former primary whose Patroni hangs";

/// Returns the output of the command. Only shell commands are indented.
pub(super) fn text(cluster: &NewCluster) -> String {
    let NewCluster {
        name,
        os,
        postgresql,
        ..
    } = cluster;
    format!(
        "{}If these roles are wrong, delete the directory {name}, and repeat the command with the witness last.\n\n\
         Created the directory {name} for PostgreSQL {postgresql} on {os}. Its files contain passwords and a private key.\n\
         {}{}{}",
        roles(cluster),
        effects(cluster),
        steps(cluster),
        caveats(cluster)
    )
}

/// Returns what the operator must know before any step, such as the changes to a database.
pub(super) fn effects(cluster: &NewCluster) -> String {
    let report = cluster
        .existing
        .iter()
        .map(|it| existing::report::text(cluster, it));
    untested(cluster) + &String::from_iter(report)
}

pub(super) fn roles(cluster: &NewCluster) -> String {
    let roles = cluster.hosts().map(|host| {
        let role = match cluster.existing {
            _ if !cluster.is_server(host) => "the witness, which stores no table data",
            Some(_) if cluster.has_database(host) => "the primary, and keeps its database",
            Some(_) => "the standby",
            None => "a PostgreSQL server",
        };
        format!("{} ({}) becomes {role}.\n", host.name, host.address)
    });
    roles.concat()
}

/// Returns a notice unless the tests install this version of PostgreSQL on this system.
pub(super) fn untested(cluster: &NewCluster) -> String {
    let (os, postgresql) = (cluster.os, cluster.postgresql);
    let notice = format!(
        "The pg-witness project has not run these scripts for PostgreSQL {postgresql} on {os}.\n"
    );
    only_if(!os.is_tested_with(postgresql), &notice).into()
}

pub(super) fn caveats(cluster: &NewCluster) -> String {
    [
        if cluster.fast_failover {
            FAST_FAILOVER_PRICE
        } else {
            FAST_FAILOVER_GAIN
        },
        if cluster.stall_failover {
            STALL_FAILOVER_PRICE
        } else {
            STALL_FAILOVER_GAIN
        },
        UPDATES,
        only_if(
            cluster.clients.is_empty() && cluster.existing.is_none(),
            NO_CLIENTS,
        ),
    ]
    .concat()
}

fn steps(cluster: &NewCluster) -> String {
    let (name, mut text) = (&cluster.name, connections(cluster));
    if cluster.tls {
        let heading = "Each host's subdirectory needs ca.crt, server.crt and server.key. Put your own there,\n\
                       or create them here with OpenSSL 3";
        text += &block(heading, &create_certificates(cluster));
    }
    let is_package = cluster.platform == Platform::Package;
    let (whose, any_host) = if is_package {
        ("", "any host")
    } else {
        ("server's ", "a server")
    };
    text += &format!(
        "\nCopy each {whose}subdirectory to its host, with the pg-witness package beside it, and run its script\n\
         as root. A script checks the host first, and can be run again.\n"
    );
    text += &block(WATCHDOG, &enable_watchdog());
    text += &match cluster.existing {
        Some(_) => conversion(cluster),
        None => cluster.hosts().map(|it| installation(cluster, it)).concat(),
    };
    let status = Commands::status_of_the_package();
    text += &block(
        &format!("Then on {any_host}, until it reports Yes"),
        &[status],
    );
    if cluster.tls && !matches!(cluster.platform, Platform::Appliance(_)) {
        let address = cluster.witness.address.with_port(STATUS_PORT);
        text += &format!(
            "\nThe status page is https://{address}/, with the token in /etc/pg-witness/token."
        );
    }
    text + &format!(
        "\nTo connect applications, directly or with {name}/haproxy.cfg, see pg-witness help clients.\n"
    )
}

/// Returns the steps that install an empty host.
pub(super) fn installation(cluster: &NewCluster, host: &NewHost) -> String {
    let with = match &cluster.platform {
        _ if cluster.is_server(host) => "",
        Platform::Package => "",
        Platform::Container => ", with Docker or Podman and the container image",
        Platform::Appliance(network) => return appliance_steps::text(cluster, network.as_ref()),
    };
    let heading = format!("On {} ({}){with}", host.name, host.address);
    block(&heading, &[format!("sh {}/{}", host.name, script::NAME)])
}

/// Returns the steps for an existing server.
fn conversion(cluster: &NewCluster) -> String {
    let (scope, [first, second]) = (&cluster.name, &cluster.servers);
    let on_second = format!("sh {}/{}", second.name, script::NAME);
    [
        &block(
            &format!(
                "On {} ({}), check and prepare the host",
                second.name, second.address
            ),
            &[format!("{on_second} {}", script::PREPARE)],
        ),
        &installation(cluster, &cluster.witness),
        &block(
            &format!("Here on {}. The database keeps running", first.name),
            &[format!("sh {scope}/{}/{}", first.name, script::NAME)],
        ),
        &block(
            RESTART,
            &[format!("patronictl restart {scope} {} --force", first.name)],
        ),
        APPLICATIONS,
        &block(
            &format!("On {}, start the standby", second.name),
            &[on_second],
        ),
    ]
    .concat()
}

/// Says which host must be able to connect to which. The member with the greater address dials.
fn connections(cluster: &NewCluster) -> String {
    let witness = &cluster.witness;
    let raft = cluster.servers.each_ref().map(|server| {
        let mut pair = [server, witness];
        pair.sort_by_key(|it| it.raft_address());
        let [to, from] = pair;
        format!(
            "{} must reach port {} of {}",
            from.name, to.raft_port, to.name
        )
    });
    format!(
        "\nThe servers must reach each other. For Raft, {}.\n\
         The witness also probes ports {} and {REST_API_PORT} of both. For NAT, see pg-witness help distant-witness.\n",
        raft.join(", and "),
        cluster.postgresql_port()
    )
}

pub(super) fn create_certificates(cluster: &NewCluster) -> Vec<String> {
    let scope = &cluster.name;
    // Strict clients, such as those of Python 3.13, reject a CA without keyUsage.
    let mut commands = vec![format!(
        "{REQUEST} -days 3650 -subj '/O={scope}/CN=Cluster CA' -addext keyUsage=critical,keyCertSign \
         -keyout {scope}/ca.key -out {scope}/ca.crt"
    )];
    for host in cluster.hosts() {
        commands.push(create_certificate(
            cluster,
            host,
            &format!("{scope}/ca.crt"),
        ));
        commands.push(format!("cp {scope}/ca.crt {scope}/{}/", host.name));
    }
    commands
}

/// Returns the command that signs the certificate of `host` with the key of the first installation.
pub(super) fn create_certificate(cluster: &NewCluster, host: &NewHost, ca_file: &str) -> String {
    let (scope, directory, NewHost { name, address, .. }) =
        (&cluster.name, cluster.directory(), host);
    let kind = if address.is_name() { "DNS" } else { "IP" };
    // A client of a local HAProxy verifies this address, which tells a server from the witness.
    let proxied = only_if(cluster.is_server(host), ",IP:127.0.0.1");
    format!(
        "{REQUEST} -days 825 -subj /CN={name} -addext subjectAltName={kind}:{address}{proxied} \
         -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth \
         -CA {ca_file} -CAkey {scope}/ca.key \
         -keyout {directory}/{name}/server.key -out {directory}/{name}/server.crt"
    )
}

/// Returns the commands that give Patroni a watchdog device, which its default mode `automatic`
/// then uses. Ubuntu excludes `softdog` from `modules-load.d`, so the unit loads it.
pub(super) fn enable_watchdog() -> [String; 2] {
    [
        format!("mkdir -p {DROP_INS}"),
        format!(
            "printf '%s\\n' '[Service]' 'ExecStartPre=-+/sbin/modprobe softdog' \
             'ExecStartPre=-+/bin/chown postgres /dev/watchdog' > {DROP_INS}/watchdog.conf"
        ),
    ]
}
