//! `pg-witness cluster`: performs a task that spans the hosts of a cluster.
//!
//! A server composes the [`Plan`] from its own files and the sealed keys of the DCS (`compose`, `plans`). The operator's
//! machine copies each host's directory to it, and asks for one step at a time (`driver`, `remote`, `ssh`). `task.sh`
//! performs and records a step on its host. `--print` lists the same calls of that script.

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;
use std::time::Duration;
use std::{env, thread};

use self::args::{ClusterArgs, Task};
use self::driver::{HostError, Outcome, Request, Site};
use self::plan::{Files, Host, Plan, Role, Step};
use self::ssh::Ssh;
use super::failure::{EXIT_NO, Failure};
use super::output::print;
use super::password;
use crate::config::Env;
use crate::reactor;
use crate::util::text::escaped;

pub(super) mod args;
mod compose;
mod draft;
mod driver;
mod local_files;
mod members;
mod plan;
mod plans;
mod remote;
mod ssh;
#[cfg(test)]
mod tests;
mod text;

const PAUSE_TIME: Duration = Duration::from_secs(2);

pub(super) fn main(args: &ClusterArgs, env: &Env) -> Result<ExitCode, Failure> {
    let words = args::task_words(
        env::args_os()
            .skip(1)
            .map(|it| it.to_string_lossy().into_owned()),
    );
    let result = if args.compose {
        print_plan(args, words, env).map(|()| Outcome::Finished)
    } else if args.print {
        print_steps(args, words, env).map(|()| Outcome::Finished)
    } else {
        drive(args, &words)
    };
    match result.map_err(|why| Failure::Failed(harmless(&why).trim_end().into()))? {
        Outcome::Finished => Ok(ExitCode::SUCCESS),
        Outcome::Stopped => Ok(EXIT_NO.into()),
    }
}

fn print_plan(args: &ClusterArgs, words: Vec<String>, env: &Env) -> Result<(), String> {
    let inputs = serde_json::from_reader(io::stdin()).or(Err("the inputs are unreadable"))?;
    print(&compose::plan(&args.task, words, &inputs, env)?.json());
    Ok(())
}

fn print_steps(args: &ClusterArgs, words: Vec<String>, env: &Env) -> Result<(), String> {
    let text = match (local_files::unfinished_plan()?, &args.task) {
        (Some(plan), Task::Abandon(consent)) => {
            text::commands(&plan, abandonment(&plan, consent.accept_loss))
        }
        (Some(plan), _) => {
            require_same(&plan, &words).map(|()| text::commands(&plan, &plan.steps))?
        }
        (None, task) => {
            let plan = compose::plan(task, words, &local_files::inputs(task)?, env)?;
            local_files::write_all(&plan)?;
            text::instructions(&plan)
        }
    };
    print(&harmless(&text));
    Ok(())
}

fn drive(args: &ClusterArgs, words: &[String]) -> Result<Outcome, String> {
    let (address, is_first_host) = match &args.task {
        Task::Install(cluster) => (Some(cluster.first.address.to_string()), true),
        _ => (args.server.clone(), false),
    };
    let has_new_host = is_first_host || matches!(args.task, Task::Replace { .. });
    let mut site = Operator {
        ssh: Ssh::new(args.ssh_user.clone())?,
        packages: if has_new_host {
            local_files::packages(args.packages.as_deref().unwrap_or(".".as_ref()))?
        } else {
            Files::default()
        },
        owner: password::generate().to_string(),
        is_confirmed: args.yes,
    };
    let server = Host::new(
        "the server",
        address.as_deref().unwrap_or("this host"),
        Role::Server,
    );
    let ask = |script: &str| {
        let reply = site
            .ssh
            .run(address.as_deref().filter(|it| !is_this_host(it)), script);
        reply.map_err(|error| text::unusable(&server, &error))
    };
    let stored = Some(ask(&remote::read_plan())?).filter(|it| !it.is_empty());
    let plan = match (stored.as_deref().map(Plan::parse).transpose()?, &args.task) {
        (Some(plan), Task::Abandon(consent)) => {
            return driver::abandon(&plan, abandonment(&plan, consent.accept_loss), &mut site)
                .map(|()| Outcome::Finished);
        }
        (Some(plan), _) => require_same(&plan, words).map(|()| plan)?,
        (None, task) => {
            let inputs = serde_json::to_string(&local_files::inputs(task)?).unwrap_or_default();
            let (none, port) = (
                Files::default(),
                env::var("PGPORT").ok().filter(|_| is_first_host),
            );
            let packages = if is_first_host { &site.packages } else { &none };
            let plan = Plan::parse(&ask(&remote::compose(
                words,
                &inputs,
                packages,
                port.as_deref(),
            ))?)?;
            local_files::require_free_directory(&plan).map(|()| plan)?
        }
    };
    driver::run(&plan, &mut site)
}

fn abandonment(plan: &Plan, accepts_loss: bool) -> &[Step] {
    if accepts_loss && !plan.reversal.is_empty() {
        &plan.reversal
    } else {
        &plan.abandonment
    }
}

fn require_same(plan: &Plan, words: &[String]) -> Result<(), String> {
    (plan.words == words).ok_or_else(|| {
        format!("another task is unfinished: {}\nRepeat that command, or run pg-witness cluster abandon.", plan.command())
    })
}

/// Returns `true` if the address needs no ssh. A loopback address can be a tunnel's.
fn is_this_host(address: &str) -> bool {
    let addresses = reactor::resolve_blocking(address, 0).unwrap_or_default();
    addresses
        .iter()
        .any(|it| !it.ip().is_loopback() && reactor::is_ours(it.ip()) == Some(true))
}

/// Escapes what could control a terminal, because the text has parts from other hosts.
fn harmless(text: &str) -> String {
    String::from_iter(text.lines().map(|it| escaped(it) + "\n"))
}

/// The real hosts, and the operator's terminal.
struct Operator {
    ssh: Ssh,
    packages: Files,
    owner: String,
    is_confirmed: bool,
}

impl Site for Operator {
    fn request(
        &mut self,
        plan: &Plan,
        host: &Host,
        request: Request<'_>,
    ) -> Result<String, HostError> {
        let script = remote::script(plan, host, request, &self.owner, &self.packages);
        self.ssh
            .run(Some(&*host.address).filter(|it| !is_this_host(it)), &script)
    }

    fn say(&mut self, text: &str) {
        print(&harmless(text));
    }

    fn confirm(&mut self) -> bool {
        let mut answer = String::new();
        if !self.is_confirmed {
            print(if io::stdin().is_terminal() {
                "\nProceed? [y/N] "
            } else {
                "\nProceed? [y/N]\n"
            });
            let _ = io::Write::flush(&mut io::stdout())
                .and_then(|()| io::stdin().read_line(&mut answer));
        }
        print("\n");
        self.is_confirmed || matches!(&*answer.trim().to_ascii_lowercase(), "y" | "yes")
    }

    fn keep(&mut self, plan: &Plan) -> Result<(), String> {
        local_files::write(plan.directory.as_ref(), &plan.kept)
    }

    fn pause(&mut self) {
        thread::sleep(PAUSE_TIME);
    }
}
