//! The Raft group: one line about the quorum, and a table of the members.

use super::Detail;
use super::layout::{Columns, Style, TABLE_WIDTH, caption, number, some};
use crate::failover::{Raft, RaftMember};
use crate::util::format::seconds;

pub(super) fn text(raft: &Raft, detail: Detail, style: Style) -> String {
    let mut out = String::new();
    if raft.members.is_empty() {
        return out;
    }
    caption(&headline(raft), &mut out);
    if !raft.quorum || !raft.votes && !raft.has_withdrawn() {
        out = style.bad(out.trim_end()) + "\n";
    }
    let titles = ["MEMBER", "ROLE", "LINK", "COMMIT", "HEARD", "VERSION"];
    let mut table = Columns::new(&titles, &[3]);
    for member in &raft.members {
        table.row(row(raft, member));
    }
    table.print(TABLE_WIDTH, style, &mut out);
    if let Some(etcd3) = raft.etcd3.filter(|_| detail == Detail::Verbose) {
        let line = format!(
            "Patroni's etcd3: leases {}, watches {}, requests {}, of which {} refused",
            etcd3.leases, etcd3.watches, etcd3.requests, etcd3.refused
        );
        caption(&line, &mut out);
    }
    out
}

fn headline(raft: &Raft) -> String {
    let spare = match (raft.quorum, raft.survives_one_more_loss) {
        (true, true) if !raft.are_lines_known() => "one may fail if the others reach each other",
        (true, true) => "one may fail",
        (true, false) => "none may fail",
        (false, _) => "NO QUORUM",
    };
    // The verdict or a note explains the reason and gives the remedy.
    let vote = match raft.reason_code() {
        Some(reason) if raft.has_withdrawn() => format!("reads only ({reason})"),
        Some(reason) => format!("has NO VOTE ({reason})"),
        None => "votes".into(),
    };
    let this = raft.etcd3.map_or("this witness", |_| "this node");
    format!(
        "Raft: term {}, {} of {} members, {spare}; {this} {vote}; COMMIT is the Raft index",
        raft.term,
        raft.reachable,
        raft.members.len()
    )
}

fn row(raft: &Raft, member: &RaftMember) -> [String; 6] {
    let witness = (member.this && raft.etcd3.is_none()).then(|| "witness".into());
    [
        match member.name.clone().or(witness) {
            Some(name) => format!("{name} ({})", member.address),
            None => member.address.clone(),
        },
        match (member.leader, member.this) {
            (true, _) => "Raft leader".into(),
            (false, true) => raft.state.to_string(),
            (false, false) => String::new(),
        },
        match (member.this, member.connected) {
            (true, _) => "this one".into(),
            (false, _) if member.is_slow => "SLOW".into(),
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
    ]
}
