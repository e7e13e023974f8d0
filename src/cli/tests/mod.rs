//! Command lines and what they mean.

use std::assert_matches;

use super::commands::Shell;
use super::configured::with_cluster;
use super::help::lookup::HelpTopic;
use super::parse::parsed;
use super::query::{Format, QueryArgs};
use super::*;
use crate::status::table::Detail;

mod lookup;
mod manual;
mod reasons;

fn source(file: &str) -> ConfigSource {
    ConfigSource::named((!file.is_empty()).then(|| file.into()))
}

fn query(line: &str) -> Result<QueryArgs, String> {
    let query = match parsed(line)? {
        Command::Status(args) => args.query(),
        Command::History(args) => args.query(),
        Command::Members(args) => args.query(),
        Command::Topology(args) | Command::HealthCheck(args) => args.query(),
        Command::Alive(args) => args.query(),
        other => panic!("{other:?}"),
    };
    query.map_err(|it| it.to_string())
}

#[test]
fn run_is_the_default_command() {
    for (line, file) in [
        ("", ""),
        ("run", ""),
        ("run a.yml", "a.yml"),
        ("run --config=a.yml", "a.yml"),
        ("-c a.yml", "a.yml"),
        ("--log-format json a.yml", "a.yml"),
        ("run -- -a.yml", "-a.yml"),
    ] {
        let Ok(Command::Run { config, .. }) = parsed(line) else {
            panic!("{line}");
        };
        assert_eq!(config.source(), source(file), "{line}");
    }
}

#[test]
fn queries_take_a_format_and_a_level_of_detail() {
    for (line, format, detail) in [
        ("status", Format::Text, Detail::Normal),
        ("status orders -v --watch", Format::Text, Detail::Verbose),
        ("status --short -o text", Format::Text, Detail::Short),
        ("status --json", Format::Json, Detail::Normal),
        ("status --nagios", Format::Nagios, Detail::Normal),
        ("status --format nagios", Format::Nagios, Detail::Normal),
        ("list -c a.yml -ojson", Format::Json, Detail::Normal),
        ("health-check --format charm", Format::Charm, Detail::Normal),
    ] {
        let found = query(line).unwrap();
        assert_eq!((found.format, found.detail), (format, detail), "{line}");
    }
}

#[test]
fn a_word_is_a_configuration_or_else_a_cluster() {
    for (line, file, cluster) in [
        ("status Cargo.toml", "Cargo.toml", None),
        ("alive missing.yml", "missing.yml", None),
        ("members /no/config", "/no/config", None),
        ("topology image/monitoring", "image/monitoring", None),
        ("status orders", "", Some("orders")),
        ("history orders -c a.yml", "a.yml", Some("orders")),
        // A folder without YAML, as that of a cluster's state is.
        ("health-check src", "", Some("src")),
        ("status a.yml --cluster b.yml", "a.yml", Some("b.yml")),
    ] {
        let found = query(line).unwrap();
        assert_eq!(
            (found.config, found.cluster.as_deref()),
            (source(file), cluster),
            "{line}"
        );
    }
}

#[test]
fn a_state_is_touched_only_for_a_cluster_that_was_configured() {
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path().display().to_string();
    let env = Env::default().with("HOME", &home);
    let config = crate::config::load(&ConfigSource::default(), &env).unwrap();
    let refused = with_cluster(&config, "orders", async |_, _| Ok(()));
    let message = refused.unwrap_err().to_string();
    assert!(message.contains("--config FILE"), "{message}");
    assert!(with_cluster(&config, crate::config::DEMO_CLUSTER, async |_, _| Ok(())).is_ok());
}

