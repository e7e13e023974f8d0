//! Advises the operator of a non-voting member where the usual command cannot help: in a cluster that
//! has never run, and while the Raft group has no leader that could add this member or send it a log.

use pysyncobj::address::Address;

use crate::failover::{Reason, Remedy, START_ALL};
use crate::member::Member;
use crate::member::eligibility::recovery::AddressList;
use crate::member::peers::table::LastStatus;
use crate::util::limits::BOOTSTRAP_REFUSED_FOR;

impl Member {
    /// Returns the peers whose recent `status` reply omits this member.
    pub(super) fn peers_that_omit_us(&self) -> Vec<(Address, &LastStatus)> {
        let omits_us = |peer: Address| {
            let status = self.peers.recent_status(&peer, self.now)?;
            (!status.lists_us).then_some((peer, status))
        };
        self.others().into_iter().filter_map(omits_us).collect()
    }

    /// Returns the remedy if a peer's group omits this member and lacks the quorum to add it.
    pub(super) fn remedy_while_unlisted(&self) -> Option<Remedy> {
        let omitting = self.peers_that_omit_us();
        if omitting.iter().any(|(_, status)| status.has_quorum) {
            return None;
        }
        let (peer, status) = omitting.first()?;
        let missing = status.misses.iter().cloned();
        let (down, replaced): (Vec<_>, Vec<_>) =
            missing.partition(|member| self.config.partner_addrs.contains(member));
        let advice = unlisted(&self.named(peer.as_str()), &self.me, &down, &replaced)?;
        Some(Remedy::new(&advice, None))
    }

    /// Returns the remedy for a member outside the group if no peer reports a leader. The group
    /// cannot add the member then, and a `reset` of every host would erase Patroni's `sync` key.
    pub(super) fn remedy_without_leader(&self, reason: Reason) -> Option<Remedy> {
        if self.is_any_leader_known() {
            return None;
        }
        Some(if reason == Reason::OtherGroup {
            let advice = "If several hosts have moved, follow pg-witness help moving-to-new-addresses, and start Patroni on the primary first. If partner_addrs is wrong, correct it and restart. If this host now serves another cluster, ";
            Remedy::new(advice, Some(self.config.commands.reset()))
        } else {
            "The Raft group can add a member only while it has a leader. Start the other members; if they are lost or have new addresses, follow pg-witness help recovery".into()
        })
    }

    /// Returns the remedy for an empty member that reaches no other. Its vote would be no quorum.
    pub(super) fn remedy_while_alone(&self) -> Option<Remedy> {
        let others = self.others();
        let is_alone = self.reachability(&others).reachable().next().is_none();
        // On a data node, `recover` is suggested unless the cluster looks new.
        let step = if self.config.etcd3.is_some() {
            "If the cluster is not new and they are lost, set bootstrap to join, and restart"
        } else {
            "If they are lost, follow pg-witness help recovery"
        };
        (is_alone && !others.is_empty()).then(|| format!("{START_ALL}. {step}").into())
    }

    /// Returns the remedy if the cluster appears to be new and some members have yet to start.
    pub(super) fn remedy_while_bootstrapping(&self) -> Option<Remedy> {
        let others = self.others();
        let absent: Vec<Address> = self.reachability(&others).absent().cloned().collect();
        let is_bootstrapping = self.eligibility.looks_like_first_deployment() && !absent.is_empty();
        is_bootstrapping.then(|| Remedy::new(&bootstrap_advice(&absent), None))
    }
}

/// Tells the operator which members to start so that the group of `peer` has the quorum to add us.
/// Of the members that `peer` cannot reach, `down` are in our `partner_addrs`, and `replaced` are
/// not, so this host may be replacing one of them. Returns `None` if `down` is empty.
fn unlisted(peer: &str, me: &Address, down: &[Address], replaced: &[Address]) -> Option<String> {
    if down.is_empty() {
        return None;
    }
    let down = AddressList(down);
    let start = format!(
        "The Raft group of {peer} does not list {me}, and has no quorum to add it. Start the member at {down}"
    );
    Some(match replaced {
        [old] => format!(
            "{start}. If that host is lost permanently and this host replaces {old}, give this host that address, set self_addr to {old}, and restart; the status then shows the next step"
        ),
        _ => start,
    })
}

fn bootstrap_advice(absent: &[Address]) -> String {
    format!(
        "No member has data yet. Start the member at {} (Patroni on a server with raft, otherwise pg-witness). A new cluster also forms without it once its host has refused connections for {} s. If the cluster is not new, set bootstrap to join, and restart",
        AddressList(absent),
        BOOTSTRAP_REFUSED_FOR.as_secs()
    )
}
