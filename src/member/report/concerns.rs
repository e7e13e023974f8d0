//! Collects this member's concerns: problems such as a slow disk or a password mismatch. Each
//! concern appears in the status as a note with a remedy for as long as it applies.

use std::net::IpAddr;
use std::time::Duration;

use pysyncobj::address::Address;

use crate::config::Subnet;
use crate::failover::{Concern, Note};
use crate::member::Member;
use crate::member::eligibility::passwords::Exposure;
use crate::util::limits;

/// How long a running member may take to connect to us before the status warns about it. PySyncObj
/// retries every 5 s. After a power loss on this host it may take two minutes (H22), and the
/// warning appears in the meantime.
const DIAL_TIME_MAX: Duration = Duration::from_secs(15);

/// The maximum number of `allow_from` networks that the warning about a missing password lists.
const NETWORKS_SHOWN_MAX: usize = 4;

/// Describes, for the warning about a missing password, from where the Raft group can be written
/// to. `allow_from` protects only our own port, not the ports of the other members.
fn reach(me: &Address, allow_from: &[Subnet]) -> String {
    if allow_from.is_empty() {
        return me.to_string();
    }
    let shown = allow_from.iter().take(NETWORKS_SHOWN_MAX);
    let shown: Vec<String> = shown.map(ToString::to_string).collect();
    let more = match allow_from.len().saturating_sub(NETWORKS_SHOWN_MAX) {
        0 => String::new(),
        more => format!(" and {more} more networks"),
    };
    format!(
        "{me} from {}{more}, or another member's Raft port,",
        shown.join(", ")
    )
}

impl Member {
    /// Describes each current operational problem, such as a slow disk, for the status.
    pub(in crate::member) fn concerns(&self) -> Vec<Note> {
        self.concerns_among(&|_| true)
    }

    /// Returns the problems that prevent contact with a leader, such as a password mismatch.
    /// Returns none if a leader is known.
    pub(super) fn connectivity_concerns(&self) -> Vec<Note> {
        match self.known_leader() {
            Some(_) => Vec::new(),
            None => self.concerns_among(&|it| it.hinders(self.since(self.started))),
        }
    }

    /// Logs every problem that prevents us from voting or from reaching a leader, with the same
    /// text and remedy as in the status.
    pub(crate) fn log_voting_problems(&self) {
        self.report_no_vote();
        for note in self.connectivity_concerns() {
            let remedy = note.remedy.map(|it| it.to_string()).unwrap_or_default();
            let (name, text) = (&self.name, note.text);
            let end = if text.ends_with(['.', '?']) { "" } else { "." };
            log::log!(
                note.level.into(),
                "{name}: no leader is heard: {text}{end} {remedy}"
            );
        }
    }

    pub(super) fn concerns_among(&self, is_wanted: &dyn Fn(Concern) -> bool) -> Vec<Note> {
        let mut notes = Vec::new();
        let mut add = |concern: Concern, about: &str, peer: Option<&Address>| {
            notes.extend(is_wanted(concern).then(|| self.note(concern, about, peer)));
        };
        if let Some(error) = &self.listen_error {
            add(Concern::PortUnusable, error, None);
        }
        for (concern, about) in self.store_port_concerns().chain(self.mismatched()) {
            add(concern, &about, None);
        }
        if let Some(about) = self.slow_write().filter(|_| !self.is_disk_unavailable()) {
            add(Concern::SlowDisk, &about, None);
        }
        if let Some(concern) = Concern::of_storage(self.local.borrow().disk.persistence()) {
            let directory = self.config.data_dir.display().to_string();
            add(concern, &directory, None);
        }
        if let Some(listen) = self.unused_store() {
            add(Concern::StoreUnused, &listen, None);
        }
        let exposure = self.exposure();
        let alarms = Vec::from_iter(exposure.iter().flat_map(Exposure::alarms));
        let is_advice = |concern| alarms.iter().all(|(it, _)| *it != concern);
        let open_port = self.config.etcd3.as_ref().filter(|it| it.is_open());
        if let Some(etcd3) = open_port.filter(|_| is_advice(Concern::StoreNoPassword)) {
            add(Concern::StoreNoPassword, &etcd3.listen.to_string(), None);
        }
        if self.is_open() && is_advice(Concern::NoPassword) {
            let about = reach(&self.me, &self.config.allow_from);
            add(Concern::NoPassword, &about, None);
        }
        if let Some(why) = self.lasting_no_campaign_reason() {
            add(Concern::NotStanding, why, None);
        }
        for peer in self.old_members() {
            add(Concern::OldMember, peer.as_str(), None);
        }
        // If another member accepts this server under its address, the other host has the wrong file.
        let is_accepted = self.links.values().any(|it| it.connection.is_some());
        let same_address = if is_accepted && self.config.etcd3.is_some() {
            Concern::CopiedConfiguration
        } else {
            Concern::OwnAddress
        };
        for peer in self.own_addresses() {
            add(same_address, peer.as_str(), None);
        }
        for (peer, link) in &self.links {
            if link.report.is_unresolved && link.connection.is_none() {
                add(Concern::Unresolved, peer.host(), None);
            }
        }
        for peer in self.not_dialling() {
            add(Concern::NotDialled, peer.as_str(), None);
        }
        for peer in self.dead_members() {
            add(Concern::DeadMember, peer.as_str(), Some(&peer));
        }
        for about in self.describe_partitions() {
            add(Concern::CutLine, &about, None);
        }
        for peer in self.unable_to_apply() {
            add(Concern::CannotApply, peer.as_str(), Some(&peer));
        }
        // One other witness is expected if this member runs on a data node, or has not joined
        // because the group already has a witness. Only additional witnesses are reported.
        let wanted = usize::from(self.config.etcd3.is_some() || self.is_second_witness());
        for peer in self.other_witnesses().iter().skip(wanted) {
            add(Concern::SecondWitness, peer.as_str(), Some(peer));
        }
        if let Some(about) = self.unwanted_vote() {
            add(Concern::VoteNotWanted, &about, None);
        }
        let alarms = alarms.into_iter().chain(self.seal_note());
        let alarms = alarms.filter(|(it, _)| is_wanted(*it));
        notes.extend(alarms.map(|(_, note)| note));
        notes
    }

