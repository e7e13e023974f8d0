//! Gives a manually run command the configuration of the packaged service, including the variables
//! that its unit reads with `EnvironmentFile=` from the file next to the package's configuration.
//!
//! Such a command must use the same cluster, data directory and password as the service. The
//! service itself receives the variables from systemd, and often has no permission to read their
//! file.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::str::Chars;

use rustix::fs::Access;
use rustix::io::Errno;

use super::env::Env;
use super::variables::{NOTIFY_SOCKET, PATRONI_CONFIGURATION};
use super::{file, variables};
use crate::config::error::{ConfigError, Place, shown};
use crate::config::patroni::value_lints;
use crate::config::schema::keys;
use crate::config::{ConfigSource, patroni};

/// The name of the environment file, which is next to the package's configuration.
const NAME: &str = "environment";

/// Where systemd keeps the service's credentials while it runs.
const CREDENTIALS: &str = "run/credentials/pg-witness.service";

/// The prefixes of the variables that are taken from the file. No other variable may affect a
/// command, for example by changing where it finds executables.
const PREFIXES: [&str; 2] = ["PATRONI_", variables::PREFIX];

/// The configuration source and environment with which the service starts.
pub struct Service {
    /// The configuration file, named explicitly so that variables override it but never replace it.
    pub source: ConfigSource,
    /// The service's variables, overridden by those of this process.
    pub env: Env,
    /// The path of the environment file.
    pub file: PathBuf,
    /// The warnings about the environment file.
    pub warnings: Vec<String>,
}

/// Returns the service's configuration file if this process is a command that refers to it, which
/// means that neither the command line nor the environment names another configuration.
fn meant<'a>(source: &'a ConfigSource, env: &Env) -> Result<Option<&'a Path>, ConfigError> {
    let Some(config) = source.default_file.as_deref() else {
        return Ok(None);
    };
    let is_meant = match &source.file {
        Some(named) => named == config,
        None => env.text(PATRONI_CONFIGURATION)?.is_none() && !patroni::names_a_member(env),
    };
    let is_command = env.text(NOTIFY_SOCKET)?.is_none();
    Ok((is_meant && is_command && file::is_given(config)).then_some(config))
}

/// Returns `env`, with the service's credentials directory if the command refers to the service.
pub fn with_credentials(source: &ConfigSource, env: &Env) -> Result<Env, ConfigError> {
    // Above `etc/pg-witness/config`.
    let root = meant(source, env)?.and_then(|config| config.ancestors().nth(3));
    let folder = root.map(|root| root.join(CREDENTIALS).display().to_string());
    let variable = folder.map(|folder| (file::CREDENTIALS.to_owned(), folder));
    Ok(env.clone().over(variable))
}

/// Returns the service's settings if the command refers to the service and its environment file
/// exists. Fails if that file cannot be read.
pub fn of_command(source: &ConfigSource, env: &Env) -> Result<Option<Service>, ConfigError> {
    let Some(config) = meant(source, env)? else {
        return Ok(None);
    };
    beside(config, source, env)
}

/// Reads the environment file next to the service's configuration `config`, if there is one.
pub fn beside(
    config: &Path,
    source: &ConfigSource,
    env: &Env,
) -> Result<Option<Service>, ConfigError> {
    let path = config.with_file_name(NAME);
    if std::fs::symlink_metadata(&path).is_err() {
        return Ok(None);
    }
    if rustix::fs::access(&path, Access::READ_OK) == Err(Errno::ACCESS) {
        let why = "permission denied; run this command as root, because the file contains the service's \
             environment variables";
        return Err(Place::top(path.display().to_string()).unreadable(why));
    }
    let read = file::read(&path)?;
    let mut warnings = Vec::new();
    let mut found = BTreeMap::new();
    for (name, value) in assignments(&read.text) {
        let is_plain = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
        if !name.bytes().all(is_plain) {
            let name = shown(&name);
            warnings.push(format!(
                "{}: \"{name}\" is not a valid name for an environment variable, so systemd ignores it",
                read.place
            ));
        } else if PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            if name == keys::PASSWORD {
                warnings.extend(read.exposure(&path, env));
            }
            if found.insert(name.clone(), value).is_some() {
                warnings.push(value_lints::twice(&read.place.key(&name)));
            }
        }
    }
    Ok(Some(Service {
        source: ConfigSource {
            file: Some(config.into()),
            ..source.clone()
        },
        env: env.clone().over(found),
        file: path,
        warnings,
    }))
}

