//! The format of the file `notifications`. Pure.
//!
//! Each line is a JSON object, so that a later version can add keys, and a damaged line loses only
//! itself.

use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::Serialize;

use super::{SavedState, Undelivered};
use crate::api::notify::notification::{Notification, NotificationEvent, ProblemKey};
use crate::util::json::Object;
use crate::util::json::encode;

/// The end of the year 9999, in milliseconds since 1970. Later times cannot be formatted.
const TIME_MS_MAX: u64 = 253_402_300_799_999;

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct ProgressRecord<'a> {
    last_failover: Option<u64>,
    alarms: Vec<AlarmRecord<'a>>,
}

/// An alarm whose end has not been reported.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct AlarmRecord<'a> {
    event: &'static str,
    alarm: &'a str,
    since_ms: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct UndeliveredRecord<'a> {
    target: &'a str,
    destination: u64,
    /// Separated by commas, which no mail address contains.
    settled: String,
    event: &'static str,
    alarm: &'a str,
    cluster: &'a str,
    witness: &'a str,
    title: &'a str,
    text: &'a str,
    since_ms: u64,
    at_ms: u64,
    until_ms: u64,
    sequence: u64,
}

/// Returns the content of the file.
pub(super) fn text(state: &SavedState) -> String {
    let open = state.reported.open.iter();
    let alarms = Vec::from_iter(
        open.filter(|(it, _)| !it.alarm.is_empty())
            .map(|(key, since)| AlarmRecord {
                event: key.event.as_str(),
                alarm: &key.alarm,
                since_ms: ms(*since),
            }),
    );
    if state.reported.last_failover.is_none() && alarms.is_empty() && state.undelivered.is_empty() {
        return String::new();
    }
    let progress = encode(&ProgressRecord {
        last_failover: state.reported.last_failover,
        alarms,
    });
    let lines = progress
        .into_iter()
        .chain(state.undelivered.iter().filter_map(line));
    lines.map(|line| line + "\n").collect()
}

/// Returns the state in the file, without the problems that have a marker, and the number of damaged lines.
pub(super) fn parse(text: &str) -> (SavedState, usize) {
    let (mut state, mut damaged) = (SavedState::default(), 0_usize);
    for (index, object) in text.lines().map(Object::parse).enumerate() {
        match object {
            Some(progress) if index == 0 => {
                state.reported.last_failover = progress.get(&["last-failover"]);
                state.reported.open = progress
                    .objects("alarms")
                    .filter_map(|it| open_alarm(&it))
                    .collect();
            }
            _ => match object.as_ref().and_then(undelivered) {
                Some(undelivered) => state.undelivered.push(undelivered),
                None => damaged = damaged.saturating_add(1),
            },
        }
    }
    (state, damaged)
}

fn ms(time: SystemTime) -> u64 {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(TIME_MS_MAX)
}

fn time(json: &Object<'_>, name: &str) -> Option<SystemTime> {
    let ms = json.get(&[name]).filter(|ms| *ms <= TIME_MS_MAX)?;
    UNIX_EPOCH.checked_add(Duration::from_millis(ms))
}

fn open_alarm(json: &Object<'_>) -> Option<(ProblemKey, SystemTime)> {
    let key = ProblemKey {
        event: NotificationEvent::named(&json.get::<String>(&["event"])?)?,
        alarm: json.get(&["alarm"])?,
    };
    Some((key, time(json, "since-ms")?))
}

fn line(undelivered: &Undelivered) -> Option<String> {
    let notification = &undelivered.notification;
    encode(&UndeliveredRecord {
        target: &undelivered.target,
        destination: undelivered.destination,
        settled: undelivered.settled.join(","),
        event: notification.event.as_str(),
        alarm: &notification.alarm,
        cluster: &notification.cluster,
        witness: &notification.witness,
        title: &notification.title,
        text: &notification.text,
        since_ms: ms(notification.since),
        at_ms: ms(notification.at),
        until_ms: ms(notification.until),
        sequence: notification.sequence,
    })
}

fn undelivered(json: &Object<'_>) -> Option<Undelivered> {
    let text = |name| json.get::<String>(&[name]);
    let time = |name| time(json, name);
    Some(Undelivered {
        target: text("target")?,
        destination: json.get(&["destination"])?,
        settled: text("settled")?
            .split_terminator(',')
            .map(Into::into)
            .collect(),
        notification: Rc::new(Notification {
            event: NotificationEvent::named(&text("event")?)?,
            alarm: text("alarm").unwrap_or_default(),
            cluster: text("cluster")?,
            witness: text("witness")?,
            title: text("title")?,
            text: text("text")?,
            since: time("since-ms")?,
            at: time("at-ms")?,
            until: time("until-ms")?,
            sequence: json.get(&["sequence"])?,
        }),
    })
}
