//! What follows if one more machine or line of a PostgreSQL cluster fails, by the same facts as the
//! answer.

use super::checks::commits::wait_for_named_standby;
use super::checks::replication::effect_of_stalled_replay;
use super::facts::Failed;
use super::{
    FailoverAnswer, HostRole, LinkRisk, MachineRisk, Outcome, Raft, Risks, Role, Scope,
    ScopeAssessment, Seen, Server, VerdictReason, WhatIf,
};
use crate::util::format::{ms, seconds};

/// Most machines of which it is told; their lines are told of three.
const MACHINES_MAX: usize = 7;

/// An outcome, and the same in words.
type Then = (Outcome, String);

/// One machine: its server, and its member of the Raft group.
#[derive(Clone, Copy)]
struct ClusterHost<'a> {
    server: Option<&'a Server>,
    member: Option<usize>,
}

/// The machines of one PostgreSQL cluster.
struct ClusterHosts<'a> {
    raft: &'a Raft,
    scope: &'a Scope,
    assessed: &'a ScopeAssessment,
    primary: ClusterHost<'a>,
    /// The primary's first.
    all: Vec<ClusterHost<'a>>,
    /// Whether it is known which member is on which machine, or makes no difference.
    are_told_apart: bool,
}

/// Returns the predictions. There are none unless the cluster has a working primary and is not paused.
pub fn foresee(raft: &Raft, assessed: &ScopeAssessment) -> Risks {
    let Some(hosts) = ClusterHosts::of(raft, assessed) else {
        return Risks::default();
    };
    Risks {
        machines: hosts.all.iter().map(|host| hosts.machine(*host)).collect(),
        lines: match *hosts.all {
            [a, b, c] => [[a, b], [a, c], [b, c]].map(|ends| hosts.line(ends)).into(),
            _ => Vec::new(),
        },
    }
}

