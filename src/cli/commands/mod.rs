//! The table of commands: what each is called, which [`super::options`] it takes and what is
//! said about it. The parser ([`super::arguments`]), the help, the shells' completions
//! and the manual page all read this table, so that a command is described here and
//! nowhere else.

use super::options::CommandOption;

mod change;
mod inspect;
mod repair;
mod service;
mod start;

/// The command was tried and failed.
pub const EXIT_FAILED: u8 = 1;

/// `status`: no failover would work now; `health-check`: not every server accepts
/// connections.
pub const EXIT_NO: u8 = 3;

/// `status`: it is unknown whether a failover would work.
pub const EXIT_UNKNOWN: u8 = 4;

/// The command line is wrong (Python's argparse has the same code).
pub const EXIT_USAGE: u8 = 2;

/// The configuration is refused (`EX_CONFIG`): another try with the same configuration
/// would fail too, which a service manager can be told (`RestartPreventExitStatus=78`).
pub const EXIT_CONFIG: u8 = 78;

/// A command.
#[derive(Debug, PartialEq, Eq)]
pub struct CliCommand {
    /// The first word of the command line.
    pub name: &'static str,
    /// The purpose, in one line of the overview.
    pub summary: &'static str,
    /// The ways to call it: the words after its name, and what that way does if there
    /// are several.
    pub forms: &'static [(&'static str, &'static str)],
    /// Further explanations, in paragraphs. A paragraph that begins with four
    /// blanks is printed as it is.
    pub details: &'static [&'static str],
    /// The options that it takes, besides `--help`.
    pub options: &'static [CommandOption],
    /// The exit codes beyond those of every command.
    pub exit_codes: &'static [(u8, &'static str)],
}

/// The commands by task, each group with its heading in the overview.
pub const GROUPS: [(&str, &[CliCommand]); 5] = [
    ("to begin", start::COMMANDS),
    ("to inspect a cluster", inspect::COMMANDS),
    ("to change a cluster", change::COMMANDS),
    ("to repair a cluster", repair::COMMANDS),
    ("for services and shells", service::COMMANDS),
];

/// The command that runs if the command line names none.
pub const DEFAULT: &str = "run";

/// Explains the argument FILE and its default.
const FILE: &str = "FILE is Patroni's YAML or pg-witness's JSON. Without FILE, pg-witness uses \
                    the first available of: PATRONI_CONFIGURATION, PATRONI_RAFT_SELF_ADDR and \
                    related environment variables, /etc/pg-witness/config, and a demonstration \
                    cluster on 127.0.0.1:2222.";

/// Where the password of a Raft group comes from.
const PASSWORD: &str = "By default, the Raft password comes from PATRONI_RAFT_PASSWORD, or else \
                        from the node's cluster in /etc/pg-witness/config or, without that file, in \
                        /etc/patroni/config.yml.";

/// Explains which process a query contacts.
const ASKS: &str = "The command queries the running pg-witness over HTTP, at the configured address \
                    or 127.0.0.1:8272.";

/// Explains the argument of a query.
const WORD: &str = "An argument that names a file means --config FILE; any other means --cluster \
                    NAME.";

/// Returns the commands in the order of the overview.
pub fn all() -> impl Iterator<Item = &'static CliCommand> {
    GROUPS.into_iter().flat_map(|(_, commands)| commands)
}

/// The command of that name.
pub fn find(name: &str) -> Option<&'static CliCommand> {
    all().find(|command| command.name == name)
}

/// The names of all commands.
pub fn names() -> Vec<&'static str> {
    all().map(|command| command.name).collect()
}

impl CliCommand {
    /// The words that may come first after its name, such as those of `raft`.
    pub fn subcommands(&self) -> Vec<&'static str> {
        let is_word = |word: &&str| word.bytes().all(|b| b.is_ascii_lowercase());
        let firsts = self.forms.iter().flat_map(|(words, _)| {
            let first = words.split(' ').next().unwrap_or_default();
            first.split('|').filter(|word| !word.is_empty())
        });
        firsts.filter(is_word).collect()
    }
}
