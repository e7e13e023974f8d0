//! The further steps of the two servers' scripts if the first has a database. Pure. None of them
//! restarts that database.

use super::Step;
use crate::cli::new_cluster::args::{NewCluster, NewHost};
use crate::cli::new_cluster::existing::{CONFIGURATION_ARCHIVE, ExistingServer};
use crate::config::DEFAULT_PATRONI_FILE;
use crate::util::text::shell_word;

/// The copy of the configuration with which the manual undoes the installation.
const BACKUP: &str = "/etc/patroni/before-patroni.tar";

/// How long the first server waits for the Raft group.
const QUORUM_WAIT_S: u32 = 60;

/// Returns the commands that verify that the first server runs the database that was inspected, with
/// the records of `pg_hba.conf` that Patroni is about to write, and that Patroni will recognize it.
pub(super) fn check_database(cluster: &NewCluster, host: &NewHost) -> Vec<String> {
    let Some(server) = cluster
        .existing
        .as_ref()
        .filter(|_| cluster.has_database(host))
    else {
        return Vec::new();
    };
    let (socket, port) = (shell_word(server.socket()), server.port);
    vec![
        format!(
            "sql() {{ runuser -u postgres -- env -C / psql -XAtq -v ON_ERROR_STOP=1 -h {socket} -p {port} -d postgres \"$@\"; }}"
        ),
        format!(
            "[ \"$(sql -c 'SELECT system_identifier FROM pg_control_system()')\" = {} ] ||\n    \
             refuse 'the database that new-cluster has read is not running here; start it'",
            server.system_id
        ),
        format!(
            "[ -e {DEFAULT_PATRONI_FILE} ] || [ -z \"$(find {} -newer patroni.yml)\" ] ||\n    \
             refuse \"pg_hba.conf has changed; make the same change in the list pg_hba of $PWD/patroni.yml\"",
            shell_word(&format!("{}/pg_hba.conf", server.config_dir))
        ),
        format!(
            "[ -e {DEFAULT_PATRONI_FILE} ] || has_recorded_start_time {} ||\n    \
             refuse 'Patroni would not recognize the running PostgreSQL: the clock has been set since its start,' \\\n        \
             'or a wrapper script delayed that start. Restart PostgreSQL without a delay, and run this script again'",
            shell_word(&format!("{}/postmaster.pid", server.data_dir))
        ),
    ]
}

/// Returns the steps before and after the start of pg-witness.
pub(super) fn steps(cluster: &NewCluster, host: &NewHost) -> (Vec<Step>, Vec<Step>) {
    match cluster.existing.as_deref() {
        None => (Vec::new(), Vec::new()),
        Some(server) if cluster.has_database(host) => (Vec::new(), hand_over(server)),
        Some(server) => (vec![check_requirements(server)], vec![copy_layout(server)]),
    }
}

fn hand_over(server: &ExistingServer) -> Vec<Step> {
    let quorum = vec![format!(
        "timeout {QUORUM_WAIT_S} sh -c 'until pg-witness dcs list >/dev/null 2>&1; do sleep 1; done' ||\n    \
         refuse 'the DCS has no quorum. PostgreSQL is unchanged; install the other hosts, and run this script again'"
    )];
    let directory = shell_word(&server.config_dir);
    let mut commands = vec![
        format!("if [ ! -e {DEFAULT_PATRONI_FILE} ]; then"),
        format!("    (umask 077; tar -cPf backup.tar {directory}/*.conf)"),
        format!("    add root backup.tar {BACKUP}"),
        "    sql -1 -f - < roles.sql".into(),
        "fi".into(),
    ];
    commands.extend(disable_own_unit(server));
    vec![
        Step(
            "Patroni could not start PostgreSQL without a quorum.",
            quorum,
        ),
        Step(
            "Save the configuration, create the roles, and leave the running server to Patroni.",
            commands,
        ),
    ]
}

fn check_requirements(server: &ExistingServer) -> Step {
    let paths = server
        .required_paths
        .iter()
        .map(|it| format!(" \\\n    {}", shell_word(it)));
    let mut checks = vec![format!(
        "require_present 'Install those extensions, copy those files or create those directories, and run this script again'{}",
        String::from_iter(paths)
    )];
    checks.extend(server.locales.iter().map(|locale| {
        let locale = shell_word(locale);
        format!("[ -z \"$(env LC_ALL={locale} locale 2>&1 >/dev/null)\" ] || refuse install the locale {locale}")
    }));
    checks.extend(server.tablespaces.iter().map(|directory| {
        let directory = shell_word(directory);
        format!(
            "[ \"$(stat -Lc %U {directory})\" = postgres ] || refuse the tablespace {directory} must belong to postgres\n\
             is_installed || require_absent 'A tablespace must be empty here' {directory}/*"
        )
    }));
    Step("Check that this server can run the database.", checks)
}

fn copy_layout(server: &ExistingServer) -> Step {
    let mut commands = vec![format!(
        "install -d -o postgres -g postgres -m 700 {}",
        shell_word(&server.data_dir)
    )];
    if !server.outside_configuration.is_empty() {
        commands.push(format!("tar -xPf {CONFIGURATION_ARCHIVE} --skip-old-files"));
    }
    commands.extend(disable_own_unit(server));
    Step(
        "Create the first server's directories and configuration.",
        commands,
    )
}

/// Returns the commands that keep PostgreSQL's own unit from starting, restarting or stopping it.
fn disable_own_unit(server: &ExistingServer) -> Vec<String> {
    let Some(unit) = &server.unit else {
        return Vec::new();
    };
    let directory = shell_word(&format!("/etc/systemd/system/{unit}.d"));
    vec![
        format!("mkdir -p {directory}"),
        format!(
            "printf '%s\\n' '[Unit]' 'ConditionPathExists=!{DEFAULT_PATRONI_FILE}' Before=patroni.service \\\n    \
             '[Service]' ExecStop= ExecStopPost= Restart=no > {directory}/patroni.conf"
        ),
        "systemctl daemon-reload".into(),
    ]
}
