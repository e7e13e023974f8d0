//! Command lines and what they mean.

use super::configured::with_cluster;
use super::*;
use crate::config::DEFAULT_FILE;

mod lookup;
mod manual;
mod reasons;

fn parsed(argv0: &str, line: &str) -> Result<Invocation, String> {
    let words = line.split_whitespace().map(OsString::from);
    parse(words, OsStr::new(argv0)).map_err(|error| error.to_string())
}

fn source(file: &str, as_controller: bool) -> ConfigSource {
    ConfigSource {
        file: (!file.is_empty()).then(|| file.into()),
        default_file: (!as_controller).then(|| DEFAULT_FILE.into()),
        as_controller,
        log_format: None,
    }
}

#[test]
fn understands_what_help_teaches() {
    let run = |file| Invocation::Run(source(file, false));
    let check = |file| Invocation::CheckConfig {
        config: source(file, false),
        online: false,
    };
    let adopt = |config| Invocation::Adopt {
        cluster: "main".into(),
        config: source(config, false),
    };
    let reset = |config| Invocation::Reset {
        cluster: "main".into(),
        config: source(config, false),
    };
    let notify = |target: Option<&str>| Invocation::Notify {
        target: target.map(Into::into),
        config: source("", false),
    };
    let version = Invocation::Version {
        as_controller: false,
    };
    let help = |name| Invocation::Help(HelpTopic::Command(commands::find(name).unwrap()));
    for (line, meaning) in [
        ("", run("")),
        ("run", run("")),
        ("run a.yml", run("a.yml")),
        ("run --config a.yml", run("a.yml")),
        ("run --config=a.yml", run("a.yml")),
        ("-c a.yml", run("a.yml")),
        ("-c a.yml run", run("a.yml")),
        ("run -- -a.yml", run("-a.yml")),
        (
            "run a.yml --log-format json",
            Invocation::Run(ConfigSource {
                log_format: Some(LogFormat::Json),
                ..source("a.yml", false)
            }),
        ),
        ("check-config a.json", check("a.json")),
        ("check-config", check("")),
        ("adopt --accept-loss main", adopt("")),
        ("adopt main --accept-loss -c a.json", adopt("a.json")),
        ("reset main --config a.json", reset("a.json")),
        ("notify --test", notify(None)),
        ("notify --test http-1", notify(Some("http-1"))),
        ("--help", Invocation::Help(HelpTopic::Overview)),
        ("help", Invocation::Help(HelpTopic::Overview)),
        ("reset -h", help("reset")),
        ("help reset", help("reset")),
        ("--help raft add", help("raft")),
        ("--version", version.clone()),
        ("version", version.clone()),
        ("help list", help("members")),
        ("-V", version),
        ("completions zsh", Invocation::Completions(Shell::Zsh)),
    ] {
        assert_eq!(parsed("/usr/bin/pg-witness", line), Ok(meaning), "{line}");
    }
}

#[test]
fn a_format_is_chosen_by_name() {
    for (line, view, format) in [
        ("status", View::Status, Format::Text),
        ("status --json", View::Status, Format::Json),
        ("topology --format json", View::Topology, Format::Json),
        ("status --nagios", View::Status, Format::Nagios),
        ("status --format nagios", View::Status, Format::Nagios),
        ("status -o json", View::Status, Format::Json),
        ("status version --output=text", View::Status, Format::Text),
        ("-c a.yml list -ojson", View::Members, Format::Json),
        ("history --json", View::History, Format::Json),
        (
            "health-check --format charm",
            View::HealthCheck,
            Format::Charm,
        ),
    ] {
        let Ok(Invocation::Look(found, look)) = parsed("pg-witness", line) else {
            panic!("{line}");
        };
        assert_eq!((found, look.format), (view, format), "{line}");
    }
}

#[test]
fn status_takes_a_level_of_detail() {
    for (line, detail) in [
        ("status", Detail::Normal),
        ("status -v", Detail::Verbose),
        ("status orders --verbose --watch", Detail::Verbose),
        ("status --short -o text", Detail::Short),
    ] {
        let Ok(Invocation::Look(View::Status, look)) = parsed("pg-witness", line) else {
            panic!("{line}");
        };
        assert_eq!(look.detail, detail, "{line}");
    }
}

