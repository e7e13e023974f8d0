//! Decides whether a Patroni member may create a free leader key: S27 (no return of an old
//! primary). Pure.
//!
//! Patroni makes that decision from its cached copy of the store, which can predate a whole
//! failover. etcd checks only that the key is absent, so an old primary can take the key after its
//! successor has acknowledged commits and stopped. Three rules refuse that:
//!
//! * An *update* of the key recreates it only for its last holder.
//! * In synchronous mode, only a member that the `sync` key names may create it, unless an operator
//!   has chosen another.
//! * In a pause, Patroni lets any running primary take the key. The second rule is then replaced: a
//!   primary may not create the key if another server has led a later timeline.
//!
//! After `pg-witness recover`, only the primary that the operator has confirmed may create it: S28
//! (forced recovery).
//!
//! The rules must never refuse what Patroni decides from current data on an operator's behalf.

use std::fmt;

use crate::kv::{Record, Store};
use crate::patroni::recovery::confirmed_primary;
use crate::patroni::timelines::{LatestTimeline, last_timeline};
use crate::patroni::{
    Key, MemberKey, Name, ReportedRole, Requested, Sync, is_bound_by_sync, is_paused,
};
use crate::raft::holders::LastHolder;
use crate::util::bugs::{Bug, planted};
use crate::util::text;

pub mod held_key;
pub mod replaced_group;

/// The keys that only a leader writes.
const WRITTEN_BY_LEADER: [Key<'_>; 4] = [Key::Status, Key::LeaderOptime, Key::Sync, Key::History];

/// The request with which Patroni creates the leader key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Claim {
    /// A transaction on condition that the key is absent: the member has won the leader race.
    Acquisition,
    /// The second branch of a nested transaction: the member believes that it holds the key.
    Update,
    /// A put without a condition: the end of a bootstrap, or an update by Patroni 3.0.2.
    Unconditional,
}

/// The decision about a claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ruling {
    /// The key may be created.
    Allow,
    /// The key must not be created.
    Refuse(Refusal),
    /// The last holder is unknown. Patroni must read the store again and enter the leader race.
    Undecidable,
}

/// The reason why a member may not create the leader key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// This other member has held the key since.
    Succeeded(String),
    /// The `sync` key names this other member as the leader, and omits the claimant.
    NotSynchronous(String),
    /// Another member has led this timeline, which the claimant has not reported.
    TimelineBehind(u64),
    /// The operator has confirmed this other member as the primary of a recovered group.
    NotConfirmed(String),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, why) = match self {
            Self::TimelineBehind(latest) => {
                return write!(
                    f,
                    "that member has not reported the latest timeline, {latest}"
                );
            }
            Self::Succeeded(name) => (name, "has been the primary more recently"),
            Self::NotConfirmed(name) => (name, "was named as the primary in pg-witness recover"),
            Self::NotSynchronous(name) => (
                name,
                "was the primary while that member was not a synchronous standby",
            ),
        };
        write!(f, "{} {why}", text::escaped(name))
    }
}

/// The keys of the PostgreSQL cluster whose leader key is claimed.
pub struct ClusterKeys<'a> {
    store: &'a Store,
    /// The common prefix of the keys.
    path: &'a str,
    /// The name of the claimant.
    name: &'a str,
}

impl<'a> ClusterKeys<'a> {
    /// Returns the keys beside the `leader_key` that the server `name` claims.
    pub fn new(store: &'a Store, leader_key: &'a str, name: &'a str) -> Self {
        Self {
            store,
            path: leader_key
                .strip_suffix(Key::Leader.suffix())
                .unwrap_or_default(),
            name,
        }
    }

    /// Returns the full name of one of the keys.
    pub fn full_name(&self, key: Key<'_>) -> String {
        key.at(self.path)
    }

    /// Decides a claim, whether or not the leader key exists in this state of the store.
    pub fn decide(&self, claim: Claim, holder: LastHolder<'_>) -> Ruling {
        if planted(Bug::OldPrimaryRetakesKey) {
            return Ruling::Allow;
        }
        match confirmed_primary(self.value(Key::Failover)) {
            Some(name) if name == self.name => return Ruling::Allow,
            Some(name) => return Ruling::Refuse(Refusal::NotConfirmed(name)),
            None => {}
        }
        let is_new = self.is_new(holder);
        let is_update = claim == Claim::Update || (claim == Claim::Unconditional && !is_new);
        if let LastHolder::Member { name, .. } = holder
            && is_update
            && name != self.name
        {
            Ruling::Refuse(Refusal::Succeeded(name.into()))
        } else if is_new {
            Ruling::Allow
        } else if let Some(leader) = self.leader_that_excludes_claimant() {
            Ruling::Refuse(Refusal::NotSynchronous(leader))
        } else if let Some(latest) = self.timeline_that_excludes_claimant() {
            Ruling::Refuse(Refusal::TimelineBehind(latest))
        } else if is_update && holder == LastHolder::Unknown {
            Ruling::Undecidable
        } else {
            Ruling::Allow
        }
    }

