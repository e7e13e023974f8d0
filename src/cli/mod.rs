//! The command line: parsed here, carried out in one file per command. Under the
//! name `patroni_raft_controller` the arguments of that program are taken, so
//! that a link in its place is a replacement.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use lexopt::{Arg, Parser};

use self::arguments::Arguments;
use self::commands::CliCommand;
use self::completions::Shell;
use self::configured::to_run;
pub use self::failure::{Failure, UsageError};
pub use self::help::lookup::HelpTopic;
use self::output::{complain, print};
use self::query::{Format, QueryArgs, View};
use crate::config::{self, ConfigSource, Env};
use crate::daemon;
use crate::status::table::Detail;
use crate::util::logging::LogFormat;

mod adopt;
mod aliases;
mod appliance;
mod arguments;
pub(crate) mod check_config;
mod checkpoint;
mod cluster_key;
mod commands;
mod commit_guard;
mod completions;
mod configured;
mod dcs;
mod diagnose;
mod end_readers;
mod failure;
mod group;
mod help;
mod local_psql;
mod maintain;
mod manual;
mod migrate;
mod new_cluster;
mod notify;
mod options;
mod output;
mod pager;
mod password;
mod plain_text;
mod query;
mod raft;
mod recover;
mod reset;
mod server_env;
mod update;
mod upload;
mod watch_shutdown;
mod wrap_postgres;

/// What the command line asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Invocation {
    /// Serve the clusters until told to stop.
    Run(ConfigSource),
    /// Print the configuration in effect, or what is wrong with it.
    CheckConfig {
        /// Where the configuration is.
        config: ConfigSource,
        /// Whether to compare it with what is there.
        online: bool,
    },
    /// Make a witness that lost its state a voter again (S7).
    Adopt {
        /// The cluster's name.
        cluster: String,
        /// Where the configuration is.
        config: ConfigSource,
    },
    /// Set a cluster's state aside and begin anew.
    Reset {
        /// The cluster's name.
        cluster: String,
        /// Where the configuration is.
        config: ConfigSource,
    },
    /// Rebuild a Raft group that has lost its quorum (S28).
    Recover(recover::RecoverArgs),
    /// Ask any node of a Raft group, Python's or ours.
    Raft(raft::Args),
    /// List, read or delete keys.
    Dcs(dcs::DcsArgs),
    /// Send a new program to a board.
    Update(update::PushArgs),
    /// Administer an appliance remotely.
    Appliance(appliance::ApplianceArgs),
    /// Move the Patroni of this server to another store.
    Migrate(migrate::args::MigrateArgs),
    /// Run a command while this host is out of its clusters.
    Maintain(maintain::MaintainArgs),
    /// Prepare the stop of the Patroni that has this configuration.
    Checkpoint(PathBuf),
    /// Create or install the cluster's key pair.
    ClusterKey(cluster_key::KeyArgs),
    /// Install the commit guard for the server of that Patroni.
    InstallCommitGuard(PathBuf),
    /// Print the variables that describe the server in this Patroni configuration.
    ServerEnv(PathBuf),
    /// Watch the shutdown of that Patroni's server; in this process, if the flag is set.
    WatchShutdown(PathBuf, bool),
    /// End the readers that delay the promotion of that Patroni's server.
    EndReaders(PathBuf),
    /// Install the script through which that Patroni starts its server.
    WrapPostgres(PathBuf),
    /// Write the files of a new cluster.
    NewCluster(new_cluster::args::NewCluster),
    /// Write the files of a cluster whose first server is the PostgreSQL on this host.
    ExistingServer(new_cluster::args::NewCluster),
    /// Write the files of a host that replaces a lost one.
    ReplaceHost(new_cluster::replacement::args::ReplaceArgs),
    /// Print what the running witness knows.
    Look(View, QueryArgs),
    /// Write a bundle for a support case.
    Diagnose {
        /// Where the witness is asked.
        look: QueryArgs,
        /// Where the bundle goes.
        file: Option<PathBuf>,
    },
    /// Send a test notification.
    Notify {
        /// The name of one target; none: all.
        target: Option<String>,
        /// Where the configuration is.
        config: ConfigSource,
    },
    /// Print the version.
    Version {
        /// Whether under the controller's name.
        as_controller: bool,
    },
    /// Print the help.
    Help(HelpTopic),
    /// Print the completions for a shell.
    Completions(Shell),
}

