//! `check-config`: the configuration in effect, as a person reads it. Secrets are shown
//! as present or absent (S11). [`online`] compares it with what is there.

use std::fmt::Write as _;
use std::path::Path;
use std::process::ExitCode;

use super::failure;
use super::output::print;
use crate::appliance::host;
use crate::config::{
    self, CardMistake, Channel, ClusterConfig, Config, ConfigError, ConfigSource, Env, HttpConfig,
    NotifyConfig, NotifyTarget, PlacementConfig, ProbeConfig, VotePolicy, etcd_leftovers, shown,
};
use crate::failover::Concern;
use crate::net::tls::{CertificateCheck, TlsClient, TlsServerFiles};
use crate::{disk, reactor};

mod access;
pub(super) mod check;
pub(super) mod online;
mod path_mtu;
pub(super) mod ports;
mod tls;

/// Checks the file of a Patroni whose DCS is an `etcd3` port, if `source` names one. It is no configuration of
/// pg-witness, so the service's own file must not be such a file.
pub fn patroni_file(source: &ConfigSource) -> Option<ExitCode> {
    let file = source.file.as_deref();
    let file = file.filter(|it| Some(*it) != source.default_file.as_deref())?;
    let leftovers = etcd_leftovers::of_client_file(file)?;
    let lines = String::from_iter(leftovers.iter().map(|it| format!("\nwarning: {it}\n")));
    print(&format!(
        "{} is the configuration of a Patroni with etcd3. To check that of pg-witness, name no file.\n{lines}",
        file.display()
    ));
    if leftovers.is_empty() {
        print("\nok\n");
        return Some(ExitCode::SUCCESS);
    }
    Some(failure::EXIT_FAILED.into())
}

/// Loads the configuration.
///
/// # Errors
/// The configuration is invalid, or the service could not read it.
pub fn load(source: &ConfigSource, env: &Env) -> Result<Config, ConfigError> {
    let is_for_appliance = env.path(config::ON_A_BOARD).is_some() && !host::is_board();
    let file = source.file.as_deref().filter(|_| is_for_appliance);
    let file = file.and_then(|it| std::path::absolute(it).ok());
    let env = match file.as_deref().and_then(Path::parent) {
        Some(card) => &env.clone().with_card(card),
        None => env,
    };
    let config = config::load(source, env)?;
    access::check(&config)?;
    Ok(config)
}

/// Prints the report, an appliance's mistakes and the state of the certificate files, and then tests online if that is wanted.
pub fn main(config: &Config, is_online: bool) -> ExitCode {
    let mistakes = CardMistake::all(config).into_iter();
    let mistakes = mistakes.map(|it| check::CheckResult::bad(it.to_string()));
    let results = Vec::from_iter(mistakes.chain(tls::files(config)));
    let mut is_good = results.iter().all(|it| it.is_good);
    let lines: String = results.iter().map(check::CheckResult::line).collect();
    let end = if is_good { "\nok\n" } else { "" };
    let gap = if lines.is_empty() { "" } else { "\n" };
    print(&format!("{}{gap}{lines}{end}", report(config)));
    if is_online {
        print("\n");
        reactor::block_on(online::check(config, |finding| {
            is_good &= finding.is_good;
            print(&finding.line());
        }));
    }
    if is_good {
        ExitCode::SUCCESS
    } else {
        failure::EXIT_FAILED.into()
    }
}

/// Returns the settings in effect, ending in a line end.
pub fn report(config: &Config) -> String {
    let mut text = String::new();
    // Writing to a String cannot fail.
    let _ = write(config, &mut text);
    text
}

fn write(config: &Config, text: &mut String) -> std::fmt::Result {
    writeln!(text, "configuration: {}", config.source)?;
    if let Some(file) = &config.environment_file {
        writeln!(text, "variables of the service: {}", file.display())?;
    }
    writeln!(
        text,
        "log level: {}",
        config.log.level.as_str().to_lowercase()
    )?;
    writeln!(text, "log format: {}", config.log.format.name())?;
    match &config.http {
        Some(http) => writeln!(text, "http: {}{}", http.listen, access(http))?,
        None => writeln!(text, "http: off")?,
    }
    write_probe(&config.probe, text)?;
    write_notify(&config.notify, text)?;
    for cluster in &config.clusters {
        write_cluster(cluster, text)?;
    }
    for skipped in &config.skipped {
        writeln!(text, "\nskipped: {}", skipped.error)?;
    }
    for warning in &config.warnings {
        writeln!(text, "\nwarning: {warning}")?;
    }
    for cluster in &config.clusters {
        write_storage_note(cluster, text)?;
        write_dial_note(cluster, text)?;
    }
    Ok(())
}

