//! Selects the lines of a log that explain why a server does not run or stream. Pure.
//!
//! A log contains statements and configuration, and so secrets. A line is therefore quoted only if it is
//! known to be harmless: its writer and its first words must be on a list, which a translated message is not.

use std::collections::BTreeSet;

use crate::util::text::escaped;

const LINES_MAX: usize = 5;
const LINE_CHARS_MAX: usize = 240;

/// Messages that only the postmaster or the startup process writes. They reveal its process ID.
const OF_SERVER: [&str; 9] = [
    "starting PostgreSQL ",
    "database system is ",
    "database system was ",
    "received SIGHUP",
    "startup process (PID",
    "entering standby mode",
    "redo starts at",
    "waiting for WAL to become available",
    "started streaming WAL",
];

/// Errors that no session writes, so that their process need not be known. Some have the severity LOG.
const OF_REPLICATION: [&str; 10] = [
    "could not connect to the primary server",
    "streaming replication receiver ",
    "could not receive data from WAL stream",
    "could not start WAL streaming",
    "terminating walreceiver due to timeout",
    "database system identifier differs",
    "highest timeline ",
    "new timeline ",
    "requested timeline ",
    "could not locate a valid checkpoint",
];

/// The first words of the other errors of the postmaster and the startup process.
const OF_STARTUP: [&str; 14] = [
    "could not ",
    "private key file ",
    "data directory ",
    "directory ",
    "lock file ",
    "configuration file ",
    "syntax error in file ",
    "unrecognized configuration parameter ",
    "invalid ",
    "recovery ",
    "hot standby ",
    "database files are incompatible",
    "WAL ",
    "this host lacks ",
];

/// Each begins a part of a message that can repeat a value of the configuration.
const BEFORE_VALUE: [&str; 7] = [
    ": \"",
    ", near ",
    " syntax",
    "method \"",
    "option",
    " after \"",
    "password=",
];

/// The errors that Patroni logs with the level INFO.
const OF_PATRONI: [&str; 2] = [
    "data dir for the cluster is not empty",
    "pg_rewind exit code=",
];

/// The lines without a prefix: the output of tools, and the last line of some tracebacks.
const UNPREFIXED: [&str; 11] = [
    "patroni.api.RestApiConfigError: Failed to load REST API TLS configuration: ",
    "psycopg.OperationalError: ",
    "psycopg2.OperationalError: ",
    "pg_rewind: error: ",
    "pg_rewind: fatal: ",
    "pg_basebackup: error: ",
    "FATAL:  this host lacks ",
    "OSError: ",
    "PermissionError: ",
    "FileNotFoundError: ",
    "ssl.SSLError: ",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LogSource {
    /// The journal has only the lines since the fault began.
    Journal,
    File,
}

/// The start of the fault, as `2027-01-04 21:00:00 CET` in two time zones.
pub(super) struct Since {
    pub(super) local: String,
    pub(super) utc: String,
}

impl Since {
    /// Returns whether a line was logged since then, if it has a time in a known zone. Patroni names none.
    fn includes(&self, line: &str) -> Option<bool> {
        let time = line
            .get(..19)
            .filter(|it| it.starts_with("20") && it.get(13..14) == Some(":"))?;
        let zone = line.split(' ').nth(2)?;
        let start = match zone {
            "UTC" | "GMT" => &self.utc,
            _ if zone.ends_with(':') || self.local.get(20..) == Some(zone) => &self.local,
            _ => return None,
        };
        Some(time >= start.get(..19)?)
    }
}

/// One line of PostgreSQL's.
struct PostgresLine<'a> {
    pid: &'a str,
    severity: &'a str,
    message: &'a str,
}

impl<'a> PostgresLine<'a> {
    /// Reads a line whose prefix has the process ID in brackets, as the default has.
    fn parse(line: &'a str) -> Option<Self> {
        let (prefix, message) = line.split_once(":  ").filter(|_| line.starts_with("20"))?;
        let (pid, _) = prefix.split_once('[')?.1.split_once([']', '-'])?;
        let severity = prefix.rsplit(' ').next()?;
        // The prefix of a session can contain its user's text.
        let is_plain = prefix.split(' ').count() == 5;
        is_plain.then_some(Self {
            pid,
            severity,
            message,
        })
    }

