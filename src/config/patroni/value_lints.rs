//! Detects values that a template, a word processor or YAML itself has changed unintentionally.
//! Patroni accepts such a file, and so does pg-witness, with a warning that never shows the value
//! (S11).

use std::collections::BTreeMap;

use crate::config::error::{ConfigError, Place};
use crate::config::schema::keys;
use crate::config::syntax::node::YamlNode;
use crate::config::syntax::yaml;

/// Placeholder passwords from this manual and many others.
const EXAMPLES: [&str; 3] = ["choose-one", "changeme", "change-me"];

/// The delimiters of template variables.
const BRACKETS: [(&str, &str); 2] = [("{{", "}}"), ("${", "}")];

/// Quotation marks, straight and typographic.
const QUOTES: &str = "\"'“”„‘’‚«»";

/// Returns a warning if the value is probably not the intended one.
pub fn of_value(value: &str, place: &Place) -> Option<String> {
    let is_within = |(open, close): &(&str, &str)| {
        let after = value.split_once(open);
        after.is_some_and(|(_, rest)| rest.contains(close))
    };
    let is_placeholder = BRACKETS.iter().any(is_within)
        || (value.starts_with('<') && value.ends_with('>'))
        || EXAMPLES.iter().any(|it| it.eq_ignore_ascii_case(value));
    let is_quote = |c| QUOTES.contains(c);
    let is_invisible = |c: char| {
        (c.is_whitespace() && c != ' ')
            || matches!(
                c,
                '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}'
            )
    };
    let why = if is_placeholder {
        "looks like a placeholder; write your own value"
    } else if value.starts_with(is_quote) && value.ends_with(is_quote) {
        "the quotation marks around the value are treated as part of it; remove them, or use \
         straight quotes in a file"
    } else if value.contains(is_invisible) || value.trim() != value {
        "the value begins or ends with a space, or contains an invisible character such as a \
         no-break space; type it again"
    } else {
        return None;
    };
    Some(format!("{place}: {why}"))
}

/// Returns the warning of `of_value` for a password, which must remain equal to that of the data
/// nodes.
pub fn of_password(password: &[u8], place: &Place) -> Option<String> {
    let warning = of_value(std::str::from_utf8(password).ok()?, place)?;
    Some(warning + ". All members need the same password")
}

/// The warning for a key or a variable that is given more than once.
pub fn twice(place: &Place) -> String {
    format!("{place}: given twice, and only the last value applies; keep one of them")
}

/// Parses Patroni's YAML, and warns if parsing discards all or part of a value that pg-witness
/// reads.
pub fn parse_yaml(
    text: &str,
    place: &Place,
    warnings: &mut Vec<String>,
) -> Result<YamlNode, ConfigError> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let mut password = None;
    let raft_keys = keys::of_raft();
    let root = yaml::parse_with_keys(text, place, &mut |path, rest| {
        match path {
            // A repeated section discards the keys of the earlier one.
            ["raft"] => counts.retain(|key, _| !key.starts_with("raft.")),
            ["raft", "password"] => password = Some(rest),
            ["raft", key] if raft_keys.contains(key) => {}
            ["scope"] | ["log"] => {}
            _ => return,
        }
        *counts.entry(path.join(".")).or_default() += 1;
    })?;
    let repeated = counts.into_iter().filter(|(_, count)| *count > 1);
    warnings.extend(repeated.map(|(path, _)| twice(&place.at(path))));
    let behind_key = password.and_then(|rest| rest.lines().next());
    if behind_key.is_some_and(is_cut) {
        warnings.push(format!(
            "{}: the password ends before the #, which begins a YAML comment; if the rest is part \
             of the password, put it in quotes on all members, otherwise add a space after the #",
            place.key("raft").key("password")
        ));
    }
    Ok(root)
}

/// Returns `true` if an unquoted value is followed by a comment that has no space after its `#`.
fn is_cut(behind_key: &str) -> bool {
    let Some((value, comment)) = behind_key.split_once(" #") else {
        return false;
    };
    let value = value.trim_start_matches([':', ' ']);
    !value.starts_with(['"', '\'']) && comment.starts_with(|c: char| !c.is_whitespace())
}
