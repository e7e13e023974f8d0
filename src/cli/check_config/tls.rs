//! Tests the certificate files and, with `--online`, every TLS connection. No notification is sent.

use std::fmt::Display;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use super::check::CheckResult;
use crate::api::http::client::{PagePlace, own_endpoint};
use crate::api::notify::deliver::check_relay;
use crate::config::{Channel, ClusterConfig, Config, PatroniFile, SslMode};
use crate::net::Endpoint;
use crate::net::http::HttpProxy;
use crate::net::tls::{self, CertificateExpiry, TlsClient, TlsError, TlsFinding, TlsServer};
use crate::patroni::conn_url::{self, Host};
use crate::probe::ask::{ProbeOptions, ProbeRunner};
use crate::probe::transport::Protection;
use crate::probe::{Login, ProbeAnswer};
use crate::reactor::{self, within};
use crate::util::json::Object;
use crate::util::limits::{NOTIFY_TIME_MAX, PROBE_SERVERS_MAX};
use crate::util::logging::utc_seconds;
use crate::util::text::{authority, escaped};

/// Time limit for a server to close, or to send the alert with which TLS 1.3 rejects a client certificate.
const ALERT_TIME: Duration = Duration::from_secs(3);

/// Reads every configured file, and returns the results that are worth a line.
pub fn files(config: &Config) -> Vec<CheckResult> {
    let mut results = Vec::new();
    for listener in config.tls_listeners() {
        let label = listener.label();
        match TlsServer::check_files(listener.files) {
            Ok(expiries) => results.extend(expiries.iter().map(|it| validity(&label, it))),
            Err(error) => results.push(CheckResult::bad(format!("{label}: {error}"))),
        }
        let findings = listener.files.review();
        results.extend(findings.iter().map(|it| reviewed(&label, it)));
    }
    for (name, client) in config.tls_clients() {
        let error = client.check_files().err();
        results.extend(error.map(|error| CheckResult::bad(format!("{name}: {error}"))));
        results.extend(client.review().iter().map(|it| reviewed(&name, it)));
    }
    results
}

fn validity(label: &str, expiry: &CertificateExpiry) -> CheckResult {
    let now = reactor::wall_clock();
    let (file, end) = (expiry.file.display(), utc_seconds(expiry.not_after));
    if expiry.not_after >= now {
        CheckResult::good(format!("{label}: {file}: valid until {end}"))
    } else if expiry.usable_until >= now {
        warning(&format!("{label}: {}", expiry.expired()))
    } else if expiry.issuer.is_some() {
        CheckResult::bad(format!("{label}: {}", expiry.expired()))
    } else {
        CheckResult::bad(format!("{label}: {file}: expired on {end}; renew it"))
    }
}

fn reviewed(label: &str, finding: &TlsFinding) -> CheckResult {
    let text = format!("{label}: {}", finding.text);
    if finding.is_fatal {
        CheckResult::bad(text)
    } else {
        warning(&text)
    }
}

/// Returns a result that does not change the exit status.
fn warning(text: &str) -> CheckResult {
    CheckResult::good(format!("warning: {text}"))
}

