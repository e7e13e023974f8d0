//! Checks and types the section `notify`.

use std::path::Path;
use std::time::Duration;

use super::{AFTER, Channel, HttpFormat, NotifyConfig, NotifyTarget, SHELL};
use crate::config::env::Env;
use crate::config::error::{ConfigError, Located, Place};
use crate::config::keys::{NOTIFY_HTTP, NOTIFY_PREFIX, NOTIFY_SMTP};
use crate::config::remote::{HttpUrl, http_url, remote};
use crate::config::section::Section;
use crate::config::{file, variables};
use crate::limits::{NOTIFY_TARGETS_MAX, SECONDS_MAX};
use crate::secret::Secret;

const SYSLOG_PORT: u16 = 514;
const SMTP_PORT: u16 = 25;
/// SMTP that begins with TLS.
const SMTPS_PORT: u16 = 465;

/// Where Alertmanager accepts alerts.
const ALERTMANAGER_PATH: &[u8] = b"/api/v2/alerts";

/// Longest mail address, in bytes (RFC 5321, 4.5.3.1.3).
const MAILBOX_BYTES_MAX: usize = 254;

impl NotifyConfig {
    /// Reads the section with the variables over it, which replace a whole list of the file.
    /// `card`: this is for a card, which has no shell.
    pub(in crate::config) fn read(
        mut notify: Section,
        card: bool,
        env: &Env,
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
        let mut targets = Vec::new();
        let mut add = |key: &str, index: usize, channel| {
            let name = format!("{key}-{}", index + 1);
            targets.push(NotifyTarget { name, channel });
        };
        for (index, server) in notify.elements("syslog").iter().enumerate() {
            add("syslog", index, syslog(server)?);
        }
        for (index, target) in urls.iter().enumerate() {
            add("http", index, http(target, env)?);
        }
        for (index, target) in relays.iter().enumerate() {
            add("smtp", index, smtp(target)?);
        }
        for (index, line) in notify.elements("on_change").iter().enumerate() {
            if card || !Path::new(SHELL).exists() {
                let why = "there is no shell here to run it; use syslog, http or smtp";
                return Err(line.place.refuse(why));
            }
            let line = Secret::verbatim(&line.value);
            add("on_change", index, Channel::Command(line));
        }
        if targets.len() > NOTIFY_TARGETS_MAX {
            let why = format!("more than {NOTIFY_TARGETS_MAX} targets");
            return Err(Place::top("notify").refuse(why));
        }
        Ok(Self {
            after: notify.seconds("after").map_or(Ok(AFTER), seconds)?,
            alive_url: notify.text("alive_url").map(http_url).transpose()?,
            targets,
        })
    }
}

fn syslog(said: &Located<String>) -> Result<Channel, ConfigError> {
    let (scheme, rest) = said.value.split_once("://").unwrap_or(("udp", &said.value));
    let tcp = match scheme {
        "udp" => false,
        "tcp" => true,
        _ => {
            return Err(said.place.refuse(
                "write udp://HOST:514 or tcp://HOST:514; pg-witness sends plain text only, so for \
                 TLS name a relay in your own network",
            ));
        }
    };
    let server = remote(rest, SYSLOG_PORT, &said.place)?;
    Ok(Channel::Syslog { server, tcp })
}

fn http(target: &Section, env: &Env) -> Result<Channel, ConfigError> {
    let url = http_url(target.required("url", "such as http://10.0.0.5:8080/")?)?;
    let words = [
        ("json", HttpFormat::Json),
        ("alertmanager", HttpFormat::Alertmanager),
        ("ntfy", HttpFormat::Ntfy),
    ];
    let format = target.word("format", &words)?;
    let format = format.unwrap_or_else(|| default_format(&url));
    let token_file = target.path("token_file");
    let token = token_file.as_ref().map(|file| file::password_of(file, env));
    Ok(Channel::Http {
        url,
        format,
        token: token.transpose()?,
        token_file: token_file.map(|file| file.value),
    })
}

fn default_format(url: &HttpUrl) -> HttpFormat {
    match url.path.expose().ends_with(ALERTMANAGER_PATH) {
        true => HttpFormat::Alertmanager,
        false => HttpFormat::Json,
    }
}

fn smtp(target: &Section) -> Result<Channel, ConfigError> {
    let said = target.required("relay", "such as 10.0.0.5:25")?;
    let relay = remote(&said.value, SMTP_PORT, &said.place)?;
    if relay.port == SMTPS_PORT {
        return Err(said.place.refuse(
            "port 465 is for TLS, and pg-witness sends plain text only; name port 25 of a relay \
             in your own network",
        ));
    }
    let from = target.required("from", "such as witness@example.org")?;
    let to = target.elements("to");
    if to.is_empty() {
        return Err(target.missing("to", "such as dba@example.org"));
    }
    Ok(Channel::Smtp {
        relay,
        from: mailbox(from)?,
        to: to.iter().map(mailbox).collect::<Result<_, _>>()?,
    })
}

fn mailbox(said: &Located<String>) -> Result<String, ConfigError> {
    let text = &said.value;
    let plain = |b: u8| b.is_ascii_graphic() && !b"<>(),;:\"[]\\".contains(&b);
    let parts = text.split_once('@');
    let whole = parts
        .is_some_and(|(name, host)| !name.is_empty() && !host.is_empty() && !host.contains('@'));
    if whole && text.bytes().all(plain) && text.len() <= MAILBOX_BYTES_MAX {
        return Ok(text.clone());
    }
    Err(said.refuse("write a mail address alone, such as dba@example.org"))
}

fn seconds(said: &Located<f64>) -> Result<Duration, ConfigError> {
    said.duration(1.0).ok_or_else(|| {
        let why = format!("{} is not from 1 to {SECONDS_MAX} seconds", said.value);
        said.place.refuse(why)
    })
}
