//! `pg-witness migrate`: moves the Patroni of this server from `raft` to `etcd3`, or back. It
//! looks at the server and its Raft group, prints the steps with the next one, and writes the
//! configuration files when it is told to. It starts and stops nothing.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use pysyncobj::Key;
use pysyncobj::address::Address;
use pysyncobj::utility::{PG_WITNESS, SERVES_ETCD3, StatusReply, UtilityRequest};

use self::args::MigrateArgs;
use self::files::Files;
use self::plan::{LocalMember, MigrationStep, PatroniStore, Situation};
use super::check_config::check::{ANSWER_TIME, CheckResult};
use super::check_config::online;
use super::check_config::ports;
use super::failure;
use super::failure::Failure;
use super::output::print;
use crate::api::http::client::PagePlace;
use crate::config::{ADDING_PASSWORDS, DEFAULT_FILE, Env, PatroniServer};
use crate::driver::derive_keys;
use crate::member::eligibility::passwords::Exposure;
use crate::reactor::{self, Instant, Timer};
use crate::transport::utility_client::ask_or_why;
use crate::util::text::shell_word;

mod access;
pub(super) mod args;
mod edit;
mod files;
mod ownership;
mod patroni;
mod plan;
mod postmaster;
mod template;

/// Longest that the group may take to elect a leader, and the pause between two looks.
const ELECTION_TIME: Duration = Duration::from_secs(15);
const ELECTION_PAUSE: Duration = Duration::from_millis(500);

/// Without it Patroni leaves out the section `etcd3`, says nothing, and takes `raft`.
const ETCD_PACKAGE: &str = "Patroni needs the Python package python-etcd for etcd3:\n\
                            apt install python3-etcd, or pip install 'patroni[etcd3]'.";

/// Why `failsafe_mode` is proposed.
const FAILSAFE_MODE: &str = "Advice: with etcd3, Patroni demotes the primary when pg-witness on its host is down.\n\
     failsafe_mode (Patroni 3.0 and later) prevents that while the primary reaches\n\
     every other Patroni. To enable it, run once for the cluster:";

/// A migrated cluster lacks the protections that `new-cluster` sets up.
const PROTECTIONS: &str = "\nAdd the seal, without which the witness can run commands on the servers:\n\n      \
     pg-witness help adding-the-seal\n\n\
     To finish, add the login and the commit guard, unless the cluster has them.\n\
     Without them, a failover can lose commits despite synchronous_mode. See:\n\n      \
     pg-witness help adding-the-login-and-the-commit-guard\n";

/// What was found on this server and in its group.
struct Findings {
    checks: Vec<CheckResult>,
    situation: Situation,
    /// The other servers whose Patroni has not moved.
    left: Vec<String>,
    /// Whether the cluster's dynamic configuration is known to say nothing of `failsafe_mode`.
    lacks_failsafe_mode: bool,
    /// The passwords that the group lacks, once it has no PySyncObj member.
    exposure: Option<Exposure>,
}

/// Looks, writes the files if it is told to, and prints the steps.
pub(super) fn main(order: &MigrateArgs, env: &Env) -> Result<ExitCode, Failure> {
    let files = Files::read(order, env)?;
    let mut findings = reactor::block_on(look(order.target, &files));
    let mut next = findings.situation.next();
    if !findings.situation.is_written {
        let obstacles = files.obstacles(order, findings.situation.member, env);
        findings
            .checks
            .extend(obstacles.into_iter().map(CheckResult::bad));
    }
    if next.is_some() {
        let data_dir = PatroniServer::read(&order.patroni).and_then(|server| server.data_dir);
        let check = data_dir.and_then(|data_dir| postmaster::unrecognized(&data_dir));
        findings.checks.extend(check);
    }
    for check in &findings.checks {
        print(&check.line());
    }
    if order.target == PatroniStore::Etcd3 {
        print(&advice(order, &findings, env));
    }
    print(&files.restrictions(order.target));
    // Once the files are written, the server is without a member until the steps are done.
    if next.is_some_and(|step| step <= MigrationStep::Write) {
        if findings.checks.iter().any(|check| !check.is_good) {
            print("\nNothing was changed. Repair what failed, and run this command again.\n");
            return Ok(failure::EXIT_FAILED.into());
        }
        print(&template::warning(
            order.target,
            &files.etcd3,
            files.patroni.header(),
        ));
        if order.writes && next == Some(MigrationStep::Write) {
            files.write(order, env)?;
            findings.situation.is_written = true;
            next = findings.situation.next();
        } else if order.writes {
            print(&format!("\n{}", steps(order, next)));
            return Err(Failure::Failed(
                "nothing was written; complete the earlier steps first".into(),
            ));
        }
    }
    print(&format!("\n{}", steps(order, next)));
    if next.is_none() {
        print(&end(order, &findings));
    }
    Ok(ExitCode::SUCCESS)
}

