//! openraft's state machine, backed by `LocalState`. It applies committed entries in order and
//! installs snapshots. While the engine runs, nothing else changes the contents of the key-value store.

use std::io;
use std::rc::Rc;

use futures_lite::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::alias::SnapshotOf;
use openraft::{OptionalSend, storage::Snapshot};

use super::checkpoint::CheckpointState;
use super::local_state::Shared;
use super::types::{LogId, SnapshotMeta, StoredMembership, TypeConfig, epoch_id, log_id};
use crate::disk::StoredEntry;
use crate::kv::Change;
use crate::reactor::Instant;

/// The snapshot content that passes through openraft. Locally built snapshots are `None`, because
/// the state is encoded only when it is sent to a peer.
pub type SnapshotData = Option<Rc<CheckpointState>>;

/// Implements openraft's state machine and snapshot builder traits.
#[derive(Clone)]
pub struct StateMachine {
    /// This member's Raft state.
    pub local: Shared,
    /// The cluster name, for log messages.
    pub name: Rc<str>,
}

impl StateMachine {
    fn meta(&self) -> SnapshotMeta {
        let local = self.local.borrow();
        SnapshotMeta {
            last_log_id: local.log.id_at(local.applied).map(log_id),
            last_membership: local.stored_membership(),
        }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<TypeConfig, SnapshotData>> {
        Ok(Snapshot {
            meta: self.meta(),
            snapshot: None,
        })
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let SnapshotMeta {
            last_log_id,
            last_membership,
            ..
        } = self.meta();
        Ok((last_log_id, last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let index = epoch_id(&entry.log_id).index;
            let applied = self.local.borrow_mut().apply(index, Instant::now());
            match applied.map(|applied| (applied.poison, applied.change)) {
                Some((Some(poison), _)) => log::error!(
                    "{}: Raft entry {index} is invalid and stops Patroni's Raft library on the servers: {poison}; this witness ignores the entry",
                    self.name
                ),
                Some((None, Change::Expired(key))) => {
                    log::info!(
                        "{}: key expired: {}",
                        self.name,
                        key.as_str().unwrap_or("?")
                    );
                }
                _ => {}
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        self.local.borrow().notify();
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> io::Result<()> {
        let (Some(state), Some(last)) = (snapshot, &meta.last_log_id) else {
            return Err(io::Error::other("cannot install an empty snapshot"));
        };
        let epoch = last.committed_leader_id().term.epoch;
        let mut state = CheckpointState::clone(&state);
        state.last.epoch = epoch;
        let installed = {
            let mut local = self.local.borrow_mut();
            local.install(state, Instant::now());
            local.is_installing = true;
            let (checkpoint, tail): (_, Vec<StoredEntry>) = local.checkpoint();
            let commit = local.log.commit();
            local.disk.install(checkpoint, tail, commit)
        };
        installed.await.map_err(io::Error::other)?;
        let mut local = self.local.borrow_mut();
        local.is_installing = false;
        local.notify();
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<TypeConfig, SnapshotData>>> {
        let meta = self.meta();
        let purged = self.local.borrow().purged.is_some();
        Ok(purged.then_some(Snapshot {
            meta,
            snapshot: None,
        }))
    }
}
