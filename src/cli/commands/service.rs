//! The commands that are for systemd, Patroni, containers and shells.

use super::{ASKS, CliCommand, FILE, WORD};
use crate::cli::options::{
    CA_FILE, CERT_FILE, CLUSTER, CONFIG, FOREGROUND, JSON, KEY_FILE, LOG_FORMAT, TOKEN_FILE, URL,
    WATCH, ignored,
};

pub(super) const COMMANDS: &[CliCommand] = &[
    CliCommand {
        name: "run",
        summary: "Run the service. This is the default command.",
        forms: &[("[FILE]", "")],
        details: &[
            "The service runs in the foreground until SIGTERM or SIGINT. SIGHUP reloads the \
             configuration.",
            FILE,
        ],
        options: &[CONFIG, LOG_FORMAT],
        exit_codes: &[],
    },
    CliCommand {
        name: "alive",
        summary: "Check that the running pg-witness is not hung.",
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
        name: "checkpoint",
        summary: "Write the primary's dirty buffers before Patroni stops.",
        forms: &[("[FILE]", "")],
        details: &[
            "Patroni's unit runs this command as ExecStop, so that the shutdown checkpoint does not \
             prolong the outage. FILE is Patroni's configuration, by default /etc/patroni/config.yml.",
            "The command does nothing unless Patroni responds, holds the leader key, and is not \
             paused. It runs psql as Patroni's superuser over the Unix socket, and fails after 60 s. \
             See pg-witness help the-checkpoint-before-a-stop.",
        ],
        options: &[],
        exit_codes: &[],
    },
    CliCommand {
        name: "watch-shutdown",
        summary: "End a shutdown's wait for a lost standby or an idle consumer.",
        forms: &[("[FILE]", "")],
        details: &[
            "Patroni runs this command as before_stop, so that an old primary can rejoin after a \
             network partition. FILE is Patroni's configuration, by default /etc/patroni/config.yml.",
            "The command never stops a server that is not already shutting down. See pg-witness help \
             if-postgresql-does-not-finish-its-shutdown and consumers-during-a-switchover.",
        ],
        options: &[FOREGROUND],
        exit_codes: &[],
    },
    CliCommand {
        name: "install-commit-guard",
        summary: "Install the module that keeps a cancel request from losing a commit.",
        forms: &[("[FILE]", "")],
        details: &[
            "A server's install script and the catch-up script run this command as root. FILE is \
             Patroni's configuration, by default /etc/patroni/config.yml.",
            "If PostgreSQL is running without the guard, the command reloads it, so that each new \
             session has the guard. If that is impossible, it prints the reason, and still succeeds. \
             See pg-witness help the-commit-guard.",
        ],
        options: &[],
        exit_codes: &[],
    },
    CliCommand {
        name: "end-readers",
        summary: "End the queries that delay a promotion.",
        forms: &[("[FILE]", "")],
        details: &[
            "Patroni's pre_promote starts this command in the background. FILE is Patroni's \
             configuration, by default /etc/patroni/config.yml.",
            "While WAL replay waits for a reader, the command ends every session that is in a \
             transaction. It exits when the server is not in recovery, when Patroni is not promoting \
             it, or after ten minutes. See pg-witness help readers-during-a-promotion.",
        ],
        options: &[],
        exit_codes: &[],
    },
    CliCommand {
        name: "wrap-postgres",
        summary: "Install the script that checks each start of PostgreSQL.",
        forms: &[("[FILE]", "")],
        details: &[
            "A server's install script and the catch-up script run this command, and then name \
             /etc/patroni/postgres in bin_name. FILE is Patroni's configuration, by default \
             /etc/patroni/config.yml.",
            "If PostgreSQL is running, the command first runs the checks, and exempts each address \
             and tablespace that would prevent a start. See pg-witness help the-wrapper-of-postgres.",
        ],
        options: &[],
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
        summary: "Explain a command, or show or search the manual.",
        forms: &[
            (
                "[COMMAND]",
                "Explain a command, or list the commands and pages.",
            ),
            ("PAGE", "Show a page."),
            ("[PAGE/]SECTION", "Show a section."),
            (
                "WORD...",
                "List the sections that contain all the words, and explain a reason.",
            ),
        ],
        details: &[
            "A section's name is its heading with hyphens, such as changing-a-password. Add the page \
             if that name has another meaning, as in raft-setup/failover.",
            "On a terminal, a long part of the manual is shown with the command in PAGER, or else with \
             less or more. To turn that off, set PAGER to an empty value.",
        ],
        options: &[],
        exit_codes: &[],
    },
];
