//! Decides which logical WAL senders delay a shutdown of PostgreSQL for nothing. Pure.
//!
//! The shutdown checkpoint waits until each consumer has confirmed the end of the WAL, which some never do.
//! A sender that still drains must continue, because its consumer could otherwise miss changes. No SQL is
//! possible now, so the evidence is the kernel's counters. A finished sender is not quiet: it spins, reads
//! one page of WAL again and again, and answers each message of its consumer with a keepalive.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use crate::reactor::Instant;

/// How long a sender may do nothing new.
const IDLE_TIME: Duration = Duration::from_secs(3);

/// The limit for a slow consumer. TCP reports its reads only in large steps, and its last buffer not at all.
const SLOW_IDLE_TIME_MAX: Duration = Duration::from_secs(15);

/// Keepalives do not accumulate to a longer queue.
const KEEPALIVE_BYTES_MAX: u64 = 4096;

/// The commit guard reads `postmaster.pid` four times a second while it makes a sender wait for the standby, and
/// ends that sender if the standby is lost. A finished sender reads far more between two observations.
const GUARD_READ_BYTES: RangeInclusive<u64> = 1..=4096;

/// The CPU time without system calls that shows a decoding in memory, in ticks of 10 ms.
const COMPUTING_TICKS: u64 = 50;

/// The kernel's counters of one process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Usage {
    /// These two count files, and no sockets.
    pub(super) read_bytes: u64,
    pub(super) written_bytes: u64,
    pub(super) user_ticks: u64,
    pub(super) system_ticks: u64,
    pub(super) waits_for_disk: bool,
}

/// The sender's end of its connection. A Unix socket has only the queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Connection {
    /// The data that the consumer's host has not accepted yet.
    pub(super) queued_bytes: u64,
    pub(super) accepted_bytes: u64,
    /// The free space that the consumer's host has last advertised.
    pub(super) window_bytes: u64,
    /// The time since the consumer's host has last had room for data, or has last responded if that is longer.
    pub(super) stalled: Duration,
}

/// One observation of a logical WAL sender.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Sender {
    pub(super) usage: Usage,
    /// The open files, such as a WAL segment or a spilled transaction, with their sizes.
    pub(super) files: BTreeMap<PathBuf, u64>,
    pub(super) connection: Connection,
}

/// The history of the senders of one postmaster.
#[derive(Debug, Default)]
pub(super) struct SenderWatch(BTreeMap<i32, Progress>);

impl SenderWatch {
    /// Returns the process IDs of the senders to end. `is_wal_complete`: no other process can add changes.
    pub(super) fn observe(
        &mut self,
        senders: BTreeMap<i32, Sender>,
        is_wal_complete: bool,
        now: Instant,
    ) -> Vec<i32> {
        self.0.retain(|pid, _| senders.contains_key(pid));
        let idle = senders.into_iter().filter_map(|(pid, sender)| {
            let progress = self.0.entry(pid);
            let progress = progress.or_insert_with(|| Progress::new(&sender, now));
            progress.observe(sender, is_wal_complete, now);
            progress.is_idle(now).then_some(pid)
        });
        idle.collect()
    }
}

#[derive(Debug)]
struct Progress {
    last: Sender,
    observed: Instant,
    advanced: Instant,
    /// The counters at that time.
    usage_then: Usage,
    files: BTreeSet<PathBuf>,
    /// The value of `read_bytes` beyond which the sender only reads its files again.
    read_limit: u64,
    /// The largest window since the queue was last long.
    window_bytes_max: u64,
    /// The time for which the queue has been long.
    congested: Duration,
}

impl Progress {
    fn new(sender: &Sender, now: Instant) -> Self {
        Self {
            last: sender.clone(),
            observed: now,
            advanced: now,
            usage_then: sender.usage.clone(),
            files: BTreeSet::new(),
            read_limit: 0,
            window_bytes_max: sender.connection.window_bytes,
            congested: Duration::ZERO,
        }
    }

    fn observe(&mut self, sender: Sender, is_wal_complete: bool, now: Instant) {
        let has_decoded = self.has_decoded(&sender);
        let has_delivered = self.has_delivered(sender.connection, now);
        let read_bytes = (sender.usage.read_bytes).saturating_sub(self.last.usage.read_bytes);
        let waits_for_standby = GUARD_READ_BYTES.contains(&read_bytes);
        if has_decoded || has_delivered || waits_for_standby || !is_wal_complete {
            (self.advanced, self.usage_then) = (now, sender.usage.clone());
        }
        (self.last, self.observed) = (sender, now);
    }

