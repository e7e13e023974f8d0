//! The model as text for a terminal of 80 columns. Colour only adds to what the
//! words say.

use std::fmt::Write as _;

use self::layout::{Columns, number, some, wrap, yes};
pub use self::layout::{Style, WIDTH, cut};
use super::scope::{PgMember, Scope, SyncMode};
use super::summary::{ClusterSummary, Summary};
use super::words::{self, bytes, seconds};
use super::{ClusterOverview, FailoverAnswer, Level, Overview, Raft, Remedy, Verdict, Watcher};
use crate::text::authority;

mod layout;

/// `status`: the sentence, then what it rests on. As all of these in pieces of
/// one cluster, made as they are taken, so that others can run in between.
pub fn status(overview: &Overview, style: Style) -> impl Iterator<Item = String> {
    let clusters = overview.clusters.iter().map(move |cluster| {
        let mut out = String::new();
        cluster_text(cluster, style, &mut out);
        out.push('\n');
        out
    });
    clusters.chain(std::iter::once_with(|| {
        let mut out = String::new();
        watcher(&overview.watcher, &disk(overview), &mut out);
        out
    }))
}

/// Longest name of a cluster in a list of many, in characters.
const NAME_WIDTH: usize = 24;

/// The same for the time since when its answer holds.
const SINCE_WIDTH: usize = 7;

/// `status` of several clusters: a line for each, then how to see one.
pub fn summary(summary: &Summary, style: Style) -> impl Iterator<Item = String> {
    let clusters = &summary.clusters;
    let names = clusters.iter().map(|line| line.cluster.chars().count());
    let width = names.max().unwrap_or(0).min(NAME_WIDTH);
    let lines = clusters
        .iter()
        .map(move |line| summary_line(line, width, style));
    std::iter::once_with(|| format!("{}\n\n", summary.sentence()))
        .chain(lines)
        .chain(std::iter::once_with(|| {
            let mut out = String::from("\n");
            if let Some(first) = clusters.first() {
                let name = &first.cluster;
                let _ = writeln!(out, "For all about one cluster, add: --cluster {name}\n");
            }
            watcher(&summary.watcher, "", &mut out);
            out
        }))
}

fn summary_line(line: &ClusterSummary, width: usize, style: Style) -> String {
    let name = cut(&line.cluster, width);
    let since = line.failover.since_ms.map_or_else(|| "-".into(), seconds);
    let room = WIDTH - width - SINCE_WIDTH - 6;
    let sentence = format!("{:room$}", cut(&line.sentence(), room));
    let answer = if line.is_alarming() {
        FailoverAnswer::UnderWay
    } else {
        line.failover.answer
    };
    let sentence = style.answer(answer, &sentence);
    format!("  {name:width$}  {sentence}  {since:>SINCE_WIDTH$}\n")
}

/// What stands below the answer: since when it holds, and what it assumes.
pub fn provisos(verdict: &Verdict) -> String {
    let since = verdict
        .since_ms
        .map(|since| format!("This has been the answer for {}.", seconds(since)));
    let unchecked = Some(verdict.unchecked.join("; ")).filter(|it| !it.is_empty());
    let unchecked = unchecked.map(|it| format!("Not checked from here: {it}."));
    since
        .into_iter()
        .chain(unchecked)
        .collect::<Vec<_>>()
        .join(" ")
}

fn cluster_text(cluster: &ClusterOverview, style: Style, out: &mut String) {
    let mut sentence = String::new();
    wrap(
        "",
        &format!("{}: {}", cluster.cluster, cluster.failover.sentence),
        &mut sentence,
    );
    let sentence = style.answer(cluster.failover.answer, sentence.trim_end());
    let _ = writeln!(out, "{sentence}");
    if let Some(remedy) = &cluster.failover.remedy {
        remedy_text(remedy, out);
    }
    if cluster.failover.since_ms.is_some() {
        wrap("  ", &provisos(&cluster.failover), out);
    }
    for note in &cluster.notes {
        let (mark, code) = match note.level {
            Level::Alarm => ("  ! ", "1;31"),
            Level::Warning => ("  ! ", "33"),
            Level::Advice => ("  - ", "0"),
        };
        let mut text = String::new();
        wrap(mark, &note.text, &mut text);
        out.push_str(&style.paint(code, text.trim_end()));
        out.push('\n');
        if let Some(remedy) = &note.remedy {
            remedy_text(remedy, out);
        }
    }
    for scope in cluster
        .postgresql
        .iter()
        .filter(|scope| !scope.machines.is_empty())
    {
        out.push('\n');
        for what_if in scope.what_ifs() {
            wrap("  ", &what_if.sentence, out);
        }
    }
    if !cluster.raft.members.is_empty() {
        out.push('\n');
        raft(&cluster.raft, style, out);
    }
    for scope in &cluster.postgresql {
        out.push('\n');
        scope_text(scope, style, out);
    }
}

