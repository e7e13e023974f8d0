//! The text of each command. `tests/integration/members/pasted.rs` runs the commands in a shell.

use super::*;
use crate::config::ConfigSource;
use crate::config::load;
use crate::config::tests::Folder;

const RAFT: &str = "self_addr: 10.0.0.9:2222, partner_addrs: ['10.0.0.1:2222']";

fn process(unit: Option<&str>) -> Process {
    Process {
        program: "pg-witness".into(),
        unit: unit.map(Into::into),
        engine: None,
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
fn command_includes_the_config_file_and_variables() {
    let folder = Folder::new();
    let text = format!("scope: orders\nraft: {{{RAFT}, data_dir: /d}}");
    let file = folder.write("w 2.yml", 0o600, &text);
    let name = format!("'{}'", file.display());
    let none = Env::default();
    assert_eq!(
        line(commands(&file, &none, None).adopt()),
        format!("stop this witness and run: pg-witness adopt --accept-loss orders --config {name}")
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
            "run, with its PATRONI_RAFT_PASSWORD in the environment: \
             systemctl stop pg-witness@2 && PATRONI_RAFT_DATA_DIR=/e pg-witness reset \
             orders --config {name}; systemctl start pg-witness@2"
        )
    );
}

#[test]
fn container_is_reset_by_a_temporary_one_with_its_variables() {
    let folder = Folder::new();
    let file = folder.write("w.yml", 0o600, &format!("scope: orders\nraft: {{{RAFT}}}"));
    let env = Env::default()
        .with("PATRONI_RAFT_DATA_DIR", "raft")
        .with("PATRONI_RAFT_PASSWORD", "hunter2");
    let process = Process {
        engine: Some("podman"),
        ..process(None)
    };
    let cluster = &configured(&file, &env).clusters[0];
    assert_eq!(
        line(Commands::new(cluster, &Source::Environment, &env, &process).reset()),
        "run on the host (for a container named pg-witness), with its PATRONI_RAFT_PASSWORD in the \
         environment: podman stop pg-witness && podman run --rm --network host --volumes-from \
         pg-witness -e PATRONI_RAFT_DATA_DIR=raft -e PATRONI_RAFT_PASSWORD \
         $(podman inspect -f '{{.Image}}' pg-witness) reset orders; podman start pg-witness"
    );
}

#[test]
fn command_omits_the_default_file_and_enters_the_working_directory() {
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
        let cause = if path == too_long {
            "the limit of 4096 bytes"
        } else {
            "write the absolute path"
        };
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn appliance_remedies_need_no_local_shell() {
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
        "run on a server that has pg-witness, with the password in FILE: pg-witness raft \
         add 10.0.0.1:2222 10.0.0.9:2222 --password-file FILE"
    );
}

/// A command that is generated elsewhere would lack the options that this configuration needs.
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
            // The help names all commands, and a message about a typed command line repeats it.
            let exempt = [
                "cli/commands.rs",
                "cli/parse.rs",
                "cli/help/mod.rs",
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
fn appliance_with_an_operator_key_is_repaired_remotely() {
    let commands = Commands {
        cluster: "orders".into(),
        is_remote: true,
        ..Commands::default()
    };
    let command = |step: RemedyStep| step.action.unwrap().command;
    assert_eq!(
        command(commands.adopt()),
        "pg-witness appliance adopt --accept-loss --cluster=orders DIRECTORY"
    );
    assert_eq!(
        command(commands.reset()),
        "pg-witness appliance reset --cluster=orders DIRECTORY"
    );
}