#[test]
fn a_word_is_a_configuration_or_else_a_cluster() {
    for (line, file, cluster) in [
        ("status Cargo.toml", "Cargo.toml", None),
        ("alive missing.yml --json", "missing.yml", None),
        ("members /no/config", "/no/config", None),
        ("topology image/monitoring", "image/monitoring", None),
        ("status orders", "", Some("orders")),
        ("history orders -c a.yml", "a.yml", Some("orders")),
        // A folder without YAML, as that of a cluster's state is.
        ("health-check src", "", Some("src")),
        ("status a.yml --cluster b.yml", "a.yml", Some("b.yml")),
    ] {
        let Ok(Invocation::Look(_, look)) = parsed("pg-witness", line) else {
            panic!("{line}");
        };
        assert_eq!(look.config, source(file, false), "{line}");
        assert_eq!(look.cluster.as_deref(), cluster, "{line}");
    }
}

#[test]
fn a_state_is_touched_only_for_a_cluster_that_was_configured() {
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path().display().to_string();
    let env = Env::default().with("HOME", &home);
    let config = config::load(&ConfigSource::default(), &env).unwrap();
    let refused = with_cluster(&config, "orders", async |_, _| Ok(()));
    let message = refused.unwrap_err().to_string();
    assert!(message.contains("--config FILE"), "{message}");
    assert!(with_cluster(&config, config::DEMO_CLUSTER, async |_, _| Ok(())).is_ok());
}

#[test]
fn refuses_with_a_remedy() {
    for (line, message) in [
        (
            "chek-config",
            "unknown command \"chek-config\"; did you mean check-config? (see --help)",
        ),
        (
            "patroni.yml",
            "unknown command \"patroni.yml\"; to run that configuration: pg-witness run \
             patroni.yml (see --help)",
        ),
        (
            "serve",
            "unknown command \"serve\"; the commands are new-cluster, status, history, topology, members, \
             health-check, check-config, notify, diagnose, env, maintain, replace-host, cluster-key, migrate, appliance, update, \
             recover, adopt, reset, dcs, raft, run, alive, checkpoint, watch-shutdown, \
             install-commit-guard, end-readers, wrap-postgres, \
             completions, help (see --help)",
        ),
        (
            "help trubleshooting",
            "the manual has nothing about \"trubleshooting\"; did you mean troubleshooting? (see pg-witness help --help)",
        ),
        (
            "help raft xyzzy",
            "the manual has nothing about \"raft xyzzy\"; pg-witness --help lists the commands and pages (see pg-witness help --help)",
        ),
        (
            "replace",
            "unknown command \"replace\"; did you mean replace-host? (see --help)",
        ),
        (
            "check",
            "unknown command \"check\"; did you mean health-check, check-config or checkpoint? (see --help)",
        ),
        (
            "run a b",
            "unexpected argument \"b\" (see pg-witness run --help)",
        ),
        (
            "run --log-format xml",
            "--log-format xml: must be text, json or logfmt (see pg-witness run --help)",
        ),
        (
            "logs -f",
            "unknown command \"logs\"; to read the log, run journalctl -u pg-witness, or docker logs CONTAINER (see --help)",
        ),
        (
            "restart",
            "unknown command \"restart\"; to control the service, run systemctl restart pg-witness; for a container, see pg-witness help containers (see \
             --help)",
        ),
        (
            "switchover --force",
            "unknown command \"switchover\"; on a server, run patronictl switchover (see --help)",
        ),
        (
            "list -o yaml",
            "--output yaml: must be text or json (see pg-witness members --help)",
        ),
        ("run --quiet", "unknown option --quiet (see --help)"),
        (
            "run -v",
            "run has no option --verbose; it belongs to status (see pg-witness run --help)",
        ),
        (
            "status -v --short",
            "use either --verbose or --short, not both (see pg-witness status --help)",
        ),
        (
            "status --short --json",
            "--verbose and --short apply only to the text format (see pg-witness status --help)",
        ),
        (
            "new-cluster --fast",
            "unknown option --fast; did you mean --fast-failover? (see --help)",
        ),
        ("status --tst", "unknown option --tst (see --help)"),
        (
            "status --jsn",
            "unknown option --jsn; did you mean --json? (see --help)",
        ),
        (
            "run --config",
            "missing argument for option '--config' (see --help)",
        ),
        (
            "run a.yml -c b.yml",
            "--config already names the configuration; remove \"a.yml\" (see pg-witness run --help)",
        ),
        (
            "status a --cluster b",
            "--cluster is given already; remove \"a\" (see pg-witness status --help)",
        ),
        ("-c a -c b", "-c is given twice (see --help)"),
        (
            "adopt main",
            "adopt discards DCS writes that the surviving server never received; confirm with --accept-loss (see \
             pg-witness adopt --help)",
        ),
        (
            "adopt --accept-loss",
            "specify the name of the cluster (see pg-witness adopt --help)",
        ),
        (
            "reset",
            "specify the name of the cluster (see pg-witness reset --help)",
        ),
        (
            "reset main --accept-loss",
            "reset has no option --accept-loss; it belongs to appliance, recover, adopt (see pg-witness reset --help)",
        ),
        (
            "completions ksh",
            "specify a shell: bash, zsh or fish (see pg-witness completions --help)",
        ),
        (
            "status --format xml",
            "--format xml: must be text, json, charm or nagios (see pg-witness status --help)",
        ),
        (
            "members --format charm",
            "members has no option --format; it belongs to status, topology, health-check (see \
             pg-witness members --help)",
        ),
        (
            "topology --format nagios",
            "the format nagios applies only to the status command (see pg-witness topology --help)",
        ),
        (
            "topology --nagios",
            "topology has no option --nagios; it belongs to status (see pg-witness topology --help)",
        ),
    ] {
        assert_eq!(parsed("pg-witness", line), Err(message.into()), "{line}");
    }
}

