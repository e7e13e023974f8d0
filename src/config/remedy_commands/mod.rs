//! Generates commands that an operator can paste unchanged. Their form depends on how this process
//! was configured: a command names a file other than the default, repeats the environment
//! variables, and stops a service through its unit or a container through its engine. An appliance
//! has no shell at all. No other module may generate such a command.

use std::path::Path;

use self::action::{ActionKind, RemedyAction};
use self::process::NAME;
pub use self::process::Process;
use super::schema::keys::{PASSWORD, PASSWORD_FILE};
use super::source::env::Env;
use super::source::file::CREDENTIALS;
use super::source::variables::{ON_A_BOARD, PATRONI_CONFIGURATION};
use super::{ClusterConfig, DEFAULT_FILE, DEFAULT_PATRONI_FILE, Source};
use crate::appliance::{host, remote};
use crate::util::container::NAME as CONTAINER;
use crate::util::text::{shell_operands, shell_word};

pub(super) mod action;

mod process;
mod recover;

/// The environment variables that select a command's cluster and data directory. None is a secret.
const DECISIVE: [&str; 4] = [
    "PATRONI_SCOPE",
    "PATRONI_RAFT_SELF_ADDR",
    "PATRONI_RAFT_PARTNER_ADDRS",
    "PATRONI_RAFT_DATA_DIR",
];

/// The variables that locate the state of the demo cluster.
const DECISIVE_IN_DEMO: [&str; 2] = ["XDG_STATE_HOME", "HOME"];

/// Returns `NAME=VALUE ` for each of these variables that is set, or the engine's option for that.
fn assignments(names: &[&str], env: &Env, process: &Process) -> String {
    let option = process.engine.map_or("", |_| "-e ");
    let assignment = |name: &&str| {
        let value = env.text(name).ok().flatten()?;
        Some(format!("{option}{name}={} ", shell_word(value)))
    };
    names.iter().filter_map(assignment).collect()
}

/// Returns a command's operands and the options in `config`, with a leading space. A scope, or an address
/// that a peer has reported, can look like an option.
fn with_config(operands: &[&str], config: &str) -> String {
    let operands = shell_operands(operands);
    if operands.starts_with('-') {
        format!("{config} {operands}")
    } else {
        format!(" {operands}{config}")
    }
}

/// One step of a remedy: an instruction, followed by a command if there is one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemedyStep {
    /// The instruction, such as `stop this witness and run`.
    pub how: String,
    /// The command.
    pub action: Option<RemedyAction>,
}

/// The commands for one cluster of this process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Commands {
    cluster: String,
    self_addr: String,
    has_password: bool,
    /// The instructions for a factory reset, or `None` if this host is not an appliance.
    factory_reset: Option<String>,
    /// Whether this is an appliance that accepts `pg-witness appliance`.
    is_remote: bool,
    /// The repair code of the state, with which the configuration can request a repair.
    code: Option<String>,
    /// The environment variable with a secret that the operator must supply, because its value is
    /// never printed.
    secret_variable: Option<&'static str>,
    /// Whether this process serves `etcd3` on a database server.
    is_data_node: bool,
    unit: Option<String>,
    engine: Option<&'static str>,
    program: String,
    /// `cd FOLDER && NAME=VALUE ... `, the start of `docker run`, or nothing.
    before: String,
    /// The variables that locate a systemd credential, which exists only while the service runs.
    credentials: String,
    /// ` --config FILE`, or nothing.
    config: String,
    patroni_config: Option<String>,
}

impl Commands {
    /// Returns the status command for a host that has the package's binary and configuration file.
    pub fn status_of_the_package() -> String {
        format!("{NAME} status")
    }

    /// Returns the command that tests the network from a host that has the package.
    pub fn network_check_of_the_package() -> String {
        format!("{NAME} check-config --online")
    }

    /// Returns the command that validates an appliance's `file` on another host.
    pub fn check_for_an_appliance(file: &str) -> String {
        format!("{ON_A_BOARD}=1 {NAME} check-config {file}")
    }

