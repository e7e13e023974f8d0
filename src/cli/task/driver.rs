//! Decides which step of a plan is next, and what follows a failure. Pure: a [`Site`] performs each request.
//!
//! The hosts record the progress, so this module has no state that an interruption could lose. It believes no
//! record of the witness.

use std::collections::BTreeSet;

use super::plan::{Host, Kind, Plan, Role, Step};
use super::text;

/// The number of times that the servers are asked whether one has a step's role, as during a failover.
const ROLE_ATTEMPTS: u32 = 40;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request<'a> {
    /// Returns the ID of the host's task and the names of its finished steps, one on each line, or nothing.
    Inspect,
    /// Copies the host's files, and begins the task there.
    Begin,
    /// Takes the task over from any other command.
    Resume,
    Perform(&'a str),
    End,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum HostError {
    Unreachable(String),
    /// The host does not have the step's role.
    NotHere,
    Failed(String),
}

/// The hosts and the operator.
pub(super) trait Site {
    fn request(
        &mut self,
        plan: &Plan,
        host: &Host,
        request: Request<'_>,
    ) -> Result<String, HostError>;
    fn say(&mut self, text: &str);
    /// Returns `true` if the operator agrees to what was said.
    fn confirm(&mut self) -> bool;
    /// Writes the files that the operator keeps.
    fn keep(&mut self, plan: &Plan) -> Result<(), String>;
    /// Lets a failover proceed for a moment.
    fn pause(&mut self);
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Finished,
    /// The operator must act, and then repeat the command.
    Stopped,
}

/// A host that has the task, and the steps that it has finished.
type Progress<'a> = (&'a Host, BTreeSet<String>);

const DECLINED: &str = "nothing was changed. To proceed without the question, add --yes";

/// Begins or continues a task.
pub(super) fn run(plan: &Plan, site: &mut impl Site) -> Result<Outcome, String> {
    let mut begun = Vec::new();
    for host in &plan.hosts {
        begun.extend(inspect(plan, host, site).map_err(|it| text::unusable(host, &it))?);
    }
    if plan.reversal.first().is_some_and(|it| is_done(it, &begun)) {
        return Err("the return to the standby has begun; finish it with pg-witness cluster abandon --accept-loss".into());
    }
    let next = plan
        .steps
        .iter()
        .rposition(|it| is_done(it, &begun))
        .map_or(0, |it| it + 1);
    site.say(&text::overview(plan, next));
    site.confirm().ok_or(DECLINED)?;
    let mut owned = Vec::new();
    for host in &plan.hosts {
        let request = match begun.iter().any(|it| it.0.name == host.name) {
            true => Request::Resume,
            false if next == plan.steps.len() => continue,
            false => Request::Begin,
        };
        match site.request(plan, host, request) {
            Ok(_) => owned.push(host),
            // Another task has just begun there, or this is the wrong host.
            Err(error @ HostError::Failed(_)) if next == 0 => {
                return Err(give_up(plan, &owned, &text::unusable(host, &error), site));
            }
            Err(error) => return Err(text::unusable(host, &error) + &text::way_on(plan)),
        }
    }
    let mut has_kept = false;
    for (index, step) in plan.steps.iter().enumerate().skip(next) {
        if step.kind != Kind::Check && !std::mem::replace(&mut has_kept, true) {
            site.keep(plan)
                .map_err(|why| why + "." + &text::way_on(plan))?;
        }
        site.say(&text::progress(&plan.steps, index));
        // The text precedes the record, so that an interruption cannot skip it.
        if let Kind::Stop(instructions) = &step.kind {
            site.say(&text::stop(instructions));
        }
        match perform(plan, step, &owned, site) {
            Ok(()) if matches!(step.kind, Kind::Stop(_)) => return Ok(Outcome::Stopped),
            Ok(()) => {}
            Err((host, error @ HostError::Failed(_))) if step.kind == Kind::Check => {
                return Err(give_up(
                    plan,
                    &owned,
                    &text::failure(step, host, &error),
                    site,
                ));
            }
            Err((host, error)) => {
                return Err(text::failure(step, host, &error) + &text::way_on(plan));
            }
        }
    }
    end(plan, &owned, site)?;
    site.say(&format!("\n{}", plan.conclusion));
    Ok(Outcome::Finished)
}