/// Reports a `data_dir` in RAM. The appliance's configuration may be checked on another host, whose
/// file systems are irrelevant.
fn write_storage_note(cluster: &ClusterConfig, text: &mut String) -> std::fmt::Result {
    let (name, directory) = (shown(&cluster.name), &cluster.data_dir);
    if cluster.commands.are_for_a_board() && !host::is_board() {
        if let Some(stored) = disk::relocation::location_on_appliance(directory) {
            let stored = stored.display();
            writeln!(
                text,
                "\nnote: cluster {name}: the appliance stores the Raft state in {stored}, because data_dir is in its RAM"
            )?;
        }
    } else if let Some(concern) = Concern::of_storage(disk::Persistence::of(directory))
        && concern != Concern::OverlayState
    {
        let directory = directory.display().to_string();
        let sentence = concern.sentence(&directory, cluster.commands.subject());
        writeln!(
            text,
            "\nwarning: cluster {name}: {sentence} Set data_dir to a directory on a disk."
        )?;
    }
    Ok(())
}

fn write_probe(probe: &ProbeConfig, text: &mut String) -> std::fmt::Result {
    if !probe.enabled {
        return writeln!(text, "probe: off");
    }
    let login = match &probe.password_file {
        Some(file) => format!("logs in with the password of {}", file.display()),
        None if probe.password.is_some() => "logs in with a password".into(),
        None => "does not log in".into(),
    };
    writeln!(
        text,
        "probe: every {} s, {} s each, {} tries {} s apart; user {}, database {}, {login}",
        probe.interval.as_secs_f64(),
        probe.timeout.as_secs_f64(),
        probe.tries,
        probe.retry_pause.as_secs_f64(),
        shown(&probe.user),
        shown(&probe.database),
    )?;
    if probe.write_check {
        let interval = probe.write_interval.as_secs_f64();
        writeln!(text, "write check: one commit every {interval} s")?;
    }
    if probe.sync_check {
        writeln!(
            text,
            "sync check: a standby becomes synchronous only once commits wait for it"
        )?;
    }
    let (postgresql, rest_api) = (&probe.postgresql_tls, &probe.rest_api_tls);
    let sslmode = probe.sslmode_name();
    writeln!(
        text,
        "probe TLS: sslmode {sslmode}, {}",
        client_tls(postgresql)
    )?;
    writeln!(
        text,
        "probe TLS to an https REST API: {}",
        client_tls(rest_api)
    )
}

fn client_tls(client: &TlsClient) -> String {
    let mut text = match (client.check, &client.ca_file) {
        (CertificateCheck::None, _) => "not verified".into(),
        (_, Some(file)) => format!("verified by {}", file.display()),
        (_, None) => "verified by the system's CAs".into(),
    };
    if let Some(identity) = &client.identity {
        text += &format!(", client certificate {}", identity.cert_file.display());
    }
    text
}

fn server_tls(files: Option<&TlsServerFiles>) -> &'static str {
    match files.map(|it| &it.client_ca_file) {
        Some(Some(_)) => ", TLS with client certificates",
        Some(None) => ", TLS",
        None => "",
    }
}

fn write_notify(notify: &NotifyConfig, text: &mut String) -> std::fmt::Result {
    if notify.is_off() {
        return writeln!(text, "notify: off");
    }
    writeln!(text, "notify: after {} s", notify.after.as_secs_f64())?;
    for NotifyTarget { name, channel } in &notify.targets {
        let token = match channel {
            Channel::Http {
                token_file: Some(file),
                ..
            } => format!(", with the token in {}", file.display()),
            _ => String::new(),
        };
        writeln!(text, "    {name:<24} {channel}{token}")?;
    }
    match &notify.alive_url {
        Some(url) => writeln!(text, "    {:<24} {url}, every minute", "alive_url"),
        None => Ok(()),
    }
}

