//! The commands that install the software of a host. Pure.

use crate::cli::new_cluster::args::{NewCluster, NewHost};
use crate::cli::new_cluster::os::{PINNED_PATRONI, PackageManager};

const APT: &str = "apt-get install -y --no-install-recommends";

/// The witness can have another operating system than the servers.
pub(super) fn for_witness() -> Vec<String> {
    vec![
        "find_package".into(),
        "if command -v apt-get >/dev/null; then".into(),
        "    apt-get update".into(),
        format!("    {APT} \"$package\""),
        "else".into(),
        "    dnf install -y \"$package\"".into(),
        "fi".into(),
    ]
}

pub(super) fn for_server(cluster: &NewCluster, host: &NewHost) -> Vec<String> {
    // Installing it where it already runs would upgrade and restart it.
    let postgresql = (!cluster.has_database(host)).then_some(cluster.postgresql);
    let mut commands = match cluster.os.packages {
        PackageManager::Apt => with_apt(cluster, postgresql),
        PackageManager::Dnf => with_dnf(postgresql),
    };
    if cluster.os.has_safe_patroni {
        commands.push(
            "install -D -m 644 patroni-unit.conf /etc/systemd/system/patroni.service.d/pg-witness.conf".into(),
        );
    } else {
        commands.extend(pinned_patroni(cluster.os.packages));
    }
    commands.push("systemctl daemon-reload".into());
    commands
}

fn with_apt(cluster: &NewCluster, postgresql: Option<u8>) -> Vec<String> {
    let mut commands = vec![
        "mkdir -p /etc/postgresql-common/createcluster.d /etc/needrestart/conf.d".into(),
        "echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.d/patroni.conf"
            .into(),
        "echo '$nrconf{override_rc}{qr(^patroni)} = 0;' > /etc/needrestart/conf.d/patroni.conf"
            .into(),
        "apt-get update".into(),
    ];
    if postgresql.is_some_and(|it| it != cluster.os.postgresql) {
        commands.push(format!("{APT} postgresql-common ca-certificates gnupg"));
        commands.push("/usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y".into());
    }
    let patroni = if cluster.os.has_safe_patroni {
        "patroni"
    } else {
        // With these C extensions from apt, pip needs no compiler on any architecture.
        "python3-venv python3-psycopg2 python3-psutil python3-yaml"
    };
    let server = postgresql
        .map(|it| format!(" postgresql-{it}"))
        .unwrap_or_default();
    // On a second run, an upgrade would restart PostgreSQL.
    commands.push(format!("{APT} --no-upgrade{server} {patroni} python3-etcd"));
    commands.push(format!("{APT} \"$package\""));
    commands
}

fn with_dnf(postgresql: Option<u8>) -> Vec<String> {
    let mut commands = Vec::new();
    if let Some(version) = postgresql {
        commands.extend([
            "dnf install -y \"https://download.postgresql.org/pub/repos/yum/reporpms/\
             EL-9-$(uname -m)/pgdg-redhat-repo-latest.noarch.rpm\""
                .into(),
            "dnf module disable -y postgresql".into(),
            format!("dnf install -y postgresql{version}-server postgresql{version}-contrib"),
        ]);
    }
    commands.push("dnf install -y python3 \"$package\"".into());
    commands
}

fn pinned_patroni(packages: PackageManager) -> [String; 4] {
    let (venv, extras) = match packages {
        PackageManager::Apt => ("venv --system-site-packages", "etcd3"),
        PackageManager::Dnf => ("venv", "etcd3,psycopg3"),
    };
    [
        format!("[ -e /opt/patroni/bin/pip ] || python3 -m {venv} /opt/patroni"),
        format!(
            "[ -e /opt/patroni/bin/patroni ] || /opt/patroni/bin/pip install 'patroni[{extras}]=={PINNED_PATRONI}'"
        ),
        "ln -sb /opt/patroni/bin/patroni /opt/patroni/bin/patronictl /usr/local/bin/".into(),
        "install -b -C -m 644 patroni.service /etc/systemd/system/".into(),
    ]
}
