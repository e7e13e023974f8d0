//! The commands that repair the DCS.

use super::{CliCommand, PASSWORD};
use crate::cli::options::{
    ACCEPT_LOSS, CONFIG, DCS_ADDRESS, DCS_CLUSTER, FORCE_DELETE, IF_EXISTS, JSON, OUTPUT,
    PASSWORD_FILE, PRIMARY, RAFT_CONFIG,
};

pub(super) const COMMANDS: &[CliCommand] = &[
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
             also fails if another server is known to be ahead. See pg-witness help loss-of-quorum.",
        ],
        options: &[ACCEPT_LOSS, PRIMARY, CONFIG],
        exit_codes: &[],
    },
    CliCommand {
        name: "adopt",
        summary: "Force a witness that lost its Raft state to vote.",
        forms: &[("--accept-loss CLUSTER", "")],
        details: &[
            "Use this command only if a server is also permanently lost; otherwise the member \
             recovers automatically. DCS writes that the surviving node never received are lost. \
             Stop pg-witness first. The command fails if another member uses the same self_addr.",
        ],
        options: &[ACCEPT_LOSS, CONFIG],
        exit_codes: &[],
    },
    CliCommand {
        name: "reset",
        summary: "Archive this member's Raft state for a cluster.",
        forms: &[("CLUSTER", "")],
        details: &[
            "Stop pg-witness first. The command prints the archive directory. The member then \
             starts empty, and votes after catching up with the servers.",
            "If that ends a quorum, or no other member that replies has a Raft state, a warning shows \
             how to undo it.",
        ],
        options: &[CONFIG],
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
];
