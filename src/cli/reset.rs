//! `pg-witness reset CLUSTER`: archives a cluster's state.

use std::path::Path;

use super::configured::with_cluster;
use super::failure::Failure;
use super::output::complain;
use crate::config::Config;
use crate::disk;
use crate::driver::{derive_keys, offline, recover};
use crate::member::eligibility::survey::ResetCost;
use crate::util::text::shell_word;

/// Archives the state of the cluster `name`, and prints the archive's directory.
pub fn main(config: &Config, name: &str) -> Result<(), Failure> {
    let (archive, cost) = with_cluster(config, name, async |cluster, worker| {
        // For an appliance, `appliance reset` prints the warning.
        let cost = if disk::is_in_use(&cluster.data_dir) || cluster.commands.are_for_a_board() {
            None
        } else {
            let keys = derive_keys(cluster.password.clone()).await;
            recover::reset_cost(cluster, &keys, worker).await
        };
        let archive = offline::reset(cluster).map_err(|error| error.to_string())?;
        Ok((archive, cost))
    })?;
    println!(
        "{name}: the state is kept in {}. Start the witness: it starts with an empty Raft log, \
         and votes once the other members have committed an entry without it.",
        archive.display()
    );
    if let Some(cost) = cost {
        complain(&warning(cost, &archive));
    }
    Ok(())
}

/// A member that has voted since the reset must not return to its old state (S7, voter eligibility).
fn warning(cost: ResetCost, archive: &Path) -> String {
    let harm = match cost {
        ResetCost::EndsQuorum => {
            "the Raft group has no quorum without this member, so Patroni may demote the primary"
        }
        ResetCost::LastCopy => {
            "this may have been the last copy of the Raft state, because no other member that replies has one"
        }
    };
    let archive = shell_word(&archive.display().to_string());
    format!(
        "warning: {harm}. To undo the reset, unless this member has become a voter since, stop pg-witness, run this command, and start it again: mv -f {archive}/* {archive}/.."
    )
}
