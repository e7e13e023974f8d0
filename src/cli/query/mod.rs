//! `status`, `history`, `topology`, `members`, `health-check`, `alive`: ask the running witness
//! over HTTP and print its answer.

use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use self::report::ClusterReport;
pub use self::target::TlsArguments;
use super::failure;
use super::failure::Failure;
use super::output::{complain, print};
use crate::api::http::client::{PagePlace, Response};
use crate::api::http::request::encoded;
use crate::config::{ConfigSource, Env};
use crate::net::tls::{TlsError, TlsServer};
use crate::reactor::{self, Instant};
use crate::status::nagios;
use crate::status::table::Detail;

pub(super) mod args;
mod errors;
pub(super) mod report;
mod target;
mod terminal;

/// What a command asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum View {
    /// Whether a failover would work now, and what that rests on.
    Status,
    /// The last changes of primary.
    History,
    /// Who is who and where.
    Topology,
    /// The members of both kinds.
    Members,
    /// Every PostgreSQL server probed now.
    HealthCheck,
    /// Whether the process makes progress.
    Alive,
}

/// What is printed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Text for a terminal.
    #[default]
    Text,
    /// JSON with all that is known.
    Json,
    /// The results of Canonical's watcher charm ([`crate::status::charm`]).
    Charm,
    /// The line of a Nagios plugin ([`crate::status::nagios`]); of the status only.
    Nagios,
}

/// The options of these commands.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueryArgs {
    /// What is printed.
    pub format: Format,
    /// Length of the text of `status`.
    pub detail: Detail,
    /// Again and again.
    pub watch: bool,
    /// The time to wait for a Yes with accepted writes.
    pub wait: Option<Duration>,
    /// Of one cluster.
    pub cluster: Option<String>,
    /// Where the witness is asked, in place of what the configuration says.
    pub url: Option<String>,
    /// A file with the token, likewise.
    pub token_file: Option<std::path::PathBuf>,
    /// The files for an `https` witness.
    pub tls: TlsArguments,
    /// Where the configuration is.
    pub config: ConfigSource,
}

/// From one look to the next with `--watch`.
const WATCH_PAUSE: Duration = Duration::from_secs(2);

/// The interval between two queries of `--wait`.
const WAIT_INTERVAL: Duration = Duration::from_millis(500);

/// The HTTP status with which a witness rejects a request that is intended for another.
const MISDIRECTED: u16 = 421;

/// Why a command got no answer.
enum QueryFailure {
    /// No witness responds, so the third vote may be missing.
    NoWitness(Failure),
    /// The options or the configuration are wrong, so nothing is known.
    Misuse(Failure),
    /// The port is open, but a certificate is unusable or rejected.
    Tls(Failure),
}

impl From<QueryFailure> for Failure {
    fn from(failure: QueryFailure) -> Self {
        let (QueryFailure::NoWitness(failure)
        | QueryFailure::Misuse(failure)
        | QueryFailure::Tls(failure)) = failure;
        failure
    }
}

/// Runs the command. The exit status tells what was found.
pub fn main(view: View, look: &QueryArgs, env: &Env) -> Result<ExitCode, Failure> {
    match (look_on(view, look, env), look.format) {
        (Err(QueryFailure::NoWitness(failure)), Format::Nagios) => {
            print(&nagios::no_witness(&failure.to_string()));
            Ok(nagios::NO_WITNESS.into())
        }
        (Err(QueryFailure::Misuse(failure) | QueryFailure::Tls(failure)), Format::Nagios) => {
            Ok(misused(&failure))
        }
        // A supervisor would restart the witness, which costs the vote and repairs no certificate.
        (Err(QueryFailure::Tls(failure)), _) if view == View::Alive && look.url.is_none() => {
            complain(&format_args!(
                "cannot check whether the witness is hung: {failure}"
            ));
            Ok(ExitCode::SUCCESS)
        }
        (result, _) => Ok(result?),
    }
}

/// What a Nagios plugin says of a wrong command line: nothing is known of the cluster.
pub fn misused(why: &dyn std::fmt::Display) -> ExitCode {
    let why = why.to_string().replace('|', "/");
    let why = why.lines().next().unwrap_or_default();
    print(&format!("PG-WITNESS UNKNOWN - {why}\n"));
    nagios::UNKNOWN.into()
}