#[test]
fn takes_the_controllers_arguments_under_its_name() {
    let as_controller = true;
    for (line, meaning) in [
        ("", Ok(Invocation::Run(source("", true)))),
        (
            "patroni.yml",
            Ok(Invocation::Run(source("patroni.yml", true))),
        ),
        // There `run` is a file.
        ("run", Ok(Invocation::Run(source("run", true)))),
        ("-h", Ok(Invocation::Help(HelpTopic::Controller))),
        ("--version", Ok(Invocation::Version { as_controller })),
        ("a b", Err("unexpected argument \"b\" (see --help)".into())),
        (
            "--config a",
            Err("invalid option '--config' (see --help)".into()),
        ),
    ] {
        let argv0 = "/usr/local/bin/patroni_raft_controller";
        assert_eq!(parsed(argv0, line), meaning, "{line}");
    }
}

#[test]
fn the_help_fits_a_terminal_and_names_every_exit_code() {
    let helps = commands::all().map(help::command);
    for text in helps.chain([help::overview(), help::CONTROLLER.into()]) {
        for code in [
            commands::EXIT_FAILED,
            commands::EXIT_USAGE,
            commands::EXIT_CONFIG,
        ] {
            assert!(text.contains(&format!("\n    {code} ")), "{code}: {text}");
        }
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    }
}

/// What `Arguments` relies on: an option means the same kind of value everywhere.
#[test]
fn options_of_one_name_take_the_same_value() {
    let options = || commands::all().flat_map(|command| command.options);
    for one in options() {
        for other in options().filter(|other| other.name == one.name) {
            assert_eq!((one.letter, one.value), (other.letter, other.value));
        }
    }
}

/// The tests of the Debian package cover zsh and fish.
#[test]
fn bash_completes_commands_options_and_files() {
    let folder = tempfile::tempdir().unwrap();
    let completed = |words: &str| {
        let script = folder.path().join("bash");
        std::fs::write(&script, completions::script(Shell::Bash)).unwrap();
        let words: Vec<&str> = words.split(' ').collect();
        let test = format!(
            "source {}; COMP_WORDS=(pg-witness {}); COMP_CWORD={}; _pg_witness; echo \
             \"${{COMPREPLY[@]}}\"",
            script.display(),
            words.join(" "),
            words.len()
        );
        let bash = std::process::Command::new("bash")
            .current_dir(folder.path())
            .args(["-c", &test])
            .output()
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&bash.stderr), "");
        String::from_utf8(bash.stdout).unwrap().trim().to_owned()
    };
    for (words, expected) in [
        ("to", "topology"),
        ("status --j", "--json"),
        ("raft tr", "transfer"),
        ("help he", "health-check help"),
        ("run --config ba", "bash"),
        ("run ba", "bash"),
        ("status --cluster x", ""),
    ] {
        assert_eq!(completed(words), expected, "{words}");
    }
}
