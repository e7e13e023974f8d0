//! CPU and memory budgets of connections, by the kind of peer (S16).
//!
//! [`cpu`] and [`memory`] decide and are pure. This module applies them: it defines the three
//! [`Class`]es of connections and the accounts that a class shares, and measures the CPU time of
//! each connection. A connection in debt is only delayed: it is not read from until the debt is
//! repaid. A connection that exceeds its memory limit is closed.
//!
//! Pending connections and read-only clients never use the members' budgets.

pub mod cpu;
pub mod memory;

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use self::cpu::Account;
use self::memory::{Pool, Reservation};
use crate::reactor::Instant;
use crate::util::limits::{self, CpuShare};

/// The kind of peer at the other end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// A peer that has not identified itself, or that sends utility requests.
    Pending,
    /// A read-only client of a group without a password: anybody may be one.
    ReadOnly,
    /// A member of the group, a read-only client that knows its password, or a peer that we
    /// dialled.
    Member,
}

impl Class {
    /// Returns the class of a read-only client. A client with the group's password may do whatever
    /// a member may, and write as fast.
    pub fn of_read_only_client(has_password: bool) -> Self {
        if has_password {
            Self::Member
        } else {
            Self::ReadOnly
        }
    }

    /// Returns the CPU share of one connection.
    fn share(self) -> CpuShare {
        match self {
            Self::Pending => limits::PENDING_CPU,
            Self::ReadOnly => limits::READ_ONLY_CPU,
            Self::Member => limits::MEMBER_CPU,
        }
    }

    /// Creates the account of one connection or, for a member, of all its successive connections.
    pub fn account(self) -> Rc<RefCell<Account>> {
        Rc::new(RefCell::new(Account::new(self.share(), Instant::now())))
    }

    /// Creates an empty memory reservation for one connection.
    pub fn hold(self) -> Reservation {
        POOLS.with(|pools| match self {
            Self::Pending | Self::ReadOnly => {
                let reserve = match self {
                    // The peer may be a member, whose hello must not depend on other peers' memory
                    // use.
                    Self::Pending => limits::PENDING_MEMORY_BYTES_RESERVED,
                    _ => 0,
                };
                let most = limits::OTHERS_MEMORY_BYTES / 4;
                Reservation::new(pools.others.clone(), reserve, most)
            }
            Self::Member => Reservation::new(
                pools.members.clone(),
                limits::MEMBER_MEMORY_BYTES_RESERVED,
                limits::MEMBERS_MEMORY_BYTES,
            ),
        })
    }
}

/// The memory of all connections.
struct Pools {
    others: Rc<Pool>,
    members: Rc<Pool>,
}

/// The CPU time of all connections of a class together.
struct Classes {
    pending: RefCell<Account>,
    read_only: RefCell<Account>,
    accepting: RefCell<Account>,
}

impl Classes {
    fn of(&self, class: Class) -> Option<&RefCell<Account>> {
        match class {
            Class::Pending => Some(&self.pending),
            Class::ReadOnly => Some(&self.read_only),
            // Each member has a share of its own.
            Class::Member => None,
        }
    }
}

thread_local! {
    static POOLS: Pools = Pools {
        others: Pool::new(limits::OTHERS_MEMORY_BYTES),
        members: Pool::new(limits::MEMBERS_MEMORY_BYTES),
    };
    static CLASSES: Classes = Classes {
        pending: RefCell::new(Account::new(limits::ALL_PENDING_CPU, Instant::now())),
        read_only: RefCell::new(Account::new(limits::ALL_READ_ONLY_CPU, Instant::now())),
        accepting: RefCell::new(Account::new(ACCEPTING, Instant::now())),
    };
}

/// The rate limit for accepting connections. Each is charged a fixed time instead of its CPU time.
const ACCEPTING: CpuShare = CpuShare {
    per_mille: 1_000,
    burst: limits::ACCEPT_PERIOD.saturating_mul(limits::ACCEPT_BURST),
    pause_max: limits::ACCEPT_PERIOD,
};

/// The pace at which one cluster accepts connections.
pub struct AcceptRate(Account);

impl Default for AcceptRate {
    fn default() -> Self {
        Self(Account::new(ACCEPTING, Instant::now()))
    }
}

