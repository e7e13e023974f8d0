//! Deferred reads on a connection with a receive low-water mark (S21): when the data is read, and
//! when it arrived. [`low_water`](crate::transport::low_water) decides which connection has a mark.

use std::cell::Cell;
use std::time::Duration;

use futures_lite::future;
use pysyncobj::Repetition;

use super::{Closed, Connection};
use crate::reactor::{Instant, before};
use crate::transport::low_water::LowWater;

/// A connection's low-water mark, and the delay that it causes.
#[derive(Default)]
pub(super) struct Unread {
    mark: Cell<Option<LowWater>>,
    /// The time for which the mark deferred the last read.
    delay: Cell<Duration>,
    /// The last received message at the time when the mark was lifted.
    lifted_at: Cell<Repetition>,
}

impl Unread {
    /// Treats the next read as not deferred, unless it is [dated](Connection::date_read).
    pub(super) fn reset_delay(&self) {
        self.delay.set(Duration::ZERO);
    }
}

impl Connection {
    /// Sets a low-water mark from the next read on, provided that the kernel reports when data
    /// arrives. Must be called while a message of this connection is handled.
    pub fn set_low_water(&self, mark: LowWater) {
        if self.unread.mark.get() != Some(mark) && self.stream.silence().is_some() {
            self.unread.mark.set(Some(mark));
            self.stream.set_low_water(mark.bytes);
        }
    }

    /// Returns `true` if a low-water mark is set.
    pub fn has_low_water(&self) -> bool {
        self.unread.mark.get().is_some()
    }

    /// Removes the low-water mark, so that deferred and new data is read at once. Returns the
    /// arrival time of the last data, or `None` if no mark was set.
    pub fn lift_low_water(&self) -> Option<Instant> {
        self.unread.lifted_at.set(self.repetition());
        let mark = self.unread.mark.take()?;
        self.date_unread(mark);
        self.stream.set_low_water(1);
        Instant::now().checked_sub(self.unread.delay.get())
    }

    /// Returns how often the last message has been repeated since the mark was lifted.
    pub fn steady_repeats(&self) -> u32 {
        let (last, lifted) = (self.repetition(), self.unread.lifted_at.get());
        match last.message == lifted.message {
            true => last.repeats.saturating_sub(lifted.repeats),
            false => last.repeats,
        }
    }

    /// Records how long the mark has deferred the last data.
    fn date_unread(&self, mark: LowWater) {
        // A longer delay is not caused by the mark: this process was stopped.
        let silence = self.stream.silence().unwrap_or(mark.patience);
        self.unread.delay.set(silence.min(mark.patience));
    }

    /// Records the delay of the `count` bytes that were just read, if they are below the mark.
    pub(super) fn date_read(&self, count: usize) {
        let mark = self.unread.mark.get();
        if let Some(mark) = mark.filter(|mark| count < mark.bytes) {
            self.date_unread(mark);
        }
    }

    /// Returns the arrival time of the current message: the start of this poll of the task, less
    /// the time for which a mark deferred it.
    pub fn came_at(&self) -> Instant {
        let now = self.meter.turn();
        now.checked_sub(self.unread.delay.get()).unwrap_or(now)
    }

    /// Receives data while a mark is set. Returns `None` if there is no mark, or if it was lifted
    /// because nothing arrived in time.
    pub(super) async fn receive_with_mark(&self) -> Option<Result<(), Closed>> {
        let mark = self.unread.mark.get()?;
        let patience_ends = self.last_received.get() + mark.patience;
        if let Some(received) = before(patience_ends, self.read_some()).await {
            return Some(received);
        }
        // The peer may only be slower than usual. In that case the mark stays.
        self.stream.look_below_mark();
        let received = future::poll_once(self.read_some()).await;
        if received.is_none() {
            self.lift_low_water();
        }
        received
    }
}
