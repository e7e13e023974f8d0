//! Parses the log format and the log level. A level may have our name or Python's, which Patroni's
//! file uses.

use log::LevelFilter;

use crate::config::error::{ConfigError, Located, Place};
use crate::config::schema::keys;
use crate::config::schema::section::Section;
use crate::config::source::env::Env;
use crate::config::source::variables;
use crate::util::logging::LogFormat;

/// The format that the section `log` names.
pub fn format(log: &Section) -> Result<Option<LogFormat>, ConfigError> {
    log.word("format", &LogFormat::NAMES)
}

/// The format that the environment sets.
pub fn format_variable(env: &Env) -> Result<Option<LogFormat>, ConfigError> {
    let mut log = Section::new(Place::top("environment"), keys::LOG);
    variables::overlay(&mut log, env)?;
    format(&log)
}

/// Parses the name of a level, ignoring case.
pub fn level(said: &Located<String>) -> Result<LevelFilter, ConfigError> {
    Ok(match said.value.to_ascii_lowercase().as_str() {
        "critical" | "fatal" | "error" => LevelFilter::Error,
        "warning" | "warn" => LevelFilter::Warn,
        "info" => LevelFilter::Info,
        "debug" => LevelFilter::Debug,
        "notset" | "trace" => LevelFilter::Trace,
        _ => return Err(said.refuse("must be error, warn, info, debug or trace")),
    })
}
