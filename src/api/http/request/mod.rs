//! Parses the head of a request and decides whether the request is allowed.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use std::net::IpAddr;

use super::token::Token;
use crate::config::HttpConfig;
use crate::util::limits::HTTP_HEADERS_MAX;

/// The relevant parts of a request head.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HttpRequest {
    /// `GET`, `HEAD`, `POST` or another.
    pub method: String,
    /// The path, without the query.
    pub path: String,
    /// The part after the question mark.
    pub query: String,
    /// Whether the client can read a chunked response, which requires HTTP/1.1.
    pub chunks: bool,
    /// `Host`
    pub host: Option<String>,
    /// `Origin`
    pub origin: Option<String>,
    /// `Sec-Fetch-Site`
    pub fetch_site: Option<String>,
    /// The token of `Authorization: Bearer`.
    pub token: Option<Vec<u8>>,
    /// `Accept`
    pub accept: Option<String>,
    /// The header [`INTENDED_HEADER`].
    pub intended_for: Option<String>,
}

/// The header in which our own commands send the comma-separated `self_addr`s of the intended
/// witness, so that another witness on the same host does not respond in its place.
pub const INTENDED_HEADER: &str = "PG-Witness-For";

/// The maximum number of addresses in that header. One match is sufficient.
pub const INTENDED_MAX: usize = 8;

/// Why a request is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestRefusal {
    /// The request is not valid HTTP, or is ambiguous.
    Malformed,
    /// `Host` is not a name of this host, which may indicate DNS rebinding.
    Misdirected,
    /// The path requires another method.
    Method,
    /// The token is missing or wrong.
    Unauthorized,
    /// The request came from another site's page, or no client is permitted to make it.
    Forbidden,
    /// Too many other requests are in progress.
    Busy,
    /// The client starts a TLS handshake on a plain port.
    Tls,
}

impl RequestRefusal {
    /// Code and reason.
    pub fn status(self) -> &'static str {
        match self {
            Self::Malformed | Self::Tls => "400 Bad Request",
            Self::Misdirected => "421 Misdirected Request",
            Self::Method => "405 Method Not Allowed",
            Self::Unauthorized => "401 Unauthorized",
            Self::Forbidden => "403 Forbidden",
            Self::Busy => "503 Service Unavailable",
        }
    }

    /// One line of explanation.
    pub fn text(self) -> &'static str {
        match self {
            Self::Malformed => "This is not a valid HTTP request.",
            Self::Misdirected => {
                "This witness does not accept the host name in the URL. Use its IP address \
                 (localhost on its own host), or add the name to http.hosts."
            }
            Self::Method => "Use GET; /health-check needs POST.",
            Self::Unauthorized => {
                "The token is missing or wrong. Send the token from http.token_file as: \
                 Authorization: Bearer TOKEN."
            }
            Self::Forbidden => {
                "Forbidden: http.read_only is set, or the request came from another web site."
            }
            Self::Busy => "Too many requests at once. Try again.",
            Self::Tls => "This port does not use TLS. Use http://, or set http.cert_file.",
        }
    }
}

/// The only path whose request has side effects.
pub const HEALTH_CHECK: &str = "/health-check";

impl HttpRequest {
    /// Parses a request head. Returns `None` if it is incomplete.
    ///
    /// # Errors
    /// The head is invalid, or two parsers could interpret it differently.
    pub fn parse(bytes: &[u8]) -> Result<Option<Self>, RequestRefusal> {
        let mut headers = [httparse::EMPTY_HEADER; HTTP_HEADERS_MAX];
        let mut head = httparse::Request::new(&mut headers);
        match head.parse(bytes) {
            Ok(httparse::Status::Complete(_)) => {}
            Ok(httparse::Status::Partial) => return Ok(None),
            Err(_) => return Err(RequestRefusal::Malformed),
        }
        let (target_host, target) = split_target(head.path.unwrap_or_default());
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut request = Self {
            method: head.method.unwrap_or_default().into(),
            path: if path.is_empty() { "/" } else { path }.into(),
            query: query.into(),
            chunks: head.version == Some(1),
            ..Self::default()
        };
        for header in head.headers.iter() {
            let text = || std::str::from_utf8(header.value).map_err(|_| RequestRefusal::Malformed);
            let slot = match header.name.to_ascii_lowercase().as_str() {
                "host" => &mut request.host,
                "origin" => &mut request.origin,
                "sec-fetch-site" => &mut request.fetch_site,
                "pg-witness-for" => &mut request.intended_for,
                "accept" => {
                    request.accept = Some(text()?.into());
                    continue;
                }
                "authorization" => {
                    let bearer = header.value.split_at_checked(7);
                    request.token = bearer
                        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case(b"bearer "))
                        .map(|(_, token)| token.trim_ascii().to_vec());
                    continue;
                }
                _ => continue,
            };
            if slot.replace(text()?.into()).is_some() {
                return Err(RequestRefusal::Malformed);
            }
        }
        request.host = target_host.map(Into::into).or(request.host);
        Ok(Some(request))
    }

    /// The value of a parameter of the query, decoded.
    pub fn parameter(&self, name: &str) -> Option<String> {
        self.query.split('&').find_map(|pair| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            (key == name).then(|| decoded(value))
        })
    }
}

