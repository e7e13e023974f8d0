//! What the Patroni of this server tells by its REST API, and what its Python has.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read as _};
use std::process::Command;

use super::files::Files;
use crate::cli::check_config::check::{ANSWER_TIME, CheckResult};
use crate::config::{self, Env, shown};
use crate::net::Endpoint;
use crate::net::http::{BodyLimit, ClientRequest};
use crate::util::json::Object;
use crate::util::limits::CONFIG_BYTES_MAX;

/// As much of a script's first line as Linux reads.
const FIRST_LINE_BYTES_MAX: u64 = 256;

/// Succeeds if Python would find python-etcd, and runs nothing of it.
const FIND_ETCD: &str = "from importlib.util import find_spec; assert find_spec('etcd')";

/// Whether Patroni runs, and whether its cluster is paused.
pub(super) async fn state(files: &Files, checks: &mut Vec<CheckResult>) -> (bool, Option<bool>) {
    let Some(address) = files.patroni.rest_api() else {
        checks.push(CheckResult::bad(
            "Patroni: its state cannot be checked, because its configuration has no restapi section".into(),
        ));
        return (false, None);
    };
    // Without TLS, because a Patroni that rejects the handshake is running too.
    let connected = async { plain_endpoint(address)?.connect().await };
    if let Err(error) = connected.await {
        checks.push(match error.kind() {
            ErrorKind::ConnectionRefused => CheckResult::good("Patroni: stopped".into()),
            _ => CheckResult::bad(format!(
                "Patroni: its REST API at {} cannot be reached: {error}; correct connect_address",
                shown(address)
            )),
        });
        return (false, None);
    }
    let body = get(files, "/patroni").await.unwrap_or_default();
    let is_paused = Object::parse(&body).map(|body| body.get(&["pause"]).unwrap_or(false));
    let state = match is_paused {
        Some(true) => "paused",
        Some(false) => "not paused",
        None => {
            "but its pause state is unknown; stop it only if patronictl list shows Maintenance \
             mode: on"
        }
    };
    checks.push(CheckResult::good(format!("Patroni: running, {state}")));
    (true, is_paused)
}

/// Whether Patroni shows a dynamic configuration without `failsafe_mode`. Who has set it to false
/// has decided.
pub(super) async fn lacks_failsafe_mode(files: &Files) -> bool {
    let body = get(files, "/config").await;
    let config = body.as_deref().and_then(Object::parse);
    let keys = config.map(|config| config.names(usize::MAX));
    keys.is_some_and(|keys| !keys.iter().any(|key| key == "failsafe_mode"))
}

fn plain_endpoint(address: &str) -> io::Result<Endpoint> {
    config::endpoint(address, 8008).map_err(io::Error::other)
}

/// Returns the body of the REST API's response.
async fn get(files: &Files, path: &str) -> Option<String> {
    let server = Endpoint {
        tls: (files.patroni.rest_api_uses_tls()).then(|| files.rest_api_tls.clone()),
        ..plain_endpoint(files.patroni.rest_api()?).ok()?
    };
    let request = ClientRequest::get(path.as_bytes());
    let response = request.send(&server, BodyLimit::Whole(CONFIG_BYTES_MAX), ANSWER_TIME);
    Some(
        String::from_utf8_lossy(&response.await.ok()?.body)
            .trim()
            .into(),
    )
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
