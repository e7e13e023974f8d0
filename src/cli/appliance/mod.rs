//! `pg-witness appliance`: administers an appliance through its Raft port.
//! [`crate::appliance::remote`] has the protocol.
//!
//! * `directory`: the operator's copy of the appliance's files, and the keys;
//! * `exchange`: one request and its receipt;
//! * `quorum`: the check of each cluster before the reboot;
//! * `sites`: adds and removes a site;
//! * `trial`: the confirmation of a new configuration after the reboot.

use std::path::{Path, PathBuf};
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::utility::StatusReply;

use self::directory::Directory;
use self::exchange::Exchange;
use super::failure::Failure;
use super::options::AcceptLoss;
use super::output::{complain, print};
use super::raft;
use super::upload::Port;
use crate::appliance::remote::request::Operation;
use crate::config::Env;
use crate::reactor;

pub(super) mod directory;
mod exchange;
mod quorum;
mod sites;
mod trial;

#[derive(Debug, clap::Args)]
pub(super) struct ApplianceArgs {
    #[command(subcommand)]
    action: Action,
    /// Read the operator's key from FILE. The default is operator.key beside DIRECTORY.
    #[arg(long = "key", global = true, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Reach the appliance at this Raft address instead of the self_addr in DIRECTORY.
    #[arg(long, global = true, value_name = "HOST:PORT", value_parser = raft::address)]
    address: Option<Address>,
    /// Read the appliance's current Raft password from FILE, if DIRECTORY has a new one.
    #[arg(long, global = true, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Use this cluster, if the appliance serves several.
    #[arg(long, global = true, value_name = "NAME")]
    cluster: Option<String>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Replace its configuration with the files in DIRECTORY, your copy of its pg-witness.json, certificates and
    /// hosts file.
    Configure {
        directory: PathBuf,
        /// Roll back unless the appliance is reached this soon after its reboot.
        #[arg(long, value_name = "SECONDS", default_value_t = 180, value_parser = clap::value_parser!(u64).range(10..=3600))]
        confirm_within: u64,
        /// Configure the appliance even if the cluster, or the appliance alone, then has no quorum.
        #[arg(long = "force")]
        is_forced: bool,
    },
    /// Add the cluster whose witness's files new-cluster has written to SITE, without a reboot.
    AddSite { directory: PathBuf, site: PathBuf },
    /// Remove the cluster NAME and delete its state, without a reboot.
    RemoveSite {
        directory: PathBuf,
        name: String,
        /// Remove the cluster even if it then has no quorum.
        #[arg(long = "force")]
        is_forced: bool,
    },
    /// Run adopt on it.
    Adopt {
        directory: PathBuf,
        #[command(flatten)]
        consent: AcceptLoss,
    },
    /// Run reset on it.
    Reset { directory: PathBuf },
    /// Create the keys that authorize these commands.
    NewKey { directory: PathBuf },
}

impl ApplianceArgs {
    fn directory(&self) -> &Path {
        let (Action::Configure { directory, .. }
        | Action::AddSite { directory, .. }
        | Action::RemoveSite { directory, .. }
        | Action::Adopt { directory, .. }
        | Action::Reset { directory }
        | Action::NewKey { directory }) = &self.action;
        directory
    }
}

pub(super) fn main(args: &ApplianceArgs, env: &Env) -> Result<(), Failure> {
    if let Action::Adopt { consent, .. } = &args.action {
        consent.require_for_adopt()?;
    }
    let sentence = if matches!(args.action, Action::NewKey { .. }) {
        directory::create_keys(args)
    } else {
        let directory = Directory::read(args, env)?;
        match &args.action {
            Action::AddSite { site, .. } => reactor::block_on(sites::add(args, &directory, site)),
            Action::RemoveSite {
                name, is_forced, ..
            } => reactor::block_on(sites::remove(args, &directory, name, *is_forced)),
            _ => reactor::block_on(send(args, &directory)),
        }
    };
    print(&(sentence.map_err(Failure::Failed)? + "\n"));
    Ok(())
}

async fn send(args: &ApplianceArgs, directory: &Directory) -> Result<String, String> {
    let cluster = directory.cluster(args)?;
    let port = directory.port(args, cluster);
    let status = port.status().await?;
    let exchange = Exchange::new(directory, &port);
    let name = cluster.name.clone();
    match args.action {
        Action::Configure {
            confirm_within,
            is_forced,
            ..
        } => {
            let trial_time = Duration::from_secs(confirm_within);
            if !is_forced {
                let others = directory.other_ports(cluster, &port.address);
                quorum::check_reboot((&port.address, &status), others).await?;
            }
            let operation = Operation::Configure(trial_time, directory.files()?);
            let request = exchange.upload(&port, operation).await?;
            let trial = trial::Trial {
                new: directory.new_port(cluster, &port.address, &status),
                old: &port,
                request,
                time: trial_time,
                needed_members: if is_forced {
                    0
                } else {
                    trial::connected_members(&status)
                },
            };
            trial.confirm(&exchange).await
        }
        Action::Adopt { .. } => exchange.send(&port, Operation::Adopt(name)).await,
        _ => {
            let receipt = exchange.send(&port, Operation::Reset(name)).await?;
            if let Some(harm) = harm_of_reset(&status, &port).await {
                complain(&format_args!(
                    "warning: {harm}. An appliance cannot undo a reset. Start the other members, or run pg-witness recover on the server that is to be the primary; with raft:, see pg-witness help loss-of-quorum-with-raft"
                ));
            }
            Ok(receipt)
        }
    }
}

/// Returns the harm of resetting the member that has reported `status`, if there is any.
async fn harm_of_reset(status: &StatusReply, port: &Port) -> Option<&'static str> {
    if quorum::is_needed(status) {
        return Some(
            "the Raft group has no quorum without this appliance, so Patroni may demote the primary",
        );
    }
    let is_alone = status.partners.iter().all(|it| !it.connected);
    (status.has_vote && is_alone && !has_other_voter(status, port).await).then_some(
        "this may have been the last copy of the Raft state, because the appliance reaches no other member",
    )
}

/// After `recover`, a server has a state although it does not connect to the appliance.
async fn has_other_voter(status: &StatusReply, port: &Port) -> bool {
    for partner in &status.partners {
        let other = Port {
            address: partner.address.clone(),
            keys: port.keys.clone(),
        };
        if other.status().await.is_ok_and(|it| it.has_vote) {
            return true;
        }
    }
    false
}
