//! Leadership transfer with `TimeoutNow`: automatically from a witness to a data node, and from the
//! current leader to this member. This file decides when and to whom, and `requested_transfer`
//! carries the transfer out.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pysyncobj::address::Address;
use pysyncobj::ids::{LogIndex, Term};
use pysyncobj::message::Message;
use pysyncobj::utility::StatusReply;

use super::partial_partition::are_mutually_connected;
use crate::failover::{Assessment, Scope, Server, WritesReason};
use crate::kv::call_of;
use crate::member::Member;
use crate::member::event::BackgroundTask;
use crate::member::peers::table::TakesLeadership;
use crate::patroni::{Key, ReportedRole, leader_path};
use crate::raft::leader::{Leader, Peer};
use crate::reactor::{self, Instant};
use crate::util::bugs::{Bug, planted};

/// The time for which all members and servers must be healthy before leadership is transferred.
const HEALTHY_TIME: Duration = Duration::from_secs(60);

/// The committed entries that a healthy follower may lack, because they are in flight.
const LAG_ENTRIES_MAX: u64 = 32;

/// The retry interval after a transfer was begun.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);

/// The retry interval after an attempt that found no suitable transfer target.
const RETRY_INTERVAL_NO_TARGET: Duration = Duration::from_secs(60);

/// The maximum clock skew between data nodes that allows a transfer. A PySyncObj leader expires
/// keys by its own wall clock (H19).
const CLOCK_SKEW_MS_MAX: u64 = 5_000;

/// The facts that determine whether a follower can be a transfer target.
#[derive(Debug, Clone)]
pub(super) struct Follower {
    address: Address,
    is_connected: bool,
    /// The follower's match index.
    matched: Option<LogIndex>,
    takes_leadership: TakesLeadership,
}

/// Selects the target of a transfer: the `named` member, or else the
/// data node with the longest log. The target must be connected, and support transfers.
pub(super) fn successor(
    followers: impl IntoIterator<Item = Follower>,
    named: Option<&Address>,
) -> Option<Address> {
    let least = match named {
        Some(_) => TakesLeadership::Witness,
        None => TakesLeadership::Etcd3Node,
    };
    let eligible = followers.into_iter().filter(|follower| {
        named.is_none_or(|named| *named == follower.address)
            && follower.is_connected
            && follower.matched.is_some()
            && follower.takes_leadership >= least
    });
    let successor = eligible.min_by_key(|follower| Reverse(follower.matched));
    successor.map(|follower| follower.address)
}

/// The state of automatic leadership transfer during one term as leader.
#[derive(Debug, Default)]
pub struct LeadershipTransfer {
    /// The time since which all members and servers have been healthy.
    healthy_since: Option<Instant>,
    /// The last time that each member wrote a Patroni leader key, which only the primary's Patroni
    /// does. Unlike `conn_url`, this identifies the primary's member whatever addresses PostgreSQL
    /// uses.
    led_postgres: BTreeMap<Address, Instant>,
    /// The earliest time for the next transfer attempt.
    again: Option<Instant>,
}

impl LeadershipTransfer {
    /// Returns the followers whose rank exceeds our `own`, once all followers have kept up with
    /// `commit` for long enough. Returns none before the retry interval has elapsed.
    fn ready(
        &mut self,
        followers: Vec<Follower>,
        own: TakesLeadership,
        commit: LogIndex,
        now: Instant,
    ) -> Vec<Address> {
        let is_close =
            |matched: LogIndex| matched.get().saturating_add(LAG_ENTRIES_MAX) >= commit.get();
        let keeps_up = |it: &Follower| it.is_connected && it.matched.is_some_and(is_close);
        let since = self.healthy_since.unwrap_or(now);
        self.healthy_since = followers.iter().all(keeps_up).then_some(since);
        let is_due = self
            .healthy_since
            .is_some_and(|since| now >= since + HEALTHY_TIME)
            && self.again.is_none_or(|again| now >= again);
        let ready = followers
            .into_iter()
            .filter(|it| is_due && it.takes_leadership > own);
        ready.map(|it| it.address).collect()
    }

    /// Schedules the next transfer attempt. `was_asked` is `true` if this one began a transfer.
    fn tried(&mut self, was_asked: bool, now: Instant) {
        self.again = Some(
            now + if was_asked {
                RETRY_INTERVAL
            } else {
                RETRY_INTERVAL_NO_TARGET
            },
        );
    }
}

/// Returns `true` if Patroni's keys show no sign of a failover: there is a primary, all servers run
/// and renew their keys, and no switchover is due. A scope without servers cannot fail over.
fn is_healthy(scope: &Scope, wall: SystemTime) -> bool {
    let runs = |server: &Server| server.is_running() && !server.stale;
    let requested = scope.keys.requested.as_ref();
    scope.members.is_empty()
        || scope.primary_member().is_some_and(|it| {
            matches!(
                it.key.role,
                ReportedRole::Primary | ReportedRole::StandbyLeader
            )
        }) && scope.members.iter().all(runs)
            && !requested.is_some_and(|it| it.is_due(wall))
}