/// What to do; a command stands on a line of its own, however long, to be pasted.
fn remedy_text(remedy: &Remedy, out: &mut String) {
    let end = if remedy.action.is_some() { ":" } else { "." };
    wrap("    ", &format!("{}{end}", remedy.advice), out);
    if let Some(action) = &remedy.action {
        let _ = writeln!(out, "      {}", action.command);
        wrap("    ", action.costs, out);
    }
}

fn raft(raft: &Raft, style: Style, out: &mut String) {
    let more = match (raft.quorum, raft.survives_one_more_loss) {
        (true, true) if !raft.are_lines_known() => {
            "a majority; one may fail if the others hear each other"
        }
        (true, true) => "a majority; one may fail",
        (true, false) => "a majority; none may fail",
        (false, _) => "NO MAJORITY",
    };
    let counted = format!(
        "{} of {} members, {more}",
        raft.reachable,
        raft.members.len()
    );
    // Why, in words and with the remedy, is the verdict's or a note's to say.
    let our_vote = match raft.reason {
        Some(reason) if raft.has_withdrawn() => format!("this witness reads only ({reason})"),
        Some(reason) => format!("this witness has NO VOTE ({reason})"),
        None => "this witness votes".into(),
    };
    let line = format!("Raft: term {}, {counted}; {our_vote}", raft.term);
    let mut text = String::new();
    wrap("  ", &line, &mut text);
    match (raft.votes || raft.has_withdrawn()) && raft.quorum {
        true => out.push_str(&text),
        false => {
            out.push_str(&style.bad(text.trim_end()));
            out.push('\n');
        }
    }
    let mut table = Columns::new(
        &["MEMBER", "ROLE", "LINK", "COMMIT", "HEARD", "VERSION"],
        &[3],
    );
    for member in &raft.members {
        table.row([
            member.address.clone(),
            match (member.leader, member.this) {
                (true, _) => "leader".into(),
                (false, true) => raft.state.into(),
                (false, false) => String::new(),
            },
            match (member.this, member.connected) {
                (true, _) => "this one".into(),
                (false, true) if member.no_vote => "no vote".into(),
                (false, true) => "up".into(),
                (false, false) => "DOWN".into(),
            },
            number(member.commit_index),
            match (member.this, member.told_ms) {
                (true, _) => "now".into(),
                (false, Some(ms)) => format!("{} ago", seconds(ms)),
                (false, None) => "-".into(),
            },
            some(member.version.as_deref()),
        ]);
    }
    table.print(style, out);
    if let Some(etcd3) = &raft.etcd3 {
        let line = format!(
            "Patroni's etcd3: leases {}, watches {}, requests {}, of which {} refused",
            etcd3.leases, etcd3.watches, etcd3.requests, etcd3.refused
        );
        wrap("  ", &line, out);
    }
}

fn scope_text(scope: &Scope, style: Style, out: &mut String) {
    let key = match (&scope.primary, &scope.leader_key) {
        (Some(name), Some(key)) => {
            let left = key.expires_in_ms.map_or_else(|| "for ever".into(), seconds);
            format!(
                "{name} holds the leader key, {left} left of {} s",
                scope.ttl_s
            )
        }
        _ => "nobody holds the leader key".into(),
    };
    let sync = match scope.synchronous_mode {
        SyncMode::Off => "asynchronous",
        SyncMode::On => "synchronous",
        SyncMode::Quorum => "quorum commit",
    };
    let more = [
        yes(scope.paused, ", PAUSED"),
        yes(scope.failsafe_mode, ", failsafe_mode"),
        yes(scope.standby_cluster, ", a standby cluster"),
    ]
    .concat();
    wrap(
        "  ",
        &format!("PostgreSQL {}: {key}; {sync}{more}", scope.scope),
        out,
    );
    let titles = [
        "SERVER", "ADDRESS", "ROLE", "STATE", "TL", "LAG", "KEY", "PROBE",
    ];
    let mut table = Columns::new(&titles, &[4, 5, 6]);
    for member in &scope.members {
        table.row([
            member.name.clone(),
            address(member),
            member.role.replace('_', " "),
            match (member.gone, member.stale) {
                (true, _) => format!("no key {}", seconds(member.key.age_ms)),
                (false, true) => format!("silent {}", seconds(member.key.age_ms)),
                (false, false) => member.state.clone(),
            },
            number(member.timeline),
            member.lag_bytes.map_or_else(String::new, bytes),
            member.key.expires_in_ms.map_or_else(|| "-".into(), seconds),
            probe(member),
        ]);
    }
    table.print(style, out);
}

fn address(member: &PgMember) -> String {
    match (&member.host, member.port) {
        (Some(host), Some(port)) => authority(host, port),
        _ => "-".into(),
    }
}

