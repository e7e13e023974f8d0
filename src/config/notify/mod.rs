//! The notification settings: `notify` of the JSON file, and the `PG_WITNESS_NOTIFY_*` variables.
//! The variables override the file, and are the only way to configure notifications with Patroni's
//! YAML. `read` validates the settings.
//!
//! Every TLS connection is verified. Tokens, and the paths of URLs, which often contain a
//! credential, are never printed (S11).

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use super::values::remote::HttpUrl;
use crate::net::Endpoint;
use crate::net::tls::TlsClient;
use crate::util::secret::Secret;

mod proxy;
mod read;

/// The default of `after`: as long as the alert in `image/monitoring/alerts.yml` waits.
const AFTER: Duration = Duration::from_secs(180);

/// The shell that runs the commands of `on_change`.
pub const SHELL: &str = "/bin/sh";

/// The targets and the timing of notifications.
#[derive(Debug, Clone, PartialEq)]
pub struct NotifyConfig {
    /// How long a failover must have been impossible, or possible again, before a
    /// notification is sent.
    pub after: Duration,
    /// The URL that is requested every minute while there is no problem.
    pub alive_url: Option<HttpUrl>,
    /// Where notifications are sent.
    pub targets: Vec<NotifyTarget>,
    /// The warning that the environment names a proxy, which is ignored.
    pub proxy_warning: Option<String>,
}

impl Default for NotifyConfig {
    fn default() -> Self {
        Self {
            after: AFTER,
            alive_url: None,
            targets: Vec::new(),
            proxy_warning: None,
        }
    }
}

impl NotifyConfig {
    /// Returns `true` if there is neither a target nor `alive_url`.
    pub fn is_off(&self) -> bool {
        self.targets.is_empty() && self.alive_url.is_none()
    }
}

/// One receiver of notifications.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotifyTarget {
    /// The name in logs, metrics and commands: the key and the position in its list, such as
    /// `http-1`.
    pub name: String,
    /// The delivery channel.
    pub channel: Channel,
}

/// A way to notify.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Channel {
    /// A syslog server (RFC 5424).
    Syslog {
        /// The server.
        server: Endpoint,
        /// Selects TCP or TLS, with octet counting, instead of UDP.
        tcp: bool,
    },
    /// A URL to which a body is posted.
    Http {
        /// The URL.
        url: HttpUrl,
        /// The format of the body.
        format: HttpFormat,
        /// Sent as `Authorization: Bearer`; for PagerDuty, the routing key.
        token: Option<Secret>,
        /// The file that holds the token.
        token_file: Option<PathBuf>,
    },
    /// A mail relay.
    Smtp {
        /// The relay.
        relay: MailRelay,
        /// The sender.
        from: String,
        /// The recipients, at least one.
        to: Vec<String>,
    },
    /// A command line for [`SHELL`]; it may contain a token.
    Command(Secret),
}

/// A mail relay, and how to log in to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MailRelay {
    /// The server. It has TLS settings if the connection begins with TLS.
    pub server: Endpoint,
    /// The TLS settings, if STARTTLS is required.
    pub starttls: Option<TlsClient>,
    /// The user and password. They are only sent over TLS.
    pub login: Option<(String, Secret)>,
}

impl MailRelay {
    /// Returns the TLS settings, of either kind.
    pub fn tls(&self) -> Option<&TlsClient> {
        self.server.tls.as_ref().or(self.starttls.as_ref())
    }
}

/// The target without its secrets.
impl fmt::Display for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Syslog { server, tcp } => {
                let scheme = match (tcp, &server.tls) {
                    (false, _) => "udp",
                    (true, None) => "tcp",
                    (true, Some(_)) => "tls",
                };
                write!(f, "syslog {scheme}://{server}")
            }
            Self::Http { url, format, .. } => write!(f, "{url} ({format})"),
            Self::Smtp { relay, to, .. } => {
                let tls = match (&relay.server.tls, &relay.starttls) {
                    (Some(_), _) => " (TLS)",
                    (_, Some(_)) => " (STARTTLS)",
                    _ => "",
                };
                write!(f, "mail to {} by {}{tls}", to.join(", "), relay.server)
            }
            Self::Command(line) => {
                let line = String::from_utf8_lossy(line.expose());
                let program = line.split_whitespace().next().unwrap_or_default();
                // `TOKEN=... program`
                match program.contains('=') {
                    true => f.write_str("command"),
                    false => write!(f, "command {} ...", super::shown(program)),
                }
            }
        }
    }
}

/// The format of the request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HttpFormat {
    /// An object with our own fields and those of Alertmanager's webhooks.
    Json,
    /// The format that Alertmanager accepts at `/api/v2/alerts`.
    Alertmanager,
    /// A text with ntfy's headers, for the URL of a topic.
    Ntfy,
    /// An object with `text` alone, for Slack's incoming webhooks and those compatible with them.
    Slack,
    /// An event of PagerDuty's Events API v2.
    PagerDuty,
}

impl fmt::Display for HttpFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Json => "json",
            Self::Alertmanager => "alertmanager",
            Self::Ntfy => "ntfy",
            Self::Slack => "slack",
            Self::PagerDuty => "pagerduty",
        })
    }
}
