//! The command line. `commands` declares the commands, and each is carried out in its own module.

use std::ffi::{OsStr, OsString};
use std::process::ExitCode;

use self::commands::Command;
use self::configured::to_run;
pub use self::failure::{Failure, UsageError};
use self::output::{complain, print};
use self::query::View;
use crate::config::{ConfigSource, DEMO, Env};
use crate::daemon;

mod adopt;
mod appliance;
mod archive_wal;
pub(crate) mod check_config;
mod check_hold;
mod checkpoint;
mod cluster_key;
mod commands;
mod config;
mod configured;
mod dcs;
mod diagnose;
mod end_readers;
mod failure;
mod group;
mod help;
mod maintain;
mod manual;
mod migrate;
mod new_cluster;
mod notify;
mod options;
mod output;
mod pager;
mod parse;
mod password;
mod patroni_dcs;
mod plain_text;
mod prepare;
mod query;
mod raft;
mod recover;
mod reset;
mod seal;
mod server_env;
mod task;
mod update;
mod upload;
mod watch_shutdown;

/// Parses and carries out a command line; `argv0` is the name we were called by.
pub fn start(args: impl Iterator<Item = OsString>, argv0: &OsStr) -> ExitCode {
    let args: Vec<OsString> = args.collect();
    let command = parse::parse(&args, argv0).map_err(Failure::Usage);
    match command.and_then(|it| carry_out(it, &environment())) {
        Ok(code) => code,
        Err(Failure::Usage(error)) if parse::is_for_nagios(&args) => query::misused(&error),
        Err(failure) => {
            complain(&failure);
            ExitCode::from(failure.exit_code())
        }
    }
}

/// The environment. PID 1 is that of a container, where no demo runs.
fn environment() -> Env {
    let env = Env::of_process();
    match std::process::id() {
        1 => env.with(DEMO, "off"),
        _ => env,
    }
}

fn carry_out(command: Command, env: &Env) -> Result<ExitCode, Failure> {
    let serve = |source: ConfigSource| {
        daemon::run(to_run(&source, env)?, &source, diagnose::about).map_err(Failure::Failed)
    };
    let printed = |text: &str| {
        print(text);
        Ok(())
    };
    match command {
        Command::Status(args) => return query::main(View::Status, &args.query()?, env),
        Command::History(args) => return query::main(View::History, &args.query()?, env),
        Command::Topology(args) => return query::main(View::Topology, &args.query()?, env),
        Command::Members(args) => return query::main(View::Members, &args.query()?, env),
        Command::HealthCheck(args) => return query::main(View::HealthCheck, &args.query()?, env),
        Command::Alive(args) => return query::main(View::Alive, &args.query()?, env),
        Command::Diagnose { file, target } => diagnose::main(&target.query(), file.as_deref(), env),
        Command::Notify { target, config, .. } => {
            return notify::main(
                configured::usable(&config.source(), env)?,
                target.as_deref(),
            );
        }
        Command::Migrate(args) => return migrate::main(&args, env),
        Command::Maintain(args) => return maintain::main(&args, env),
        Command::Cluster(args) => return task::main(&args, env),
        Command::CheckHold(patroni) => return check_hold::main(&patroni.file),
        Command::Run { config, log_format } => serve(ConfigSource {
            log_format,
            ..config.source()
        }),
        Command::Controller(source) => serve(source),
        Command::CheckConfig { config, online } => {
            let source = config.source();
            return match check_config::load(&source, env) {
                Ok(loaded) => Ok(check_config::main(&loaded, online)),
                Err(error) => Ok(check_config::patroni_file(&source).ok_or(error)?),
            };
        }
        Command::Adopt { cluster, consent } => {
            consent.require_for_adopt()?;
            adopt::main(&to_run(&cluster.config.source(), env)?, &cluster.name)
        }
        Command::Reset(cluster) => {
            reset::main(&to_run(&cluster.config.source(), env)?, &cluster.name)
        }
        Command::Recover(args) => {
            recover::main(&to_run(&args.cluster.config.source(), env)?, &args)
        }
        Command::ClusterKey(args) => cluster_key::main(&args),
        Command::Seal(args) => seal::main(&args, env),
        Command::InstallCommitGuard(patroni) => prepare::install_commit_guard(&patroni.file),
        Command::Config(args) => config::main(&args),
        Command::Prepare(args) => prepare::main(&args),
        Command::CreateRoles(args) => new_cluster::roles::main(&args),
        Command::ArchiveWal(args) => archive_wal::main(&args),
        Command::Checkpoint(patroni) => checkpoint::main(&patroni.file),
        Command::Env(patroni) => server_env::main(&patroni.file),
        Command::EndReaders(patroni) => end_readers::main(&patroni.file),
        Command::WrapPostgres(patroni) => prepare::wrap_postgres(&patroni.file),
        Command::WatchShutdown {
            patroni,
            foreground,
        } => watch_shutdown::main(&patroni.file, foreground),
        Command::NewCluster(args) if args.existing => {
            new_cluster::main_with_existing(args.cluster()?)
        }
        Command::NewCluster(args) => new_cluster::main(args.cluster()?),
        Command::ReplaceHost(args) => new_cluster::replace_host(&args.checked()?, env),
        Command::HaproxyConfig(args) => new_cluster::haproxy::running::main(&args, env),
        Command::Raft(args) => raft::main(&args, env),
        Command::Dcs(args) => dcs::main(&args, env),
        Command::Appliance(args) => appliance::main(&args, env),
        Command::Update(args) => update::main(&args, env),
        Command::Help { words } => help::show(&words),
        Command::Completions { shell } => printed(&help::completions(shell)),
        Command::Version => printed(&commands::definition().render_version()),
        Command::Print(text) => printed(&text),
    }?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests;
