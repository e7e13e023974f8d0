//! Handles the peers' `status` replies. A reply is valid only if it comes from the requested
//! member.

use std::rc::Rc;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::utility::StatusReply;

use super::table::LastStatus;
use super::table::dialled::{LinkEnd, Unanswered, is_linked, is_superseded};
use crate::disk::VoterStatus;
use crate::failover::{DiskFault, Reason};
use crate::member::election::voting;
use crate::member::eligibility::stale_log::StatusVerdict;
use crate::member::eligibility::survey::HostState;
use crate::member::{Member, RebuildReason};
use crate::reactor::Instant;
use crate::transport::connection::Connection;
use crate::transport::resolve::UNRESOLVED;
use crate::transport::utility_client::NoReply;
use crate::util::bugs::{Bug, planted};
use crate::util::format::shown;
use crate::util::limits;

/// Extracts the fields of a `status` reply that are cached in the peer table.
fn last_status(status: &StatusReply, me: &Address, at: Instant) -> LastStatus {
    let missed = status.partners.iter().filter(|partner| !partner.connected);
    LastStatus {
        version: shown(&status.version).into(),
        commit: status.commit_idx,
        term: status.raft_term,
        leader: status.leader.clone(),
        has_vote: status.has_vote,
        disk: status.disk_fault.as_deref().and_then(DiskFault::named),
        etcd3: status.etcd3.clone().map(Box::new),
        misses: missed.map(|partner| partner.address.clone()).collect(),
        lists_us: status.partners.iter().any(|partner| partner.address == *me),
        has_quorum: status.has_quorum,
        host: HostState::reported(status.this.as_ref().unwrap_or(me), status),
        at,
    }
}

impl Member {
    /// Returns how long to wait for the `status` of `peer`: `usual`, or longer if the peer is far
    /// away. A request takes up to three round trips.
    pub(crate) fn reply_time_limit(&self, peer: &Address, usual: Duration) -> Duration {
        let last = self.links.get(peer).map(|link| link.last_answer_time);
        (last.unwrap_or_default() * 3 / 2).clamp(usual, limits::STATUS_TIME_MAX.max(usual))
    }

    /// Returns how long to wait for the `status` of `peer` in a refresh. Nobody waits for a peer that
    /// has missed the last one, so it gets the full time to show that its link has become slower.
    pub(crate) fn refresh_time_limit(&self, peer: &Address) -> Duration {
        if self.peers.is_silent(peer) {
            limits::STATUS_TIME_MAX
        } else {
            self.reply_time_limit(peer, limits::REFRESH_TIME_MAX)
        }
    }

    /// Records which node replied to a request sent to `peer` at `asked`, and the latency. Applies
    /// to requests for any purpose.
    pub(crate) fn record_request_result(
        &mut self,
        peer: &Address,
        asked: Instant,
        error: Option<&NoReply>,
    ) {
        let (has_answered, took) = (error.is_none(), self.since(asked));
        if let Some(link) = self.links.get_mut(peer) {
            link.report.has_answered = has_answered;
            let is_unlinked = has_answered && link.connection.is_none();
            let since = &mut link.report.answers_unlinked;
            *since = is_unlinked.then(|| since.unwrap_or(asked));
            if has_answered {
                link.answer_times.add(took);
                link.last_answer_time = took;
            }
        }
        self.note_lookup(peer, error);
        self.note_responder(peer, error);
    }

    /// Records whether a request to `peer` has failed in the lookup of its host name.
    pub(crate) fn note_lookup(&mut self, peer: &Address, error: Option<&NoReply>) {
        if let Some(link) = self.links.get_mut(peer) {
            link.report.is_unresolved = match error {
                // The request may have timed out during the lookup.
                Some(NoReply::Late) => return,
                Some(NoReply::Unreachable(why)) => why.kind() == UNRESOLVED,
                _ => false,
            };
        }
    }

