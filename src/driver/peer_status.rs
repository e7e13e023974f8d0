//! Tasks that request `status` from one or more peers and pass the replies to `Member`.

use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::Term;
use pysyncobj::utility::{ExtendedStatus, StatusReply};

use super::Driver;
use crate::member::Member;
use crate::member::election::partial_partition;
use crate::member::election::reservation_release::{PROOF_TIME, can_commit_without};
use crate::member::eligibility::duplicate_address;
use crate::member::membership::joining::has_committed;
use crate::reactor::{self, Instant, Timer, within};
use crate::transport::utility_client::{NoReply, ask_extended_status, ask_log_end, ask_status};
use crate::util::limits;

/// Interval between rounds of `status` requests while another host may be using our address.
pub(super) const DUPLICATE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Interval between polls of the leader's commit index.
const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Driver {
    /// Requests a peer's `status`, and records which node replied and the round-trip time.
    pub(super) async fn ask_peer(
        &self,
        peer: &Address,
        limit: Duration,
    ) -> Result<StatusReply, NoReply> {
        let (keys, asked) = (self.ask(Member::keys), Instant::now());
        let reply = ask_extended_status(peer, &keys, limit).await;
        self.record_reply(peer, asked, reply)
    }

    fn record_reply(
        &self,
        peer: &Address,
        asked: Instant,
        reply: Result<ExtendedStatus, NoReply>,
    ) -> Result<StatusReply, NoReply> {
        let reply = reply.map(|status| {
            self.tell(|it| it.note_peer_certificates(peer, status.certificates.as_deref()));
            self.tell(|it| it.compare_groups(peer, &status));
            self.tell(|it| it.note_least_delivery(peer, &status));
            self.tell(|it| it.note_latencies(peer, asked, status.latencies));
            self.tell(|it| it.note_password_report(peer, status.password));
            status.reply
        });
        self.tell(|it| it.record_request_result(peer, asked, reply.as_ref().err()));
        reply
    }

    /// Requests `status` from all `members` concurrently. Returns the replies received so far as
    /// soon as `is_enough` returns `true`, or once every request has completed or timed out.
    pub(super) async fn ask_until(
        &self,
        members: Vec<Address>,
        is_enough: &mut dyn FnMut(&Address, &StatusReply) -> bool,
    ) -> BTreeMap<Address, StatusReply> {
        let (answers, said) = smol::channel::unbounded();
        for peer in members {
            let (answers, keys) = (answers.clone(), self.ask(Member::keys));
            let limit = self.ask(|it| it.reply_time_limit(&peer, limits::PRE_VOTE_TIME_MAX));
            reactor::spawn(async move {
                if let Ok(status) = ask_status(&peer, &keys, limit).await {
                    let _ = answers.send((peer, status)).await;
                }
            })
            .detach();
        }
        drop(answers);
        let mut told = BTreeMap::new();
        while let Ok((peer, status)) = said.recv().await {
            if self.ask(|it| it.is_of_other_generation(&peer)) {
                continue;
            }
            let ends = is_enough(&peer, &status);
            told.insert(peer, status);
            if ends {
                break;
            }
        }
        told
    }

    pub(super) async fn verify(self: Rc<Self>, peer: Address) {
        let asked = Instant::now();
        let reply = self.ask_peer(&peer, limits::STATUS_TIME_MAX).await;
        self.tell(|it| it.on_verified(&peer, asked, reply.as_ref()));
    }

    /// Refreshes a peer's cached `status`. A late reply is not cached: it only shows that the peer is slow.
    pub(super) async fn refresh(self: Rc<Self>, peer: Address) {
        let was_linked = self.ask(|it| it.is_connected(&peer));
        let limit = self.ask(|it| it.refresh_time_limit(&peer));
        let (keys, asked) = (self.ask(Member::keys), Instant::now());
        let mut request = pin!(ask_extended_status(
            &peer,
            &keys,
            limits::LATE_STATUS_TIME_MAX
        ));
        let reply = within(limit, &mut request).await;
        let is_pending = reply.is_none();
        let status = self
            .record_reply(&peer, asked, reply.unwrap_or(Err(NoReply::Late)))
            .ok();
        self.tell(|it| it.on_refreshed(&peer, was_linked, status.as_ref()));
        if is_pending {
            // A lookup at a silent name server fails only after the refresh has ended.
            let reply = request.await;
            self.tell(|it| it.note_lookup(&peer, reply.as_ref().err()));
            if was_linked {
                let reported = reply.ok().map(|it| it.latencies);
                self.tell(|it| it.note_late_result(&peer, asked, reported));
            }
        }
    }

    /// Checks whether a peer belongs to another group. The reply affects nothing else.
    pub(super) async fn compare_groups(self: Rc<Self>, peer: Address) {
        let keys = self.ask(Member::keys);
        if let Ok(status) = ask_extended_status(&peer, &keys, limits::STATUS_TIME_MAX).await {
            self.tell(|it| it.compare_groups(&peer, &status));
            self.tell(|it| it.rejects_status(&peer, &status.reply));
        }
    }

    /// Refreshes the cached `status` of connected peers where it is outdated. Waits until the
    /// requests complete or time out, including those that another caller started.
    ///
    /// `clusters` is the number of clusters that are refreshed together. Above
    /// [`limits::REFRESHED_CLUSTERS_MAX`], only peers that were unresponsive or had no vote are
    /// queried.
    pub async fn refresh_peers(&self, clusters: usize) {
        self.await_refresh(clusters <= limits::REFRESHED_CLUSTERS_MAX)
            .await;
    }

    /// Calls [`Self::refresh_peers`] for several clusters at a time, so that the timeouts of their
    /// unreachable peers do not add up.
    pub async fn refresh_clusters(members: &[Rc<Self>]) {
        let clusters = members.len();
        let refresh =
            |it: Rc<Self>| reactor::spawn(async move { it.refresh_peers(clusters).await });
        for batch in members.chunks(limits::REFRESHED_CLUSTERS_MAX) {
            for task in Vec::from_iter(batch.iter().cloned().map(refresh)) {
                task.await;
            }
        }
    }

    pub(super) async fn await_refresh(&self, asks_all: bool) {
        for peer in self.tell(|it| it.begin_refresh(asks_all)) {
            while self.ask(|it| it.is_refreshing(&peer)) {
                self.wakers.refreshed.listen().await;
            }
        }
    }

    /// Requests an unknown node's `status` to learn its member list. Returns `true` if we now treat
    /// the node as a member whose `add` entry has not reached our log yet.
    pub(super) async fn consider_pending_member(&self, node: &Address) -> bool {
        let may = self.ask(Member::may_accept_pending_member);
        let Some(_question) = self.pending_member_queries.try_acquire().filter(|_| may) else {
            return false;
        };
        let status = ask_status(node, &self.ask(Member::keys), limits::STATUS_TIME_MAX).await;
        status.is_ok_and(|status| self.tell(|it| it.evaluate_pending_member(node, &status)))
    }

    /// Requests the `status` of a rejected caller if our group was recovered, to report an old
    /// member that the configuration no longer names (S28, forced recovery).
    pub(super) fn check_generation(&self, caller: Address) {
        let is_wanted = caller != self.me && self.ask(Member::is_of_recovered_group);
        let Some(this) = self.this.upgrade().filter(|_| is_wanted) else {
            return;
        };
        reactor::spawn(async move {
            let Some(_query) = this.pending_member_queries.try_acquire() else {
                return;
            };
            let keys = this.ask(Member::keys);
            if let Ok(status) = ask_status(&caller, &keys, limits::STATUS_TIME_MAX).await {
                this.tell(|it| it.rejects_status(&caller, &status));
            }
        })
        .detach();
    }

    /// Checks whether `candidate` is partitioned from our leader (S22, partial partitions). Both
    /// are queried twice, and the two rounds must agree.
    pub(super) async fn check_partition(self: Rc<Self>, candidate: Address) {
        let first = self.partitioned_leader(&candidate).await;
        let lasts = first.is_some() && self.partitioned_leader(&candidate).await == first;
        let unheard = first.filter(|_| lasts).map(|(leader, _)| leader);
        self.tell(|it| it.on_partition_checked(candidate, unheard));
    }

    /// Waits briefly, then requests `status` from `candidate` and our leader. Returns the leader
    /// and its term if the candidate has no leader and we reach every member that the leader
    /// reaches.
    async fn partitioned_leader(&self, candidate: &Address) -> Option<(Address, Term)> {
        Timer::after(partial_partition::PARTITION_CHECK_DELAY).await;
        let leader = self.ask(|it| it.leader_other_than(candidate))?;
        let told = self
            .ask_until(vec![candidate.clone(), leader.clone()], &mut |_, _| false)
            .await;
        let term = self.ask(|it| it.partitioned_leader_term(candidate, &leader, &told))?;
        Some((leader, term))
    }

    /// Asks the peers which members they reach, so that leadership can be transferred to one of the
    /// candidates in `ready` that reaches all others.
    pub(super) async fn transfer_leadership(self: Rc<Self>, ready: Vec<Address>) {
        let heard = self.ask(Member::connected_members);
        let told = self.ask_until(heard.clone(), &mut |_, _| false).await;
        self.tell(|it| it.transfer_leadership_among(ready, &heard, &told));
    }

    /// Asks the peers whether another host is connected to them under our Raft address. Stops at
    /// the first reply that confirms it or rules it out.
    pub(super) async fn search_duplicate(&self) {
        let mut is_enough = |_: &_, status: &_| duplicate_address::is_conclusive(status, &self.me);
        let told = self
            .ask_until(self.ask(Member::others), &mut is_enough)
            .await;
        self.tell(|it| it.on_duplicate_search(told));
    }

    pub(super) async fn watch_duplicate(self: Rc<Self>) {
        while self.tell(Member::keeps_watching_duplicate) {
            Timer::after(DUPLICATE_CHECK_INTERVAL).await;
            self.search_duplicate().await;
        }
    }

    pub(super) async fn seek_reservation_release(self: Rc<Self>, leader: Address) {
        let proof = within(PROOF_TIME, self.commit_without_us(&leader)).await;
        self.tell(|it| it.on_reservation_release(leader, proof.flatten()));
    }

    /// Proposes a no-op to `leader` and waits until it commits beyond its current last index, which
    /// proves that it has a quorum without us. Returns its term, or `None` without that proof.
    async fn commit_without_us(&self, leader: &Address) -> Option<Term> {
        let keys = self.ask(Member::keys);
        let status = async || ask_status(leader, &keys, PROOF_TIME).await.ok();
        if !can_commit_without(&self.me, &status().await?) {
            return None;
        }
        let (term, end) = ask_log_end(leader, &keys, PROOF_TIME).await.ok()?;
        self.ask(|it| it.propose_noop(leader));
        while !has_committed(&status().await?, term, end.next())? {
            Timer::after(COMMIT_POLL_INTERVAL).await;
        }
        Some(term)
    }
}