/// Connects to every TLS peer, all at the same time.
pub async fn connections(config: &Config) -> Vec<CheckResult> {
    let mut tasks = Vec::new();
    let mut add = |name: String, server: &Endpoint, proxy: &Option<HttpProxy>, is_own: bool| {
        if server.tls.is_some() {
            let test = handshake(name, server.clone(), proxy.clone(), is_own);
            tasks.push(reactor::spawn(test));
        }
    };
    if let Some(http) = &config.http {
        add("http".into(), &PagePlace::of(http).server, &None, true);
    }
    for cluster in &config.clusters {
        if let Some(etcd3) = &cluster.etcd3 {
            let server = own_endpoint(&etcd3.listen, etcd3.tls.as_ref());
            add(format!("{}: etcd3", cluster.name), &server, &None, true);
        }
    }
    let mut relays = Vec::new();
    for target in &config.notify.targets {
        let name = format!("notify: {}", target.name);
        match &target.channel {
            Channel::Syslog { server, .. } => add(name, server, &None, false),
            Channel::Http { url, .. } => add(name, &url.server, &url.proxy, false),
            Channel::Smtp { relay, .. } if relay.tls().is_some() => relays.push((name, relay)),
            Channel::Smtp { .. } | Channel::Command(_) => {}
        }
    }
    if let Some(url) = &config.notify.alive_url {
        add("notify: alive_url".into(), &url.server, &url.proxy, false);
    }
    if let Some(url) = config
        .appliance
        .iter()
        .find_map(|it| it.update.from.as_ref())
    {
        add("update_from".into(), &url.server, &None, false);
    }
    for (name, relay) in relays {
        let relay = relay.clone();
        tasks.push(reactor::spawn(async move {
            let login = relay.login.as_ref().map_or("", |_| ", login accepted");
            let result = check_relay(&relay)
                .await
                .map(|()| format!("TLS, verified{login}"));
            vec![described(&name, &relay.server, result)]
        }));
    }
    if config.probe.enabled {
        let runner = std::rc::Rc::new(ProbeRunner::default());
        for server in database_servers(config).await {
            let mut probe = config.probe.clone();
            // One of a server's partners is the witness, which could relay the login to a server.
            if server.is_guessed && config.clusters.iter().any(|it| it.etcd3.is_some()) {
                probe.password = None;
            }
            let (runner, options) = (runner.clone(), ProbeOptions::from(&probe));
            tasks.push(reactor::spawn(async move {
                let postgresql = postgresql(&runner, &server, &options).await;
                let rest_api = rest_api(&runner, &server, &options).await;
                postgresql.into_iter().chain(rest_api).collect()
            }));
        }
    }
    let mut results: Vec<_> = config
        .clusters
        .iter()
        .filter_map(patroni_certificate)
        .collect();
    for task in tasks {
        results.extend(task.await);
    }
    results.extend(tls::peer_warnings().iter().map(|it| warning(it)));
    results
}

/// Verifies the client certificate that Patroni's file names for the cluster's `etcd3` port. Returns
/// nothing if a file is unreadable, as Patroni's usually are for the service's account.
fn patroni_certificate(cluster: &ClusterConfig) -> Option<CheckResult> {
    let etcd3 = cluster.etcd3.as_ref()?;
    let files = etcd3
        .tls
        .as_ref()
        .filter(|it| it.client_ca_file.is_some())?;
    // Reading a pipe could block.
    let path = Some(Path::new(cluster.commands.patroni_file()));
    let patroni = PatroniFile::read(path.filter(|it| it.is_file() || it.is_dir())?).ok()?;
    let is_ours = patroni.uses_etcd3_port(etcd3.listen.port);
    let file = patroni
        .etcd3_certificate()
        .filter(|it| is_ours && it.is_absolute())?;
    let result = match files.check_client_certificate(file) {
        Ok(()) => Ok("accepted".into()),
        Err(TlsError::File(_)) => return None,
        Err(error) => Err(error.to_string()),
    };
    let name = format!("{}: etcd3: Patroni's certificate", cluster.name);
    Some(described(&name, &escaped(&file.to_string_lossy()), result))
}

fn described(name: &str, address: &dyn Display, result: Result<String, String>) -> CheckResult {
    match result {
        Ok(text) => CheckResult::good(format!("{name} {address}: {text}")),
        Err(why) => CheckResult::bad(format!("{name} {address}: {why}")),
    }
}

/// Tests a handshake. A port of the witness itself (`is_own`) is skipped if nothing listens there.
async fn handshake(
    name: String,
    server: Endpoint,
    proxy: Option<HttpProxy>,
    is_own: bool,
) -> Vec<CheckResult> {
    let test = async {
        let stream = match &proxy {
            Some(proxy) => proxy.connect(&server).await?,
            None => server.connect().await?,
        };
        stream.finish().await;
        match within(ALERT_TIME, stream.drain()).await {
            Some(Err(error)) if TlsError::cause_of(&error).is_some() => Err(error),
            _ => Ok(()),
        }
    };
    let result = match within(NOTIFY_TIME_MAX, test).await {
        Some(Ok(())) if is_own => Ok("TLS handshake completed".into()),
        Some(Ok(())) => Ok("TLS, verified".into()),
        Some(Err(error)) if is_own && error.kind() == ErrorKind::ConnectionRefused => {
            return Vec::new();
        }
        Some(Err(error)) => Err(error.to_string()),
        None => Err("timed out".into()),
    };
    vec![described(&name, &server, result)]
}

