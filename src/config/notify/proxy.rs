//! The keys of `notify` that select a proxy for HTTP requests.
//!
//! The conventional variables, such as `https_proxy`, have no effect. They are often set for a whole
//! host, and would divert the requests to an internal Alertmanager.

use crate::config::Subnet;
use crate::config::error::{ConfigError, Located};
use crate::config::schema::section::Section;
use crate::config::source::env::Env;
use crate::config::source::{file, variables};
use crate::config::values::address;
use crate::config::values::list::each;
use crate::config::values::remote::{HttpUrl, remote};
use crate::net::Endpoint;
use crate::net::http::HttpProxy;
use crate::util::limits::NO_PROXY_MAX;
use crate::util::secret::Secret;

/// The variables from which other programs take a proxy.
const CONVENTIONAL_VARIABLES: [&str; 6] = [
    "https_proxy",
    "HTTPS_PROXY",
    "http_proxy",
    "HTTP_PROXY",
    "all_proxy",
    "ALL_PROXY",
];

/// The proxy, and the servers that are reached without it.
pub(super) struct ProxySettings {
    proxy: Option<HttpProxy>,
    exceptions: Vec<ProxyException>,
}

/// An element of `no_proxy`.
enum ProxyException {
    /// Matches a URL with an address in this network. Names are not resolved.
    Network(Subnet),
    /// Matches this name and its subdomains. It is in lower case.
    Domain(String),
}

impl ProxySettings {
    pub(super) fn read(notify: &Section, env: &Env) -> Result<Self, ConfigError> {
        let url = notify.text("proxy");
        let dependent = ["proxy_user", "proxy_password_file", "no_proxy"];
        if url.is_none() && dependent.iter().any(|key| notify.has(key)) {
            return Err(notify.missing("proxy", "such as http://proxy.example.org:3128"));
        }
        let proxy = match url.filter(|it| variables::flag(&it.value) != Some(false)) {
            Some(url) => Some(HttpProxy {
                server: server(url)?,
                login: login(notify, env)?,
            }),
            None => None,
        };
        let exceptions = each(notify.texts("no_proxy"), NO_PROXY_MAX, exception)?;
        Ok(Self { proxy, exceptions })
    }

    /// Returns `url` with the proxy through which it is reached, if any.
    pub(super) fn apply(&self, url: HttpUrl) -> HttpUrl {
        let host = &url.server.host;
        let is_direct = self.exceptions.iter().any(|it| it.matches(host));
        HttpUrl {
            proxy: self.proxy.clone().filter(|_| !is_direct),
            ..url
        }
    }
}

impl ProxyException {
    fn matches(&self, host: &str) -> bool {
        match self {
            Self::Network(network) => address::ip(host).is_some_and(|ip| network.contains(ip)),
            Self::Domain(domain) => {
                let host = host.trim_end_matches('.').to_ascii_lowercase();
                let prefix = host.strip_suffix(domain);
                prefix.is_some_and(|it| it.is_empty() || it.ends_with('.'))
            }
        }
    }
}

/// Returns a warning if the environment names a proxy and `notify` does not. It omits the variable's
/// value, which may contain a password.
pub(super) fn ignored_variable(notify: &Section, env: &Env) -> Option<String> {
    let mut names = CONVENTIONAL_VARIABLES.into_iter();
    let name = names.find(|name| !notify.has("proxy") && env.path(name).is_some())?;
    Some(format!(
        "environment: {name}: ignored, so notifications are sent without a proxy; set notify.proxy \
         or PG_WITNESS_NOTIFY_PROXY to the proxy's URL, or to off"
    ))
}

/// Parses the proxy's URL. No error shows it, because it may contain a password.
fn server(url: &Located<String>) -> Result<Endpoint, ConfigError> {
    let (scheme, rest) = url.value.split_once("://").unwrap_or(("http", &url.value));
    let authority = rest.strip_suffix('/').unwrap_or(rest);
    if authority.contains('@') {
        let why = "the URL must not contain a user or password; set proxy_user and \
                   proxy_password_file";
        return Err(url.place.refuse(why));
    }
    if !scheme.eq_ignore_ascii_case("http") || authority.contains(['/', '?', '#']) {
        let why = "write http://HOST:PORT, also for https:// targets; SOCKS and TLS to the proxy \
                   are not supported";
        return Err(url.place.refuse(why));
    }
    remote(authority, 80, &url.place)
}

fn login(notify: &Section, env: &Env) -> Result<Option<(String, Secret)>, ConfigError> {
    match (
        notify.text("proxy_user"),
        notify.path("proxy_password_file"),
    ) {
        (None, None) => Ok(None),
        (Some(user), _) if user.value.contains(':') => {
            let why = "must not contain a colon; the password belongs in proxy_password_file";
            Err(user.place.refuse(why))
        }
        (Some(user), Some(file)) => Ok(Some((user.value.clone(), file::password_of(&file, env)?))),
        (Some(_), None) => Err(notify.missing("proxy_password_file", "proxy_user requires it")),
        (None, Some(_)) => Err(notify.missing("proxy_user", "proxy_password_file requires it")),
    }
}

fn exception(text: &str) -> Result<ProxyException, &'static str> {
    if let Ok(network) = text.parse() {
        return Ok(ProxyException::Network(network));
    }
    let domain = text.strip_prefix("*.").unwrap_or(text).trim_matches('.');
    let is_label = |b: u8| b.is_ascii_alphanumeric() || b"-._".contains(&b);
    if domain.bytes().all(is_label) && address::not_a_host(domain).is_none() {
        Ok(ProxyException::Domain(domain.to_ascii_lowercase()))
    } else {
        Err("write a host name, a domain, an address or a network, without a port")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_matches_networks_names_and_subdomains() {
        for (element, host, is_match) in [
            ("10.0.0.0/8", "10.1.2.3", true),
            ("10.0.0.5", "10.0.0.50", false),
            ("fd00::/8", "fd00::5", true),
            ("10.0.0.0/8", "alerts", false),
            ("Example.org", "example.ORG.", true),
            (".example.org", "alerts.example.org", true),
            ("*.example.org", "alerts.example.org", true),
            ("example.org", "badexample.org", false),
        ] {
            let matches = exception(element).unwrap().matches(host);
            assert_eq!(matches, is_match, "{element} {host}");
        }
        for invalid in ["", "*", "alerts:9093", "http://alerts", "10.0.0.0/40"] {
            assert!(exception(invalid).is_err(), "{invalid}");
        }
    }
}
