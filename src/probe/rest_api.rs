//! Builds the request `GET /patroni` for Patroni's REST API, and interprets the response. Pure.
//!
//! The store does not show whether a standby can use its watchdog, nor what a server does whose key
//! has run out. `api_url` comes from the store, where any member can write anything: only its host and
//! port are used, and no redirect is followed.

use std::fmt;
use std::net::IpAddr;
use std::rc::Rc;

use super::transport::Protection;
use crate::net::http::ClientResponse;
use crate::patroni::conn_url::{self, Host};
use crate::patroni::has_nofailover;
use crate::reactor::Instant;
use crate::util::json::Object;
use crate::util::limits::{STATUS_MEMBERS_MAX, STATUS_TEXT_MAX};

/// Longest name of a standby that is kept, in bytes: PostgreSQL cuts `application_name` there.
pub const STANDBY_NAME_BYTES_MAX: usize = 63;

/// What Patroni says of its server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PatroniAnswer {
    /// Whether PostgreSQL runs and answers Patroni.
    pub is_running: bool,
    /// Whether Patroni reports that PostgreSQL is not running. It may also be unable to tell.
    pub is_stopped: bool,
    /// Whether it runs as a primary.
    pub is_primary: bool,
    /// Whether Patroni requires a watchdog that it cannot use. It then takes no leader key.
    pub watchdog_failed: bool,
    /// Whether a tag excludes the server from promotion.
    pub nofailover: bool,
    /// Whether a primary without a DCS has contacted this Patroni within the last `ttl`.
    pub is_failsafe_active: bool,
    /// Patroni's name of the server, in releases that report it.
    pub name: Option<String>,
    /// Patroni's `scope`.
    pub scope: Option<String>,
    /// PostgreSQL's `server_version_num`.
    pub server_version: Option<u32>,
    /// The postmaster's start time, as text.
    pub started: Option<String>,
    /// The server's timeline.
    pub timeline: Option<u64>,
    /// The position up to which a primary has written the WAL.
    pub written: Option<u64>,
    /// The position up to which a standby has received the WAL.
    pub received: Option<u64>,
    /// The position up to which a standby has replayed it.
    pub replayed: Option<u64>,
    /// Whether replay is paused.
    pub is_replay_paused: bool,
    /// The standbys that replicate from this server.
    pub senders: Vec<WalSender>,
    /// How the connection was protected.
    pub protection: Protection,
    /// When the request was sent. The response describes a later state.
    pub requested: Option<Instant>,
}

/// One row of `pg_stat_replication`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WalSender {
    /// `application_name`, which Patroni sets to the standby's name.
    pub name: String,
    /// `client_addr`, if the connection uses TCP.
    pub address: Option<IpAddr>,
    /// Whether `state` is `streaming`.
    pub is_streaming: bool,
    /// Whether `synchronous_standby_names` covers the standby.
    pub is_synchronous: bool,
    /// Whether commits wait for it now: `sync_state` is `sync` or `quorum`, and not `potential`.
    pub is_waited_for: bool,
}

impl WalSender {
    fn read(row: &Object<'_>) -> Option<Self> {
        let text = |name| row.get::<String>(&[name]);
        Some(Self {
            name: text("application_name").filter(|it| it.len() <= STANDBY_NAME_BYTES_MAX)?,
            address: text("client_addr").and_then(|it| it.parse().ok()),
            is_streaming: text("state")? == "streaming",
            is_synchronous: text("sync_state")? != "async",
            is_waited_for: matches!(&*text("sync_state")?, "sync" | "quorum"),
        })
    }
}

/// Why a request to the REST API failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RestApiError {
    /// TLS failed, usually because of a certificate. The operator must correct that.
    Tls(Rc<str>),
    /// Any other cause, such as a stopped Patroni or a firewall.
    Other(Rc<str>),
}

impl<T: Into<Rc<str>>> From<T> for RestApiError {
    fn from(text: T) -> Self {
        Self::Other(text.into())
    }
}

impl fmt::Display for RestApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Tls(text) | Self::Other(text)) = self;
        f.write_str(text)
    }
}

/// What Patroni says, or why that is not known.
pub type PatroniReport = Result<Rc<PatroniAnswer>, RestApiError>;

/// Returns the host of the API at this URL, and whether it uses TLS.
///
/// # Errors
/// The URL is missing or malformed.
pub fn host(api_url: Option<&str>) -> Result<(Host, bool), &'static str> {
    const MALFORMED: &str = "the api_url in its member key is malformed; check restapi.connect_address in Patroni's \
         configuration";
    let (rest, default_port, is_tls) = match api_url
        .ok_or("its member key in the DCS has no api_url")?
        .split_once("://")
    {
        Some(("http", rest)) => (rest, ":80", false),
        Some(("https", rest)) => (rest, ":443", true),
        _ => return Err(MALFORMED),
    };
    let hosts = rest.split(['/', '?']).next().and_then(|authority| {
        let has_port = authority.rsplit(']').next()?.contains(':');
        let port = if has_port { "" } else { default_port };
        conn_url::hosts(&format!("postgres://{authority}{port}")).ok()
    });
    match hosts.as_deref() {
        Some([host]) => Ok((host.clone(), is_tls)),
        _ => Err(MALFORMED),
    }
}

