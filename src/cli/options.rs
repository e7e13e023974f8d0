//! The options: what each is called, what it takes and what is said about it.
//! [`super::commands`] says which command has which.
//!
//! To add an option: a constant here, its name in the command's `options`, and its
//! meaning where `cli::meaning` makes an invocation of the command.

/// An option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommandOption {
    /// The name, with its dashes.
    pub name: &'static str,
    /// The letter that stands for it.
    pub letter: Option<char>,
    /// The value that it takes, if it takes one.
    pub value: Option<OptionValue>,
    /// What it does, in one sentence.
    pub summary: &'static str,
}

/// What kind of value an option takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OptionValue {
    /// The path of a file.
    File,
    /// Any text; this is how the help calls it.
    Text(&'static str),
    /// One of these words.
    OneOf(&'static [&'static str]),
}

impl OptionValue {
    /// How the help writes it.
    pub fn shown(&self) -> String {
        match self {
            Self::File => "FILE".into(),
            Self::Text(name) => (*name).into(),
            Self::OneOf(words) => words.join("|"),
        }
    }
}

/// `--help`, of every command.
pub const HELP: CommandOption = flag("--help", "Print the help of the command.").short('h');

/// `--version`, without a command.
pub const VERSION: CommandOption = flag("--version", "Print the version.").short('V');

/// `--config`
pub const CONFIG: CommandOption = flag("--config", "Read this configuration.")
    .short('c')
    .takes(OptionValue::File);

/// `--log-format`
pub const LOG_FORMAT: CommandOption = flag(
    "--log-format",
    "Write log lines in this format, whatever the configuration says.",
)
.takes(OptionValue::OneOf(&["text", "json", "logfmt"]));

/// `--online`
pub const ONLINE: CommandOption = flag(
    "--online",
    "Test ports, directories, the clock, TLS, and the partners with their password and path MTU.",
);

/// `--json`
pub const JSON: CommandOption = flag("--json", "Print JSON.");

/// `--output`
pub const OUTPUT: CommandOption = flag("--output", "Print text or JSON.")
    .short('o')
    .takes(OptionValue::OneOf(&["text", "json"]));

/// `--format`
pub const FORMAT: CommandOption = flag(
    "--format",
    "Print text, JSON, the results of Canonical's watcher charm, or (status only) the line of a \
     Nagios plugin.",
)
.takes(OptionValue::OneOf(&["text", "json", "charm", "nagios"]));

/// `--nagios`
pub const NAGIOS: CommandOption = flag("--nagios", "The same as --format nagios.");

/// `--verbose`
pub const VERBOSE: CommandOption = flag(
    "--verbose",
    "Also print every check, the effect of each further failure, and all advice.",
)
.short('v');

/// `--short`
pub const SHORT: CommandOption = flag(
    "--short",
    "Print one line: the verdict, and whether the database accepts writes.",
);

/// `--watch`
pub const WATCH: CommandOption = flag("--watch", "Ask again every two seconds.");

/// `--cluster`
pub const CLUSTER: CommandOption =
    flag("--cluster", "Show this cluster alone.").takes(OptionValue::Text("NAME"));

/// `--url`
pub const URL: CommandOption = flag(
    "--url",
    "Ask the witness at this address, such as http://10.0.0.9:8272.",
)
.takes(OptionValue::Text("URL"));

/// `--token-file`
pub const TOKEN_FILE: CommandOption = flag(
    "--token-file",
    "Send the token in this file, for a witness that asks for one.",
)
.takes(OptionValue::File);

/// `--ca-file`
pub const CA_FILE: CommandOption = flag(
    "--ca-file",
    "Verify an https witness with the CAs in this file, instead of the system's.",
)
.takes(OptionValue::File);

/// `--cert-file`
pub const CERT_FILE: CommandOption =
    flag("--cert-file", "Present this client certificate.").takes(OptionValue::File);

/// `--key-file`
pub const KEY_FILE: CommandOption = flag(
    "--key-file",
    "Read the private key of --cert-file from this file.",
)
.takes(OptionValue::File);

/// `--accept-loss`
pub const ACCEPT_LOSS: CommandOption = flag(
    "--accept-loss",
    "Confirm that writes may be lost. Without this option nothing is done.",
);

/// `--password-file`
pub const PASSWORD_FILE: CommandOption = flag(
    "--password-file",
    "Use the password in this file; it is the password of the Raft group.",
)
.takes(OptionValue::File);

/// `--config` of `raft`
pub(super) const RAFT_CONFIG: CommandOption = CommandOption {
    summary: "Use the password of the cluster in this configuration that has the node.",
    ..CONFIG
};

/// `--back`
pub const BACK: CommandOption = flag("--back", "Move from etcd3 back to raft.");

/// `--write`
pub const WRITE: CommandOption = flag(
    "--write",
    "Write the configuration files. Without this option nothing is changed.",
);

/// `--config` of `migrate`
pub(super) const MIGRATE_CONFIG: CommandOption = CommandOption {
    summary: "Use this file as the configuration of pg-witness on this server.",
    ..CONFIG
};

/// `--test`
pub const TEST: CommandOption = flag(
    "--test",
    "Send a test notification. Without this option nothing is done.",
);

const fn flag(name: &'static str, summary: &'static str) -> CommandOption {
    CommandOption {
        name,
        letter: None,
        value: None,
        summary,
    }
}

/// An option that a command accepts because a released version did.
pub(super) const fn ignored(option: CommandOption) -> CommandOption {
    CommandOption {
        summary: "Accepted, and without effect.",
        ..option
    }
}

impl CommandOption {
    const fn short(mut self, letter: char) -> Self {
        self.letter = Some(letter);
        self
    }

    const fn takes(mut self, value: OptionValue) -> Self {
        self.value = Some(value);
        self
    }
}
