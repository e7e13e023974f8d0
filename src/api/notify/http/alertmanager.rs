//! The bodies in Alertmanager's formats. Pure.
//!
//! * `alertmanager`: a list of alerts for its API. An alert ends after the next reminder, so it lasts
//!   until the notification that ends it;
//! * `json`: the fields of its webhooks (version 4) beside our own.

use serde::Serialize;

use crate::api::notify::notification::{Notification, NotificationEvent};
use crate::util::json::encode;
use crate::util::logging::utc;

/// In Alertmanager's webhooks, the end of an alert that has not ended.
pub(super) const NO_END: &str = "0001-01-01T00:00:00Z";

#[derive(Serialize)]
struct AlertLabels<'a> {
    alertname: &'static str,
    cluster: &'a str,
    severity: &'static str,
    witness: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    alarm: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    occurrence: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sequence: Option<String>,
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
    #[serde(skip_serializing_if = "str::is_empty")]
    alarm: &'a str,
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

/// Returns the name of the alert, and its severity.
pub(in crate::api::notify) fn name_and_severity(
    event: NotificationEvent,
) -> (&'static str, &'static str) {
    match event {
        // The name in `image/monitoring/alerts.yml`. Equal labels are one alert, so that the
        // second of these events ends the first.
        NotificationEvent::FailoverImpossible | NotificationEvent::FailoverPossible => {
            ("PgWitnessFailoverImpossible", "warning")
        }
        NotificationEvent::WritesDown | NotificationEvent::WritesResumed => {
            ("PgWitnessWritesDown", "critical")
        }
        NotificationEvent::CertificateExpiring | NotificationEvent::CertificateRenewed => {
            ("PgWitnessWatchedCertificateExpires", "warning")
        }
        NotificationEvent::ProtectionLapsed | NotificationEvent::ProtectionRestored => {
            ("PgWitnessProtectionLapsed", "warning")
        }
        NotificationEvent::AuditAlarm | NotificationEvent::AuditCleared => {
            ("PgWitnessAuditAlarm", "warning")
        }
        NotificationEvent::ConfigurationRefused | NotificationEvent::ConfigurationAccepted => {
            ("PgWitnessConfigurationRefused", "warning")
        }
        NotificationEvent::Alarm | NotificationEvent::AlarmCleared => ("PgWitnessAlarm", "warning"),
        NotificationEvent::Failover => ("PgWitnessFailover", "warning"),
        NotificationEvent::Diverged => ("PgWitnessDiverged", "warning"),
        NotificationEvent::UpdateOffered => ("PgWitnessUpdateOffered", "info"),
        NotificationEvent::UpdateOnTrial => ("PgWitnessUpdateOnTrial", "info"),
        NotificationEvent::UpdateInstalled => ("PgWitnessUpdateInstalled", "info"),
        NotificationEvent::UpdateRefused => ("PgWitnessUpdateRefused", "warning"),
        NotificationEvent::Test => ("PgWitnessTest", "info"),
    }
}

fn labels(notification: &Notification) -> AlertLabels<'_> {
    let (alertname, severity) = name_and_severity(notification.event);
    let (occurrence, sequence) = notification.occurrence().unzip();
    AlertLabels {
        alertname,
        cluster: &notification.cluster,
        severity,
        witness: &notification.witness,
        alarm: &notification.alarm,
        occurrence,
        sequence,
    }
}

fn annotations(notification: &Notification) -> AlertText<'_> {
    AlertText {
        summary: &notification.title,
        description: &notification.text,
    }
}

/// Returns a list of alerts for Alertmanager's API.
pub(super) fn alerts(notification: &Notification) -> Option<String> {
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

/// Returns the body of the format `json`.
pub(super) fn webhook(notification: &Notification) -> Option<String> {
    let fingerprint = format!("{:016x}", notification.fingerprint());
    let (status, ends_at) = match notification.is_end() {
        true => ("resolved", utc(notification.until)),
        false => ("firing", NO_END.to_owned()),
    };
    encode(&Webhook {
        event: notification.event.as_str(),
        alarm: &notification.alarm,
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
