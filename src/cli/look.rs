//! `status`, `history`, `topology`, `members`, `health-check`, `alive`: ask the running witness
//! over HTTP and print its answer.

use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use super::check_config::online;
use super::commands;
use super::configured::configured_if_possible;
use super::failure::Failure;
use super::output::print;
use crate::config::{self, ConfigSource, Env, HttpConfig, Source, file_token};
use crate::http::client::{self, PagePlace, Response};
use crate::http::request::{INTENDED_MAX, encoded};
use crate::status::nagios;
use crate::status::table::Detail;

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
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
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

impl Format {
    /// By its name on the command line.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "text" => Some(Self::Text),
            "json" => Some(Self::Json),
            "charm" => Some(Self::Charm),
            "nagios" => Some(Self::Nagios),
            _ => None,
        }
    }
}

/// The options of these commands.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LookArguments {
    /// What is printed.
    pub format: Format,
    /// Length of the text of `status`.
    pub detail: Detail,
    /// Again and again.
    pub watch: bool,
    /// Of one cluster.
    pub cluster: Option<String>,
    /// Where the witness is asked, in place of what the configuration says.
    pub url: Option<String>,
    /// A file with the token, likewise.
    pub token_file: Option<std::path::PathBuf>,
    /// Where the configuration is.
    pub config: ConfigSource,
}

/// From one look to the next with `--watch`.
const WATCH_PAUSE: Duration = Duration::from_secs(2);

/// Runs the command. The exit status tells what was found.
pub fn main(view: View, look: &LookArguments, env: &Env) -> Result<ExitCode, Failure> {
    if let (Format::Nagios, Some(Err(wrong))) = (look.format, look.url.as_deref().map(authority)) {
        return Ok(misused(&wrong));
    }
    match look_on(view, look, env) {
        Err(failure) if look.format == Format::Nagios => {
            print(&nagios::no_witness(&failure.to_string()));
            Ok(nagios::NO_WITNESS.into())
        }
        result => result,
    }
}

/// What a Nagios plugin says of a wrong command line: nothing is known of the cluster.
pub fn misused(why: &dyn std::fmt::Display) -> ExitCode {
    let why = why.to_string().replace('|', "/");
    print(&format!("PG-WITNESS UNKNOWN - {why}\n"));
    nagios::UNKNOWN.into()
}

