//! The commands with their descriptions, from which clap makes the parser, the help and the completions, and a
//! test makes the manual's page. A command with many arguments declares them in its own module.

use std::path::PathBuf;
use std::sync::LazyLock;

use clap::{Arg, ArgAction, Subcommand, ValueEnum};

use super::appliance::ApplianceArgs;
use super::archive_wal::ArchiveWalArgs;
use super::cluster_key::KeyArgs;
use super::config::ConfigArgs;
use super::dcs::DcsArgs;
use super::maintain::MaintainArgs;
use super::migrate::args::MigrateArgs;
use super::new_cluster::args::NewClusterArgs;
use super::new_cluster::haproxy::running::HaproxyArgs;
use super::new_cluster::replacement::args::ReplaceHostArgs;
use super::new_cluster::roles::CreateRolesArgs;
use super::options::{AcceptLoss, ConfigOption, ConfigOrFile, NamedCluster, PatroniFile};
use super::prepare::PrepareArgs;
use super::query::args::{AliveArgs, FormattedArgs, ListArgs, StatusArgs, Target, WatchedArgs};
use super::raft::RaftArgs;
use super::recover::RecoverArgs;
use super::seal::SealArgs;
use super::task::args::ClusterArgs;
use super::update::UpdateArgs;
use crate::config::ConfigSource;
use crate::util::logging::LogFormat;

/// The first command of each group in the overview, and the group's heading.
pub(super) const GROUPS: [(&str, &str); 5] = [
    ("cluster", "to begin"),
    ("history", "to inspect a cluster"),
    ("maintain", "to change a cluster"),
    ("recover", "to repair a cluster"),
    ("run", "for services and shells"),
];

const PASSWORD: &str = "By default, the Raft password comes from PATRONI_RAFT_PASSWORD, or else from the node's cluster in \
                        /etc/pg-witness/config or, without that file, in /etc/patroni/config.yml.";

const ASKS: &str = "The command queries the running pg-witness over HTTP, at the configured address or 127.0.0.1:8272.";

fn paragraphs(texts: &[&str]) -> String {
    texts.join("\n\n")
}