    /// Returns the commands for `cluster`, which was configured by `source` and `env`.
    pub fn new(cluster: &ClusterConfig, source: &Source, env: &Env, process: &Process) -> Self {
        let on_a_board = env.path(ON_A_BOARD).is_some();
        let (mut set, file) = match source {
            Source::Own(file) | Source::Patroni(file) => {
                (assignments(&DECISIVE, env, process), Some(file))
            }
            Source::Environment => (assignments(&DECISIVE, env, process), None),
            Source::Demo => (assignments(&DECISIVE_IN_DEMO, env, process), None),
            Source::PatroniVariable => (String::new(), None),
        };
        // A command finds the variables and credentials of the package's service automatically.
        let is_packaged = process.unit.as_deref() == Some(NAME)
            && file.is_some_and(|file| file == Path::new(DEFAULT_FILE));
        let password_file = cluster.password_file.as_deref();
        let is_credential = password_file
            .zip(env.path(CREDENTIALS))
            .is_some_and(|(file, directory)| file.starts_with(directory));
        let mut credentials = String::new();
        if is_credential && !is_packaged {
            credentials = assignments(&[CREDENTIALS, PASSWORD_FILE], env, process);
        } else if !is_credential && !is_packaged {
            set += &assignments(&[PASSWORD_FILE], env, process);
        }
        let named = file.filter(|file| !set.is_empty() || *file != Path::new(DEFAULT_FILE));
        let config = named.and_then(|file| std::path::absolute(file).ok());
        let folder = match std::env::current_dir() {
            Ok(folder)
                if cluster.data_dir.is_relative()
                    || password_file.is_some_and(Path::is_relative) =>
            {
                format!("cd {} && ", shell_word(&folder.display().to_string()))
            }
            _ => String::new(),
        };
        let program = match on_a_board {
            true => NAME,
            false => &process.program,
        };
        let mut commands = Self {
            cluster: cluster.name.clone(),
            self_addr: cluster.self_addr.to_string(),
            has_password: cluster.password.is_some(),
            factory_reset: on_a_board.then(host::factory_reset),
            is_remote: on_a_board && remote::is_enabled(),
            code: None,
            secret_variable: match source {
                Source::PatroniVariable => Some(PATRONI_CONFIGURATION),
                _ => env
                    .path(PASSWORD)
                    .filter(|_| !is_packaged)
                    .map(|_| PASSWORD),
            },
            is_data_node: cluster.etcd3.is_some(),
            unit: process.unit.as_deref().map(shell_word),
            engine: process.engine,
            program: program.into(),
            before: format!("{folder}{set}"),
            credentials,
            config: config.map_or_else(String::new, |file| {
                format!(" --config {}", shell_word(&file.display().to_string()))
            }),
            patroni_config: cluster.patroni_config.clone(),
        };
        // A stopped container runs no command, so a temporary one uses its image and volumes.
        if let Some(engine) = process.engine {
            let secret = commands.secret_variable.map(|name| format!("-e {name} "));
            let secret = secret.unwrap_or_default();
            commands.before = format!(
                "{engine} run --rm --network host --volumes-from {CONTAINER} {set}{secret}"
            );
            commands.program = format!("$({engine} inspect -f '{{{{.Image}}}}' {CONTAINER})");
        }
        commands
    }

    /// Returns the path of Patroni's configuration on the database servers, for `patronictl -c`.
    /// The path is not quoted.
    pub fn patroni_file(&self) -> &str {
        self.patroni_config
            .as_deref()
            .unwrap_or(DEFAULT_PATRONI_FILE)
    }

    /// Returns the commands for a binary in `PATH` that uses the package's configuration file.
    #[cfg(any(test, feature = "test-hooks"))]
    pub fn of_a_test(cluster: &str, self_addr: &str) -> Self {
        Self {
            cluster: cluster.into(),
            self_addr: self_addr.into(),
            program: NAME.into(),
            ..Self::default()
        }
    }

    /// Returns these commands for an appliance.
    #[cfg(test)]
    pub fn on_a_board(self) -> Self {
        Self {
            factory_reset: Some(host::factory_reset()),
            ..self
        }
    }

    /// Returns these commands for a process that serves `etcd3`.
    #[cfg(test)]
    pub fn on_a_data_node(self) -> Self {
        Self {
            is_data_node: true,
            ..self
        }
    }

    /// Returns `true` if this process serves `etcd3` on a database server.
    pub fn are_for_a_data_node(&self) -> bool {
        self.is_data_node
    }

