//! `pg-witness config`: reads and changes keys of Patroni's YAML, of pg-witness's JSON, or of the dynamic
//! configuration.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};
use std::path::{Path, PathBuf};

use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use serde_json::Value;
use zeroize::Zeroizing;

use super::failure::{Failure, UsageError};
use super::new_cluster::admission;
use super::output::print;
use crate::host::{Document, patronictl, value};
use crate::util::limits::PASSWORD_BYTES_MAX;
use crate::util::text::{decode, escaped};

/// The word that stands for the dynamic configuration in place of a file.
const DYNAMIC: &str = "dynamic";

#[derive(Debug, clap::Args)]
pub(super) struct ConfigArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Print values, or the whole file. In KEY, * stands for every entry.
    Get {
        file: PathBuf,
        #[arg(value_name = "KEY")]
        keys: Vec<String>,
        /// Succeed if a key does not exist.
        #[arg(long)]
        if_exists: bool,
    },
    /// Set keys. Without VALUE, read a line of standard input, as for a secret.
    Set {
        file: PathBuf,
        #[arg(required = true, value_name = "KEY[=VALUE]")]
        pairs: Vec<String>,
    },
    /// Set keys to the values that they have in another file.
    Copy {
        source: PathBuf,
        file: PathBuf,
        #[arg(required = true, value_name = "KEY")]
        keys: Vec<String>,
    },
    /// Add items at the start of a list, unless it has them. In pg_hba, a record for all roles follows the one that rejects the cluster's roles.
    Add {
        file: PathBuf,
        #[arg(required = true, value_name = "KEY=ITEM")]
        pairs: Vec<String>,
    },
    /// Remove keys, or items of a list.
    Remove {
        file: PathBuf,
        #[arg(required = true, value_name = "KEY[=ITEM]")]
        pairs: Vec<String>,
    },
    /// Replace whole words, such as addresses, in all keys and strings.
    Replace {
        file: PathBuf,
        #[arg(required = true, value_name = "OLD=NEW")]
        pairs: Vec<String>,
        /// Replace only below this key.
        #[arg(long = "in", value_name = "KEY")]
        below: Option<String>,
    },
}

pub(super) fn main(args: &ConfigArgs) -> Result<(), Failure> {
    match &args.action {
        Action::Get {
            file,
            keys,
            if_exists,
        } => get(file, keys, *if_exists).map_err(Failure::Failed),
        Action::Set { file, pairs } => {
            let secrets = pairs.iter().filter(|it| !it.contains('='));
            let secrets = secrets.map(|key| Ok((key, read_secret(key)?)));
            let secrets = Result::<Vec<_>, _>::from_iter(secrets).map_err(Failure::Failed)?;
            edit(file, |document| {
                for (key, text) in pairs.iter().filter_map(|it| it.split_once('=')) {
                    document.set(key, document.typed(text)?)?;
                }
                let mut secrets = secrets.iter();
                Ok(secrets
                    .try_for_each(|(key, secret)| document.set_secret(key, secret.as_str()))?)
            })
        }
        Action::Copy { source, file, keys } => {
            let values = Document::read(source)?;
            edit(file, |document| {
                keys.iter().try_for_each(|key| {
                    let missing = || format!("{} has no key {key}", source.display());
                    Ok(document.set_secret(key, values.get(key).ok_or_else(missing)?.clone())?)
                })
            })
        }
        Action::Add { file, pairs } => {
            let pairs = split(pairs)?;
            edit(file, |document| {
                pairs.iter().rev().try_for_each(|(key, text)| {
                    let item = document.typed(text)?;
                    let task = format!("add {} to {key}", value::flow(&item));
                    let added = pairs.iter().filter(|it| it.0 == *key);
                    let added =
                        Result::<Vec<_>, _>::from_iter(added.map(|it| document.typed(it.1)))?;
                    Ok(document.change_list(key, &task, |list| {
                        let index = admission::position(&texts(list), &texts(&added));
                        list.splice(index..index, (!list.contains(&item)).then_some(item));
                    })?)
                })
            })
        }
        Action::Remove { file, pairs } => edit(file, |document| {
            pairs.iter().try_for_each(|pair| {
                let Some((key, text)) = pair.split_once('=') else {
                    return Ok(document.remove(pair)?);
                };
                let item = document.typed(text)?;
                let task = format!("remove {} from {key}", value::flow(&item));
                Ok(document.change_list(key, &task, |list| list.retain(|it| *it != item))?)
            })
        }),
        Action::Replace { file, pairs, below } => {
            let (pairs, key) = (split(pairs)?, below.as_deref().unwrap_or_default());
            edit(file, |document| Ok(document.replace(key, &pairs)?))
        }
    }
}

