//! The `adopt` and `reset` operations, which change a cluster's state while its witness is stopped.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use pysyncobj::Key;
use pysyncobj::address::Address;
use pysyncobj::ids::{EntryId, LogIndex};

use super::error::StartError;
use super::peer_status::DUPLICATE_CHECK_INTERVAL;
use super::run::configured_members;
use super::{seal, self_addr};
use crate::config::ClusterConfig;
use crate::disk::{self, DiskError, PeerEvidence, VoterStatus, Worker};
use crate::member::eligibility::duplicate_address::{DuplicateAddress, DuplicateSearch};
use crate::raft::local_state::{self, LocalState};
use crate::reactor::{self, Instant, Timer};
use crate::transport::utility_client::ask_status;
use crate::util::limits::STATUS_TIME_MAX;

/// The outcome of [`adopt`], with the ID of the last log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Adopted {
    /// The witness has become a voter.
    Now(EntryId),
    /// The witness was already a voter, so nothing was changed.
    Already(EntryId),
}

/// Makes a witness that lost its state a voter immediately, with its current log (S7 d, voter
/// eligibility). Entries that existed only in the lost state or on an unreachable data node are
/// given up. A voter is left unchanged unless it has diverged.
///
/// # Errors
///
/// Fails if the state is in use by a running witness, cannot be written, or belongs to another
/// member.
pub async fn adopt(config: &ClusterConfig, worker: &Worker) -> Result<Adopted, StartError> {
    let (disk, recovered) = local_state::open(&config.data_dir, worker).await?;
    let fresh = recovered.checkpoint.is_none();
    let (me, members) = (config.self_addr.clone(), configured_members(config));
    let mut local = LocalState::new(me, members, disk, recovered, Rc::default(), Instant::now())
        .map_err(StartError::Checkpoint)?;
    let last = local.log.last().entry_id();
    if local.voter_status == VoterStatus::Voter && local.diverged.is_none() {
        local.disk.close().await?;
        return Ok(Adopted::Already(last));
    }
    // Save `self_addr` to disk before becoming a voter. For a voter, startup rejects a member's
    // address that this witness has not used before.
    self_addr::admit(config, &local, worker).await?;
    if fresh {
        let (checkpoint, tail) = local.checkpoint();
        local
            .disk
            .install(checkpoint, tail, LogIndex::FIRST)
            .await?;
    }
    local.voter_status = VoterStatus::Voter;
    local.peer_evidence = PeerEvidence::default();
    local.diverged = None;
    local.disk.save_hard_state(local.hard_state()).await?;
    local.disk.close().await?;
    Ok(Adopted::Now(last))
}

/// Checks that no other host participates under the address of this stopped witness. After
/// [`adopt`], both hosts would vote as the same member (S24, duplicate addresses).
///
/// # Errors
///
/// Returns `AddressTaken` if another host uses the address.
pub async fn ensure_address_is_free(
    config: &ClusterConfig,
    keys: &[Arc<Key>],
) -> Result<(), StartError> {
    let me = &config.self_addr;
    let ask = |address: &Address| {
        let (address, keys) = (address.clone(), keys.to_vec());
        reactor::spawn(async move { ask_status(&address, &keys, STATUS_TIME_MAX).await.ok() })
    };
    let mut duplicate = DuplicateAddress::Unchecked;
    loop {
        let (itself, partners) = (
            ask(me),
            config.partner_addrs.iter().map(ask).collect::<Vec<_>>(),
        );
        let mut answers = Vec::new();
        for answer in partners {
            answers.extend(answer.await);
        }
        let search = DuplicateSearch {
            me,
            end: LogIndex::FIRST,
            unlinked: &answers,
            any_linked: false,
            connection_timeout: config.timing.connection_timeout,
        };
        duplicate.on_answers(&search, Instant::now());
        if itself.await.is_some() || duplicate.is_found() {
            return Err(StartError::AddressTaken(me.clone()));
        }
        if !duplicate.is_suspected_or_found() {
            return Ok(());
        }
        Timer::after(DUPLICATE_CHECK_INTERVAL).await;
    }
}

/// Moves the cluster's state to a subdirectory of its data directory, and returns that path.
/// Nothing is deleted. The witness next starts with no state.
///
/// # Errors
///
/// Fails if the state is in use by a running witness or cannot be moved.
pub fn reset(config: &ClusterConfig) -> Result<PathBuf, DiskError> {
    // Do not read the state: it may be unreadable, and `reset` must work in that case too.
    let archive = disk::set_aside(&config.data_dir, "reset")?;
    let failed = |error| DiskError::io(&config.data_dir, "write the seal's state in", &error);
    seal::forget(config).map_err(failed).map(|()| archive)
}
