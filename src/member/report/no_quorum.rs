//! Selects the next step for an `etcd3:` group that has no quorum: S28 (forced recovery).
//!
//! A membership change cannot commit then, and a `reset` may erase the last copy of Patroni's `sync`
//! key. The step is therefore a recovery, on the server that is to be the primary.

use pysyncobj::address::Address;
use pysyncobj::utility::{SERVES_ETCD3, is_of_witness};

use super::no_vote::SETTLING_TIME;
use crate::disk::VoterStatus;
use crate::failover::{Reason, Remedy};
use crate::kv::Setup;
use crate::member::Member;
use crate::member::eligibility::recovery::AddressList;
use crate::member::eligibility::survey::{HostState, is_foreign, quorum};
use crate::member::peers::table::LastStatus;

impl Member {
    /// Returns the remedy if Patroni uses `etcd3:` and no quorum is reachable. Returns `None` if
    /// this host has a problem of its own that must be solved first.
    pub(super) fn remedy_without_quorum(&self) -> Option<Remedy> {
        use Reason::{Behind, Diverged, NoMember, Orphaned, OtherGroup, Recovering};
        let reason = self.reason();
        if !matches!(
            reason,
            None | Some(Diverged | OtherGroup | Orphaned | NoMember | Recovering | Behind)
        ) || !self.own_addresses().is_empty()
            || self.duplicate.is_suspected_or_found()
        {
            return None;
        }
        let reports = self.current_reports()?;
        let own = self.host_state();
        let peers: Vec<HostState> = reports.iter().map(|it| it.host.clone()).collect();
        if quorum(&own, &peers).is_some() {
            return None;
        }
        if let Some(witness) = self.foreign_witness(&own, &reports) {
            return self.remedy_for_foreign_state(&witness, &own, &peers);
        }
        let is_sole_voter = reason.is_none() && own.members.len() == 1;
        if is_sole_voter || self.eligibility.looks_like_first_deployment() || !self.uses_etcd3() {
            return None;
        }
        if self.since(self.started) < SETTLING_TIME {
            return Some(
                "Wait a few seconds for the other members, and check the status again".into(),
            );
        }
        let advice = self.first_steps(&peers)
            + " run pg-witness recover on the server that is to be the primary";
        let commands = &self.config.commands;
        if self.config.etcd3.is_some() {
            let advice = format!("{advice}. To see whether that is this server, ");
            return Some(Remedy::new(&advice, Some(commands.recover())));
        }
        let data_nodes = reports
            .iter()
            .filter(|it| it.version.ends_with(SERVES_ETCD3));
        let likeliest = data_nodes.map(|it| &it.host);
        let likeliest = likeliest.max_by_key(|it| (self.may_be_primary(&it.address), it.index));
        Some(match likeliest.map(|it| it.address.as_str()) {
            Some(server) => Remedy::new(
                &format!("{advice}. To see whether that is {}, ", self.named(server)),
                Some(commands.recover_on(server)),
            ),
            None => format!("{advice}, never on the witness").into(),
        })
    }

    /// Returns a witness with the state of another group, which `recover` could copy to this cluster.
    fn foreign_witness(&self, own: &HostState, reports: &[&LastStatus]) -> Option<Address> {
        let peers = reports
            .iter()
            .map(|it| (&it.host, is_of_witness(&it.version)));
        let hosts = peers.chain([(own, self.config.etcd3.is_none())]);
        let servers = hosts.clone().filter(|(_, is_witness)| !is_witness);
        let servers: Vec<_> = servers.map(|(host, _)| host).collect();
        let configured = [&self.config.partner_addrs, std::slice::from_ref(&self.me)].concat();
        let mut witnesses = hosts.filter(|(_, is_witness)| *is_witness);
        let (found, _) = witnesses.find(|(host, _)| is_foreign(host, &configured, &servers))?;
        Some(found.address.clone())
    }

    /// Returns the remedy for the state of that `witness`, or `None` if that of `other-group` suffices.
    /// An empty server that has seen the state remembers that the cluster is not new, until its own reset.
    fn remedy_for_foreign_state(
        &self,
        witness: &Address,
        own: &HostState,
        peers: &[HostState],
    ) -> Option<Remedy> {
        let mut others = peers
            .iter()
            .chain([own])
            .filter(|it| it.address != *witness);
        let is_new = !peers.is_empty() && !others.any(|it| it.has_data() || it.is_voter);
        let cases = format!(
            "The witness at {witness} has the state of another Raft group. If this cluster has moved, follow pg-witness help moving-to-new-addresses. If that state is left from a former cluster,"
        );
        if is_new {
            let advice = format!(
                "{cases} stop pg-witness on both servers and on the witness, and reset all three before you start any. Here, "
            );
            return Some(Remedy::new(&advice, Some(self.config.commands.reset())));
        }
        (*witness != self.me).then(|| format!("{cases} reset the witness").into())
    }

    /// Returns the advice that precedes a recovery, up to the words that introduce it.
    fn first_steps(&self, peers: &[HostState]) -> String {
        let has_moved = !self.is_member(&self.me) || self.difference().is_some();
        let mut advice = String::from(if has_moved {
            "If self_addr or partner_addrs is wrong, correct it and restart. "
        } else {
            ""
        });
        let mut missing = self.config.partner_addrs.clone();
        missing.retain(|partner| peers.iter().all(|peer| peer.address != *partner));
        if missing.is_empty() {
            return advice
                + "Too few members have their old address and state to form a quorum, so";
        }
        advice += &format!(
            "Start pg-witness at {}, or repair the network; that loses nothing. ",
            AddressList(&missing)
        );
        advice + "If that is impossible, and no other host has a quorum,"
    }

    /// Returns the last `status` of each member and partner that still replies. Returns `None` while
    /// a connected member has yet to send its first.
    fn current_reports(&self) -> Option<Vec<&LastStatus>> {
        let mut reports = Vec::new();
        for peer in self.members_and_partners() {
            let is_connected = self.is_connected(&peer) && !self.peers.is_mute(&peer);
            if self.peers.is_silent(&peer) {
                continue;
            } else if is_connected {
                reports.push(self.peers.last_status(&peer)?);
            } else {
                reports.extend(self.peers.recent_status(&peer, self.now));
            }
        }
        Some(reports)
    }

    pub(in crate::member) fn members_and_partners(&self) -> Vec<Address> {
        let mut all = self.others();
        let partners = self.config.partner_addrs.iter();
        all.extend(partners.filter(|it| !self.is_member(it)).cloned());
        all
    }

    fn host_state(&self) -> HostState {
        HostState {
            address: self.me.clone(),
            members: self.local.borrow().log.members().clone(),
            index: self.last_entry().index.get(),
            is_voter: self.voter_status() == VoterStatus::Voter
                && !self.has_diverged()
                && !self.awaits_position(),
            led_with: Vec::new(),
        }
    }

    /// Returns `true` if anything shows that Patroni uses this group through `etcd3:`, and no member
    /// is a Patroni with `raft:`.
    pub(in crate::member) fn uses_etcd3(&self) -> bool {
        let peers = self.members_and_partners();
        let serves = |peer| {
            let last = self.peers.last_status(peer);
            last.is_some_and(|it| it.version.ends_with(SERVES_ETCD3))
        };
        peers.iter().all(|peer| self.peers.may_be_pg_witness(peer))
            && (self.config.etcd3.is_some()
                || self.is_of_recovered_group()
                || peers.iter().any(serves)
                || self.local.borrow().store.setup() == Some(Setup::Etcd3))
    }
}
