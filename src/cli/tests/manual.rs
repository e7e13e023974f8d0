//! Generates `src/manual/commands.md` from the declarations of the commands. After changing one, run
//! `UPDATE_MANUAL=1 cargo test --lib manual`.

use std::collections::BTreeSet;

use clap::{Arg, Command};

use crate::cli::commands;
use crate::cli::plain_text::wrapped;

/// The heading at which the generated part of the page starts.
const FIRST_HEADING: &str = "## Common options and arguments\n";

/// Returns the generated Markdown. Arguments and paragraphs that commands share appear only once.
fn reference() -> String {
    let mut text = format!("{FIRST_HEADING}\n");
    let mut seen = BTreeSet::new();
    let common = commands::all()
        .flat_map(arguments)
        .filter(|it| is_common(it));
    text.extend(common.map(entry).filter(|it| seen.insert(it.clone())));
    for paragraph in commands::all().flat_map(paragraphs) {
        let commands = commands_with(&paragraph);
        if commands.len() > 1 && seen.insert(paragraph.clone()) {
            text += &format!(
                "\n{}",
                wrapped(&format!("For `{}`: {paragraph}", commands.join("`, `")), "")
            );
        }
    }
    text.push('\n');
    text.extend(commands::all().map(section));
    text
}

/// Returns the described arguments of a command and of its subcommands.
fn arguments(command: &Command) -> Vec<&Arg> {
    let of_subcommands = command.get_subcommands().flat_map(Command::get_arguments);
    let all = command
        .get_arguments()
        .chain(of_subcommands.filter(|it| !it.is_global_set()));
    let mut seen = BTreeSet::new();
    all.filter(|it| it.get_help().is_some() && it.get_id() != "help" && !it.is_hide_set())
        .filter(|it| seen.insert(entry(it)))
        .collect()
}

fn paragraphs(command: &Command) -> Vec<String> {
    let text = command.get_after_help().unwrap().to_string();
    text.split("\n\n").map(Into::into).collect()
}

/// Returns `true` if several commands take `argument`. If a name has several meanings, only the first
/// is common, so that the name identifies one entry in the list of common options.
fn is_common(argument: &Arg) -> bool {
    let same_name = commands::all()
        .flat_map(arguments)
        .filter(|it| name(it) == name(argument));
    let mut are_same = same_name.map(|it| entry(it) == entry(argument));
    are_same.next() == Some(true) && are_same.any(|it| it)
}

fn commands_with(paragraph: &String) -> Vec<&'static str> {
    let commands = commands::all().filter(|it| paragraphs(it).contains(paragraph));
    commands.map(Command::get_name).collect()
}

fn name(argument: &Arg) -> String {
    argument
        .get_long()
        .map_or_else(|| plain(argument), |it| format!("--{it}"))
}

fn plain(usage: impl ToString) -> String {
    usage.to_string().replace(['<', '>'], "")
}

fn entry(argument: &Arg) -> String {
    let letter = argument.get_short().map(|it| format!("-{it}, "));
    let mut about = argument
        .get_help()
        .unwrap()
        .to_string()
        .trim_end_matches('.')
        .to_owned()
        + ".";
    if argument.get_action().takes_values() {
        let values = Vec::from_iter(
            argument
                .get_possible_values()
                .iter()
                .map(|it| it.get_name().to_owned()),
        );
        about.extend(
            (!values.is_empty()).then(|| format!(" The values are {}.", values.join(", "))),
        );
        about.extend(
            argument
                .get_default_values()
                .iter()
                .map(|it| format!(" The default is {}.", it.display())),
        );
    }
    format!(
        "* `{}{}`: {about}\n",
        letter.unwrap_or_default(),
        plain(argument)
    )
}

fn section(command: &Command) -> String {
    let about = |it: &Command| {
        format!(
            "{}.",
            it.get_about().unwrap().to_string().trim_end_matches('.')
        )
    };
    let usage = |it: &Command| plain(it.clone().render_usage()).replace("Usage:", "   ") + "\n";
    let mut text = format!("## {}\n\n{}\n\n", command.get_name(), about(command));
    match command.has_subcommands() {
        true => text.extend(
            command
                .get_subcommands()
                .map(|it| format!("{}        {}\n", usage(it), about(it))),
        ),
        false => text += &usage(command),
    }
    for paragraph in paragraphs(command) {
        if paragraph.starts_with(' ') {
            text += &format!("\n{paragraph}\n");
        } else if commands_with(&paragraph).len() == 1 {
            text += &format!("\n{}", wrapped(&paragraph, ""));
        }
    }
    let (common, own): (Vec<_>, Vec<_>) =
        arguments(command).into_iter().partition(|it| is_common(it));
    if !own.is_empty() {
        text.push('\n');
        text.extend(own.into_iter().map(entry));
    }
    let common = Vec::from_iter(
        common
            .into_iter()
            .filter(|it| !it.is_positional())
            .map(name),
    );
    if !common.is_empty() {
        text += &format!(
            "\n{}",
            wrapped(&format!("Common options: `{}`.", common.join("`, `")), "")
        );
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
