//! The standbys of a cluster, each with the results of its checks.

use super::checks::CheckFinding;
use super::{CheckName, CheckState, Diagnosis, Scope, Server};
use crate::patroni::Name;
use crate::reactor::Instant;

/// Whether a standby could take over now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Candidacy {
    /// Whether no check of the server prevents a Yes.
    pub ready: bool,
    /// The reason why the server is not ready, in words that follow its name.
    pub fault: Option<Diagnosis>,
    /// Whether a required check could not be made. The server is not `ready` then.
    pub unknown: bool,
    /// Whether Patroni would promote the server, even if it lacks commits.
    pub is_promoted: bool,
    /// The results of the checks that concern this server alone.
    pub findings: Vec<CheckFinding>,
}

impl Candidacy {
    /// Returns the cause of [`Self::fault`].
    pub fn why(&self) -> Option<&str> {
        self.fault.as_ref().map(Diagnosis::cause)
    }

    /// Returns the finding that keeps the server from being ready: the first failed check, or else
    /// the first required one that was not made.
    pub fn obstacle(&self) -> Option<&CheckFinding> {
        let first =
            |is_meant: fn(&CheckFinding) -> bool| self.findings.iter().find(|it| is_meant(it));
        first(CheckFinding::has_failed).or_else(|| first(CheckFinding::prevents_yes))
    }
}

/// A server without the leader key, and its candidacy.
#[derive(Clone, Copy)]
pub struct Standby<'a> {
    pub server: &'a Server,
    pub candidacy: &'a Candidacy,
}

/// All servers of a cluster that do not hold the leader key.
#[derive(Clone, Copy)]
pub struct Standbys<'a> {
    scope: &'a Scope,
    candidacies: &'a [Candidacy],
}

impl<'a> Standbys<'a> {
    /// `candidacies` are in the order of [`Scope::replicas`].
    pub fn new(scope: &'a Scope, candidacies: &'a [Candidacy]) -> Self {
        Self { scope, candidacies }
    }

    pub fn iter(self) -> impl Iterator<Item = Standby<'a>> {
        let pairs = self.scope.replicas().zip(self.candidacies);
        pairs.map(|(server, candidacy)| Standby { server, candidacy })
    }

    pub fn any(self, is_so: impl Fn(&Candidacy) -> bool) -> bool {
        self.candidacies.iter().any(is_so)
    }

    pub fn candidacy(self, name: &Name) -> Option<&'a Candidacy> {
        Some(self.iter().find(|it| it.server.name == *name)?.candidacy)
    }

    /// If the leader key may be handed to this standby, returns the time of the probe that shows that. These
    /// checks replace the leader race, which Patroni skips when it finds that it holds the key.
    pub fn promotable_at(self, name: &Name) -> Option<Instant> {
        let standby = self.iter().find(|it| it.server.name == *name)?;
        let is_met = |it: &CheckFinding| match it.check.name {
            CheckName::Eligibility | CheckName::Liveness => it.check.state == CheckState::Passed,
            // It compares the standby with WAL that a failed primary may never send. R3 replaces it.
            CheckName::Receive => true,
            _ => !it.has_failed(),
        };
        let is_ready = standby.candidacy.findings.iter().all(is_met);
        standby.server.rest_api()?.requested.filter(|_| is_ready)
    }

    /// Returns the servers that could take over now.
    pub fn ready(self) -> impl Iterator<Item = &'a Server> {
        let ready = self.iter().filter(|it| it.candidacy.ready);
        ready.map(|it| it.server)
    }

    /// Returns their names, as "b or c".
    pub fn ready_names(self) -> String {
        Name::join(self.ready().map(|it| &it.name), " or ")
    }

    /// Returns the standby whose checks the verdict shows: a ready one, or else the most promising one.
    /// Of several ready ones it is the one with the fewest passed checks, because any may be promoted.
    pub fn principal(self) -> Option<Standby<'a>> {
        self.iter().min_by_key(|standby| {
            let it = standby.candidacy;
            let states = it.findings.iter().map(|finding| finding.check.state);
            let passed = states.filter(|state| *state == CheckState::Passed).count();
            let gone = standby.server.gone;
            let is_down = gone && !standby.server.responds();
            let rank = (!it.ready, !it.unknown, !it.is_promoted, gone, is_down);
            (rank, if it.ready { passed } else { 0 })
        })
    }
}
