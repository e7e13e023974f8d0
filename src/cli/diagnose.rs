//! `diagnose`: one file with all that a support case needs and nothing that is
//! secret. All of it is asked of the running witness, wherever that is: its machine,
//! its configuration and its state are not those of who asks. Of this machine it
//! tells only when no witness answers that should run here.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use super::check_config;
use super::configured::usable;
use super::failure::Failure;
use super::output::{print, write_private};
use super::query::{self, QueryArgs};
use crate::api::http::client::PagePlace;
use crate::appliance::host;
use crate::config::{self, Config, Env, Source};
use crate::util::logging;

/// The part that only the witness's own machine knows: [`about`].
const ABOUT: &str = "/diagnose.txt";

/// The other parts of the running witness's answer.
const PARTS: [&str; 7] = [
    "/status.txt?verbose=1",
    "/members.txt",
    "/status.json",
    "/topology.json",
    "/events.json",
    "/metrics",
    "/readyz",
];

/// Most files that are listed of one cluster's folder.
const FILES_MAX: usize = 100;

/// Writes the bundle, to `file` or to one in this folder named by the time. `-` is the standard
/// output.
pub fn main(look: &QueryArgs, file: Option<&Path>, env: &Env) -> Result<(), Failure> {
    let now = logging::now();
    let name = match file {
        Some(file) => file.to_path_buf(),
        None => PathBuf::from(format!(
            "pg-witness-diagnose-{}.txt",
            now.replace([':', '.'], "-")
        )),
    };
    let is_output = name == Path::new("-");
    let text = bundle(look, &now, env);
    let written = match is_output {
        true => std::io::stdout().write_all(text.as_bytes()),
        false => write_private(&name, &text),
    };
    written
        .map_err(|error| Failure::Failed(format!("cannot write {}: {error}", name.display())))?;
    if !is_output {
        print(&format!("{}\n", name.display()));
    }
    Ok(())
}

/// The machine, the configuration in effect without its secrets, and the files of the
/// state, as parts of a bundle. Reads files: it may block.
pub fn about(config: &Config) -> String {
    [
        part("system", &host::system()),
        part("configuration", &check_config::report(config)),
        part("state", &state(config)),
    ]
    .concat()
}

fn bundle(look: &QueryArgs, now: &str, env: &Env) -> String {
    let version = env!("CARGO_PKG_VERSION");
    let place = query::place(look, env);
    let asked = match &place {
        Ok(place) => format!("witness queried: {}/", place.server.origin()),
        Err(failure) => format!("the witness was not queried: {failure}"),
    };
    let mut text = part("pg-witness diagnose", &format!("{version}, {now}\n{asked}"));
    let Ok(place) = place else {
        return text + &here(look, env);
    };
    text += &match query::ask(&place, "GET", ABOUT) {
        // Parts already.
        Ok(answer) => String::from_utf8_lossy_owned(answer.body),
        Err(failure) if look.url.is_some() => part(ABOUT, &failure.to_string()),
        Err(failure) => part(ABOUT, &failure.to_string()) + &here(look, env),
    };
    for path in PARTS {
        text += &answer(&place, path);
    }
    text
}

fn answer(place: &PagePlace, path: &str) -> String {
    match query::ask(place, "GET", path) {
        Ok(answer) => part(path, &String::from_utf8_lossy(&answer.body)),
        Err(failure) => part(path, &failure.to_string()),
    }
}

/// What [`about`] would tell of a witness on this machine, which does not answer.
fn here(look: &QueryArgs, env: &Env) -> String {
    let unknown = match usable(&look.config, env) {
        Ok(config) if config.source != Source::Demo => return about(&config),
        Ok(_) => "the witness's configuration was not found; specify it with --config FILE".into(),
        Err(error) => error.to_string(),
    };
    part("system", &host::system()) + &part("configuration", &unknown)
}

fn part(title: &str, body: &str) -> String {
    format!("==== {title}\n{}\n\n", body.trim_end())
}

/// Names and sizes of the files of every cluster's state.
fn state(config: &Config) -> String {
    let mut text = String::new();
    for cluster in &config.clusters {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{}", cluster.data_dir.display());
        let Ok(entries) = std::fs::read_dir(&cluster.data_dir) else {
            let _ = writeln!(text, "    cannot be read");
            continue;
        };
        for entry in entries.take(FILES_MAX).flatten() {
            let size = entry.metadata().map_or(0, |metadata| metadata.len());
            let name = entry.file_name();
            let _ = writeln!(
                text,
                "    {size:>12}  {}",
                config::shown(&name.to_string_lossy())
            );
        }
    }
    text
}
