//! The result of [`evaluate`](super::evaluate()): the conclusions, with the facts that led to them.

use super::arming::{FastFailover, StallFailover};
use super::protections::Protections;
use super::standbys::Standbys;
use super::{
    Absence, AlarmGroup, Candidacy, CheckName, CheckState, Condition, Findings, IncompleteUpdate,
    Level, Maintenance, Note, Period, Raft, RaftState, Scope, Server, Verdict, WatchedCertificate,
    Writes,
};
use crate::reactor::Instant;

/// The assessment of one Raft group and the PostgreSQL clusters whose keys it stores.
#[derive(Debug, Clone, Default)]
pub struct Assessment {
    /// The configured name of the cluster.
    pub cluster: String,
    /// The summary of both answers and of the notes.
    pub condition: Condition,
    /// Whether a failover would work now; the worst verdict of several PostgreSQL clusters.
    pub failover: Verdict,
    /// Whether writes are accepted now; the worst answer of several PostgreSQL clusters.
    pub writes: Writes,
    /// Both answers during the last 24 hours, or since the start; oldest first.
    pub periods: Vec<Period>,
    /// The Raft group.
    pub raft: Raft,
    /// The PostgreSQL clusters.
    pub postgresql: Vec<ScopeAssessment>,
    /// The certificates of the servers, the `etcd3` ports and their clients.
    pub certificates: Vec<WatchedCertificate>,
    /// The maintenance of a host, while that holds the lock.
    pub maintenance: Option<Maintenance>,
    /// The hosts whose last command in `pg-witness maintain` has not succeeded.
    pub incomplete_updates: Vec<IncompleteUpdate>,
    /// The other findings, the most severe first.
    pub notes: Vec<Note>,
}

/// The assessment of one PostgreSQL cluster.
#[derive(Debug, Clone, Default)]
pub struct ScopeAssessment {
    /// The facts and measurements.
    pub scope: Scope,
    /// Whether a failover would work now.
    pub failover: Verdict,
    /// Whether writes are accepted now.
    pub writes: Writes,
    /// The state of fast failover, and the expected failover time.
    pub fast_failover: FastFailover,
    /// The state of stall failover.
    pub stall_failover: StallFailover,
    /// The time from which both wait for a new probe, until they have it.
    pub settles_at: Option<Instant>,
    /// Whether each enabled protection can act.
    pub protections: Protections,
    /// The findings that this member shares.
    pub findings: Findings,
    /// The candidacy of each standby, in the order of [`Scope::replicas`].
    pub candidacies: Vec<Candidacy>,
}

impl Assessment {
    /// Returns the assessment of a configured cluster whose member does not run.
    pub fn not_started(cluster: &str, self_addr: &str, absence: Absence) -> Self {
        Self {
            cluster: cluster.into(),
            failover: Verdict::not_started(absence),
            raft: Raft {
                self_addr: self_addr.into(),
                state: RaftState::NotStarted,
                ..Raft::default()
            },
            ..Self::default()
        }
    }

    /// Returns the servers of all PostgreSQL clusters.
    pub fn servers(&self) -> impl Iterator<Item = (&ScopeAssessment, &Server)> {
        let scopes = self.postgresql.iter();
        scopes.flat_map(|it| it.scope.members.iter().map(move |server| (it, server)))
    }

    /// Returns the first note that is an alarm.
    pub fn alarm(&self) -> Option<&Note> {
        self.alarms().next()
    }

    /// Returns the notes that are alarms.
    pub fn alarms(&self) -> impl Iterator<Item = &Note> {
        self.notes.iter().filter(|it| it.level == Level::Alarm)
    }

    /// Returns the alarms of one group.
    pub fn alarms_of(&self, group: AlarmGroup) -> impl Iterator<Item = &Note> {
        self.alarms().filter(move |it| it.alarm_group() == group)
    }

    /// Returns `true` if every enabled protection is known to be able to act.
    pub fn is_protected(&self) -> bool {
        let mut existing = self
            .postgresql
            .iter()
            .filter(|it| !it.scope.keys.abandoned)
            .peekable();
        existing.peek().is_some() && existing.all(|it| it.protections.are_able)
    }

    /// Returns `true` if a member runs the write check.
    pub fn has_write_check(&self) -> bool {
        self.servers()
            .any(|(_, server)| server.write_checks.state().is_some())
    }

    /// Returns `true` if the quorum is in doubt or a server is silent, so that the verdict depends on
    /// fresh reports from the Raft peers.
    pub fn needs_peer_reports(&self) -> bool {
        let mut checks = self.postgresql.iter().flat_map(|it| &it.failover.checks);
        self.postgresql.is_empty()
            || checks.any(|it| it.name == CheckName::Quorum && it.state != CheckState::Passed)
            || self.servers().any(|(_, server)| server.stale)
    }
}

impl ScopeAssessment {
    pub(crate) fn standbys(&self) -> Standbys<'_> {
        Standbys::new(&self.scope, &self.candidacies)
    }

    /// Returns the candidacy of a server, unless it holds the leader key.
    pub fn candidacy(&self, server: &Server) -> Option<&Candidacy> {
        self.standbys().candidacy(&server.name)
    }

    /// Returns `true` if the server could take over now.
    pub fn is_ready(&self, server: &Server) -> bool {
        self.candidacy(server).is_some_and(|it| it.ready)
    }
}
