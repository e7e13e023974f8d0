//! What the Patroni of this server tells by its REST API, and what its Python has.

use std::fs::File;
use std::io::{BufRead as _, BufReader, ErrorKind, Read as _};
use std::process::Command;

use crate::cli::check_config::online::CheckResult;
use crate::config::{Env, PatroniFile, shown};
use crate::field::Object;
use crate::http::client;

/// As much of a script's first line as Linux reads.
const FIRST_LINE_BYTES_MAX: u64 = 256;

/// Succeeds if Python would find python-etcd, and runs nothing of it.
const FIND_ETCD: &str = "from importlib.util import find_spec; assert find_spec('etcd')";

/// Whether Patroni runs, and whether its cluster is paused.
pub(super) fn state(file: &PatroniFile, checks: &mut Vec<CheckResult>) -> (bool, Option<bool>) {
    let Some(address) = file.rest_api() else {
        checks.push(CheckResult::bad(
            "Patroni: its file has no restapi, so it cannot be asked".into(),
        ));
        return (false, None);
    };
    if let Err(error) = client::connect(address) {
        checks.push(match error.kind() {
            ErrorKind::ConnectionRefused => CheckResult::good("Patroni: stopped".into()),
            _ => CheckResult::bad(format!(
                "Patroni: its REST API at {} cannot be reached: {error}; correct connect_address",
                shown(address)
            )),
        });
        return (false, None);
    }
    let body = get(address, "/patroni");
    let is_paused = Object::parse(&body).map(|body| body.get(&["pause"]).unwrap_or(false));
    let state = match is_paused {
        Some(true) => "paused",
        Some(false) => "not paused",
        // Its REST API may need TLS.
        None => {
            "it does not tell whether it is paused; stop it only if patronictl list says \
             Maintenance mode: on"
        }
    };
    checks.push(CheckResult::good(format!("Patroni: running, {state}")));
    (true, is_paused)
}

/// Whether Patroni shows a dynamic configuration without `failsafe_mode`. Who has set it to false
/// has decided.
pub(super) fn lacks_failsafe_mode(file: &PatroniFile) -> bool {
    let body = file.rest_api().map(|address| get(address, "/config"));
    let config = body.as_deref().and_then(Object::parse);
    let keys = config.map(|config| config.names(usize::MAX));
    keys.is_some_and(|keys| !keys.iter().any(|key| key == "failsafe_mode"))
}

/// The body of the REST API's answer; empty if there is none.
fn get(address: &str, path: &str) -> String {
    let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n");
    let answer = client::exchange(address, request.as_bytes()).unwrap_or_default();
    let answer = String::from_utf8_lossy(&answer);
    let (_, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
    body.trim().into()
}

/// Whether the Python of the `patroni` in `PATH` is known to have python-etcd.
pub(super) fn has_python_etcd(env: &Env) -> bool {
    let python = python(env).unwrap_or_default();
    let mut words = python.split_whitespace();
    words.next().is_some_and(|program| {
        // Isolated: neither this folder nor root's own packages are Patroni's.
        let found = Command::new(program)
            .args(words)
            .args(["-I", "-c", FIND_ETCD])
            .output();
        found.is_ok_and(|found| found.status.success())
    })
}

/// The command behind the `#!` of the `patroni` in `PATH`, if that is a Python.
fn python(env: &Env) -> Option<String> {
    let mut folders = std::env::split_paths(env.path("PATH")?).filter(|it| it.is_absolute());
    let script = folders.find_map(|folder| File::open(folder.join("patroni")).ok())?;
    let line = BufReader::new(script.take(FIRST_LINE_BYTES_MAX))
        .lines()
        .next()?
        .ok()?;
    let command = line.strip_prefix("#!")?;
    command.contains("python").then(|| command.into())
}
