//! Decides what the words after `help` mean: a page, a section, a command or a search.

use crate::cli::commands;
use crate::cli::failure::UsageError;
use crate::cli::manual;
use crate::config::{nearest, shown};

/// The subject of a help text.
pub enum HelpTopic {
    /// The list of the commands and pages.
    Overview,
    /// One command.
    Command(&'static clap::Command),
    /// A page or a section of the manual.
    Manual(&'static manual::Topic),
    /// The sections that match this query.
    Search(String, manual::Matches),
}

/// Returns what `words` name, or else the sections that contain them.
///
/// # Errors
/// The manual does not contain the words.
pub fn lookup(words: &[String]) -> Result<HelpTopic, UsageError> {
    if words.is_empty() {
        return Ok(HelpTopic::Overview);
    }
    let query = words.join(" ").to_lowercase();
    let name = query.replace(' ', "-");
    if let Some(topic) = manual::find(&name) {
        return Ok(HelpTopic::Manual(topic));
    }
    if let Some(command) = commands::find(&name) {
        return Ok(HelpTopic::Command(command));
    }
    if let Some(matches) = manual::search(&query) {
        return Ok(HelpTopic::Search(shown(&query), matches));
    }
    let mut names = [commands::names(), manual::names()].concat();
    names.extend(manual::keywords());
    let hint = match nearest(&name, &names) {
        Some(meant) => format!("did you mean {meant}?"),
        None => "pg-witness --help lists the commands and pages".into(),
    };
    let why = format!("the manual has nothing about \"{}\"; {hint}", shown(&query));
    Err(UsageError::new(why))
}