fn access(http: &HttpConfig) -> String {
    let token = http.token_file.as_ref().map_or_else(String::new, |file| {
        format!(", with the token in {}", file.display())
    });
    let reading = if http.read_only {
        ", open for reading"
    } else {
        ""
    };
    format!("{}{reading}{token}", server_tls(http.tls.as_ref()))
}

fn write_cluster(cluster: &ClusterConfig, text: &mut String) -> std::fmt::Result {
    let partners: Vec<&str> = cluster.partner_addrs.iter().map(|p| p.as_str()).collect();
    let partners = match partners.as_slice() {
        [] => "none: this is the only member".into(),
        partners => partners.join(", "),
    };
    let password = match (&cluster.password, &cluster.password_file) {
        (Some(_), Some(file)) => format!("set, from {}", file.display()),
        (Some(password), None) if password.expose().is_empty() => "set, but empty".into(),
        (Some(_), None) => "set".into(),
        (None, _) => "none: Raft traffic is neither encrypted nor authenticated".into(),
    };
    let data_dir = std::path::absolute(&cluster.data_dir);
    let data_dir = data_dir.as_deref().unwrap_or(&cluster.data_dir);
    let placement = &cluster.placement;
    let zone = match &placement.zone {
        Some(zone) => format!("{}, {}", shown(zone), placement.zone_policy),
        None => "not set: a zone shared with a server is not detected".into(),
    };
    writeln!(text, "\ncluster {}", shown(&cluster.name))?;
    for (key, value) in [
        ("self_addr", cluster.self_addr.to_string()),
        ("listens on", cluster.bind().to_string()),
        ("partner_addrs", partners),
        ("data_dir", data_dir.display().to_string()),
        ("password", password),
        ("bootstrap", cluster.bootstrap.to_string()),
        ("election", cluster.election.to_string()),
        ("vote", vote(placement)),
        ("zone", zone),
        ("allow_from", networks(cluster)),
        ("etcd3", store(cluster)),
        ("patroni_config", cluster.commands.patroni_file().into()),
    ] {
        writeln!(text, "    {key:<24} {value}")?;
    }
    for (key, value) in cluster.timing.all() {
        writeln!(text, "    {key:<24} {} s", value.as_secs_f64())?;
    }
    Ok(())
}

fn vote(placement: &PlacementConfig) -> String {
    match placement.vote {
        VotePolicy::Auto => format!(
            "auto, leaves the Raft group after {} s if its vote is not needed",
            placement.vote_withdraws_after.as_secs_f64()
        ),
        vote => vote.to_string(),
    }
}

/// Where Patroni reaches the store, and as whom.
fn store(cluster: &ClusterConfig) -> String {
    let Some(etcd3) = &cluster.etcd3 else {
        return "off".into();
    };
    let tls = server_tls(etcd3.tls.as_ref());
    match &etcd3.login {
        Some((user, _)) => format!("{}{tls}, user {}", etcd3.url, shown(user)),
        None => format!("{}{tls}, without a login", etcd3.url),
    }
}

fn networks(cluster: &ClusterConfig) -> String {
    let each: Vec<String> = cluster.allow_from.iter().map(ToString::to_string).collect();
    match each.is_empty() {
        true => "all".into(),
        false => each.join(", "),
    }
}

/// H22: who dials is decided by the order of the address texts, and a dialling
/// Python waits two minutes on a network that swallows packets; we do not.
fn write_dial_note(cluster: &ClusterConfig, text: &mut String) -> std::fmt::Result {
    let above: Vec<&str> = cluster
        .partner_addrs
        .iter()
        .filter(|partner| **partner > cluster.self_addr)
        .map(|partner| partner.as_str())
        .collect();
    if above.is_empty() {
        return Ok(());
    }
    writeln!(
        text,
        "\n\
         note: cluster {}: {} sorts after {} as text, so that member opens the connection. A \
         witness whose self_addr sorts last opens all connections itself, and reconnects sooner \
         after a network outage",
        shown(&cluster.name),
        above.join(" and "),
        cluster.self_addr,
    )
}
