//! The commands that change the hosts of a cluster.

use super::{CliCommand, EXIT_NO, PASSWORD};
use crate::cli::options::{
    ACCEPT_LOSS, ADDRESS, APPLIANCE_CLUSTER, BACK, CONFIG, CONFIRM_WITHIN, CURRENT_PASSWORD_FILE,
    FORCE, KEEP_PATRONI, MAINTAIN_WAIT, MIGRATE_CONFIG, OPERATOR_KEY, PASSWORD_FILE, PROXIES_READY,
    RAFT_CONFIG, REBOOT, STATIC_ADDRESS, UNLESS, WITNESS, WRITE,
};

pub(super) const COMMANDS: &[CliCommand] = &[
    CliCommand {
        name: "maintain",
        summary: "Update or reboot this host when the cluster can spare it.",
        forms: &[("[-- COMMAND...]", "")],
        details: &[
            "    pg-witness maintain --reboot -- sh /usr/share/pg-witness/update-packages.sh",
            "Run the command as root, on any host and in any order. It waits for the other hosts, \
             switches over if this one has the primary, stops Patroni, runs COMMAND, starts Patroni \
             again, and waits for a Yes. Without COMMAND, it thus restarts PostgreSQL. Options must precede --.",
            "If COMMAND fails, the host returns to the cluster without a reboot, and the exit status \
             is 1. A run with COMMAND and without --keep-patroni that fails raises an alarm, until such a \
             run succeeds on this host. See pg-witness help minor-upgrades.",
            "COMMAND and CHECK can exit with status 113 to report a problem that has left the host intact. \
             The run then continues, and the alarm quotes the last line of their standard error.",
        ],
        options: &[REBOOT, UNLESS, KEEP_PATRONI, MAINTAIN_WAIT, CONFIG],
        exit_codes: &[(
            EXIT_NO,
            "the cluster could not spare this host; nothing was changed",
        )],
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
        name: "cluster-key",
        summary: "Change the key pair with which the servers verify each other.",
        forms: &[
            (
                "create",
                "Write a new pair to /etc/patroni/next.crt and next.key.",
            ),
            (
                "install",
                "Adopt that pair, as far as the other members permit.",
            ),
        ],
        details: &[
            "Run the commands as root on a server. Create the pair once, copy it to the other members, \
             and run install on each in turn until it reports that the member has finished. The \
             command reloads Patroni, restarts nothing, and can be run again after an interruption.",
            "See pg-witness help changing-the-clusters-key. For a cluster without a key, see pg-witness \
             help securing-a-cluster-of-090.",
        ],
        options: &[PROXIES_READY],
        exit_codes: &[],
    },
    CliCommand {
        name: "migrate",
        summary: "Switch this server's Patroni from raft to etcd3, or back.",
        forms: &[("FILE", "")],
        details: &[
            "Run the command as root on a server. FILE is Patroni's configuration file or \
             directory. Each run checks the server and the Raft group, prints the migration \
             steps, and marks the next step.",
            "With --write, the command creates /etc/pg-witness/config from the raft section, adds \
             an etcd3 section to FILE, and archives outdated Raft state. A new etcd3 port gets a \
             password. With --back --write, the command removes the etcd3 section, or comments it \
             out if you wrote it. If other accounts could read a password in FILE, it gets \
             Patroni's account as its owner, and mode 600.",
            "The command fails before the first step if FILE names another DCS or other etcd \
             servers, or if --write would fail.",
            "The output also recommends failsafe_mode and python3-etcd if they are missing.",
        ],
        options: &[BACK, WRITE, MIGRATE_CONFIG],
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
];
