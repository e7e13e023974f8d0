//! The section `pg_witness` of Patroni's dynamic configuration, which Patroni stores and ignores.

use std::time::Duration;

use super::values::{is_on, milliseconds};
use crate::util::format::in_sentence;
use crate::util::json::Object;
use crate::util::limits::{
    FAILURE_TIMEOUT_DEFAULT, FAILURE_TIMEOUT_MAX, FAILURE_TIMEOUT_MIN, STALL_TIMEOUT_MAX,
    STALL_TIMEOUT_MIN,
};

const SWITCH: &str = "fast_failover";
const TIMEOUT: &str = "failure_timeout";
const STALL_TIMEOUT: &str = "stall_timeout";

/// The number of keys that are read from the section.
const KEYS_MAX: usize = 16;

/// Whether the operator has enabled fast failover.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum FastFailoverSetting {
    /// Fast failover is disabled.
    #[default]
    Off,
    /// Fast failover is enabled, with this `failure_timeout`.
    On(Duration),
    /// Fast failover is disabled, because the section has this error.
    Invalid(String),
}

impl FastFailoverSetting {
    /// Reads the setting from the dynamic configuration.
    pub(in crate::patroni) fn read(config: &Object<'_>) -> Self {
        let Some(section) = config.object("pg_witness") else {
            let scalar = scalar(config, "pg_witness");
            return scalar.map_or(Self::Off, |_| {
                Self::Invalid(format!(
                    "pg_witness must be a section with the key {SWITCH}"
                ))
            });
        };
        Self::of_section(&section).unwrap_or_else(Self::Invalid)
    }

    fn of_section(section: &Object<'_>) -> Result<Self, String> {
        let keys = section.names(KEYS_MAX);
        if let Some(key) = keys
            .iter()
            .find(|key| !matches!(key.as_str(), SWITCH | TIMEOUT | STALL_TIMEOUT))
        {
            let key = in_sentence(key);
            return Err(format!(
                "pg_witness.{key} is unknown; the keys are {SWITCH}, {TIMEOUT} and {STALL_TIMEOUT}"
            ));
        }
        let has = |key| keys.iter().any(|it| it == key);
        if !is_on(section, SWITCH) {
            let is_off = !has(SWITCH) || is_off(section, SWITCH);
            return is_off
                .then_some(Self::Off)
                .ok_or_else(|| invalid(section, SWITCH, "write true or false"));
        }
        if !has(TIMEOUT) {
            return Ok(Self::On(FAILURE_TIMEOUT_DEFAULT));
        }
        timeout(section, TIMEOUT, FAILURE_TIMEOUT_MIN, FAILURE_TIMEOUT_MAX).map(Self::On)
    }
}

/// Whether the operator has enabled stall failover. An error in another key does not affect it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum StallTimeout {
    /// Stall failover is disabled.
    #[default]
    Off,
    /// Stall failover is enabled, with this `stall_timeout`.
    On(Duration),
    /// Stall failover is disabled, because the value has this error.
    Invalid(String),
}

impl StallTimeout {
    /// Reads the setting from the dynamic configuration.
    pub(in crate::patroni) fn read(config: &Object<'_>) -> Self {
        let section = config.object("pg_witness").unwrap_or_default();
        let is_set = section.names(KEYS_MAX).iter().any(|it| it == STALL_TIMEOUT);
        if !is_set || is_off(&section, STALL_TIMEOUT) {
            return Self::Off;
        }
        let timeout = timeout(
            &section,
            STALL_TIMEOUT,
            STALL_TIMEOUT_MIN,
            STALL_TIMEOUT_MAX,
        );
        timeout.map_or_else(Self::Invalid, Self::On)
    }
}

fn is_off(section: &Object<'_>, key: &str) -> bool {
    let word = scalar(section, key).unwrap_or_default().to_lowercase();
    matches!(&*word, "off" | "false" | "no" | "0")
}

fn invalid(section: &Object<'_>, key: &str, remedy: &str) -> String {
    let value = scalar(section, key).map_or("not a single value".into(), |it| in_sentence(&it));
    format!("pg_witness.{key} is {value}; {remedy}")
}

/// Reads a time from `min` to `max`. Without a unit it is in seconds, like Patroni's own timeouts.
fn timeout(
    section: &Object<'_>,
    key: &str,
    min: Duration,
    max: Duration,
) -> Result<Duration, String> {
    let timeout = match scalar(section, key).and_then(|it| it.trim().parse().ok()) {
        Some(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        None => milliseconds(section, &[key]),
    };
    timeout
        .filter(|it| (min..=max).contains(it))
        .ok_or_else(|| {
            let (min, max) = (min.as_secs_f64(), max.as_secs_f64());
            invalid(section, key, &format!("write seconds from {min} to {max}"))
        })
}

/// Returns a string, a number or a boolean as text.
fn scalar(object: &Object<'_>, key: &str) -> Option<String> {
    let text = object.get::<String>(&[key]);
    let text = text.or_else(|| Some(object.get::<bool>(&[key])?.to_string()));
    text.or_else(|| Some(object.get::<f64>(&[key])?.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_value_leaves_the_option_off_and_is_named() {
        let on =
            |timeout: &str| format!(r#"{{"fast_failover": true, "failure_timeout": {timeout}}}"#);
        for (section, expected) in [
            ("null".into(), "Off"),
            (r#"{"failure_timeout": 3}"#.into(), "Off"),
            (r#"{"fast_failover": "OFF"}"#.into(), "Off"),
            (r#"{"fast_failover": "on"}"#.into(), "On(2s)"),
            (on("1.5"), "On(1.5s)"),
            (on(r#""3""#), "On(3s)"),
            (on(r#""2500ms""#), "On(2.5s)"),
            (
                on("0.1"),
                "failure_timeout is 0.1; write seconds from 1.5 to 10",
            ),
            (on("2000"), "failure_timeout is 2000; write"),
            (on(r#""NaN""#), "failure_timeout is NaN; write"),
            (on("[2]"), "failure_timeout is not a single value; write"),
            (
                r#"{"fast_failover": "maybe"}"#.into(),
                "is maybe; write true or false",
            ),
            (
                r#"{"fastfailover": true}"#.into(),
                "fastfailover is unknown",
            ),
            ("true".into(), "must be a section"),
        ] {
            let config = format!(r#"{{"pg_witness": {section}}}"#);
            let found = FastFailoverSetting::read(&Object::parse(&config).unwrap());
            assert!(
                format!("{found:?}").contains(expected),
                "{section}: {found:?}"
            );
        }
    }

    #[test]
    fn stall_timeout_and_fast_failover_are_independent() {
        for (value, expected) in [
            ("10", "On(10s)"),
            (r#""1min""#, "On(60s)"),
            ("0", "Off"),
            ("false", "Off"),
            ("3", "stall_timeout is 3; write seconds from 5 to 600"),
            ("true", "stall_timeout is true; write"),
            ("-10", "stall_timeout is -10; write"),
            ("{}", "stall_timeout is not a single value"),
        ] {
            let config =
                format!(r#"{{"pg_witness": {{"fast_failover": true, "stall_timeout": {value}}}}}"#);
            let config = Object::parse(&config).unwrap();
            let found = format!("{:?}", StallTimeout::read(&config));
            assert!(found.contains(expected), "{value}: {found}");
            assert_eq!(
                FastFailoverSetting::read(&config),
                FastFailoverSetting::On(FAILURE_TIMEOUT_DEFAULT)
            );
        }
    }
}
