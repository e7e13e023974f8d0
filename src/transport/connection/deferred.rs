//! What lies unread on a connection while it has a low-water mark (S21): when it is read after all,
//! and when it came. [`low_water`](crate::transport::low_water) says which connection has a mark.

use std::cell::Cell;
use std::time::Duration;

use futures_lite::future;
use pysyncobj::Repetition;

use super::{Closed, Connection};
use crate::reactor::{Instant, before};
use crate::transport::low_water::LowWater;

/// A connection's mark, and the delay that it causes.
#[derive(Default)]
pub(super) struct Unread {
    mark: Cell<Option<LowWater>>,
    /// How long what was read last had lain unread below the mark.
    delay: Cell<Duration>,
    /// The last message, when everything was to be read at once.
    lifted_at: Cell<Repetition>,
}

impl Unread {
    /// What is read next has not lain unread, unless it is [dated](Connection::date_read).
    pub(super) fn reset_delay(&self) {
        self.delay.set(Duration::ZERO);
    }
}

impl Connection {
    /// Lets what comes lie unread below a mark, from the next read on, if the kernel knows when it
    /// came. To be called while a message of this connection is handled.
    pub fn set_low_water(&self, mark: LowWater) {
        if self.unread.mark.get() != Some(mark) && self.stream.silence().is_some() {
            self.unread.mark.set(Some(mark));
            self.stream.set_low_water(mark.bytes);
        }
    }

    /// Whether there is a mark.
    pub fn has_low_water(&self) -> bool {
        self.unread.mark.get().is_some()
    }

    /// Has everything read at once again, also what lies unread. Returns when something came last,
    /// if there was a mark.
    pub fn lift_low_water(&self) -> Option<Instant> {
        self.unread.lifted_at.set(self.repetition());
        let mark = self.unread.mark.take()?;
        self.date_unread(mark);
        self.stream.set_low_water(1);
        Instant::now().checked_sub(self.unread.delay.get())
    }

    /// How often the last message has come again since everything was to be read at once.
    pub fn steady_repeats(&self) -> u32 {
        let (last, lifted) = (self.repetition(), self.unread.lifted_at.get());
        match last.message == lifted.message {
            true => last.repeats.saturating_sub(lifted.repeats),
            false => last.repeats,
        }
    }

    /// Notes how long something has lain unread below the mark.
    fn date_unread(&self, mark: LowWater) {
        // What is older lies there for another reason: this process was stopped.
        let silence = self.stream.silence().unwrap_or(mark.patience);
        self.unread.delay.set(silence.min(mark.patience));
    }

    /// Notes the same of so many bytes, which were just read.
    pub(super) fn date_read(&self, count: usize) {
        let mark = self.unread.mark.get();
        if let Some(mark) = mark.filter(|mark| count < mark.bytes) {
            self.date_unread(mark);
        }
    }

    /// When the message that is being handled came: when this turn of the task began, unless it had
    /// lain unread below a mark.
    pub fn came_at(&self) -> Instant {
        let now = self.meter.turn();
        now.checked_sub(self.unread.delay.get()).unwrap_or(now)
    }

    /// Receives what comes while there is a mark. None: there is none, or not any more, because
    /// nothing has come for too long.
    pub(super) async fn receive_with_mark(&self) -> Option<Result<(), Closed>> {
        let mark = self.unread.mark.get()?;
        let patience_ends = self.last_received.get() + mark.patience;
        if let Some(received) = before(patience_ends, self.read_some()).await {
            return Some(received);
        }
        // It may only be slower than usual: then the mark stays.
        self.stream.look_below_mark();
        let received = future::poll_once(self.read_some()).await;
        if received.is_none() {
            self.lift_low_water();
        }
        received
    }
}
