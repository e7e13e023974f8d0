//! The pages and sections of the manual, and the names by which `help` opens them.
//!
//! A section's full name is `PAGE/ANCHOR`, with the anchor that GitHub gives its heading. The anchor
//! alone suffices if it means nothing else.

use std::sync::LazyLock;

use super::{ManualPage, all};
use crate::cli::commands;

/// Further names, which `image/kit/manual.py` also gives to the man pages. Each line has the name, its
/// page and, optionally, the heading of the only section to show.
const ALIASES: &str = include_str!("../../manual/aliases.txt");

/// Every page, each followed by its sections.
static TOPICS: LazyLock<Vec<Topic>> = LazyLock::new(|| all().flat_map(split).collect());

/// A page, or one of its sections.
#[derive(Debug, PartialEq, Eq)]
pub struct Topic {
    pub page: &'static ManualPage,
    /// The number of `#` before the heading, which is 1 for a page.
    level: usize,
    pub(super) heading: String,
    pub(super) anchor: String,
    /// The Markdown from the heading to the next heading of any level.
    pub(super) own_text: String,
}

impl Topic {
    pub fn is_page(&self) -> bool {
        self.level == 1
    }

    /// Returns the Markdown, including that of the subsections.
    pub fn text(&self) -> String {
        let following = topics().skip_while(|it| !std::ptr::eq(*it, self)).skip(1);
        let mut text = self.own_text.clone();
        text.extend(
            following
                .take_while(|it| it.level > self.level)
                .map(|it| it.own_text.as_str()),
        );
        if self.is_page() {
            return text;
        }
        let (text, page) = (text.trim_end(), self.page.name);
        format!("{text}\n\nThis is a section of pg-witness help {page}.\n")
    }

    /// Returns the shortest name by which `help` opens this topic.
    pub fn name(&self) -> String {
        let (page, anchor) = (self.page.name, self.anchor.as_str());
        if self.is_page() {
            page.into()
        } else if find(anchor) == Some(self) || self.describes_command() {
            anchor.into()
        } else {
            format!("{page}/{anchor}")
        }
    }

    /// Returns `true` for a section that has the same content as the help of a command.
    fn describes_command(&self) -> bool {
        self.page.name == "commands" && commands::find(&self.anchor).is_some()
    }
}

/// Splits a page at its headings.
fn split(page: &'static ManualPage) -> Vec<Topic> {
    let (mut topics, mut is_code) = (Vec::<Topic>::new(), false);
    for line in page.text().split_inclusive('\n') {
        is_code ^= line.trim_start().starts_with("```");
        if let Some((marks, heading)) = line.trim_end().split_once(' ')
            && marks.starts_with('#')
            && !is_code
        {
            let anchor = heading.to_lowercase().replace(' ', "-");
            topics.push(Topic {
                page,
                level: marks.len(),
                heading: heading.into(),
                anchor: anchor.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), ""),
                own_text: String::new(),
            });
        }
        if let Some(topic) = topics.last_mut() {
            topic.own_text += line;
        }
    }
    topics
}

pub(super) fn topics() -> impl Iterator<Item = &'static Topic> {
    TOPICS.iter()
}

/// Returns the topic with this name. A page or an alias precedes a command, and that precedes an anchor.
/// The target of a link, such as `clients.md#haproxy`, is a name too.
pub fn find(name: &str) -> Option<&'static Topic> {
    let (name, anchor) = name.split_once(['/', '#']).unwrap_or((name, ""));
    let name = name.strip_suffix(".md").unwrap_or(name);
    let alias = |line: &'static str| line.strip_prefix(name)?.strip_prefix(' ');
    let target = ALIASES.lines().find_map(alias).unwrap_or(name);
    let (page, heading) = target.split_once(' ').unwrap_or((target, ""));
    let mut of_page = topics().filter(|it| it.page.name == page);
    if !anchor.is_empty() {
        return of_page.find(|it| it.anchor == anchor);
    }
    let named = of_page.find(|it| heading.is_empty() || it.heading == heading);
    if named.is_some() || commands::find(name).is_some() {
        return named;
    }
    let mut sections = topics().filter(|it| it.anchor == name);
    sections.next().filter(|_| sections.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alias_shows_its_page_or_section() {
        for line in ALIASES.lines() {
            let words: Vec<_> = line.splitn(3, ' ').collect();
            let topic = find(words[0]).expect(line);
            assert_eq!(topic.page.name, words[1]);
            match words.get(2) {
                Some(heading) => assert_eq!(topic.heading, *heading),
                None => assert_eq!(topic.text(), topic.page.text()),
            }
        }
    }

    #[test]
    fn every_section_opens_by_its_name_and_by_its_link() {
        for topic in topics() {
            let link = format!("{}.md#{}", topic.page.name, topic.anchor);
            assert!(find(&link) == Some(topic), "{link} has two headings");
            assert!(
                find(&topic.name()) == Some(topic) || topic.describes_command(),
                "{link}"
            );
        }
    }

    #[test]
    fn section_includes_its_subsections_and_no_more() {
        let text = find("containers").unwrap().text();
        assert!(text.starts_with("## Containers\n") && text.contains("\n### Kubernetes\n"));
        let text = find("a-new-cluster").unwrap().text();
        assert_eq!(text.lines().filter(|it| it.starts_with('#')).count(), 1);
        assert!(text.ends_with("\n\nThis is a section of pg-witness help installing.\n"));
    }

    #[test]
    fn anchor_with_another_meaning_needs_its_page() {
        assert_eq!(find("files"), None);
        assert_eq!(find("status"), None);
        for name in ["appliance/files", "raft-setup/failover"] {
            assert_eq!(find(name).unwrap().name(), name);
        }
        assert_eq!(find("clients#haproxy").unwrap().name(), "haproxy");
    }
}