#[test]
fn refuses_with_a_remedy() {
    for (line, remedy) in [
        ("chek-config", "'check-config'"),
        (
            "patroni.yml",
            "to run that configuration: pg-witness run patroni.yml",
        ),
        ("logs -f", "journalctl -u pg-witness"),
        ("restart", "systemctl restart pg-witness"),
        ("switchover --force", "patronictl switchover"),
        ("run --log-format xml", "text, json, logfmt"),
        ("run a.yml -c b.yml", "cannot be used with"),
        ("-c a -c b", "multiple times"),
        ("status --jsn", "'--json'"),
        ("status -v --short", "cannot be used with"),
        ("status --short --json", "apply only to the text format"),
        ("status --wait 1 --nagios", "cannot be combined"),
        ("status --wait soon", "a number of seconds"),
        (
            "status a --cluster b",
            "--cluster is given already; remove \"a\"",
        ),
        ("topology --format nagios", "only to the status command"),
        ("notify", "--test"),
        ("maintain --reboot --keep-patroni", "cannot be used with"),
        ("diagnose --cluster a", "unexpected argument"),
        ("status --\u{1b}[2J", "unexpected argument"),
    ] {
        let message = query(line).unwrap_err();
        assert!(
            message.contains(remedy) && !message.contains('\u{1b}'),
            "{line}: {message}"
        );
    }
    let Err(error) = help::lookup::lookup(&["trubleshooting".into()]) else {
        panic!();
    };
    assert!(error.to_string().ends_with("did you mean troubleshooting?"));
}

#[test]
fn takes_the_controllers_arguments_under_its_name() {
    let parsed = |words: &[&str]| {
        let words = Vec::from_iter(words.iter().map(OsString::from));
        parse::parse(&words, "/usr/local/bin/patroni_raft_controller".as_ref())
    };
    for (words, file) in [(&[][..], None), (&[""], None), (&["run"], Some("run"))] {
        let Ok(Command::Controller(source)) = parsed(words) else {
            panic!("{words:?}");
        };
        assert_eq!(
            (source.file, source.as_controller),
            (file.map(Into::into), true)
        );
    }
    let version = format!(
        "patroni_raft_controller (pg-witness {})\n",
        env!("CARGO_PKG_VERSION")
    );
    assert_matches!(parsed(&["--version"]), Ok(Command::Print(it)) if it == version);
    assert_matches!(parsed(&["-h"]), Ok(Command::Print(_)));
    assert!(parsed(&["a", "b"]).is_err() && parsed(&["--config", "a"]).is_err());
}

#[test]
fn the_help_fits_a_terminal_and_is_the_same_for_each_spelling() {
    commands::definition().debug_assert();
    let overview = help::text(&HelpTopic::Overview);
    assert_eq!(
        overview.matches("\nCommands ").count(),
        commands::GROUPS.len()
    );
    let helps = commands::all().map(|command| {
        let text = help::text(&HelpTopic::Command(command));
        let printed = parsed(&format!("{} --help", command.get_name()));
        assert_matches!(printed, Ok(Command::Print(it)) if it == text,
            "{text}");
        text
    });
    for text in helps.chain([overview]) {
        let mut lines = text.lines().filter(|it| !it.starts_with("Usage: "));
        assert!(lines.all(|line| line.len() <= 80), "{text}");
    }
}

/// The tests of the Debian package cover zsh and fish.
#[test]
fn bash_completes_commands_options_and_pages() {
    let folder = tempfile::tempdir().unwrap();
    let script = folder.path().join("script");
    std::fs::write(&script, help::completions(Shell::Bash)).unwrap();
    for (words, expected) in [
        ("to", "topology"),
        ("status --j", "--json"),
        ("raft tr", "transfer"),
        ("help backu", "backups"),
        ("new-cluster --os rhel-1", "rhel-10"),
    ] {
        let test = format!(
            "source {}; COMP_WORDS=(pg-witness {words}); COMP_CWORD={}; \
             $(complete -p pg-witness | grep -o '_pg[^ ]*') pg-witness \"${{COMP_WORDS[-1]}}\" \"${{COMP_WORDS[-2]}}\"; \
             echo \"${{COMPREPLY[@]}}\"",
            script.display(),
            words.split(' ').count()
        );
        let bash = std::process::Command::new("bash")
            .args(["-c", &test])
            .output()
            .unwrap();
        assert_eq!(
            String::from_utf8_lossy(&bash.stdout).trim(),
            expected,
            "{bash:?}"
        );
    }
}
