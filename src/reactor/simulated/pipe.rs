//! One simulated connection: its two ends, and the segments in flight. The
//! [network](super::network) decides which segments pass, and when.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::net::IpAddr;
use std::task::Waker;
use std::time::Duration;

use super::super::Instant;

/// Bytes that a writer may have in flight before it has to wait.
const SEND_BUFFER_BYTES: usize = 128 << 10;

/// Unread bytes at which the receiver accepts no more data.
const RECEIVE_BUFFER_BYTES: usize = 128 << 10;

/// The timeout for unacknowledged data if no user timeout is set. Linux retransmits 15 times, which
/// takes about this long.
const PATIENCE: Duration = Duration::from_secs(924);

/// The name of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PipeId(pub(super) u64);

/// An end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PipeSide {
    Dialler,
    Listener,
}

impl PipeSide {
    pub(super) const fn other(self) -> Self {
        match self {
            Self::Dialler => Self::Listener,
            Self::Listener => Self::Dialler,
        }
    }
}

/// The payload of a segment.
pub(super) enum PipeContent {
    Data(Vec<u8>),
    End,
    Reset,
}

impl PipeContent {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Data(bytes) => bytes.len(),
            Self::End | Self::Reset => 0,
        }
    }
}

/// A segment in flight.
pub(super) struct PipeSegment {
    part: PipeContent,
    sent: Instant,
    at: Instant,
}

impl PipeSegment {
    pub(super) const fn new(part: PipeContent, sent: Instant) -> Self {
        Self {
            part,
            sent,
            at: sent,
        }
    }
}

/// The state and the buffers of one end. The fields are together because a reset or a timeout
/// changes the state, the segments in flight and the wakers at once.
struct PipeEnd {
    host: IpAddr,
    /// A process has this end open.
    open: bool,
    /// The kernel still has the connection's state.
    known: bool,
    /// This end is shut down for writing.
    ended: bool,
    broken: Option<io::ErrorKind>,
    user_timeout: Duration,
    /// Sent segments that the peer has not received.
    on_the_way: VecDeque<PipeSegment>,
    /// The send time and the size of each unacknowledged segment.
    unacknowledged: VecDeque<(Instant, usize)>,
    unacknowledged_bytes: usize,
    /// The number of unacknowledged segments that the peer has received.
    received: usize,
    /// The time since which this end's segments have been blocked.
    stalled: Option<Instant>,
    watched: bool,
    /// Received bytes that have not been read.
    arrived: VecDeque<u8>,
    /// The arrival time of the last data.
    arrived_at: Option<Instant>,
    /// The receive low-water mark, in bytes.
    low_water: usize,
    /// The next read ignores the low-water mark.
    looks_below_mark: bool,
    /// The peer's FIN has arrived.
    end_arrived: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl PipeEnd {
    const fn new(host: IpAddr) -> Self {
        Self {
            host,
            open: true,
            known: true,
            ended: false,
            broken: None,
            user_timeout: PATIENCE,
            on_the_way: VecDeque::new(),
            unacknowledged: VecDeque::new(),
            unacknowledged_bytes: 0,
            received: 0,
            stalled: None,
            watched: false,
            arrived: VecDeque::new(),
            arrived_at: None,
            low_water: 1,
            looks_below_mark: false,
            end_arrived: false,
            reader: None,
            writer: None,
        }
    }

    fn wake(&mut self, wakers: &mut Vec<Waker>) {
        wakers.extend(self.reader.take());
        wakers.extend(self.writer.take());
    }

    /// Returns `true` if the low-water mark is reached, or if no more data can arrive.
    fn is_readable(&self) -> bool {
        let ended = self.end_arrived || self.broken.is_some() || !self.open;
        ended || self.arrived.len() >= self.low_water
    }

    /// Discards the segments in flight and the unacknowledged segments.
    fn forget(&mut self) {
        self.on_the_way.clear();
        self.unacknowledged.clear();
        self.unacknowledged_bytes = 0;
        self.received = 0;
        self.stalled = None;
    }
}

/// A connection.
pub(super) struct Pipe {
    dialler: PipeEnd,
    listener: PipeEnd,
}

/// Shows the dialler and the listener. An end that no process has open is in parentheses.
impl fmt::Display for Pipe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = |end: &PipeEnd| match end.open {
            true => end.host.to_string(),
            false => format!("({})", end.host),
        };
        write!(f, "{} -> {}", end(&self.dialler), end(&self.listener))
    }
}

impl Pipe {
    pub(super) const fn new(dialler: IpAddr, listener: IpAddr) -> Self {
        Self {
            dialler: PipeEnd::new(dialler),
            listener: PipeEnd::new(listener),
        }
    }

    fn both(&mut self, side: PipeSide) -> (&mut PipeEnd, &mut PipeEnd) {
        match side {
            PipeSide::Dialler => (&mut self.dialler, &mut self.listener),
            PipeSide::Listener => (&mut self.listener, &mut self.dialler),
        }
    }

