//! Commands for an operator, which work when they are pasted. How this witness was
//! configured decides what a command needs: a file that is no default is named,
//! variables are set again, a service is stopped by its unit, and a board has no
//! shell at all. Nobody else writes such a command.

use std::path::Path;

use super::action::{ActionKind, RemedyAction};
use super::env::Env;
use super::variables::ON_A_BOARD;
use super::{ClusterConfig, DEFAULT_FILE, DEFAULT_PATRONI_FILE, Source};
use crate::machine;
use crate::text::shell_word;

/// The variables that decide which cluster and which folder a command means. None
/// of them is a secret.
const DECISIVE: [&str; 4] = [
    "PATRONI_SCOPE",
    "PATRONI_RAFT_SELF_ADDR",
    "PATRONI_RAFT_PARTNER_ADDRS",
    "PATRONI_RAFT_DATA_DIR",
];

/// The process that was configured, as far as a command for it depends on it.
#[derive(Debug, Clone, Default)]
pub struct Process {
    /// How the program is called from a shell.
    pub program: String,
    /// The systemd unit whose main process this is.
    pub unit: Option<String>,
}

impl Process {
    /// This one.
    pub fn this(env: &Env) -> Self {
        let group = machine::control_group();
        let group = group.as_deref().and_then(unit);
        let exec_pid = env.text("SYSTEMD_EXEC_PID").ok().flatten();
        // Inherited by whatever a service starts; ours only if it names us.
        let is_service = exec_pid == Some(std::process::id().to_string().as_str());
        Self {
            program: program(std::env::current_exe().ok().as_deref(), env),
            unit: group.filter(|_| is_service).map(str::to_owned),
        }
    }
}

/// How the program is called where it is installed.
const NAME: &str = env!("CARGO_PKG_NAME");

/// The program's name where a shell finds it, else its path.
fn program(exe: Option<&Path>, env: &Env) -> String {
    let Some(exe) = exe.filter(|exe| exe.is_absolute()) else {
        return NAME.into();
    };
    let folders = env.path("PATH").map(std::env::split_paths);
    let found = folders.is_some_and(|mut folders| {
        folders.any(|folder| exe.parent() == Some(&folder)) && exe.ends_with(NAME)
    });
    match found {
        true => NAME.into(),
        false => shell_word(&exe.display().to_string()),
    }
}

/// The service in the last component of a control group's path.
fn unit(group: &str) -> Option<&str> {
    group.rsplit('/').next()?.strip_suffix(".service")
}

/// What to do: in words that end where the command begins, if there is one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemedyStep {
    /// Such as `stop this witness and run`.
    pub how: &'static str,
    /// The command.
    pub action: Option<RemedyAction>,
}

/// The commands for one cluster of this process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Commands {
    cluster: String,
    self_addr: String,
    has_password: bool,
    /// How a board is erased; none on any other machine.
    factory_reset: Option<String>,
    /// The code of the state, by which the configuration can order a repair.
    code: Option<String>,
    /// Whether all of the configuration is in `PATRONI_CONFIGURATION`, which may hold
    /// secrets: it is never repeated.
    by_variable: bool,
    unit: Option<String>,
    program: String,
    /// `cd FOLDER && NAME=VALUE ... `, or nothing.
    before: String,
    /// ` --config FILE`, or nothing.
    config: String,
    patroni_config: Option<String>,
}

impl Commands {
    /// Shows the status on a machine with the package's program and file.
    pub fn status_of_the_package() -> String {
        format!("{NAME} status")
    }

    /// Those for `cluster`, which `source` configured together with `env`.
    pub fn new(cluster: &ClusterConfig, source: &Source, env: &Env, process: &Process) -> Self {
        let on_a_board = env.path(ON_A_BOARD).is_some();
        let set: Vec<String> = DECISIVE
            .into_iter()
            .filter_map(|name| {
                let value = env.text(name).ok().flatten()?;
                Some(format!("{name}={} ", shell_word(value)))
            })
            .collect();
        let (set, file) = match source {
            Source::Own(file) | Source::Patroni(file) => (set, Some(file)),
            Source::Environment => (set, None),
            Source::PatroniVariable | Source::Demo => (Vec::new(), None),
        };
        let named = file.filter(|file| !set.is_empty() || *file != Path::new(DEFAULT_FILE));
        let config = named.and_then(|file| std::path::absolute(file).ok());
        let folder = match std::env::current_dir() {
            Ok(folder) if cluster.data_dir.is_relative() => {
                format!("cd {} && ", shell_word(&folder.display().to_string()))
            }
            _ => String::new(),
        };
        let program = match on_a_board {
            true => NAME,
            false => &process.program,
        };
        Self {
            cluster: cluster.name.clone(),
            self_addr: cluster.self_addr.to_string(),
            has_password: cluster.password.is_some(),
            factory_reset: on_a_board.then(machine::factory_reset),
            code: None,
            by_variable: *source == Source::PatroniVariable,
            unit: process.unit.as_deref().map(shell_word),
            program: program.into(),
            before: format!("{folder}{}", set.concat()),
            config: config.map_or_else(String::new, |file| {
                format!(" --config {}", shell_word(&file.display().to_string()))
            }),
            patroni_config: cluster.patroni_config.clone(),
        }
    }

