//! Finds the errors of PostgreSQL's own processes, with any `log_line_prefix`. Pure.
//!
//! A prefix need not say which process has written a line, so the surrounding lines decide. The errors of
//! sessions are left out, because they are many, and can contain their users' data.

use std::collections::BTreeSet;

use super::harmless;

/// After these messages no session exists, until PostgreSQL is ready. Patroni logs the first.
const CLOSING: [&str; 5] = [
    "postmaster pid=",
    "starting PostgreSQL",
    "database system was ",
    "database system is shut down",
    "all server processes terminated",
];

/// After these, sessions can exist. Patroni's message is not translated.
const OPENING: [&str; 2] = ["database system is ready", "no action"];

/// These messages directly follow the end of the startup process, or of the WAL receiver.
const AFTER_EXIT: [&str; 2] = ["startup process (PID", "waiting for WAL"];

/// The words that mark a message as one about the WAL or its replication, as a WAL position does.
const WAL_WORDS: [&str; 7] = [
    "WAL",
    "pg_wal",
    "walreceiver",
    "timeline",
    "primary",
    "record",
    "log segment",
];

/// A server that works logs these too. The end of its WAL is a record with an invalid length.
const ROUTINE: [&str; 16] = [
    "the database system is ",
    "terminating connection ",
    "terminating walreceiver process ",
    "starting ",
    "listening on ",
    "database system is ",
    "database system was ",
    "entering standby mode",
    "redo ",
    "consistent recovery state",
    "completed backup recovery",
    "recovery restart point",
    "invalid record length",
    "started streaming",
    "restarted WAL streaming",
    "waiting for WAL",
];

/// One message, with the information from the lines that belong to it.
struct Report<'a> {
    line: usize,
    severity: &'a str,
    message: &'a str,
    /// The line of a configuration file that has caused it.
    place: Option<&'a str>,
    is_of_session: bool,
}

/// Returns a line of PostgreSQL's up to the end of its label, and the text after that.
pub(super) fn split(line: &str) -> Option<(&str, &str)> {
    let mut parts = line
        .match_indices(":  ")
        .filter_map(|(at, _)| line.split_at_checked(at));
    let (start, text) = parts.find(|(it, _)| it.trim_end().ends_with(char::is_alphabetic))?;
    let text = text.get(3..)?;
    // With log_error_verbosity = verbose, an SQLSTATE comes first.
    let is_code = |it: &str| it.len() == 5 && it.contains(|c: char| c.is_ascii_digit());
    let coded = text.split_once(": ").filter(|(code, _)| is_code(code));
    Some((start, coded.map_or(text, |(_, text)| text)))
}

/// Returns the label of a line of PostgreSQL's, such as `FATAL` or `DETAIL`, and the text after it.
pub(super) fn labeled(line: &str) -> Option<(&str, &str)> {
    let (start, text) = split(line)?;
    Some((start.rsplit(|c: char| !c.is_alphabetic()).next()?, text))
}

fn reports<'a>(lines: &[&'a str]) -> Vec<Report<'a>> {
    let mut reports = Vec::<Report<'a>>::new();
    for (line, text) in lines.iter().enumerate() {
        let of_patroni = || Some(("", text.split_once("INFO: ")?.1));
        match (labeled(text).or_else(of_patroni), reports.last_mut()) {
            (None | Some(("DETAIL" | "HINT" | "LOCATION" | "BACKTRACE", _)), _) => {}
            (Some(("STATEMENT" | "QUERY", _)), Some(last)) => last.is_of_session = true,
            (Some(("CONTEXT", context)), Some(last)) => {
                last.place = Some(context).filter(|it| it.starts_with("line "));
                last.is_of_session |= ["function", "SQL", "COPY"]
                    .iter()
                    .any(|it| context.contains(it));
            }
            (Some((severity, message)), _) => reports.push(Report {
                line,
                severity,
                message,
                place: None,
                is_of_session: false,
            }),
        }
    }
    reports
}

impl Report<'_> {
    fn begins(&self, starts: &[&str]) -> bool {
        starts.iter().any(|it| self.message.starts_with(it))
    }

    fn quotation(&self) -> (usize, String) {
        let text = match self.severity {
            "LOG" => harmless::part_of_log(self.message),
            _ => harmless::part(self.message),
        };
        let place = self.place.map(|it| format!(" ({})", harmless::part(it)));
        let quotation = format!("{}: {text}{}", self.severity, place.unwrap_or_default());
        (self.line, quotation)
    }

    fn is_about_wal(&self) -> bool {
        let (_, text) = self.quotation();
        let is_hex = |it: &str| u32::from_str_radix(it, 16).is_ok();
        let is_position = |it: &str| {
            it.split_once('/')
                .is_some_and(|(a, b)| is_hex(a) && is_hex(b))
        };
        WAL_WORDS.iter().any(|it| text.contains(it)) || text.split([' ', ':']).any(is_position)
    }
}

/// Returns the number of each line that reports such an error, and its quotation.
pub(super) fn errors(lines: &[&str]) -> Vec<(usize, String)> {
    let (mut found, mut complaints) = (Vec::new(), BTreeSet::new());
    let (mut has_sessions, mut previous) = (true, None::<Report<'_>>);
    let reports = reports(lines).into_iter();
    for report in reports.filter(|it| !it.is_of_session || it.severity == "PANIC") {
        if matches!(report.severity, "LOG" | "") {
            has_sessions = has_sessions && !report.begins(&CLOSING) || report.begins(&OPENING);
        }
        let earlier = |severity| previous.as_ref().filter(|it| it.severity == severity);
        let is_routine = report.begins(&ROUTINE);
        match report.severity {
            "FATAL" if is_routine => continue,
            // The postmaster logs the cause, and then a fatal error about its effect.
            "FATAL" | "PANIC" if !has_sessions => {
                found.extend(
                    earlier("LOG")
                        .into_iter()
                        .chain([&report])
                        .map(Report::quotation),
                );
            }
            "PANIC" => found.push(report.quotation()),
            "FATAL" if report.is_about_wal() => found.push(report.quotation()),
            "LOG" if report.begins(&AFTER_EXIT) && earlier("FATAL").is_some() => {
                found.extend(earlier("FATAL").map(Report::quotation));
            }
            // A complaint that recurs with the same position means that replay does not get past it.
            "LOG" if !is_routine => {
                let is_repeated = report.is_about_wal() && !complaints.insert(report.message);
                if is_repeated || report.message.contains(") was terminated by signal") {
                    found.push(report.quotation());
                }
            }
            "" | "WARNING" => continue,
            _ => {}
        }
        previous = (!is_routine).then_some(report);
    }
    found
}