    const fn end(&self, side: PipeSide) -> &PipeEnd {
        match side {
            PipeSide::Dialler => &self.dialler,
            PipeSide::Listener => &self.listener,
        }
    }

    pub(super) const fn host(&self, side: PipeSide) -> IpAddr {
        self.end(side).host
    }

    pub(super) fn is_between(&self, one: IpAddr, other: IpAddr) -> bool {
        let hosts = (self.dialler.host, self.listener.host);
        hosts == (one, other) || hosts == (other, one)
    }

    /// Whether a process of this host holds an end.
    pub(super) fn is_held(&self, host: IpAddr) -> bool {
        let held = |end: &PipeEnd| end.open && end.host == host;
        held(&self.dialler) || held(&self.listener)
    }

    /// Whether a process holds the end of this side.
    pub(super) const fn is_open(&self, side: PipeSide) -> bool {
        self.end(side).open
    }

    pub(super) const fn set_user_timeout(&mut self, side: PipeSide, limit: Duration) {
        match side {
            PipeSide::Dialler => self.dialler.user_timeout = limit,
            PipeSide::Listener => self.listener.user_timeout = limit,
        }
    }

    /// Whether neither end has anything left to do.
    pub(super) fn is_over(&self) -> bool {
        let over = |end: &PipeEnd| !end.open && (end.broken.is_some() || end.on_the_way.is_empty());
        over(&self.dialler) && over(&self.listener)
    }

    /// Returns the time since which this end's segments have been blocked or unacknowledged.
    pub(super) fn stalled_since(&self, side: PipeSide) -> Option<Instant> {
        let end = self.end(side);
        // The segment arrived, but its acknowledgement was blocked.
        let unanswered = end.unacknowledged.front().filter(|_| end.received > 0);
        end.stalled.or(unanswered.map(|(sent, _)| *sent))
    }

    /// Sets the receive low-water mark of an end.
    pub(super) fn set_low_water(&mut self, side: PipeSide, bytes: usize) {
        let (end, _) = self.both(side);
        end.low_water = bytes.max(1);
    }

    /// Lets the next read of an end ignore the low-water mark, and wakes the reader.
    pub(super) fn look_below_mark(&mut self, side: PipeSide, wakers: &mut Vec<Waker>) {
        let (end, _) = self.both(side);
        end.looks_below_mark = true;
        wakers.extend(end.reader.take());
    }

    /// Returns the arrival time of an end's last data, read or not.
    pub(super) const fn arrived_at(&self, side: PipeSide) -> Option<Instant> {
        self.end(side).arrived_at
    }

    /// Reads the received data. Returns the result, and whether the receive buffer was full.
    /// Returns `None` if too little has arrived; `waker` is then woken when there is enough.
    pub(super) fn read(
        &mut self,
        side: PipeSide,
        buffer: &mut [u8],
        waker: &Waker,
    ) -> Option<(io::Result<usize>, bool)> {
        let (end, _) = self.both(side);
        let looks = std::mem::take(&mut end.looks_below_mark) && !end.arrived.is_empty();
        if !looks && !end.is_readable() {
            end.reader = Some(waker.clone());
            return None;
        }
        if !end.arrived.is_empty() {
            let full = end.arrived.len() >= RECEIVE_BUFFER_BYTES;
            let count = buffer.len().min(end.arrived.len());
            for (to, from) in buffer.iter_mut().zip(end.arrived.drain(..count)) {
                *to = from;
            }
            return Some((Ok(count), full));
        }
        let last = end.broken.map_or(Ok(0), |kind| Err(kind.into()));
        Some((last, false))
    }

