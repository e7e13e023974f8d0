//! Rebuilds a Raft group that has lost its quorum from the newest state that this host reaches: S28
//! (forced recovery). The command `recover` and an appliance's configuration use it.
//!
//! The new group has this host as its only member, so that it commits at once. The other hosts then
//! join it as new members.
//!
//! * `saved`: the state on disk, with all its entries applied. Pure.
//! * `keys`: Patroni's keys in that state, and in the new one. Pure.
//! * `transfer`: copies another member's state to this host.
//! * `refusal`: the reasons for which the state is left unchanged.

mod keys;
mod refusal;
mod saved;
pub(super) mod transfer;

use std::path::PathBuf;
use std::sync::Arc;

use pysyncobj::Key;
use pysyncobj::address::Address;
use pysyncobj::ids::LogIndex;
use pysyncobj::utility::{PG_WITNESS, SERVES_ETCD3, StatusReply};

pub use self::keys::Choice;
pub use self::refusal::Refusal;
pub use self::saved::SavedState;
use super::run::configured_members;
use crate::config::ClusterConfig;
use crate::disk::{self, DiskError, HardState, PeerEvidence, Recovered, VoterStatus, Worker};
use crate::kv::Setup;
use crate::member::eligibility::survey::{self, HostState, ResetCost};
use crate::patroni::recovery::PatroniCluster;
use crate::raft::generation::Generation;
use crate::raft::local_state;
use crate::reactor;
use crate::transport::utility_client::{NoReply, ask_status};
use crate::util::limits::STATUS_TIME_MAX;

/// The state of this host, and the replies of the others.
pub struct Inspection {
    /// The state on this host's disk, which is empty if there is none.
    pub saved: SavedState,
    /// The newest state of another member, if it is newer than that.
    newer: Option<(Address, SavedState)>,
    /// The Patroni clusters in the newest state.
    pub clusters: Vec<PatroniCluster>,
    /// The reply at each other address in the log or in the configuration.
    pub peers: Vec<(Address, Result<StatusReply, NoReply>)>,
    /// The reply at our own address.
    own_reply: Option<StatusReply>,
}

/// The result of a recovery.
#[derive(Debug)]
pub struct Recovery {
    /// The generation of the new group.
    pub generation: Generation,
    /// The directory with a copy of the old state, unless that was empty.
    pub archive: Option<PathBuf>,
}

/// Reads the local state without changing it, and requests the states of all known members.
///
/// # Errors
/// No member sends a state, and the local one is missing or cannot be read.
pub async fn inspect(
    config: &ClusterConfig,
    keys: &[Arc<Key>],
    worker: &Worker,
) -> Result<Inspection, Refusal> {
    let (saved, failure) = match read(config, worker) {
        Ok(saved) => (saved, None),
        Err(why) => (SavedState::empty(configured_members(config))?, Some(why)),
    };
    let mut inspection = survey(config, keys, saved).await;
    let mut states = Vec::new();
    for (address, status) in inspection.replies() {
        if status.version.starts_with(PG_WITNESS) && Generation::reported_in(status).is_some() {
            let state = transfer::fetch(address, keys).await;
            states.extend(state.map(|it| (address.clone(), it)));
        }
    }
    let newest = states.into_iter().max_by_key(|(_, it)| it.recency());
    inspection.newer = newest.filter(|(_, it)| it.recency() > inspection.saved.recency());
    inspection.clusters = keys::clusters(&inspection.newest().store, &config.name);
    let has_other = inspection.newer.is_some() || inspection.unsent().is_some();
    failure.filter(|_| !has_other).map_or(Ok(inspection), Err)
}

/// Returns the harm that a `reset` of this host would do, if that is known.
pub async fn reset_cost(
    config: &ClusterConfig,
    keys: &[Arc<Key>],
    worker: &Worker,
) -> Option<ResetCost> {
    let found = survey(config, keys, read(config, worker).ok()?).await;
    let own = found.saved.host_state(&config.self_addr);
    survey::reset_cost(&own, &found.hosts()).filter(|_| found.hangs_up(config).is_none())
}