    /// Handles the result of a `status` request, sent at `asked`, that checks the peer's identity
    /// and log ([`BackgroundTask::Verify`]).
    ///
    /// [`BackgroundTask::Verify`]: crate::member::event::BackgroundTask::Verify
    pub(crate) fn on_verified(
        &mut self,
        peer: &Address,
        asked: Instant,
        reply: Result<&StatusReply, &NoReply>,
    ) {
        if let Ok(status) = reply {
            self.note_missing_passwords(peer, status);
        }
        self.note_status(peer, asked, reply);
        // S13: the peer may have restarted since it replied. The new connection has its own request.
        let is_newer = |connection: &Rc<Connection>| connection.age(self.now) < self.since(asked);
        if self.connection(peer).is_some_and(is_newer) {
            return;
        }
        match reply {
            Ok(status) if self.rejects_status(peer, status) => {}
            Ok(status) => {
                if self.is_recovering() {
                    self.seek_pending_member(peer, status);
                }
                self.suspect_duplicate(peer, status);
                self.on_status(peer, status);
            }
            Err(error) => self.on_no_status(peer, error),
        }
        self.peers.end_verification(peer, self.now);
    }

    /// Handles the result of a `status` request made for display. `was_linked` is true if the peer
    /// was connected when the request was sent.
    pub(crate) fn on_refreshed(
        &mut self,
        peer: &Address,
        was_linked: bool,
        status: Option<&StatusReply>,
    ) {
        if let Some(status) = status {
            self.rejects_status(peer, status);
        }
        // A failed request does not mark the peer as unresponsive if it was disconnected when
        // asked: it may have started since.
        let as_before = || {
            self.peers
                .last_status(peer)
                .filter(|_| !was_linked)
                .cloned()
        };
        let status = status
            .map(|it| last_status(it, &self.me, self.now))
            .or_else(as_before);
        self.peers.end_refresh(peer, status);
        self.wakers.refreshed.notify(usize::MAX);
    }

    /// Handles a failed `status` request. Does nothing unless the peer has a Raft connection.
    fn on_no_status(&mut self, peer: &Address, error: &NoReply) {
        let Some(connection) = self.connection(peer).cloned() else {
            return;
        };
        let (dialled, another) = (self.dials(peer), matches!(error, NoReply::AnotherNode(_)));
        match self.peers.on_no_answer(peer, dialled, another) {
            Unanswered::AskAgain => {}
            Unanswered::Close => connection.close(),
            Unanswered::Trust => {
                log::warn!(
                    "{}: {peer} does not answer status requests; accepting it as a member without verifying its identity",
                    self.name
                );
                self.notify();
            }
        }
    }

    /// Records which node replied at the address `asked`, and logs an error if it was a different
    /// node. Logging backs off exponentially, because a name may resolve to several hosts in turn.
    pub(crate) fn note_responder(&mut self, asked: &Address, error: Option<&NoReply>) {
        let other = match error {
            None => None,
            Some(NoReply::AnotherNode(other)) => Some(other.clone()),
            // Without a reply, keep the previous record of which node is at this address.
            Some(_) => return,
        };
        let who = match &other {
            Some(Some(other)) if *other == self.me => "this witness itself".into(),
            Some(Some(other)) => other.to_string(),
            _ => "a node without an address".into(),
        };
        if other.is_some() && self.dials(asked) && !planted(Bug::MisidentifiedLeaderKept) {
            self.forget_leader_at(asked);
        }
        let changed = self.peers.answered_by(asked, other);
        if let Some(count) = changed.filter(|count| count.is_power_of_two()) {
            log::error!(
                "{}: {asked} is answered by {who}; ignoring it. Check DNS and NAT for that address, and self_addr on that node ({count} times)",
                self.name
            );
        }
    }

    /// Stops treating `address` as our leader after a different node has replied there. That node
    /// may have led us under the wrong address, and the real leader would then be rejected as a
    /// second leader in the same term.
    fn forget_leader_at(&mut self, address: &Address) {
        let vote = voting::vote_without(address, &self.local.borrow().vote, &self.me);
        let Some(vote) = vote else {
            return;
        };
        self.local.borrow_mut().vote = vote;
        self.save_hard_state();
        let address = address.clone();
        self.report(RebuildReason::LeaderMisidentified(address));
    }