    fn error(&self, servers: &BTreeSet<&str>) -> Option<String> {
        let is_of_startup = servers.contains(self.pid) && begins(self.message, &OF_STARTUP);
        let is_error = match self.severity {
            "FATAL" | "PANIC" => is_of_startup,
            // The end of the WAL is an invalid record too.
            "LOG" => {
                is_of_startup && !begins(self.message, &["invalid record", "recovery ", "WAL "])
            }
            _ => return None,
        };
        let is_error = is_error || begins(self.message, &OF_REPLICATION);
        is_error.then(|| format!("{}: {}", self.severity, before(self.message, &BEFORE_VALUE)))
    }
}

/// Returns the last few distinct errors, escaped, the oldest first.
pub(super) fn errors(log: &str, source: LogSource, since: &Since) -> Vec<String> {
    let servers = BTreeSet::from_iter(log.lines().filter_map(server_process));
    let (mut found, mut is_recent) = (Vec::<String>::new(), source == LogSource::Journal);
    for line in log.lines() {
        if line.starts_with("20") {
            is_recent = since.includes(line).unwrap_or(source == LogSource::Journal);
        }
        let error = match PostgresLine::parse(line) {
            Some(line) => line.error(&servers),
            None if source == LogSource::Journal => error_of_patroni(line),
            None => None,
        };
        if let Some(error) = error.filter(|_| is_recent) {
            let error = escaped(&String::from_iter(error.chars().take(LINE_CHARS_MAX)));
            found.retain(|it| !is_repetition(it, &error));
            found.push(error);
            found.drain(..found.len().saturating_sub(LINES_MAX));
        }
    }
    found
}

/// Returns the process ID of a postmaster or a startup process, if the line reveals one.
fn server_process(line: &str) -> Option<&str> {
    match PostgresLine::parse(line) {
        Some(it) => (it.severity == "LOG" && begins(it.message, &OF_SERVER)).then_some(it.pid),
        None => line
            .split_once(" INFO: postmaster pid=")
            .map(|(_, pid)| pid.trim()),
    }
}

fn error_of_patroni(line: &str) -> Option<String> {
    let mut words = line
        .splitn(4, ' ')
        .skip(2)
        .filter(|_| line.starts_with("20"));
    let (level, message) = words.next().zip(words.next()).unwrap_or(("", line));
    let message = message.strip_prefix(" stderr=").unwrap_or(message);
    let is_error = match level {
        "ERROR:" | "CRITICAL:" => true,
        "INFO:" if begins(message, &OF_PATRONI) => !message.ends_with("=0"),
        "INFO:" | "" => begins(message, &UNPREFIXED),
        _ => false,
    };
    // Patroni appends commands as lists, and settings as mappings.
    let message = before(
        before(
            message,
            &["['", "{", "://", "Failed to execute ", "DETAIL", "CONTEXT"],
        ),
        &BEFORE_VALUE,
    );
    (is_error && !message.is_empty()).then(|| message.into())
}

fn begins(text: &str, starts: &[&str]) -> bool {
    starts.iter().any(|it| text.starts_with(it))
}

/// Returns `text` up to the first of `ends`.
fn before<'a>(text: &'a str, ends: &[&str]) -> &'a str {
    let end = ends.iter().filter_map(|it| text.find(it)).min();
    text.get(..end.unwrap_or(text.len()))
        .unwrap_or_default()
        .trim_end()
}

