//! Compares our Raft group with those of the peers that have another generation, and ends split
//! brain between them: S28 (forced recovery). `rivalry` has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::utility::{ExtendedStatus, PG_WITNESS};

use super::generation::EVIDENCE_TIME;
use super::rivalry::{Group, GroupPrimaries, RunningPrimary};
use crate::failover::{Reason, RivalGroup};
use crate::kv::Store;
use crate::member::Member;
use crate::patroni::recovery::confirmed_primary;
use crate::patroni::servers::expected_commit_interval;
use crate::patroni::{Key, MemberKey, Name, Sync};
use crate::raft::generation::Generation;
use crate::reactor::Instant;
use crate::util::format::shown;

/// By how much the renewal of a leader key may exceed two of Patroni's loops, for its holder to be
/// reported as a running primary.
const RENEWAL_DELAY_MAX: Duration = Duration::from_secs(3);

/// The groups of the peers whose generation is not ours.
#[derive(Debug, Default)]
pub struct OtherGroups {
    /// The last report of each such member or partner.
    reports: BTreeMap<Address, (Group, Instant)>,
    /// The key prefixes of the PostgreSQL clusters whose Patroni must give up its primary. They are
    /// not persisted: after a restart, a replaced member serves no client until it has the evidence again.
    fenced: BTreeSet<String>,
}

/// Returns `true` if `primary` is the holder of the leader key in `store`, or else the leader in `sync`.
fn is_last_primary(store: &Store, RunningPrimary { path, name }: &RunningPrimary) -> bool {
    let in_sync = || {
        let sync = store.value(&Key::Sync.at(path)).and_then(Sync::parse);
        sync.is_some_and(|it| it.leader.raw() == name)
    };
    store
        .value(&Key::Leader.at(path))
        .map_or_else(in_sync, |holder| holder == name)
}

impl Member {
    fn other_groups(&self) -> impl Iterator<Item = (&Address, &Group)> {
        let reports = self.other_groups.reports.iter();
        let recent = reports.filter(|(_, (_, at))| self.since(*at) < EVIDENCE_TIME);
        recent.map(|(peer, (group, _))| (peer, group))
    }

    /// Returns our group. A primary counts as running until its renewal is later than `delay_max`.
    fn own_group(&self, delay_max: Duration) -> Group {
        let local = self.local.borrow();
        let store = &local.store;
        let within = expected_commit_interval(store.values()) * 2 + delay_max;
        let renewing = self.servers.primaries.renewing(within, self.now);
        let running = renewing.filter(|(path, name)| {
            let key = store
                .value(&Key::Member(name).at(path))
                .map(MemberKey::parse);
            key.is_some_and(|it| it.is_running() && it.role().is_promoted())
        });
        let running = running.map(|(path, name)| RunningPrimary {
            path: path.into(),
            name: name.into(),
        });
        let is_awaited = store.values().any(|(key, request)| {
            matches!(Key::parse(key), Some((_, Key::Failover)))
                && confirmed_primary(request).is_some()
        });
        Group {
            generation: self.generation().unwrap_or_default(),
            members: local.log.members().len(),
            primaries: GroupPrimaries {
                is_awaited,
                running: running.filter(|_| !self.is_replaced()).collect(),
            },
        }
    }

    /// Returns the primaries for our `status`, if another group may exist.
    pub(in crate::member) fn primaries_report(&self) -> Option<String> {
        let is_wanted = self.is_of_recovered_group() || self.other_groups().next().is_some();
        is_wanted.then(|| self.own_group(RENEWAL_DELAY_MAX).primaries.encode())?
    }

    /// Handles the `status` of a peer, which may belong to another group.
    pub(crate) fn compare_groups(&mut self, peer: &Address, status: &ExtendedStatus) {
        let reply = &status.reply;
        let is_partner = self.is_member(peer) || self.config.partner_addrs.contains(peer);
        let theirs = Generation::reported_in(reply).filter(|theirs| {
            is_partner
                && reply.version.starts_with(PG_WITNESS)
                && self.generation().is_some_and(|ours| ours != *theirs)
        });
        let (now, reports) = (self.now, &mut self.other_groups.reports);
        reports.retain(|it, (_, at)| it != peer && now < *at + EVIDENCE_TIME);
        let Some(generation) = theirs else { return };
        let primaries = status.primaries.as_deref().and_then(GroupPrimaries::decode);
        let theirs = Group {
            generation,
            members: reply.partners.len().saturating_add(1),
            primaries: primaries.unwrap_or_default(),
        };
        let mut contested = theirs.primaries.running.clone();
        contested.retain(|it| !is_last_primary(&self.local.borrow().store, it));
        let ours = self.own_group(EVIDENCE_TIME);
        if ours.is_ended_by(&theirs, !contested.is_empty(), self.leaderless_for()) {
            self.on_replaced(peer, reply);
            self.fence(contested);
        }
        let reports = &mut self.other_groups.reports;
        reports.insert(peer.clone(), (theirs, now));
    }

    /// Makes the `etcd3` API deny the leader key to the clusters that have these primaries elsewhere.
    fn fence(&mut self, primaries: Vec<RunningPrimary>) {
        for RunningPrimary { path, name } in primaries {
            let is_wanted = self.is_replaced() && self.config.etcd3.is_some();
            if is_wanted && self.other_groups.fenced.insert(path) {
                log::error!(
                    "{}: the new Raft group has another primary, so Patroni on this host gets no leader key and no leader to follow until a reset; the new primary is {}",
                    self.name,
                    shown(&name)
                );
            }
        }
    }

    /// Returns the key prefixes of the clusters whose Patroni must give up its primary.
    pub(in crate::member) fn fenced_clusters(&self) -> Option<&BTreeSet<String>> {
        Some(&self.other_groups.fenced).filter(|it| !it.is_empty() && self.is_replaced())
    }

    /// Returns `true` if this member should be reset, and join the group of `peer`.
    pub(in crate::member) fn yields_to(&self, peer: &Address) -> bool {
        let Some((_, theirs)) = self.other_groups().find(|(it, _)| *it == peer) else {
            return false;
        };
        // Soon after a start, we may not have seen our primary yet.
        let is_informed = self.is_replaced() || self.since(self.started) >= EVIDENCE_TIME;
        is_informed && theirs.prevails_over(&self.own_group(EVIDENCE_TIME))
    }

    /// Returns the other group that matters most for the status.
    pub(in crate::member) fn rival_group(&self) -> Option<RivalGroup> {
        let rank = |(peer, group): &(&Address, &Group)| (group.serves(), self.yields_to(peer));
        let (peer, group) = self.other_groups().max_by_key(rank)?;
        let primaries = group.primaries.running.iter();
        let primaries = primaries.map(|it| (Name::from(&*it.path), Name::from(&*it.name)));
        let yields = self.is_replaced() || self.yields_to(peer);
        let member = self.named(peer.as_str());
        Some(RivalGroup {
            primaries: primaries.collect(),
            remedy: if yields {
                self.with_remedy_context(None, |context| Reason::Replaced.remedy(context))
            } else {
                format!(
                    "Follow the status on {member}; see pg-witness help when-an-old-member-returns"
                )
                .into()
            },
            member,
            yields,
        })
    }
}
