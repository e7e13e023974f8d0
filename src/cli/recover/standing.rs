//! Decides whether the chosen server is the right primary. Pure.
//!
//! Only a running Patroni reports the end of its server's WAL. The Raft state may be outdated, so a
//! position in it is a lower bound, and a role in it is a hint.

use super::local::LocalServer;
use super::servers::Reports;
use crate::driver::recover::Choice;
use crate::patroni::ReportedRole;
use crate::patroni::recovery::PatroniCluster;
use crate::util::format::in_sentence;

/// A server's role, timeline and WAL position, and the origin of these values.
pub(super) struct ServerState {
    pub role: &'static str,
    pub timeline: Option<u64>,
    pub lsn: Option<u64>,
    /// Whether `lsn` is the current end of the WAL. A recorded LSN is only a lower bound.
    is_current: bool,
    pub source: &'static str,
}

impl ServerState {
    /// Prefers Patroni's current report to the member key.
    pub(super) fn of(cluster: &PatroniCluster, name: &str, reports: &Reports) -> Self {
        if let Some(report) = reports.get(cluster, name).filter(|it| it.is_running) {
            let role = if report.is_primary {
                "primary"
            } else {
                "replica"
            };
            return Self {
                role,
                timeline: report.timeline,
                lsn: report.written.max(report.received).max(report.replayed),
                is_current: true,
                source: "Patroni, now",
            };
        }
        let record = cluster.servers.get(name).cloned().unwrap_or_default();
        Self {
            source: record.role.map_or("none", |_| "this state"),
            role: match record.role {
                Some(ReportedRole::Primary | ReportedRole::Promoted) => "primary",
                Some(ReportedRole::StandbyLeader) => "standby leader",
                Some(ReportedRole::Replica | ReportedRole::Demoted) => "replica",
                Some(ReportedRole::Other) | None => "-",
            },
            timeline: record.timeline,
            lsn: record.lsn,
            is_current: false,
        }
    }

    fn position(&self) -> Option<(u64, u64)> {
        self.timeline.zip(self.lsn)
    }

    /// Returns the timeline and the LSN at which the WAL ends, if they are known.
    fn end(&self) -> Option<(u64, u64)> {
        self.position().filter(|_| self.is_current)
    }
}

/// Whether a server is the right primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    /// No other server is ahead of it.
    Yes,
    /// The server is the wrong one, for this reason.
    No(String),
    /// The evidence does not decide it, for this reason.
    Unknown(String),
}

/// The evidence for and against one chosen server.
pub(super) struct Standing {
    /// The server's name, as it is displayed.
    pub name: String,
    pub answer: Answer,
    /// The reasons for doubt, and the obstacles to its promotion.
    pub warnings: Vec<String>,
}

impl Standing {
    pub(super) fn of(choice: &Choice<'_>, reports: &Reports, local: &LocalServer) -> Self {
        let (cluster, name) = (choice.cluster, in_sentence(&choice.primary));
        let chosen = ServerState::of(cluster, &choice.primary, reports);
        let others = cluster.servers.keys().filter(|it| **it != choice.primary);
        let others: Vec<_> = others
            .map(|it| (it.as_str(), ServerState::of(cluster, it, reports)))
            .collect();
        let answer = if local.lacks_database(choice) {
            Answer::No(format!(
                "The data directory of {name} contains no database."
            ))
        } else {
            compare(choice, &chosen, &others)
        };
        let mut warnings = Vec::new();
        if matches!(answer, Answer::Unknown(_)) {
            let doubts = others.iter().map(|it| doubt(choice, &chosen, it));
            warnings.extend(doubts.flatten());
        }
        let recorded = || cluster.servers.get(&choice.primary)?.nofailover;
        let reported = reports
            .get(cluster, &choice.primary)
            .map(|it| it.nofailover);
        if reported.or_else(recorded) == Some(true) {
            warnings.push(format!(
                "Patroni does not promote {name} while it has the tag nofailover or a failover_priority of 0. After the recovery, the status prints the command that removes the tag."
            ));
        }
        let here = local.name_in(cluster).filter(|it| *it != choice.primary);
        if let Some(here) = here.filter(|_| reports.get(cluster, &choice.primary).is_none()) {
            warnings.push(format!(
                "The server on this host is {}, and Patroni on {name} does not respond. There will be no primary until it does. To choose the server on this host, omit --primary.",
                in_sentence(here)
            ));
        }
        Self {
            name,
            answer,
            warnings,
        }
    }

    pub(super) fn is_wrong(&self) -> bool {
        matches!(self.answer, Answer::No(_))
    }
}

