//! `pg-witness appliance`: administers an appliance through its Raft port.
//! [`crate::appliance::remote`] has the protocol.
//!
//! * `directory`: the operator's copy of the appliance's files, and the keys;
//! * `exchange`: one request and its receipt;
//! * `quorum`: the check of each cluster before the reboot;
//! * `trial`: the confirmation of a new configuration after the reboot.

use std::path::PathBuf;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::utility::StatusReply;

use self::directory::Directory;
use self::exchange::Exchange;
use super::arguments::Arguments;
use super::failure::{Failure, UsageError};
use super::options::{
    ACCEPT_LOSS, ADDRESS, APPLIANCE_CLUSTER, CONFIRM_WITHIN, FORCE, OPERATOR_KEY, PASSWORD_FILE,
};
use super::output::{complain, print};
use super::raft;
use super::upload::Port;
use crate::appliance::remote::request::Operation;
use crate::config::Env;
use crate::reactor;

pub(super) mod directory;
mod exchange;
mod quorum;
mod trial;

const USAGE: &str = "usage: pg-witness appliance configure|adopt|reset|new-key DIRECTORY";

/// The default, minimum and maximum of `--confirm-within`, in seconds.
const TRIAL_S: (u64, u64, u64) = (180, 10, 3600);

/// The arguments of the command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApplianceArgs {
    action: Action,
    directory: PathBuf,
    key_file: Option<PathBuf>,
    address: Option<Address>,
    cluster: Option<String>,
    password_file: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Configure {
        trial_time: Duration,
        is_forced: bool,
    },
    Adopt,
    Reset,
    NewKey,
}

pub(super) fn parse(arguments: &mut Arguments) -> Result<ApplianceArgs, UsageError> {
    let (Some(action), Some(directory)) = (arguments.word(), arguments.word()) else {
        return Err(UsageError::new(USAGE));
    };
    let action = match action.to_str() {
        Some("configure") => Action::Configure {
            trial_time: trial_time(arguments)?,
            is_forced: arguments.has(FORCE),
        },
        Some("adopt") if arguments.has(ACCEPT_LOSS) => Action::Adopt,
        Some("adopt") => {
            let why = "adopt discards DCS writes that the surviving server never received; confirm \
                 with --accept-loss";
            return Err(UsageError::new(why));
        }
        Some("reset") => Action::Reset,
        Some("new-key") => Action::NewKey,
        _ => return Err(UsageError::new(USAGE)),
    };
    let address = arguments.value(ADDRESS);
    Ok(ApplianceArgs {
        action,
        directory: directory.into(),
        key_file: arguments.value(OPERATOR_KEY).map(Into::into),
        address: address.map(|it| raft::address(&it)).transpose()?,
        cluster: arguments.text(APPLIANCE_CLUSTER)?,
        password_file: arguments.value(PASSWORD_FILE).map(Into::into),
    })
}

fn trial_time(arguments: &Arguments) -> Result<Duration, UsageError> {
    let (default, least, most) = TRIAL_S;
    let given = arguments.text(CONFIRM_WITHIN)?;
    let seconds = given.map_or(Some(default), |it| it.parse().ok());
    let seconds = seconds.filter(|it| (least..=most).contains(it));
    seconds.map(Duration::from_secs).ok_or_else(|| {
        UsageError::new(format!(
            "--confirm-within: must be from {least} to {most} seconds"
        ))
    })
}

pub(super) fn main(args: &ApplianceArgs, env: &Env) -> Result<(), Failure> {
    let sentence = if args.action == Action::NewKey {
        directory::create_keys(args)
    } else {
        let directory = Directory::read(args, env)?;
        reactor::block_on(send(args, &directory))
    };
    print(&(sentence.map_err(Failure::Failed)? + "\n"));
    Ok(())
}

async fn send(args: &ApplianceArgs, directory: &Directory) -> Result<String, String> {
    let cluster = directory.cluster(args)?;
    let port = Port {
        address: (args.address.as_ref().unwrap_or(&cluster.self_addr)).clone(),
        keys: directory.current_keys(cluster),
    };
    let status = port.status().await?;
    let exchange = Exchange::new(directory, &port);
    let name = cluster.name.clone();
    match args.action {
        Action::Configure {
            trial_time,
            is_forced,
        } => {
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
        Action::Adopt => exchange.send(&port, Operation::Adopt(name)).await,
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