/// Parses an environment file as systemd does (systemd.exec(5)). Nothing is expanded.
fn assignments(text: &str) -> Vec<(String, String)> {
    let mut chars = text.chars().peekable();
    let mut found = Vec::new();
    while let Some(first) = chars.next() {
        match first {
            '#' | ';' => {
                let _ = until_line_end(&mut chars, |_| false);
            }
            _ if first.is_ascii_whitespace() => {}
            _ => {
                let mut name = String::from(first);
                if first != '=' {
                    name.push_str(&until_line_end(&mut chars, |c| c == '='));
                    if chars.next_if_eq(&'=').is_none() {
                        continue;
                    }
                }
                found.push((name.trim_end().to_owned(), value(&mut chars)));
            }
        }
    }
    found
}

fn is_line_end(c: char) -> bool {
    matches!(c, '\n' | '\r')
}

/// Reads up to the end of the line, or to the first character that satisfies `ends`.
fn until_line_end(chars: &mut Peekable<Chars<'_>>, ends: impl Fn(char) -> bool) -> String {
    std::iter::from_fn(|| chars.next_if(|c| !is_line_end(*c) && !ends(*c))).collect()
}

/// Reads a value up to the end of its line. A quote is special only at the start of the value or
/// after another quoted part.
fn value(chars: &mut Peekable<Chars<'_>>) -> String {
    let mut value = String::new();
    // The length of the value without unquoted trailing white space.
    let mut length = 0;
    let mut is_bare = false;
    while let Some(c) = chars.next() {
        match c {
            _ if is_line_end(c) => break,
            '\'' if !is_bare => value.extend(chars.by_ref().take_while(|c| *c != '\'')),
            '"' if !is_bare => double_quoted(chars, &mut value),
            '\\' => {
                is_bare = true;
                value.extend(chars.next().filter(|c| !is_line_end(*c)));
            }
            _ if c.is_ascii_whitespace() => {
                if is_bare {
                    value.push(c);
                }
                continue;
            }
            _ => {
                is_bare = true;
                value.push(c);
            }
        }
        length = value.len();
    }
    value.truncate(length);
    value
}

/// Reads a double-quoted string whose opening quote has been consumed.
fn double_quoted(chars: &mut Peekable<Chars<'_>>, value: &mut String) {
    while let Some(c) = chars.next() {
        match c {
            '"' => return,
            '\\' => match chars.next() {
                Some(c) if is_line_end(c) => {}
                Some(c @ ('"' | '\\' | '`' | '$')) => value.push(c),
                Some(c) => value.extend(['\\', c]),
                None => {}
            },
            _ => value.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_systemd_reads_it() {
        for (text, expected) in [
            ("", vec![]),
            ("A=1\nB=2", vec![("A", "1"), ("B", "2")]),
            ("# A=1\n ; B=2\n\n  C = 3 \t\r\n", vec![("C", "3")]),
            ("no assignment\nA=", vec![("A", "")]),
            ("A='a b ' \nB=\" c\"", vec![("A", "a b "), ("B", " c")]),
            ("A='x\"y'\"z'\"", vec![("A", "x\"yz'")]),
            ("A=it's\nB=a\"b\"", vec![("A", "it's"), ("B", "a\"b\"")]),
            ("A=a\\ \nB=$HOME", vec![("A", "a "), ("B", "$HOME")]),
            ("A=a\\\nb", vec![("A", "ab")]),
            ("A=\"1\n2\"\nB='3\n4'", vec![("A", "1\n2"), ("B", "3\n4")]),
            ("A=\"\\$\\\\\\\"\\n\\\n\"", vec![("A", "$\\\"\\n")]),
            ("A='open", vec![("A", "open")]),
            ("A=\"open\\", vec![("A", "open")]),
            ("export A=1", vec![("export A", "1")]),
            ("=1\nA==", vec![("=", "1"), ("A", "=")]),
        ] {
            let found = assignments(text);
            let found: Vec<(&str, &str)> = found.iter().map(|(n, v)| (&**n, &**v)).collect();
            assert_eq!(found, expected, "{text:?}");
        }
    }
}