/// A repeated error has other positions and process IDs.
fn is_repetition(one: &str, other: &str) -> bool {
    let words = |it: &'_ str| String::from_iter(it.chars().filter(|c| !c.is_ascii_hexdigit()));
    words(one) == words(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: &str = "2027-01-04 20:00:09.120 UTC";

    fn selected(source: LogSource, log: &str) -> Vec<String> {
        let since = Since {
            local: "2027-01-04 21:00:00 CET".into(),
            utc: "2027-01-04 20:00:00 UTC".into(),
        };
        let log = log
            .replace("NOW", NOW)
            .replace("PATRONI", "2027-01-04 21:00:09,120");
        errors(
            &format!("{NOW} [7] LOG:  starting PostgreSQL 17\n{log}"),
            source,
            &since,
        )
    }

    #[test]
    fn only_harmless_parts_of_the_servers_own_errors_are_quoted() {
        for (line, expected) in [
            (
                "NOW [7] FATAL:  could not load private key file \"k\": denied",
                "FATAL: could not load private key file \"k\": denied",
            ),
            (
                "NOW [8] LOG:  new timeline 2 forked off",
                "LOG: new timeline 2 forked off",
            ),
            (
                "NOW [7] LOG:  invalid value for parameter \"a\": \"SECRET\"",
                "LOG: invalid value for parameter \"a\"",
            ),
            (
                "NOW [7] LOG:  syntax error in file \"f\" line 3, near token \"SECRET\"",
                "LOG: syntax error in file \"f\" line 3",
            ),
            (
                "NOW [7] LOG:  invalid authentication method \"SECRET\"",
                "LOG: invalid authentication",
            ),
            (
                "PATRONI ERROR: Failed to rewind from healthy primary: pg1",
                "Failed to rewind from healthy primary: pg1",
            ),
            (
                "PATRONI INFO:  stderr=pg_rewind: error: no file",
                "pg_rewind: error: no file",
            ),
            (
                "PATRONI ERROR: Exception in ['hook', 'SECRET']",
                "Exception in",
            ),
            ("PATRONI ERROR: a\u{1b}[2J", "a\\u{1b}[2J"),
            ("PATRONI INFO: pg_rewind exit code=0", ""),
            ("PATRONI ERROR: Failed to execute hook SECRET", ""),
            ("NOW [8] FATAL:  invalid input SECRET", ""),
            ("NOW [7] DETAIL:  could not SECRET", ""),
            ("NOW [7] STATEMENT:  SELECT 'x ERROR: SECRET'", ""),
            ("NOW [7] CONTEXT:  line 3: SECRET", ""),
            ("NOW [8] app@app FATAL:  new timeline SECRET", ""),
            ("NOW [7] FATAL:  valeur invalide : SECRET", ""),
            ("NOW [7] LOG:  invalid record length at 0/3", ""),
            ("    password: SECRET", ""),
            (
                "2027-01-04 19:59:59.000 UTC [7] FATAL:  could not start",
                "",
            ),
            (
                "2027-01-04 20:59:59,000 ERROR: old\npg_rewind: error: old",
                "",
            ),
        ] {
            assert_eq!(
                selected(LogSource::Journal, line).concat(),
                expected,
                "{line}"
            );
        }
    }

    #[test]
    fn file_is_quoted_only_where_its_time_zone_is_known() {
        for (time, is_quoted) in [
            (NOW, true),
            ("2027-01-04 21:00:09 CET", true),
            ("2027-01-04 23:00:09 MSK", false),
        ] {
            let found = selected(
                LogSource::File,
                &format!("{time} [7] PANIC:  could not write"),
            );
            assert_eq!(found.len(), usize::from(is_quoted), "{time}");
        }
    }

    #[test]
    fn repetitions_and_floods_are_bounded() {
        let repeated = (0..99).map(|it| format!("NOW [{it}] LOG:  new timeline 2 at 0/{it:X}\n"));
        assert_eq!(
            selected(LogSource::Journal, &String::from_iter(repeated)),
            ["LOG: new timeline 2 at 0/62"]
        );
        let distinct = (0..99).map(|it| format!("PATRONI ERROR: {}\n", "x".repeat(9 * it)));
        let found = selected(LogSource::Journal, &String::from_iter(distinct));
        assert!(found.len() == LINES_MAX && found.iter().all(|it| it.len() <= LINE_CHARS_MAX));
    }
}