/// Returns `true` if the data nodes' clocks are close enough for any of them to expire keys on time
/// as leader. `ahead_ms` contains their offsets from our clock. Only the spread matters, because
/// our clock may be wrong too.
fn clocks_agree(ahead_ms: &[i64]) -> bool {
    let extremes = ahead_ms.iter().min().zip(ahead_ms.iter().max());
    extremes.is_none_or(|(least, most)| most.abs_diff(*least) <= CLOCK_SKEW_MS_MAX)
}

/// Selects the next leader from the caught-up followers in `ready`. According to `statuses`, it
/// must be connected to every other `reachable` member. The most recent PostgreSQL primary is
/// preferred, because losing contact with the Raft leader would demote it.
fn transfer_target(
    ready: Vec<Address>,
    reachable: &[Address],
    statuses: &BTreeMap<Address, StatusReply>,
    was_primary_at: impl Fn(&Address) -> Option<Instant>,
) -> Option<Address> {
    let hear = |one: &Address, other: &Address| {
        let statuses = statuses.get(one).zip(statuses.get(other));
        statuses.is_some_and(|(one, other)| are_mutually_connected(one, other))
    };
    let reaches_all = |transfer_target: &Address| {
        let mut others = reachable.iter().filter(|other| *other != transfer_target);
        others.all(|other| hear(transfer_target, other)) || planted(Bug::HandsOverBlindly)
    };
    let transfer_targets = ready.into_iter().filter(reaches_all);
    transfer_targets.max_by_key(|transfer_target| was_primary_at(transfer_target))
}

/// Returns `true` if a `TimeoutNow` from `node` is valid: `node` is the known leader, and `term` is
/// at least our term, `ours`.
fn may_transfer_leadership(
    node: &Address,
    term: Term,
    leader: Option<&Address>,
    ours: Term,
) -> bool {
    leader == Some(node) && term >= ours
}

/// The suffix of Patroni's leader key.
const LEADER_KEY: &[u8] = Key::Leader.suffix().as_bytes();

impl Member {
    /// Collects the state of all other members, for selecting a transfer target.
    pub(super) fn followers(&self, leader: &Leader) -> Vec<Follower> {
        let others = self.others().into_iter();
        let followers = others.map(|address| Follower {
            is_connected: self.is_connected(&address),
            matched: leader.matched(&Peer::Member(address.clone())),
            takes_leadership: self.peers.takes_leadership(&address),
            address,
        });
        followers.collect()
    }

    /// Returns `true` if we are the leader, and `follower` is connected and has our last entry.
    pub(super) fn has_whole_log(&self, follower: &Address) -> bool {
        let peer = Peer::Member(follower.clone());
        let leadership = self.leadership.as_ref();
        let matched = leadership.and_then(|it| it.leader.matched(&peer));
        self.is_connected(follower) && matched == Some(self.last_entry().index)
    }

    pub(super) fn send_timeout_now(&self, target: &Address) {
        if let Some((term, connection)) = self.leading_term().zip(self.connection(target)) {
            connection.send(&Message::TimeoutNow { term });
        }
    }

    /// Records `member` as the PostgreSQL primary's node if `command` targets a Patroni leader key.
    pub(in crate::member) fn note_primary(&mut self, member: &Address, command: &[u8]) {
        // A substring search avoids decoding the many commands that target other keys.
        let may_be = command.windows(LEADER_KEY.len()).any(|it| it == LEADER_KEY);
        let call = may_be.then(|| call_of(command)?.ok()).flatten();
        let is_about = call.is_some_and(|call| {
            call.args
                .first()
                .and_then(|key| leader_path(key.as_str()?))
                .is_some()
        });
        if let Some(leadership) = self.leadership.as_mut().filter(|_| is_about) {
            leadership
                .leadership_transfer
                .led_postgres
                .insert(member.clone(), self.now);
        }
    }

    fn own_rank(&self) -> TakesLeadership {
        match self.config.etcd3 {
            Some(_) => TakesLeadership::Etcd3Node,
            None => TakesLeadership::Witness,
        }
    }

    /// Returns `true` if we lead only until the cluster has been healthy for long enough. That
    /// includes the links between our peers, which only their `status` replies show.
    pub(crate) fn awaits_leadership_transfer(&self) -> bool {
        let outranks_us = |peer: &Address| self.peers.takes_leadership(peer) > self.own_rank();
        self.leads() && self.others().iter().any(outranks_us)
    }