/// Returns the part of `api_url` that is used, which contains no password.
pub fn origin(api_url: Option<&str>) -> Option<String> {
    let (host, is_tls) = host(api_url).ok()?;
    Some(format!(
        "{}://{host}",
        if is_tls { "https" } else { "http" }
    ))
}

/// Interprets the response to `GET /patroni`.
///
/// # Errors
/// It is not a valid response of Patroni.
pub fn answer(
    response: &ClientResponse,
    protection: Protection,
    requested: Instant,
) -> PatroniReport {
    if response.code != 200 {
        return Err(format!("HTTP {}", response.code).into());
    }
    let body = std::str::from_utf8(&response.body);
    let json = body.ok().and_then(Object::parse).unwrap_or_default();
    let text = |name| json.get::<String>(&[name]);
    let identity = |name| {
        json.get::<String>(&["patroni", name])
            .map(|it| shortened(&it))
    };
    let state = text("state").ok_or("the response is not from Patroni's REST API")?;
    let is_running = state == "running";
    let senders = json.objects("replication").take(STATUS_MEMBERS_MAX);
    let xlog = json.object("xlog").unwrap_or_default();
    Ok(Rc::new(PatroniAnswer {
        is_running,
        is_stopped: !is_running && state != "unknown",
        is_primary: is_running && matches!(text("role").as_deref(), Some("primary" | "master")),
        nofailover: has_nofailover(&json),
        is_failsafe_active: json.get(&["failsafe_mode_is_active"]).unwrap_or(false),
        watchdog_failed: json.get(&["watchdog_failed"]).unwrap_or(false),
        name: identity("name"),
        scope: identity("scope"),
        server_version: json.get(&["server_version"]),
        started: text("postmaster_start_time").map(|it| shortened(&it)),
        timeline: json.get(&["timeline"]),
        written: xlog.get(&["location"]),
        received: xlog.get(&["received_location"]),
        replayed: xlog.get(&["replayed_location"]),
        is_replay_paused: xlog.get(&["paused"]).unwrap_or(false),
        senders: senders.filter_map(|row| WalSender::read(&row)).collect(),
        protection,
        requested: Some(requested),
    }))
}

/// Keeps one character more than is shown, so that a long name is still shown as shortened.
fn shortened(name: &str) -> String {
    name.chars().take(STATUS_TEXT_MAX + 1).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_scheme_host_and_port_of_a_url_are_used() {
        let unreadable = "the api_url in its member key is malformed; check restapi.connect_address in Patroni's configuration";
        for (url, expected) in [
            ("http://10.0.0.1:8008/patroni", "http://10.0.0.1:8008"),
            ("http://[fd00::1]:8008/patroni", "http://[fd00::1]:8008"),
            ("http://[fd00::1]/patroni", "http://[fd00::1]:80"),
            ("http://pg1/delete?host=elsewhere", "http://pg1:80"),
            ("http://user:secret@pg1:8008", "http://pg1:8008"),
            ("https://pg1/patroni", "https://pg1:443"),
            ("http://pg1:1,pg2:2/", unreadable),
            ("http://pg1\r\nX: y:8008/", unreadable),
            ("http://:8008/", unreadable),
            ("pg1:8008", unreadable),
        ] {
            let found = origin(Some(url)).unwrap_or_else(|| host(Some(url)).unwrap_err().into());
            assert_eq!(found, expected, "{url}");
        }
    }

    #[test]
    fn a_response_says_what_the_server_does_or_nothing() {
        let read = |code, body: &str| {
            let response = ClientResponse {
                code,
                body: body.into(),
                ..ClientResponse::default()
            };
            answer(&response, Protection::Off, Instant::now())
        };
        let primary = r#"{"state": "running", "role": "master", "replication": [
            {"usename": "replicator", "application_name": "pg2", "state": "streaming",
             "client_addr": "10.0.0.2", "sync_state": "async"}, 7]}"#;
        let primary = read(200, primary).unwrap();
        let sender = WalSender {
            name: "pg2".into(),
            address: Some([10, 0, 0, 2].into()),
            is_streaming: true,
            is_synchronous: false,
            is_waited_for: false,
        };
        assert!(primary.is_primary && primary.senders == [sender]);
        let standby = r#"{"state": "running", "role": "replica", "patroni": {"name": "pg2"},
            "xlog": {"received_location": "0/60", "replayed_location": 96, "paused": true}}"#;
        let standby = read(200, standby).unwrap();
        assert_eq!((standby.received, standby.replayed), (None, Some(96)));
        assert!(standby.is_replay_paused && standby.name.as_deref() == Some("pg2"));
        let stopped = r#"{"state": "stopped", "role": "primary", "watchdog_failed": true}"#;
        let stopped = read(200, stopped).unwrap();
        assert!(!stopped.is_primary && stopped.watchdog_failed);
        for (response, why) in [
            (read(302, r#"{"state": "running"}"#), "HTTP 302"),
            (
                read(200, "<html>"),
                "the response is not from Patroni's REST API",
            ),
        ] {
            assert_eq!(response, Err(why.into()));
        }
    }
}