    /// Returns the path of Patroni's configuration on the database servers, for `patronictl -c`.
    /// The path is not quoted.
    pub fn patroni_file(&self) -> &str {
        self.patroni_config
            .as_deref()
            .unwrap_or(DEFAULT_PATRONI_FILE)
    }

    /// Those of a program in the path with the package's file.
    #[cfg(any(test, feature = "test-hooks"))]
    pub fn of_a_test(cluster: &str, self_addr: &str) -> Self {
        Self {
            cluster: cluster.into(),
            self_addr: self_addr.into(),
            program: NAME.into(),
            ..Self::default()
        }
    }

    /// The same for a board.
    #[cfg(test)]
    pub fn on_a_board(self) -> Self {
        Self {
            factory_reset: Some(machine::factory_reset()),
            ..self
        }
    }

    /// Whether they are for a board, which has no shell.
    pub fn are_for_a_board(&self) -> bool {
        self.factory_reset.is_some()
    }

    /// What the owner of a board does about a state that cannot be used. Elsewhere the error says it.
    pub fn repair_card(&self) -> Option<String> {
        let reset = self.factory_reset.as_ref()?;
        Some(format!("{reset}. If that fails, replace the card"))
    }

    /// The code of the cluster's state, which is known once the witness runs.
    pub fn name_code(&mut self, code: Option<String>) {
        self.code = code;
    }

    /// Lets this witness vote although its state was lost.
    pub fn adopt(&self) -> RemedyStep {
        let uncoded = "turn this board off and on: its page then shows a line for pg-witness.json";
        let on_card = self.on_card(ActionKind::ADOPT, uncoded);
        on_card.unwrap_or_else(|| self.while_stopped(ActionKind::ADOPT, " --accept-loss"))
    }

    /// Has this witness begin anew; its state is kept aside.
    pub fn reset(&self) -> RemedyStep {
        let uncoded = "write the image to this board's card again, with the same pg-witness.json";
        let on_card = self.on_card(ActionKind::RESET, uncoded);
        on_card.unwrap_or_else(|| self.while_stopped(ActionKind::RESET, ""))
    }

    /// A board has no shell: it is told by its configuration. `uncoded`: what to do if the code of
    /// its state could not be stored.
    fn on_card(&self, kind: ActionKind, uncoded: &'static str) -> Option<RemedyStep> {
        self.are_for_a_board().then(|| match &self.code {
            Some(code) => RemedyStep {
                how: "turn this board off, add this to the cluster in pg-witness.json on its card, and turn it on",
                action: Some(kind.action(&[&self.cluster], format!("\"{}\": \"{code}\"", kind.name()))),
            },
            None => RemedyStep {
                how: uncoded,
                action: None,
            },
        })
    }

    /// Has the Raft group of `member` take this witness in.
    pub fn add_to(&self, member: &str) -> RemedyStep {
        self.raft(ActionKind::ADD, member, &self.self_addr)
    }

    /// Has the Raft group of `member` give up another member for good.
    pub fn remove_from(&self, member: &str, other: &str) -> RemedyStep {
        self.raft(ActionKind::REMOVE, member, other)
    }

    /// Has the Raft group of `member` give up this witness.
    pub fn remove_this_from(&self, member: &str) -> RemedyStep {
        self.raft(ActionKind::REMOVE, member, &self.self_addr)
    }

