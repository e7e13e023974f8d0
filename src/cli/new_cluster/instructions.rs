//! The commands that set up the hosts of a new cluster, as printed for the operator. Pure.

use super::address::HostAddress;
use super::args::{NewCluster, NewHost};
use super::files::{POSTGRESQL_PORT, RAFT_PORT, REST_API_PORT, STATUS_PORT};
use super::os::{PINNED_PATRONI, PackageManager};
use super::platform::Platform;
use super::witness_steps;
use crate::config::{Commands, DEFAULT_FILE, DEFAULT_PATRONI_FILE};

const DROP_INS: &str = "/etc/systemd/system/patroni.service.d";

const FAST_FAILOVER_PRICE: &str = "
Fast failover is on. The price: an interruption of the primary of about 3 s causes a failover,
commits that do not wait for the standby can be lost, and a partitioned former primary can serve
stale reads until Patroni demotes it. See pg-witness help fast-failover.
";

const STALL_FAILOVER_PRICE: &str = "
Stall failover is on. The price: a freeze of the primary's storage for more than 10 s, such as a slow
snapshot, causes a failover, and the write check keeps an idle cluster writing WAL. See pg-witness
help stall-failover.
";

const WATCHDOG: &str = "Optional, first on each server: a watchdog resets the primary's host if Patroni hangs for 15 s.
Without it, libpq sessions stay on a former primary whose Patroni hangs";

/// Returns the output of the command. Only shell commands are indented.
pub(super) fn text(cluster: &NewCluster) -> String {
    let NewCluster {
        name,
        os,
        postgresql,
        ..
    } = cluster;
    let mut text = format!(
        "Created the directory {name} for PostgreSQL {postgresql} on {}. Its files contain passwords.\n",
        os.title
    );
    if !os.is_tested || *postgresql != os.postgresql {
        text += "The pg-witness project has not run these commands for this combination.\n";
    }
    if cluster.fast_failover {
        text += FAST_FAILOVER_PRICE;
    }
    if cluster.stall_failover {
        text += STALL_FAILOVER_PRICE;
    }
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
        "\nCopy each {whose}subdirectory and the pg-witness package to its freshly installed host. Run these\n\
         commands as root in the directory that contains both. The order of the hosts does not matter.\n"
    );
    text += &block(WATCHDOG, &enable_watchdog());
    let on = |host: &NewHost| format!("On {} ({})", host.name, host.address);
    for server in &cluster.servers {
        text += &block(&on(server), &set_up_server(cluster, server));
    }
    let witness = &cluster.witness;
    text += &match &cluster.platform {
        Platform::Package => block(&on(witness), &set_up_witness(cluster, witness)),
        Platform::Appliance(network) => witness_steps::appliance(cluster, network.as_ref()),
        Platform::Container => block(
            &format!(
                "{}, with Docker, its subdirectory and the container image",
                on(witness)
            ),
            &witness_steps::container(cluster),
        ),
    };
    let status = Commands::status_of_the_package();
    text += &block(
        &format!("Then on {any_host}, until it reports Yes"),
        &[status],
    );
    if cluster.tls {
        let address = cluster.witness.address.with_port(STATUS_PORT);
        text += &format!(
            "\nThe status page is https://{address}/, with the token in /etc/pg-witness/token."
        );
    }
    text + &format!(
        "\nTo connect applications, directly or with {name}/haproxy.cfg, see pg-witness help clients.\n"
    )
}

pub(super) fn block(heading: &str, commands: &[String]) -> String {
    format!("\n{heading}:\n\n    {}\n", commands.join("\n    "))
}

fn create_certificates(cluster: &NewCluster) -> Vec<String> {
    let scope = &cluster.name;
    let request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc";
    // Python 3.13 rejects a CA without keyUsage.
    let mut commands = vec![format!(
        "{request} -days 3650 -subj '/O={scope}/CN=Cluster CA' -addext keyUsage=critical,keyCertSign \
         -keyout {scope}/ca.key -out {scope}/ca.crt"
    )];
    for NewHost { name, address } in cluster.hosts() {
        let kind = if address.is_name() { "DNS" } else { "IP" };
        commands.push(format!(
            "{request} -days 825 -subj /CN={name} -addext subjectAltName={kind}:{address} \
             -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth \
             -CA {scope}/ca.crt -CAkey {scope}/ca.key \
             -keyout {scope}/{name}/server.key -out {scope}/{name}/server.crt"
        ));
        commands.push(format!("cp {scope}/ca.crt {scope}/{name}/"));
    }
    commands
}

