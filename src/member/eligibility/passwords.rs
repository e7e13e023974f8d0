//! Keeps a new `etcd3:` group from forming without its passwords, and raises an alarm in an existing one.
//!
//! Each server reports in its `status` which passwords it lacks, unless its configuration declines them.
//! Every member decides from those reports, so the witness needs no setting, and two members cannot form
//! the group around an open third one. Only the proofs of a new cluster are withheld (S7 b): a member with
//! state, one that catches up with a leader, and `recover` never lose a vote to this rule.

use std::collections::BTreeMap;
use std::fmt;

use pysyncobj::address::Address;
use pysyncobj::utility::{MissingPasswords, PG_WITNESS, StatusReply};

use super::recovery::Proof;
use crate::config::{ADDING_PASSWORDS, ClusterConfig};
use crate::failover::{Concern, Level, Note, Remedy};
use crate::member::Member;

/// The passwords that one member lacks, or `None` for a PySyncObj node.
type PasswordsOfMember = Option<MissingPasswords>;

/// Extracts the report from a member's `status`.
fn reported(status: &StatusReply) -> PasswordsOfMember {
    let is_pg_witness = status.version.starts_with(PG_WITNESS);
    is_pg_witness.then_some(status.missing_passwords)
}

/// The passwords that a group must have, and lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exposure {
    lacks_raft_password: bool,
    /// The servers whose `etcd3` port has no login.
    open_ports: Vec<String>,
}

impl Exposure {
    /// Evaluates the reports of the named members. A group with a PySyncObj node needs no password,
    /// because that node's port is open regardless.
    fn of(members: impl IntoIterator<Item = (String, PasswordsOfMember)>) -> Option<Self> {
        let (mut lacks_raft_password, mut open_ports) = (false, Vec::new());
        for (name, report) in members {
            let missing = report?;
            lacks_raft_password |= missing.raft;
            open_ports.extend(missing.etcd3.then_some(name));
        }
        (lacks_raft_password || !open_ports.is_empty()).then_some(Self {
            lacks_raft_password,
            open_ports,
        })
    }

    /// Evaluates the configuration of one member and the `replies` of its partners.
    pub fn seen_by(cluster: &ClusterConfig, replies: &[StatusReply]) -> Option<Self> {
        let own = (
            cluster.self_addr.to_string(),
            Some(cluster.missing_passwords()),
        );
        let named = |it: &StatusReply| Some((it.this.as_ref()?.to_string(), reported(it)));
        Self::of([own].into_iter().chain(replies.iter().filter_map(named)))
    }

    /// Returns each missing password, as the subject of an alarm and a phrase.
    fn findings(&self) -> impl Iterator<Item = (Concern, String)> {
        let raft = self
            .lacks_raft_password
            .then(|| (Concern::NoPassword, "no Raft password".to_owned()));
        let login = (!self.open_ports.is_empty()).then(|| {
            let servers = self.open_ports.join(" and ");
            let phrase = format!("no login on the etcd3 port of {servers}");
            (Concern::StoreNoPassword, phrase)
        });
        raft.into_iter().chain(login)
    }

    /// Returns an alarm for each missing password.
    pub(in crate::member) fn alarms(&self) -> impl Iterator<Item = (Concern, Note)> {
        self.findings().map(|(concern, phrase)| {
            let who = match concern {
                Concern::NoPassword => "anyone who reaches a Raft port",
                _ => "every local account there",
            };
            let text = format!(
                "The cluster has {phrase}, so {who} can change the DCS, and run commands as postgres on the servers."
            );
            let remedy = Remedy::from(format!("To add it, see {ADDING_PASSWORDS}"));
            let note = Note::new(Level::Alarm, text).about(concern);
            (concern, note.with_remedy(remedy))
        })
    }
}

impl fmt::Display for Exposure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let phrases: Vec<_> = self.findings().map(|(_, phrase)| phrase).collect();
        write!(f, "there is {}", phrases.join(", and "))
    }
}

/// Returns `true` if `proof` would create a Raft group.
const fn forms_group(proof: &Proof) -> bool {
    match proof {
        Proof::NewCluster { .. } | Proof::Alone => true,
        Proof::CaughtUp { .. } | Proof::NewMember { .. } => false,
    }
}

/// The peers' reports, and their effect on this member.
#[derive(Debug, Default)]
pub(in crate::member) struct PasswordWatch {
    /// The latest report of each peer. It is kept while the peer is down, so that an outage ends no alarm.
    reports: BTreeMap<Address, PasswordsOfMember>,
    /// True if the group would have formed with its passwords.
    has_refused: bool,
}

impl Member {
    /// Records which passwords `peer` lacks.
    pub(in crate::member) fn note_missing_passwords(
        &mut self,
        peer: &Address,
        status: &StatusReply,
    ) {
        let (peers, reports) = (self.members_and_partners(), &mut self.passwords.reports);
        reports.insert(peer.clone(), reported(status));
        reports.retain(|peer, _| peers.contains(peer));
    }

    /// Returns the passwords that this group must have, and lacks.
    pub(in crate::member) fn exposure(&self) -> Option<Exposure> {
        let own = (&self.me, Some(self.config.missing_passwords()));
        let peers = self.passwords.reports.iter();
        let peers = peers.filter(|(peer, _)| self.is_member(peer));
        let mut members = Vec::from_iter(peers.map(|(peer, it)| (peer, *it)).chain([own]));
        members.sort_by_key(|(address, _)| *address);
        let named = |(address, it): (&Address, _)| (self.named(address.as_str()), it);
        Exposure::of(members.into_iter().map(named))
    }

    /// Returns `true`, and logs the first refusal, if `proof` would form a group without its passwords.
    pub(super) fn refuses_to_form(&mut self, proof: &Proof) -> bool {
        let refuses = forms_group(proof) && self.exposure().is_some();
        if refuses && !std::mem::replace(&mut self.passwords.has_refused, true) {
            self.report_no_vote();
        }
        refuses
    }

    /// Returns `true` while only missing passwords keep the group from forming. A member that has merely lost
    /// its state must not report that: a password on its host alone would cut it off.
    pub(super) fn awaits_passwords(&self) -> bool {
        self.passwords.has_refused
            && self.is_recovering()
            && !self.eligibility.peer_evidence().saw_data
            && self.exposure().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Evaluates members such as `pg1:raft,etcd3 pg2:python witness:`.
    fn exposure(members: &str) -> Option<String> {
        let member = |text: &str| {
            let (name, lacks) = text.split_once(':').unwrap();
            let missing = MissingPasswords {
                raft: lacks.contains("raft"),
                etcd3: lacks.contains("etcd3"),
            };
            (name.to_owned(), (lacks != "python").then_some(missing))
        };
        Exposure::of(members.split(' ').map(member)).map(|it| it.to_string())
    }

    #[test]
    fn one_server_exposes_the_group_unless_a_member_is_pysyncobj() {
        for (members, expected) in [
            ("pg1: pg2: witness:", None),
            ("pg1:raft pg2: witness:", Some("there is no Raft password")),
            (
                "pg1: pg2:etcd3 witness:",
                Some("there is no login on the etcd3 port of pg2"),
            ),
            (
                "pg1:raft,etcd3 pg2:raft,etcd3",
                Some("there is no Raft password, and no login on the etcd3 port of pg1 and pg2"),
            ),
            ("pg1:raft,etcd3 pg2:python witness:", None),
            ("pg1:raft pg2:raft witness:python", None),
        ] {
            assert_eq!(exposure(members).as_deref(), expected, "{members}");
        }
    }
}
