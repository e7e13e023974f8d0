//! Logs how large the key-value store is, and refuses what does not fit in any more
//! (`election::quota`).

use std::borrow::Cow;

use super::Member;
use crate::election::quota::{Load, Overload, StoreFill};
use crate::ids::{Entry, EntryId};
use crate::limits::KV_BYTES_QUOTA_EXPIRING;
use crate::raft::log::members_after;
use crate::wire::command::Command;
use crate::wire::message::NextNodeIdx;

impl Member {
    /// Logs when the store has become too large, and when that is over.
    pub(super) fn watch_store(&mut self) {
        let fill = self.store_fill();
        if !self.quota.note(fill) {
            return;
        }
        let bytes = self.replica.borrow().store.bytes();
        match fill {
            StoreFill::Usual => log::info!(
                "{}: the store is back to its usual size, {bytes} bytes",
                self.name
            ),
            StoreFill::Large => log::warn!(
                "{}: the store is far larger than Patroni needs: {bytes} bytes; beyond {KV_BYTES_QUOTA_EXPIRING} this witness does not vote",
                self.name
            ),
            StoreFill::BeyondQuota => log::error!(
                "{}: the store is beyond its quota, and this witness does not vote until the keys that Patroni did not write are deleted: {bytes} of {KV_BYTES_QUOTA_EXPIRING} bytes",
                self.name
            ),
        }
    }

    /// Why these entries cannot be stored behind `prev`, if they cannot. What we hold behind `prev`
    /// does not count: they may replace it.
    pub(super) fn overload(&self, prev: EntryId, entries: &[Entry]) -> Option<Overload> {
        let replica = self.replica.borrow();
        let log = &replica.log;
        let mut load = Load {
            bytes: replica.store.bytes(),
            ..Load::default()
        };
        let waiting = log.from(replica.applied.next()).map(|stored| &stored.entry);
        for entry in waiting.take_while(|entry| entry.id.index <= prev.index) {
            load.bytes = load.bytes.saturating_add(entry.command.len() as u64);
            load.entries += 1;
            load.changes += usize::from(Command::is_membership(&entry.command));
        }
        let mut members = Cow::Borrowed(log.members_at(prev.index));
        for change in entries
            .iter()
            .filter(|it| Command::is_membership(&it.command))
        {
            if load.overload().is_some() {
                break;
            }
            members = members_after(&members, &change.command).map_or(members, Cow::Owned);
            load.changes += 1;
            load.members = members.len();
        }
        load.overload()
    }

    /// The reply to a leader whose entries are not stored: no success, and now and then a reset to
    /// the end of our log, so that it sends a snapshot if it has compacted its own log since.
    pub(super) fn refuse_for_size(&mut self, overload: Overload) -> NextNodeIdx {
        // We are not stuck: to rebuild the engine would not help.
        self.accepted = self.now;
        let reset = self.quota.asks_for_less(self.now);
        if reset {
            log::error!("{}: {overload}", self.name);
        }
        NextNodeIdx {
            reset,
            ..self.nothing_promised()
        }
    }
}