/// The name under which we stand in for Patroni's controller.
const CONTROLLER: &str = "patroni_raft_controller";

/// Parses and carries out a command line; `argv0` is the name we were called by.
pub fn start(args: impl Iterator<Item = OsString>, argv0: &OsStr) -> ExitCode {
    let args: Vec<OsString> = args.collect();
    let result = match parse(args.clone(), argv0) {
        Ok(invocation) => carry_out(invocation, &environment()),
        Err(error) if arguments::is_for_nagios(&args) => return query::misused(&error),
        Err(error) => {
            complain(&error);
            return ExitCode::from(commands::EXIT_USAGE);
        }
    };
    match result {
        Ok(code) => code,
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
        1 => env.with(config::DEMO, "off"),
        _ => env,
    }
}

fn carry_out(invocation: Invocation, env: &Env) -> Result<ExitCode, Failure> {
    match invocation {
        Invocation::Look(view, look) => return query::main(view, &look, env),
        Invocation::Diagnose { look, file } => diagnose::main(&look, file.as_deref(), env),
        Invocation::Notify { target, config } => {
            return notify::main(configured::usable(&config, env)?, target.as_deref());
        }
        Invocation::Migrate(order) => return migrate::main(&order, env),
        Invocation::Maintain(args) => return maintain::main(&args, env),
        Invocation::Run(source) => {
            daemon::run(to_run(&source, env)?, &source, diagnose::about).map_err(Failure::Failed)
        }
        Invocation::CheckConfig { config, online } => {
            return match check_config::load(&config, env) {
                Ok(loaded) => Ok(check_config::main(&loaded, online)),
                Err(error) => Ok(check_config::patroni_file(&config).ok_or(error)?),
            };
        }
        Invocation::Adopt { cluster, config } => adopt::main(&to_run(&config, env)?, &cluster),
        Invocation::Reset { cluster, config } => reset::main(&to_run(&config, env)?, &cluster),
        Invocation::Recover(args) => recover::main(&to_run(&args.config, env)?, &args),
        Invocation::ClusterKey(args) => cluster_key::main(args),
        Invocation::InstallCommitGuard(file) => commit_guard::main(&file),
        Invocation::Checkpoint(file) => checkpoint::main(&file),
        Invocation::ServerEnv(file) => server_env::main(&file),
        Invocation::EndReaders(file) => end_readers::main(&file),
        Invocation::WrapPostgres(file) => wrap_postgres::main(&file),
        Invocation::WatchShutdown(file, is_foreground) => {
            watch_shutdown::main(&file, is_foreground)
        }
        Invocation::NewCluster(cluster) => new_cluster::main(cluster),
        Invocation::ExistingServer(cluster) => new_cluster::main_with_existing(cluster),
        Invocation::ReplaceHost(args) => new_cluster::replace_host(&args, env),
        Invocation::Raft(order) => raft::main(&order, env),
        Invocation::Dcs(args) => dcs::main(&args, env),
        Invocation::Appliance(args) => appliance::main(&args, env),
        Invocation::Update(order) => update::main(&order, env),
        Invocation::Version { as_controller } => {
            print(&help::version(as_controller));
            Ok(())
        }
        Invocation::Help(topic) => {
            help::show(&topic);
            Ok(())
        }
        Invocation::Completions(shell) => {
            print(&completions::script(shell));
            Ok(())
        }
    }?;
    Ok(ExitCode::SUCCESS)
}

/// Parses a command line without its first word, which is `argv0`.
pub fn parse(
    args: impl IntoIterator<Item = OsString>,
    argv0: &OsStr,
) -> Result<Invocation, UsageError> {
    let args: Vec<OsString> = args.into_iter().collect();
    let name = Path::new(argv0).file_name().unwrap_or(argv0);
    match name == CONTROLLER {
        true => parse_controller(&mut Parser::from_args(args)),
        false => parse_witness(args),
    }
}