    fn has_decoded(&mut self, sender: &Sender) -> bool {
        let (before, usage) = (&self.last.usage, &sender.usage);
        for (file, size) in &sender.files {
            if self.files.insert(file.clone()) {
                self.read_limit = self.read_limit.max(usage.read_bytes.saturating_add(*size));
            }
        }
        let user = usage.user_ticks.saturating_sub(self.usage_then.user_ticks);
        let system = (usage.system_ticks).saturating_sub(self.usage_then.system_ticks);
        usage.read_bytes > before.read_bytes && before.read_bytes < self.read_limit
            || usage.written_bytes > before.written_bytes
            || usage.waits_for_disk
            || user >= COMPUTING_TICKS && system <= user / 20
    }

    fn has_delivered(&mut self, connection: Connection, now: Instant) -> bool {
        let before = self.last.connection;
        if before.queued_bytes > KEEPALIVE_BYTES_MAX {
            self.congested += now.saturating_duration_since(self.observed);
            self.window_bytes_max = connection.window_bytes;
            connection.accepted_bytes > before.accepted_bytes
                || connection.queued_bytes < before.queued_bytes
        } else {
            let has_made_room = connection.window_bytes > self.window_bytes_max;
            self.window_bytes_max = self.window_bytes_max.max(connection.window_bytes);
            has_made_room
        }
    }

    /// A consumer gets as much additional time as it has been slow. Between two reads it looks like a frozen
    /// one, so only a stall of the whole limit ends it sooner. That stall may have begun before the shutdown.
    fn is_idle(&self, now: Instant) -> bool {
        let connection = self.last.connection;
        let is_frozen = connection.queued_bytes > KEEPALIVE_BYTES_MAX
            && connection.stalled >= SLOW_IDLE_TIME_MAX;
        let limit = if is_frozen {
            IDLE_TIME
        } else {
            SLOW_IDLE_TIME_MAX.min(IDLE_TIME + self.congested)
        };
        now >= self.advanced + limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    /// Changes a sender that has one segment open into its state at the given second.
    type Behaviour = fn(&mut Sender, u64);

    /// Returns the second at which the sender is ended, if that is within two minutes.
    fn end_s(behaviour: Behaviour, wal_complete_s: u64) -> Option<u64> {
        let (mut watch, start) = (SenderWatch::default(), Instant::now());
        (0..120).find(|&second| {
            let mut sender = Sender::default();
            sender.files.insert("segment".into(), 16 * MB);
            behaviour(&mut sender, second);
            let now = start + Duration::from_secs(second);
            watch.observe([(7, sender)].into(), second >= wal_complete_s, now) == [7]
        })
    }

    fn spin(sender: &mut Sender, second: u64) {
        sender.usage.read_bytes = second * 400 * MB;
        (sender.usage.user_ticks, sender.usage.system_ticks) = (second * 60, second * 40);
    }

    fn stall(sender: &mut Sender, seconds: u64) {
        sender.connection.queued_bytes = MB;
        sender.connection.stalled = Duration::from_secs(seconds);
    }

    #[test]
    fn sender_is_ended_only_when_it_does_nothing_new() {
        let cases: [(&str, Behaviour, Option<u64>); 14] = [
            ("finished", spin, Some(4)),
            (
                "floods keepalives",
                |it, s| {
                    it.connection.queued_bytes = 23 * (s % 2);
                    it.connection.accepted_bytes = s * MB;
                },
                Some(3),
            ),
            ("has long been frozen", |it, s| stall(it, s + 30), Some(3)),
            (
                "froze before the shutdown",
                |it, s| stall(it, s + 10),
                Some(5),
            ),
            ("has just frozen", stall, Some(15)),
            (
                "reads in steps, and has just made one",
                |it, s| {
                    stall(it, s % 14);
                    it.connection.accepted_bytes = s / 14 * MB;
                },
                None,
            ),
            (
                "empties the queue, and then gets time for its own buffer",
                |it, s| it.connection.queued_bytes = 5_u64.saturating_sub(s) * MB,
                Some(13),
            ),
            (
                "empties its own buffer",
                |it, s| it.connection.window_bytes = s.min(20) * 1000,
                Some(23),
            ),
            (
                "reads one segment slowly",
                |it, s| it.usage.read_bytes = s * 8192,
                None,
            ),
            (
                "reads many segments",
                |it, s| {
                    spin(it, s);
                    it.files = [(s.min(50).to_string().into(), 16 * MB)].into();
                },
                Some(54),
            ),
            (
                "waits for the standby after it has read much",
                |it, s| it.usage.read_bytes = s.min(1) * 400 * MB + s * 500,
                None,
            ),
            ("spills", |it, s| it.usage.written_bytes = s, None),
            ("computes", |it, s| it.usage.user_ticks = s * 30, None),
            ("waits", |it, _| it.usage.waits_for_disk = true, None),
        ];
        for (name, behaviour, expected) in cases {
            assert_eq!(end_s(behaviour, 0), expected, "{name}");
        }
    }

    #[test]
    fn sender_continues_while_sessions_can_commit() {
        assert_eq!(end_s(|_, _| (), 31), Some(33));
    }
}
