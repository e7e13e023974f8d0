//! How much the key-value store, and the log before it, may hold (S10, S15). What is committed is
//! applied, also if another leader accepted it, so the store can outgrow its quota. Then we do not vote.
//! Beyond what we can hold at all, no further entries are stored. Both end when the store shrinks.

use std::fmt;

use crate::limits::{
    KV_BYTES_MAX, KV_BYTES_QUOTA_EXPIRING, KV_BYTES_WARN, KV_FULL_PAUSE, MEMBERS_MAX,
    UNAPPLIED_CHANGES_MAX, UNAPPLIED_ENTRIES_MAX,
};
use crate::reactor::Instant;

/// How much the store holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreFill {
    /// What Patroni writes.
    #[default]
    Usual,
    /// Far more.
    Large,
    /// More than the quota.
    BeyondQuota,
}

impl StoreFill {
    /// Of a store of so many bytes.
    pub const fn of(bytes: u64) -> Self {
        if bytes > KV_BYTES_QUOTA_EXPIRING {
            Self::BeyondQuota
        } else if bytes > KV_BYTES_WARN {
            Self::Large
        } else {
            Self::Usual
        }
    }
}

/// What we hold where a leader wants to append.
#[derive(Debug, Clone, Copy, Default)]
pub struct Load {
    /// Bytes of the store, and of the commands that wait to be applied.
    pub bytes: u64,
    /// Entries that wait for that.
    pub entries: usize,
    /// Changes of the members that wait for that, with those of the append.
    pub changes: usize,
    /// The members, with those that the append adds and without those that it removes.
    pub members: usize,
}

/// Of what there is too much to store more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overload {
    /// Keys and values.
    Bytes,
    /// Entries that are not committed.
    Entries,
    /// Members, or changes of them.
    Members,
}

impl Load {
    /// Why the append is not stored; none if it is.
    pub const fn overload(self) -> Option<Overload> {
        if self.bytes > KV_BYTES_MAX {
            Some(Overload::Bytes)
        } else if self.entries >= UNAPPLIED_ENTRIES_MAX {
            Some(Overload::Entries)
        } else if self.changes > UNAPPLIED_CHANGES_MAX || self.members > MEMBERS_MAX {
            Some(Overload::Members)
        } else {
            None
        }
    }
}

impl fmt::Display for Overload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes => write!(
                f,
                "the store is full, and nothing more is stored until the leader sends a smaller snapshot: more than {KV_BYTES_MAX} bytes"
            ),
            Self::Entries => write!(
                f,
                "the log is full, and nothing more is stored until the leader commits: {UNAPPLIED_ENTRIES_MAX} entries wait"
            ),
            Self::Members => write!(
                f,
                "the leader's entries are not stored: they come to more than {MEMBERS_MAX} members, or {UNAPPLIED_CHANGES_MAX} changes of them"
            ),
        }
    }
}

/// What is remembered of it.
#[derive(Debug, Default)]
pub struct Quota {
    /// What was noted last.
    fill: StoreFill,
    /// When a leader was asked for a snapshot because nothing more can be stored.
    asked: Option<Instant>,
}

impl Quota {
    /// Notes how much the store holds. Whether that is news.
    pub fn note(&mut self, fill: StoreFill) -> bool {
        std::mem::replace(&mut self.fill, fill) != fill
    }

    /// Nothing more can be stored. Whether to ask the leader for a smaller snapshot, which is done
    /// now and then.
    pub fn asks_for_less(&mut self, now: Instant) -> bool {
        let is_due = |asked: Instant| now.saturating_duration_since(asked) >= KV_FULL_PAUSE;
        let asks = self.asked.is_none_or(is_due);
        if asks {
            self.asked = Some(now);
        }
        asks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_is_the_last_that_is_kept() {
        for (bytes, fill) in [
            (0, StoreFill::Usual),
            (KV_BYTES_WARN, StoreFill::Usual),
            (KV_BYTES_WARN + 1, StoreFill::Large),
            (KV_BYTES_QUOTA_EXPIRING, StoreFill::Large),
            (KV_BYTES_QUOTA_EXPIRING + 1, StoreFill::BeyondQuota),
            (u64::MAX, StoreFill::BeyondQuota),
        ] {
            assert_eq!(StoreFill::of(bytes), fill, "{bytes}");
        }
    }

    #[test]
    fn the_log_is_capped_in_bytes_and_in_number() {
        let most = Load {
            bytes: KV_BYTES_MAX,
            entries: UNAPPLIED_ENTRIES_MAX - 1,
            changes: UNAPPLIED_CHANGES_MAX,
            members: MEMBERS_MAX,
        };
        for (load, overload) in [
            (most, None),
            (
                Load {
                    bytes: most.bytes + 1,
                    ..most
                },
                Some(Overload::Bytes),
            ),
            (
                Load {
                    entries: most.entries + 1,
                    ..most
                },
                Some(Overload::Entries),
            ),
            (
                Load {
                    changes: most.changes + 1,
                    ..most
                },
                Some(Overload::Members),
            ),
            (
                Load {
                    members: most.members + 1,
                    ..most
                },
                Some(Overload::Members),
            ),
        ] {
            assert_eq!(load.overload(), overload, "{load:?}");
        }
    }

    #[test]
    fn a_leader_is_asked_for_less_now_and_then() {
        let (start, mut quota) = (Instant::now(), Quota::default());
        for (halves, asks) in [(0, true), (1, false), (2, true), (3, false), (5, true)] {
            let now = start + KV_FULL_PAUSE / 2 * halves;
            assert_eq!(quota.asks_for_less(now), asks, "{halves}");
        }
    }
}
