//! Formats a record as one line of text, JSON or logfmt. Text from a peer cannot start another line
//! or another field.

use std::fmt::Write as _;
use std::time::SystemTime;

use log::Level;

use super::utc::utc;
use crate::util::text::{escaped, is_harmful};

/// How a record is written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// Time, level and message.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
    /// `key=value` pairs.
    Logfmt,
}

impl LogFormat {
    /// The formats by the names that the configuration has for them.
    pub const NAMES: [(&str, Self); 3] = [
        ("text", Self::Text),
        ("json", Self::Json),
        ("logfmt", Self::Logfmt),
    ];

    /// Returns the name of this format.
    pub fn name(self) -> &'static str {
        let mut names = Self::NAMES.iter();
        names
            .find(|(_, format)| *format == self)
            .map_or("", |n| n.0)
    }
}

/// The fields of a log line.
pub(super) struct LogLine<'a> {
    pub(super) time: SystemTime,
    pub(super) level: Level,
    /// The module that logs.
    pub(super) target: &'a str,
    /// The cluster that the message is about, where one is.
    pub(super) cluster: Option<&'a str>,
    /// The message without the cluster.
    pub(super) message: &'a str,
}

impl LogLine<'_> {
    /// Returns the line, including its newline. The journal reads the priority from a prefix, and
    /// adds its own timestamp (`sd-daemon(3)`).
    pub(super) fn line(&self, format: LogFormat, to_journal: bool) -> String {
        let mut line = String::new();
        // Writing to a String cannot fail.
        if to_journal {
            let _ = write!(line, "<{}>", priority(self.level));
        }
        let _ = match format {
            LogFormat::Text => self.text(&mut line, to_journal),
            LogFormat::Json => self.json(&mut line),
            LogFormat::Logfmt => self.logfmt(&mut line),
        };
        line.push('\n');
        line
    }

    fn text(&self, line: &mut String, to_journal: bool) -> std::fmt::Result {
        if !to_journal {
            write!(line, "{} ", utc(self.time))?;
        }
        write!(line, "{} ", self.level)?;
        if let Some(cluster) = self.cluster {
            write!(line, "{}: ", escaped(cluster))?;
        }
        line.write_str(&escaped(self.message))
    }

    fn json(&self, line: &mut String) -> std::fmt::Result {
        write!(
            line,
            "{{\"time\":\"{}\",\"level\":\"{}\",\"target\":{}",
            utc(self.time),
            self.level,
            quoted(self.target)
        )?;
        if let Some(cluster) = self.cluster {
            write!(line, ",\"cluster\":{}", quoted(cluster))?;
        }
        write!(line, ",\"message\":{}}}", quoted(self.message))
    }

    fn logfmt(&self, line: &mut String) -> std::fmt::Result {
        let (time, level) = (utc(self.time), self.level);
        write!(line, "time={time} level={level} target={}", self.target)?;
        if let Some(cluster) = self.cluster {
            write!(line, " cluster={}", word_or_quoted(cluster))?;
        }
        write!(line, " message={}", quoted(self.message))
    }
}

/// syslog's numbers (`sd-daemon(3)`).
fn priority(level: Level) -> u8 {
    match level {
        Level::Error => 3,
        Level::Warn => 4,
        Level::Info => 6,
        Level::Debug | Level::Trace => 7,
    }
}

/// Quotes a text as a JSON string, which logfmt parsers accept too.
fn quoted(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            '\n' | '\r' | '\t' => quoted.extend(c.escape_default()),
            c if is_harmful(c) => {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    // Writing to a String cannot fail.
                    let _ = write!(quoted, "\\u{unit:04x}");
                }
            }
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}

fn word_or_quoted(text: &str) -> String {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"._-:/".contains(&b);
    match !text.is_empty() && text.bytes().all(is_plain) {
        true => text.into(),
        false => quoted(text),
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    fn entry<'a>(cluster: Option<&'a str>, message: &'a str) -> LogLine<'a> {
        LogLine {
            time: UNIX_EPOCH,
            level: Level::Warn,
            target: "pg_witness::member",
            cluster,
            message,
        }
    }

    #[test]
    fn one_record_is_one_line_in_every_format() {
        let message = "peer said \"a\n<0>b\"\u{202e}\\";
        let time = "1970-01-01T00:00:00.000Z";
        for (format, to_journal, cluster, expected) in [
            (
                LogFormat::Text,
                false,
                Some("orders"),
                format!("{time} WARN orders: peer said \"a\\n<0>b\"\\u{{202e}}\\\n"),
            ),
            (
                LogFormat::Text,
                true,
                None,
                "<4>WARN peer said \"a\\n<0>b\"\\u{202e}\\\n".into(),
            ),
            (
                LogFormat::Json,
                false,
                Some("orders"),
                format!(
                    "{{\"time\":\"{time}\",\"level\":\"WARN\",\"target\":\"pg_witness::member\",\
                     \"cluster\":\"orders\",\"message\":\"peer said \\\"a\\n<0>b\\\"\\u202e\\\\\"}}\n"
                ),
            ),
            (
                LogFormat::Logfmt,
                true,
                Some("two words"),
                format!(
                    "<4>time={time} level=WARN target=pg_witness::member cluster=\"two words\" \
                     message=\"peer said \\\"a\\n<0>b\\\"\\u202e\\\\\"\n"
                ),
            ),
        ] {
            let line = entry(cluster, message).line(format, to_journal);
            assert_eq!(line, expected);
        }
    }

    #[test]
    fn json_message_round_trips() {
        for message in ["", "é 数 \u{1f511}", "\u{0}\u{7f}\u{feff}\"\\\r\n\t/"] {
            let line = entry(None, message).line(LogFormat::Json, false);
            let read: serde_json::Value = serde_json::from_str(&line).unwrap();
            assert_eq!(read["message"], message);
            assert!(read.get("cluster").is_none());
        }
    }
}