    fn raft(&self, kind: ActionKind, member: &str, about: &str) -> RemedyStep {
        let program = &self.program;
        let (how, config) = match self.are_for_a_board() {
            true if self.has_password => (
                "run on a data node that has pg-witness, with the password in FILE",
                " --password-file FILE",
            ),
            true => ("run on a data node that has pg-witness", ""),
            false => ("run", self.config.as_str()),
        };
        let arguments = [member, about];
        let [member, about] = arguments.map(shell_word);
        let command = format!("{program} {} {member} {about}{config}", kind.name());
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
        let (name, word) = (kind.name(), shell_word(cluster));
        let command = format!("{before}{program} {name}{option} {word}{config}");
        let (how, command) = match &self.unit {
            _ if self.by_variable => (
                "stop this witness and run, with its PATRONI_CONFIGURATION in the environment",
                command,
            ),
            Some(unit) => (
                "run",
                format!("systemctl stop {unit} && {command}; systemctl start {unit}"),
            ),
            None => ("stop this witness and run", command),
        };
        RemedyStep {
            how,
            action: Some(kind.action(&[cluster], command)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::Folder;
    use crate::config::{ConfigSource, load};

    const RAFT: &str = "self_addr: 10.0.0.9:2222, partner_addrs: ['10.0.0.1:2222']";

    fn process(unit: Option<&str>) -> Process {
        Process {
            program: "pg-witness".into(),
            unit: unit.map(Into::into),
        }
    }

    fn configured(file: &Path, env: &Env) -> crate::config::Config {
        let source = ConfigSource {
            file: Some(file.into()),
            ..ConfigSource::default()
        };
        load(&source, env).unwrap()
    }

    fn commands(file: &Path, env: &Env, unit: Option<&str>) -> Commands {
        let config = configured(file, env);
        Commands::new(&config.clusters[0], &config.source, env, &process(unit))
    }

    fn line(step: RemedyStep) -> String {
        format!("{}: {}", step.how, step.action.unwrap().command)
    }

    #[test]
    fn a_command_names_what_a_shell_elsewhere_lacks() {
        let folder = Folder::new();
        let text = format!("scope: orders\nraft: {{{RAFT}, data_dir: /d}}");
        let file = folder.write("w 2.yml", 0o600, &text);
        let name = format!("'{}'", file.display());
        let none = Env::default();
        assert_eq!(
            line(commands(&file, &none, None).adopt()),
            format!(
                "stop this witness and run: pg-witness adopt --accept-loss orders --config {name}"
            )
        );
        assert_eq!(
            line(commands(&file, &none, None).add_to("10.0.0.1:2222")),
            format!("run: pg-witness raft add 10.0.0.1:2222 10.0.0.9:2222 --config {name}")
        );
        let env = none
            .with("PATRONI_RAFT_DATA_DIR", "/e")
            .with("PATRONI_RAFT_PASSWORD", "hunter2");
        assert_eq!(
            line(commands(&file, &env, Some("pg-witness@2")).reset()),
            format!(
                "run: systemctl stop pg-witness@2 && PATRONI_RAFT_DATA_DIR=/e pg-witness reset \
                 orders --config {name}; systemctl start pg-witness@2"
            )
        );
    }

    #[test]
    fn the_packages_file_is_not_named_and_a_relative_folder_is_entered() {
        let folder = Folder::new();
        let text = format!("scope: it's\nraft: {{{RAFT}, data_dir: raft}}");
        let file = folder.write("patroni.yml", 0o600, &text);
        let env = Env::default();
        let config = configured(&file, &env);
        let source = Source::Patroni(DEFAULT_FILE.into());
        let unit = process(Some("pg-witness"));
        let commands = Commands::new(&config.clusters[0], &source, &env, &unit);
        let here = shell_word(&std::env::current_dir().unwrap().display().to_string());
        assert_eq!(
            line(commands.reset()),
            format!(
                "run: systemctl stop pg-witness && cd {here} && pg-witness reset 'it'\\''s'; \
                 systemctl start pg-witness"
            )
        );
    }

    #[test]
    fn patroni_file_comes_from_the_key_or_the_variable_or_is_debians() {
        let folder = Folder::new();
        let none = Env::default();
        let path = |name, text: &str, env| {
            let file = folder.write(name, 0o600, text);
            commands(&file, env, None).patroni_file().to_owned()
        };
        let yaml = |more: &str| format!("raft: {{{RAFT}, data_dir: /d{more}}}");
        assert_eq!(path("w.yml", &yaml(""), &none), "/etc/patroni/config.yml");
        let named = yaml(", patroni_config: /srv/my patroni.yml");
        assert_eq!(path("w.yml", &named, &none), "/srv/my patroni.yml");
        let env = Env::default().with("PG_WITNESS_PATRONI_CONFIG", "/etc/patroni.yml");
        assert_eq!(path("w.yml", &named, &env), "/etc/patroni.yml");
        let json = r#"{"data_dir": "/d", "clusters": [{"name": "a", "self_addr": "a:1",
            "partner_addrs": ["b:1"], "patroni_config": "/etc/patroni/15-main.yml"}]}"#;
        assert_eq!(path("w.json", json, &none), "/etc/patroni/15-main.yml");
    }