fn read(config: &ClusterConfig, worker: &Worker) -> Result<SavedState, Refusal> {
    let directory = &config.data_dir;
    let found = disk::read_only(worker, directory)?.map_err(Refusal::Unreadable)?;
    let found = found.ok_or_else(|| Refusal::NoState(directory.clone()))?;
    SavedState::of(&found, configured_members(config))
}

/// Requests `status` from the members in `saved` and in the configuration.
async fn survey(config: &ClusterConfig, keys: &[Arc<Key>], saved: SavedState) -> Inspection {
    let mut addresses = configured_members(config);
    addresses.extend(saved.members().iter().cloned());
    let ask = |address: Address| {
        let keys = keys.to_vec();
        reactor::spawn(async move {
            let reply = ask_status(&address, &keys, STATUS_TIME_MAX).await;
            (address, reply)
        })
    };
    let (mut peers, mut own_reply) = (Vec::new(), None);
    for request in addresses.into_iter().map(ask).collect::<Vec<_>>() {
        match request.await {
            (address, reply) if address == config.self_addr => own_reply = reply.ok(),
            reply => peers.push(reply),
        }
    }
    Inspection {
        saved,
        newer: None,
        clusters: Vec::new(),
        peers,
        own_reply,
    }
}

impl Inspection {
    /// Returns the state from which the new group starts.
    pub fn newest(&self) -> &SavedState {
        self.newer.as_ref().map_or(&self.saved, |(_, state)| state)
    }

    /// Returns the member that has sent that state, unless it is this host's.
    pub fn source(&self) -> Option<&Address> {
        self.newer.as_ref().map(|(member, _)| member)
    }

    fn hosts(&self) -> Vec<HostState> {
        let reported = |(address, status)| HostState::reported(address, status);
        self.replies().map(reported).collect()
    }

    /// Returns a member that has committed beyond the newest state, and has not sent its own.
    fn unsent(&self) -> Option<&Address> {
        let furthest = self.replies().max_by_key(|(_, it)| it.commit_idx);
        let (member, status) = furthest?;
        (status.commit_idx > self.newest().last().index.get()).then_some(member)
    }

    /// Returns a partner that may have another password, and a quorum.
    fn hangs_up(&self, config: &ClusterConfig) -> Option<&Address> {
        let found = self.peers.iter().find(|(address, reply)| {
            config.partner_addrs.contains(address) && matches!(reply, Err(NoReply::Ended(_)))
        });
        found.map(|(address, _)| address)
    }

    fn replies(&self) -> impl Iterator<Item = (&Address, &StatusReply)> {
        let peers = self.peers.iter();
        peers.filter_map(|(address, reply)| Some((address, reply.as_ref().ok()?)))
    }

    /// Checks that the group needs a recovery, and that no newer state is within reach.
    /// `is_running` is `true` if the local pg-witness has the state open.
    ///
    /// # Errors
    /// Returns the first reason against a recovery.
    pub fn check(&self, config: &ClusterConfig, is_running: bool) -> Result<(), Refusal> {
        let versions = || self.replies().map(|(_, status)| &status.version);
        let has_store = config.etcd3.is_some() || versions().any(|it| it.ends_with(SERVES_ETCD3));
        if versions().any(|version| !version.starts_with(PG_WITNESS))
            || (!has_store && self.newest().store.setup() == Some(Setup::Raft))
        {
            return Err(Refusal::RaftSetup);
        }
        let me = &config.self_addr;
        if !is_running && self.own_reply.is_some() {
            return Err(Refusal::AddressTaken(me.clone()));
        }
        let own = self.saved.host_state(me);
        if is_running && own.is_voter && own.members.iter().eq([me]) {
            return Err(Refusal::Quorum(vec![me.clone()]));
        }
        if let Some(voters) = survey::quorum(&own, &self.hosts()) {
            return Err(Refusal::Quorum(voters));
        }
        if let Some(member) = self.unsent() {
            return Err(Refusal::NewerState {
                member: member.clone(),
                command: config.commands.recover_elsewhere(),
            });
        }
        let partner = self.hangs_up(config).cloned();
        partner.map_or(Ok(()), |it| Err(Refusal::HangsUp(it)))
    }