fn look_on(view: View, look: &QueryArgs, env: &Env) -> Result<ExitCode, QueryFailure> {
    let place = find(look, env)?;
    let terminal = std::io::stdout().is_terminal() && env.path("NO_COLOR").is_none();
    let colour = terminal && look.format == Format::Text;
    let (method, path) = request(view, look, colour);
    let began = Instant::now();
    loop {
        let is_ready = look.wait.map(|_| is_ready(&place, look)).transpose()?;
        let has_time = look.wait.is_some_and(|limit| began.elapsed() < limit);
        if has_time && is_ready == Some(false) {
            std::thread::sleep(WAIT_INTERVAL);
            continue;
        }
        let answer = request_path(&place, method, &path);
        // The verdict can have changed between the two requests.
        if has_time && !answer.as_ref().is_ok_and(says_yes) {
            continue;
        }
        if !look.watch {
            let answer = answer?;
            let body = String::from_utf8_lossy(&answer.body);
            print(&body);
            print(&quoted_errors(view, look, &place).unwrap_or_default());
            return Ok(match look.format {
                Format::Nagios => nagios::exit_status(&body).into(),
                _ if is_ready == Some(false) && says_yes(&answer) => failure::EXIT_NO.into(),
                _ => exit_code(view, &answer),
            });
        }
        let text = match answer {
            Ok(answer) => {
                String::from_utf8_lossy_owned(answer.body)
                    + &quoted_errors(view, look, &place).unwrap_or_default()
            }
            Err(failure) => format!("{}\n", Failure::from(failure)),
        };
        // Home and clear below, so that nothing flickers.
        let before = if colour { "\u{1b}[H\u{1b}[J" } else { "" };
        let mut out = std::io::stdout();
        let shown = write!(out, "{before}{text}").and_then(|()| out.flush());
        if shown.is_err() {
            // The reader has closed the pipe.
            return Ok(ExitCode::SUCCESS);
        }
        std::thread::sleep(WATCH_PAUSE);
    }
}

/// Returns the errors of this host's server, if that is faulty and a person reads the status of this host.
fn quoted_errors(view: View, look: &QueryArgs, place: &PagePlace) -> Option<String> {
    let is_read =
        view == View::Status && look.format == Format::Text && look.detail != Detail::Short;
    (is_read && look.url.is_none() && errors::may_have_server()).then_some(())?;
    let status = request_path(place, "GET", "/status.json").ok()?;
    report::local_fault(&String::from_utf8_lossy(&status.body)).map(errors::paragraph)
}

fn says_yes(answer: &Response) -> bool {
    answer.verdict.as_deref() == Some("yes")
}

/// Returns `true` if each cluster has a Yes and accepts writes. A witness that does not respond may be
/// starting, so that is no failure.
fn is_ready(place: &PagePlace, look: &QueryArgs) -> Result<bool, QueryFailure> {
    match request_reports(place, look.cluster.as_deref()) {
        Ok(clusters) => Ok(clusters.iter().all(ClusterReport::is_ready)),
        Err(QueryFailure::NoWitness(_)) => Ok(false),
        Err(failure) => Err(failure),
    }
}

/// Returns the state of every cluster.
pub(super) fn reports(place: &PagePlace) -> Result<Vec<ClusterReport>, Failure> {
    Ok(request_reports(place, None)?)
}

fn request_reports(
    place: &PagePlace,
    cluster: Option<&str>,
) -> Result<Vec<ClusterReport>, QueryFailure> {
    let query = cluster.map(|it| format!("?cluster={}", encoded(it)));
    let path = format!("/status.json{}", query.unwrap_or_default());
    let response = request_path(place, "GET", &path)?;
    ClusterReport::all_in(&String::from_utf8_lossy(&response.body)).ok_or_else(|| {
        let why = "the witness is too busy, or its status is unreadable";
        QueryFailure::NoWitness(Failure::Failed(why.into()))
    })
}

fn request(view: View, look: &QueryArgs, colour: bool) -> (&'static str, String) {
    let text = matches!(look.format, Format::Text | Format::Nagios);
    let (method, path) = match (view, text) {
        (View::Status, true) => ("GET", "/status.txt"),
        (View::Status, false) => ("GET", "/status.json"),
        (View::History, true) => ("GET", "/history.txt"),
        (View::History, false) => ("GET", "/history.json"),
        (View::Topology, true) => ("GET", "/topology.txt"),
        (View::Topology, false) => ("GET", "/topology.json"),
        (View::Members, true) => ("GET", "/members.txt"),
        (View::Members, false) => ("GET", "/members.json"),
        (View::HealthCheck, _) => ("POST", "/health-check"),
        (View::Alive, _) => ("GET", "/livez"),
    };
    let mut query = Vec::new();
    match look.format {
        Format::Text if view == View::HealthCheck => query.push("format=text".to_owned()),
        Format::Charm => query.push("format=charm".to_owned()),
        Format::Nagios => query.push("format=nagios".to_owned()),
        _ => {}
    }
    match look.detail {
        Detail::Short => query.push("short=1".to_owned()),
        Detail::Verbose => query.push("verbose=1".to_owned()),
        Detail::Normal => {}
    }
    if colour {
        query.push("colour=1".to_owned());
    }
    if let Some(cluster) = &look.cluster {
        query.push(format!("cluster={}", encoded(cluster)));
    }
    match query.is_empty() {
        true => (method, path.into()),
        false => (method, format!("{path}?{}", query.join("&"))),
    }
}

