//! Formats the output of `recover`: the evidence, the possible loss and the next steps.

use std::fmt::Write as _;

use pysyncobj::address::Address;
use pysyncobj::utility::StatusReply;

use super::servers::Reports;
use super::standing::{Answer, ServerState, Standing};
use crate::config::ClusterConfig;
use crate::driver::recover::{Choice, Inspection, Recovery};
use crate::patroni::recovery::PatroniCluster;
use crate::raft::generation::Generation;
use crate::reactor;
use crate::status::table::{Columns, Style, wrap};
use crate::transport::utility_client::NoReply;
use crate::util::format::{capital, in_sentence, lsn, ms, seconds};
use crate::util::logging::utc_seconds;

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

/// Returns the description of the newest state, of the other members and of the servers.
pub(super) fn findings(config: &ClusterConfig, found: &Inspection, reports: &Reports) -> String {
    let (name, saved) = (&config.name, found.newest());
    let host = found.source().map_or("this host", Address::as_str);
    let mut out = line(&match (saved.generation(), saved.written()) {
        (None, _) => format!("{name}: no reachable member has a Raft state."),
        (Some(_), None) => {
            format!("{name}: the newest Raft state, that of {host}, has no committed keys.")
        }
        (Some(_), Some(written)) => {
            let age = reactor::wall_clock().duration_since(written);
            format!(
                "{name}: the newest Raft state is that of {host}. Its last committed write was {} ago, at {}, and its log ends with entry {}.",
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
    let standbys = Vec::from_iter(
        cluster
            .synchronous_standbys
            .iter()
            .map(|it| in_sentence(it)),
    );
    let standbys = Some(standbys.join(", ")).filter(|it| !it.is_empty());
    let mut text = format!(
        "Last known primary of {}: {}. Synchronous standby: {}.",
        in_sentence(cluster.scope()),
        cluster
            .last_primary
            .as_deref()
            .map_or("unknown".into(), in_sentence),
        standbys.as_deref().unwrap_or("none"),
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
            in_sentence(name),
            state.role.into(),
            or_dash(state.timeline.map(|it| it.to_string())),
            or_dash(state.lsn.map(lsn)),
            state.source.into(),
        ]);
    }
    table.print(usize::MAX, Style::default(), &mut out);
    out
}

/// Returns whether each chosen server is the right one, and the list of what a recovery may lose.
pub(super) fn cost(found: &Inspection, standings: &[Standing]) -> String {
    let mut out = String::new();
    for Standing { name, answer, .. } in standings {
        let answer = match answer {
            Answer::Yes => "Yes. No other server is ahead of it.".into(),
            Answer::No(why) => format!("No. {why}"),
            Answer::Unknown(why) => format!(
                "Unknown. {why} If the other disks can be read, see pg-witness help choosing-the-primary."
            ),
        };
        out += &format!(
            "\n{}",
            line(&format!("Is {name} the right server? {answer}"))
        );
    }
    out += "\nWhat may be lost:\n";
    out += &item(
        "*",
        "Commits that the new primary lacks. Another server keeps them until it joins the new group.",
    );
    out += &item(
        "*",
        if found.clusters.iter().any(|it| it.has_config) {
            "DCS writes that this state lacks, such as a later patronictl edit-config."
        } else {
            "The dynamic configuration and the history. The primary's Patroni restores its own copy of the configuration."
        },
    );
    let mut warnings: Vec<String> = standings
        .iter()
        .flat_map(|it| it.warnings.clone())
        .collect();
    for cluster in &found.clusters {
        let scope = in_sentence(cluster.scope());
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

/// Returns the advice if this host has no known server, or if the evidence is against its `choices`.
pub(super) fn elsewhere(config: &ClusterConfig, choices: &[Choice<'_>]) -> String {
    let advice = "run this command on the server that is to be the primary";
    match (choices, &config.etcd3) {
        ([], None) => format!("this host is the witness; {advice}"),
        ([], Some(_)) => format!(
            "the server on this host is unknown, because {} does not name it; add --primary NAME",
            config.commands.patroni_file()
        ),
        _ => format!(
            "this is the wrong server; {advice}. To choose it anyway and lose commits, add --primary NAME"
        ),
    }
}

/// Returns the end of a preview that offers no recovery.
pub(super) fn unchanged(advice: &str) -> String {
    format!(
        "\n{}",
        line(&format!("Nothing was changed. {}.", capital(advice)))
    )
}

/// Returns the steps of a recovery that has not been confirmed yet. `primary` is the option's value.
pub(super) fn plan(config: &ClusterConfig, primary: Option<&str>, names: &str) -> String {
    let mut out = format!(
        "\nNothing was changed. To make {} the primary:\n",
        in_sentence(names)
    );
    out += &item(
        "1.",
        "Stop pg-witness on this host (systemctl stop pg-witness, or stop its container), and run:",
    );
    out += &format!("       {}\n", config.commands.confirm_recovery(primary));
    out + &remaining_steps(names, 2)
}

/// Returns the result of a recovery, and the remaining steps.
pub(super) fn outcome(config: &ClusterConfig, recovery: &Recovery, names: &str) -> String {
    let mut text = format!(
        "{}: recovered as generation {}, with this host as the only member. Only {} can become the primary.",
        config.name,
        recovery.generation,
        in_sentence(names)
    );
    if let Some(archive) = &recovery.archive {
        let _ = write!(text, " The old state is archived in {}.", archive.display());
    }
    let steps = remaining_steps(names, 1);
    format!("\n{}\nNext steps:\n{steps}", line(&text))
}

fn remaining_steps(names: &str, first: usize) -> String {
    let start = format!(
        "Start pg-witness on this host (systemctl start pg-witness, or start its container). Writes resume once Patroni on {} runs and its pg-witness is in the new group.",
        in_sentence(names)
    );
    let others = "Start pg-witness on the other hosts, and follow its status there. An empty host joins automatically. A host with old state needs a reset; two such hosts can have a primary of their own until they reach this one.";
    item(&format!("{first}."), &start) + &item(&format!("{}.", first + 1), others)
}
