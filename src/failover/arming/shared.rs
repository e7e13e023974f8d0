//! Makes all hosts report the state that the standby's member has found, because that member acts. Only
//! the report changes: no member acts on another's finding.

use super::{Arming, ArmingState, Disarmed};
use crate::failover::{ArmingFinding, Findings, Raft, RaftMember, Scope};
use crate::util::format::quotation;

impl ArmingState {
    /// Returns `true` if the state can depend on this host's probes, and not only on the DCS.
    pub(in crate::failover) fn is_observed_locally(self) -> bool {
        matches!(
            self,
            Self::Unconfirmed | Self::Checks | Self::NotEligible | Self::NoWriteCheck
        )
    }
}

pub(super) fn members_on_standbys<'a>(
    raft: &'a Raft,
    scope: &'a Scope,
) -> impl Iterator<Item = &'a RaftMember> {
    let places = scope
        .replicas()
        .filter(|it| !it.gone)
        .flat_map(|it| raft.members_of(scope, it));
    places.filter_map(|at| raft.members.get(at))
}

/// Returns `true` if this member runs on the host of a standby.
pub(in crate::failover) fn is_on_standby(raft: &Raft, scope: &Scope) -> bool {
    members_on_standbys(raft, scope).any(|it| it.this)
}

/// Returns the findings of the member on the standby's host, unless that is this member.
pub(in crate::failover) fn of_standby<'a>(raft: &Raft, scope: &'a Scope) -> Option<&'a Findings> {
    let is_meant = |address: &str| members_on_standbys(raft, scope).any(|it| it.address == address);
    let (_, findings) = scope.shared.iter().find(|(address, _)| is_meant(address))?;
    (!is_on_standby(raft, scope)).then_some(findings)
}

impl Arming {
    /// Returns the state to report. A reason that is in the DCS stays, because it is newer than the finding.
    pub(super) fn state_to_report(
        &self,
        own: Result<(), Disarmed>,
        shared: Option<&ArmingFinding>,
    ) -> Result<(), Disarmed> {
        let is_local = |state: ArmingState| {
            state.is_observed_locally() || state == ArmingState::Settling && !self.has_seen_change
        };
        match (own, shared) {
            (Err(own), _) if !is_local(own.0) => Err(own),
            (own, None) => own,
            (_, Some((ArmingState::Armed, _))) => Ok(()),
            (Err(own), Some((reason, why))) if (own.0, &*own.1) == (*reason, why) => Err(own),
            (_, Some((reason, why))) => Err((*reason, quotation(why))),
        }
    }
}