fn look_on(view: View, look: &LookArguments, env: &Env) -> Result<ExitCode, Failure> {
    let place = place(look, env)?;
    let terminal = std::io::stdout().is_terminal() && env.path("NO_COLOR").is_none();
    let colour = terminal && look.format == Format::Text;
    let (method, path) = request(view, look, colour);
    loop {
        let answer = ask(&place, method, &path);
        if !look.watch {
            let answer = answer?;
            let body = printed(&answer, look.detail);
            print(&body);
            return Ok(match look.format {
                Format::Nagios => nagios::exit_status(&body).into(),
                _ => exit_code(view, &answer),
            });
        }
        let text = match answer {
            Ok(answer) => printed(&answer, look.detail),
            Err(failure) => format!("{failure}\n"),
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

/// Returns the text to print. An older witness ignores the query `short` and sends its whole
/// status, so the verdict is taken from that: the lines before the first empty or indented one.
fn printed(answer: &Response, detail: Detail) -> String {
    let text = String::from_utf8_lossy(&answer.body);
    if detail != Detail::Short {
        return text.into_owned();
    }
    let is_verdict = |line: &&str| !line.is_empty() && !line.starts_with(' ');
    let verdict: Vec<&str> = text.lines().take_while(is_verdict).collect();
    verdict.join(" ") + "\n"
}

fn request(view: View, look: &LookArguments, colour: bool) -> (&'static str, String) {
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
        _ if answer.code != 200 => commands::EXIT_FAILED.into(),
        (View::Status, Some("yes"))
        | (View::History | View::Topology | View::Members | View::Alive, _) => ExitCode::SUCCESS,
        (View::Status, Some("unknown")) => commands::EXIT_UNKNOWN.into(),
        (View::Status, _) => commands::EXIT_NO.into(),
        (View::HealthCheck, _) if answer.healthy => ExitCode::SUCCESS,
        (View::HealthCheck, _) => commands::EXIT_NO.into(),
    }
}

/// Asks; any answer but 200 and 503 is a failure.
pub fn ask(place: &PagePlace, method: &str, path: &str) -> Result<Response, Failure> {
    let answer = client::ask(place, method, path).map_err(|error| {
        Failure::Failed(format!(
            "no witness answers at http://{}/: {error}; is it running, and is that where its \
             http listens? (--url, or --config FILE)",
            place.authority
        ))
    })?;
    // 503 is an answer: not alive, or too busy.
    match answer.code {
        200 | 503 => Ok(answer),
        code => Err(Failure::Failed(format!(
            "the witness at http://{}/ says {code}: {}",
            place.authority,
            String::from_utf8_lossy(&answer.body).trim()
        ))),
    }
}

/// Where to ask: `--url`, else the configuration, else the default address.
pub fn place(look: &LookArguments, env: &Env) -> Result<PagePlace, Failure> {
    let config = configured_if_possible(&look.config, env)?;
    let intended_for = match &config {
        // A URL goes before a configuration that nobody named.
        Some(_) if look.url.is_some() && look.config.file.is_none() => Vec::new(),
        Some(config) if config.source != Source::Demo => {
            let clusters = config.clusters.iter().take(INTENDED_MAX);
            clusters
                .map(|cluster| cluster.self_addr.to_string())
                .collect()
        }
        _ => Vec::new(),
    };
    // Without one the witness may well run with a file that we do not know.
    let configured = config.map_or_else(|| Some(HttpConfig::default()), |config| config.http);
    let mut token = match &look.token_file {
        Some(file) => Some(file_token(file, env)?),
        None => None,
    };
    let authority = match &look.url {
        Some(url) => authority(url)?,
        None => {
            let http = configured.ok_or_else(|| {
                Failure::Failed("http is switched off in the configuration; see --url".into())
            })?;
            let here = online::place(&http);
            token = token.or(here.token);
            here.authority
        }
    };
    Ok(PagePlace {
        authority,
        token,
        intended_for,
    })
}

fn authority(url: &str) -> Result<String, Failure> {
    let rest = url.strip_prefix("http://").unwrap_or(url);
    let authority = rest.split('/').next().unwrap_or_default();
    let plain = !authority.is_empty() && !authority.contains(['@', ' ', '\r', '\n']);
    if !plain || rest.contains("://") {
        return Err(Failure::Failed(format!(
            "--url {}: write it as http://127.0.0.1:8272",
            config::shown(url)
        )));
    }
    let port = authority.rsplit_once(':').map(|(_, port)| port);
    match port.is_some_and(|port| port.parse::<u16>().is_ok()) {
        true => Ok(authority.into()),
        false => Ok(format!("{authority}:80")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(code: impl Into<ExitCode>) -> String {
        format!("{:?}", code.into())
    }

    #[test]
    fn a_witness_that_is_too_busy_says_nothing_of_the_clusters() {
        use commands::{EXIT_FAILED, EXIT_NO, EXIT_UNKNOWN};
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
    fn short_prints_one_line_also_from_a_witness_that_ignores_the_query() {
        for (body, expected) in [
            ("a: Yes. Writes: Yes.\n", "a: Yes. Writes: Yes.\n"),
            ("a: No. Too\nlong.\n    Remedy.\nx\n", "a: No. Too long.\n"),
            ("In 1 of 2.\n\n  a  No.\n", "In 1 of 2.\n"),
        ] {
            let answer = Response {
                code: 200,
                verdict: None,
                healthy: false,
                body: body.into(),
            };
            assert_eq!(printed(&answer, Detail::Short), expected);
            assert_eq!(printed(&answer, Detail::Normal), body);
        }
    }

    #[test]
    fn the_detail_is_sent_as_a_query() {
        for (detail, path) in [
            (Detail::Normal, "/status.txt?cluster=a"),
            (Detail::Short, "/status.txt?short=1&cluster=a"),
            (Detail::Verbose, "/status.txt?verbose=1&cluster=a"),
        ] {
            let look = LookArguments {
                detail,
                cluster: Some("a".into()),
                ..LookArguments::default()
            };
            assert_eq!(request(View::Status, &look, false).1, path);
        }
    }

    #[test]
    fn a_plugin_that_has_nobody_to_ask_is_critical() {
        let env = [("HOME", "/nonexistent"), ("PG_WITNESS_HTTP_LISTEN", "off")];
        let look = LookArguments {
            format: Format::Nagios,
            ..LookArguments::default()
        };
        let found = main(View::Status, &look, &env.into_iter().collect()).unwrap();
        assert_eq!(shown(found), shown(nagios::NO_WITNESS));
    }
}