/// A database server to test.
struct DatabaseServer {
    postgresql: Option<Host>,
    api_url: Option<String>,
    /// Whether the ports are only the usual ones, so that a closed port is no failure.
    is_guessed: bool,
}

/// Returns the servers that the running witness probes. Their addresses are in the DCS, so without it
/// the partners' hosts are tried at the usual ports, as far as TLS is configured for them.
async fn database_servers(config: &Config) -> Vec<DatabaseServer> {
    let host = |authority: &str| {
        let hosts = conn_url::hosts(&format!("postgres://{authority}"));
        hosts.ok()?.into_iter().next()
    };
    let response = match config.http.as_ref().map(PagePlace::of) {
        Some(place) => place.ask("GET", "/members.json").await.ok(),
        None => None,
    };
    let body = response.map_or_else(Vec::new, |it| it.body);
    let members = std::str::from_utf8(&body).ok().and_then(Object::parse);
    let members = members.unwrap_or_default();
    let members = members
        .objects("postgresql-members")
        .take(PROBE_SERVERS_MAX);
    let probes = members.filter_map(|it| it.object("member")?.object("probe"));
    let known = probes.map(|probe| DatabaseServer {
        postgresql: probe.get::<String>(&["target"]).and_then(|it| host(&it)),
        api_url: probe.get(&["rest-api-url"]),
        is_guessed: false,
    });
    let mut servers: Vec<_> = known.collect();
    if servers.is_empty() {
        let probe = &config.probe;
        let is_configured = |client: &TlsClient| *client != TlsClient::unverified();
        let uses_tls = probe.sslmode == SslMode::Require || is_configured(&probe.postgresql_tls);
        for partner in config.clusters.iter().flat_map(|it| &it.partner_addrs) {
            let api_url = format!("https://{}", authority(partner.host(), 8008));
            servers.push(DatabaseServer {
                postgresql: host(&authority(partner.host(), 5432)).filter(|_| uses_tls),
                api_url: is_configured(&probe.rest_api_tls).then_some(api_url),
                is_guessed: true,
            });
        }
    }
    servers
}

fn protection(protection: Protection) -> String {
    match protection {
        Protection::Verified => "TLS, verified".into(),
        _ => "TLS, certificate not verified".into(),
    }
}

const NOT_TESTED: &str = "not tested: nothing responds at the usual port; run this again while the \
                          witness is running";

/// Probes PostgreSQL. Returns nothing if TLS is neither used nor required.
async fn postgresql(
    runner: &ProbeRunner,
    server: &DatabaseServer,
    options: &ProbeOptions,
) -> Option<CheckResult> {
    let host = server.postgresql.as_ref()?;
    let outcome = runner.ask(std::slice::from_ref(host), options).await;
    let result = match (outcome.tls_failure(), outcome.protection, &outcome.login) {
        (Some(why), ..) => Err(why.to_string()),
        (None, Protection::Off, _) => match &outcome.answer {
            ProbeAnswer::Accepting(_) => return None,
            _ if server.is_guessed => Ok(NOT_TESTED.into()),
            answer if options.sslmode == SslMode::Require => Err(answer.to_string()),
            _ => return None,
        },
        (None, _, Some(Login::Refused(error))) => Err(format!("login failed: {error}")),
        (None, _, Some(Login::Failed(why))) => Err(format!("login failed: {why}")),
        (None, used, _) => Ok(protection(used)),
    };
    Some(described("PostgreSQL", host, result))
}

/// Asks Patroni. Returns nothing if its URL is not `https`.
async fn rest_api(
    runner: &ProbeRunner,
    server: &DatabaseServer,
    options: &ProbeOptions,
) -> Option<CheckResult> {
    let url = server.api_url.as_deref();
    let url = url.filter(|it| it.starts_with("https://"))?;
    let result = match runner.ask_patroni(Some(url), options).await {
        Ok(answer) => Ok(protection(answer.protection)),
        Err(why) if server.is_guessed && why.to_string() == ProbeAnswer::Refused.to_string() => {
            Ok(NOT_TESTED.into())
        }
        Err(why) => Err(why.to_string()),
    };
    Some(described("Patroni's REST API", &escaped(url), result))
}
