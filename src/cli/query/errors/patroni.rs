//! Finds the errors of Patroni, and of the programs that it runs. Pure.

use super::{harmless, postgres};

/// The errors that Patroni logs with the level INFO.
const WITH_LEVEL_INFO: [&str; 2] = [
    "data dir for the cluster is not empty",
    "pg_rewind exit code=",
];

/// Python prints one of these between two tracebacks of the same error.
const CHAINING: [&str; 2] = ["During handling of the above", "The above exception was"];

/// Returns the number of each line that reports an error, and its quotation.
pub(super) fn errors(lines: &[&str]) -> Vec<(usize, String)> {
    let (mut found, mut is_in_traceback) = (Vec::<(usize, String)>::new(), false);
    for (number, line) in lines.iter().enumerate() {
        let error = if line.starts_with("Traceback (most recent call last)") {
            is_in_traceback = true;
            None
        } else if CHAINING.iter().any(|it| line.starts_with(it)) {
            found.pop_if(|(at, _)| at.saturating_add(2) >= number);
            None
        } else if let Some(place) = line.strip_prefix("  in \"") {
            // An error in a YAML file ends with its position.
            found.push((number, harmless::part(&format!("in file \"{place}"))));
            None
        } else if line.is_empty() || line.starts_with(' ') {
            None
        } else if std::mem::take(&mut is_in_traceback) && is_exception(line) || is_of_program(line)
        {
            Some(*line)
        } else {
            logged_error(line)
        };
        let quotation = error.map(harmless::part).filter(|it| !it.is_empty());
        found.extend(quotation.map(|it| (number, it)));
    }
    found
}

fn is_exception(line: &str) -> bool {
    let name = line.split(':').next().unwrap_or_default();
    name.chars()
        .all(|c| c.is_alphanumeric() || matches!(c, '.' | '_'))
        && name.contains(char::is_lowercase)
}

/// Returns `true` for an error of a program such as `pg_rewind`, or of `postgres` before it has a log.
fn is_of_program(line: &str) -> bool {
    let (path, message) = line.split_once(": ").unwrap_or_default();
    let is_error = message.starts_with("error: ") || message.starts_with("fatal: ");
    let is_postgres =
        path.rsplit('/').next() == Some("postgres") && postgres::labeled(line).is_none();
    !path.contains(' ') && (is_error || is_postgres)
}

fn logged_error(line: &str) -> Option<&str> {
    let (prefix, message) = line
        .split_once(": ")
        .filter(|_| postgres::labeled(line).is_none())?;
    let is_error = match prefix.rsplit(' ').next()? {
        "ERROR" | "CRITICAL" | "FATAL" => true,
        "INFO" => {
            WITH_LEVEL_INFO.iter().any(|it| message.starts_with(it)) && !message.ends_with("=0")
        }
        _ => false,
    };
    is_error.then_some(message)
}
