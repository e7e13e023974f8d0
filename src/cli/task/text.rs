//! The messages of `pg-witness cluster`. Pure. Only shell commands and the hosts' own words are indented.

use super::driver::HostError;
use super::plan::{Host, Kind, Plan, Step};
use crate::host::paths::TASKS_DIRECTORY;

/// The most lines of one reply that are shown.
const LINES_MAX: usize = 40;

/// Returns the plan, as shown before the question. `next` is the number of finished steps.
pub(super) fn overview(plan: &Plan, next: usize) -> String {
    let heading = match next {
        0 => "The steps:",
        _ => "This task is unfinished. The remaining steps:",
    };
    let hosts = Vec::from_iter(plan.hosts.iter().map(Host::label)).join(", ");
    let steps = list(plan.steps.get(next..).unwrap_or_default());
    format!(
        "The cluster {}, on {hosts}.\n\n{}\n\n{heading}\n{steps}",
        plan.scope,
        plan.summary.trim()
    )
}

pub(super) fn abandonment(plan: &Plan, steps: &[Step]) -> String {
    format!(
        "The unfinished task: {}\n\nThe steps that abandon it:\n{}",
        plan.command(),
        list(steps)
    )
}

/// Lists the steps, with one line for each that runs on several hosts in turn.
fn list(steps: &[Step]) -> String {
    String::from_iter(
        steps
            .chunk_by(|one, other| one.title == other.title)
            .map(|same| {
                let places = Vec::from_iter(same.iter().map(|it| &*it.place)).join(", ");
                format!("* {}: {places}\n", same.first().map_or("", |it| &it.title))
            }),
    )
}

pub(super) fn progress(steps: &[Step], index: usize) -> String {
    let line = |step: &Step| {
        format!(
            "[{}/{}] {}: {}\n",
            index + 1,
            steps.len(),
            step.title,
            step.place
        )
    };
    steps.get(index).map(line).unwrap_or_default()
}

pub(super) fn stop(instructions: &str) -> String {
    format!("\n{}\n\nThen repeat this command.\n", instructions.trim())
}

/// Marks a host's output, so that it cannot pass for this command's.
pub(super) fn quoted(output: &str) -> String {
    let lines = output.trim().lines().take(LINES_MAX);
    String::from_iter(lines.map(|it| format!("    | {}\n", it.replace('\t', " "))))
}

pub(super) fn unusable(host: &Host, error: &HostError) -> String {
    let label = host.label();
    match error {
        HostError::Unreachable(why) => {
            format!("ssh has no connection to {label}:\n{}", quoted(why))
        }
        HostError::Failed(why) => format!("{label} refuses:\n{}", quoted(why)),
        HostError::NotHere => format!("{label} refuses.\n"),
    }
}

pub(super) fn failure(step: &Step, host: Option<&Host>, error: &HostError) -> String {
    let (name, label) = (&step.name, host.map(Host::label).unwrap_or_default());
    match error {
        HostError::Unreachable(why) => {
            format!(
                "the connection to {label} is lost. The step {name} continues if that host is running.\n{}",
                quoted(why)
            )
        }
        HostError::Failed(why) => {
            format!("the step {name} has failed on {label}:\n{}", quoted(why))
        }
        HostError::NotHere => format!(
            "no server is {}, which the step {name} needs. The status of a server shows the reason.\n",
            step.place
        ),
    }
}

pub(super) fn way_on(plan: &Plan) -> String {
    let server = plan.hosts.first().map_or("", |it| &it.address);
    format!(
        "\nCorrect that, and repeat the command. To end the task instead, run: pg-witness cluster abandon --server {server}"
    )
}

pub(super) fn other_task(plan: &Plan, host: &Host) -> String {
    format!(
        "Another task is unfinished here; {TASKS_DIRECTORY}/{}/command has its command. Continue or abandon it through a \
         server. If the servers have ended it, run on {}: {}",
        plan.scope,
        host.name,
        script(plan, "end")
    )
}

pub(super) fn omitted(plan: &Plan, host: &Host, error: &HostError) -> String {
    format!(
        "\n{}That host is omitted. If it returns, run there: {}\n",
        unusable(host, error),
        script(plan, "end")
    )
}

fn script(plan: &Plan, step: &str) -> String {
    format!("sh {TASKS_DIRECTORY}/{}/task.sh {step}", plan.scope)
}

/// Returns the output of `--print` for a new task.
pub(super) fn instructions(plan: &Plan) -> String {
    let mut text = format!(
        "{}\n\nCreated the directory {}, which contains passwords. Copy each of the following subdirectories to its host.\n\
         Run the commands as root, and stop at the first error. Each can be run again.\n",
        plan.summary.trim(),
        plan.directory
    );
    for host in &plan.hosts {
        let (directory, label) = (plan.directory_of(host), host.label());
        let package = if host.is_new {
            ", after you have put the package or the container image into it"
        } else {
            ""
        };
        text += &format!(
            "\nOn {label}, move {directory} into its place{package}:\n    sh {directory}/task.sh begin\n"
        );
    }
    text + &commands(plan, &plan.steps)
        + &format!(
            "\nDelete the hosts' subdirectories here.\n\n{}",
            plan.conclusion
        )
}

/// Returns the commands that perform `steps`, and that end the task.
pub(super) fn commands(plan: &Plan, steps: &[Step]) -> String {
    let steps = steps.iter().map(|step| {
        let (place, command) = (&step.place, script(plan, &step.name));
        match &step.kind {
            Kind::Stop(text) => format!(
                "\n{}\n\nOn {place}, record that:\n    {command}\n",
                text.trim()
            ),
            _ => format!("\nOn {place}: {}\n    {command}\n", step.title),
        }
    });
    let ends = plan.hosts.iter().rev();
    let ends = ends.map(|it| {
        format!(
            "\nOn {}: End the task\n    {}\n",
            it.name,
            script(plan, "end")
        )
    });
    String::from_iter(steps.chain(ends))
}
