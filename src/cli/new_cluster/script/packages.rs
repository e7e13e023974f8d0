//! The commands that install the software of a host. Pure.

use super::END_OF_CHECKS;
use crate::cli::new_cluster::args::NewCluster;
use crate::cli::new_cluster::host::NewHost;
use crate::cli::new_cluster::os::{Family, PINNED_PATRONI};
use crate::util::text::shell_word;

const UNIT: &str = "/etc/systemd/system/patroni.service";

/// The witness can have another operating system than the servers.
pub(super) fn for_witness() -> Vec<String> {
    vec![
        "find_package".into(),
        END_OF_CHECKS.into(),
        "if command -v apt-get >/dev/null; then".into(),
        "    # The package rarely needs the archive, which apt rejects while the clock is behind."
            .into(),
        "    await_apt apt-get update || true".into(),
        "    apt_install \"$package\"".into(),
        "else".into(),
        "    dnf install -y \"$package\"".into(),
        "fi".into(),
    ]
}

/// Each server gets all locales, because it must have those that the other one's databases and settings use.
/// The exception is a server with a custom locale, which the package of all locales would delete.
pub(super) fn for_server(cluster: &NewCluster, host: &NewHost) -> Vec<String> {
    let mut commands = match cluster.os.family {
        Family::Debian | Family::Ubuntu => with_apt(cluster, host),
        Family::Rhel => with_dnf(cluster, host),
    };
    commands.push("require_editor".into());
    if cluster.has_packaged_patroni() {
        commands.push(
            "create /etc/systemd/system/patroni.service.d/pg-witness.conf install -m 644 patroni-unit.conf".into(),
        );
    } else {
        commands.extend(pinned_patroni(cluster.os.family));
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
        "await_apt apt-get update".into(),
        "# The host that wrote this script has this package already. In the same order, both get the same user IDs."
            .into(),
        "apt_install \"$package\"".into(),
    ];
    let version = cluster.postgresql;
    let server = [
        format!("if [ -z \"$(apt-cache search --names-only '^postgresql-{version}$')\" ]; then"),
        "    apt_install postgresql-common ca-certificates gnupg".into(),
        "    await_apt /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y".into(),
        "fi".into(),
        // On a second run, an upgrade would restart PostgreSQL.
        format!("apt_install --no-upgrade postgresql-{version}"),
    ];
    commands.extend(unless_present(cluster, host, &server));
    let patroni = if cluster.has_packaged_patroni() {
        "patroni"
    } else {
        // With these C extensions from apt, pip needs no compiler on any architecture.
        "python3-venv python3-psycopg2 python3-psutil python3-yaml"
    };
    commands.push(format!("apt_install --no-upgrade {patroni} python3-etcd"));
    let required = cluster.existing.iter().flat_map(|it| &it.locales);
    let required = String::from_iter(required.map(|it| format!(" {}", shell_word(it))));
    commands.push(format!("install_all_locales{required}"));
    commands
}

fn with_dnf(cluster: &NewCluster, host: &NewHost) -> Vec<String> {
    let version = cluster.postgresql;
    let is_red_hats = cluster
        .existing
        .as_ref()
        .is_some_and(|it| it.bin_dir == "/usr/bin");
    let repository = format!(
        "dnf install -y \"https://download.postgresql.org/pub/repos/yum/reporpms/\
         EL-{}-$(uname -m)/pgdg-redhat-repo-latest.noarch.rpm\"",
        cluster.os.version()
    );
    let install = format!("dnf_install postgresql{version}-server postgresql{version}-contrib");
    let server = match (is_red_hats, cluster.os.has_modules()) {
        (true, true) => vec![
            format!("dnf module enable -y postgresql:{version}"),
            "dnf_install postgresql-server postgresql-contrib".into(),
        ],
        (true, false) => vec![install],
        (false, true) => vec![
            repository,
            "dnf module disable -y postgresql".into(),
            install,
        ],
        // Red Hat's default version has no number in its names, and can provide those with one.
        (false, false) => vec![
            repository,
            format!("{install} --setopt='*appstream*.excludepkgs=postgresql*'"),
        ],
    };
    let mut commands = Vec::from_iter((!is_red_hats).then(|| "exclude_from_red_hat".to_owned()));
    commands.extend(unless_present(cluster, host, &server));
    commands.push("dnf_install python3 tar diffutils openssl".into());
    commands.push("dnf install -y \"$package\"".into());
    // The package replaces this file, which holds any custom locale.
    commands
        .push("[ -e /usr/lib/locale/locale-archive ] || dnf_install glibc-all-langpacks".into());
    commands
}

fn pinned_patroni(family: Family) -> [String; 3] {
    let (venv, extras, links) = match family {
        Family::Debian | Family::Ubuntu => (
            "venv --system-site-packages",
            "etcd3",
            ["/usr/local/bin"].as_slice(),
        ),
        // There, the PATH of sudo lacks /usr/local/bin.
        Family::Rhel => (
            "venv",
            "etcd3,psycopg3",
            ["/usr/local/bin", "/usr/bin"].as_slice(),
        ),
    };
    let link =
        |bin: &&str| format!("ln -sb /opt/patroni/bin/patroni /opt/patroni/bin/patronictl {bin}/");
    [
        // An environment stops working when the system gets another version of Python.
        format!(
            "if ! /opt/patroni/bin/patroni --version >/dev/null 2>&1; then\n    \
             python3 -m {venv} /opt/patroni\n    \
             /opt/patroni/bin/pip install 'patroni[{extras}]=={PINNED_PATRONI}'\n\
             fi"
        ),
        Vec::from_iter(links.iter().map(link)).join("\n"),
        format!(
            "[ ! -e {UNIT} ] || cmp -s patroni.service {UNIT} || cp {UNIT} {UNIT}~\n\
             create {UNIT} install -m 644 patroni.service"
        ),
    ]
}
