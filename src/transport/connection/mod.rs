//! One TCP connection: bytes in and out, with a bounded buffer each way.
//!
//! Any holder of a [`Connection`] may send on it at any time. Messages are encoded at once, in
//! order, and written by the connection's own task. Received data is decoded here and handled by
//! the caller, one value at a time; other tasks run in between. A connection over its
//! [budget](super::budget) is not read from (S16).

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::net::Shutdown;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_lite::future;
use pysyncobj::frame::{self, ZlibWriter};
use pysyncobj::pickle::Encode;
use pysyncobj::{Codec, Repetition, Session, SessionError, Value};

use super::budget::cpu::Account;
use super::budget::memory::Reservation;
use super::budget::{Class, Meter};
use super::low_water::TOGETHER;
use crate::raft::leader::ConnId;
use crate::reactor::{Instant, TcpStream, Timer, before, within};
use crate::util::limits;

mod closed;
mod deferred;
mod repeat;

pub use closed::Closed;
pub use repeat::Heartbeat;

use self::deferred::Unread;

/// An open connection. The fields are in cells, because the tasks that read, write and own the
/// connection all share it.
pub struct Connection {
    /// The identifier of the connection within this process.
    pub id: ConnId,
    opened: Instant,
    session: RefCell<Session>,
    out: RefCell<Vec<u8>>,
    /// Bytes that were taken from `out` and that the socket has not taken yet.
    in_flight: Cell<usize>,
    /// Wakes the connection's task when another task sends. `None` while the task runs, because the
    /// writer checks `out` before it sleeps.
    resting: Cell<Option<Waker>>,
    /// The reader waits for the writer.
    awaits_room: Cell<bool>,
    /// No message is handled until [`Connection::resume`].
    paused: Cell<bool>,
    closing: Cell<bool>,
    /// The limit that a send has exceeded, which closes the connection.
    overrun: Cell<Option<Overrun>>,
    meter: Meter,
    hold: RefCell<Reservation>,
    last_sent: Cell<Instant>,
    /// The last heartbeat that was sent, with its number from [`Connection::last_sent`].
    last_heartbeat: Cell<Option<(Heartbeat, u64)>>,
    /// The arrival time of the last data; initially, the time when the connection was opened.
    last_received: Cell<Instant>,
    unread: Unread,
    stream: TcpStream,
}

/// A limit that a send can exceed.
#[derive(Clone, Copy)]
enum Overrun {
    Backlog,
    Memory,
}

thread_local! {
    static CODEC: RefCell<Codec> = RefCell::default();
    /// The read buffer of all connections. Each read is passed to its session at once.
    static RECEIVED: RefCell<Vec<u8>> = RefCell::new(vec![0; limits::READ_BYTES]);
    static NEXT_ID: Cell<u64> = const { Cell::new(1) };
    static STARTED: Instant = Instant::now();
}

/// Returns the seconds since the start of this process, as the timestamp of encrypted messages.
/// PySyncObj requires that it never decreases on a connection (spec 2.3).
fn token_time(now: Instant) -> u64 {
    STARTED.with(|started| now - *started).as_secs()
}

/// Resolves once `holds` returns `true`. Registers no waker: the condition must be changed by the
/// same task, or by code that wakes it.
async fn rest_until(holds: impl Fn() -> bool) {
    poll_fn(|_| match holds() {
        true => Poll::Ready(()),
        false => Poll::Pending,
    })
    .await;
}