impl AcceptRate {
    /// Returns the time to wait before the next `accept`. A cluster without recent connections is
    /// not delayed by those that other clusters have accepted.
    pub fn pause(&self) -> Option<Duration> {
        let now = Instant::now();
        let all = CLASSES.with(|classes| classes.accepting.borrow().pause(now));
        let waits_for_all = !self.0.debt(now).is_zero();
        self.0.pause(now).max(all.filter(|_| waits_for_all))
    }

    /// Records an accepted connection.
    pub fn accepted(&mut self) {
        let now = Instant::now();
        self.0.charge(now, limits::ACCEPT_PERIOD);
        CLASSES.with(|classes| {
            let mut all = classes.accepting.borrow_mut();
            all.charge(now, limits::ACCEPT_PERIOD);
        });
    }
}

/// Measures the CPU time of one connection and computes its pauses.
pub struct Meter {
    class: Cell<Class>,
    own: RefCell<Rc<RefCell<Account>>>,
    turn: Cell<Instant>,
}

impl Meter {
    /// A meter with an account of its own.
    pub fn new(class: Class) -> Self {
        Self {
            class: Cell::new(class),
            own: RefCell::new(class.account()),
            turn: Cell::new(Instant::now()),
        }
    }

    /// Charges `account` from now on. Called once the peer has identified itself.
    pub fn admit(&self, class: Class, account: Rc<RefCell<Account>>) {
        self.class.set(class);
        *self.own.borrow_mut() = account;
    }

    /// Returns the class of the measured connection.
    pub fn class(&self) -> Class {
        self.class.get()
    }

    /// Returns the start of the current poll of the measured future. Callers use it as the current
    /// time, because reading the clock is a system call on an old ARM.
    pub fn turn(&self) -> Instant {
        self.turn.get()
    }

    fn charge(&self, now: Instant, cost: Duration) {
        self.own.borrow().borrow_mut().charge(now, cost);
        CLASSES.with(|classes| {
            if let Some(all) = classes.of(self.class.get()) {
                all.borrow_mut().charge(now, cost);
            }
        });
    }

    /// Returns the time for which the connection must not be read.
    pub fn pause(&self) -> Option<Duration> {
        let own = self.own.borrow();
        let own = own.borrow();
        let class = self.class.get();
        // The usual case.
        if class == Class::Member && own.is_within_burst() {
            return None;
        }
        let now = Instant::now();
        // A pending connection that has used almost no CPU time may belong to a member that is
        // about to identify itself, so it is exempt from the class's shared limit. A read-only
        // client is not.
        let waits_for_all = || class == Class::ReadOnly || own.debt(now) > limits::PENDING_CPU_FREE;
        let all = CLASSES.with(|classes| {
            let all = classes.of(class).filter(|_| waits_for_all());
            all.and_then(|all| all.borrow().pause(now))
        });
        own.pause(now).max(all)
    }

    /// Charges what `future` costs each time that it runs.
    pub async fn measure<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        std::future::poll_fn(|cx| {
            // A small share cannot absorb the CPU time of other tasks; see `SHORT_TURN`.
            if self.class.get() != Class::Member {
                LAST_THREAD_TIME.set(thread_time());
            }
            let began = Instant::now();
            self.turn.set(began);
            let polled = future.as_mut().poll(cx);
            let ended = Instant::now();
            let passed = ended - began;
            let cost = match passed < SHORT_TURN {
                true => passed,
                false => passed.min(thread_time_since_last()),
            };
            self.charge(ended, cost);
            polled
        })
        .await
    }
}

/// A turn that takes no longer is charged by the time that passes, which needs no system call. A
/// longer one may include time in which the process did not run. It is charged at most the CPU time
/// since the last reading. For a member, that is an upper bound which includes other tasks.
const SHORT_TURN: Duration = Duration::from_micros(200);

thread_local! {
    /// The last reading of this thread's CPU time.
    static LAST_THREAD_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Returns the CPU time of this thread since the last call. Unlike elapsed time, it does not grow
/// while other threads run or while the process is stopped.
fn thread_time_since_last() -> Duration {
    let now = thread_time();
    now.saturating_sub(LAST_THREAD_TIME.replace(now))
}

fn thread_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u32::try_from(time.tv_nsec).unwrap_or(0);
    Duration::new(seconds, nanos)
}
