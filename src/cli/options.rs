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
    /// Any text, with its name in the help and the words that completion offers.
    SuchAs(&'static str, &'static [&'static str]),
}

impl OptionValue {
    /// How the help writes it.
    pub fn shown(&self) -> String {
        match self {
            Self::File => "FILE".into(),
            Self::Text(name) | Self::SuchAs(name, _) => (*name).into(),
            Self::OneOf(words) => words.join("|"),
        }
    }
}

/// `--help`, of every command.
pub const HELP: CommandOption = flag("--help", "Print the command's help.").short('h');

/// `--version`, without a command.
pub const VERSION: CommandOption = flag("--version", "Print the version.").short('V');

/// `--config`
pub const CONFIG: CommandOption = flag("--config", "Read the configuration from FILE.")
    .short('c')
    .takes(OptionValue::File);

/// `--log-format`
pub const LOG_FORMAT: CommandOption = flag("--log-format", "Override the configured log format.")
    .takes(OptionValue::OneOf(&["text", "json", "logfmt"]));

/// `--online`
pub const ONLINE: CommandOption = flag(
    "--online",
    "Also test ports, directories, the clock, TLS, and each Raft partner's password and path MTU.",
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
    "Select the output format. charm imitates Canonical's watcher charm; nagios applies only to \
     status.",
)
.takes(OptionValue::OneOf(&["text", "json", "charm", "nagios"]));

/// `--nagios`
pub const NAGIOS: CommandOption = flag("--nagios", "Equivalent to --format nagios.");

/// `--verbose`
pub const VERBOSE: CommandOption = flag(
    "--verbose",
    "Also print every check, the predicted effect of each host or network failure, all advice, \
     and resource usage.",
)
.short('v');

/// `--short`
pub const SHORT: CommandOption = flag(
    "--short",
    "Print one line: the failover verdict and whether writes are accepted.",
);

/// `--watch`
pub const WATCH: CommandOption = flag("--watch", "Repeat the query every two seconds.");

pub(super) const WAIT: CommandOption = flag(
    "--wait",
    "Wait up to SECONDS for a Yes with accepted writes, and succeed only then.",
)
.takes(OptionValue::Text("SECONDS"));

pub(super) const MAINTAIN_WAIT: CommandOption = flag(
    "--wait",
    "Give up if the cluster cannot spare this host within SECONDS. The default is 3600.",
)
.takes(OptionValue::Text("SECONDS"));

pub(super) const REBOOT: CommandOption = flag("--reboot", "Reboot if COMMAND has succeeded.");

pub(super) const UNLESS: CommandOption = flag(
    "--unless",
    "First run the shell command CHECK. Do nothing if it succeeds, and this host's last run has succeeded.",
)
.takes(OptionValue::Text("CHECK"));

pub(super) const KEEP_PATRONI: CommandOption = flag(
    "--keep-patroni",
    "Leave Patroni running, for a command that restarts only pg-witness.",
);

/// `--cluster`
pub const CLUSTER: CommandOption =
    flag("--cluster", "Show only this cluster.").takes(OptionValue::Text("NAME"));

/// `--url`
pub const URL: CommandOption = flag(
    "--url",
    "Query the pg-witness at URL, such as http://10.0.0.9:8272.",
)
.takes(OptionValue::Text("URL"));

/// `--token-file`
pub const TOKEN_FILE: CommandOption = flag(
    "--token-file",
    "Authenticate with the bearer token in FILE.",
)
.takes(OptionValue::File);

/// `--ca-file`
pub const CA_FILE: CommandOption = flag(
    "--ca-file",
    "Verify the status port's certificate with these CAs instead of the system's.",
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
    "Confirm that DCS writes and PostgreSQL commits may be lost (required).",
);

/// `--primary`
pub const PRIMARY: CommandOption = flag(
    "--primary",
    "Allow only this server, by its name in Patroni, to become the primary. The default is the server \
     on this host. If the DCS serves several Patroni clusters, list one SCOPE/NAME for each, separated by commas.",
)
.takes(OptionValue::Text("NAME"));

/// `--password-file`
pub const PASSWORD_FILE: CommandOption =
    flag("--password-file", "Read the Raft password from FILE.").takes(OptionValue::File);

/// `--config` of `raft`
pub(super) const RAFT_CONFIG: CommandOption = CommandOption {
    summary: "Read the Raft password from this configuration.",
    ..CONFIG
};

pub(super) const OPERATOR_KEY: CommandOption = flag(
    "--key",
    "Read the operator's key from FILE. The default is operator.key beside DIRECTORY.",
)
.takes(OptionValue::File);

pub(super) const ADDRESS: CommandOption = flag(
    "--address",
    "Reach the appliance at this Raft address instead of the self_addr in DIRECTORY.",
)
.takes(OptionValue::Text("HOST:PORT"));

pub(super) const CURRENT_PASSWORD_FILE: CommandOption = CommandOption {
    summary: "Read the appliance's current Raft password from FILE, if DIRECTORY has a new one.",
    ..PASSWORD_FILE
};

pub(super) const APPLIANCE_CLUSTER: CommandOption = CommandOption {
    summary: "Use this cluster, if the appliance serves several.",
    ..CLUSTER
};

pub(super) const CONFIRM_WITHIN: CommandOption = flag(
    "--confirm-within",
    "Roll back unless the appliance is reached this soon after its reboot. The default is 180.",
)
.takes(OptionValue::Text("SECONDS"));

pub(super) const FORCE: CommandOption = flag(
    "--force",
    "Configure the appliance even if the cluster, or the appliance alone, then has no quorum.",
);

pub(super) const FORCE_DELETE: CommandOption = CommandOption {
    summary: "Confirm the deletion of leader, sync, or a key below /pg-witness.",
    ..FORCE
};

pub(super) const IF_EXISTS: CommandOption = flag(
    "--if-exists",
    "Succeed without output if KEY does not exist.",
);

pub(super) const DCS_CLUSTER: CommandOption = CommandOption {
    summary: "Use this cluster, if the configuration has several.",
    ..CLUSTER
};

pub(super) const DCS_ADDRESS: CommandOption = CommandOption {
    summary: "Contact the member at this Raft address instead of the configured members.",
    ..ADDRESS
};

/// `--back`
pub const BACK: CommandOption = flag("--back", "Switch from etcd3 back to raft.");

/// `--foreground`
pub const FOREGROUND: CommandOption = flag(
    "--foreground",
    "Wait instead of starting a background process.",
);

/// `--write`
pub const WRITE: CommandOption = flag(
    "--write",
    "Write the configuration files. Without this option nothing is changed.",
);

/// `--config` of `migrate`
pub(super) const MIGRATE_CONFIG: CommandOption = CommandOption {
    summary: "Use FILE instead of /etc/pg-witness/config.",
    ..CONFIG
};

/// `--test`
pub const TEST: CommandOption = flag("--test", "Send a test notification (required).");

pub(super) const OS_NAMES: [&str; 7] = [
    "debian-12",
    "debian-13",
    "ubuntu-22.04",
    "ubuntu-24.04",
    "ubuntu-26.04",
    "rhel-9",
    "rhel-10",
];

pub(super) const OS: CommandOption = flag(
    "--os",
    "Write for debian-12, ubuntu-22.04, rhel-9 or a later release. The default is the system of this host if it is one of the servers, and otherwise debian-12.",
)
.takes(OptionValue::SuchAs("SYSTEM", &OS_NAMES));

pub(super) const POSTGRESQL: CommandOption = flag(
    "--postgresql",
    "Install this major version, from 14 to 19. The default depends on --os.",
)
.takes(OptionValue::Text("N"));

pub(super) const WITNESS: CommandOption = flag(
    "--witness",
    "Print the steps for this kind of witness. The default is package.",
)
.takes(OptionValue::OneOf(&["package", "appliance", "container"]));

pub(super) const STATIC_ADDRESS: CommandOption = flag(
    "--static-address",
    "Give the appliance this address instead of DHCP. Its DNS server is the gateway, unless a \
     third address follows. Implies --witness appliance.",
)
.takes(OptionValue::Text("IP/PREFIX,GATEWAY"));

pub(super) const CLIENTS: CommandOption = flag(
    "--clients",
    "Let applications in these networks log in with a password.",
)
.takes(OptionValue::Text("NETWORK,..."));

pub(super) const EXISTING: CommandOption = flag(
    "--existing",
    "Keep the database that runs on this host, which is the first server. The command only reads \
     it. See pg-witness help existing-server.",
);

pub(super) const TLS: CommandOption = flag(
    "--tls",
    "Give each host a certificate from a CA, and open the status pages with TLS.",
);

pub(super) const FAST_FAILOVER: CommandOption = flag(
    "--fast-failover",
    "Fail over without waiting for Patroni's ttl. This is the default, except for an existing \
     server whose synchronous_commit is off or local.",
);

pub(super) const NO_FAST_FAILOVER: CommandOption = flag(
    "--no-fast-failover",
    "Wait for Patroni's ttl, so that a short interruption of the primary causes no failover.",
);

pub(super) const STALL_FAILOVER: CommandOption = flag(
    "--stall-failover",
    "Check that the primary commits, and fail over if it cannot for 10 s. This is the default, \
     with the same exception as for --fast-failover.",
);

pub(super) const NO_STALL_FAILOVER: CommandOption = flag(
    "--no-stall-failover",
    "Omit the write check, so that a freeze of the primary's storage causes no failover.",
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
        summary: "Ignored; accepted for compatibility.",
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

pub(super) const PROXIES_READY: CommandOption = flag(
    "--proxies-ready",
    "Confirm that every HAProxy and keepalived can check the REST API over HTTPS.",
);
