//! The texts of `topology`, `members` and `health-check`.

use super::layout::{Columns, Style, WIDTH, yes};
use super::servers::{self, address, probe};
use super::{Detail, raft};
use crate::failover::{Assessment, Probe};
use crate::probe::ProbeAnswer;
use crate::status::Overview;
use crate::util::format::bytes;

/// Returns the text of `topology`: the role and address of each member and server.
pub fn topology(overview: &Overview, style: Style) -> impl Iterator<Item = String> {
    let clusters = overview.clusters.iter();
    clusters.map(move |cluster| topology_of(cluster, style))
}

fn topology_of(cluster: &Assessment, style: Style) -> String {
    let mut out = format!("{}\n", cluster.cluster);
    let mut table = Columns::new(&["", "NAME", "ADDRESS", "STATE"], &[]);
    let raft = &cluster.raft;
    for member in &raft.members {
        let state = [
            yes(member.leader, "Raft leader, "),
            match (member.this, member.connected) {
                (true, _) => yes(raft.votes, "votes, "),
                (false, _) if member.is_slow => "link SLOW, ",
                (false, true) if member.no_vote => "link up, NO VOTE, ",
                (false, true) => "link up, ",
                (false, false) => "link DOWN, ",
            },
            yes(
                member.this && !raft.votes && !raft.has_withdrawn(),
                "NO VOTE, ",
            ),
        ]
        .concat();
        table.row([
            if member.this { "watcher" } else { "raft" }.into(),
            member.name.clone().unwrap_or_default().to_string(),
            member.address.clone(),
            state.trim_end_matches(", ").into(),
        ]);
    }
    for (scope, member) in cluster.servers() {
        let lag = member
            .wal
            .lag_bytes
            .map(|lag| format!(", {} behind", bytes(lag)));
        let state = [
            &servers::state(member),
            &*lag.unwrap_or_default(),
            "; ",
            &probe(member),
        ]
        .concat();
        table.row([
            servers::role(scope, member),
            member.name.to_string(),
            address(member),
            state,
        ]);
    }
    table.print(WIDTH, style, &mut out);
    out
}

/// Returns the text of `members`: the tables of `status --verbose`.
pub fn members(overview: &Overview, style: Style) -> impl Iterator<Item = String> {
    overview.clusters.iter().map(move |cluster| {
        let mut out = format!("{}\n", cluster.cluster);
        out += &raft::text(&cluster.raft, Detail::Verbose, style);
        for scope in &cluster.postgresql {
            out += &servers::text(scope, Detail::Verbose, style);
        }
        out
    })
}

/// Returns the text of `health-check`: the result of probing each server.
pub fn health(overview: &Overview, style: Style) -> impl Iterator<Item = String> {
    let clusters = overview.clusters.iter();
    let tables = clusters.map(move |cluster| health_of(cluster, style));
    tables.chain(std::iter::once_with(move || {
        let (healthy, total) = overview.healthy_of_all();
        let line = format!("{healthy} of {total} accept connections");
        if healthy == total && total > 0 {
            format!("{line}\n")
        } else {
            format!("{}\n", style.bad(&line))
        }
    }))
}

fn health_of(cluster: &Assessment, style: Style) -> String {
    let mut out = format!("{}\n", cluster.cluster);
    let mut table = Columns::new(&["SERVER", "ADDRESS", "ANSWER", "TIME", "MESSAGE"], &[3]);
    for (_, member) in cluster.servers() {
        let told = member.probe.as_ref();
        let latency = told.and_then(|probe| probe.latency_us);
        table.row([
            member.name.to_string(),
            address(member),
            probe(member),
            latency.map_or_else(String::new, |us| format!("{} ms", us.div_ceil(1_000))),
            told.map_or_else(String::new, message),
        ]);
    }
    table.print(WIDTH, style, &mut out);
    out
}

/// A server that rejects the probe's user is reachable, so that error is not shown.
fn message(probe: &Probe) -> String {
    let accepts = matches!(probe.answer, Some(ProbeAnswer::Accepting(_)));
    match (accepts, probe.in_recovery, &probe.login_failure) {
        (true, Some(_), _) => "reachable (logged in)".into(),
        (true, None, Some(why)) => format!("reachable (login failed: {why})"),
        (true, None, None) => "reachable (login not attempted)".into(),
        _ => probe.message().unwrap_or_default().into(),
    }
}
