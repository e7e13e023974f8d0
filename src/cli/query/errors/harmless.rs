//! Omits the parts of a message that can repeat a value of the configuration, or a user's text. Pure.
//!
//! Programs put such text in quotation marks. It is kept only if the word before it says that it is a name.

/// The words that introduce the name of something, and never a secret.
const BEFORE_NAME: &str = "address at attribute database directory extension file host library link locale location \
                           name named parameter receiver role segment slot socket tablespace user";

/// Each begins a value without quotation marks, a command, or Python's text for a mapping.
const BEFORE_VALUE: [&str; 5] = ["password=", "://", "Failed to execute ", "['", "{"];

/// Returns the harmless parts of a message.
pub(super) fn part(message: &str) -> String {
    marked(message, end(message))
}

/// Returns the harmless parts of a message with the severity LOG. In those, a colon can introduce a
/// statement or a part of `pg_hba.conf`. After a name, it introduces the operating system's error.
pub(super) fn part_of_log(message: &str) -> String {
    let mut colons = message.match_indices(": ").map(|(at, _)| at);
    let colon = colons.find(|at| !before(message, *at).ends_with('"'));
    marked(message, end(message).min(colon.unwrap_or(usize::MAX)))
}

fn before(text: &str, end: usize) -> &str {
    text.get(..end).unwrap_or(text)
}

fn marked(message: &str, end: usize) -> String {
    match before(message, end).trim_end() {
        part if end < message.len() && !part.is_empty() => {
            let cause = cause(message, end).unwrap_or_default();
            format!("{part} ...{cause}")
        }
        part => part.into(),
    }
}

/// Returns the cause that follows the quotations from `end` on: the other server's error, or a phrase without any value.
fn cause(message: &str, end: usize) -> Option<String> {
    let mark = match message.get(end..)?.chars().next()? {
        mark @ ('"' | '\'') => mark,
        other => (!other.is_ascii()).then_some('"')?,
    };
    let is_closed = message.matches(mark).count().is_multiple_of(2);
    let (_, rest) = message
        .get(end..)?
        .rsplit_once(mark)
        .filter(|_| is_closed)?;
    let words = rest.strip_prefix(':').unwrap_or(rest).strip_prefix(' ')?;
    if let Some((label @ ("ERROR" | "FATAL"), error)) = words.split_once(":  ") {
        return Some(format!(": {label}:  {}", part(error)));
    }
    let is_plain = |c: char| c.is_ascii_alphabetic() || " ,/_-".contains(c);
    (words.contains(' ') && words.chars().all(is_plain)).then(|| rest.into())
}

fn end(message: &str) -> usize {
    let values = BEFORE_VALUE.iter().filter_map(|it| message.find(it));
    // A message that no catalog has translated back can have other quotation marks.
    let translation = message.find(|c: char| !c.is_ascii());
    let ends = values.chain(translation).chain(quoted_value(message));
    ends.chain(further_report(message))
        .min()
        .unwrap_or(message.len())
}

/// Returns the position of the first quotation that is not known to be a name.
fn quoted_value(message: &str) -> Option<usize> {
    let mut open = None;
    for (at, mark) in message.match_indices(['"', '\'']) {
        let text = before(message, at);
        if let Some(opening) = open {
            open = Some(opening).filter(|it| *it != mark);
        } else if mark == "\"" || !text.ends_with(char::is_alphanumeric) {
            let noun = text.trim_end().rsplit(' ').next().unwrap_or_default();
            let is_path = text.contains("[Errno ") && text.ends_with(": ");
            if !is_path && BEFORE_NAME.split(' ').all(|it| it != noun) {
                return Some(at);
            }
            open = Some(mark);
        }
    }
    None
}

/// Returns the position of a label such as `DETAIL:` within the message, unless it is that of the other
/// server's error.
fn further_report(message: &str) -> Option<usize> {
    let mut labels = message.match_indices(":  ").map(|(at, _)| at);
    labels.find(|at| {
        let text = before(message, *at);
        !text.ends_with(": FATAL") && !text.ends_with(": ERROR")
    })
}