/// A parsed command line.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Install, back up, repair or upgrade a whole cluster over ssh.
    #[command(after_help = paragraphs(&[
        "    pg-witness cluster install orders pg1=10.0.1.1 pg2=10.0.2.1 witness=10.0.3.9\n    \
         pg-witness cluster upgrade 18 --server 10.0.1.1",
        "After an interruption, the same command continues a task. The exit status is 3 if the task has stopped for something that you must do. See \
         pg-witness help tasks.",
    ]))]
    Cluster(ClusterArgs),
    /// Write the files of two servers and their witness.
    #[command(after_help = paragraphs(&[
        "    pg-witness new-cluster orders pg1=10.0.1.1 pg2=10.0.2.1 witness=10.0.3.9",
        "HOST is an IP address or a host name; that of the witness can have a Raft port. The command creates the \
         directory CLUSTER with the files for pg-witness, Patroni and HAProxy, and an install script for each host. \
         The files contain random passwords, which are not printed. Nothing is overwritten. pg-witness help \
         getting-started explains the settings.",
    ]))]
    NewCluster(NewClusterArgs),
    /// Report whether a failover would work now.
    #[command(after_help = paragraphs(&[
        "With several clusters, each gets one line; --verbose prints all in full, and --short only the worst.",
        "While writes are down, the first line begins with that. The exit status follows only the verdict, and can \
         therefore be 0. With --wait, it is 0 only if every cluster also accepts writes.",
        ASKS,
        "With --nagios, the worst cluster determines the exit status:",
        "    0   OK        a failover would work\n    \
         1   WARNING   a current or recent failover, a new outage, or an alarm\n    \
         2   CRITICAL  no failover is possible, writes stay down, or no response\n    \
         3   UNKNOWN   the verdict is unknown, or an option or file is invalid",
        "Otherwise the exit status is 3 if a failover would not work now, and 4 if that is unknown.",
    ]))]
    Status(StatusArgs),
    /// List recent failovers and switchovers.
    #[command(after_help = paragraphs(&[
        "Each entry shows the old and new primary, the timeline, the time without a primary, and the cause. That time \
         includes the old primary's shutdown only in a switchover.",
        ASKS,
    ]))]
    History(ListArgs),
    /// Show the primary, its standbys and the Raft members.
    #[command(after_help = ASKS)]
    Topology(FormattedArgs),
    /// List the PostgreSQL servers and the Raft members.
    #[command(visible_alias = "list", after_help = ASKS)]
    Members(WatchedArgs),
    /// Probe every PostgreSQL server now.
    #[command(after_help = paragraphs(&[
        ASKS,
        "The exit status is 3 if a server does not accept connections.",
    ]))]
    HealthCheck(FormattedArgs),
    /// Check the configuration and print the settings in effect.
    #[command(
        after_help = "The command changes nothing, prints no secrets, and can be used while pg-witness is running. With --online, \
         it fails if any test fails."
    )]
    CheckConfig {
        #[command(flatten)]
        config: ConfigOrFile,
        /// Also test ports, directories, the clock, TLS, and each Raft partner's password and path MTU.
        #[arg(long)]
        online: bool,
    },
    /// Test the notifications.
    #[command(after_help = paragraphs(&[
        "The command notifies every configured target and requests alive_url, and fails if any delivery fails.",
        "The service does not need to be running.",
    ]))]
    Notify {
        /// Send a test notification.
        #[arg(long, required = true)]
        test: bool,
        /// Only the target with this name in the output of check-config, such as http-1.
        target: Option<String>,
        #[command(flatten)]
        config: ConfigOption,
    },
    /// Write a report for a support case, without secrets.
    #[command(after_help = paragraphs(&[
        "An existing file is never overwritten.",
        ASKS,
    ]))]
    Diagnose {
        /// The report, or - for standard output. The default is a timestamped file in the current directory.
        file: Option<PathBuf>,
        #[command(flatten)]
        target: Target,
    },
    /// Print this server's paths as shell variables.
    #[command(after_help = paragraphs(&[
        "    eval \"$(pg-witness env)\"",
        "The manual's commands use the variables PGDATA, PGCONF, PGBIN, PGHOST and PGPORT. They come from Patroni's \
         configuration, so nothing needs to be running. See pg-witness help setting-the-variables.",
    ]))]
    Env(PatroniFile),
    /// Update or reboot this host when the cluster can spare it.
    #[command(override_usage = "pg-witness maintain [OPTIONS] [-- COMMAND...]", after_help = paragraphs(&[
        "    pg-witness maintain --reboot -- sh /usr/share/pg-witness/update-packages.sh",
        "Run the command as root, on any host and in any order. It waits for the other hosts, switches over if this \
         one has the primary, stops Patroni, runs COMMAND, starts Patroni again, and waits for a Yes. Without \
         COMMAND, it thus restarts PostgreSQL. Options must precede --.",
        "If COMMAND fails, the host returns to the cluster without a reboot, and the exit status is 1. A run with \
         COMMAND and without --keep-patroni that fails raises an alarm, until such a run succeeds on this host. See \
         pg-witness help minor-upgrades.",
        "COMMAND and CHECK can exit with status 113 to report a problem that has left the host intact. The run then \
         continues, and the alarm quotes the last line of their standard error.",
        "The exit status is 3 if the cluster could not spare this host, so that nothing was changed.",
    ]))]
    Maintain(MaintainArgs),
    /// Read or change keys of a configuration file.
    #[command(after_help = paragraphs(&[
        "    pg-witness config set /etc/patroni/config.yml tags.nosync=true",
        "FILE is Patroni's YAML or pg-witness's JSON. On a server, the word dynamic selects Patroni's dynamic \
         configuration. Dots separate the parts of KEY, and a number selects an item of a list, as in \
         clusters.0.password. A backslash escapes a dot, but the name after parameters needs none. VALUE is text, \
         unless it is a boolean, a number, or YAML in brackets or quotes. get prints each item of a list on its own \
         line, and a section as JSON.",
        "The command keeps the file's comments, order, owner and mode, and replaces it atomically, as UTF-8. It makes \
         all changes or none, and reloads nothing. If it cannot edit a layout safely, such as a shared anchor, it \
         names the line to edit by hand.",
    ]))]
    Config(ConfigArgs),
    /// Write the files of a host that replaces a lost one.
    #[command(after_help = paragraphs(&[
        "    pg-witness replace-host pg2=10.0.4.1",
        "Run the command as root on a surviving server of a cluster from new-cluster.",
        "The command creates the directory CLUSTER-NAME, prints the further steps, and changes nothing else. It fails \
         while the old host responds, while no surviving server is the primary, and without a quorum. See pg-witness \
         help replace-a-host.",
    ]))]
    ReplaceHost(ReplaceHostArgs),
    /// Print haproxy.cfg for the present servers and clients.
    #[command(after_help = paragraphs(&[
        "Run the command as root on a server of a cluster from new-cluster. It needs a quorum, changes nothing, and \
         prints no part of the file if it fails. See pg-witness help reconfiguring-haproxy.",
    ]))]
    HaproxyConfig(HaproxyArgs),
    /// Change the key pair with which the servers verify each other.
    #[command(after_help = paragraphs(&[
        "Run the commands as root on a server. They restart neither Patroni nor PostgreSQL, and can be run again after an \
         interruption. See pg-witness help changing-the-clusters-key.",
    ]))]
    ClusterKey(KeyArgs),
    /// Keep the witness from forging Patroni's configuration and member keys.
    #[command(after_help = paragraphs(&[
        "Run the command as root on both servers; a generated cluster does not need it. It keeps an existing secret, or \
         else derives one from the cluster's key, or creates one that you copy. It restarts only the Raft member, \
         and can be run again.",
        "See pg-witness help adding-the-seal.",
    ]))]
    Seal(SealArgs),
    /// Switch this server's Patroni from raft to etcd3, or back.
    #[command(after_help = paragraphs(&[
        "Run the command as root on a server. Each run checks the server and the Raft group, prints the migration \
         steps, and marks the next step.",
        "With --write, the command creates /etc/pg-witness/config from the raft section, adds an etcd3 section to \
         FILE, and archives outdated Raft state. A new etcd3 port gets a password. With --back --write, the command \
         removes the etcd3 section, or comments it out if you wrote it. If other accounts could read a password in \
         FILE, it gets Patroni's account as its owner, and mode 600.",
    ]))]
    Migrate(MigrateArgs),
    /// Change or repair an appliance over the network.
    #[command(after_help = paragraphs(&[
        "The commands need the operator's key, but no quorum. See pg-witness help appliance-updates.",
    ]))]
    Appliance(ApplianceArgs),
    /// Send a signed update to an appliance.
    #[command(after_help = paragraphs(&[
        "The command succeeds if the appliance accepts the update or already runs it, and fails on rejection or after \
         four minutes without a response. It also succeeds, with a notice, if the appliance is testing another \
         update. The appliance's status page shows whether the update is eventually installed or rolled back.",
        PASSWORD,
    ]))]
    Update(UpdateArgs),
    /// Rebuild an etcd3 Raft group that has lost its quorum.
    #[command(after_help = paragraphs(&[
        "Run the command on the server that is to be the primary, first without --accept-loss: it then shows whether \
         that is the right server, and what may be lost. Stop pg-witness there before you confirm.",
        "The command fails while it reaches a quorum or another primary. Without --primary, it also fails if another \
         server is known to be ahead. See pg-witness help loss-of-quorum.",
    ]))]
    Recover(RecoverArgs),
    /// Force a witness that lost its Raft state to vote.
    #[command(
        after_help = "Use this command only if a server is also permanently lost; otherwise the member recovers automatically. DCS \
         writes that the surviving node never received are lost. Stop pg-witness first. The command fails if another \
         member uses the same self_addr."
    )]
    Adopt {
        #[command(flatten)]
        cluster: NamedCluster,
        #[command(flatten)]
        consent: AcceptLoss,
    },
    /// Archive this member's Raft state for a cluster.
    #[command(after_help = paragraphs(&[
        "Stop pg-witness first. The command prints the archive directory. The member then starts empty, and votes \
         after catching up with the servers.",
        "If that ends a quorum, or no other member that replies has a Raft state, a warning shows how to undo it.",
    ]))]
    Reset(NamedCluster),
    /// List, read or delete Patroni's keys in the DCS.
    #[command(after_help = paragraphs(&[
        "KEY is a full path such as /service/orders/sync, or a name below the cluster's path such as sync or \
         members/pg1. The commands work on any host, with raft or etcd3, and need a quorum. get and delete fail if \
         the key does not exist.",
        "A running Patroni writes most of its keys again at once. To keep a key deleted, stop Patroni first.",
        "With --json, the array keys has the fields key, value, index (of the last write) and ttl-s. After a failure, \
         success is false and error has the message.",
        PASSWORD,
    ]))]
    Dcs(DcsArgs),
    /// Inspect or change a Raft group through one of its nodes.
    #[command(after_help = paragraphs(&[
        "HOST:PORT is the Raft address of a Patroni or pg-witness node. Do not query other PySyncObj applications: a \
         request for the member list terminates them.",
        "The default node is the configured self_addr. add and remove succeed when the change is committed, and \
         transfer when the new leader is elected.",
        PASSWORD,
    ]))]
    Raft(RaftArgs),
    /// Run the service. This is the default command.
    #[command(
        after_help = "The service runs in the foreground until SIGTERM or SIGINT. SIGHUP reloads the configuration."
    )]
    Run {
        #[command(flatten)]
        config: ConfigOrFile,
        /// Override the configured log format.
        #[arg(long, value_name = "FORMAT")]
        log_format: Option<LogFormat>,
    },
    /// Check that the running pg-witness is not hung.
    #[command(after_help = paragraphs(&[
        "Use this command as a container's liveness check. It succeeds even without a quorum, because a restart would \
         not help.",
        ASKS,
    ]))]
    Alive(AliveArgs),
    /// Write the primary's dirty buffers before Patroni stops.
    #[command(after_help = paragraphs(&[
        "Patroni's unit runs this command as ExecStop. It does nothing unless Patroni responds, holds the leader key, and \
         is not paused. See pg-witness help the-checkpoint-before-a-stop.",
    ]))]
    Checkpoint(PatroniFile),
    /// End a shutdown's wait for a lost standby or an idle consumer.
    #[command(after_help = paragraphs(&[
        "Patroni runs this command as before_stop. It stops no server that is not already shutting down, unless \
         PG_WITNESS_REQUEST_SHUTDOWN is 1. See pg-witness help if-postgresql-does-not-finish-its-shutdown.",
    ]))]
    WatchShutdown {
        #[command(flatten)]
        patroni: PatroniFile,
        /// Wait instead of starting a background process.
        #[arg(long)]
        foreground: bool,
    },
    /// Apply the settings that depend on this host.
    #[command(after_help = paragraphs(&[
        "A server's install script and the catch-up script run this command as root. It keeps your own values, \
         restarts nothing, and can be run again. Without STEP, it applies the first five:",
        "    limits       size the connections and the WAL in FILE's section bootstrap\n    \
         wrappers     install the wrappers of postgres, pg_rewind and pg_basebackup\n    \
         bin-name     name those wrappers in FILE\n    \
         guard        install the commit guard\n    \
         kernel       set the kernel's timers for keepalive and ARP\n    \
         memory       write /etc/patroni/memory.conf, unless that file exists\n    \
         resize       write that file in any case\n    \
         disk         warn if the cluster's limits for WAL do not fit this disk\n    \
         rewind-slot  on the primary, replace the rewind slot by wal_keep_size\n    \
         passwords    on the primary, give the roles the passwords in the files\n    \
         etcd3-key    create the key pair of the etcd3 port\n    \
         etcd3-tls    also name it in both configurations, and reload pg-witness",
    ]))]
    Prepare(PrepareArgs),
    /// Create the cluster's own roles in a new database.
    #[command(after_help = paragraphs(&[
        "Patroni runs this command as post_bootstrap. It creates the roles patroni_rewind and write_check, with the \
         functions of the audit, their reserved connections, and their own defaults. It also gives logical \
         replication a wal_sender_timeout of 60 s. See pg-witness help sync-check and defaults-of-applications.",
    ]))]
    CreateRoles(CreateRolesArgs),
    /// Install the module that keeps a cancel request from losing a commit.
    #[command(after_help = paragraphs(&[
        "Run this command as root. It is the step guard of prepare.",
        "If PostgreSQL is running without the guard, the command reloads it, so that each new session has the guard. \
         If that is impossible, it prints the reason, and still succeeds. See pg-witness help the-commit-guard.",
    ]))]
    InstallCommitGuard(PatroniFile),
    /// Archive a WAL file with pgBackRest, without a gap at a failover.
    #[command(after_help = paragraphs(&[
        "PostgreSQL runs this command as archive_command, with archive_mode set to always.",
        "On a primary, the command archives the file, and fails after 60 s, or 10 s if PostgreSQL is stopping or \
         stopped. On a standby, it archives nothing, and fails while the standby must keep the file. See pg-witness \
         help archiving-through-a-failover.",
    ]))]
    ArchiveWal(ArchiveWalArgs),
    /// End the queries that delay a promotion.
    #[command(after_help = paragraphs(&[
        "Patroni's pre_promote starts this command in the background, for at most ten minutes. See pg-witness help \
         readers-during-a-promotion.",
    ]))]
    EndReaders(PatroniFile),
    /// Install the script that checks each start of PostgreSQL.
    #[command(after_help = paragraphs(&[
        "The command writes /etc/patroni/postgres, as the step wrappers of prepare does. See pg-witness help \
         the-wrapper-of-postgres.",
    ]))]
    WrapPostgres(PatroniFile),
    /// Check whether this server is held after a forced failover.
    #[command(after_help = paragraphs(&[
        "The wrappers of postgres and pg_rewind run this command, which asks the DCS with Patroni's login.",
        "The exit status is 0 if the server is not held, 3 if it is held, and 1 if the DCS does not respond. See \
         pg-witness help a-held-server.",
    ]))]
    CheckHold(PatroniFile),
    /// Print a shell completion script.
    #[command(after_help = paragraphs(&[
        "To enable completion in the current shell:",
        "    bash:  source <(pg-witness completions bash)\n    \
         zsh:   source <(pg-witness completions zsh)\n    \
         fish:  pg-witness completions fish | source",
    ]))]
    Completions {
        /// The shell.
        shell: Shell,
    },
    /// Explain a command, or show or search the manual.
    #[command(after_help = paragraphs(&[
        "A section's name is its heading with hyphens, such as changing-a-password. Add the page if that name has \
         another meaning, as in raft-setup/failover.",
        "On a terminal, a long part of the manual is shown with the command in PAGER, or else with less or more. To \
         turn that off, set PAGER to an empty value.",
    ]))]
    Help {
        /// A command, a page, a section or PAGE/SECTION. Other words list the sections that contain them all, and
        /// explain a reason.
        #[arg(value_name = "WORD")]
        words: Vec<String>,
    },
    /// Print the version.
    #[command(hide = true)]
    Version,
    /// Run the service under the name of Patroni's controller.
    #[command(skip)]
    Controller(ConfigSource),
    /// Print the answer to `--help` or `--version`.
    #[command(skip)]
    Print(String),
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Shell {
    Bash,
    Zsh,
    Fish,
}

/// Returns the definition of the whole command line.
pub(super) fn definition() -> clap::Command {
    // `--help` has the compact layout of `-h`.
    let help = Arg::new("help")
        .short('h')
        .long("help")
        .action(ArgAction::HelpShort);
    Command::augment_subcommands(clap::Command::new("pg-witness"))
        .version(env!("CARGO_PKG_VERSION"))
        .term_width(80)
        .disable_help_subcommand(true)
        .disable_help_flag(true)
        .arg(
            help.help("Print the help.")
                .global(true)
                .display_order(usize::MAX),
        )
}

/// Returns the commands in the order of the overview.
pub(super) fn all() -> impl Iterator<Item = &'static clap::Command> {
    static DEFINITION: LazyLock<clap::Command> = LazyLock::new(|| {
        let mut definition = definition();
        definition.build();
        definition
    });
    DEFINITION.get_subcommands().filter(|it| !it.is_hide_set())
}

/// Returns the command with this name or alias.
pub(super) fn find(name: &str) -> Option<&'static clap::Command> {
    all().find(|it| it.get_name_and_visible_aliases().contains(&name))
}

pub(super) fn names() -> Vec<&'static str> {
    all().map(clap::Command::get_name).collect()
}
