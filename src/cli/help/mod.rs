//! The command `help`, the overview of all commands, and the completions.

pub(super) mod lookup;

use self::lookup::{HelpTopic, lookup};
use super::commands::{self, Shell};
use super::failure::Failure;
use super::new_cluster::args::OS_NAMES;
use super::plain_text::{self, wrapped};
use super::{manual, output, pager};

/// What stands before a line of a list.
const INDENT: &str = "    ";

/// Prints the help that `words` name. On a terminal, the manual is shown in a pager.
pub(super) fn show(words: &[String]) -> Result<(), Failure> {
    match lookup(words)? {
        topic @ (HelpTopic::Manual(_) | HelpTopic::Search(..)) => pager::show(&text(&topic)),
        topic => output::print(&text(&topic)),
    }
    Ok(())
}

/// Returns the help as plain text.
pub(super) fn text(topic: &HelpTopic) -> String {
    match topic {
        HelpTopic::Overview => overview(),
        HelpTopic::Command(it) => command(it),
        HelpTopic::Manual(it) => manual_topic(it),
        HelpTopic::Search(query, matches) => search_result(query, matches),
    }
}

/// Returns a completion script. It also offers the usual words for two arguments that accept others too.
pub(super) fn completions(shell: Shell) -> String {
    use clap_complete::{Generator, generate, shells};
    fn script(generator: impl Generator) -> String {
        let topics = [commands::names(), manual::names()].concat();
        let mut definition = commands::definition()
            .mut_subcommand("help", |it| {
                it.mut_arg("words", |it| it.value_parser(topics))
            })
            .mut_subcommand("new-cluster", |it| {
                it.mut_arg("os", |it| it.value_parser(OS_NAMES))
            });
        let mut script = Vec::new();
        generate(generator, &mut definition, "pg-witness", &mut script);
        String::from_utf8_lossy_owned(script)
    }
    match shell {
        // clap_complete 4.6 spells a program's hyphen in two ways, so that no command would be completed.
        Shell::Bash => script(shells::Bash).replace("pg__subcmd__witness", "pg__witness"),
        Shell::Zsh => script(shells::Zsh),
        Shell::Fish => script(shells::Fish),
    }
}

/// Lists the commands by task, which clap cannot do, and the pages of the manual.
fn overview() -> String {
    let mut text = "pg-witness: the third vote of a two-node PostgreSQL cluster run by Patroni.\n\n\
                    Usage: pg-witness [COMMAND] [OPTIONS] [ARGUMENTS]\n       pg-witness --version\n"
        .to_owned();
    let width = commands::all()
        .map(|it| it.get_name().len())
        .max()
        .unwrap_or(0);
    for command in commands::all() {
        let (name, about) = (
            command.get_name(),
            command.get_about().cloned().unwrap_or_default(),
        );
        let group = commands::GROUPS.iter().find(|(first, _)| *first == name);
        text.extend(group.map(|(_, task)| format!("\nCommands {task}:\n")));
        text += &list(vec![(format!("{name:width$}"), about.to_string())]);
    }
    let parts = manual::PARTS.map(|(part, pages)| {
        let names: Vec<_> = pages.iter().map(|page| page.name).collect();
        (format!("{part}:"), names.join(", "))
    });
    text + "\nPages of the manual, for pg-witness help PAGE (any other word is searched for):\n"
        + &list(parts.into())
        + EXAMPLES
}

const EXAMPLES: &str = "
Examples:
    pg-witness new-cluster orders pg1=10.0.1.1 pg2=10.0.2.1 witness=10.0.3.9
    pg-witness status
    pg-witness help getting-started
    pg-witness help haproxy

The exit status is 0 on success, 1 on failure, 2 for an invalid command line,
and 78 for an invalid configuration.
";

/// Returns a section, or a page after the help of any command with the same name.
fn manual_topic(topic: &manual::Topic) -> String {
    let page = topic.page.name;
    let namesake = commands::find(page).filter(|_| topic.is_page());
    let help = namesake.map(|it| command(it) + "\n");
    help.unwrap_or_default() + &plain_text::shown(&topic.text(), page)
}

/// Lists the meanings of `query` as a reason, and the sections that contain it.
fn search_result(query: &str, matches: &manual::Matches) -> String {
    let mut text = String::new();
    if !matches.reasons.is_empty() {
        let reasons = matches.reasons.iter();
        let rows = reasons.map(|(field, meaning)| ((*field).into(), (*meaning).into()));
        text += &format!(
            "\"{query}\" as a reason, by field:\n{}\n",
            list(rows.collect())
        );
    }
    text += &format!("sections about \"{query}\", for pg-witness help SECTION:\n");
    for topic in &matches.sections {
        text += &format!("{INDENT}{:<48}  in {}\n", topic.name(), topic.page.name);
    }
    text
}

fn command(command: &clap::Command) -> String {
    command.clone().render_help().to_string()
}

/// Terms with what is said of each, in two columns.
fn list(items: Vec<(String, String)>) -> String {
    let longest = items.iter().map(|(term, _)| term.len()).max();
    let column = INDENT.len().saturating_add(longest.unwrap_or(0)) + 2;
    let indent = " ".repeat(column);
    let mut text = String::new();
    for (term, about) in items {
        let about = wrapped(&about, &indent);
        text += &format!(
            "{:<column$}{}",
            format!("{INDENT}{term}"),
            about.trim_start()
        );
    }
    text
}
