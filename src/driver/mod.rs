//! Performs the I/O for one cluster's [`Member`].
//!
//! The driver owns the sockets, the disk, the timers and the engine (openraft). It feeds events to
//! the member and executes the resulting effects, all on one thread. It must never keep the member
//! borrowed across an await.
//!
//! In reading order:
//!
//! * `run`, `error`: startup, long-lived tasks, shutdown, and startup errors.
//! * `effects`: executes the member's effects.
//! * `engine`: starts, stops and monitors openraft.
//! * `rebuild`: restarts openraft from disk (S14, engine rebuild).
//! * `initial_state`: initializes an empty log.
//! * [`liveness`]: detects a hung engine.
//! * `sockets`, `accept`, `dial`: incoming and outgoing connections.
//! * `utility`: serves administrative requests.
//! * `timers`, `elections`: replication, housekeeping and election timers.
//! * `peer_status`: requests `status` from peers.
//! * `joining`, `auto_vote`: join and leave the Raft group.
//! * `self_addr`: checks that the configured address belongs to this witness.
//! * `probing`, `history`: PostgreSQL probes and the failover history.
//! * `seal`: the file with the state of the seal.
//! * `port_tests`: tests a port on another member's behalf.
//! * `handle`, `client`, `update_lock`: interfaces for status, the etcd API and updates.
//! * [`offline`], [`recover`], `repair_requests`: `adopt`, `reset` and `recover`, by command or by
//!   configuration.

mod accept;
mod auto_vote;
pub(crate) mod client;
mod dial;
mod effects;
mod elections;
mod engine;
pub(crate) mod error;
mod handle;
mod history;
mod initial_state;
mod joining;
mod keys;
pub mod liveness;
pub mod offline;
mod peer_status;
mod port_tests;
mod probing;
mod rebuild;
pub mod recover;
pub(crate) mod repair_requests;
mod replacement;
mod run;
pub(crate) mod seal;
mod self_addr;
mod sockets;
mod timers;
mod update_lock;
mod uploads;
mod utility;

use std::cell::RefCell;
use std::rc::{Rc, Weak};

use event_listener::Event;
use pysyncobj::address::Address;
use smol::lock::Semaphore;

pub use self::keys::{derive_keys, derive_keys_first};
use self::liveness::ClusterProgress;
pub use self::self_addr::state_claim;
use self::sockets::Sockets;
use crate::config::ClusterConfig;
use crate::disk::Worker;
use crate::member::Member;
use crate::member::event::MemberEvent;
use crate::member::state::Wakers;
use crate::probe::Prober;
use crate::raft::engine::Engine;
use crate::raft::local_state::Shared;
use crate::reactor::Instant;
use crate::util::logging::throttle::LogThrottles;

/// A running member of one cluster.
pub struct Driver {
    /// The cluster's name, used in log messages.
    pub name: Rc<str>,
    me: Address,
    config: Rc<ClusterConfig>,
    /// Reference to this driver, for the tasks that it spawns.
    this: Weak<Self>,
    /// The member's state machine. Each borrow lasts for one call, which neither awaits nor
    /// re-enters the driver.
    member: RefCell<Member>,
    wakers: Rc<Wakers>,
    local: Shared,
    worker: Worker,
    /// The running engine, or `None` during startup and rebuilds.
    engine: RefCell<Option<Rc<Engine>>>,
    /// Notified each time a new engine has started.
    engine_started: Event,
    sockets: RefCell<Sockets>,
    /// Limits concurrent `status` requests to unknown nodes. A hello message can name any address,
    /// and we dial that address to verify it (S16, connection budgets).
    pending_member_queries: Semaphore,
    /// The prober of this cluster's servers, once probing has started.
    prober: RefCell<Option<Prober>>,
    /// Held while we probe a host on a peer's behalf (a `reach` or `knock` request), so that only two
    /// such probes run at a time. The test of a standby must not delay that of the primary.
    reach_test: Semaphore,
    /// Rate limits for log messages that remote hosts can trigger (S16).
    throttles: LogThrottles,
    cluster_progress: Rc<ClusterProgress>,
}

impl Driver {
    /// Passes `event` to the member and executes the resulting effects.
    pub(super) fn step(&self, event: MemberEvent<'_>) {
        let effects = self.member.borrow_mut().step(Instant::now(), event);
        self.carry_out(effects);
    }

    /// Runs a mutating call on the member at the current time, executes the resulting effects, and
    /// returns the call's result.
    pub(super) fn tell<T>(&self, what: impl FnOnce(&mut Member) -> T) -> T {
        let mut member = self.member.borrow_mut();
        let told = what(member.at(Instant::now()));
        let effects = member.take_effects();
        drop(member);
        self.carry_out(effects);
        told
    }

    /// Runs a read-only query on the member at the current time.
    pub(crate) fn ask<T>(&self, what: impl FnOnce(&Member) -> T) -> T {
        what(self.member.borrow_mut().at(Instant::now()))
    }

    /// Waits until `holds` returns `true`, re-evaluating it after each state change.
    pub(super) async fn until(&self, holds: impl Fn(&Member) -> bool) {
        while !self.ask(&holds) {
            self.wakers.changed.listen().await;
        }
    }

    pub(super) fn engine(&self) -> Option<Rc<Engine>> {
        self.engine.borrow().clone()
    }
}
