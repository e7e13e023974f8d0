//! A notification as an HTTP request, and what the response means. Pure.

pub(super) mod alertmanager;
mod hosted;

use super::notification::{Delivery, Notification};
use crate::config::HttpFormat;
use crate::net::Endpoint;
use crate::net::http::ClientResponse;
use crate::util::secret::Secret;
use crate::util::text::escaped;

/// Longest part of a response's reason and body that is shown, in characters.
const WORDS_CHARS_MAX: usize = 160;

/// The bodies with which Healthchecks reports, with status 200, that it has ignored a request.
const IGNORED: [(&str, &str); 2] = [
    (
        "OK (not found)",
        "the service does not know this check; correct the URL",
    ),
    (
        "OK (rate limited)",
        "the service has ignored the request: too many were sent",
    ),
];

/// The content of the request that posts a notification.
pub struct NotificationPost<'a> {
    /// The additional headers.
    pub headers: Vec<(&'static str, String)>,
    /// The bearer token.
    pub token: Option<&'a Secret>,
    /// The body.
    pub body: String,
}

/// Returns the request for a notification.
pub fn post<'a>(
    notification: &Notification,
    format: HttpFormat,
    token: Option<&'a Secret>,
) -> NotificationPost<'a> {
    let mut headers = vec![("Content-Type", "application/json".into())];
    let body = match format {
        HttpFormat::Json => alertmanager::webhook(notification),
        HttpFormat::Alertmanager => alertmanager::alerts(notification),
        HttpFormat::Slack => hosted::slack(notification),
        HttpFormat::PagerDuty => hosted::pagerduty(notification, token),
        HttpFormat::Ntfy => {
            let (priority, tag) = if notification.is_warning() {
                ("high", "warning")
            } else {
                ("default", "white_check_mark")
            };
            headers = vec![
                ("Content-Type", "text/plain; charset=utf-8".into()),
                ("Title", escaped(&notification.title)),
                ("Priority", priority.into()),
                ("Tags", tag.into()),
            ];
            Some(notification.text.clone())
        }
    };
    NotificationPost {
        headers,
        token: token.filter(|_| format != HttpFormat::PagerDuty),
        // A notification is far below the limit of the encoder.
        body: body.unwrap_or_default(),
    }
}

/// Interprets a response to a request in `format`, or to `alive_url`. Its text is shown only for
/// Alertmanager: other servers may repeat the URL or the key, which are secrets (S11).
pub fn delivery(response: &ClientResponse, format: Option<HttpFormat>) -> Delivery {
    let (code, body) = (response.code, String::from_utf8_lossy(&response.body));
    if (200..300).contains(&code) {
        let ignored = IGNORED.iter().find(|(known, _)| *known == body.trim());
        return ignored.map_or(Delivery::Accepted, |(_, why)| {
            Delivery::Failed((*why).into())
        });
    }
    let mut why = format!("HTTP {code}");
    match response.header("location") {
        Some(url) if url.starts_with("https://") => {
            why += ": redirects are not followed; configure the https:// URL instead";
        }
        _ if format == Some(HttpFormat::Alertmanager) => {
            let words = format!(" {} {}", response.reason, body.trim());
            why.extend(words.chars().take(WORDS_CHARS_MAX));
        }
        _ => {}
    }
    let why = escaped(why.trim());
    // These concern the request's body, which will not change. The cause of any other may be removed.
    match code {
        400 | 413 | 415 | 422 => Delivery::Refused(why),
        _ => Delivery::Failed(why),
    }
}

/// Interprets a response that either the server or `proxy` may have sent. The text of a proxy's error
/// page repeats the URL, so it is not shown (S11).
pub fn forwarded_delivery(response: &ClientResponse, proxy: &Endpoint) -> Delivery {
    let from = |why| format!("{why} (from the target or the proxy {proxy})");
    match delivery(response, None) {
        Delivery::Failed(why) => Delivery::Failed(from(why)),
        Delivery::Refused(why) => Delivery::Refused(from(why)),
        other => other,
    }
}

#[cfg(test)]
mod tests;
