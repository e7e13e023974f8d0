//! Validates the section `notify`.

use std::path::Path;
use std::time::Duration;

use super::proxy::{self, ProxySettings};
use super::{AFTER, Channel, HttpFormat, MailRelay, NotifyConfig, NotifyTarget, SHELL};
use crate::config::error::{ConfigError, Located, Place};
use crate::config::schema::keys::{NOTIFY_HTTP, NOTIFY_PREFIX, NOTIFY_SMTP};
use crate::config::schema::section::Section;
use crate::config::source::env::Env;
use crate::config::source::{file, variables};
use crate::config::values::remote::{HttpUrl, http_url, remote};
use crate::config::values::tls;
use crate::net::Endpoint;
use crate::net::tls::TlsClient;
use crate::util::limits::{NOTIFY_TARGETS_MAX, SECONDS_MAX};
use crate::util::secret::Secret;

const SYSLOG_PORT: u16 = 514;
const SYSLOG_TLS_PORT: u16 = 6514;
const SMTP_PORT: u16 = 25;
/// SMTP that begins with TLS.
const SMTPS_PORT: u16 = 465;

/// The path at which Alertmanager accepts alerts.
const ALERTMANAGER_PATH: &[u8] = b"/api/v2/alerts";

/// Longest mail address, in bytes (RFC 5321, 4.5.3.1.3).
const MAILBOX_BYTES_MAX: usize = 254;

impl NotifyConfig {
    /// Reads the section and applies the environment variables, which replace a whole list of the
    /// file. `card` is `true` for an appliance, which has no shell.
    pub(in crate::config) fn read(
        mut notify: Section,
        card: bool,
        env: &Env,
        warnings: &mut Vec<String>,
    ) -> Result<Self, ConfigError> {
        let mut of_variables = [
            Section::new(Place::variables("PG_WITNESS_NOTIFY_HTTP_"), NOTIFY_HTTP),
            Section::new(Place::variables("PG_WITNESS_NOTIFY_SMTP_"), NOTIFY_SMTP),
        ];
        variables::overlay_checked(&mut notify, &mut of_variables, NOTIFY_PREFIX, env)?;
        let mut list = |key, of_variables: Section| match of_variables.is_empty() {
            true => notify.take_all(key),
            false => vec![of_variables],
        };
        let [url, relay] = of_variables;
        let (urls, relays) = (list("http", url), list("smtp", relay));
        let tls = TlsClient {
            ca_file: notify.path("ca_file").map(|it| it.value),
            identity: tls::key_pair(&notify, "cert_file", "key_file")?,
            ..TlsClient::default()
        };
        let proxy = ProxySettings::read(&notify, env)?;
        let uses_http = !urls.is_empty() || notify.has("alive_url");
        let proxy_warning = proxy::ignored_variable(&notify, env).filter(|_| uses_http);
        warnings.extend(proxy_warning.clone());
        let mut targets = Vec::new();
        let mut add = |key: &str, index: usize, channel| {
            let name = format!("{key}-{}", index + 1);
            targets.push(NotifyTarget { name, channel });
        };
        for (index, server) in notify.elements("syslog").iter().enumerate() {
            add("syslog", index, syslog(server, &tls)?);
        }
        for (index, target) in urls.iter().enumerate() {
            add("http", index, http(target, &tls, &proxy, env)?);
        }
        for (index, target) in relays.iter().enumerate() {
            add("smtp", index, smtp(target, &tls, env)?);
        }
        for (index, line) in notify.elements("on_change").iter().enumerate() {
            if card || !Path::new(SHELL).exists() {
                let why = "this host has no shell to run the command; use syslog, http or smtp";
                return Err(line.place.refuse(why));
            }
            let line = Secret::verbatim(&line.value);
            add("on_change", index, Channel::Command(line));
        }
        if targets.len() > NOTIFY_TARGETS_MAX {
            let why = format!("at most {NOTIFY_TARGETS_MAX} targets are allowed");
            return Err(Place::top("notify").refuse(why));
        }
        let alive_url = notify.text("alive_url").map(|it| http_url(it, &tls));
        Ok(Self {
            after: notify.seconds("after").map_or(Ok(AFTER), seconds)?,
            alive_url: alive_url.transpose()?.map(|url| proxy.apply(url)),
            targets,
            proxy_warning,
        })
    }
}

fn syslog(said: &Located<String>, tls: &TlsClient) -> Result<Channel, ConfigError> {
    let (scheme, rest) = said.value.split_once("://").unwrap_or(("udp", &said.value));
    let (tcp, port, tls) = match scheme {
        "udp" => (false, SYSLOG_PORT, None),
        "tcp" => (true, SYSLOG_PORT, None),
        "tls" => (true, SYSLOG_TLS_PORT, Some(tls.clone())),
        _ => {
            let why = "must be udp://HOST:514, tcp://HOST:514 or tls://HOST:6514";
            return Err(said.place.refuse(why));
        }
    };
    let server = Endpoint {
        tls,
        ..remote(rest, port, &said.place)?
    };
    Ok(Channel::Syslog { server, tcp })
}

/// Returns the TLS settings of the section, with the target's own `ca_file` if it has one.
fn target_tls(target: &Section, common: &TlsClient) -> TlsClient {
    let own = target.path("ca_file").map(|it| it.value);
    TlsClient {
        ca_file: own.or_else(|| common.ca_file.clone()),
        ..common.clone()
    }
}