    /// Returns the term for this process in a message. On a database server, "this witness" would
    /// be mistaken for the third host.
    pub fn subject(&self) -> &'static str {
        if self.is_data_node {
            "the local pg-witness"
        } else {
            "this witness"
        }
    }

    /// Returns `true` if the commands are for an appliance, which has no shell.
    pub fn are_for_a_board(&self) -> bool {
        self.factory_reset.is_some()
    }

    /// Returns the remedy for unusable state on an appliance. On other hosts, the error contains
    /// it.
    pub fn repair_card(&self) -> Option<String> {
        let reset = self.factory_reset.as_ref()?;
        Some(format!("{reset}. If that fails, replace the card"))
    }

    /// Sets the repair code of the cluster's state, which is known once the witness runs.
    pub fn name_code(&mut self, code: Option<String>) {
        self.code = code;
    }

    /// Returns the step that lets this witness vote although its state was lost.
    pub fn adopt(&self) -> RemedyStep {
        let uncoded = "power this appliance off and on: its status page then shows a line for pg-witness.json";
        let on_card = self.on_card(ActionKind::ADOPT, " --accept-loss", uncoded);
        on_card.unwrap_or_else(|| self.while_stopped(ActionKind::ADOPT, " --accept-loss"))
    }

    /// Returns the step that archives this witness's state and restarts it with an empty log.
    pub fn reset(&self) -> RemedyStep {
        let uncoded =
            "write the image to this appliance's card again, with the same pg-witness.json";
        let on_card = self.on_card(ActionKind::RESET, "", uncoded);
        on_card.unwrap_or_else(|| self.while_stopped(ActionKind::RESET, ""))
    }

    /// Returns the step for an appliance, which has no shell and is repaired remotely or through
    /// its configuration. `uncoded` is the instruction to use if the repair code could not be
    /// stored.
    fn on_card(&self, kind: ActionKind, option: &str, uncoded: &'static str) -> Option<RemedyStep> {
        if self.is_remote {
            let (name, cluster) = (kind.name(), shell_word(&self.cluster));
            let command = format!("{NAME} appliance {name}{option} --cluster={cluster} DIRECTORY");
            return Some(RemedyStep {
                how: "run on the host that has operator.key, with your copy of this appliance's files in DIRECTORY".into(),
                action: Some(kind.action(&[&self.cluster], command)),
            });
        }
        self.are_for_a_board().then(|| match &self.code {
            Some(code) => RemedyStep {
                how: "power this appliance off, add this to the cluster in pg-witness.json on its card, and power it on".into(),
                action: Some(kind.action(&[&self.cluster], format!("\"{}\": \"{code}\"", kind.name()))),
            },
            None => RemedyStep {
                how: uncoded.into(),
                action: None,
            },
        })
    }

    /// Returns the step that adds this witness to the Raft group of `member`.
    pub fn add_to(&self, member: &str) -> RemedyStep {
        self.raft(ActionKind::ADD, member, &self.self_addr)
    }

    /// Returns the step that permanently removes `other` from the Raft group of `member`.
    pub fn remove_from(&self, member: &str, other: &str) -> RemedyStep {
        self.raft(ActionKind::REMOVE, member, other)
    }

    /// Returns the step that removes this witness from the Raft group of `member`.
    pub fn remove_this_from(&self, member: &str) -> RemedyStep {
        self.raft(ActionKind::REMOVE, member, &self.self_addr)
    }

    fn raft(&self, kind: ActionKind, member: &str, about: &str) -> RemedyStep {
        let Self {
            program,
            before,
            credentials,
            config,
            ..
        } = self;
        let arguments = [member, about];
        let call = |options| {
            format!(
                "{program} {}{}",
                kind.name(),
                with_config(&arguments, options)
            )
        };
        let elsewhere = "run on a server that has pg-witness";
        let (how, command) = match (self.are_for_a_board(), self.has_password) {
            (true, true) => (
                format!("{elsewhere}, with the password in FILE"),
                call(" --password-file FILE"),
            ),
            (true, false) => (elsewhere.into(), call("")),
            (false, _) => (self.run(), format!("{before}{credentials}{}", call(config))),
        };
        RemedyStep {
            how,
            action: Some(kind.action(&arguments, command)),
        }
    }

    fn while_stopped(&self, kind: ActionKind, option: &str) -> RemedyStep {
        let Self {
            cluster,
            program,
            before,
            config,
            ..
        } = self;
        let (name, operands) = (kind.name(), with_config(&[cluster], config));
        let command = format!("{before}{program} {name}{option}{operands}");
        let (how, command) = match (self.engine, &self.unit) {
            (Some(engine), _) => (
                self.run(),
                format!("{engine} stop {CONTAINER} && {command}; {engine} start {CONTAINER}"),
            ),
            (None, Some(unit)) => (
                self.run(),
                format!("systemctl stop {unit} && {command}; systemctl start {unit}"),
            ),
            (None, None) => (
                format!("stop {} and {}", self.subject(), self.run()),
                command,
            ),
        };
        RemedyStep {
            how,
            action: Some(kind.action(&[cluster], command)),
        }
    }

    /// Returns the words that introduce a command.
    fn run(&self) -> String {
        let run = match self.engine {
            Some(_) => format!("run on the host (for a container named {CONTAINER})"),
            None => "run".into(),
        };
        match self.secret_variable {
            Some(name) => format!("{run}, with its {name} in the environment"),
            None => run,
        }
    }
}

#[cfg(test)]
mod tests;