    /// Returns how many of `len` bytes can be written. Returns `None` if the send buffer is full;
    /// `waker` is then woken when it has space.
    pub(super) fn room(
        &mut self,
        side: PipeSide,
        len: usize,
        waker: &Waker,
    ) -> Option<io::Result<usize>> {
        let (end, _) = self.both(side);
        if let Some(kind) = end.broken {
            return Some(Err(kind.into()));
        }
        if end.ended || !end.open {
            return Some(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let room = SEND_BUFFER_BYTES.saturating_sub(end.unacknowledged_bytes);
        if room == 0 {
            end.writer = Some(waker.clone());
            return None;
        }
        Some(Ok(room.min(len)))
    }

    /// Queues a segment. Returns its arrival time, which is not before that of earlier segments.
    pub(super) fn push(
        &mut self,
        side: PipeSide,
        mut segment: PipeSegment,
        at: Instant,
    ) -> Instant {
        let (end, _) = self.both(side);
        let ahead = end.on_the_way.back().map_or(at, |ahead| ahead.at);
        segment.at = at.max(ahead);
        let at = segment.at;
        if !matches!(segment.part, PipeContent::Reset) {
            end.unacknowledged_bytes += segment.part.len();
            end.unacknowledged
                .push_back((segment.sent, segment.part.len()));
        }
        end.on_the_way.push_back(segment);
        at
    }

    /// Returns the time at which to check the user timeout, unless a check is already scheduled.
    pub(super) fn watch(&mut self, side: PipeSide) -> Option<Instant> {
        let (end, _) = self.both(side);
        let (sent, _) = end.unacknowledged.front()?;
        let due = *sent + end.user_timeout;
        (!std::mem::replace(&mut end.watched, true)).then_some(due)
    }

    /// Delivers the due segments of an end, if the link `passes` them and the peer has space.
    /// Returns `true` if the peer does not know the connection.
    pub(super) fn arrive(
        &mut self,
        side: PipeSide,
        now: Instant,
        passes: bool,
        wakers: &mut Vec<Waker>,
    ) -> bool {
        let (from, to) = self.both(side);
        while let Some(segment) = from.on_the_way.front().filter(|first| first.at <= now) {
            let full = to.arrived.len() >= RECEIVE_BUFFER_BYTES;
            if !passes && matches!(segment.part, PipeContent::Reset) {
                // A reset is not retransmitted.
                from.on_the_way.pop_front();
                continue;
            }
            if !passes || (full && to.open && matches!(segment.part, PipeContent::Data(_))) {
                from.stalled = from.stalled.or(Some(now));
                return false;
            }
            from.stalled = None;
            let Some(segment) = from.on_the_way.pop_front() else {
                return false;
            };
            match segment.part {
                PipeContent::Reset => {
                    to.broken = to.broken.or(Some(io::ErrorKind::ConnectionReset));
                    to.forget();
                    to.wake(wakers);
                    continue;
                }
                PipeContent::Data(_) if !to.open || !to.known => {
                    from.forget();
                    return true;
                }
                PipeContent::Data(bytes) => {
                    to.arrived.extend(bytes);
                    to.arrived_at = Some(now);
                }
                PipeContent::End if !to.known => {
                    from.forget();
                    return true;
                }
                PipeContent::End => to.end_arrived = true,
            }
            if to.is_readable() {
                wakers.extend(to.reader.take());
            }
            from.received += 1;
        }
        false
    }

    /// Acknowledges the segments of an end that the peer has received.
    pub(super) fn acknowledge(&mut self, side: PipeSide, wakers: &mut Vec<Waker>) {
        let (end, _) = self.both(side);
        let received = end.received.min(end.unacknowledged.len());
        for (_, bytes) in end.unacknowledged.drain(..received) {
            end.unacknowledged_bytes = end.unacknowledged_bytes.saturating_sub(bytes);
        }
        end.received = 0;
        if received > 0 {
            wakers.extend(end.writer.take());
        }
    }

    /// Fails this end if its user timeout has expired. Otherwise returns the time of the next
    /// check.
    pub(super) fn overdue(
        &mut self,
        side: PipeSide,
        now: Instant,
        wakers: &mut Vec<Waker>,
    ) -> Option<Instant> {
        let (end, _) = self.both(side);
        end.watched = false;
        let due = end
            .unacknowledged
            .front()
            .map(|(sent, _)| *sent + end.user_timeout)?;
        if due <= now {
            self.fail(side, io::ErrorKind::TimedOut, wakers);
            return None;
        }
        end.watched = true;
        Some(due)
    }

    /// Marks an end as broken, and wakes its reader and writer.
    pub(super) fn fail(&mut self, side: PipeSide, kind: io::ErrorKind, wakers: &mut Vec<Waker>) {
        let (end, _) = self.both(side);
        end.broken = end.broken.or(Some(kind));
        end.known = false;
        end.forget();
        end.wake(wakers);
    }

    /// Discards the ends on a host that has lost power.
    pub(super) fn vanish(&mut self, host: IpAddr) {
        for side in [PipeSide::Dialler, PipeSide::Listener] {
            let (end, _) = self.both(side);
            if end.host == host {
                end.open = false;
                end.known = false;
                end.broken = Some(io::ErrorKind::ConnectionReset);
                end.forget();
            }
        }
    }

    /// Shuts down an end for writing. Returns `true` if a FIN must be sent.
    pub(super) fn end_writing(&mut self, side: PipeSide) -> bool {
        let (end, _) = self.both(side);
        end.open && end.broken.is_none() && !std::mem::replace(&mut end.ended, true)
    }

    /// Closes an end, and returns the last segment to send, if any. With `abort`, the segments in
    /// flight are discarded.
    pub(super) fn close(&mut self, side: PipeSide, abort: bool) -> Option<PipeContent> {
        let (end, _) = self.both(side);
        let was_open = std::mem::replace(&mut end.open, false);
        let ended = std::mem::replace(&mut end.ended, true);
        if !was_open || end.broken.is_some() {
            return None;
        }
        // Linux sends a reset if a socket is closed with unread data.
        if abort || !end.arrived.is_empty() {
            end.forget();
            end.broken = Some(io::ErrorKind::ConnectionAborted);
            return Some(PipeContent::Reset);
        }
        (!ended).then_some(PipeContent::End)
    }

    /// Wakes the reader and the writer of an end after a shutdown.
    pub(super) fn wake(&mut self, side: PipeSide, wakers: &mut Vec<Waker>) {
        let (end, _) = self.both(side);
        end.wake(wakers);
    }
}