impl<'a> ClusterHosts<'a> {
    fn of(raft: &'a Raft, assessed: &'a ScopeAssessment) -> Option<Self> {
        let scope = &assessed.scope;
        let primary = scope
            .primary_member()
            .filter(|it| !it.stale && !it.awaits_promotion() && !scope.config.paused)?;
        let is_seen = raft.quorum && !raft.store_outdated && !scope.config.is_unreadable;
        if !is_seen || raft.members.len() > MACHINES_MAX {
            return None;
        }
        let mut servers: Vec<&Server> = scope.replicas().collect();
        servers.sort_by_key(|server| server.gone);
        let are_alike = raft.cut_lines.is_empty() && raft.members.iter().all(|it| it.counts());
        let (mut all, mut are_told_apart) = (Vec::<ClusterHost<'_>>::new(), true);
        let is_free =
            |all: &[ClusterHost<'_>], at: usize| all.iter().all(|host| host.member != Some(at));
        for server in std::iter::once(primary).chain(servers) {
            let members = raft.members_of(scope, server);
            are_told_apart &= are_alike || members.len() <= 1;
            let member = members.into_iter().find(|at| is_free(&all, *at));
            if member.is_some() || !server.gone {
                let server = Some(server);
                all.push(ClusterHost { server, member });
            }
        }
        for at in 0..raft.members.len() {
            if is_free(&all, at) {
                all.push(ClusterHost {
                    server: None,
                    member: Some(at),
                });
            }
        }
        let primary = *all.first().filter(|_| all.len() <= MACHINES_MAX)?;
        Some(Self {
            raft,
            scope,
            assessed,
            primary,
            all,
            are_told_apart,
        })
    }

    fn is_primary(&self, host: ClusterHost<'_>) -> bool {
        host.server.is_some_and(|it| self.scope.is_primary(it))
    }

    fn name(&self, host: ClusterHost<'_>) -> String {
        let member = host.member.and_then(|at| self.raft.members.get(at));
        match (host.server, member.filter(|it| !it.this)) {
            (Some(server), _) => server.name.to_string(),
            (None, Some(other)) => other.address.clone(),
            (None, None) => self.raft.subject().into(),
        }
    }

    fn is_up(&self, host: ClusterHost<'_>) -> Seen {
        let is_connected = |at: usize| self.raft.members.get(at).is_some_and(|it| it.connected);
        let heard = |at: usize| {
            let others = (0..self.raft.members.len()).filter(|other| *other != at);
            others.map(|other| self.raft.line([at, other])).max()
        };
        match (host.server, host.member) {
            (Some(server), _) if !server.stale => Seen::Yes,
            (_, Some(_)) if !self.are_told_apart => Seen::Unknown,
            (_, Some(at)) if is_connected(at) => Seen::Yes,
            (None, Some(at)) => heard(at).unwrap_or(Seen::No),
            // Whoever says otherwise: the kernel of a process that stands still accepts connections.
            _ => Seen::No,
        }
    }

    /// The members of the machines that are down already.
    fn down(&self) -> Failed {
        let down = self
            .all
            .iter()
            .filter(|host| self.is_up(**host) == Seen::No);
        down.fold(Failed::default(), |failed, host| failed.and(host.member))
    }

    fn machine(&self, host: ClusterHost<'_>) -> MachineRisk {
        let (name, up) = (self.name(host), self.is_up(host));
        let what_if = match up {
            Seen::No => has_failed(format!("{name} is down.")),
            _ if self.is_primary(host) => what_if(&format!("{name} fails"), self.failover()),
            _ => {
                let failed = self.down().and(host.member);
                what_if(
                    &format!("{name} fails"),
                    self.service(failed, host.server, true),
                )
            }
        };
        let role = match host.server {
            _ if self.is_primary(host) => HostRole::Primary,
            Some(_) => HostRole::Standby,
            None if !self.is_patroni(host) => HostRole::Witness,
            None => HostRole::Standby,
        };
        MachineRisk {
            name,
            role,
            up,
            what_if,
        }
    }

    fn is_patroni(&self, host: ClusterHost<'_>) -> bool {
        let member = host.member.and_then(|at| self.raft.members.get(at));
        member.is_some_and(|it| !it.this && (it.is_patroni() || it.version.is_none()))
    }

    fn line(&self, [one, other]: [ClusterHost<'_>; 2]) -> LinkRisk {
        let line = one.member.zip(other.member).map(<[usize; 2]>::from);
        let up = line.filter(|_| self.are_told_apart);
        let up = up.map_or(Seen::Unknown, |line| {
            match line.iter().any(|at| self.down().has(*at)) {
                true => Seen::No,
                false => self.raft.line(line),
            }
        });
        let [a, b] = [one, other].map(|host| self.name(host));
        let event = format!("the network between {a} and {b} fails");
        let failed = self.down().and_line(line);
        let standby = other.server.filter(|_| self.is_primary(one));
        LinkRisk {
            up,
            what_if: match up {
                Seen::No => has_failed(format!("{a} and {b} cannot reach each other.")),
                _ => what_if(&event, self.service(failed, standby, false)),
            },
            between: [a, b],
        }
    }

    /// The primary's machine fails: the answer.
    fn failover(&self) -> Then {
        use VerdictReason as Why;
        let (verdict, standbys) = (&self.assessed.failover, self.assessed.standbys());
        let (names, is_promoted) = (standbys.ready_names(), standbys.any(|it| it.is_promoted));
        match (verdict.answer, verdict.reason) {
            (FailoverAnswer::Yes, _) => (Outcome::Failover, format!("{names} takes over")),
            (FailoverAnswer::Unknown, _) | (_, Why::SecondPrimary) => unknown(),
            (_, Why::WritesLost | Why::FailedOver) if is_promoted => {
                (Outcome::WritesLost, "its latest writes are lost".into())
            }
            (_, Why::FailedOver) if standbys.any(|it| it.unknown) => unknown(),
            (_, Why::ReplayStalled) => {
                (Outcome::Outage, effect_of_stalled_replay(self.scope).into())
            }
            (_, Why::StrictWithoutStandby | Why::StandbyNamesWithoutStandby) => (
                Outcome::Outage,
                format!("{names} is promoted, and all writes wait"),
            ),
            _ => (Outcome::Outage, "nobody takes over".into()),
        }
    }

    /// The primary lives, and is without the `standby` if one is named. `is_dead`: that has failed, and
    /// not only its line.
    fn service(&self, failed: Failed, standby: Option<&Server>, is_dead: bool) -> Then {
        let is_lost = |server: &Server| standby.is_some_and(|it| it.name == server.name);
        let takes_over = |host: &&ClusterHost<'_>| {
            let is_ready = |it: &Server| self.assessed.is_ready(it) && !(is_dead && is_lost(it));
            let failed = failed.and(self.primary.member);
            host.server.is_some_and(is_ready) && self.raft.commits(failed, host.member) == Seen::Yes
        };
        let mut heirs = self.all.iter().filter(takes_over);
        let primary = self.name(self.primary);
        match self.raft.commits(failed, self.primary.member) {
            _ if !self.are_told_apart => unknown(),
            Seen::Unknown => unknown(),
            // It stays as long as it reaches the REST API of every server.
            Seen::No if self.scope.config.failsafe_mode && standby.is_none() => unknown(),
            Seen::No => match heirs.next() {
                Some(heir) => (
                    Outcome::Failover,
                    format!("{primary} is demoted, and {} takes over", self.name(*heir)),
                ),
                None => (
                    Outcome::Outage,
                    format!("{primary} loses the quorum, and is demoted"),
                ),
            },
            Seen::Yes => {
                let has_reserve = heirs.any(|heir| !heir.server.is_some_and(is_lost));
                let reserve = if has_reserve {
                    ""
                } else {
                    ", without redundancy"
                };
                let waits = standby.and_then(|standby| self.commits_wait(standby, is_dead));
                waits.unwrap_or_else(|| {
                    (
                        Outcome::GoesOn,
                        format!("the database stays available{reserve}"),
                    )
                })
            }
        }
    }

    /// For how long commits wait for a standby that is lost, if they do.
    fn commits_wait(&self, lost: &Server, is_dead: bool) -> Option<Then> {
        let scope = self.scope;
        let others = || scope.replicas().filter(|it| it.name != lost.name);
        let confirming = others().filter(|it| it.role == Role::QuorumStandby && !it.stale);
        let has_spare =
            scope.keys.sync.as_ref().is_some_and(|it| it.quorum > 0) && confirming.count() > 0;
        let primary = self.primary.server?;
        if wait_for_named_standby(scope, primary, others()) {
            let then = "all writes wait for it (synchronous_standby_names)";
            return Some((Outcome::Outage, then.into()));
        }
        if !scope.has_every_commit(lost) || has_spare {
            return None;
        }
        if scope.config.synchronous_mode_strict && !others().any(Server::could_be_in_sync) {
            return Some((
                Outcome::Outage,
                "all writes wait for it (synchronous_mode_strict)".into(),
            ));
        }
        let timeout = Some(ms(scope.settings.wal_sender_timeout)).filter(|timeout| *timeout > 0);
        let timeout = timeout.map(|timeout| (timeout, "wal_sender_timeout"));
        let ttl = is_dead.then_some((scope.config.ttl_s.saturating_mul(1_000), "ttl"));
        Some(match timeout.into_iter().chain(ttl).min() {
            Some((time, setting)) => {
                let time =
                    seconds(time.saturating_add(scope.config.loop_wait_s.saturating_mul(1_000)));
                (
                    Outcome::WritesWait,
                    format!("writes stop for up to {time} ({setting} and loop_wait)"),
                )
            }
            None => (
                Outcome::Outage,
                "all writes wait for it (wal_sender_timeout is 0)".into(),
            ),
        })
    }
}

fn what_if(event: &str, (outcome, then): Then) -> WhatIf {
    let sentence = format!("If {event}, {then}.");
    WhatIf { outcome, sentence }
}

fn has_failed(sentence: String) -> WhatIf {
    WhatIf {
        outcome: Outcome::Failed,
        sentence,
    }
}

fn unknown() -> Then {
    (
        Outcome::Unknown,
        "the effect cannot be predicted from this host".into(),
    )
}
