//! Every pg-witness command that a remedy offers works as printed, in a shell with an empty
//! environment, however the running process was configured.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use pg_witness::config::{self, ClusterConfig, ConfigSource, Env, RemedyStep};
use pg_witness::util::text::shell_word;
use pysyncobj::Key;
use pysyncobj::address::Address;

use crate::members::amnesia::lived;
use crate::members::fake::Fake;
use crate::members::rig::{addresses, run_on_sockets};

const PASSWORD: &str = "secret-4711";

/// Runs the command of a step, and asserts that it succeeds.
async fn paste(step: RemedyStep) {
    // The commands name the running binary, which is this test.
    let test = std::env::current_exe().unwrap();
    let command = step.action.unwrap().command.replace(
        &shell_word(test.to_str().unwrap()),
        &shell_word(env!("CARGO_BIN_EXE_pg-witness")),
    );
    assert!(!command.contains(PASSWORD), "{command}");
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", &command]).env_clear().current_dir("/");
    if step
        .how
        .contains("with its PATRONI_RAFT_PASSWORD in the environment")
    {
        shell.env("PATRONI_RAFT_PASSWORD", PASSWORD);
    }
    let output = smol::unblock(move || shell.output().unwrap()).await;
    assert!(output.status.success(), "{command}: {output:?}");
}

/// Returns one configuration for each way of naming the member and its password. The paths and
/// the names need quoting.
fn configurations(directory: &Path, me: &Address, node: &Address) -> Vec<ClusterConfig> {
    let write = |name: &str, text: &str| {
        let file = directory.join(name);
        fs::write(&file, text).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        file
    };
    let password = write("orders.password", PASSWORD);
    let up: PathBuf = std::env::current_dir()
        .unwrap()
        .iter()
        .map(|_| "..")
        .collect();
    let relative = up.join(password.strip_prefix("/").unwrap());
    let state = directory.join("state");
    let yaml = |name: &str, scope: &str, more: &str| {
        let raft = format!("partner_addrs: ['{node}'], data_dir: {state:?}, {more}");
        Some(write(name, &format!("scope: {scope:?}\nraft: {{{raft}}}")))
    };
    let json = format!(
        r#"{{"clusters": [{{"name": "orders", "self_addr": "{me}", "partner_addrs": ["{node}"],
        "data_dir": {state:?}, "password_file": {relative:?}}}]}}"#
    );
    let named = format!("self_addr: '{me}'");
    let complete = format!("{named}, password: {PASSWORD}");
    let none = Env::default;
    let with_address = || none().with("PATRONI_RAFT_SELF_ADDR", me.as_str());
    let with_file = |env: Env| env.with("PATRONI_RAFT_PASSWORD_FILE", password.to_str().unwrap());
    let alone = with_address()
        .with("PATRONI_RAFT_PARTNER_ADDRS", &format!("['{node}']"))
        .with("PATRONI_RAFT_DATA_DIR", state.to_str().unwrap());
    let cases = [
        (yaml("1.yml", "a';$(false)*", &complete), none()),
        (yaml("2.yml", "-orders", &complete), none()),
        (
            yaml("3.yml", "orders", &format!("password: {PASSWORD}")),
            with_address(),
        ),
        (yaml("4.yml", "orders", &named), with_file(none())),
        (
            yaml("5.yml", "orders", &named),
            none().with("PATRONI_RAFT_PASSWORD", PASSWORD),
        ),
        (
            yaml("6.yml", "orders", &named),
            none().with("CREDENTIALS_DIRECTORY", directory.to_str().unwrap()),
        ),
        (Some(write("7.json", &json)), none()),
        (None, with_file(alone)),
    ];
    let load = |(file, env): (Option<PathBuf>, Env)| {
        let config = config::load(&ConfigSource::named(file), &env);
        config.unwrap().clusters.remove(0)
    };
    cases.into_iter().map(load).collect()
}

fn directory() -> tempfile::TempDir {
    tempfile::TempDir::with_prefix("it's a $dir ").unwrap()
}

#[test]
fn raft_commands_find_the_password() {
    run_on_sockets(async {
        let [a, w]: [Address; 2] = addresses();
        let node = Fake::listen(&a, &[&a, &w]).await;
        lived(&node, &a, 1, 2);
        node.keys
            .replace(vec![Arc::new(Key::derive(PASSWORD.as_bytes()))]);
        let directory = directory();
        for cluster in configurations(directory.path(), &w, &a) {
            paste(cluster.commands.add_to(a.as_str())).await;
            assert_eq!(node.added.take(), std::slice::from_ref(&w));
        }
    });
}

#[test]
fn adopt_and_reset_find_the_state() {
    run_on_sockets(async {
        let [a, w]: [Address; 2] = addresses();
        let directory = directory();
        for cluster in configurations(directory.path(), &w, &a) {
            let vote = cluster.data_dir.join("hard-state");
            paste(cluster.commands.adopt()).await;
            assert!(vote.exists());
            paste(cluster.commands.reset()).await;
            assert!(!vote.exists());
        }
    });
}