    /// Assigns the servers in `names`, which commas separate, to the Patroni clusters.
    ///
    /// # Errors
    /// A name is unknown or ambiguous, or a cluster has no primary or two.
    pub fn choose(&self, names: &str) -> Result<Vec<Choice<'_>>, Refusal> {
        keys::choose(&self.clusters, names)
    }
}

/// Replaces the inspected state by that of a new group, in which only the servers in `names` can
/// become primaries. The local pg-witness must be stopped.
///
/// After a crash at any point, the old state is either still in use or completely archived, and the
/// recovery can be repeated.
///
/// # Errors
/// The recovery is refused, or the state cannot be written.
pub async fn recover(
    config: &ClusterConfig,
    worker: &Worker,
    inspection: &Inspection,
    names: &str,
) -> Result<Recovery, Refusal> {
    inspection.check(config, false)?;
    let (saved, choices) = (&inspection.saved, inspection.choose(names)?);
    let (disk, found) = local_state::open(&config.data_dir, worker).await?;
    let reread = SavedState::of(&found, configured_members(config))?;
    if reread.last() != saved.last() {
        return Err(Refusal::Changed);
    }
    let keeps_primary = choices.iter().all(Choice::is_last_primary);
    let tag = Generation::draw_tag(reactor::draw(), keeps_primary);
    let start = saved.next_start(inspection.newest(), tag);
    let start = start.ok_or(Refusal::Exhausted)?;
    let archive = archive(config, worker, saved, &found).await?;

    let (store, now) = (&inspection.newest().store, reactor::wall_clock());
    let pairs = keys::recovered(store, &choices, start.index, now);
    let checkpoint = saved::first_checkpoint(start, &config.self_addr, pairs);
    let commit = checkpoint.last.1.index;
    // The term comes first, because no entry may have a higher term than the vote. The right to
    // vote comes last, because it must not apply to the old log.
    let with_new_term = HardState {
        epoch: start.term.epoch,
        term: start.term.term,
        voted_for: Some(config.self_addr.clone()),
        committed: false,
        ..reread.hard_state
    };
    disk.save_hard_state(with_new_term.clone()).await?;
    disk.install(checkpoint, Vec::new(), commit).await?;
    let voter = HardState {
        voter_status: VoterStatus::Voter,
        diverged: None,
        peer_evidence: PeerEvidence::default(),
        rest: None,
        ..with_new_term
    };
    disk.save_hard_state(voter).await?;
    disk.close().await?;
    Ok(Recovery {
        generation: Generation::of(commit).unwrap_or_default(),
        archive,
    })
}

/// Copies a state that is not empty to a subdirectory. The name contains its generation, so that a
/// repeated recovery never overwrites the copy with a later one.
async fn archive(
    config: &ClusterConfig,
    worker: &Worker,
    saved: &SavedState,
    found: &Recovered,
) -> Result<Option<PathBuf>, DiskError> {
    let Some((generation, checkpoint)) = saved.generation().zip(found.checkpoint.clone()) else {
        return Ok(None);
    };
    let name = format!("stale-generation-{}", generation.number());
    let directory = config.data_dir.join(name);
    let (copy, _) = local_state::open(&directory, worker).await?;
    let commit = found.commit.unwrap_or(LogIndex::FIRST);
    copy.install(checkpoint, found.entries.clone(), commit)
        .await?;
    copy.save_hard_state(saved.hard_state.clone()).await?;
    copy.close().await?;
    Ok(Some(directory))
}
