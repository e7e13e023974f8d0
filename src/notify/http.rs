//! A notification as an HTTP request, and what the response means. Pure.
//!
//! * `json`: an object for a script, with the fields of Alertmanager's webhooks (version 4)
//!   beside our own, so that receivers of those understand it, and with `text`, which chat
//!   servers show;
//! * `alertmanager`: a list of alerts for Alertmanager itself. The alert's end is after the
//!   next reminder, so that it lasts until the notification that ends it;
//! * `ntfy`: a text with ntfy's headers.

use serde::Serialize;

use super::notification::{Delivery, Notification, NotificationEvent};
use crate::config::{HttpFormat, HttpUrl};
use crate::limits::NOTIFY_ANSWER_BYTES_MAX;
use crate::logging::utc;
use crate::secret::Secret;
use crate::status::json::encode;
use crate::text::escaped;

/// Most headers of a response.
const HEADERS_MAX: usize = 64;

/// Longest part of a response's reason and body that is shown, in characters.
const WORDS_CHARS_MAX: usize = 160;

/// In Alertmanager's webhooks, the end of an alert that has not ended.
const NO_END: &str = "0001-01-01T00:00:00Z";

#[derive(Serialize)]
struct AlertLabels<'a> {
    alertname: &'static str,
    cluster: &'a str,
    severity: &'static str,
    witness: &'a str,
}

#[derive(Serialize)]
struct AlertText<'a> {
    summary: &'a str,
    description: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Alert<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<&'static str>,
    labels: AlertLabels<'a>,
    annotations: AlertText<'a>,
    starts_at: String,
    ends_at: String,
    #[serde(rename = "generatorURL")]
    generator_url: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    fingerprint: Option<&'a str>,
}

/// The body of the format `json`, with a field for each key.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Webhook<'a> {
    event: &'static str,
    cluster: &'a str,
    witness: &'a str,
    text: &'a str,
    since: String,
    at: String,
    // From here on as in Alertmanager's webhooks.
    version: &'static str,
    group_key: &'a str,
    truncated_alerts: u64,
    status: &'static str,
    receiver: &'static str,
    group_labels: AlertLabels<'a>,
    common_labels: AlertLabels<'a>,
    common_annotations: AlertText<'a>,
    #[serde(rename = "externalURL")]
    external_url: &'static str,
    alerts: [Alert<'a>; 1],
}

fn labels(notification: &Notification) -> AlertLabels<'_> {
    let (alertname, severity) = match notification.event {
        // The name in `image/monitoring/alerts.yml`. Equal labels are one alert, so that the
        // second of these events ends the first.
        NotificationEvent::FailoverImpossible | NotificationEvent::FailoverPossible => {
            ("PgWitnessFailoverImpossible", "warning")
        }
        NotificationEvent::WritesDown | NotificationEvent::WritesResumed => {
            ("PgWitnessWritesDown", "critical")
        }
        NotificationEvent::Failover => ("PgWitnessFailover", "warning"),
        NotificationEvent::Diverged => ("PgWitnessDiverged", "warning"),
        NotificationEvent::UpdateOffered => ("PgWitnessUpdateOffered", "info"),
        NotificationEvent::UpdateOnTrial => ("PgWitnessUpdateOnTrial", "info"),
        NotificationEvent::UpdateInstalled => ("PgWitnessUpdateInstalled", "info"),
        NotificationEvent::UpdateRefused => ("PgWitnessUpdateRefused", "warning"),
        NotificationEvent::Test => ("PgWitnessTest", "info"),
    };
    AlertLabels {
        alertname,
        cluster: &notification.cluster,
        severity,
        witness: &notification.witness,
    }
}

fn annotations(notification: &Notification) -> AlertText<'_> {
    AlertText {
        summary: &notification.title,
        description: &notification.text,
    }
}

fn alertmanager(notification: &Notification) -> Option<String> {
    encode(&[Alert {
        status: None,
        labels: labels(notification),
        annotations: annotations(notification),
        starts_at: utc(notification.since),
        ends_at: utc(notification.until),
        generator_url: "",
        fingerprint: None,
    }])
}

