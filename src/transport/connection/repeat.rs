//! Resends the last message without encoding it again.

use pysyncobj::ids::{EntryId, LogIndex, Term};
use pysyncobj::message::AppendEntries;

use super::Connection;
use crate::reactor::Instant;

/// An append without entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heartbeat {
    /// The leader's term.
    pub term: Term,
    /// The leader's commit index.
    pub commit: LogIndex,
    /// The last entry that was sent.
    pub prev: EntryId,
}

impl Connection {
    /// Sends a heartbeat. One that repeats the last message is not encoded again.
    pub fn send_heartbeat(&self, heartbeat: Heartbeat, now: Instant) {
        let message = AppendEntries {
            term: heartbeat.term,
            commit: heartbeat.commit,
            prev: Some(heartbeat.prev),
            entries: [],
        };
        if let Some((last, number)) = self.last_heartbeat.get()
            && last == heartbeat
            && self.last_sent() == Some(number)
        {
            debug_assert!(self.has_sent(&message));
            return self.repeat(now);
        }
        self.send(&message);
        let number = self.last_sent();
        self.last_heartbeat
            .set(number.map(|number| (heartbeat, number)));
    }

    /// Sends the last message again, if [`Connection::last_sent`] has a number for it. To be called
    /// while a message of this connection is handled.
    pub fn send_again(&self) {
        self.repeat(self.meter.turn());
    }

    fn repeat(&self, now: Instant) {
        // Nothing is encoded that could fail.
        let _ = self.enqueue(now, |session, out| {
            session.send_again(out);
            Ok(())
        });
    }
}
