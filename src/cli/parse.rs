//! Turns a command line into a [`Command`]. Under the name `patroni_raft_controller`, it takes the arguments of
//! that program, so that a link in its place is a replacement.

use std::ffi::{OsStr, OsString};
use std::iter::once;
use std::path::Path;

use clap::error::{ContextKind, ContextValue};
use clap::{FromArgMatches as _, Parser};

use super::commands::{self, Command};
use super::failure::UsageError;
use crate::config::{ConfigSource, shown};
use crate::util::text::escaped;

const CONTROLLER: &str = "patroni_raft_controller";

/// pg-witness in place of Patroni's controller: the third vote of a cluster.
#[derive(Parser)]
#[command(name = CONTROLLER, version = concat!("(pg-witness ", env!("CARGO_PKG_VERSION"), ")"), term_width = 80)]
struct Controller {
    /// Patroni's YAML, or a directory of such files. The default is PATRONI_CONFIGURATION, or else the
    /// variables of PATRONI_RAFT.
    configfile: Option<OsString>,
}

/// Parses a command line without its first word, which is `argv0`.
pub(super) fn parse(args: &[OsString], argv0: &OsStr) -> Result<Command, UsageError> {
    let first = args.first().map(|it| it.to_string_lossy());
    let words = args.iter().map(OsString::as_os_str);
    let parsed = match first.as_deref() {
        _ if Path::new(argv0).ends_with(CONTROLLER) => {
            Controller::try_parse_from(once(argv0).chain(words)).map(|it| {
                Command::Controller(ConfigSource {
                    // An empty argument is none, as in Python.
                    file: it.configfile.filter(|it| !it.is_empty()).map(Into::into),
                    as_controller: true,
                    ..ConfigSource::default()
                })
            })
        }
        Some("-h" | "--help") => Ok(Command::Help { words: Vec::new() }),
        Some("-V" | "--version") => Ok(Command::Version),
        first => {
            let default = first.is_none_or(|it| it.starts_with('-')).then_some("run");
            let start = once("pg-witness").chain(default).map(OsStr::new);
            let matches = commands::definition().try_get_matches_from(start.chain(words));
            matches.and_then(|it| Command::from_arg_matches(&it))
        }
    };
    parsed.or_else(|error| match error.use_stderr() {
        true => Err(refusal(&error, first.as_deref().unwrap_or_default())),
        false => Ok(Command::Print(format!(
            "{}\n",
            error.to_string().trim_end()
        ))),
    })
}

/// Returns clap's message, unless the `first` word is a file, or a command of `patronictl`, `systemctl` or `docker`.
fn refusal(error: &clap::Error, first: &str) -> UsageError {
    let is_unknown =
        error.get(ContextKind::InvalidSubcommand) == Some(&ContextValue::String(first.into()));
    let word = shown(first);
    let instead = match first {
        "log" | "logs" => {
            "to read the log, run journalctl -u pg-witness, or docker logs CONTAINER".into()
        }
        "start" | "stop" | "restart" | "reload" => format!(
            "to control the service, run systemctl {word} pg-witness; for a container, see pg-witness help containers"
        ),
        "failover" | "switchover" | "pause" | "resume" => {
            format!("on a server, run patronictl {word}")
        }
        _ if first.contains(['.', '/']) => {
            format!("to run that configuration: pg-witness run {word}")
        }
        _ => String::new(),
    };
    if is_unknown && !instead.is_empty() {
        return UsageError::new(format!("unknown command \"{word}\"; {instead}"));
    }
    let message = error.to_string();
    let lines = message.trim_start_matches("error: ").lines().map(escaped);
    UsageError::new(Vec::from_iter(lines).join("\n"))
}

/// Returns `true` if a command line, right or wrong, asks for the line of a Nagios plugin.
pub(super) fn is_for_nagios(args: &[OsString]) -> bool {
    let is_one = |arg: &OsString| arg == "--nagios" || arg == "--format=nagios";
    args.iter().any(is_one) || args.windows(2).any(|two| two == ["--format", "nagios"])
}

/// Parses a line of words.
#[cfg(test)]
pub(super) fn parsed(line: &str) -> Result<Command, String> {
    let words = Vec::from_iter(line.split_whitespace().map(OsString::from));
    parse(&words, "pg-witness".as_ref()).map_err(|error| error.to_string())
}
