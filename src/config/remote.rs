//! Other servers, as an operator writes them: `host:port` and `http://` URLs.

use std::fmt;
use std::net::IpAddr;

use super::address;
use super::error::{ConfigError, Located, Place};
use crate::limits::NOTIFY_URL_BYTES_MAX;
use crate::secret::Secret;
use crate::text::authority;

const HTTP_PORT: u16 = 80;

/// A host with a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteHost {
    /// A name, an IPv4 or a bare IPv6 address.
    pub host: String,
    /// The port, not 0.
    pub port: u16,
}

impl fmt::Display for RemoteHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&authority(&self.host, self.port))
    }
}

/// An `http://` URL. Displays without its path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpUrl {
    /// The server.
    pub server: RemoteHost,
    /// Path and query, beginning with a slash. The path of a webhook is as good as a token.
    pub path: Secret,
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}/...", self.server)
    }
}

impl HttpUrl {
    /// A file in the folder that this URL names.
    pub fn join(&self, file: &str) -> Self {
        let folder = String::from_utf8_lossy(self.path.expose()).into_owned();
        let path = format!("{}/{file}", folder.trim_end_matches('/'));
        Self {
            server: self.server.clone(),
            path: Secret::verbatim(&path),
        }
    }
}

/// Reads an `http://` URL. No error shows it, because it may contain a token.
pub fn http_url(said: &Located<String>) -> Result<HttpUrl, ConfigError> {
    let refuse = |why: &str| Err(said.place.refuse(why));
    if said.value.starts_with("https://") {
        return refuse(
            "https:// is not supported: pg-witness sends plain text only; name an http:// relay or \
             proxy in your own network that passes it on",
        );
    }
    let Some(rest) = said.value.strip_prefix("http://") else {
        return refuse("write a URL that begins with http://");
    };
    let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let (authority, path) = rest.split_at_checked(end).unwrap_or((rest, ""));
    if authority.contains('@') {
        return refuse("a URL with a user and password is not supported; use token_file");
    }
    let plain = path.bytes().all(|b| b.is_ascii_graphic() && b != b'#');
    if !plain || path.len() > NOTIFY_URL_BYTES_MAX {
        return refuse("write the path in printable ASCII, other characters as %20, without #");
    }
    let slash = if path.starts_with('/') { "" } else { "/" };
    Ok(HttpUrl {
        server: remote(authority, HTTP_PORT, &said.place)?,
        path: Secret::verbatim(&format!("{slash}{path}")),
    })
}

/// Reads `host`, `host:port`, `[::1]`, `[::1]:port` or `::1`; `port` is the default.
pub fn remote(text: &str, port: u16, place: &Place) -> Result<RemoteHost, ConfigError> {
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
        (Some(port), None) => Ok(RemoteHost {
            host: host.into(),
            port,
        }),
        (None, _) => Err(place.refuse("the port must be a number from 1 to 65535")),
        (_, Some(why)) => Err(place.refuse(why)),
    }
}
