//! Explains why this member is not eligible to vote, and selects the remedy for the operator.

use std::time::Duration;

use pysyncobj::address::Address;

use crate::failover::{Reason, Remedy, RemedyContext, restart_to_join};
use crate::member::Member;
use crate::util::format::{ms, seconds};

/// The time after startup by which all running members are expected to have been contacted.
pub(super) const SETTLING_TIME: Duration = Duration::from_secs(5);

impl Member {
    /// Formats `reason` and its details as a phrase that completes the sentence "This witness ...".
    pub(super) fn describe_reason(&self, reason: Reason) -> String {
        match self.detail(reason) {
            Some(detail) => format!("{}: {detail}", reason.words()),
            None => reason.words().into(),
        }
    }

    /// Returns the details of `reason`, such as the disk error or the address, if there are any.
    fn detail(&self, reason: Reason) -> Option<String> {
        match reason {
            Reason::DiskUnusable => self
                .supervisor
                .disk_error
                .as_deref()
                .map(ToString::to_string),
            Reason::AddressTaken => Some(self.me.to_string()),
            Reason::DiskHangs => self.slow_write(),
            Reason::NoMember => self.joining.blocker().map(ToString::to_string),
            Reason::NotWanted => {
                let data = self.data_nodes_if_withdrawn()?;
                Some(format!("{data} servers"))
            }
            Reason::Unprotected => self.exposure().map(|it| it.to_string()),
            Reason::Recovering => Some(self.eligibility.awaits().to_string()),
            _ => None,
        }
    }

    /// Describes the last slow disk write, if it is recent enough to be reported.
    pub(in crate::member) fn slow_write(&self) -> Option<String> {
        let took = seconds(ms(self.disk.slow_write()?));
        let folder = self.config.data_dir.display();
        Some(format!("a write to {folder} has taken {took}"))
    }

    /// Returns the action with which an operator can resolve `reason`.
    pub(in crate::member) fn remedy(&self, reason: Reason) -> Remedy {
        if let Some(remedy) = self.remedy_without_quorum() {
            return remedy;
        }
        let of_blocker = || Some(self.joining.blocker()?.remedy(&self.config.commands));
        let restart = || Remedy::from(restart_to_join(self.config.commands.subject()));
        let specific = match reason {
            Reason::NoMember => self
                .remedy_while_unlisted()
                .or_else(of_blocker)
                .or_else(|| self.remedy_without_leader(reason))
                .or_else(|| self.uses_etcd3().then(restart)),
            Reason::OtherGroup => self.remedy_without_leader(reason),
            Reason::Recovering => self
                .remedy_while_unlisted()
                .or_else(|| self.remedy_while_bootstrapping())
                .or_else(|| self.remedy_while_alone()),
            _ => None,
        };
        specific.unwrap_or_else(|| self.with_remedy_context(None, |context| reason.remedy(context)))
    }

    /// Calls `tell` with the facts that advice to the operator depends on, such as which peers are
    /// reachable. They include a member to which the operator can send commands: preferably a
    /// reachable one, and never `about`.
    pub(in crate::member) fn with_remedy_context<T>(
        &self,
        about: Option<&Address>,
        tell: impl FnOnce(&RemedyContext<'_>) -> T,
    ) -> T {
        let is_ours = self.own_addresses().is_empty() && !self.duplicate.is_suspected_or_found();
        let is_settled = is_ours && self.since(self.started) >= SETTLING_TIME;
        let others = self.others();
        let reachability = self.reachability(&others);
        let member = reachability
            .reachable()
            .chain(&others)
            .find(|&it| Some(it) != about);
        tell(&RemedyContext {
            commands: &self.config.commands,
            member: member.map(Address::as_str),
            are_all_reachable: reachability.are_all_reachable(),
            may_adopt: is_settled
                && !self.uses_etcd3()
                && reachability.absent().next().is_some()
                && self.peers_that_omit_us().is_empty(),
        })
    }

    /// Returns the peer addresses that turned out to lead back to this witness.
    pub(super) fn own_addresses(&self) -> Vec<Address> {
        let mut others = self.others();
        others.retain(|peer| self.peers.is_answered_by(peer, &self.me));
        others
    }

    /// Returns `true` if `reason` is expected to resolve automatically within seconds.
    pub(in crate::member) fn passes_soon(&self, reason: Reason) -> bool {
        let is_new = self.since(self.started) < SETTLING_TIME;
        let are_all_reachable = || self.reachability(&self.others()).are_all_reachable();
        match reason {
            Reason::Restarting => true,
            Reason::Recovering => {
                is_new || (are_all_reachable() && self.remedy_without_quorum().is_none())
            }
            Reason::NoMember => is_new && self.joining.blocker().is_none(),
            _ => false,
        }
    }

    /// Logs the reason and the remedy if this member is not eligible to vote.
    pub(crate) fn report_no_vote(&self) {
        let Some(reason) = self.reason() else { return };
        log::log!(
            reason.level().into(),
            "{}: no vote ({}): this witness {}. {}",
            self.name,
            reason.name(),
            self.describe_reason(reason),
            self.remedy(reason)
        );
    }
}
