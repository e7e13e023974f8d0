//! The table of commands: what each is called, which [`super::options`] it takes and what is
//! said about it. The parser ([`super::arguments`]), the help, the shells' completions
//! and the manual page all read this table, so that a command is described here and
//! nowhere else.

use super::options::{
    ACCEPT_LOSS, ADDRESS, APPLIANCE_CLUSTER, BACK, CA_FILE, CERT_FILE, CLIENTS, CLUSTER, CONFIG,
    CONFIRM_WITHIN, CURRENT_PASSWORD_FILE, CommandOption, DCS_ADDRESS, DCS_CLUSTER, EXISTING,
    FAST_FAILOVER, FORCE, FORCE_DELETE, FOREGROUND, FORMAT, IF_EXISTS, JSON, KEY_FILE, LOG_FORMAT,
    MIGRATE_CONFIG, NAGIOS, ONLINE, OPERATOR_KEY, OS, OUTPUT, PASSWORD_FILE, POSTGRESQL, PRIMARY,
    RAFT_CONFIG, SHORT, STALL_FAILOVER, STATIC_ADDRESS, TEST, TLS, TOKEN_FILE, URL, VERBOSE, WATCH,
    WITNESS, WRITE, ignored,
};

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
    /// What it does, in one line of the overview.
    pub summary: &'static str,
    /// The ways to call it: the words after its name, and what that way does if there
    /// are several.
    pub forms: &'static [(&'static str, &'static str)],
    /// What else to know about it, in paragraphs. A paragraph that begins with four
    /// blanks is printed as it is.
    pub details: &'static [&'static str],
    /// The options that it takes, besides `--help`.
    pub options: &'static [CommandOption],
    /// Its exit codes beyond those of every command.
    pub exit_codes: &'static [(u8, &'static str)],
}