impl Connection {
    /// Wraps a connected socket. An outgoing connection is budgeted as a member; an incoming one is
    /// pending until it is [admitted](Self::admit).
    pub fn new(stream: TcpStream, mut session: Session) -> Rc<Self> {
        let id = NEXT_ID.with(|next| {
            let id = next.get();
            next.set(id.wrapping_add(1));
            ConnId(id)
        });
        // Without it a heartbeat waits for the peer's delayed acknowledgement.
        stream.set_nodelay();
        stream.set_user_timeout(limits::LINK_LOSS_TIME);
        let class = if session.is_dialler() {
            Class::Member
        } else {
            Class::Pending
        };
        let now = Instant::now();
        let mut first = Vec::new();
        let started =
            CODEC.with_borrow_mut(|codec| session.start(codec, token_time(now), &mut first));
        debug_assert!(started.is_ok(), "a hello is never larger than a frame");
        Rc::new(Self {
            id,
            opened: now,
            session: RefCell::new(session),
            out: RefCell::new(first),
            in_flight: Cell::new(0),
            resting: Cell::new(None),
            awaits_room: Cell::new(false),
            paused: Cell::new(false),
            closing: Cell::new(false),
            overrun: Cell::new(None),
            meter: Meter::new(class),
            hold: RefCell::new(class.hold()),
            last_sent: Cell::new(now),
            last_heartbeat: Cell::new(None),
            last_received: Cell::new(now),
            unread: Unread::default(),
            stream,
        })
    }

    /// Applies the budget of `class` and charges `account`, once the peer has identified itself.
    pub fn admit(&self, class: Class, account: Rc<RefCell<Account>>) {
        self.meter.admit(class, account);
        *self.hold.borrow_mut() = class.hold();
    }

    /// Returns the class whose budget the connection uses.
    pub fn class(&self) -> Class {
        self.meter.class()
    }

    /// Whether messages may be sent: the key exchange is over.
    pub fn is_up(&self) -> bool {
        !self.closing.get() && self.session.borrow().is_up()
    }

    /// Sends a message, a hello or a reply, or drops it if the connection is
    /// closing.
    pub fn send<T: Encode + ?Sized>(&self, message: &T) {
        self.send_with(message, frame::store);
    }

    /// Sends a message whose zlib stream is written by `to_zlib`.
    pub fn send_with<T: Encode + ?Sized>(&self, message: &T, to_zlib: ZlibWriter) {
        let now = Instant::now();
        let sent = self.enqueue(now, |session, out| {
            CODEC.with_borrow_mut(|codec| {
                session.send_with(codec, message, to_zlib, token_time(now), out)
            })
        });
        if let Err(error) = sent {
            log::error!("a message cannot be sent: {error}");
        }
    }

    fn enqueue(
        &self,
        now: Instant,
        write: impl FnOnce(&mut Session, &mut Vec<u8>) -> Result<(), SessionError>,
    ) -> Result<(), SessionError> {
        if self.closing.get() {
            return Ok(());
        }
        {
            let mut out = self.out.borrow_mut();
            write(&mut self.session.borrow_mut(), &mut out)?;
            if out.len() > limits::OUTBOX_BYTES_MAX {
                self.overrun.set(Some(Overrun::Backlog));
            }
        }
        if !self.fits_budget() {
            self.overrun.set(Some(Overrun::Memory));
        }
        if self.overrun.get().is_some() {
            self.close();
        }
        self.last_sent.set(now);
        self.wake();
        Ok(())
    }

    fn wake(&self) {
        if let Some(task) = self.resting.take() {
            task.wake();
        }
    }

    /// Bytes that the kernel has not taken yet.
    pub fn queued(&self) -> usize {
        self.out.borrow().len().saturating_add(self.in_flight.get())
    }

    /// Resizes the memory reservation to the buffered bytes. Returns `false` if that is refused.
    fn fits_budget(&self) -> bool {
        let received = self.session.borrow().buffered();
        let held = received.saturating_add(self.queued());
        self.hold.borrow_mut().resize(held)
    }