fn texts(items: &[Value]) -> Vec<&str> {
    Vec::from_iter(items.iter().map(|it| it.as_str().unwrap_or_default()))
}

fn split(pairs: &[String]) -> Result<Vec<(&str, &str)>, UsageError> {
    let refusal = |pair| UsageError::new(format!("{} lacks = and a value", escaped(pair)));
    let pairs = pairs.iter();
    (pairs.map(|it| it.split_once('=').ok_or_else(|| refusal(it)))).collect()
}

fn get(file: &Path, keys: &[String], if_exists: bool) -> Result<(), String> {
    let document = if file.as_os_str() == DYNAMIC {
        patronictl::dynamic()?
    } else {
        Document::read(file)?
    };
    let mut lines = Zeroizing::new(String::new());
    let whole = keys.is_empty().then_some("");
    for key in keys.iter().map(String::as_str).chain(whole) {
        if !document.has(key) && !if_exists {
            return Err(escaped(&format!("{} has no key {key}", file.display())));
        }
        let values = document.values(key).into_iter();
        let items = values.flat_map(|it| it.as_array().map_or(std::slice::from_ref(it), |it| it));
        lines.extend(items.map(|item| match item {
            Value::String(text) => format!("{text}\n"),
            other => format!("{other:#}\n"),
        }));
    }
    print(&lines);
    Ok(())
}

fn edit(file: &Path, change: impl Fn(&mut Document) -> Result<(), String>) -> Result<(), Failure> {
    let (result, name) = if file.as_os_str() == DYNAMIC {
        (patronictl::edit(change), "the dynamic configuration".into())
    } else {
        (Document::edit(file, change), file.display().to_string())
    };
    print(&if result.map_err(|why| Failure::Failed(escaped(&why)))? {
        format!("Changed: {name}\n")
    } else {
        format!("Unchanged: {name}\n")
    });
    Ok(())
}

/// Reads one line of standard input. A terminal gets a prompt, and does not show the line.
fn read_secret(key: &str) -> Result<Zeroizing<String>, String> {
    let input = io::stdin();
    let terminal = tcgetattr(&input).ok().filter(|_| input.is_terminal());
    if let Some(mut hidden) = terminal.clone() {
        hidden.local_modes = (hidden.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
        let _ = tcsetattr(&input, OptionalActions::Now, &hidden);
        let _ = write!(io::stderr(), "{}: ", escaped(key));
    }
    let mut bytes = Zeroizing::new(Vec::with_capacity(PASSWORD_BYTES_MAX));
    let read = (input.lock().take(PASSWORD_BYTES_MAX as u64)).read_until(b'\n', &mut bytes);
    if let Some(shown) = terminal {
        let _ = tcsetattr(&input, OptionalActions::Now, &shown);
    }
    let line = decode(&bytes)
        .ok()
        .filter(|_| read.is_ok_and(|it| it < PASSWORD_BYTES_MAX));
    let line = line.as_ref().and_then(|it| it.lines().next());
    let secret = line
        .filter(|it| !it.is_empty())
        .map(|it| it.to_owned().into());
    secret.ok_or(format!(
        "{} needs = and a value, or a line of text on standard input, of less than {PASSWORD_BYTES_MAX} bytes",
        escaped(key)
    ))
}