/// `patroni_raft_controller [-h] [--version] [configfile]` (Patroni 4.1.5).
fn parse_controller(args: &mut Parser) -> Result<Invocation, UsageError> {
    let as_controller = true;
    let mut file = None;
    while let Some(arg) = args.next()? {
        match arg {
            Arg::Short('h') | Arg::Long("help") => {
                return Ok(Invocation::Help(HelpTopic::Controller));
            }
            Arg::Long("version") => return Ok(Invocation::Version { as_controller }),
            Arg::Value(value) if file.is_none() => file = Some(value),
            other => return Err(other.unexpected().into()),
        }
    }
    Ok(Invocation::Run(ConfigSource {
        // An empty argument is none, as in Python.
        file: file.filter(|file| !file.is_empty()).map(Into::into),
        as_controller,
        ..ConfigSource::default()
    }))
}

/// `pg-witness [COMMAND] [OPTIONS] [WORDS]`
fn parse_witness(args: Vec<OsString>) -> Result<Invocation, UsageError> {
    let mut arguments = Arguments::parse(args)?;
    let command = arguments.command;
    if arguments.has(options::HELP) {
        return Ok(Invocation::Help(
            command.map_or(HelpTopic::Overview, HelpTopic::Command),
        ));
    }
    if arguments.has(options::VERSION) {
        let as_controller = false;
        return Ok(Invocation::Version { as_controller });
    }
    let Some(command) = command.or_else(|| commands::find(commands::DEFAULT)) else {
        return Ok(Invocation::Help(HelpTopic::Overview));
    };
    let invocation = meaning(command, &mut arguments);
    let invocation = invocation.and_then(|found| arguments.end().map(|()| found));
    invocation.map_err(|error| error.of(command))
}

/// What a command with its words and options asks for.
fn meaning(command: &CliCommand, arguments: &mut Arguments) -> Result<Invocation, UsageError> {
    Ok(match command.name {
        "run" => {
            let format = arguments.text(options::LOG_FORMAT)?;
            let mut formats = LogFormat::NAMES.into_iter();
            let format = format.and_then(|name| formats.find(|(known, _)| *known == name));
            Invocation::Run(ConfigSource {
                log_format: format.map(|(_, format)| format),
                ..arguments.config_or_word()?
            })
        }
        "check-config" => Invocation::CheckConfig {
            config: arguments.config_or_word()?,
            online: arguments.has(options::ONLINE),
        },
        "status" => look(View::Status, arguments)?,
        "history" => look(View::History, arguments)?,
        "topology" => look(View::Topology, arguments)?,
        "members" => look(View::Members, arguments)?,
        "health-check" => look(View::HealthCheck, arguments)?,
        "alive" => look(View::Alive, arguments)?,
        "diagnose" => Invocation::Diagnose {
            file: arguments.word().map(Into::into),
            look: look_arguments(arguments)?,
        },
        "notify" => {
            if !arguments.has(options::TEST) {
                return Err(UsageError::new("to send a test notification, add --test"));
            }
            let target = arguments.word();
            Invocation::Notify {
                target: target.map(|word| word.to_string_lossy().into_owned()),
                config: arguments.config(),
            }
        }
        "raft" => Invocation::Raft(raft::order(arguments)?),
        "dcs" => Invocation::Dcs(dcs::parse(arguments)?),
        "update" => Invocation::Update(update::order(arguments)?),
        "appliance" => Invocation::Appliance(appliance::parse(arguments)?),
        "migrate" => Invocation::Migrate(migrate::args::parse(arguments)?),
        "maintain" => Invocation::Maintain(maintain::parse(arguments)?),
        "cluster-key" => Invocation::ClusterKey(cluster_key::parse(arguments)?),
        "install-commit-guard" => Invocation::InstallCommitGuard(patroni_file(arguments)),
        "checkpoint" => Invocation::Checkpoint(patroni_file(arguments)),
        "env" => Invocation::ServerEnv(patroni_file(arguments)),
        "end-readers" => Invocation::EndReaders(patroni_file(arguments)),
        "wrap-postgres" => Invocation::WrapPostgres(patroni_file(arguments)),
        "watch-shutdown" => {
            Invocation::WatchShutdown(patroni_file(arguments), arguments.has(options::FOREGROUND))
        }
        "new-cluster" if arguments.has(options::EXISTING) => {
            Invocation::ExistingServer(new_cluster::args::parse(arguments)?)
        }
        "new-cluster" => Invocation::NewCluster(new_cluster::args::parse(arguments)?),
        "replace-host" => {
            Invocation::ReplaceHost(new_cluster::replacement::args::parse(arguments)?)
        }
        "adopt" => {
            let cluster = arguments.cluster()?;
            if !arguments.has(options::ACCEPT_LOSS) {
                return Err(UsageError::new(
                    "adopt discards DCS writes that the surviving server never received; \
                     confirm with --accept-loss",
                ));
            }
            Invocation::Adopt {
                cluster,
                config: arguments.config(),
            }
        }
        "recover" => Invocation::Recover(recover::parse(arguments)?),
        "reset" => Invocation::Reset {
            cluster: arguments.cluster()?,
            config: arguments.config(),
        },
        "completions" => {
            let shell = arguments.word().unwrap_or_default();
            let shell = Shell::named(&shell.to_string_lossy());
            let shell =
                shell.ok_or_else(|| UsageError::new("specify a shell: bash, zsh or fish"))?;
            Invocation::Completions(shell)
        }
        _ => {
            let words = std::iter::from_fn(|| arguments.word());
            let words = Vec::from_iter(words.map(|it| it.to_string_lossy().into_owned()));
            Invocation::Help(help::lookup::lookup(&words)?)
        }
    })
}

