//! The further steps of the two servers' scripts if the first has a database. Pure. None of them
//! restarts that database.

use super::{PREPARE, Step, after_a_mistake};
use crate::cli::new_cluster::args::NewCluster;
use crate::cli::new_cluster::existing::{CONFIGURATION_ARCHIVE, ExistingServer};
use crate::cli::new_cluster::host::NewHost;
use crate::config::DEFAULT_PATRONI_FILE;
use crate::util::text::shell_word;

/// How long the first server waits for the Raft group.
const QUORUM_WAIT_S: u32 = 60;

/// Returns the commands that verify that the first server runs the database that was inspected, with
/// the authentication rules that Patroni is about to write, and that Patroni will recognize it.
pub(super) fn check_database(cluster: &NewCluster, host: &NewHost) -> Vec<String> {
    let Some(server) = cluster
        .existing
        .as_ref()
        .filter(|_| cluster.has_database(host))
    else {
        return Vec::new();
    };
    vec![format!(
        include_str!("check_database.sh.in"),
        scope = cluster.name,
        config_dir = shell_word(&server.config_dir),
        data_dir = shell_word(&server.data_dir),
        unit = shell_word(server.unit.as_deref().unwrap_or_default()),
        socket = shell_word(server.socket()),
        port = server.port,
        system_id = server.system_id,
    )]
}

/// Returns the steps before and after the start of pg-witness.
pub(super) fn steps(cluster: &NewCluster, host: &NewHost) -> (Vec<Step>, Vec<Step>) {
    let Some(server) = cluster.existing.as_deref() else {
        return (Vec::new(), Vec::new());
    };
    let certificate = check_certificate(cluster, server, host);
    if cluster.has_database(host) {
        return (
            vec![certificate],
            hand_over(server, after_a_mistake(cluster)),
        );
    }
    let (mut before, mut after) = (vec![check_requirements(server)], vec![copy_layout(server)]);
    // The generating command has checked a certificate that arrives with the data.
    if server.required_paths.contains_key(&server.certificate_file) {
        before.push(certificate);
    } else if !server.has_certificate_in_data() {
        after.push(certificate);
    }
    after.push(end_preparation(host));
    (before, after)
}

fn check_certificate(cluster: &NewCluster, server: &ExistingServer, host: &NewHost) -> Step {
    let own = cluster.own_certificate.as_ref();
    let trusted = own.and_then(|_| cluster.verification(".").sslrootcert);
    let check = trusted.map(|it| {
        let (file, trusted) = (shell_word(&server.certificate_file), shell_word(&it));
        format!("require_certificate {file} {trusted} {}", host.address)
    });
    Step(
        "Check that the other server will accept this one's certificate.",
        Vec::from_iter(check),
    )
}

fn hand_over(server: &ExistingServer, advice: &str) -> Vec<Step> {
    let quorum = vec![format!(
        "await {QUORUM_WAIT_S} pg-witness dcs list ||\n    \
         refuse 'the DCS has no quorum. PostgreSQL is unchanged; install the other hosts, check that no firewall blocks the Raft port, and run this script again. {advice}'"
    )];
    let mut commands = vec![
        "if $is_first_run; then".into(),
        "    is_uninitialized || refuse 'the DCS already has a cluster, whose primary would overwrite this database; see pg-witness help starting-over'".into(),
        r#"    (umask 077; tar -cPf backup.tar "$config_dir"/*.conf)"#.into(),
        r#"    add root backup.tar "$backup""#.into(),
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
    let paths = server.required_paths.iter();
    let paths = paths.map(|(path, test)| format!(" \\\n    {test} {}", shell_word(path)));
    let mut checks = vec![format!("require_access{}", String::from_iter(paths))];
    checks.extend(server.cluster_files.iter().map(|it| {
        format!(
            "require_present 'Copy that file from the primary, with its owner and mode' {}",
            shell_word(it)
        )
    }));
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
    checks.extend(server.wal_dir.iter().map(|it| {
        format!(
            "is_installed || require_absent 'The directory for pg_wal must be empty here' {}/*",
            shell_word(it)
        )
    }));
    Step("Check that this server can run the database.", checks)
}

fn copy_layout(server: &ExistingServer) -> Step {
    let [data, config, bin] =
        [&server.data_dir, &server.config_dir, &server.bin_dir].map(|it| shell_word(it));
    let mut commands = vec![
        // Where it can, postgres creates the parents, so that Patroni can rename the data directory.
        format!("as_postgres mkdir -p -m 700 {data} 2>/dev/null || true"),
        format!("install -d -o postgres -g postgres -m 700 {data}"),
    ];
    if !server.outside_configuration.is_empty() {
        commands.push(format!(
            "[ -e {DEFAULT_PATRONI_FILE} ] || unpack {CONFIGURATION_ARCHIVE}"
        ));
    }
    if server.outside_configuration.contains(&server.config_dir) {
        commands.push(format!(
            "as_postgres {bin}/postgres -C port -D {data} --config-file={config}/postgresql.conf >/dev/null ||\n    \
             refuse 'PostgreSQL rejects its configuration on this host; correct that, and run this script again'"
        ));
    }
    commands.extend(disable_own_unit(server));
    Step(
        "Create the first server's directories and configuration.",
        commands,
    )
}

fn end_preparation(host: &NewHost) -> Step {
    let command = format!(
        "[ \"$*\" != {PREPARE} ] || {{ echo '{} is prepared. To start the standby, run this script again without {PREPARE}.'; exit; }}",
        host.name
    );
    Step(
        "Once Patroni runs here, this server can become the primary.",
        vec![command],
    )
}

/// Returns the commands that keep PostgreSQL's own unit from starting, restarting or stopping it.
fn disable_own_unit(server: &ExistingServer) -> Vec<String> {
    let Some(unit) = &server.unit else {
        return Vec::new();
    };
    let directory = shell_word(&format!("/etc/systemd/system/{unit}.d"));
    vec![
        format!(
            "write {directory}/patroni.conf '[Unit]' 'ConditionPathExists=!{DEFAULT_PATRONI_FILE}' \\\n    \
             Before=patroni.service '[Service]' ExecStop= ExecStopPost= Restart=no"
        ),
        "systemctl daemon-reload".into(),
    ]
}