fn set_up_witness(cluster: &NewCluster, host: &NewHost) -> Vec<String> {
    let mut commands = vec![match cluster.os.packages {
        PackageManager::Apt => "apt update && apt install -y ./pg-witness_*.deb".into(),
        PackageManager::Dnf => "dnf install -y ./pg-witness-*.rpm".into(),
    }];
    commands.extend(configure_pg_witness(cluster, host));
    commands.extend(open_firewall(cluster, host, &[RAFT_PORT]));
    commands.push("systemctl enable --now pg-witness".into());
    commands
}

fn set_up_server(cluster: &NewCluster, host: &NewHost) -> Vec<String> {
    let named = cluster.partners(host).filter(|it| it.address.is_name());
    let mut commands: Vec<String> = named.map(check_reverse_lookup).collect();
    commands.extend(match cluster.os.packages {
        PackageManager::Apt => install_with_apt(cluster),
        PackageManager::Dnf => install_with_dnf(cluster.postgresql),
    });
    if cluster.os.has_safe_patroni {
        commands.push(format!(
            "install -b -D -m 644 {}/patroni-unit.conf {DROP_INS}/pg-witness.conf && systemctl daemon-reload",
            host.name
        ));
    } else {
        commands.extend(install_pinned_patroni(cluster, host));
    }
    commands.extend(configure_pg_witness(cluster, host));
    commands.extend(configure_patroni(cluster, host));
    commands.extend(open_firewall(
        cluster,
        host,
        &[RAFT_PORT, POSTGRESQL_PORT, REST_API_PORT],
    ));
    commands.push("systemctl enable --now pg-witness patroni".into());
    commands
}

/// Returns the commands that give Patroni a watchdog device, which its default mode `automatic`
/// then uses. Ubuntu excludes `softdog` from `modules-load.d`, so the unit loads it.
fn enable_watchdog() -> [String; 2] {
    [
        format!("mkdir -p {DROP_INS}"),
        format!(
            "printf '%s\\n' '[Service]' 'ExecStartPre=-+/sbin/modprobe softdog' \
             'ExecStartPre=-+/bin/chown postgres /dev/watchdog' > {DROP_INS}/watchdog.conf"
        ),
    ]
}

/// Returns a shell expression for the first IPv4 address of a host name.
fn lookup(name: &HostAddress) -> String {
    format!("$(getent ahostsv4 {name} | awk 'NR == 1 {{print $1}}')")
}

/// Returns a command that reports a host name which would not match in `pg_hba.conf`.
fn check_reverse_lookup(NewHost { address, .. }: &NewHost) -> String {
    format!(
        "getent hosts \"{}\" | awk '{{print $2}}' \
         | grep -qixF {address} || echo 'ERROR: no forward and reverse lookup of {address}; add it to /etc/hosts'",
        lookup(address)
    )
}

fn install_with_apt(cluster: &NewCluster) -> Vec<String> {
    let install = "apt install -y --no-install-recommends";
    let version = cluster.postgresql;
    let mut commands = vec!["apt update".into()];
    if version != cluster.os.postgresql {
        commands.push(format!("{install} postgresql-common ca-certificates gnupg"));
        commands.push("/usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y".into());
    }
    let patroni = if cluster.os.has_safe_patroni {
        "patroni"
    } else {
        // With these C extensions from apt, pip needs no compiler on any architecture.
        "python3-venv python3-psycopg2 python3-psutil python3-yaml"
    };
    commands.extend([
        format!("{install} postgresql-{version} {patroni} python3-etcd ./pg-witness_*.deb"),
        format!(
            "systemctl disable --now postgresql postgresql@{version}-main   # Patroni runs its own"
        ),
        // A package upgrade would otherwise start this cluster on Patroni's port.
        format!("echo manual > /etc/postgresql/{version}/main/start.conf"),
        "mkdir -p /etc/needrestart/conf.d".into(),
        "echo '$nrconf{override_rc}{qr(^patroni)} = 0;' > /etc/needrestart/conf.d/patroni.conf   \
         # library updates must not restart Patroni"
            .into(),
    ]);
    commands
}

