//! The commands that install the software of a host. Pure.

use crate::cli::new_cluster::args::{NewCluster, NewHost};
use crate::cli::new_cluster::os::{PINNED_PATRONI, PackageManager};
use crate::util::text::shell_word;

const APT: &str = "apt-get install -y --no-install-recommends";

const UNIT: &str = "/etc/systemd/system/patroni.service";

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

/// Each server gets all locales, because it must have those that the other one's databases and settings use.
pub(super) fn for_server(cluster: &NewCluster, host: &NewHost) -> Vec<String> {
    let mut commands = match cluster.os.packages {
        PackageManager::Apt => with_apt(cluster, host),
        PackageManager::Dnf => with_dnf(cluster, host),
    };
    if cluster.os.has_safe_patroni {
        commands.push(
            "create /etc/systemd/system/patroni.service.d/pg-witness.conf install -m 644 patroni-unit.conf".into(),
        );
    } else {
        commands.extend(pinned_patroni(cluster.os.packages));
    }
    let directories = cluster.database_directories();
    let directories = Vec::from_iter(directories.iter().map(|it| shell_word(it)));
    commands.push(format!("start_after_mounts {}", directories.join(" ")));
    commands.push("systemctl daemon-reload".into());
    commands
}

/// Returns `commands`, which install PostgreSQL, on the condition that `host` lacks it. On the server with
/// the database, they would upgrade and restart it.
fn unless_present(cluster: &NewCluster, host: &NewHost, commands: &[String]) -> Option<String> {
    match &cluster.existing {
        None => Some(commands.join("\n")),
        Some(_) if cluster.has_database(host) => None,
        Some(server) => Some(format!(
            "if [ ! -x {}/postgres ]; then\n    {}\nfi",
            shell_word(&server.bin_dir),
            commands.join("\n    ")
        )),
    }
}

fn with_apt(cluster: &NewCluster, host: &NewHost) -> Vec<String> {
    let mut commands = vec![
        "write /etc/postgresql-common/createcluster.d/patroni.conf 'create_main_cluster = false'"
            .into(),
        "write /etc/needrestart/conf.d/patroni.conf '$nrconf{override_rc}{qr(^patroni)} = 0;'"
            .into(),
        "apt-get update".into(),
    ];
    let mut server = Vec::new();
    if cluster.postgresql != cluster.os.postgresql {
        server.push(format!("{APT} postgresql-common ca-certificates gnupg"));
        server.push("/usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y".into());
    }
    // On a second run, an upgrade would restart PostgreSQL.
    server.push(format!(
        "{APT} --no-upgrade postgresql-{}",
        cluster.postgresql
    ));
    commands.extend(unless_present(cluster, host, &server));
    let patroni = if cluster.os.has_safe_patroni {
        "patroni"
    } else {
        // With these C extensions from apt, pip needs no compiler on any architecture.
        "python3-venv python3-psycopg2 python3-psutil python3-yaml"
    };
    commands.push(format!(
        "{APT} --no-upgrade {patroni} python3-etcd locales-all"
    ));
    commands.push(format!("{APT} \"$package\""));
    commands
}

fn with_dnf(cluster: &NewCluster, host: &NewHost) -> Vec<String> {
    let version = cluster.postgresql;
    let is_red_hats = cluster
        .existing
        .as_ref()
        .is_some_and(|it| it.bin_dir == "/usr/bin");
    let server = if is_red_hats {
        vec![
            format!("dnf module enable -y postgresql:{version}"),
            "dnf install -y postgresql-server postgresql-contrib".into(),
        ]
    } else {
        vec![
            "dnf install -y \"https://download.postgresql.org/pub/repos/yum/reporpms/\
             EL-9-$(uname -m)/pgdg-redhat-repo-latest.noarch.rpm\""
                .into(),
            "dnf module disable -y postgresql".into(),
            format!("dnf install -y postgresql{version}-server postgresql{version}-contrib"),
        ]
    };
    let mut commands = Vec::from_iter(unless_present(cluster, host, &server));
    commands.push("dnf install -y python3 tar diffutils glibc-all-langpacks \"$package\"".into());
    commands
}

fn pinned_patroni(packages: PackageManager) -> [String; 4] {
    let (venv, extras, links) = match packages {
        PackageManager::Apt => ("venv --system-site-packages", "etcd3", "/usr/local/bin"),
        // There, the PATH of sudo lacks /usr/local/bin.
        PackageManager::Dnf => ("venv", "etcd3,psycopg3", "/usr/local/bin /usr/bin"),
    };
    [
        format!("[ -e /opt/patroni/bin/pip ] || python3 -m {venv} /opt/patroni"),
        format!(
            "[ -e /opt/patroni/bin/patroni ] || /opt/patroni/bin/pip install 'patroni[{extras}]=={PINNED_PATRONI}'"
        ),
        format!(
            "for bin in {links}; do ln -sb /opt/patroni/bin/patroni /opt/patroni/bin/patronictl $bin/; done"
        ),
        format!(
            "[ ! -e {UNIT} ] || cmp -s patroni.service {UNIT} || cp {UNIT} {UNIT}~\n\
             create {UNIT} install -m 644 patroni.service"
        ),
    ]
}