    #[test]
    fn patroni_file_that_cannot_be_pasted_is_rejected() {
        let folder = Folder::new();
        let too_long = "/a".repeat(3000);
        for path in ["", "patroni.yml", "~/patroni.yml", "/a\\nb", &too_long] {
            let text = format!("raft: {{{RAFT}, data_dir: /d, patroni_config: \"{path}\"}}");
            let source = ConfigSource::named(Some(folder.write("w.yml", 0o600, &text)));
            let error = load(&source, &Env::default()).unwrap_err().to_string();
            assert!(error.contains("give the absolute path"), "{error}");
        }
    }

    #[test]
    fn a_board_has_no_shell() {
        let folder = Folder::new();
        let json = "{\"clusters\": [{\"name\": \"main\", \"self_addr\": \"10.0.0.9:2222\", \
                    \"partner_addrs\": [\"10.0.0.1:2222\"], \"password\": \"hunter2\"}]}";
        let file = folder.write("pg-witness.json", 0o600, json);
        let mut commands = commands(&file, &Env::default().with(ON_A_BOARD, "1"), None);
        assert_eq!(commands.reset().action, None);
        commands.name_code(Some("k7fm3x".into()));
        assert_eq!(
            commands.reset().action.unwrap().command,
            "\"reset\": \"k7fm3x\""
        );
        commands.name_code(None);
        assert_eq!(commands.adopt().action, None);
        assert_eq!(
            line(commands.add_to("10.0.0.1:2222")),
            "run on a data node that has pg-witness, with the password in FILE: pg-witness raft \
             add 10.0.0.1:2222 10.0.0.9:2222 --password-file FILE"
        );
    }

    /// Nobody else writes a command: it would lack what this configuration needs.
    #[test]
    fn no_other_file_names_a_command_to_run() {
        let mut folders = vec![std::path::PathBuf::from("src")];
        let mut seen = 0;
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    folders.push(path);
                    continue;
                }
                // The help names all commands, and what is said of a command line
                // that was typed repeats it.
                let exempt = [
                    "config/commands.rs",
                    "cli/arguments.rs",
                    "cli/commands.rs",
                    "cli/help.rs",
                    "cli/mod.rs",
                    "tests.rs",
                ];
                let rust = path.extension().is_some_and(|end| end == "rs");
                let is_test = path.components().any(|part| part.as_os_str() == "tests");
                if !rust || is_test || exempt.iter().any(|end| path.ends_with(end)) {
                    continue;
                }
                let text = std::fs::read_to_string(&path).unwrap();
                let (text, _) = text
                    .split_once("#[cfg(test)]\nmod tests {")
                    .unwrap_or((&text, ""));
                let code = text
                    .lines()
                    .filter(|line| !line.trim_start().starts_with("//"));
                for line in code {
                    seen += 1;
                    for word in ["raft", "reset", "adopt", "run", "status", "check-config"] {
                        let command = format!("pg-witness {word}");
                        assert!(!line.contains(&command), "{}: {line}", path.display());
                    }
                }
            }
        }
        assert!(seen > 10_000, "{seen}");
    }

    #[test]
    fn a_unit_is_known_by_its_control_group_and_a_program_by_its_folder() {
        assert_eq!(unit("/system.slice/pg-witness.service"), Some("pg-witness"));
        assert_eq!(unit("/system.slice/a/b@c.service"), Some("b@c"));
        assert_eq!(unit("/user.slice/session-3.scope"), None);
        assert_eq!(unit(""), None);
        let env = Env::default().with("PATH", "/usr/local/bin:/usr/bin");
        let called = |exe: &str| program(Some(Path::new(exe)), &env);
        assert_eq!(called("/usr/bin/pg-witness"), "pg-witness");
        assert_eq!(
            called("/srv/my tools/pg-witness"),
            "'/srv/my tools/pg-witness'"
        );
        assert_eq!(called("/usr/bin/pg-witness-0.2"), "/usr/bin/pg-witness-0.2");
    }
}