fn install_with_dnf(version: u8) -> Vec<String> {
    vec![
        "dnf install -y https://download.postgresql.org/pub/repos/yum/reporpms/\
         EL-9-$(uname -m)/pgdg-redhat-repo-latest.noarch.rpm"
            .into(),
        "dnf module disable -y postgresql".into(),
        format!(
            "dnf install -y postgresql{version}-server postgresql{version}-contrib python3 ./pg-witness-*.rpm"
        ),
    ]
}

fn install_pinned_patroni(cluster: &NewCluster, host: &NewHost) -> [String; 4] {
    let (venv, extras) = match cluster.os.packages {
        PackageManager::Apt => ("venv --system-site-packages", "etcd3"),
        PackageManager::Dnf => ("venv", "etcd3,psycopg3"),
    };
    // With a stricter umask, the user postgres could not run Patroni.
    [
        format!("(umask 022; python3 -m {venv} /opt/patroni)"),
        format!("(umask 022; /opt/patroni/bin/pip install 'patroni[{extras}]=={PINNED_PATRONI}')"),
        "ln -sb /opt/patroni/bin/patroni /opt/patroni/bin/patronictl /usr/local/bin/".into(),
        format!(
            "install -b -m 644 {}/patroni.service /etc/systemd/system/",
            host.name
        ),
    ]
}

pub(super) fn certificates(NewHost { name, .. }: &NewHost) -> String {
    format!("{name}/ca.crt {name}/server.crt {name}/server.key")
}

fn configure_pg_witness(cluster: &NewCluster, host: &NewHost) -> Vec<String> {
    let (install, name) = ("install -b -o pg-witness -m 600", &host.name);
    let mut commands = vec![format!("{install} {name}/pg-witness.json {DEFAULT_FILE}")];
    if cluster.tls {
        commands.push(format!(
            "{install} {} {name}/token /etc/pg-witness/",
            certificates(host)
        ));
    }
    commands
}

fn configure_patroni(cluster: &NewCluster, host: &NewHost) -> Vec<String> {
    let (install, name) = ("install -b -o postgres -m 600", &host.name);
    let disk_mb = format!(
        "$(df -Pm {} | awk 'NR == 2 {{print $2}}')",
        cluster.os.postgres_home()
    );
    let mut commands = vec![
        format!("{install} -D {name}/patroni.yml {DEFAULT_PATRONI_FILE}"),
        format!(
            "sed -i \"s/\\(max_slot_wal_keep_size:\\).*/\\1 $(({disk_mb} / 4))MB/\" \
             {DEFAULT_PATRONI_FILE}   # a quarter of the disk"
        ),
    ];
    if cluster.tls {
        commands.push(format!("{install} {} /etc/patroni/", certificates(host)));
    }
    // Unlike an environment variable, patronictl's default file also works under sudo and cron.
    commands.push(format!(
        "for user in root postgres; do runuser -l $user -c 'mkdir -p .config/patroni && \
         ln -sb {DEFAULT_PATRONI_FILE} .config/patroni/patronictl.yaml'; done"
    ));
    commands
}

/// Returns the command that admits the two other hosts through firewalld, which only RHEL enables
/// by default.
pub(super) fn open_firewall(cluster: &NewCluster, host: &NewHost, ports: &[u16]) -> Option<String> {
    let ports = ports.iter().chain(cluster.tls.then_some(&STATUS_PORT));
    let ports: Vec<_> = ports.map(u16::to_string).collect();
    let source = |NewHost { address, .. }: &NewHost| {
        if address.is_name() {
            lookup(address)
        } else {
            address.to_string()
        }
    };
    let sources: Vec<_> = cluster.partners(host).map(source).collect();
    let family = if host.address.is_ipv6() { 6 } else { 4 };
    (cluster.os.packages == PackageManager::Dnf).then(|| {
        format!(
            "if systemctl -q is-active firewalld; then for from in {}; do for port in {}; do \
             firewall-cmd --permanent --add-rich-rule=\"rule family=ipv{family} source address=$from \
             port port=$port protocol=tcp accept\"; done; done; firewall-cmd --reload; fi",
            sources.join(" "),
            ports.join(" ")
        )
    })
}