/// What Patroni lacks for `etcd3`, in paragraphs. None of it is a step: scripts carry those out.
fn advice(order: &MigrateArgs, findings: &Findings, env: &Env) -> String {
    let mut text = String::new();
    if findings.situation.next().is_some() && !patroni::has_python_etcd(env) {
        text += &format!("\n{ETCD_PACKAGE}\n");
    }
    if findings.lacks_failsafe_mode {
        let file = shell_word(&order.patroni.to_string_lossy());
        text += &format!(
            "\n{FAILSAFE_MODE}\n\n    patronictl -c {file} edit-config --force --quiet -s failsafe_mode=true\n"
        );
    }
    text
}

/// The steps, those that are done and the next one marked.
fn steps(order: &MigrateArgs, next: Option<MigrationStep>) -> String {
    let store = match order.target {
        PatroniStore::Raft => "raft",
        PatroniStore::Etcd3 => "etcd3",
    };
    let mut text = format!("Steps to switch this server's Patroni to {store}:\n\n");
    let mut mark = "done";
    for step in order.target.steps() {
        mark = match (next == Some(step), mark) {
            (true, _) => "next",
            (false, "done") => "done",
            (false, _) => "",
        };
        text += &format!("{mark:<6}{}\n", command(order, step));
    }
    text
}

/// A step as a command line.
fn command(order: &MigrateArgs, step: MigrationStep) -> String {
    let file = shell_word(&order.patroni.to_string_lossy());
    let this = |option: &str| {
        let mut line = format!("pg-witness migrate {option}");
        if order.target == PatroniStore::Raft {
            line += "--back ";
        }
        if order.config != Path::new(DEFAULT_FILE) {
            line += &format!("--config {} ", shell_word(&order.config.to_string_lossy()));
        }
        line + &file
    };
    match step {
        MigrationStep::Pause => format!("patronictl -c {file} pause --wait"),
        MigrationStep::StopPatroni => format!("systemctl stop {}", order.unit()),
        MigrationStep::StopWitness => "systemctl disable --now pg-witness".into(),
        MigrationStep::Write => this("--write "),
        MigrationStep::StartWitness => "systemctl enable --now pg-witness".into(),
        MigrationStep::AwaitVote => this("") + "   # repeat until this step is done",
        MigrationStep::StartPatroni => format!("systemctl start {}", order.unit()),
    }
}

/// What is left when this server has moved.
fn end(order: &MigrateArgs, findings: &Findings) -> String {
    if !findings.left.is_empty() {
        let others = findings.left.join(", ");
        return format!("\nThis server has moved. Run the same command on {others}.\n");
    }
    let file = shell_word(&order.patroni.to_string_lossy());
    let text = match findings.situation.is_paused {
        Some(false) => "\nAll servers have moved.\n".into(),
        _ => format!(
            "\nAll servers have moved. End the pause:\n\n      patronictl -c {file} resume --wait\n"
        ),
    };
    match order.target {
        PatroniStore::Etcd3 => text + PROTECTIONS + &passwords_step(findings.exposure.as_ref()),
        PatroniStore::Raft => text,
    }
}

/// Returns the last step for a group that lacks a password.
fn passwords_step(exposure: Option<&Exposure>) -> String {
    exposure.map_or_else(String::new, |exposure| {
        format!(
            "\nThe status raises an alarm, because {exposure}.\n\
             Others can therefore run commands as postgres. These steps end that, and interrupt no writes:\n\n      \
             {ADDING_PASSWORDS}\n"
        )
    })
}

