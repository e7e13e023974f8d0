//! Timers, and time limits for futures.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use pin_project_lite::pin_project;

use super::Instant;

/// Longer than any uptime.
const FAR_AWAY: Duration = Duration::from_secs(100 * 365 * 86_400);

/// How long a patient timer waits for another event to wake the thread. Longer than a follower
/// sleeps while heartbeats are deferred (S21), which is 0.4 s with PySyncObj's default timeouts.
const PATIENCE: Duration = Duration::from_millis(450);

/// The wakers of the pending timers, by deadline and key.
type Timers = BTreeMap<(Instant, u64), Waker>;

#[derive(Default)]
struct WaitingTimers {
    punctual: Timers,
    patient: Timers,
    next_key: u64,
}

impl WaitingTimers {
    fn of(&mut self, is_patient: bool) -> &mut Timers {
        match is_patient {
            true => &mut self.patient,
            false => &mut self.punctual,
        }
    }
}

thread_local! {
    static WAITING: RefCell<WaitingTimers> = RefCell::default();
}

/// When the thread must wake for a timer.
pub(super) fn next() -> Option<Instant> {
    let first = |timers: &Timers| timers.first_key_value().map(|((at, _), _)| *at);
    WAITING.with_borrow(|waiting| {
        let patient = first(&waiting.patient).map(|at| at + PATIENCE);
        first(&waiting.punctual).into_iter().chain(patient).min()
    })
}

/// Wakes the tasks whose timers have expired.
pub(super) fn fire() {
    let now = Instant::now();
    for is_patient in [false, true] {
        while let Some(waker) = WAITING.with_borrow_mut(|waiting| {
            let first = waiting.of(is_patient).first_entry();
            let due = first.filter(|first| first.key().0 <= now);
            due.map(|due| due.remove())
        }) {
            waker.wake();
        }
    }
}

/// Resolves at an instant.
pub struct Timer {
    at: Instant,
    is_patient: bool,
    key: Option<u64>,
}

impl Timer {
    /// Creates a timer that resolves after `duration`.
    pub fn after(duration: Duration) -> Self {
        let now = Instant::now();
        Self::at(now.checked_add(duration).unwrap_or(now + FAR_AWAY))
    }

    /// Creates a timer that resolves at `at`, or at once if that has passed.
    pub const fn at(at: Instant) -> Self {
        Self {
            at,
            is_patient: false,
            key: None,
        }
    }

    /// Creates a timer that resolves after `duration`, or somewhat later when the thread wakes
    /// anyway. While messages arrive, it causes no wake-up of its own.
    pub fn some_time_after(duration: Duration) -> Self {
        Self {
            is_patient: true,
            ..Self::after(duration)
        }
    }

    /// Creates a timer that resolves at `at`, or somewhat sooner when the thread wakes anyway.
    /// While messages arrive, it causes no wake-up of its own. It is never late.
    pub fn at_latest(at: Instant) -> Self {
        let sooner = at.checked_sub(PATIENCE);
        match sooner.filter(|sooner| *sooner > Instant::now()) {
            Some(sooner) => Self {
                is_patient: true,
                ..Self::at(sooner)
            },
            None => Self::at(at),
        }
    }
}

impl Future for Timer {
    type Output = Instant;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Instant> {
        if self.at <= Instant::now() {
            return Poll::Ready(self.at);
        }
        let at = self.at;
        let waker = cx.waker().clone();
        let replaced = WAITING.with_borrow_mut(|waiting| {
            let key = *self.key.get_or_insert_with(|| {
                waiting.next_key = waiting.next_key.wrapping_add(1);
                waiting.next_key
            });
            waiting.of(self.is_patient).insert((at, key), waker)
        });
        // Dropped outside the borrow, because a waker may own a task with timers.
        drop(replaced);
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            // The thread-local may already be destroyed when the thread exits.
            let removed = WAITING.try_with(|waiting| {
                let mut waiting = waiting.borrow_mut();
                waiting.of(self.is_patient).remove(&(self.at, key))
            });
            drop(removed);
        }
    }
}

pin_project! {
    /// A future with a time limit. Not an `async fn`, which would hold the future twice.
    #[must_use = "futures do nothing unless awaited"]
    pub struct Limited<F> {
        #[pin]
        future: F,
        late: Late,
    }
}

/// The deadline of a future.
enum Late {
    /// A limit that starts when the future is first pending. Most never are, and need no clock.
    After(Duration),
    At(Timer),
}

impl<F: Future> Future for Limited<F> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        if let Poll::Ready(result) = this.future.poll(cx) {
            return Poll::Ready(Some(result));
        }
        if let Late::After(limit) = *this.late {
            *this.late = Late::At(Timer::after(limit));
        }
        match this.late {
            Late::At(timer) => Pin::new(timer).poll(cx).map(|_| None),
            Late::After(_) => Poll::Pending,
        }
    }
}

/// Returns the future's result, or `None` if it takes longer than `limit`.
pub fn within<F: Future>(limit: Duration, future: F) -> Limited<F> {
    let late = Late::After(limit);
    Limited { future, late }
}

/// Returns the future's result, or `None` if it is not ready by `deadline`.
pub fn before<F: Future>(deadline: Instant, future: F) -> Limited<F> {
    let late = Late::At(Timer::at(deadline));
    Limited { future, late }
}
