use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};

use super::alertmanager::NO_END;
use super::*;
use crate::api::notify::notification::NotificationEvent;

fn notification(event: NotificationEvent) -> Notification {
    Notification {
        alarm: String::new(),
        event,
        cluster: "orders".into(),
        witness: "w1".into(),
        title: "orders: \"a\"\nb".into(),
        text: "No. \u{e9}".into(),
        since: UNIX_EPOCH,
        at: UNIX_EPOCH + Duration::from_secs(60),
        until: UNIX_EPOCH + Duration::from_secs(30),
        sequence: 1,
    }
}

fn body(notification: &Notification, format: HttpFormat) -> Value {
    let key = Secret::verbatim("key");
    let post = post(notification, format, Some(&key));
    assert_eq!(post.token.is_none(), format == HttpFormat::PagerDuty);
    serde_json::from_str(&post.body).unwrap()
}

#[test]
fn end_of_a_problem_has_the_labels_of_its_beginning() {
    let alert = |event| body(&notification(event), HttpFormat::Alertmanager)[0].take();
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
fn alert_that_was_delayed_has_not_expired_but_its_resolution_has() {
    let later = UNIX_EPOCH + Duration::from_secs(86_400);
    for (event, end) in [
        (NotificationEvent::Failover, "1970-01-02T01:00:00.000Z"),
        (NotificationEvent::WritesResumed, "1970-01-01T00:00:30.000Z"),
    ] {
        let alerts = body(
            &notification(event).sent_at(later),
            HttpFormat::Alertmanager,
        );
        assert_eq!(alerts[0]["endsAt"], end);
    }
}

#[test]
fn second_failover_is_another_alert() {
    let first = notification(NotificationEvent::Failover);
    // The numbers restart if the history is lost.
    let later = Notification {
        since: first.at,
        ..first.clone()
    };
    let simultaneous = Notification {
        sequence: 2,
        ..first.clone()
    };
    for (format, pointer) in [
        (HttpFormat::Alertmanager, "/0/labels"),
        (HttpFormat::Json, "/groupKey"),
        (HttpFormat::PagerDuty, "/dedup_key"),
    ] {
        let identity = |it| body(it, format).pointer(pointer).unwrap().clone();
        assert_ne!(identity(&first), identity(&later), "{format}");
        assert_ne!(identity(&first), identity(&simultaneous), "{format}");
    }
}

#[test]
fn webhook_has_our_fields_and_those_of_alertmanager() {
    for (event, status, ends_at) in [
        (NotificationEvent::FailoverImpossible, "firing", NO_END),
        (
            NotificationEvent::FailoverPossible,
            "resolved",
            "1970-01-01T00:00:30.000Z",
        ),
    ] {
        let body = body(&notification(event), HttpFormat::Json);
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
fn chat_message_has_only_text_without_mentions() {
    let notification = Notification {
        title: "<!channel> & @Here".into(),
        text: "restart patroni@orders".into(),
        ..notification(NotificationEvent::Failover)
    };
    let text = "&lt;!channel&gt; &amp; @\u{200b}Here\nrestart patroni@orders";
    assert_eq!(
        body(&notification, HttpFormat::Slack),
        json!({"text": text})
    );
}

#[test]
fn pagerduty_resolves_the_alert_that_it_triggered() {
    let event = |event| body(&notification(event), HttpFormat::PagerDuty);
    let triggered = event(NotificationEvent::WritesDown);
    let key = &triggered["dedup_key"];
    let payload = json!({
        "summary": "orders: \"a\"\nb", "source": "w1", "severity": "critical", "group": "orders",
        "timestamp": "1970-01-01T00:00:00.000Z", "class": "writes-down",
        "custom_details": {"text": "No. \u{e9}"},
    });
    assert_eq!(
        triggered,
        json!({"routing_key": "key", "event_action": "trigger", "dedup_key": key, "payload": payload})
    );
    assert_eq!(
        event(NotificationEvent::WritesResumed),
        json!({"routing_key": "key", "event_action": "resolve", "dedup_key": key})
    );
}

#[test]
fn title_for_ntfy_stays_in_its_header() {
    let post = post(
        &notification(NotificationEvent::Failover),
        HttpFormat::Ntfy,
        None,
    );
    assert!(
        post.headers
            .contains(&("Title", "orders: \"a\"\\nb".into()))
    );
    assert!(post.headers.contains(&("Priority", "high".into())));
    assert_eq!(post.body, "No. \u{e9}");
}

#[test]
fn response_decides_whether_to_retry() {
    let alertmanager = Some(HttpFormat::Alertmanager);
    let failed = |why: &str| Delivery::Failed(why.into());
    let response = |code, body: &str| ClientResponse {
        code,
        reason: "Why".into(),
        body: body.into(),
        ..ClientResponse::default()
    };
    let long = "a".repeat(9_999);
    let shortened = format!("HTTP 500 Why {}", &long[..WORDS_CHARS_MAX - 5]);
    let refused = Delivery::Refused("HTTP 400 Why no\\nfield".into());
    for (code, body, format, expected) in [
        (200, "OK", None, Delivery::Accepted),
        (204, "", alertmanager, Delivery::Accepted),
        (200, "OK (not found)", None, failed(IGNORED[0].1)),
        (400, "no\nfield\n", alertmanager, refused),
        (401, "", alertmanager, failed("HTTP 401 Why")),
        (500, &long, alertmanager, failed(&shortened)),
        (404, "/hunter2", Some(HttpFormat::Json), failed("HTTP 404")),
    ] {
        assert_eq!(delivery(&response(code, body), format), expected);
    }
    let mut moved = response(301, "");
    moved
        .headers
        .push(("Location".into(), "https://x/hunter2".into()));
    let why = "HTTP 301: redirects are not followed; configure the https:// URL instead";
    assert_eq!(delivery(&moved, None), failed(why));
}
