//! The help, made from the table of commands ([`super::commands`]).

pub(super) mod lookup;

use self::lookup::HelpTopic;
use super::commands::{self, CliCommand, EXIT_CONFIG, EXIT_FAILED, EXIT_USAGE};
use super::options::{CommandOption, HELP, VERSION};
use super::plain_text::{self, wrapped};
use super::{manual, output, pager};

/// The exit codes that every command has.
const EXIT_CODES: [(u8, &str); 4] = [
    (0, "done"),
    (EXIT_FAILED, "failed"),
    (EXIT_USAGE, "invalid command line"),
    (EXIT_CONFIG, "invalid configuration"),
];

/// What stands before a line of a list.
const INDENT: &str = "    ";

/// The line of `--version`.
pub fn version(as_controller: bool) -> String {
    let version = env!("CARGO_PKG_VERSION");
    if as_controller {
        format!("patroni_raft_controller (pg-witness {version})\n")
    } else {
        format!("pg-witness {version}\n")
    }
}

/// Prints the help. On a terminal, the manual is shown in a pager.
pub fn show(topic: &HelpTopic) {
    match topic {
        HelpTopic::Manual(_) | HelpTopic::Search(..) => pager::show(&text(topic)),
        _ => output::print(&text(topic)),
    }
}

/// Returns the help as plain text.
pub fn text(topic: &HelpTopic) -> String {
    match topic {
        HelpTopic::Overview => overview(),
        HelpTopic::Controller => CONTROLLER.into(),
        HelpTopic::Command(it) => command(it),
        HelpTopic::Manual(it) => manual_topic(it),
        HelpTopic::Search(query, matches) => search_result(query, matches),
    }
}

/// The help of the program: its commands.
pub fn overview() -> String {
    let width = commands::all().map(|it| it.name.len()).max().unwrap_or(0);
    let groups = commands::GROUPS.map(|(task, commands)| {
        let rows = commands
            .iter()
            .map(|it| (format!("{:width$}", it.name), it.summary.into()));
        format!("\ncommands {task}:\n{}", list(rows.collect()))
    });
    let options = [HELP, VERSION].iter().map(|o| (name(o), o.summary.into()));
    let parts = manual::PARTS.map(|(part, pages)| {
        let names: Vec<_> = pages.iter().map(|page| page.name).collect();
        (format!("{part}:"), names.join(", "))
    });
    [
        "pg-witness: the third vote of a two-node PostgreSQL cluster run by Patroni.\n\n\
         usage: pg-witness [COMMAND] [OPTIONS] [ARGUMENTS]\n",
        &groups.concat(),
        "\noptions:\n",
        &list(options.collect()),
        "\npages of the manual, for pg-witness help PAGE (any other word is searched for):\n",
        &list(parts.into()),
        EXAMPLES,
        "\nexit codes:\n",
        &exit_codes(commands::all().flat_map(|command| command.exit_codes)),
    ]
    .concat()
}

const EXAMPLES: &str = "
examples:
    pg-witness new-cluster orders pg1=10.0.1.1 pg2=10.0.2.1 witness=10.0.3.9
    pg-witness status
    pg-witness help getting-started
    pg-witness help haproxy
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

/// The help of one command.
pub fn command(command: &CliCommand) -> String {
    let name = command.name;
    let mut text = String::new();
    for (index, (words, _)) in command.forms.iter().enumerate() {
        let before = if index == 0 { "usage:" } else { "      " };
        let options = if command.options.is_empty() {
            ""
        } else {
            "[OPTIONS]"
        };
        // An option after `--` would be passed to the operator's command.
        let (words, rest) = words.split_at(words.find("[-- ").unwrap_or(words.len()));
        let parts = [name, words.trim_end(), options, rest]
            .into_iter()
            .filter(|it| !it.is_empty());
        text += &format!("{before} pg-witness {}\n", Vec::from_iter(parts).join(" "));
    }
    text += &format!("\n{}\n", command.summary);
    if command.forms.len() > 1 {
        let forms = command.forms.iter();
        let forms = forms.map(|(words, does)| ((*words).into(), (*does).into()));
        text += &format!("\n{}", list(forms.collect()));
    }
    for paragraph in command.details {
        text.push('\n');
        match paragraph.starts_with(INDENT) {
            true => text += &format!("{paragraph}\n"),
            false => text += &wrapped(paragraph, ""),
        }
    }
    let options = command.options.iter().chain([&HELP]);
    let options = options.map(|option| (self::name(option), option.summary.into()));
    text += &format!("\noptions:\n{}", list(options.collect()));
    text += &format!("\nexit codes:\n{}", exit_codes(command.exit_codes.iter()));
    text
}

fn exit_codes<'a>(more: impl Iterator<Item = &'a (u8, &'static str)>) -> String {
    let mut codes: Vec<(u8, &str)> = EXIT_CODES.to_vec();
    codes.extend(more);
    codes.sort_by_key(|(code, _)| *code);
    let codes = codes.iter();
    list(
        codes
            .map(|(c, why)| (c.to_string(), (*why).into()))
            .collect(),
    )
}

/// An option as the help lists it: `-c, --config FILE`.
pub fn name(option: &CommandOption) -> String {
    let letter = option.letter.map(|letter| format!("-{letter}, "));
    let value = option.value.map(|value| format!(" {}", value.shown()));
    [
        &letter.unwrap_or_default(),
        option.name,
        &value.unwrap_or_default(),
    ]
    .concat()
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

/// The help under the name of Patroni's controller.
pub const CONTROLLER: &str = "\
usage: patroni_raft_controller [-h] [--version] [configfile]

pg-witness in place of Patroni's controller: the third vote of a cluster.

    configfile   Patroni's YAML, or a directory of such files. The default is
                 PATRONI_CONFIGURATION, or else PATRONI_RAFT_*.
    -h, --help   Print this help.
    --version    Print the version.

exit codes:
    0   done, or ended by a signal
    1   failed
    2   the command line is wrong
    78  the configuration is refused
";