/// Looks at this server and asks all members of its group.
async fn look(target: PatroniStore, files: &Files) -> Findings {
    let raft = &files.raft;
    let keys = derive_keys(files.raft_password().cloned()).await;
    let mut checks = Vec::new();
    if raft.partner_addrs.len() < 2 {
        checks.push(CheckResult::bad(
            "group: partner_addrs lists only one member, so stopping this server would lose the \
             quorum; add the witness to partner_addrs"
                .into(),
        ));
    }
    if files.own.is_some() && files.member().is_none() {
        checks.push(CheckResult::bad(format!(
            "pg-witness: its configuration on this server has no cluster with self_addr {} and an \
             etcd3 section; add one (see pg-witness help the-etcd3-port)",
            raft.self_addr
        )));
    }
    let others = partners(&raft.partner_addrs, &keys, &mut checks).await;
    let (member, is_current) = local_member(files, &keys, &others, &mut checks).await;
    if target == PatroniStore::Etcd3 {
        let is_ours = member == LocalMember::PgWitness;
        checks
            .push(ports::store(&files.listen(), files.store_tls(), &raft.self_addr, is_ours).await);
    }
    let (patroni_runs, is_paused) = patroni::state(files, &mut checks).await;
    let can_be_asked = target == PatroniStore::Etcd3 && is_paused.is_some();
    let has_to_move = |other: &&StatusReply| match target {
        PatroniStore::Etcd3 => !other.version.starts_with(PG_WITNESS),
        PatroniStore::Raft => other.version.ends_with(SERVES_ETCD3),
    };
    let left = others.iter().filter(has_to_move);
    Findings {
        left: left
            .filter_map(|other| Some(other.this.as_ref()?.host().to_owned()))
            .collect(),
        lacks_failsafe_mode: can_be_asked && patroni::lacks_failsafe_mode(files).await,
        exposure: files.member().and_then(|it| Exposure::seen_by(it, &others)),
        checks,
        situation: Situation {
            target,
            is_written: files.is_written(target),
            member,
            is_current,
            patroni_runs,
            is_paused,
        },
    }
}

/// What the other members say. Whoever has just stopped this server's Patroni may have stopped the
/// leader: they have time to elect another.
async fn partners(
    addresses: &[Address],
    keys: &[Arc<Key>],
    checks: &mut Vec<CheckResult>,
) -> Vec<StatusReply> {
    let start = Instant::now();
    loop {
        let (mut found, mut others) = (Vec::new(), Vec::new());
        for partner in addresses.iter().cloned() {
            let (check, status) = online::partner(partner, keys.to_vec()).await;
            found.push(check);
            others.extend(status);
        }
        let has_leader = others.iter().any(|other| other.leader.is_some());
        if !has_leader && start.elapsed() < ELECTION_TIME {
            Timer::after(ELECTION_PAUSE).await;
            continue;
        }
        checks.append(&mut found);
        if !has_leader {
            checks.push(CheckResult::bad(
                "group: there is no Raft leader; run this command again when a majority of the \
                 members is up"
                    .into(),
            ));
        }
        return others;
    }
}

/// Who is the member on this server, and whether it has a vote and the data of the others.
async fn local_member(
    files: &Files,
    keys: &[Arc<Key>],
    others: &[StatusReply],
    checks: &mut Vec<CheckResult>,
) -> (LocalMember, bool) {
    let address = &files.raft.self_addr;
    let reply = ask_or_why(address, keys, UtilityRequest::Status, ANSWER_TIME).await;
    let status = match reply.map(|reply| StatusReply::decode(&reply)) {
        Ok(Ok(status)) => status,
        Err(error) if error.is_refusal() => return (LocalMember::Absent, false),
        Err(error) => {
            checks.push(CheckResult::bad(format!("member {address} {error}")));
            return (LocalMember::Absent, false);
        }
        Ok(Err(error)) => {
            checks.push(CheckResult::bad(format!("member {address}: {error}")));
            return (LocalMember::Absent, false);
        }
    };
    let committed = others.iter().map(|other| other.commit_idx).max();
    let has_data = status.has_quorum && Some(status.commit_idx) >= committed;
    match status.version.starts_with(PG_WITNESS) {
        true => (LocalMember::PgWitness, has_data && votes(files).await),
        false => (LocalMember::Patroni, has_data),
    }
}

/// Whether pg-witness on this server says that its vote counts.
async fn votes(files: &Files) -> bool {
    let Some(http) = files.own.as_ref().and_then(|own| own.http.as_ref()) else {
        return true;
    };
    let response = PagePlace::of(http).ask("GET", "/readyz").await;
    response.is_ok_and(|response| response.code == 200)
}

#[cfg(test)]
mod tests;