/// The commands in the order of the overview. The first is the default.
pub const COMMANDS: &[CliCommand] = &[
    CliCommand {
        name: "run",
        summary: "Run the witness. This is the default command.",
        forms: &[("[FILE]", "")],
        details: &[
            "The witness runs in the foreground until SIGTERM or SIGINT. SIGHUP reloads the \
             configuration.",
            FILE,
        ],
        options: &[CONFIG, LOG_FORMAT],
        exit_codes: &[],
    },
    CliCommand {
        name: "check-config",
        summary: "Check the configuration and print the settings in effect.",
        forms: &[("[FILE]", "")],
        details: &[
            "The command changes nothing, prints no secrets, and can be used while the witness is \
             running. With --online, it fails if any test fails.",
            FILE,
        ],
        options: &[CONFIG, ONLINE],
        exit_codes: &[],
    },
    CliCommand {
        name: "status",
        summary: "Report whether a failover would work now.",
        forms: &[("[FILE|CLUSTER]", "")],
        details: &[
            "The output also shows whether the database accepts writes, the servers, the checks \
             that did not pass, and the Raft members. With several clusters, each gets one line; \
             --verbose prints all in full, and --short only the worst.",
            ASKS,
            WORD,
            "With --nagios, the worst cluster determines the exit status:",
            "    0   OK        a failover would work\n    \
             1   WARNING   a current or recent failover, a new outage, or an alarm\n    \
             2   CRITICAL  no failover is possible, writes stay down, or no response\n    \
             3   UNKNOWN   the verdict is unknown, or an option or file is invalid",
        ],
        options: &[
            VERBOSE, SHORT, JSON, OUTPUT, FORMAT, NAGIOS, WATCH, CLUSTER, URL, TOKEN_FILE, CA_FILE,
            CERT_FILE, KEY_FILE, CONFIG,
        ],
        exit_codes: &[
            (EXIT_NO, "a failover would not work now"),
            (EXIT_UNKNOWN, "unknown whether a failover would work"),
        ],
    },
    CliCommand {
        name: "history",
        summary: "List recent failovers and switchovers.",
        forms: &[("[FILE|CLUSTER]", "")],
        details: &[
            "Each entry shows the old and new primary, the timeline, the time without a primary, \
             and the cause. That time excludes a shutdown before the release of the leader key.",
            ASKS,
            WORD,
        ],
        options: &[
            JSON, OUTPUT, CLUSTER, URL, TOKEN_FILE, CA_FILE, CERT_FILE, KEY_FILE, CONFIG,
        ],
        exit_codes: &[],
    },
    CliCommand {
        name: "topology",
        summary: "Show the primary, its standbys and the Raft members.",
        forms: &[("[FILE|CLUSTER]", "")],
        details: &[ASKS, WORD],
        options: &[
            JSON, OUTPUT, FORMAT, WATCH, CLUSTER, URL, TOKEN_FILE, CA_FILE, CERT_FILE, KEY_FILE,
            CONFIG,
        ],
        exit_codes: &[],
    },
    CliCommand {
        name: "members",
        summary: "List the PostgreSQL servers and the Raft members.",
        forms: &[("[FILE|CLUSTER]", "")],
        details: &[ASKS, WORD],
        options: &[
            JSON, OUTPUT, WATCH, CLUSTER, URL, TOKEN_FILE, CA_FILE, CERT_FILE, KEY_FILE, CONFIG,
        ],
        exit_codes: &[],
    },
    CliCommand {
        name: "health-check",
        summary: "Probe every PostgreSQL server now.",
        forms: &[("[FILE|CLUSTER]", "")],
        details: &[ASKS, WORD],
        options: &[
            JSON, OUTPUT, FORMAT, WATCH, CLUSTER, URL, TOKEN_FILE, CA_FILE, CERT_FILE, KEY_FILE,
            CONFIG,
        ],
        exit_codes: &[(EXIT_NO, "a server does not accept connections")],
    },
    CliCommand {
        name: "alive",
        summary: "Check that the witness process is not hung.",
        forms: &[("[FILE|CLUSTER]", "")],
        details: &[
            "Use this command as a container's liveness check. It succeeds even without a quorum, \
             because a restart would not help.",
            ASKS,
            WORD,
        ],
        options: &[
            WATCH,
            URL,
            TOKEN_FILE,
            CA_FILE,
            CERT_FILE,
            KEY_FILE,
            CONFIG,
            ignored(JSON),
            ignored(CLUSTER),
        ],
        exit_codes: &[],
    },
    CliCommand {
        name: "diagnose",
        summary: "Write a report for a support case, without secrets.",
        forms: &[("[FILE]", "")],
        details: &[
            "By default, the report is a timestamped file in the current directory. Specify - for \
             standard output. An existing file is never overwritten.",
            ASKS,
        ],
        options: &[
            URL,
            TOKEN_FILE,
            CA_FILE,
            CERT_FILE,
            KEY_FILE,
            CONFIG,
            ignored(JSON),
            ignored(WATCH),
            ignored(CLUSTER),
        ],
        exit_codes: &[],
    },
    CliCommand {
        name: "notify",
        summary: "Test the notifications.",
        forms: &[("--test [TARGET]", "")],
        details: &[
            "The command notifies every configured target and requests alive_url, and fails if \
             any delivery fails. TARGET selects one target by the name that check-config prints, \
             such as http-1.",
            "The witness does not need to be running.",
        ],
        options: &[TEST, CONFIG],
        exit_codes: &[],
    },
    CliCommand {
        name: "dcs",
        summary: "List, read or delete Patroni's keys in the DCS.",
        forms: &[
            (
                "list [PREFIX]",
                "List all keys, or those that begin with PREFIX.",
            ),
            ("get KEY", "Print the value of KEY."),
            ("delete KEY", "Delete KEY, and print its last value."),
        ],
        details: &[
            "KEY is a full path such as /service/orders/sync, or a name below the cluster's path \
             such as sync or members/pg1. The commands work on any host, with raft or etcd3, and \
             need a quorum. get and delete fail if the key does not exist.",
            "A running Patroni writes most of its keys again at once. To keep a key deleted, stop \
             Patroni first.",
            "With --json, the array keys has the fields key, value, index (of the last write) and \
             ttl-s. After a failure, success is false and error has the message.",
            PASSWORD,
        ],
        options: &[
            JSON,
            OUTPUT,
            FORCE_DELETE,
            IF_EXISTS,
            DCS_CLUSTER,
            DCS_ADDRESS,
            PASSWORD_FILE,
            CONFIG,
        ],
        exit_codes: &[],
    },
    CliCommand {
        name: "raft",
        summary: "Inspect or change a Raft group through one of its nodes.",
        forms: &[
            ("status [HOST:PORT]", "Show the node's Raft state."),
            (
                "members [HOST:PORT]",
                "List the Raft members known to the node.",
            ),
            (
                "add HOST:PORT MEMBER",
                "Add the address MEMBER to the Raft group.",
            ),
            (
                "remove HOST:PORT MEMBER",
                "Remove MEMBER from the Raft group. HOST:PORT must be a different node, and \
                 takes over if MEMBER is the Raft leader.",
            ),
            (
                "transfer HOST:PORT [MEMBER]",
                "Transfer Raft leadership from HOST:PORT to MEMBER, or to any member. Both need \
                 pg-witness, or PySyncObj 0.3.16 or later.",
            ),
        ],
        details: &[
            "HOST:PORT is the Raft address of a Patroni or pg-witness node. Do not query other \
             PySyncObj applications: a request for the member list terminates them.",
            "The default node is the configured self_addr. add and remove succeed when the change is \
             committed, and transfer when the new leader is elected.",
            PASSWORD,
        ],
        options: &[JSON, OUTPUT, PASSWORD_FILE, RAFT_CONFIG],
        exit_codes: &[],
    },
    CliCommand {
        name: "appliance",
        summary: "Change or repair an appliance over the network.",
        forms: &[
            (
                "configure DIRECTORY",
                "Replace its configuration with the files in DIRECTORY.",
            ),
            ("adopt --accept-loss DIRECTORY", "Run adopt on it."),
            ("reset DIRECTORY", "Run reset on it."),
            (
                "new-key DIRECTORY",
                "Create the keys that authorize these commands.",
            ),
        ],
        details: &[
            "DIRECTORY is your copy of the appliance's pg-witness.json, certificates and hosts file. \
             The commands need the operator's key, but no quorum.",
            "configure reboots the appliance, and confirms the new configuration when the appliance \
             answers again. Without that confirmation, the appliance restores the previous one. \
             See pg-witness help appliance-updates.",
        ],
        options: &[
            OPERATOR_KEY,
            ADDRESS,
            CURRENT_PASSWORD_FILE,
            APPLIANCE_CLUSTER,
            CONFIRM_WITHIN,
            FORCE,
            ACCEPT_LOSS,
        ],
        exit_codes: &[],
    },
    CliCommand {
        name: "update",
        summary: "Send a signed update to an appliance.",
        forms: &[("push HOST:PORT FILE", "")],
        details: &[
            "HOST:PORT is the appliance's Raft address. FILE is a binary or OS image for its \
             architecture, with the signature FILE.minisig in the same directory.",
            "The command succeeds if the appliance accepts the update or already runs it, and \
             fails on rejection or after four minutes without a response. It also succeeds, with \
             a notice, if the appliance is testing another update or is too old to respond. The \
             appliance's status page shows whether the update is eventually installed or rolled \
             back.",
            PASSWORD,
        ],
        options: &[PASSWORD_FILE, RAFT_CONFIG],
        exit_codes: &[],
    },
    CliCommand {
        name: "new-cluster",
        summary: "Write the files of two servers and their witness.",
        forms: &[("CLUSTER PG1=HOST PG2=HOST WITNESS=HOST", "")],
        details: &[
            "    pg-witness new-cluster orders pg1=10.0.1.1 pg2=10.0.2.1 witness=10.0.3.9",
            "HOST is an IP address or a host name; that of the witness can have a Raft port. The \
             command creates the directory CLUSTER with the files for pg-witness, Patroni and \
             HAProxy, and an install script for each host. The files contain random passwords, \
             which are not printed. Nothing is overwritten. pg-witness help getting-started explains \
             the settings.",
        ],
        options: &[
            EXISTING,
            CLIENTS,
            OS,
            POSTGRESQL,
            WITNESS,
            STATIC_ADDRESS,
            TLS,
            FAST_FAILOVER,
            STALL_FAILOVER,
        ],
        exit_codes: &[],
    },
    CliCommand {
        name: "replace-host",
        summary: "Write the files of a host that replaces a lost one.",
        forms: &[("NAME[=HOST]", "")],
        details: &[
            "    pg-witness replace-host pg2=10.0.4.1",
            "Run the command as root on a surviving server of a cluster from new-cluster. NAME is the \
             lost server's name in Patroni, or the word witness. Without HOST, the new host has the \
             old address.",
            "The command creates the directory CLUSTER-NAME, prints the further steps, and changes \
             nothing else. It fails while the old host responds, while no surviving server is the \
             primary, and without a quorum. See pg-witness help replace-a-host.",
        ],
        options: &[WITNESS, STATIC_ADDRESS],
        exit_codes: &[],
    },
    CliCommand {
        name: "migrate",
        summary: "Switch this server's Patroni from raft to etcd3, or back.",
        forms: &[("FILE", "")],
        details: &[
            "Run the command as root on a data node. FILE is Patroni's configuration file or \
             directory. Each run checks the server and the Raft group, prints the migration \
             steps, and marks the next step.",
            "With --write, the command creates /etc/pg-witness/config from the raft section, adds \
             an etcd3 section to FILE, and archives outdated Raft state. A new etcd3 port gets a \
             password. With --back --write, the command removes the etcd3 section, or comments it \
             out if you wrote it.",
            "The command fails before the first step if FILE names another DCS or other etcd \
             servers, or if --write would fail.",
            "The output also recommends failsafe_mode and python3-etcd if they are missing.",
        ],
        options: &[BACK, WRITE, MIGRATE_CONFIG],
        exit_codes: &[],
    },
    CliCommand {
        name: "checkpoint",
        summary: "Write the primary's dirty buffers before Patroni stops.",
        forms: &[("[FILE]", "")],
        details: &[
            "Patroni's unit runs this command as ExecStop, so that the shutdown checkpoint does not \
             prolong the outage. FILE is Patroni's configuration, by default /etc/patroni/config.yml.",
            "The command does nothing unless Patroni responds, holds the leader key, and is not \
             paused. It runs psql as Patroni's superuser over the Unix socket, and fails after 60 s. \
             See pg-witness help maintenance.",
        ],
        options: &[],
        exit_codes: &[],
    },
    CliCommand {
        name: "watch-shutdown",
        summary: "Abort a shutdown that waits for a lost standby.",
        forms: &[("[FILE]", "")],
        details: &[
            "Patroni runs this command as before_stop, so that an old primary can rejoin after a \
             network partition. FILE is Patroni's configuration, by default /etc/patroni/config.yml.",
            "The command never stops a server that is not already shutting down. See pg-witness help \
             recovery.",
        ],
        options: &[FOREGROUND],
        exit_codes: &[],
    },
    CliCommand {
        name: "env",
        summary: "Print this server's paths as shell variables.",
        forms: &[("[FILE]", "")],
        details: &[
            "    eval \"$(pg-witness env)\"",
            "The manual's commands use the variables PGDATA, PGCONF, PGBIN, PGHOST and PGPORT. They \
             come from Patroni's configuration FILE, by default /etc/patroni/config.yml, so nothing \
             needs to be running. See pg-witness help recovery.",
        ],
        options: &[],
        exit_codes: &[],
    },
    CliCommand {
        name: "recover",
        summary: "Rebuild an etcd3 Raft group that has lost its quorum.",
        forms: &[
            (
                "CLUSTER",
                "Show whether this is the right server, and what may be lost.",
            ),
            (
                "--accept-loss CLUSTER",
                "Create a new group, with this server as the primary.",
            ),
        ],
        details: &[
            "Run the command on the server that is to be the primary, and stop pg-witness there before \
             the second form. The new group keeps Patroni's dynamic configuration and history from the \
             newest state that the command reaches, and has this host as its only member until the \
             others join.",
            "The command fails while it reaches a quorum or another primary. Without --primary, it \
             also fails if another server is known to be ahead. See pg-witness help recovery.",
        ],
        options: &[ACCEPT_LOSS, PRIMARY, CONFIG],
        exit_codes: &[],
    },
    CliCommand {
        name: "adopt",
        summary: "Force a witness that lost its Raft state to vote.",
        forms: &[("--accept-loss CLUSTER", "")],
        details: &[
            "Use this command only if a data node is also permanently lost; otherwise the witness \
             recovers automatically. DCS writes that the surviving node never received are lost. \
             Stop the witness first. The command fails if another member uses the same self_addr.",
        ],
        options: &[ACCEPT_LOSS, CONFIG],
        exit_codes: &[],
    },
    CliCommand {
        name: "reset",
        summary: "Archive the witness's Raft state for a cluster.",
        forms: &[("CLUSTER", "")],
        details: &[
            "Stop the witness first. The command prints the archive directory. The witness then \
             starts empty, and votes after catching up with the data nodes.",
            "If that ends a quorum, or no other member that replies has a Raft state, a warning shows \
             how to undo it.",
        ],
        options: &[CONFIG],
        exit_codes: &[],
    },
    CliCommand {
        name: "completions",
        summary: "Print a shell completion script.",
        forms: &[("bash|zsh|fish", "")],
        details: &[
            "To enable completion in the current shell:",
            "    bash:  source <(pg-witness completions bash)\n    \
             zsh:   source <(pg-witness completions zsh)\n    \
             fish:  pg-witness completions fish | source",
        ],
        options: &[],
        exit_codes: &[],
    },
    CliCommand {
        name: "help",
        summary: "Explain a command, or show a page of the manual.",
        forms: &[("[COMMAND]", ""), ("PAGE", "")],
        details: &["pg-witness --help lists the pages."],
        options: &[],
        exit_codes: &[],
    },
];

/// What FILE may be, and what is read without one.
const FILE: &str = "FILE is Patroni's YAML or pg-witness's JSON. Without FILE, pg-witness uses \
                    the first available of: PATRONI_CONFIGURATION, PATRONI_RAFT_SELF_ADDR and \
                    related environment variables, /etc/pg-witness/config, and a demonstration \
                    cluster on 127.0.0.1:2222.";

/// Where the password of a Raft group comes from.
const PASSWORD: &str = "By default, the Raft password comes from PATRONI_RAFT_PASSWORD, or else \
                        from the node's cluster in /etc/pg-witness/config or, without that file, in \
                        /etc/patroni/config.yml.";

/// Whom the commands ask that show something.
const ASKS: &str = "The command queries the running witness over HTTP, at the configured address \
                    or 127.0.0.1:8272.";

/// What the word behind such a command means.
const WORD: &str = "An argument that names a file means --config FILE; any other means --cluster \
                    NAME.";

/// The command of that name.
pub fn find(name: &str) -> Option<&'static CliCommand> {
    COMMANDS.iter().find(|command| command.name == name)
}

/// The names of all commands.
pub fn names() -> Vec<&'static str> {
    COMMANDS.iter().map(|command| command.name).collect()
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