fn http(
    target: &Section,
    tls: &TlsClient,
    proxy: &ProxySettings,
    env: &Env,
) -> Result<Channel, ConfigError> {
    let url = target.required(
        "url",
        "set the URL to notify, such as http://10.0.0.5:8080/",
    )?;
    let url = proxy.apply(http_url(url, &target_tls(target, tls))?);
    if let (Some(ca_file), None) = (target.text("ca_file"), &url.server.tls) {
        return Err(ca_file
            .place
            .refuse("has no effect, because url is not https://"));
    }
    let words = [
        ("json", HttpFormat::Json),
        ("alertmanager", HttpFormat::Alertmanager),
        ("ntfy", HttpFormat::Ntfy),
        ("slack", HttpFormat::Slack),
        ("pagerduty", HttpFormat::PagerDuty),
    ];
    let format = target.word("format", &words)?;
    let format = format.unwrap_or_else(|| default_format(&url));
    let token_file = target.path("token_file");
    if format == HttpFormat::PagerDuty && token_file.is_none() {
        return Err(target.missing(
            "token_file",
            "set the path of a file that contains the PagerDuty integration key",
        ));
    }
    let token = token_file.as_ref().map(|file| file::password_of(file, env));
    Ok(Channel::Http {
        url,
        format,
        token: token.transpose()?,
        token_file: token_file.map(|file| file.value),
    })
}

fn default_format(url: &HttpUrl) -> HttpFormat {
    match url.server.host.to_ascii_lowercase().as_str() {
        "hooks.slack.com" | "chat.googleapis.com" => HttpFormat::Slack,
        "events.pagerduty.com" | "events.eu.pagerduty.com" => HttpFormat::PagerDuty,
        _ if url.path.expose().ends_with(ALERTMANAGER_PATH) => HttpFormat::Alertmanager,
        _ => HttpFormat::Json,
    }
}

/// The values of `tls` of a mail relay.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MailTls {
    Off,
    StartTls,
    Implicit,
}

fn relay(target: &Section, tls: &TlsClient, env: &Env) -> Result<MailRelay, ConfigError> {
    let words = [
        ("off", MailTls::Off),
        ("starttls", MailTls::StartTls),
        ("implicit", MailTls::Implicit),
    ];
    let written = target.word("tls", &words)?;
    let said = target.required(
        "relay",
        "set the address of the mail relay, such as 10.0.0.5:25",
    )?;
    let (address, written) = match said.value.split_once("://") {
        Some(("smtps", address)) => (address, written.or(Some(MailTls::Implicit))),
        Some(("smtp", address)) => (address, written),
        _ => (said.value.as_str(), written),
    };
    let is_implicit = written == Some(MailTls::Implicit);
    let port = if is_implicit { SMTPS_PORT } else { SMTP_PORT };
    let mut server = remote(address, port, &said.place)?;
    let login = match (target.text("user"), target.path("password_file")) {
        (None, None) => None,
        (Some(user), Some(file)) => Some((user.value.clone(), file::password_of(&file, env)?)),
        (Some(_), None) => {
            return Err(target.missing("password_file", "user is set, so a password is required"));
        }
        (None, Some(_)) => {
            return Err(target.missing("user", "a password is set, so user is required"));
        }
    };
    let needs_tls = login.is_some() || target.has("ca_file");
    let mode = match written {
        Some(MailTls::Off) if needs_tls => {
            let why = "user and ca_file require TLS; set starttls or implicit";
            return Err(target.place.key("tls").refuse(why));
        }
        Some(mode) => mode,
        None if server.port == SMTPS_PORT => MailTls::Implicit,
        None if needs_tls => MailTls::StartTls,
        None => MailTls::Off,
    };
    let tls = |wanted| (mode == wanted).then(|| target_tls(target, tls));
    server.tls = tls(MailTls::Implicit);
    Ok(MailRelay {
        server,
        starttls: tls(MailTls::StartTls),
        login,
    })
}

fn smtp(target: &Section, tls: &TlsClient, env: &Env) -> Result<Channel, ConfigError> {
    let relay = relay(target, tls, env)?;
    let from = target.required(
        "from",
        "set the sender's address, such as witness@example.org",
    )?;
    let to = target.elements("to");
    if to.is_empty() {
        return Err(target.missing("to", "list the recipients, such as dba@example.org"));
    }
    Ok(Channel::Smtp {
        relay,
        from: mailbox(from)?,
        to: to.iter().map(mailbox).collect::<Result<_, _>>()?,
    })
}

fn mailbox(said: &Located<String>) -> Result<String, ConfigError> {
    let text = &said.value;
    said.check_length(MAILBOX_BYTES_MAX)?;
    let plain = |b: u8| b.is_ascii_graphic() && !b"<>(),;:\"[]\\".contains(&b);
    let parts = text.split_once('@');
    let whole = parts
        .is_some_and(|(name, host)| !name.is_empty() && !host.is_empty() && !host.contains('@'));
    if whole && text.bytes().all(plain) {
        return Ok(text.clone());
    }
    Err(said.refuse("write only the mail address, such as dba@example.org"))
}

fn seconds(said: &Located<f64>) -> Result<Duration, ConfigError> {
    said.duration(1.0).ok_or_else(|| {
        let why = format!("{} is not from 1 to {SECONDS_MAX} seconds", said.value);
        said.place.refuse(why)
    })
}
