//! The commands that create a cluster and report its status.

use super::{ASKS, CliCommand, EXIT_NO, EXIT_UNKNOWN, WORD};
use crate::cli::options::{
    CA_FILE, CERT_FILE, CLIENTS, CLUSTER, CONFIG, EXISTING, FAST_FAILOVER, FORMAT, JSON, KEY_FILE,
    NAGIOS, NO_FAST_FAILOVER, NO_STALL_FAILOVER, OS, OUTPUT, POSTGRESQL, SHORT, STALL_FAILOVER,
    STATIC_ADDRESS, TLS, TOKEN_FILE, URL, VERBOSE, WAIT, WATCH, WITNESS,
};

pub(super) const COMMANDS: &[CliCommand] = &[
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
            NO_FAST_FAILOVER,
            STALL_FAILOVER,
            NO_STALL_FAILOVER,
        ],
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
            "While writes are down, the first line begins with that. The exit status follows only \
             the verdict, and can therefore be 0. With --wait, it is 0 only if every cluster also \
             accepts writes.",
            ASKS,
            WORD,
            "With --nagios, the worst cluster determines the exit status:",
            "    0   OK        a failover would work\n    \
             1   WARNING   a current or recent failover, a new outage, or an alarm\n    \
             2   CRITICAL  no failover is possible, writes stay down, or no response\n    \
             3   UNKNOWN   the verdict is unknown, or an option or file is invalid",
        ],
        options: &[
            VERBOSE, SHORT, JSON, OUTPUT, FORMAT, NAGIOS, WATCH, WAIT, CLUSTER, URL, TOKEN_FILE,
            CA_FILE, CERT_FILE, KEY_FILE, CONFIG,
        ],
        exit_codes: &[
            (EXIT_NO, "a failover would not work now"),
            (EXIT_UNKNOWN, "unknown whether a failover would work"),
        ],
    },
];
