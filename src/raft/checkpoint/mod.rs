//! Encodes and decodes checkpoints, the on-disk snapshots of the state machine.
//!
//! A checkpoint's body is the pickled tuple `(members, data, entries)`. `entries` contains the last
//! two included log entries, each as `(command, index, term, epoch)`. Both are kept verbatim,
//! because a snapshot for a PySyncObj peer must carry them (spec 7.3).

use std::fmt;
use std::sync::Arc;

use pysyncobj::ids::{Entry, EntryId, LogIndex, Term};
use pysyncobj::pickle::PickleCaps;
use pysyncobj::snapshot::Snapshot;
use pysyncobj::{Value, pickle};

use super::log::Log;
use super::types::Members;
use crate::disk::{Checkpoint, StoredEntry};
use crate::kv::Store;

/// The decoded content of a checkpoint or a snapshot.
#[derive(Debug, Clone)]
pub struct CheckpointState {
    /// The Raft group's members as of the checkpoint's last entry.
    pub members: Members,
    /// The keys of the key-value store and their values, in order.
    pub data: Vec<(Value, Value)>,
    /// The entry before `last`, or `None` if `last` is the log's initial entry.
    pub prev: Option<StoredEntry>,
    /// The last log entry included in the checkpoint.
    pub last: StoredEntry,
}

impl CheckpointState {
    /// Returns a fully committed log that consists of `prev` and `last`.
    pub fn log(&self) -> Log {
        let base = self.prev.clone().unwrap_or_else(|| self.last.clone());
        let mut log = Log::starting_at(base, self.members.clone());
        if self.prev.is_some() {
            log.push(self.last.clone());
        }
        log.commit_to(self.last.entry.id.index);
        log
    }

    /// Converts a PySyncObj snapshot. `epoch` (our count of term decreases and reuses, E1) applies
    /// to its last entry, and determines the epoch of the entry before it.
    pub fn of_snapshot(snapshot: Snapshot, epoch: u32) -> Self {
        let Snapshot {
            data,
            last,
            prev,
            members,
        } = snapshot;
        // E1: each decrease of the term starts a new epoch. If `last` has a lower term than `prev`,
        // `prev` therefore belongs to the previous epoch.
        let before = epoch.saturating_sub(u32::from(last.id.term < prev.id.term));
        Self {
            members: members.into_iter().collect(),
            data,
            prev: Some(StoredEntry {
                epoch: before,
                entry: prev,
            }),
            last: StoredEntry { epoch, entry: last },
        }
    }
}

/// Error for a checkpoint that has a valid checksum but cannot be loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CheckpointError;

impl fmt::Display for CheckpointError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("malformed checkpoint on disk")
    }
}

impl std::error::Error for CheckpointError {}

/// Encodes the key-value store and the membership at log index `applied` as a checkpoint.
pub fn encode(log: &Log, applied: LogIndex, store: &Store) -> Checkpoint {
    let members = log
        .members_at(applied)
        .iter()
        .map(|m| Value::str(m.as_str()))
        .collect();
    let data = store.iter().map(|(k, v)| (k.clone(), v.clone())).collect();
    let last = log.get(applied);
    let prev = applied.prev().and_then(|index| log.get(index));
    let entries = prev.into_iter().chain(last).map(entry_value).collect();
    let body = Value::Tuple(
        [
            Value::List(members),
            Value::Dict(data),
            Value::List(entries),
        ]
        .into(),
    );
    let mut bytes = Vec::new();
    pickle::encode(&body, &mut bytes);
    let epoch = last.map_or(0, |e| e.epoch);
    let id = last.map_or(
        EntryId {
            index: LogIndex::FIRST,
            term: Term::ZERO,
        },
        |e| e.entry.id,
    );
    Checkpoint {
        last: (epoch, id),
        body: bytes.into(),
    }
}

/// Returns the pickled form of a log entry.
pub fn entry_value(stored: &StoredEntry) -> Value {
    let Entry { id, command } = &stored.entry;
    let items = [
        Value::Bytes(command.clone()),
        Value::Int(id.index.get().cast_signed()),
        Value::Int(id.term.get().cast_signed()),
        Value::Int(i64::from(stored.epoch)),
    ];
    Value::Tuple(items.into())
}

/// Decodes a checkpoint's body.
pub fn decode(body: &[u8]) -> Result<CheckpointState, CheckpointError> {
    // S15 (recoverable state): our own checkpoint must load even if it exceeds the decoding limits
    // for peers' messages.
    let value =
        pickle::decode_within(body, PickleCaps::of_own(body.len())).map_err(|_| CheckpointError)?;
    state_of(&value).ok_or(CheckpointError)
}

fn state_of(value: &Value) -> Option<CheckpointState> {
    let [members, data, entries] = value.as_seq()? else {
        return None;
    };
    let members = members
        .as_seq()?
        .iter()
        .map(|m| m.as_str()?.parse().ok())
        .collect::<Option<_>>()?;
    let Value::Dict(data) = data else { return None };
    let data = data.to_vec();
    let entries: Vec<StoredEntry> = entries
        .as_seq()?
        .iter()
        .map(stored_entry)
        .collect::<Option<_>>()?;
    let (prev, last) = match <[StoredEntry; 2]>::try_from(entries) {
        Ok([prev, last]) if prev.entry.id.index.next() == last.entry.id.index => (Some(prev), last),
        Ok(_) => return None,
        Err(entries) => (
            None,
            <[StoredEntry; 1]>::try_from(entries)
                .ok()
                .map(|[last]| last)?,
        ),
    };
    Some(CheckpointState {
        members,
        data,
        prev,
        last,
    })
}

/// Reads the result of [`entry_value`].
pub fn stored_entry(value: &Value) -> Option<StoredEntry> {
    let [command, index, term, epoch] = value.as_seq()? else {
        return None;
    };
    let id = EntryId {
        index: LogIndex::new(u64::try_from(index.as_int()?).ok()?)?,
        term: Term::new(u64::try_from(term.as_int()?).ok()?)?,
    };
    let command: Arc<[u8]> = command.as_bytes()?.clone();
    Some(StoredEntry {
        epoch: u32::try_from(epoch.as_int()?).ok()?,
        entry: Entry { id, command },
    })
}

#[cfg(test)]
mod tests;