    /// Starts a leadership transfer if a data node is ready for it. A witness leads only while no
    /// data node can do so equally well.
    pub(in crate::member) fn consider_leadership_transfer(&mut self) {
        let (now, commit) = (self.now, self.commit());
        let takeover = self.last_takeover.as_ref();
        if takeover.is_some_and(|it| it.suspends_transfer(now))
            || planted(Bug::WitnessKeepsLeadership)
        {
            return;
        }
        let own = self.own_rank();
        let followers = self
            .leadership
            .as_ref()
            .map(|it| self.followers(&it.leader));
        let Some((leadership, followers)) = self.leadership.as_mut().zip(followers) else {
            return;
        };
        let ready = leadership
            .leadership_transfer
            .ready(followers, own, commit, now);
        // Do not transfer while our disk lags: if the data nodes turn out to be partitioned, we
        // could not regain leadership until it has caught up.
        if ready.is_empty() || self.local.borrow().waits_for_slow_disk() {
            return;
        }
        leadership.leadership_transfer.tried(false, now);
        if clocks_agree(&self.clocks_ahead_ms()) {
            self.start(BackgroundTask::LeadershipTransfer(ready));
        } else {
            self.log_postponed_transfer(
                "it remains the Raft leader while the clocks of the servers differ",
            );
        }
    }

    /// Restarts the wait for a transfer if a server or a link has a fault. An election would
    /// delay the failover that may follow.
    pub(in crate::member) fn postpone_transfer_if_unhealthy(&mut self, cluster: &Assessment) {
        let Some(leadership) = &mut self.leadership else {
            return;
        };
        let wall = reactor::wall_clock();
        let (raft, writes) = (&cluster.raft, &cluster.writes);
        if writes.level.is_some() && writes.reason != WritesReason::ReadOnly
            || !raft.cut_lines.is_empty()
            || !cluster
                .postgresql
                .iter()
                .all(|it| is_healthy(&it.scope, wall))
        {
            leadership.leadership_transfer.healthy_since = None;
        }
    }

    /// Transfers leadership to a caught-up follower in `ready` that, according to `statuses`, is
    /// connected to every other `reachable` member.
    pub(crate) fn transfer_leadership_among(
        &mut self,
        ready: Vec<Address>,
        reachable: &[Address],
        statuses: &BTreeMap<Address, StatusReply>,
    ) {
        let was_primary_at = |member: &Address| {
            self.leadership
                .as_ref()?
                .leadership_transfer
                .led_postgres
                .get(member)
                .copied()
        };
        let Some(transfer_target) = transfer_target(ready, reachable, statuses, was_primary_at)
        else {
            return self.log_postponed_transfer(
                "it remains the Raft leader while no server reaches all other members",
            );
        };
        // The last assessment can be ten seconds old.
        let wall = reactor::wall_clock();
        let votes = |member: &Address| statuses.get(member).is_some_and(|it| it.has_vote);
        if !(self.others().iter().all(votes)
            && self
                .postgresql(&[], Duration::ZERO)
                .iter()
                .all(|it| is_healthy(it, wall)))
        {
            return self.log_postponed_transfer(
                "it remains the Raft leader until all servers are healthy",
            );
        }
        if self.begin_transfer(Some(&transfer_target)).is_some()
            && let Some(leadership) = &mut self.leadership
        {
            leadership.leadership_transfer.tried(true, self.now);
        }
    }

    /// Returns the offset of each PostgreSQL server's clock from ours, where its member key reveals
    /// it.
    fn clocks_ahead_ms(&self) -> Vec<i64> {
        let wall = reactor::wall_clock().duration_since(UNIX_EPOCH);
        let local = self.local.borrow();
        let keys = local.store.lifetimes(self.now, wall.unwrap_or_default());
        let of_servers = keys.filter(|it| it.key.as_str().and_then(Key::member).is_some());
        of_servers.filter_map(|it| it.clock_ahead_ms).collect()
    }

    fn log_postponed_transfer(&self, why: &'static str) {
        if let Some(times) = self.throttles.count_of_member(why) {
            log::info!("{}: this witness leads on: {why}{times}", self.name);
        }
    }

    /// Handles `TimeoutNow`: if the current leader sent it, we campaign immediately.
    pub(in crate::member) fn on_timeout_now(&mut self, peer: &Address, term: Term) {
        if !may_transfer_leadership(peer, term, self.known_leader().as_ref(), self.saved_term()) {
            return;
        }
        if let Some(times) = self.throttles.count_of_member("transfer") {
            let name = &self.name;
            log::info!("{name}: {peer} is transferring Raft leadership to this witness{times}");
        }
        self.announce_takeover(term);
        self.timer.take_over(self.now);
        self.notify();
    }
}

#[cfg(test)]
mod tests;