    /// Returns the time since the last message was sent.
    pub fn silent_for(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.last_sent.get())
    }

    /// Returns the time since the peer's last data arrived, read or not, if the kernel reports it.
    pub fn peer_silence(&self) -> Option<Duration> {
        self.stream.silence()
    }

    /// Returns the time since the connection was opened.
    pub fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.opened)
    }

    /// Returns the time since the last data was received.
    pub fn received_nothing_for(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.last_received.get())
    }

    /// Returns the number of the last received message, and how often it has been repeated.
    pub fn repetition(&self) -> Repetition {
        self.session.borrow().repetition()
    }

    /// See [`Session::last_sent`].
    pub fn last_sent(&self) -> Option<u64> {
        self.session.borrow().last_sent()
    }

    /// See [`Session::has_sent`].
    pub fn has_sent<T: Encode + ?Sized>(&self, message: &T) -> bool {
        self.session.borrow().has_sent(message)
    }

    /// Stops handling received messages until [`Self::resume`]. Sending continues.
    pub fn pause(&self) {
        self.paused.set(true);
    }

    /// Returns `true` if the handling of messages is paused.
    pub fn is_paused(&self) -> bool {
        self.paused.get()
    }

    /// Resumes the handling of messages.
    pub fn resume(&self) {
        if self.paused.replace(false) && self.session.borrow().is_amid_message() {
            self.wake();
        }
    }

    /// Closes the connection, and discards the queued messages.
    pub fn close(&self) {
        self.closing.set(true);
        self.stream.shutdown(Shutdown::Both);
        self.wake();
    }

    /// Closes the connection and discards the kernel's unsent data too: data of a lost connection
    /// must not reach the peer after that of the next one (H8).
    pub fn abort(&self) {
        self.stream.reset_on_close();
        self.close();
    }

    /// Serves the connection until it closes, and passes each value to `handle`. Nothing more is
    /// read until `handle` completes, which provides backpressure.
    pub async fn serve<F>(self: &Rc<Self>, handle: impl FnMut(Value) -> F) -> Closed
    where
        F: Future<Output = ()>,
    {
        self.serve_with(&|| (), handle).await
    }

    /// As [`Connection::serve`]; `progressed` is called whenever something was
    /// read, so that a dialler can send as soon as the key exchange is over.
    pub async fn serve_with<F>(
        self: &Rc<Self>,
        progressed: &dyn Fn(),
        handle: impl FnMut(Value) -> F,
    ) -> Closed
    where
        F: Future<Output = ()>,
    {
        let mut both = pin!(future::or(self.read(progressed, handle), self.write()));
        let turns = poll_fn(|cx| {
            self.resting.set(None);
            let polled = both.as_mut().poll(cx);
            if polled.is_pending() {
                self.resting.set(Some(cx.waker().clone()));
            }
            polled
        });
        let ended = self.meter.measure(turns).await;
        let ours = self.closing.get();
        self.close();
        match (self.overrun.get(), ended) {
            (Some(Overrun::Backlog), _) => Closed::Backlog,
            (Some(Overrun::Memory), _) => Closed::OverBudget,
            (None, Closed::Lost(_)) if ours => Closed::Ours,
            (None, ended) => ended,
        }
    }

    async fn read<F>(&self, progressed: &dyn Fn(), mut handle: impl FnMut(Value) -> F) -> Closed
    where
        F: Future<Output = ()>,
    {
        // The time since which the current message has been incomplete.
        let mut partial_since: Option<Instant> = None;
        // The number of messages handled since this task last yielded.
        let mut handled = 0;
        let mut handshake_reads = match self.class() {
            Class::Pending => limits::HANDSHAKE_READS,
            Class::ReadOnly | Class::Member => 0,
        };
        loop {
            let received = {
                let mut receive = pin!(self.receive(partial_since));
                poll_fn(|cx| {
                    let polled = receive.as_mut().poll(cx);
                    if polled.is_pending() {
                        handled = 0;
                    }
                    polled
                })
                .await
            };
            if let Err(closed) = received {
                return closed;
            }
            self.last_received.set(self.came_at());
            if !self.fits_budget() {
                return Closed::OverBudget;
            }
            while self.session.borrow().is_amid_message() {
                if self.ends_turn(handled) {
                    // Yielding also charges the CPU time used so far.
                    future::yield_now().await;
                    handled = 0;
                }
                match handshake_reads.checked_sub(1) {
                    Some(remaining) => handshake_reads = remaining,
                    None => self.await_turn().await,
                }
                if self.closing.get() {
                    return Closed::Ours;
                }
                let next = CODEC.with_borrow_mut(|codec| {
                    let mut out = self.out.borrow_mut();
                    self.session
                        .borrow_mut()
                        .next(codec, token_time(self.meter.turn()), &mut out)
                });
                progressed();
                match next {
                    Ok(Some(value)) => handle(value).await,
                    Ok(None) => break,
                    Err(error) => return Closed::Unreadable(error),
                }
                (partial_since, handshake_reads) = (None, 0);
                handled += 1;
            }
            self.unread.reset_delay();
            if self.session.borrow().is_amid_message() {
                // The rest may be less than the mark.
                self.lift_low_water();
                partial_since.get_or_insert_with(Instant::now);
            } else {
                partial_since = None;
            }
        }
    }

    /// Waits for at least one byte, and passes the data to the session. A peer that is not a member
    /// has a time limit, from `partial_since`, to complete its message.
    async fn receive(&self, partial_since: Option<Instant>) -> Result<(), Closed> {
        if let Some(received) = self.receive_with_mark().await {
            return received;
        }
        let read = self.read_some();
        let partial_since = partial_since.filter(|_| self.meter.class() != Class::Member);
        let Some(partial_since) = partial_since else {
            return read.await;
        };
        let received = before(partial_since + limits::MESSAGE_TIME_MAX, read).await;
        received.unwrap_or(Err(Closed::Incomplete))
    }

    fn read_some(&self) -> impl Future<Output = Result<(), Closed>> {
        poll_fn(move |cx| RECEIVED.with_borrow_mut(|buffer| self.poll_read(buffer, cx)))
    }

    fn poll_read(&self, buffer: &mut [u8], cx: &mut Context<'_>) -> Poll<Result<(), Closed>> {
        // A read that is pending holds no data, and may be dropped.
        let read = pin!(self.stream.read(buffer)).poll(cx);
        if read.is_pending() {
            self.unread.reset_delay();
        }
        read.map(|read| match read {
            Ok(0) => Err(Closed::Lost(std::io::ErrorKind::UnexpectedEof.into())),
            Ok(count) => {
                self.date_read(count);
                let received = buffer.get(..count).unwrap_or_default();
                self.session.borrow_mut().feed(received);
                Ok(())
            }
            Err(error) => Err(Closed::Lost(error)),
        })
    }

    /// Returns `true` if the task must yield after `handled` messages. Heartbeats that are read
    /// together are cheap, so they are handled in one turn.
    fn ends_turn(&self, handled: u8) -> bool {
        let together = match self.has_low_water() {
            true => TOGETHER,
            false => 1,
        };
        handled >= together
    }

    /// Waits until the next message may be handled: the connection must be neither in debt nor
    /// paused, and a peer that is not a member must have read its replies.
    async fn await_turn(&self) {
        while let Some(pause) = self.meter.pause() {
            Timer::after(pause).await;
        }
        rest_until(|| {
            let backed_up = self.queued() > limits::UNSENT_BYTES_MAX;
            let waits = backed_up && !self.closing.get() && self.meter.class() != Class::Member;
            self.awaits_room.set(waits);
            !waits && (!self.paused.get() || self.closing.get())
        })
        .await;
    }

    /// Yields to the reader, which handles one buffered message in each turn, so that the replies
    /// are sent together. The turns are limited, because the reader may be blocked.
    async fn gather_answers(&self) {
        for _ in 0..limits::ANSWERS_TOGETHER_MAX {
            if !self.session.borrow().is_amid_message() {
                return;
            }
            future::yield_now().await;
        }
    }

    async fn write(&self) -> Closed {
        let stream = &self.stream;
        let mut batch = Vec::new();
        loop {
            rest_until(|| self.closing.get() || !self.out.borrow().is_empty()).await;
            if self.closing.get() {
                return Closed::Ours;
            }
            self.gather_answers().await;
            batch.clear();
            std::mem::swap(&mut batch, &mut *self.out.borrow_mut());
            self.in_flight.set(batch.len());
            match within(limits::WRITE_TIME_MAX, stream.write_all(&batch)).await {
                Some(Ok(())) => {}
                Some(Err(error)) => return Closed::Lost(error),
                None => return Closed::Backlog,
            }
            self.in_flight.set(0);
            // Shrinking a reservation always succeeds.
            let _ = self.fits_budget();
            if self.awaits_room.get() {
                // Lets the reader check the queue again.
                future::yield_now().await;
            }
            if batch.capacity() > limits::BUFFER_BYTES_KEPT {
                batch = Vec::new();
            }
        }
    }
}
