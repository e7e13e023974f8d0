//! "Did you mean": the known word most like a mistyped one.

use crate::config::error::{ConfigError, Located, Place};

/// Returns the meaning of a value that must be one of `words`. The error suggests a correction.
pub fn choice<T: Copy>(said: &Located<String>, words: &[(&str, T)]) -> Result<T, ConfigError> {
    if let Some((_, meaning)) = words.iter().find(|(word, _)| *word == said.value) {
        return Ok(*meaning);
    }
    let known: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
    let why = match nearest(&said.value, &known) {
        Some(word) => format!("did you mean {word}?"),
        None => format!("must be {}", known.join(" or ")),
    };
    Err(said.refuse(why))
}

/// Returns the error for the key at `place`, which is not among the `known` ones.
pub fn unknown(place: Place, key: &str, known: &[&str]) -> ConfigError {
    let remedy = match nearest(key, known) {
        Some(nearest) => format!("did you mean {nearest}?"),
        None => format!("remove it (known here: {})", known.join(", ")),
    };
    place.refuse(format!("unknown key; {remedy}"))
}

/// Returns the word of `known` that is closest to `word`, ignoring case. Returns `None` if all
/// differ too much for a typo.
pub fn nearest<'a>(word: &str, known: &[&'a str]) -> Option<&'a str> {
    let word: String = word.chars().take(64).flat_map(char::to_lowercase).collect();
    let steps_to = |candidate: &str| strsim::levenshtein(&word, &candidate.to_lowercase());
    known
        .iter()
        .map(|candidate| (steps_to(candidate), *candidate))
        .filter(|(steps, candidate)| *steps <= (candidate.len() / 3).max(1))
        .min_by_key(|(steps, _)| *steps)
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::nearest;

    #[test]
    fn suggests_only_close_matches() {
        let known = ["self_addr", "bind_addr", "partner_addrs", "password", "ttl"];
        for (typed, meant) in [
            ("selfaddr", Some("self_addr")),
            ("SELF_ADDR", Some("self_addr")),
            ("partner_addr", Some("partner_addrs")),
            ("passwd", Some("password")),
            ("tll", Some("ttl")),
            ("", None),
            ("hosts", None),
        ] {
            assert_eq!(nearest(typed, &known), meant, "{typed}");
        }
    }
}
