//! Generates `src/manual/commands.md` from the table of commands. After changing the table, run
//! `UPDATE_MANUAL=1 cargo test --lib manual`.

use std::collections::BTreeSet;

use crate::cli::commands::{self, CliCommand};
use crate::cli::help::name;
use crate::cli::options::CommandOption;
use crate::cli::plain_text::wrapped;

/// The heading at which the generated part of the page starts.
const FIRST_HEADING: &str = "## Common options and arguments\n";

/// Returns the generated Markdown. Options and paragraphs that commands share appear only once.
fn reference() -> String {
    let mut text = format!("{FIRST_HEADING}\n");
    let mut seen = BTreeSet::new();
    let common = all_options().filter(|option| is_common(option) && seen.insert(option.name));
    text.extend(common.map(option_entry));
    for paragraph in commands::all().flat_map(|command| command.details) {
        let commands = commands_with(paragraph);
        if commands.len() > 1 && seen.insert(paragraph) {
            let names = code_list(commands.into_iter());
            text += &format!("\n{}", wrapped(&format!("For {names}: {paragraph}"), ""));
        }
    }
    text.push('\n');
    text.extend(commands::all().map(section));
    text
}

fn all_options() -> impl Iterator<Item = &'static CommandOption> {
    commands::all().flat_map(|command| command.options)
}

/// Returns `true` if several commands take `option`. If a name has several meanings, only the first
/// is common, so that the name identifies one entry in the list of common options.
fn is_common(option: &CommandOption) -> bool {
    let mut same_name = all_options().filter(|other| other.name == option.name);
    same_name.next() == Some(option) && same_name.any(|other| other == option)
}

fn commands_with(paragraph: &'static str) -> Vec<&'static str> {
    let commands = commands::all().filter(|it| it.details.contains(&paragraph));
    commands.map(|command| command.name).collect()
}

fn code_list(names: impl Iterator<Item = &'static str>) -> String {
    let names: Vec<String> = names.map(|name| format!("`{name}`")).collect();
    names.join(", ")
}

fn option_entry(option: &CommandOption) -> String {
    format!("* `{}`: {}\n", name(option), option.summary)
}

fn section(command: &CliCommand) -> String {
    let mut text = format!("## {}\n\n{}\n\n", command.name, command.summary);
    for (words, about) in command.forms {
        let line = format!("    pg-witness {} {words}", command.name);
        text += &match about.is_empty() {
            true => format!("{}\n", line.trim_end()),
            false => format!("{line}\n        {about}\n"),
        };
    }
    for paragraph in command.details {
        if paragraph.starts_with(' ') {
            text += &format!("\n{paragraph}\n");
        } else if commands_with(paragraph).len() == 1 {
            text += &format!("\n{}", wrapped(paragraph, ""));
        }
    }
    let (common, own): (Vec<_>, Vec<_>) = command.options.iter().partition(|it| is_common(it));
    if !own.is_empty() {
        text.push('\n');
        text.extend(own.into_iter().map(option_entry));
    }
    if !common.is_empty() {
        let names = code_list(common.iter().map(|option| option.name));
        text += &format!("\n{}", wrapped(&format!("Common options: {names}."), ""));
    }
    let codes = command.exit_codes.iter();
    let codes: Vec<String> = codes.map(|(code, why)| format!("{code}: {why}")).collect();
    if !codes.is_empty() {
        text += &format!("\nExit status {}.\n", codes.join("; "));
    }
    text + "\n"
}

/// Checks that `page` consists of `generated` from the line `first` on. With `UPDATE_MANUAL`, writes that.
pub(super) fn check_generated(page: &str, first: &str, generated: &str) {
    let file = format!("{}/src/manual/{page}.md", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(&file).unwrap();
    let (introduction, found) = text.split_at(text.find(first).unwrap());
    let generated = generated.trim_end().to_owned() + "\n";
    if found != generated {
        assert!(
            std::env::var_os("UPDATE_MANUAL").is_some(),
            "{page}.md is outdated; run: UPDATE_MANUAL=1 cargo test --lib manual"
        );
        std::fs::write(&file, [introduction, &generated].concat()).unwrap();
    }
}

#[test]
fn the_manual_has_every_command() {
    check_generated("commands", FIRST_HEADING, &reference());
}