    /// Returns the members that reply to our `status` requests but are overdue in dialling us.
    fn not_dialling(&self) -> Vec<Address> {
        let mut others = self.others();
        let is_late = |peer: &Address| {
            let since = self
                .links
                .get(peer)
                .and_then(|link| link.report.answers_unlinked);
            let last = self.peers.recent_status(peer, self.now);
            since
                .zip(last)
                .is_some_and(|(since, last)| last.at >= since + DIAL_TIME_MAX)
        };
        let is_open = self.is_member(&self.me) && self.listen_error.is_none();
        others.retain(|peer| is_open && !self.dials(peer) && is_late(peer));
        others.retain(|peer| !self.is_of_other_generation(peer));
        others
    }

    /// Returns a concern for each member whose handshake fails repeatedly. While any member is
    /// disconnected, also reports the latest host that recently sent an unreadable message.
    fn mismatched(&self) -> Vec<(Concern, String)> {
        let links = &self.links;
        let refused = links.iter().filter_map(|(peer, link)| {
            let why = link.report.mismatch(self.now)?;
            Some(if link.report.has_answered {
                (Concern::NotListed, peer.to_string())
            } else {
                (
                    Concern::PasswordMismatch,
                    format!("{peer} is not connected: {why}"),
                )
            })
        });
        let missing = links.values().any(|link| link.connection.is_none());
        let last = self.counts.last_unreadable.filter(|_| missing);
        let unreadable = last
            .filter(|(_, at)| self.since(*at) <= limits::UNREADABLE_NEWS_TIME)
            .map(|(ip, _)| format!("{ip} sends unreadable messages: password mismatch?"))
            .map(|about| (Concern::PasswordMismatch, about));
        refused.chain(unreadable).collect()
    }

    /// Returns `true` if the Raft group has no password although other hosts can connect.
    fn is_open(&self) -> bool {
        let host = self.me.host().parse::<IpAddr>();
        let on_loopback = host.is_ok_and(|ip| ip.is_loopback());
        self.keys.is_empty() && !on_loopback && !self.config.partner_addrs.is_empty()
    }

    /// Returns the other members that identify themselves as witnesses.
    fn other_witnesses(&self) -> Vec<Address> {
        let mut others = self.others();
        others.retain(|peer| self.peers.is_witness(peer));
        others
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_about_a_missing_raft_password_lists_the_allowed_networks() {
        let me: Address = "10.0.3.9:2222".parse().unwrap();
        for (allow_from, open_to) in [
            ("", "10.0.3.9:2222"),
            (
                "10.0.1.1 10.0.2.1",
                "10.0.3.9:2222 from 10.0.1.1/32, 10.0.2.1/32, or another member's Raft port,",
            ),
            (
                "10.1.0.0/16 10.2.0.0/16 10.3.0.0/16 10.4.0.0/16 fd00::/8 fe80::/10",
                "10.0.3.9:2222 from 10.1.0.0/16, 10.2.0.0/16, 10.3.0.0/16, 10.4.0.0/16 and 2 more \
                 networks, or another member's Raft port,",
            ),
        ] {
            let networks = allow_from.split_whitespace();
            let networks: Vec<Subnet> = networks.map(|n| n.parse().unwrap()).collect();
            let sentence = Concern::NoPassword.sentence(&reach(&me, &networks), "this witness");
            let wanted = format!(
                "This Raft group has no password: anyone who can connect to {open_to} can change \
                 the DCS and the membership."
            );
            assert_eq!(sentence, wanted);
        }
    }
}