fn compare(choice: &Choice<'_>, chosen: &ServerState, others: &[(&str, ServerState)]) -> Answer {
    let name = in_sentence(&choice.primary);
    let hint = if choice.is_last_primary() {
        format!(" {name} was the last known primary.")
    } else {
        String::new()
    };
    let ahead = others.iter().find(|(_, it)| it.position() > chosen.end());
    if let Some((ahead, _)) = ahead.filter(|_| chosen.end().is_some()) {
        return Answer::No(format!("{} is ahead of {name}.", in_sentence(ahead)));
    }
    let is_behind = |other: &ServerState| other.end().is_some() && other.end() <= chosen.position();
    match others.iter().find(|(_, other)| !is_behind(other)) {
        _ if choice.cluster.servers.is_empty() => Answer::Unknown("No server is known.".into()),
        None => Answer::Yes,
        Some((other, state)) => {
            let silent = state.end().map_or_else(|| in_sentence(other), |_| name);
            Answer::Unknown(format!(
                "Patroni on {silent} reports no WAL position, so the servers cannot be compared.{hint}"
            ))
        }
    }
}

/// Returns the reason to suspect that the chosen server lacks commits of another.
fn doubt(choice: &Choice<'_>, chosen: &ServerState, other: &(&str, ServerState)) -> Option<String> {
    let (cluster, primary, name) = (
        choice.cluster,
        in_sentence(&choice.primary),
        in_sentence(other.0),
    );
    let timelines = other.1.timeline.zip(chosen.timeline);
    if timelines.is_some_and(|(other, chosen)| other > chosen) {
        Some(format!(
            "{name} is on a later timeline than the last known one of {primary}."
        ))
    } else if cluster.last_primary.as_deref() != Some(other.0)
        || timelines.is_some_and(|(other, chosen)| other < chosen)
    {
        None
    } else if cluster.synchronous_standbys.contains(&choice.primary) {
        Some(format!(
            "{name} was the last known primary, and may have committed without {primary} since this state was written. Recover on {name} unless it is lost or its WAL is behind."
        ))
    } else {
        Some(format!(
            "According to this state, {primary} was not a synchronous standby of {name}, and may lack acknowledged commits."
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::patroni::recovery::clusters;
    use crate::probe::rest_api::PatroniAnswer;

    /// Returns the answers and the number of warnings for pg1, the last known primary, and for pg2.
    /// `running` has the name, timeline and LSN of each server whose Patroni responds.
    fn standings(running: &[(&str, u64, u64)]) -> [String; 2] {
        let keys = [
            (
                "/service/a/sync",
                r#"{"leader":"pg1","sync_standby":"pg2"}"#,
            ),
            (
                "/service/a/members/pg1",
                r#"{"timeline":1,"xlog_location":100}"#,
            ),
            (
                "/service/a/members/pg2",
                r#"{"timeline":1,"xlog_location":110}"#,
            ),
        ];
        let cluster = &clusters(keys.into_iter())[0];
        let mut reports = Reports::default();
        for &(name, timeline, lsn) in running {
            let report = PatroniAnswer {
                is_running: true,
                timeline: Some(timeline),
                replayed: Some(lsn),
                ..PatroniAnswer::default()
            };
            reports.insert(&cluster.path, name, report.into());
        }
        ["pg1", "pg2"].map(|name| {
            let primary = name.into();
            let choice = Choice { cluster, primary };
            let standing = Standing::of(&choice, &reports, &LocalServer::default());
            let word = match standing.answer {
                Answer::Yes => "yes",
                Answer::No(_) => "no",
                Answer::Unknown(_) => "unknown",
            };
            format!("{word}{}", "!".repeat(standing.warnings.len()))
        })
    }

    #[test]
    fn last_primary_is_preferred_while_the_end_of_its_wal_is_unknown() {
        for running in [&[][..], &[("pg2", 1, 200)]] {
            assert_eq!(standings(running), ["unknown", "unknown!"]);
        }
        assert_eq!(standings(&[("pg2", 2, 90)]), ["unknown!", "unknown"]);
    }

    #[test]
    fn only_an_end_of_wal_decides() {
        assert_eq!(
            standings(&[("pg1", 2, 150), ("pg2", 2, 200)]),
            ["no", "yes"]
        );
        assert_eq!(
            standings(&[("pg1", 1, 300), ("pg2", 2, 200)]),
            ["no", "yes"]
        );
        assert_eq!(
            standings(&[("pg1", 1, 200), ("pg2", 1, 200)]),
            ["yes", "yes"]
        );
        // A recorded position is a lower bound.
        assert_eq!(standings(&[("pg1", 1, 105)]), ["no", "yes"]);
    }
}
