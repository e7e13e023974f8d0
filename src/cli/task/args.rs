//! The arguments of `pg-witness cluster`. Pure.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::cli::new_cluster::args::NewClusterArgs;
use crate::cli::new_cluster::replacement::args::ReplaceHostArgs;
use crate::cli::options::AcceptLoss;

/// The options that say how to run a task, each with the number of its values. They can differ when it continues.
const RUN_OPTIONS: [(&str, usize); 5] = [
    ("--server", 1),
    ("--ssh-user", 1),
    ("--packages", 1),
    ("--yes", 0),
    ("--print", 0),
];

#[derive(Debug, Args)]
pub(in crate::cli) struct ClusterArgs {
    #[command(subcommand)]
    pub(super) task: Task,
    /// Reach the cluster through this server. The default is this host.
    #[arg(long, global = true, value_name = "HOST", conflicts_with = "print")]
    pub(super) server: Option<String>,
    /// Log in as this account, which must be root, or have sudo without a password.
    #[arg(long, global = true, value_name = "USER")]
    pub(super) ssh_user: Option<String>,
    /// Copy pg-witness's packages and container image from DIRECTORY to each new host. The default is the current one.
    #[arg(long, global = true, value_name = "DIRECTORY")]
    pub(super) packages: Option<PathBuf>,
    /// Do not ask.
    #[arg(long, global = true)]
    pub(super) yes: bool,
    /// Only write the files and print the steps, for a site without ssh.
    #[arg(long, global = true)]
    pub(super) print: bool,
    /// Read the inputs, and print the plan as JSON. The command runs itself in this way on a server.
    #[arg(long, global = true, hide = true)]
    pub(super) compose: bool,
}

#[derive(Debug, Subcommand)]
pub(super) enum Task {
    /// Install a new cluster, or convert a server.
    Install(Box<NewClusterArgs>),
    /// Configure pgBackRest, and take the first backup.
    SetUpBackups(BackupArgs),
    /// Give the witness its notifications.
    SetUpNotifications {
        /// A JSON file with the section notify. The files that it names are copied too.
        file: PathBuf,
    },
    /// Replace a lost host, and change the passwords.
    Replace {
        #[command(flatten)]
        host: ReplaceHostArgs,
        /// The key of the CA, if the cluster has --tls.
        #[arg(long, value_name = "FILE")]
        ca_key: Option<PathBuf>,
        #[command(flatten)]
        witness: WitnessOption,
    },
    /// Change the cluster's own passwords.
    ChangePasswords {
        /// First change the cluster's key.
        #[arg(long)]
        key: bool,
        #[command(flatten)]
        witness: WitnessOption,
    },
    /// Upgrade PostgreSQL to a new major version.
    Upgrade {
        /// The new major version.
        version: u8,
        /// The directory of its programs on both servers. The default is that of the system's package.
        #[arg(long, value_name = "DIRECTORY")]
        bin_dir: Option<String>,
    },
    /// End an unfinished task. With --accept-loss, return from a major upgrade to the standby.
    Abandon(AcceptLoss),
}

#[derive(Debug, Args)]
pub(super) struct WitnessOption {
    /// The present witness is an appliance, so print its step.
    #[arg(long)]
    pub appliance: bool,
}

#[derive(Debug, Default, Args)]
pub(super) struct BackupArgs {
    /// A directory that both servers have mounted, or s3://BUCKET/PATH. The keys for S3 come from AWS_ACCESS_KEY_ID and
    /// AWS_SECRET_ACCESS_KEY.
    pub repository: String,
    /// The server of S3, with any port. The default is Amazon's for the region.
    #[arg(long, value_name = "HOST")]
    pub endpoint: Option<String>,
    /// The region of S3. The default is us-east-1.
    #[arg(long, value_name = "NAME")]
    pub region: Option<String>,
    /// Verify that server with this CA.
    #[arg(long = "s3-ca-file", value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Encrypt a new repository with a random passphrase.
    #[arg(long)]
    pub encrypt: bool,
    /// Keep this many nightly backups, and their WAL. The default is 7.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub keep: Option<u16>,
}

/// Returns the words of a command line that identify its task.
pub(super) fn task_words(arguments: impl IntoIterator<Item = String>) -> Vec<String> {
    let (mut words, mut arguments) = (Vec::new(), arguments.into_iter());
    while let Some(word) = arguments.next() {
        let name = word.split_once('=').map_or(&*word, |it| it.0);
        match RUN_OPTIONS.iter().find(|it| it.0 == name) {
            Some((_, 1)) if name == word => drop(arguments.next()),
            Some(_) => {}
            None => words.push(word),
        }
    }
    words.retain(|it| it != "--compose");
    words
}