/// Splits a request target into its host and its path with query. Only the absolute form, which
/// proxies send, has a host; it overrides the header `Host` (RFC 9112, 3.2.2).
pub fn split_target(target: &str) -> (Option<&str>, &str) {
    let is_http = |scheme: &str| {
        ["http", "https"]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(scheme))
    };
    match target.split_once("://") {
        Some((scheme, rest)) if is_http(scheme) => {
            let (host, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
            (Some(host), path)
        }
        _ => (None, target),
    }
}

/// Decodes percent-encoding. An invalid sequence is left unchanged.
fn decoded(text: &str) -> String {
    let text = text.replace('+', " ");
    percent_decode_str(&text).decode_utf8_lossy().into()
}

/// Percent-encodes the value of a query parameter.
pub fn encoded(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// The access rules of the status port.
pub struct Policy {
    loopback: bool,
    uses_tls: bool,
    verifies_clients: bool,
    read_only: bool,
    hosts: Vec<String>,
    token: Option<Token>,
}

impl Policy {
    /// Returns the policy for this configuration.
    pub fn new(config: &HttpConfig) -> Self {
        let token = config.token.as_ref();
        Self {
            loopback: config.is_loopback(),
            uses_tls: config.tls.is_some(),
            verifies_clients: config.verifies_clients(),
            read_only: config.read_only,
            hosts: config.hosts.clone(),
            token: token.and_then(|token| Token::new(token.expose())),
        }
    }

    /// Checks whether the request may be served.
    ///
    /// # Errors
    /// The request is refused, for the returned reason.
    pub fn admit(&self, request: &HttpRequest) -> Result<(), RequestRefusal> {
        // A supervisor may use any host name; `may_read` then withholds the reason for a failure.
        let supervises = matches!(request.path.as_str(), "/livez" | "/readyz");
        if !supervises && !self.is_meant(request) {
            return Err(RequestRefusal::Misdirected);
        }
        let acts = match (request.method.as_str(), request.path.as_str()) {
            ("POST", HEALTH_CHECK) => true,
            ("GET" | "HEAD", path) if path != HEALTH_CHECK => false,
            _ => return Err(RequestRefusal::Method),
        };
        if acts && self.is_foreign(request) {
            return Err(RequestRefusal::Forbidden);
        }
        // The page itself contains no data, and a supervisor has no token.
        let open = supervises || request.path == "/";
        if open || (!acts && self.read_only) {
            return Ok(());
        }
        self.authorize(request)
    }

    /// Checks the credentials that a health check needs, as does a read without `read_only`.
    pub(super) fn authorize(&self, request: &HttpRequest) -> Result<(), RequestRefusal> {
        match &self.token {
            Some(_) if self.knows(request) => Ok(()),
            Some(_) => Err(RequestRefusal::Unauthorized),
            None if self.loopback || self.verifies_clients => Ok(()),
            None => Err(RequestRefusal::Forbidden),
        }
    }

    /// Returns `true` if the request has the token, or if it names this host and reading needs no
    /// token.
    pub fn may_read(&self, request: &HttpRequest) -> bool {
        self.is_meant(request) && (self.read_only || self.token.is_none() || self.knows(request))
    }

    /// Whether the request is for this witness, by its `Host` or by its token. With TLS, the browser
    /// has already checked the name against the certificate.
    fn is_meant(&self, request: &HttpRequest) -> bool {
        let host = request.host.as_deref();
        self.uses_tls || host.is_none_or(|host| self.is_named(host)) || self.knows(request)
    }

    /// Returns `true` if `Host` names this host, so that a third party's domain cannot direct a
    /// browser here (DNS rebinding). An IP address cannot be rebound, and a name without a dot
    /// belongs to the local network.
    fn is_named(&self, host: &str) -> bool {
        let Some(name) = name_of(host) else {
            return false;
        };
        let ip = name.parse::<IpAddr>().ok();
        let name = name.to_ascii_lowercase();
        let here = name == "localhost" || ip.is_some_and(|ip| ip.is_loopback());
        let near = ip.is_some() || (!name.is_empty() && !name.contains(['.', ':']));
        here || self.hosts.contains(&name) || (!self.loopback && near)
    }

    fn knows(&self, request: &HttpRequest) -> bool {
        let shown = self.token.as_ref().zip(request.token.as_deref());
        shown.is_some_and(|(token, shown)| token.matches(shown))
    }

    /// Returns `true` if a page of another site sent the request (CSRF). Clients other than
    /// browsers send neither header.
    fn is_foreign(&self, request: &HttpRequest) -> bool {
        let site = request.fetch_site.as_deref();
        let other_site = site.is_some_and(|site| !matches!(site, "same-origin" | "none"));
        let origin = request.origin.as_deref();
        let other_origin = origin.is_some_and(|origin| {
            let host = origin.split_once("://").map(|(_, host)| host);
            host.is_none() || host != request.host.as_deref()
        });
        other_site || other_origin
    }
}

/// The name in a `Host`, without its port; none if it is not well formed.
fn name_of(host: &str) -> Option<&str> {
    let (name, rest) = match host.strip_prefix('[') {
        Some(rest) => rest.split_once(']')?,
        None => host.split_at(host.find(':').unwrap_or(host.len())),
    };
    let port = match rest.strip_prefix(':') {
        Some(port) => port,
        None if rest.is_empty() => "",
        None => return None,
    };
    port.bytes().all(|b| b.is_ascii_digit()).then_some(name)
}

#[cfg(test)]
mod tests;
