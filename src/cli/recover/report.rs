//! Formats the output of `recover`: the evidence, the possible loss and the next steps.

use std::cmp::Ordering;
use std::fmt::Write as _;

use pysyncobj::address::Address;
use pysyncobj::utility::StatusReply;

use super::servers::Reports;
use crate::config::ClusterConfig;
use crate::driver::recover::{Choice, Inspection, Recovery};
use crate::patroni::ReportedRole;
use crate::patroni::recovery::PatroniCluster;
use crate::raft::generation::Generation;
use crate::reactor;
use crate::status::table::{Columns, Style, wrap};
use crate::transport::utility_client::NoReply;
use crate::util::format::{lsn, ms, seconds, shown};
use crate::util::logging::utc_seconds;

/// A server's role, timeline and WAL position, and the origin of these values.
struct ServerState {
    role: &'static str,
    timeline: Option<u64>,
    lsn: Option<u64>,
    /// Whether `lsn` is the current end of the WAL. A recorded LSN is only a lower bound.
    is_current: bool,
    source: &'static str,
}

impl ServerState {
    /// Prefers Patroni's current report to the member key.
    fn of(cluster: &PatroniCluster, name: &str, reports: &Reports) -> Self {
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

    /// Compares this server's position with the end of the other's WAL, if that is known.
    fn compare(&self, other: &Self) -> Option<Ordering> {
        match self.timeline?.cmp(&other.timeline?) {
            Ordering::Equal if other.is_current => Some(self.lsn?.cmp(&other.lsn?)),
            Ordering::Equal => None,
            order => Some(order),
        }
    }
}

fn line(text: &str) -> String {
    indented("", text)
}

fn item(marker: &str, text: &str) -> String {
    indented(&format!("  {marker} "), text)
}

fn indented(indent: &str, text: &str) -> String {
    let mut out = String::new();
    wrap(indent, text, &mut out);
    out
}

fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".into())
}

/// Returns the description of the local state, of the other members and of the servers.
pub(super) fn findings(config: &ClusterConfig, found: &Inspection, reports: &Reports) -> String {
    let (name, saved) = (&config.name, &found.saved);
    let mut out = line(&match (saved.generation(), saved.written()) {
        (None, _) => format!("{name}: the Raft state of this host is empty."),
        (Some(_), None) => format!("{name}: the Raft state of this host has no committed keys."),
        (Some(_), Some(written)) => {
            let age = reactor::wall_clock().duration_since(written);
            format!(
                "{name}: the last committed write in the Raft state of this host was {} ago, at {}. The log ends with entry {}.",
                seconds(ms(age.unwrap_or_default())),
                utc_seconds(written),
                saved.last().index
            )
        }
    });
    let mut members = Columns::new(&["OTHER MEMBER", "STATE"], &[]);
    for (address, reply) in &found.peers {
        members.row([address.to_string(), describe(config, address, reply)]);
    }
    out.push('\n');
    members.print(usize::MAX, Style::default(), &mut out);
    for cluster in found.clusters.iter().filter(|it| !it.servers.is_empty()) {
        out.push('\n');
        out += &servers(cluster, reports);
    }
    out
}

fn describe(
    config: &ClusterConfig,
    peer: &Address,
    reply: &Result<StatusReply, NoReply>,
) -> String {
    match reply {
        Ok(status) if Generation::reported_in(status).is_none() => "empty".into(),
        Ok(status) => format!("has committed entry {}", status.commit_idx),
        Err(_) if !config.partner_addrs.contains(peer) => "no reply; not in partner_addrs".into(),
        Err(error) if error.is_refusal() => "pg-witness is not running".into(),
        Err(_) => "no reply".into(),
    }
}

fn servers(cluster: &PatroniCluster, reports: &Reports) -> String {
    let standbys = Some(cluster.synchronous_standbys.join(", ")).filter(|it| !it.is_empty());
    let known = |text: Option<&str>, other: &str| text.map_or(other.into(), shown);
    let mut text = format!(
        "Last known primary of {}: {}. Synchronous standby: {}.",
        shown(cluster.scope()),
        known(cluster.last_primary.as_deref(), "unknown"),
        known(standbys.as_deref(), "none"),
    );
    if let Some(position) = cluster.lsn {
        let timeline = cluster.timeline.unwrap_or(1);
        let _ = write!(
            text,
            " Last known LSN: {} on timeline {timeline}.",
            lsn(position)
        );
    }
    let mut out = line(&text) + "\n";
    let mut table = Columns::new(&["SERVER", "ROLE", "TIMELINE", "LSN", "SOURCE"], &[2, 3]);
    for name in cluster.servers.keys() {
        let state = ServerState::of(cluster, name, reports);
        table.row([
            shown(name),
            state.role.into(),
            or_dash(state.timeline.map(|it| it.to_string())),
            or_dash(state.lsn.map(lsn)),
            state.source.into(),
        ]);
    }
    table.print(usize::MAX, Style::default(), &mut out);
    out
}

