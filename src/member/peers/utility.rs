//! Builds PySyncObj-compatible replies to the utility commands `members` and `status` (spec 3.8),
//! which operators and other nodes send.

use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::majority_of;
use pysyncobj::utility::{
    ExtendedStatus, MemberStatus, MembersReply, PG_WITNESS, PartnerStatus, SERVES_ETCD3,
    StatusReply,
};

use crate::disk::VoterStatus;
use crate::member::Member;
use crate::raft::leader::Peer;

impl Member {
    /// Returns the version string for `status`. Another pg-witness recognizes us by its first word,
    /// and never transfers leadership to us automatically.
    pub(in crate::member) fn version(&self) -> String {
        let serves = self.config.etcd3.as_ref().map_or("", |_| SERVES_ETCD3);
        format!("{PG_WITNESS} {}{serves}", env!("CARGO_PKG_VERSION"))
    }

    /// Returns the time since this member started.
    pub(crate) fn uptime(&self) -> Duration {
        self.since(self.started)
    }

    pub(crate) fn members(&self) -> MembersReply {
        let leader = self.known_leader();
        // List this member last, as PySyncObj does.
        let all = self.others().into_iter().chain([self.me.clone()]);
        let all = all.map(|address| MemberStatus {
            leader: leader.as_ref() == Some(&address),
            connected: address == self.me || self.is_accepted_by(&address),
            address,
        });
        MembersReply(all.collect())
    }

    pub(crate) fn extended_status(&self) -> ExtendedStatus {
        ExtendedStatus {
            reply: self.status(),
            certificates: self.own_certificates().and_then(|it| it.encode()),
            primaries: self.primaries_report(),
            latencies: self.latencies(&self.me),
            password: self.password_report(),
            takes_batches: self.takes_batches(),
            takes_pauses: self.takes_batches(),
        }
    }

    pub(crate) fn status(&self) -> StatusReply {
        let leader = self.known_leader();
        let follows = leader.is_some() && !self.own_state().is_quarantined();
        let local = self.local.borrow();
        let log = &local.log;

        let progress = self.reported_progress();
        let partner = |address: Address| {
            let matched = self.leadership.as_ref().map(|leadership| {
                let peer = Peer::Member(address.clone());
                leadership.leader.matched(&peer).map_or(0, |m| m.get())
            });
            PartnerStatus {
                connected: self.is_accepted_by(&address),
                next: matched.map(|m| m.saturating_add(1)),
                matched,
                address,
            }
        };
        let partners: Vec<_> = self.others().into_iter().map(partner).collect();
        let connected = partners.iter().filter(|partner| partner.connected).count();
        StatusReply {
            version: self.version(),
            this: Some(self.me.clone()),
            state: self.node_state(),
            has_quorum: connected.saturating_add(1) >= majority_of(log.members().len()),
            has_vote: self.voter_status() == VoterStatus::Voter
                && !self.is_replaced()
                && !self.awaits_position(),
            leader_is_silent: leader.as_ref().is_some_and(|it| self.is_leader_silent(it)),
            disk_fault: self.disk_fault().map(|it| it.to_string()),
            etcd3: self.client_url(),
            missing_passwords: self.config.missing_passwords(),
            partners,
            readonly: self
                .readers
                .keys()
                .map(|id| (id.0.to_string(), true))
                .collect(),
            log_len: progress.length,
            last_applied: progress.applied,
            commit_idx: progress.commit,
            raft_term: self.term(),
            leader_commit_idx: follows.then_some(progress.commit),
            leader,
            uptime_s: self.uptime().as_secs(),
            self_code_version: 0,
            enabled_code_version: 0,
        }
    }
}
