//! Finds the sections of the manual that contain given words.

use std::cmp::Reverse;

use super::topic::{Topic, topics};

/// The page that lists the values of each field named `reason`, in a section with that field's name.
const REASONS: &str = "reasons";

/// The result of a search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Matches {
    /// The field and the meaning, for each use of the query as a `reason`.
    pub reasons: Vec<(&'static str, &'static str)>,
    /// The sections with a match in the heading, and then the others. The most matches come first.
    pub sections: Vec<&'static Topic>,
}

/// Returns the sections in which each word of the lowercase `query` begins a word, or `None`.
pub fn search(query: &str) -> Option<Matches> {
    let rank = |topic: &Topic| {
        let in_heading = count(&format!("{} {}", topic.heading, topic.anchor), query);
        let in_text = count(&topic.own_text, query);
        (in_heading > 0, in_text)
    };
    let mut ranked = Vec::from_iter(topics().map(|it| (rank(it), it)));
    ranked.retain(|(rank, _)| *rank != (false, 0));
    ranked.sort_by_key(|(rank, _)| Reverse(*rank));
    let uses = reason_rows().filter(|(reason, ..)| *reason == query);
    (!ranked.is_empty()).then(|| Matches {
        reasons: uses.map(|(_, field, meaning)| (field, meaning)).collect(),
        sections: ranked.into_iter().map(|(_, topic)| topic).collect(),
    })
}

/// Returns the number of occurrences of the query's rarest word.
fn count(text: &str, query: &str) -> usize {
    let text = text.to_lowercase();
    let begins_word = |at: usize| {
        text.get(..at)
            .is_some_and(|before| !before.ends_with(char::is_alphanumeric))
    };
    let occurrences = |word| {
        let found = text.match_indices(word);
        found.filter(|(at, _)| begins_word(*at)).count()
    };
    query.split_whitespace().map(occurrences).min().unwrap_or(0)
}

/// Returns each reason with its field and its meaning.
fn reason_rows() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    let fields = topics().filter(|it| it.page.name == REASONS && !it.is_page());
    fields.flat_map(|field| {
        field.own_text.lines().filter_map(|row| {
            let (reason, meaning) = row.strip_prefix("* `")?.split_once("`: ")?;
            Some((reason, field.heading.as_str(), meaning))
        })
    })
}

/// Returns the anchors and the reasons, from which a misspelled word is corrected.
pub fn keywords() -> impl Iterator<Item = &'static str> {
    let anchors = topics().map(|it| it.anchor.as_str());
    anchors.chain(reason_rows().map(|(reason, ..)| reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn match_begins_a_word_and_needs_every_word() {
        let text = "Restore the DCS: its store, or `store_dir`.";
        for (query, expected) in [("store", 2), ("store dcs", 1), ("store raft", 0), ("", 0)] {
            assert_eq!(count(text, query), expected, "{query}");
        }
    }

    #[test]
    fn headings_are_listed_first() {
        let found = search("password").unwrap().sections;
        let in_heading = found.iter().map(|it| it.anchor.contains("password"));
        let in_heading: Vec<_> = in_heading.collect();
        assert!(in_heading.is_sorted_by(|a, b| a >= b));
        assert!(in_heading[0] && in_heading.contains(&false));
    }
}
