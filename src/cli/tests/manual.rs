//! The reference in `src/manual/commands.md` is made from the table of commands. After a
//! change of the table, `UPDATE_MANUAL=1 cargo test --lib manual` writes it again.

use crate::cli::commands::{COMMANDS, CliCommand};
use crate::cli::help::name;
use crate::cli::manual::wrapped;
use crate::cli::options::HELP;

/// The commands as Markdown, each under a heading of its own.
fn reference() -> String {
    COMMANDS.iter().map(section).collect()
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
        text += &match paragraph.starts_with(' ') {
            true => format!("\n{paragraph}\n"),
            false => format!("\n{}", wrapped(paragraph, "")),
        };
    }
    let options = command.options.iter().filter(|option| **option != HELP);
    let options: String = options
        .map(|option| format!("* `{}`: {}\n", name(option), option.summary))
        .collect();
    if !options.is_empty() {
        text += &format!("\n{options}");
    }
    let codes = command.exit_codes.iter();
    let codes: Vec<String> = codes.map(|(code, why)| format!("{code}: {why}")).collect();
    if !codes.is_empty() {
        text += &format!("\nExit status {}.\n", codes.join("; "));
    }
    text + "\n"
}

#[test]
fn the_manual_has_every_command() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/src/manual/commands.md");
    let page = std::fs::read_to_string(file).unwrap();
    let begin = page.find("## run\n").unwrap();
    let reference = reference();
    let reference = reference.trim_end().to_owned() + "\n";
    if std::env::var_os("UPDATE_MANUAL").is_some() {
        std::fs::write(file, [&page[..begin], &reference].concat()).unwrap();
        return;
    }
    assert!(
        page[begin..] == reference,
        "the table of commands has changed; run: UPDATE_MANUAL=1 cargo test --lib manual"
    );
}
