//! The pages of the manual, for `pg-witness help PAGE`. They are in the program, deflated by
//! `src/build.rs`, so that a container, a copied binary and a package all have the manual of their
//! own version.

mod search;
mod topic;

pub use self::search::{Matches, keywords, search};
pub use self::topic::{Topic, find};
use crate::util::deflated;

/// A page of the manual.
#[derive(Debug, PartialEq, Eq)]
pub struct ManualPage {
    /// How it is asked for; also the name of its file.
    pub name: &'static str,
    deflated: &'static [u8],
}

impl ManualPage {
    /// Its Markdown.
    pub fn text(&self) -> String {
        deflated::text(self.deflated)
    }
}

macro_rules! pages {
    ($($name:literal),* $(,)?) => {
        &[$(ManualPage {
            name: $name,
            deflated: include_bytes!(concat!(env!("OUT_DIR"), "/", $name, ".deflated")),
        }),*]
    };
}

const START: &[ManualPage] = pages![
    "getting-started",
    "concepts",
    "installing",
    "clients",
    "distant-witness",
    "many-sites"
];

const ADOPT: &[ManualPage] = pages!["existing-server", "migrating", "raft-setup", "manual-setup"];

const OPERATE: &[ManualPage] = pages![
    "daily-use",
    "failover",
    "monitoring",
    "notifications",
    "everyday-changes",
    "tasks",
    "maintenance",
    "read-replicas",
    "backups",
    "logical-replication",
    "upgrading",
    "recovery",
    "troubleshooting"
];

const APPLIANCE: &[ManualPage] = pages!["appliance", "appliance-updates"];

const REFERENCE: &[ManualPage] = pages![
    "commands",
    "configuration",
    "metrics",
    "reasons",
    "security",
    "guarantees",
    "limits",
    "internals"
];

/// The parts of the manual, each with its pages in reading order.
pub const PARTS: [(&str, &[ManualPage]); 5] = [
    ("start", START),
    ("adopt", ADOPT),
    ("operate", OPERATE),
    ("appliance", APPLIANCE),
    ("reference", REFERENCE),
];

pub(super) fn all() -> impl Iterator<Item = &'static ManualPage> {
    PARTS.into_iter().flat_map(|(_, pages)| pages)
}

/// Returns the names of all pages.
pub fn names() -> Vec<&'static str> {
    all().map(|page| page.name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_page_of_the_manual_is_in_the_program() {
        let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src/manual");
        let mut pages = Vec::new();
        for entry in std::fs::read_dir(folder).into_iter().flatten() {
            let path = entry.unwrap().path();
            if path.extension().is_some_and(|end| end == "md") {
                pages.push(path.file_stem().unwrap().to_string_lossy().into_owned());
            }
        }
        pages.sort();
        let mut names = names();
        names.sort_unstable();
        assert_eq!(names, pages, "add it to pages! above");
        assert_eq!(
            find("concepts").unwrap().text(),
            include_str!("../../manual/concepts.md")
        );
    }

    #[test]
    fn page_is_named_after_its_title() {
        // The title of `commands` is that of the man page pg-witness(8).
        for page in all().filter(|page| page.name != "commands") {
            let title = page.text().lines().next().unwrap().to_lowercase();
            assert_eq!(title, format!("# {}", page.name.replace('-', " ")));
        }
    }
}