/// Returns the list of what a recovery may lose, with the warnings about each choice.
pub(super) fn cost(found: &Inspection, choices: &[Choice<'_>], reports: &Reports) -> String {
    let mut out = String::from("\nWhat may be lost:\n");
    out += &item(
        "*",
        "Commits that the confirmed primary lacks. The other servers are rewound to it.",
    );
    out += &item(
        "*",
        if found.clusters.iter().any(|it| it.has_config) {
            "DCS writes that this state lacks, such as a later patronictl edit-config."
        } else {
            "The dynamic configuration and the history. The primary's Patroni restores its own copy of the configuration."
        },
    );
    let mut warnings: Vec<String> = choices.iter().flat_map(|it| doubts(it, reports)).collect();
    for cluster in &found.clusters {
        let scope = shown(cluster.scope());
        warnings.extend(cluster.is_paused.then(|| {
            format!("{scope} is paused, so Patroni neither starts nor demotes a server. Stop any other primary yourself.")
        }));
        warnings.extend(cluster.is_strict.then(|| {
            format!("{scope} has synchronous_mode_strict, so commits wait until a standby streams.")
        }));
    }
    for warning in warnings {
        out += &format!("\n{}", line(&format!("WARNING: {warning}")));
    }
    out
}

/// Returns the reasons to suspect that the chosen server lacks commits.
fn doubts(choice: &Choice<'_>, reports: &Reports) -> Vec<String> {
    let (cluster, primary) = (choice.cluster, shown(&choice.primary));
    let chosen = ServerState::of(cluster, &choice.primary, reports);
    let doubt = |name: &String| {
        let other = ServerState::of(cluster, name, reports);
        let was_primary = cluster.last_primary.as_ref() == Some(name);
        let name = shown(name);
        if other.compare(&chosen) == Some(Ordering::Greater) {
            Some(format!("{name} is ahead of {primary}."))
        } else if !was_primary || chosen.compare(&other).is_some_and(Ordering::is_ge) {
            None
        } else if cluster.synchronous_standbys.contains(&choice.primary) {
            Some(format!(
                "{name} was the last known primary, and may have committed without {primary} since this state was written. Choose {name} unless its data is lost or its WAL is behind."
            ))
        } else {
            Some(format!(
                "According to this state, {primary} was not a synchronous standby of {name}, and may lack acknowledged commits."
            ))
        }
    };
    let others = cluster.servers.keys().filter(|it| **it != choice.primary);
    others.filter_map(doubt).collect()
}

/// Returns the steps of a recovery that has not been confirmed yet.
pub(super) fn plan(config: &ClusterConfig, names: Option<&str>) -> String {
    let command = config.commands.confirm_recovery(names.unwrap_or("NAME"));
    let mut out = String::from("\nNothing was changed. To recover:\n");
    out += &item(
        "1.",
        "Choose the primary: the last known primary, unless another server has a higher timeline, or the same timeline and a later end of WAL. A server whose source is not Patroni may be far ahead of this state; pg-witness help recovery shows how to read the end of its WAL.",
    );
    out += &item(
        "2.",
        "Stop pg-witness on this host (systemctl stop pg-witness), and run:",
    );
    out += &format!("       {command}\n");
    out + &remaining_steps(config, names, 3)
}

/// Returns the result of a recovery, and the remaining steps.
pub(super) fn outcome(config: &ClusterConfig, recovery: &Recovery, names: &str) -> String {
    let mut text = format!(
        "{}: recovered as generation {}, with this host as the only member. Only {} can become the primary.",
        config.name,
        recovery.generation,
        shown(names)
    );
    if let Some(archive) = &recovery.archive {
        let _ = write!(text, " The old state is archived in {}.", archive.display());
    }
    let steps = remaining_steps(config, Some(names), 1);
    format!("\n{}\nNext steps:\n{steps}", line(&text))
}

fn remaining_steps(config: &ClusterConfig, names: Option<&str>, first: usize) -> String {
    let primary = names.map_or("the primary".into(), shown);
    let start = format!(
        "Start pg-witness on this host. Writes resume once Patroni on {primary} runs and its pg-witness is in the new group."
    );
    let reset = "Start pg-witness on the other hosts. An empty host joins automatically. Only if the status here reports a host as an old member, stop pg-witness there, run this command, and start it again:";
    let mut out = item(&format!("{first}."), &start);
    out += &item(&format!("{}.", first + 1), reset);
    out += &format!("       {}\n\n", config.commands.reset_elsewhere());
    out + &line(
        "Old members must stay off, or be reset as soon as they start. The new group ignores them, but two of them could form a quorum of their own and cause split brain.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::patroni::recovery::clusters;
    use crate::probe::rest_api::PatroniAnswer;

    /// Returns the warnings against pg1 and against pg2. `running` has the name, timeline and LSN of each
    /// server whose Patroni responds.
    fn warnings(running: &[(&str, u64, u64)]) -> [String; 2] {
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
            doubts(&Choice { cluster, primary }, &reports).concat()
        })
    }

    #[test]
    fn last_primary_is_preferred_while_the_end_of_its_wal_is_unknown() {
        for running in [&[][..], &[("pg2", 1, 200)]] {
            let [pg1, pg2] = warnings(running);
            assert_eq!(pg1, "");
            assert!(pg2.starts_with("pg1 was the last known primary"), "{pg2}");
        }
    }

    #[test]
    fn higher_timeline_or_later_end_of_wal_overrides_the_last_primary() {
        let prefers_pg2 = ["pg2 is ahead of pg1.", ""];
        assert_eq!(warnings(&[("pg2", 2, 90)]), prefers_pg2);
        assert_eq!(warnings(&[("pg1", 2, 150), ("pg2", 2, 200)]), prefers_pg2);
        assert_eq!(warnings(&[("pg1", 1, 200), ("pg2", 1, 200)]), ["", ""]);
    }
}