fn webhook(notification: &Notification) -> Option<String> {
    let fingerprint = format!("{:016x}", notification.fingerprint());
    let (status, ends_at) = match notification.is_end() {
        true => ("resolved", utc(notification.until)),
        false => ("firing", NO_END.to_owned()),
    };
    encode(&Webhook {
        event: notification.event.as_str(),
        cluster: &notification.cluster,
        witness: &notification.witness,
        text: &format!("{}. {}", notification.title, notification.text),
        since: utc(notification.since),
        at: utc(notification.at),
        version: "4",
        group_key: &fingerprint,
        truncated_alerts: 0,
        status,
        receiver: "pg-witness",
        group_labels: labels(notification),
        common_labels: labels(notification),
        common_annotations: annotations(notification),
        external_url: "",
        alerts: [Alert {
            status: Some(status),
            labels: labels(notification),
            annotations: annotations(notification),
            starts_at: utc(notification.since),
            ends_at,
            generator_url: "",
            fingerprint: Some(&fingerprint),
        }],
    })
}

/// The request that posts a notification.
pub fn post(
    notification: &Notification,
    url: &HttpUrl,
    format: HttpFormat,
    token: Option<&Secret>,
) -> Vec<u8> {
    let json = "Content-Type: application/json\r\n".to_owned();
    let (headers, body) = match format {
        HttpFormat::Json => (json, webhook(notification)),
        HttpFormat::Alertmanager => (json, alertmanager(notification)),
        HttpFormat::Ntfy => {
            let (priority, tag) = match notification.event.is_warning() {
                true => ("high", "warning"),
                false => ("default", "white_check_mark"),
            };
            let headers = format!(
                "Content-Type: text/plain; charset=utf-8\r\nTitle: {}\r\nPriority: {priority}\r\n\
                 Tags: {tag}\r\n",
                escaped(&notification.title)
            );
            (headers, Some(notification.text.clone()))
        }
    };
    // A notification is far below the cap of what is encoded.
    let body = body.unwrap_or_default();
    let headers = format!("{headers}Content-Length: {}\r\n", body.len());
    let mut request = request("POST", url, &headers, token);
    request.extend_from_slice(body.as_bytes());
    request
}

/// The request that reports that all is well.
pub fn get(url: &HttpUrl) -> Vec<u8> {
    request("GET", url, "", None)
}

fn request(method: &str, url: &HttpUrl, headers: &str, token: Option<&Secret>) -> Vec<u8> {
    let mut request = format!("{method} ").into_bytes();
    request.extend_from_slice(url.path.expose());
    let version = env!("CARGO_PKG_VERSION");
    let head = format!(
        " HTTP/1.1\r\nHost: {}\r\nUser-Agent: pg-witness/{version}\r\nAccept: */*\r\n\
         Connection: close\r\n{headers}",
        url.server
    );
    request.extend_from_slice(head.as_bytes());
    if let Some(token) = token {
        request.extend_from_slice(b"Authorization: Bearer ");
        request.extend_from_slice(token.expose());
        request.extend_from_slice(b"\r\n");
    }
    request.extend_from_slice(b"\r\n");
    request
}