fn exit_code(view: View, answer: &Response) -> ExitCode {
    match (view, answer.verdict.as_deref()) {
        // Not alive, or too busy to tell anything of the clusters.
        _ if answer.code != 200 => failure::EXIT_FAILED.into(),
        (View::Status, Some("yes"))
        | (View::History | View::Topology | View::Members | View::Alive, _) => ExitCode::SUCCESS,
        (View::Status, Some("unknown")) => failure::EXIT_UNKNOWN.into(),
        (View::Status, _) => failure::EXIT_NO.into(),
        (View::HealthCheck, _) if answer.healthy => ExitCode::SUCCESS,
        (View::HealthCheck, _) => failure::EXIT_NO.into(),
    }
}

/// Requests a path; any status but 200 and 503 is a failure.
pub fn ask(place: &PagePlace, method: &str, path: &str) -> Result<Response, Failure> {
    Ok(request_path(place, method, path)?)
}

fn request_path(place: &PagePlace, method: &str, path: &str) -> Result<Response, QueryFailure> {
    let server = place.server.origin();
    let mut response = reactor::block_on(place.ask(method, path)).map_err(|error| {
        match TlsError::cause_of(&error) {
            None | Some(TlsError::Closed | TlsError::Timeout) => {
                QueryFailure::NoWitness(Failure::Failed(format!(
                    "no witness answers at {server}/: {error}. Check that pg-witness is running. \
                     If its status port (http.listen) has another address, use --url or --config \
                     FILE"
                )))
            }
            Some(_) => {
                // The witness of our own configuration reads the same files.
                let own = place.own_files.as_ref().map(TlsServer::check_files);
                let why = match own {
                    Some(Err(unusable)) => unusable.to_string(),
                    Some(Ok(_)) => {
                        format!("{error}; if the certificate files have changed, reload pg-witness")
                    }
                    None => error.to_string(),
                };
                QueryFailure::Tls(Failure::Failed(format!(
                    "cannot establish TLS with {server}/: {why} (see pg-witness help tls)"
                )))
            }
        }
    })?;
    // 503 is a result: not alive, or too busy.
    response.body = terminal::printable(&String::from_utf8_lossy(&response.body)).into();
    if matches!(response.code, 200 | 503) {
        return Ok(response);
    }
    let failure = Failure::Failed(format!(
        "the witness at {server}/ responded with HTTP {}: {}",
        response.code,
        String::from_utf8_lossy(&response.body).trim()
    ));
    Err(match response.code {
        MISDIRECTED => QueryFailure::NoWitness(failure),
        _ => QueryFailure::Misuse(failure),
    })
}

/// Returns where to ask.
pub fn place(look: &QueryArgs, env: &Env) -> Result<PagePlace, Failure> {
    Ok(find(look, env)?)
}

fn find(look: &QueryArgs, env: &Env) -> Result<PagePlace, QueryFailure> {
    let found = target::find(look, env).map_err(QueryFailure::Misuse)?;
    let why = "the status port is disabled in the configuration (http.listen is off); enable it, or \
         query another witness with --url";
    found.ok_or_else(|| QueryFailure::NoWitness(Failure::Failed(why.into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(code: impl Into<ExitCode>) -> String {
        format!("{:?}", code.into())
    }

    #[test]
    fn a_witness_that_is_too_busy_says_nothing_of_the_clusters() {
        use failure::{EXIT_FAILED, EXIT_NO, EXIT_UNKNOWN};
        for (view, code, verdict, expected) in [
            (View::Status, 200, Some("yes"), 0),
            (View::Status, 200, Some("under-way"), EXIT_NO),
            (View::Status, 200, Some("unknown"), EXIT_UNKNOWN),
            (View::Status, 503, None, EXIT_FAILED),
            (View::HealthCheck, 200, Some("yes"), EXIT_NO),
            (View::HealthCheck, 503, None, EXIT_FAILED),
            (View::Members, 200, Some("no"), 0),
            (View::Members, 503, None, EXIT_FAILED),
            (View::Alive, 200, None, 0),
            (View::Alive, 503, None, EXIT_FAILED),
        ] {
            let answer = Response {
                code,
                verdict: verdict.map(Into::into),
                healthy: false,
                body: Vec::new(),
            };
            let found = shown(exit_code(view, &answer));
            assert_eq!(found, shown(expected), "{view:?} {code} {verdict:?}");
        }
    }

    #[test]
    fn the_detail_is_sent_as_a_query() {
        for (detail, path) in [
            (Detail::Normal, "/status.txt?cluster=a"),
            (Detail::Short, "/status.txt?short=1&cluster=a"),
            (Detail::Verbose, "/status.txt?verbose=1&cluster=a"),
        ] {
            let look = QueryArgs {
                detail,
                cluster: Some("a".into()),
                ..QueryArgs::default()
            };
            assert_eq!(request(View::Status, &look, false).1, path);
        }
    }

    #[test]
    fn a_plugin_that_has_nobody_to_ask_is_critical() {
        let env = [("HOME", "/nonexistent"), ("PG_WITNESS_HTTP_LISTEN", "off")];
        let look = QueryArgs {
            format: Format::Nagios,
            ..QueryArgs::default()
        };
        let found = main(View::Status, &look, &env.into_iter().collect()).unwrap();
        assert_eq!(shown(found), shown(nagios::NO_WITNESS));
    }
}
