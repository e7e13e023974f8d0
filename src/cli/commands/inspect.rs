//! The commands that inspect a cluster or a configuration.

use super::{ASKS, CliCommand, EXIT_NO, FILE, WORD};
use crate::cli::options::{
    CA_FILE, CERT_FILE, CLUSTER, CONFIG, FORMAT, JSON, KEY_FILE, ONLINE, OUTPUT, TEST, TOKEN_FILE,
    URL, WATCH, ignored,
};

pub(super) const COMMANDS: &[CliCommand] = &[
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
        name: "check-config",
        summary: "Check the configuration and print the settings in effect.",
        forms: &[("[FILE]", "")],
        details: &[
            "The command changes nothing, prints no secrets, and can be used while pg-witness is \
             running. With --online, it fails if any test fails.",
            FILE,
        ],
        options: &[CONFIG, ONLINE],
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
            "The service does not need to be running.",
        ],
        options: &[TEST, CONFIG],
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
        name: "env",
        summary: "Print this server's paths as shell variables.",
        forms: &[("[FILE]", "")],
        details: &[
            "    eval \"$(pg-witness env)\"",
            "The manual's commands use the variables PGDATA, PGCONF, PGBIN, PGHOST and PGPORT. They \
             come from Patroni's configuration FILE, by default /etc/patroni/config.yml, so nothing \
             needs to be running. See pg-witness help setting-the-variables.",
        ],
        options: &[],
        exit_codes: &[],
    },
];