/// What a response means, as far as it was read; none if its head is not complete. Its words
/// are shown only with `format` Alertmanager: other servers may repeat the URL in the reason or
/// the body, and it is a secret (S11).
pub fn response(bytes: &[u8], format: Option<HttpFormat>) -> Option<Delivery> {
    let received = bytes.len();
    let bytes = without_interim(bytes);
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Response::new(&mut headers);
    let length = match head.parse(bytes) {
        Ok(httparse::Status::Complete(length)) => length,
        Ok(httparse::Status::Partial) if received < NOTIFY_ANSWER_BYTES_MAX => return None,
        _ => return Some(Delivery::Failed("the response is not HTTP".into())),
    };
    let code = head.code.unwrap_or_default();
    if (200..300).contains(&code) {
        return Some(Delivery::Accepted);
    }
    let mut headers = head.headers.iter();
    let is_secure = |header: &httparse::Header<'_>| {
        header.name.eq_ignore_ascii_case("location") && header.value.starts_with(b"https://")
    };
    if headers.any(is_secure) {
        let why = "it redirects to https://, which pg-witness does not support; name an http:// \
                   relay or proxy";
        return Some(Delivery::Failed(why.into()));
    }
    let mut why = format!("HTTP {code}");
    if format == Some(HttpFormat::Alertmanager) {
        let body = String::from_utf8_lossy(bytes.get(length..).unwrap_or_default());
        let words = format!(" {} {}", head.reason.unwrap_or_default(), body.trim());
        why.extend(words.chars().take(WORDS_CHARS_MAX));
    }
    let why = escaped(why.trim());
    // These are about the request's body, which will not change. The cause of any other may be
    // removed.
    Some(match code {
        400 | 413 | 415 | 422 => Delivery::Refused(why),
        _ => Delivery::Failed(why),
    })
}

