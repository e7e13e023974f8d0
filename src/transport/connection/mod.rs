//! One TCP connection: bytes in and out, with a bounded buffer each way.
//!
//! Whoever holds a [`Connection`] may send on it at any time. What is sent is encoded at once, in
//! order, and written by the connection's own task. What comes in is decoded here and handled by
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

/// An open connection: who it is, what is to be sent, why it must end, and when it was last used.
/// The fields are together, in cells, because the tasks that read, write and own it all hold it.
pub struct Connection {
    /// Its number.
    pub id: ConnId,
    opened: Instant,
    session: RefCell<Session>,
    out: RefCell<Vec<u8>>,
    /// Bytes that were taken from `out` and that the socket has not taken yet.
    in_flight: Cell<usize>,
    /// Wakes the task that serves it, when others send. None while that runs: the writer looks at
    /// `out` before it rests.
    resting: Cell<Option<Waker>>,
    /// The reader waits for the writer.
    awaits_room: Cell<bool>,
    /// No message is handled until [`Connection::resume`].
    paused: Cell<bool>,
    closing: Cell<bool>,
    /// Why it must end, found by whoever sends on it.
    overrun: Cell<Option<Overrun>>,
    meter: Meter,
    hold: RefCell<Reservation>,
    last_sent: Cell<Instant>,
    /// With its number by [`Connection::last_sent`].
    last_heartbeat: Cell<Option<(Heartbeat, u64)>>,
    /// When bytes came last; at first, when it was opened.
    last_received: Cell<Instant>,
    unread: Unread,
    stream: TcpStream,
}

/// What a sender on a connection may run into.
#[derive(Clone, Copy)]
enum Overrun {
    Backlog,
    Memory,
}

thread_local! {
    static CODEC: RefCell<Codec> = RefCell::default();
    /// What was read last, of whatever connection; its session has taken it.
    static RECEIVED: RefCell<Vec<u8>> = RefCell::new(vec![0; limits::READ_BYTES]);
    static NEXT_ID: Cell<u64> = const { Cell::new(1) };
    static STARTED: Instant = Instant::now();
}

/// Seconds of this process: the timestamp of what we encrypt, which PySyncObj
/// wants never to decrease on a connection (spec 2.3).
fn token_time(now: Instant) -> u64 {
    STARTED.with(|started| now - *started).as_secs()
}

/// Resolves once `holds` is true. That changes only within the same task, or by who wakes it.
async fn rest_until(holds: impl Fn() -> bool) {
    poll_fn(|_| match holds() {
        true => Poll::Ready(()),
        false => Poll::Pending,
    })
    .await;
}

impl Connection {
    /// Takes over a connected socket. One that we dialled is budgeted as a member; one that dialled
    /// us is pending until it is [admitted](Self::admit).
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

    /// The peer has said who it is: `account` is charged from now on.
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

    /// Books what it holds; whether that was granted.
    fn fits_budget(&self) -> bool {
        let received = self.session.borrow().buffered();
        let held = received.saturating_add(self.queued());
        self.hold.borrow_mut().resize(held)
    }

    /// How long nothing was sent.
    pub fn silent_for(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.last_sent.get())
    }

    /// Returns the time since the peer's last data arrived, read or not, if the kernel reports it.
    pub fn peer_silence(&self) -> Option<Duration> {
        self.stream.silence()
    }

    /// Since when it is open.
    pub fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.opened)
    }

    /// How long nothing was received.
    pub fn received_nothing_for(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.last_received.get())
    }

    /// The last message received, beside those before it.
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

    /// Has no further message handled, until [`Self::resume`]. What is sent goes out meanwhile.
    pub fn pause(&self) {
        self.paused.set(true);
    }

    /// Whether that is so.
    pub fn is_paused(&self) -> bool {
        self.paused.get()
    }

    /// Ends a pause.
    pub fn resume(&self) {
        if self.paused.replace(false) && self.session.borrow().is_amid_message() {
            self.wake();
        }
    }

    /// Ends the connection; what is queued is dropped.
    pub fn close(&self) {
        self.closing.set(true);
        self.stream.shutdown(Shutdown::Both);
        self.wake();
    }

    /// Ends the connection without delivering what is still on its way: data of
    /// a lost connection must not reach the peer after that of the next one
    /// (H8).
    pub fn abort(&self) {
        self.stream.reset_on_close();
        self.close();
    }

    /// Serves the connection until it ends. `handle` is given each value; while
    /// it works nothing more is read, so it bounds itself.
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
        // Since when a message is on its way that is not whole yet.
        let mut partial_since: Option<Instant> = None;
        // How many messages were handled since others ran last.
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
                    // What has run so far is charged by then.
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

    /// Reads what has come into the session, and waits for at least a byte. One that is no member
    /// must finish in time the message that it has begun at `partial_since`.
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

    /// Whether other tasks run before the next message is handled, after so many that were
    /// `handled`. Heartbeats that are read together cost next to nothing.
    fn ends_turn(&self, handled: u8) -> bool {
        let together = match self.has_low_water() {
            true => TOGETHER,
            false => 1,
        };
        handled >= together
    }

    /// Before a message is handled: rests if the connection is in debt or paused, and until a peer that
    /// is no member has read its answers.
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

    /// Lets the reader handle what has already come, one message in each turn, so that the answers
    /// are sent together. Not for long, because the reader may be waiting for something.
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
            // Holding less is always granted.
            let _ = self.fits_budget();
            if self.awaits_room.get() {
                // So that the reader looks again.
                future::yield_now().await;
            }
            if batch.capacity() > limits::BUFFER_BYTES_KEPT {
                batch = Vec::new();
            }
        }
    }
}