    /// Closes our outgoing connection to a leader or candidate that sends nothing on it. PySyncObj
    /// sends on the newest connection, so it will use the one that we dial next.
    pub(in crate::member) fn renew_silent_link(&self, peer: &Address, status: &StatusReply) {
        let Some(connection) = self.dialled(peer) else {
            return;
        };
        if !is_superseded(peer, status, connection.received_nothing_for(self.now)) {
            return;
        }
        if let Some(times) = self.throttles.count_of_member("silent link") {
            log::info!(
                "{}: reconnecting to {peer}: it is a Raft leader or candidate but sends nothing on this connection{times}",
                self.name
            );
        }
        connection.close();
    }

    /// Returns `true` if the peer dialled us, or if its `status` indicates that our outgoing
    /// connection really reaches it. Otherwise the peer will be queried or dialled again.
    fn is_at_link_end(&mut self, peer: &Address, status: &StatusReply) -> bool {
        let Some(connection) = self.dialled(peer).cloned() else {
            return true;
        };
        let linked =
            is_linked(status, &self.me, self.reads_only) || planted(Bug::UnconfirmedConnectionUsed);
        let end = self.peers.link_end(peer, linked);
        if end == LinkEnd::Another {
            if let Some(times) = self.throttles.count_of_member("dialled another") {
                let name = &self.name;
                log::info!(
                    "{name}: reconnecting to {peer}: the connection may have reached another node{times}"
                );
            }
            connection.close();
        }
        end == LinkEnd::Peer
    }

    fn on_status(&mut self, peer: &Address, status: &StatusReply) {
        self.renew_silent_link(peer, status);
        if !self.is_at_link_end(peer, status) {
            return;
        }
        let (ours, may_be_superseded) = (
            self.log_summary(status.commit_idx),
            self.may_be_superseded(),
        );
        let was_rejected = self.is_rejected_by(peer);
        self.peers.answered(
            peer,
            status,
            last_status(status, &self.me, self.now),
            &self.me,
        );
        self.peers.note_applying(peer, status, ours.commit);
        if let Some(connection) = self.dialled(peer).cloned().filter(|_| was_rejected) {
            self.prove(peer, &connection);
        }
        let verdict = self
            .peers
            .evaluate_status(peer, status, &ours, may_be_superseded);
        let (defers, is_new_leader) = match verdict {
            StatusVerdict::Stale(other) => return self.report_stale(peer, other),
            StatusVerdict::Superseded => return self.report(RebuildReason::NoQuorum),
            StatusVerdict::Verified {
                defers,
                is_new_leader,
            } => (defers, is_new_leader),
        };
        if defers {
            self.timer.defer(limits::FORGETFUL_PEER_TIME, self.now);
        }
        if is_new_leader && !self.reads_only && !self.own_state().is_quarantined() {
            // Trigger an append now: the next heartbeat may be 0.1 s away, and a write may be
            // waiting for our acknowledgement.
            self.propose_noop(peer);
        }
        self.check_peer_log(peer, status);
        self.notify();
    }

    /// Compares the peer's reported log with our commit index. If a majority has lost our committed
    /// entries, this witness stops participating until a peer proves to have them (see
    /// `quarantine`).
    fn check_peer_log(&mut self, peer: &Address, status: &StatusReply) {
        let (commit, now) = (self.commit(), self.now);
        if self.peers.compare(peer, status, commit.get(), now)
            && self
                .own_state()
                .is_orphaned_by(&self.others(), &self.peers, now)
        {
            // If this write fails, the next start detects again that the peers lost our entries.
            self.set_voter_status(VoterStatus::Orphaned);
            log::error!(
                "{}: ORPHANED: this witness has {commit} committed Raft entries, but all other members have lost their Raft state. It no longer votes. {}",
                self.name,
                self.remedy(Reason::Orphaned)
            );
            self.report(RebuildReason::Orphaned);
        }
        self.lead_waiting();
    }
}