    /// Returns `true` if the cluster has had no leader since it was initialized. After a restore or
    /// a major upgrade, the keys of the previous cluster may remain.
    fn is_new(&self, holder: LastHolder<'_>) -> bool {
        let led = WRITTEN_BY_LEADER
            .iter()
            .filter_map(|key| self.written(*key));
        let held = match holder {
            LastHolder::Member { written, .. } => Some(written),
            LastHolder::Nobody | LastHolder::Unknown => None,
        };
        match self.written(Key::Initialize) {
            Some(initialized) => led.chain(held).all(|written| written < initialized),
            None => led.count() == 0,
        }
    }

    /// Returns the leader in the `sync` key if that leader may have commits that the claimant lacks,
    /// and no operator has accepted their loss.
    fn leader_that_excludes_claimant(&self) -> Option<String> {
        let Sync {
            leader, standbys, ..
        } = Sync::parse(self.value(Key::Sync))?;
        let is_named = self.is_claimant(&leader) || standbys.iter().any(|it| self.is_claimant(it));
        let member = MemberKey::parse(self.value(Key::Member(self.name)));
        let may_lead = is_named
            || !is_bound_by_sync(self.value(Key::Config), &member)
            || self.is_candidate()
            || self.has_current_reason(&member);
        (!may_lead).then(|| leader.raw().into())
    }

    /// Returns the latest timeline if the cluster is paused and the claimant may be the primary of an
    /// earlier one. Outside a pause, Patroni compares the timelines itself.
    fn timeline_that_excludes_claimant(&self) -> Option<u64> {
        // `pg_upgrade` restarts at timeline 1, and Patroni then requires a reset of `initialize`.
        let is_same_database = self.written(Key::Initialize)? < self.written(Key::History)?;
        let member = MemberKey::parse(self.value(Key::Member(self.name)));
        let timeline = match (member.role(), member.timeline()) {
            // In a pause, only an operator promotes a running standby.
            (ReportedRole::Replica | ReportedRole::StandbyLeader, Some(_)) => return None,
            // After `pg_ctl start`, Patroni claims the key before it reports a timeline. A refusal
            // demotes nothing in a pause, and the claim is repeated in the next cycle.
            (_, timeline) => timeline.unwrap_or(1),
        };
        let latest = LatestTimeline::parse(self.value(Key::History));
        let is_excluded = is_same_database
            && is_paused(self.value(Key::Config))
            && latest.supersedes(self.name, timeline)
            && !self.is_candidate();
        is_excluded.then_some(latest.id)
    }

    fn is_claimant(&self, name: &Name) -> bool {
        name.raw().to_lowercase() == self.name.to_lowercase()
    }

    /// Returns `true` if an operator has requested a failover to the claimant. A schedule accepts no loss,
    /// and can remain in the key for days.
    fn is_candidate(&self) -> bool {
        let request = Requested::parse(self.value(Key::Failover));
        let candidate = request.and_then(|it| it.to.filter(|_| it.scheduled_at.is_none()));
        candidate.is_some_and(|it| self.is_claimant(&it))
    }

    /// Returns `true` if the claimant has reported since `sync` last changed, and is not an old
    /// primary. Patroni has then applied its own rules to the current `sync`: the member has won a
    /// vote in quorum mode, or an operator has promoted it with `pg_ctl`.
    fn has_current_reason(&self, member: &MemberKey<'_>) -> bool {
        let timeline = last_timeline(self.value(Key::History));
        let is_old_primary =
            member.role() == ReportedRole::Primary && member.timeline() <= Some(timeline);
        self.written(Key::Member(self.name)) > self.written(Key::Sync) && !is_old_primary
    }

    fn stored(&self, key: Key<'_>) -> Option<Record<'a>> {
        self.store.record(&key.at(self.path))
    }

    /// Returns the value of a key, which is empty if the key does not exist.
    fn value(&self, key: Key<'_>) -> &'a str {
        self.stored(key).and_then(Record::value).unwrap_or_default()
    }

    /// Returns the log index of the key's last write by a client. A lease renewal is none.
    fn written(&self, key: Key<'_>) -> Option<i64> {
        self.stored(key)?.written()
    }
}

#[cfg(test)]
mod tests;