fn look(view: View, arguments: &mut Arguments) -> Result<Invocation, UsageError> {
    arguments.take_config_or_cluster()?;
    let look = look_arguments(arguments)?;
    if look.format == Format::Nagios && view != View::Status {
        return Err(UsageError::new(
            "the format nagios applies only to the status command",
        ));
    }
    if look.format != Format::Text && look.detail != Detail::Normal {
        let why = "--verbose and --short apply only to the text format";
        return Err(UsageError::new(why));
    }
    if look.wait.is_some() && (look.watch || look.format == Format::Nagios) {
        let why = "--wait cannot be combined with --watch or the format nagios";
        return Err(UsageError::new(why));
    }
    Ok(Invocation::Look(view, look))
}

fn look_arguments(arguments: &mut Arguments) -> Result<QueryArgs, UsageError> {
    Ok(QueryArgs {
        format: match arguments.text(options::FORMAT)? {
            Some(name) => Format::named(&name).unwrap_or_default(),
            None if arguments.wants_json()? => Format::Json,
            None if arguments.has(options::NAGIOS) => Format::Nagios,
            None => Format::Text,
        },
        detail: match [options::VERBOSE, options::SHORT].map(|option| arguments.has(option)) {
            [true, true] => {
                return Err(UsageError::new("use either --verbose or --short, not both"));
            }
            [true, false] => Detail::Verbose,
            [false, true] => Detail::Short,
            [false, false] => Detail::Normal,
        },
        watch: arguments.has(options::WATCH),
        wait: arguments.seconds(options::WAIT)?,
        cluster: arguments.text(options::CLUSTER)?,
        url: arguments.text(options::URL)?,
        token_file: arguments.value(options::TOKEN_FILE).map(Into::into),
        tls: tls_arguments(arguments)?,
        config: arguments.config(),
    })
}

fn patroni_file(arguments: &mut Arguments) -> PathBuf {
    let file = arguments.word();
    file.map_or(config::DEFAULT_PATRONI_FILE.into(), Into::into)
}

fn tls_arguments(arguments: &mut Arguments) -> Result<query::TlsArguments, UsageError> {
    let [ca_file, cert_file, key_file] = [options::CA_FILE, options::CERT_FILE, options::KEY_FILE]
        .map(|option| arguments.value(option).map(std::path::PathBuf::from));
    if cert_file.is_none() && key_file.is_some() {
        return Err(UsageError::new("--key-file needs --cert-file"));
    }
    let identity = cert_file.map(|cert_file| crate::net::tls::KeyPairFiles {
        key_file: key_file.unwrap_or_else(|| cert_file.clone()),
        cert_file,
    });
    Ok(query::TlsArguments { ca_file, identity })
}

#[cfg(test)]
mod tests;
