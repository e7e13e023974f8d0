//! Parses the addresses of other servers: `host:port` and URLs.

use std::fmt;
use std::net::IpAddr;

use super::address;
use crate::config::error::{ConfigError, Located, Place};
use crate::net::Endpoint;
use crate::net::http::HttpProxy;
use crate::net::tls::TlsClient;
use crate::util::limits::NOTIFY_URL_BYTES_MAX;
use crate::util::secret::Secret;

/// An `http://` or `https://` URL. Displays without its path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpUrl {
    /// The server.
    pub server: Endpoint,
    /// Path and query, beginning with a slash. The path of a webhook is as sensitive as a token.
    pub path: Secret,
    /// The proxy through which the server is reached.
    pub proxy: Option<HttpProxy>,
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/...", self.server.origin())?;
        match &self.proxy {
            Some(proxy) => write!(f, " through the proxy {}", proxy.server),
            None => Ok(()),
        }
    }
}

impl HttpUrl {
    /// Returns the URL of a file in the directory that this URL names.
    pub fn join(&self, file: &str) -> Self {
        let folder = String::from_utf8_lossy(self.path.expose()).into_owned();
        let path = format!("{}/{file}", folder.trim_end_matches('/'));
        Self {
            path: Secret::verbatim(&path),
            ..self.clone()
        }
    }
}

/// Reads a URL; `tls` applies if it is `https`. No error shows it, because it may contain a token.
pub fn http_url(said: &Located<String>, tls: &TlsClient) -> Result<HttpUrl, ConfigError> {
    let refuse = |why: &str| Err(said.place.refuse(why));
    let (rest, port, tls) = match said.value.split_once("://") {
        Some(("http", rest)) => (rest, 80, None),
        Some(("https", rest)) => (rest, 443, Some(tls.clone())),
        _ => return refuse("write a URL that begins with https:// or http://"),
    };
    let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let (authority, path) = rest.split_at_checked(end).unwrap_or((rest, ""));
    if authority.contains('@') {
        return refuse("a URL with a user and password is not supported; use token_file");
    }
    let plain = path.bytes().all(|b| b.is_ascii_graphic() && b != b'#');
    if path.len() > NOTIFY_URL_BYTES_MAX {
        return refuse(&format!(
            "the path exceeds the limit of {NOTIFY_URL_BYTES_MAX} bytes"
        ));
    }
    if !plain {
        return refuse("write the path in printable ASCII, other characters as %20, without #");
    }
    let slash = if path.starts_with('/') { "" } else { "/" };
    Ok(HttpUrl {
        server: Endpoint {
            tls,
            ..remote(authority, port, &said.place)?
        },
        path: Secret::verbatim(&format!("{slash}{path}")),
        proxy: None,
    })
}

/// Reads an [`endpoint`] that is written at `place`.
pub fn remote(text: &str, port: u16, place: &Place) -> Result<Endpoint, ConfigError> {
    endpoint(text, port).map_err(|why| place.refuse(why))
}

/// Reads `host`, `host:port`, `[::1]`, `[::1]:port` or `::1`; `port` is the default.
///
/// # Errors
/// The host or the port is invalid.
pub fn endpoint(text: &str, port: u16) -> Result<Endpoint, &'static str> {
    let bracketed = text.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    let (host, behind) = match bracketed {
        Some((host, behind)) => (host, behind.strip_prefix(':')),
        None if text.parse::<IpAddr>().is_ok() => (text, None),
        None => match text.rsplit_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (text, None),
        },
    };
    let port = behind.map_or(Some(port), |port| {
        port.parse().ok().filter(|port| *port > 0)
    });
    match (port, address::not_a_host(host)) {
        (Some(port), None) => Ok(Endpoint {
            host: host.into(),
            port,
            tls: None,
        }),
        (None, _) => Err("the port must be a number from 1 to 65535"),
        (_, Some(why)) => Err(why),
    }
}