/// Ends an unfinished task on the hosts that respond.
pub(super) fn abandon(plan: &Plan, steps: &[Step], site: &mut impl Site) -> Result<(), String> {
    let (mut owned, mut absent) = (Vec::new(), String::new());
    for host in &plan.hosts {
        match inspect(plan, host, site) {
            Ok(progress) => owned.extend(progress.map(|it| it.0)),
            Err(error) => absent += &text::omitted(plan, host, &error),
        }
    }
    site.say(&(text::abandonment(plan, steps) + &absent));
    site.confirm().ok_or(DECLINED)?;
    for host in &owned {
        site.request(plan, host, Request::Resume)
            .map_err(|it| text::unusable(host, &it))?;
    }
    for (index, step) in steps.iter().enumerate() {
        // A step for a role is never omitted, because the absent server may have that role.
        if step.hosts.len() > 1 || owned.iter().any(|it| step.hosts.contains(&it.name)) {
            site.say(&text::progress(steps, index));
            perform(plan, step, &owned, site).map_err(|(host, error)| {
                text::failure(step, host, &error) + "\nThe task is not abandoned."
            })?;
        }
    }
    end(plan, &owned, site)?;
    site.say(&format!("\nThe task is abandoned.\n{absent}"));
    Ok(())
}

/// Returns `None` if the task has not begun on `host`, and fails if another one has.
fn inspect<'a>(
    plan: &Plan,
    host: &'a Host,
    site: &mut impl Site,
) -> Result<Option<Progress<'a>>, HostError> {
    let reply = site.request(plan, host, Request::Inspect)?;
    let mut lines = reply.lines();
    match lines.next() {
        None => Ok(None),
        Some(id) if id == plan.id => Ok(Some((host, lines.map(String::from).collect()))),
        Some(_) => Err(HostError::Failed(text::other_task(plan, host))),
    }
}

fn is_done(step: &Step, begun: &[Progress<'_>]) -> bool {
    let mut trusted = begun.iter().filter(|it| it.0.role != Role::Witness);
    trusted.any(|(host, done)| step.hosts.contains(&host.name) && done.contains(&step.name))
}

/// Performs a step on the first of `hosts` that accepts it. An error has the host that has failed, if one has.
fn perform<'a>(
    plan: &Plan,
    step: &Step,
    hosts: &[&'a Host],
    site: &mut impl Site,
) -> Result<(), (Option<&'a Host>, HostError)> {
    for _ in 0..ROLE_ATTEMPTS {
        for host in hosts.iter().filter(|it| step.hosts.contains(&it.name)) {
            match site.request(plan, host, Request::Perform(&step.name)) {
                Ok(notes) => {
                    site.say(&text::quoted(&notes));
                    return Ok(());
                }
                Err(HostError::NotHere) => {}
                Err(error) => return Err((Some(host), error)),
            }
        }
        site.pause();
    }
    Err((None, HostError::NotHere))
}

/// Ends a task that has changed nothing, and returns the error message.
fn give_up(plan: &Plan, hosts: &[&Host], why: &str, site: &mut impl Site) -> String {
    let rest = end(plan, hosts, site).err();
    format!(
        "{why}\n{}",
        rest.as_deref()
            .unwrap_or("The cluster is unchanged. Correct that, and repeat the command.")
    )
}

/// The first host is last, so that the same command finds what an interruption has left.
fn end(plan: &Plan, hosts: &[&Host], site: &mut impl Site) -> Result<(), String> {
    hosts.iter().rev().try_for_each(|host| {
        let reply = site.request(plan, host, Request::End);
        reply
            .map(drop)
            .map_err(|it| text::unusable(host, &it) + "\nRepeat the command.")
    })
}