/// What follows the interim responses (`100 Continue`), which a server may send unasked
/// (RFC 9110, 15.2).
fn without_interim(mut bytes: &[u8]) -> &[u8] {
    loop {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut head = httparse::Response::new(&mut headers);
        let parsed = head.parse(bytes);
        let is_interim = head.code.is_some_and(|code| (100..200).contains(&code));
        match parsed {
            Ok(httparse::Status::Complete(length)) if is_interim => {
                bytes = bytes.get(length..).unwrap_or_default();
            }
            _ => return bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use serde_json::{Value, json};

    use super::*;
    use crate::config::RemoteHost;

    fn url() -> HttpUrl {
        HttpUrl {
            server: RemoteHost {
                host: "fd00::5".into(),
                port: 9093,
            },
            path: Secret::verbatim("/hook?a=b"),
        }
    }

    fn notification(event: NotificationEvent) -> Notification {
        Notification {
            event,
            cluster: "orders".into(),
            witness: "w1".into(),
            title: "orders: \"a\"\nb".into(),
            text: "No. \u{e9}".into(),
            since: UNIX_EPOCH,
            at: UNIX_EPOCH + Duration::from_secs(60),
            until: UNIX_EPOCH + Duration::from_secs(30),
        }
    }

    fn sent(
        notification: &Notification,
        format: HttpFormat,
        token: Option<&Secret>,
    ) -> (String, String) {
        let request = String::from_utf8(post(notification, &url(), format, token)).unwrap();
        let (head, body) = request.split_once("\r\n\r\n").unwrap();
        assert!(head.contains(&format!("\r\nContent-Length: {}", body.len())));
        (head.into(), body.into())
    }

    #[test]
    fn a_request_has_the_url_and_the_token() {
        let (head, _) = sent(
            &notification(NotificationEvent::Test),
            HttpFormat::Json,
            Secret::new("tk_1").as_ref(),
        );
        assert!(head.starts_with("POST /hook?a=b HTTP/1.1\r\nHost: [fd00::5]:9093\r\n"));
        assert!(head.ends_with("\r\nAuthorization: Bearer tk_1"));
        let get = String::from_utf8(get(&url())).unwrap();
        assert!(get.starts_with("GET /hook?a=b HTTP/1.1\r\n") && get.ends_with("\r\n\r\n"));
    }

    #[test]
    fn the_second_alert_ends_the_first() {
        let alert = |event| {
            let (_, body) = sent(&notification(event), HttpFormat::Alertmanager, None);
            let mut alerts: Value = serde_json::from_str(&body).unwrap();
            alerts[0].take()
        };
        let begun = alert(NotificationEvent::FailoverImpossible);
        let ended = alert(NotificationEvent::FailoverPossible);
        assert_eq!(begun["labels"], ended["labels"]);
        let expected = json!({
            "labels": {"alertname": "PgWitnessFailoverImpossible", "cluster": "orders",
                       "severity": "warning", "witness": "w1"},
            "annotations": {"summary": "orders: \"a\"\nb", "description": "No. \u{e9}"},
            "startsAt": "1970-01-01T00:00:00.000Z",
            "endsAt": "1970-01-01T00:00:30.000Z",
            "generatorURL": "",
        });
        assert_eq!(begun, expected);
    }

    #[test]
    fn a_webhook_has_our_fields_and_those_of_alertmanager() {
        for (event, status, ends_at) in [
            (NotificationEvent::FailoverImpossible, "firing", NO_END),
            (
                NotificationEvent::FailoverPossible,
                "resolved",
                "1970-01-01T00:00:30.000Z",
            ),
        ] {
            let (_, body) = sent(&notification(event), HttpFormat::Json, None);
            let body: Value = serde_json::from_str(&body).unwrap();
            assert_eq!(body["event"], event.as_str());
            assert_eq!(body["text"], "orders: \"a\"\nb. No. \u{e9}");
            assert_eq!(body["status"], status);
            assert_eq!(body["alerts"][0]["status"], status);
            assert_eq!(body["alerts"][0]["endsAt"], ends_at);
            assert_eq!(body["groupKey"], body["alerts"][0]["fingerprint"]);
            assert_eq!(body["commonLabels"]["cluster"], "orders");
        }
    }

    #[test]
    fn a_title_for_ntfy_stays_in_its_header() {
        let notification = notification(NotificationEvent::Failover);
        let (head, body) = sent(&notification, HttpFormat::Ntfy, None);
        assert!(head.contains("\r\nTitle: orders: \"a\"\\nb\r\nPriority: high\r\nTags: warning"));
        assert_eq!(body, "No. \u{e9}");
    }

    #[test]
    fn a_response_says_whether_to_try_again() {
        let alertmanager = Some(HttpFormat::Alertmanager);
        let failed = |why: &str| Some(Delivery::Failed(why.into()));
        for (bytes, expected) in [
            ("", None),
            ("HTTP/1.1 200 OK\r\n", None),
            ("HTTP/1.1 200 OK\r\n\r\n", Some(Delivery::Accepted)),
            ("HTTP/1.1 100 Continue\r\n\r\n", None),
            (
                "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\n\r\n",
                Some(Delivery::Accepted),
            ),
            ("HTTP/1.0 204 No Content\r\n\r\n", Some(Delivery::Accepted)),
            (
                "HTTP/1.1 400 Bad Request\r\n\r\nno\nsuch field\n",
                Some(Delivery::Refused(
                    "HTTP 400 Bad Request no\\nsuch field".into(),
                )),
            ),
            (
                "HTTP/1.1 401 Unauthorized\r\n\r\n",
                failed("HTTP 401 Unauthorized"),
            ),
            ("HTTP/1.1 503\r\n\r\n", failed("HTTP 503")),
            (
                "HTTP/1.1 301 Moved\r\nLocation: https://x/\r\n\r\n",
                failed(
                    "it redirects to https://, which pg-witness does not support; name an http:// \
                     relay or proxy",
                ),
            ),
            ("220 mail ESMTP\r\n", failed("the response is not HTTP")),
        ] {
            assert_eq!(
                response(bytes.as_bytes(), alertmanager),
                expected,
                "{bytes}"
            );
        }
        let endless = [
            b"HTTP/1.1 200 OK\r\nA: ",
            &[b'a'; NOTIFY_ANSWER_BYTES_MAX][..],
        ]
        .concat();
        let echo = b"HTTP/1.1 404 No /hooks/hunter2\r\n\r\nCannot POST /hooks/hunter2";
        assert_eq!(response(echo, Some(HttpFormat::Json)), failed("HTTP 404"));
        let long = format!("HTTP/1.1 500 {}\r\n\r\n", "a".repeat(9_999));
        let why = format!("HTTP 500 {}", "a".repeat(WORDS_CHARS_MAX - 1));
        assert_eq!(response(long.as_bytes(), alertmanager), failed(&why));
        assert_eq!(response(&endless, None), failed("the response is not HTTP"));
    }
}
