//! Copies the Raft state of a running member to the host on which `recover` runs.
//!
//! The state is the pickled tuple `(checkpoint, entries, commit, term, epoch)`. Each reply to
//! `saved_state` is the tuple `(version, total, bytes)`, where `version` changes with the state.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::{LogIndex, Term};
use pysyncobj::pickle::{self, PickleCaps};
use pysyncobj::utility::UtilityRequest;
use pysyncobj::{Key, Value};

use super::SavedState;
use crate::disk::{Checkpoint, Condition, HardState, Recovered};
use crate::raft::checkpoint::{self, entry_value, stored_entry};
use crate::raft::local_state::LocalState;
use crate::raft::types::Members;
use crate::transport::utility_client::ask_in_turn;
use crate::util::limits::{KV_BYTES_MAX, LOG_BYTES_MAX, UTILITY_TIME_MAX};

/// Patroni's keys fit into one part.
const PART_BYTES: usize = 128 << 10;

/// The member closes the connection after this time.
const TIME_MAX: Duration = UTILITY_TIME_MAX;

fn number(value: u64) -> Value {
    Value::Int(value.cast_signed())
}

fn number_in(value: &Value) -> Option<u64> {
    value.as_int()?.try_into().ok()
}

/// Returns the reply to `saved_state`.
pub(in crate::driver) fn part(local: &LocalState, offset: u64) -> Value {
    let ((checkpoint, entries), hard_state) = (local.checkpoint(), local.hard_state());
    let version = [
        local.applied.get(),
        local.log.commit().get(),
        local.log.last().index.get(),
        local.log.last().term.term.get(),
    ];
    let state = [
        Value::Bytes(checkpoint.body),
        Value::List(entries.iter().map(entry_value).collect()),
        number(local.log.commit().get()),
        number(hard_state.term.get()),
        number(hard_state.epoch.into()),
    ];
    let mut bytes = Vec::new();
    pickle::encode(&Value::Tuple(state.into()), &mut bytes);
    let rest = usize::try_from(offset).ok().and_then(|it| bytes.get(it..));
    let part = rest.and_then(|it| it.chunks(PART_BYTES).next());
    let reply = [
        Value::Tuple(version.map(number).into()),
        number(bytes.len() as u64),
        Value::Bytes(part.unwrap_or_default().into()),
    ];
    Value::Tuple(reply.into())
}

/// The parts that have arrived.
#[derive(Default)]
struct Download {
    version: Option<Vec<u64>>,
    bytes: Vec<u8>,
    is_complete: bool,
}

impl Download {
    /// Adds a reply, and returns the next request. There is none after the last part or a wrong one.
    fn add(&mut self, reply: &Value) -> Option<UtilityRequest> {
        let [version, total, part] = reply.as_seq()? else {
            return None;
        };
        let (total, part) = (number_in(total)?, part.as_bytes()?);
        let version: Vec<u64> = version.as_seq()?.iter().filter_map(number_in).collect();
        let is_same = *self.version.get_or_insert_with(|| version.clone()) == version;
        if !is_same || part.is_empty() || total > KV_BYTES_MAX + LOG_BYTES_MAX as u64 {
            return None;
        }
        self.bytes.extend_from_slice(part);
        let received = self.bytes.len() as u64;
        self.is_complete = received == total;
        (received < total).then_some(UtilityRequest::SavedState(received))
    }
}

/// Returns the state of `member`, which must be a pg-witness (H2). Returns `None` if the member does
/// not send it whole.
pub(super) async fn fetch(member: &Address, keys: &[Arc<Key>]) -> Option<SavedState> {
    let download = RefCell::new(Download::default());
    let on_reply = |reply| download.borrow_mut().add(&reply);
    let first = UtilityRequest::SavedState(0);
    let asked = ask_in_turn(member, keys, first, on_reply, TIME_MAX).await;
    let Download {
        bytes, is_complete, ..
    } = download.take();
    let found = asked.ok().filter(|()| is_complete).and(decode(&bytes))?;
    SavedState::of(&found, Members::default()).ok()
}

fn decode(bytes: &[u8]) -> Option<Recovered> {
    let state = pickle::decode_within(bytes, PickleCaps::of_own(bytes.len())).ok()?;
    let [body, entries, commit, term, epoch] = state.as_seq()? else {
        return None;
    };
    let body = body.as_bytes()?.clone();
    let last = checkpoint::decode(&body).ok()?.last;
    let entries = entries.as_seq()?.iter().map(stored_entry);
    Some(Recovered {
        hard_state: Some(HardState {
            term: Term::new(number_in(term)?)?,
            epoch: number_in(epoch)?.try_into().ok()?,
            ..HardState::lost()
        }),
        checkpoint: Some(Checkpoint {
            last: (last.epoch, last.entry.id),
            body,
        }),
        entries: entries.collect::<Option<_>>()?,
        commit: LogIndex::new(number_in(commit)?),
        condition: Condition::Intact,
        set_aside: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn download_is_complete_only_with_all_parts_of_one_version() {
        let is_complete = |parts: &[(u64, u64, &str)]| {
            let mut download = Download::default();
            parts.iter().all(|&(version, total, bytes)| {
                let reply = [
                    Value::Tuple([number(version)].into()),
                    number(total),
                    Value::Bytes(bytes.as_bytes().into()),
                ];
                download.add(&Value::Tuple(reply.into())).is_some()
            });
            download.is_complete
        };
        assert!(is_complete(&[(1, 4, "ab"), (1, 4, "cd")]));
        assert!(!is_complete(&[(1, 4, "ab"), (2, 4, "cd")]));
        assert!(!is_complete(&[(1, 4, "ab"), (1, 4, ""), (1, 4, "cd")]));
        assert!(!is_complete(&[(1, 1, "ab")]));
        assert_eq!(Download::default().add(&Value::str("FAIL UNKNOWN")), None);
    }
}