fn probe(member: &PgMember) -> String {
    let Some(probe) = &member.probe else {
        return "-".into();
    };
    let answer = match probe.answer {
        None => "not asked yet".into(),
        answer => words::answer(answer),
    };
    let old = yes(probe.stale && probe.answer.is_some(), " (old)");
    match probe.health {
        "unhealthy" => format!("{}{old}", answer.to_uppercase()),
        _ => format!("{answer}{old}"),
    }
}

/// What the clusters' folders do to their disks.
fn disk(overview: &Overview) -> String {
    let disks = || overview.clusters.iter().map(|cluster| &cluster.raft.disk);
    let sectors: u64 = disks().map(|disk| disk.sectors_today).sum();
    let last = disks().map(|disk| disk.sync_last_us).max().unwrap_or(0);
    let slowest = disks().map(|disk| disk.sync_max_us).max().unwrap_or(0);
    format!(
        "; disk: {sectors} sectors written today, fsync {} ms, slowest {} ms",
        last.div_ceil(1_000),
        slowest.div_ceil(1_000)
    )
}

fn watcher(watcher: &Watcher, disk: &str, out: &mut String) {
    for note in &watcher.notes {
        wrap("this machine: ", note, out);
    }
    let memory = watcher.memory_bytes.map_or_else(String::new, |memory| {
        let tenths = memory / 100_000;
        format!(", {}.{} MB of memory", tenths / 10, tenths % 10)
    });
    let stalled = watcher
        .stalled
        .as_ref()
        .map_or_else(String::new, |why| format!("; STALLED: {why}"));
    let line = format!(
        "pg-witness {}, up {}{memory}{disk}; clock {}{stalled}",
        watcher.version,
        seconds(watcher.uptime_s.saturating_mul(1_000)),
        watcher.time,
    );
    wrap("", &line, out);
    if let Some(cause) = watcher.start_cause {
        wrap("", &format!("This board started {cause}."), out);
    }
}

/// `topology`: who is who and where.
pub fn topology(overview: &Overview, style: Style) -> impl Iterator<Item = String> {
    let clusters = overview.clusters.iter();
    clusters.map(move |cluster| topology_of(cluster, style))
}

fn topology_of(cluster: &ClusterOverview, style: Style) -> String {
    let mut out = format!("{}\n", cluster.cluster);
    let mut table = Columns::new(&["", "NAME", "ADDRESS", "STATE"], &[]);
    let raft = &cluster.raft;
    for member in &raft.members {
        let state = [
            yes(member.leader, "leads, "),
            match (member.this, member.connected) {
                (true, _) => yes(raft.votes, "votes, "),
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
            String::new(),
            member.address.clone(),
            state.trim_end_matches(", ").into(),
        ]);
    }
    for member in cluster.postgresql.iter().flat_map(|scope| &scope.members) {
        let lag = member
            .lag_bytes
            .map(|lag| format!(", {} behind", bytes(lag)));
        let state = [
            &member.state,
            &*lag.unwrap_or_default(),
            "; ",
            &probe(member),
        ]
        .concat();
        table.row([
            member.role.replace('_', " "),
            member.name.clone(),
            address(member),
            state,
        ]);
    }
    table.print(style, &mut out);
    out
}

/// `members`: both kinds, without sentences.
pub fn members(overview: &Overview, style: Style) -> impl Iterator<Item = String> {
    overview.clusters.iter().map(move |cluster| {
        let mut out = format!("{}\n", cluster.cluster);
        raft(&cluster.raft, style, &mut out);
        for scope in &cluster.postgresql {
            scope_text(scope, style, &mut out);
        }
        out
    })
}

/// `health-check`: what the probes of every server got.
pub fn health(overview: &Overview, style: Style) -> impl Iterator<Item = String> {
    let clusters = overview.clusters.iter();
    let tables = clusters.map(move |cluster| health_of(cluster, style));
    tables.chain(std::iter::once_with(move || {
        let (healthy, total) = super::json::healthy_of_all(overview);
        let line = format!("{healthy} of {total} accept connections");
        match healthy == total && total > 0 {
            true => format!("{line}\n"),
            false => format!("{}\n", style.bad(&line)),
        }
    }))
}

fn health_of(cluster: &ClusterOverview, style: Style) -> String {
    let mut out = format!("{}\n", cluster.cluster);
    let mut table = Columns::new(&["SERVER", "ADDRESS", "ANSWER", "TIME", "MESSAGE"], &[3]);
    for member in cluster.postgresql.iter().flat_map(|scope| &scope.members) {
        let told = member.probe.as_ref();
        let latency = told.and_then(|probe| probe.latency_us);
        table.row([
            member.name.clone(),
            address(member),
            probe(member),
            latency.map_or_else(String::new, |us| format!("{} ms", us.div_ceil(1_000))),
            told.and_then(|probe| probe.message.clone())
                .unwrap_or_default(),
        ]);
    }
    table.print(style, &mut out);
    out
}
