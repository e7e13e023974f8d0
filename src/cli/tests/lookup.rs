//! `help` with a word, and the references to it in messages and pages.

use std::path::Path;

use crate::cli::help::lookup::{HelpTopic, lookup};
use crate::cli::{help, manual};

fn opens(name: &str) -> bool {
    matches!(
        lookup(&[name.into()]),
        Ok(HelpTopic::Manual(_) | HelpTopic::Command(_))
    )
}

fn output(line: &str) -> String {
    let words: Vec<_> = line.split(' ').map(Into::into).collect();
    help::text(&lookup(&words).unwrap())
}

/// Returns the name after each `prefix` in `text`. A placeholder such as `PAGE` is none.
fn references(text: &str, prefix: &str) -> Vec<String> {
    // A reference can continue in the next line of a paragraph or of a string literal.
    let words = text.split_whitespace().filter(|it| *it != "\\");
    let text = words.collect::<Vec<_>>().join(" ");
    let is_of_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_/".contains(c);
    let names = text.split(prefix).skip(1).map(|it| {
        let name = it.split(|c| !is_of_name(c)).next().unwrap();
        name.to_owned()
    });
    names
        .filter(|it| it.starts_with(char::is_alphabetic))
        .collect()
}

/// Returns the path and the text of each file below `path`, except for tests.
fn sources(path: &Path) -> Vec<(String, String)> {
    if path.file_stem().is_some_and(|it| it == "tests") {
        return Vec::new();
    }
    match path.read_dir() {
        Ok(entries) => entries
            .flat_map(|it| sources(&it.unwrap().path()))
            .collect(),
        Err(_) => {
            let text = std::fs::read_to_string(path).unwrap_or_default();
            vec![(path.display().to_string(), text)]
        }
    }
}

#[test]
fn every_reference_in_the_source_opens_something() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (mut count, mut lost) = (0, Vec::new());
    for path in ["src", "image", "README.md", "CHANGELOG.md"] {
        for (file, text) in sources(&root.join(path)) {
            for name in references(&text, "pg-witness help ") {
                count += 1;
                if !opens(&name) {
                    lost.push(format!("{file}: {name}"));
                }
            }
        }
    }
    assert!(lost.is_empty(), "use PAGE/ANCHOR for these: {lost:#?}");
    assert!(count > 100, "{count}");
}

#[test]
fn every_link_in_a_page_opens_its_section() {
    let mut count = 0;
    for page in manual::all() {
        let shown = references(&output(page.name), "(`help ");
        assert!(shown.iter().all(|it| opens(it)), "{shown:?}");
        let text = page.text().replace("](#", &format!("]({}.md#", page.name));
        let targets = text.split("](").skip(1).filter_map(|it| it.split_once(')'));
        for (target, _) in targets.filter(|it| it.0.contains(".md#") && !it.0.contains('/')) {
            let section = manual::find(target).expect(target);
            assert!(shown.contains(&section.name()), "{}: {target}", page.name);
            count += 1;
        }
    }
    assert!(count > 100, "{count}");
}

#[test]
fn word_opens_its_section_or_lists_the_matches() {
    for (line, expected) in [
        ("haproxy", "## HAProxy\n"),
        ("HAProxy", "## HAProxy\n"),
        ("fast failover", "## Fast failover\n"),
        ("list", "Usage: pg-witness members"),
        ("configuration/appliance", "## Appliance\n"),
        ("docker", "    containers "),
        ("password", "    changing-a-password "),
        ("files", "    appliance/files "),
        ("switchover", "## Switchover\n"),
        ("restart", "## Restarting PostgreSQL\n"),
        ("pause", "## Pausing the failover\n"),
        ("shutdown", "## Shutting the cluster down\n"),
        ("archiving-stalled", "    notes  "),
    ] {
        assert!(output(line).contains(expected), "{line}: {}", output(line));
    }
    // Only the page includes the help of the command with its name.
    assert!(output("appliance").starts_with("Change or repair"));
    assert!(output("appliance/files").starts_with("## Files\n"));
}
