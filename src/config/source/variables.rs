//! The `PG_WITNESS_*` environment variables, which override the file as `keys` declares. An unknown
//! one is reported, because it is probably a typo that would otherwise go unnoticed.

use std::collections::BTreeMap;

use super::env::Env;
use crate::config::error::{ConfigError, Located, Place};
use crate::config::schema::keys::{self, NOTIFY_PREFIX, PROBE_PREFIX};
use crate::config::schema::section::{Section, Written};
use crate::config::schema::setting::{self, Setting, ValueKind};
use crate::config::schema::suggest::{nearest, unknown};

/// The variable that may hold Patroni's whole YAML.
pub const PATRONI_CONFIGURATION: &str = "PATRONI_CONFIGURATION";

/// Set by a service manager that expects notifications from its service (`sd_notify(3)`).
pub const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

/// Set by PID 1 for itself and for the witness that it starts. It selects the appliance's defaults,
/// even if the file has no section `appliance`.
pub const ON_A_BOARD: &str = "PG_WITNESS_APPLIANCE";

/// Lets an `etcd3:` group form and run without its passwords. It is no key of the file, because an earlier
/// version would refuse that after a downgrade.
pub const ALLOW_NO_PASSWORD: &str = "PG_WITNESS_ALLOW_NO_PASSWORD";

/// The prefix of pg-witness's own environment variables.
pub const PREFIX: &str = "PG_WITNESS_";

/// The variables that pg-witness reads but that set no key.
const WITHOUT_KEY: [&str; 11] = [
    ALLOW_NO_PASSWORD,
    ON_A_BOARD,
    "PG_WITNESS_BUG",
    "PG_WITNESS_DEMO",
    "PG_WITNESS_DISK",
    "PG_WITNESS_HURRY",
    "PG_WITNESS_SEEDS",
    "PG_WITNESS_STOP_ENGINES_AFTER_MS",
    "PG_WITNESS_SYSTEM",
    "PG_WITNESS_TRIAL",
    "PG_WITNESS_WATCHDOG",
];

/// The prefixes of the variables that [`overlay_checked`] reads.
const CHECKED: [&str; 2] = [NOTIFY_PREFIX, PROBE_PREFIX];

/// The prefixes of variables that belong to the test tools or to `watch-shutdown`, or that Kubernetes and Docker set for a
/// service named pg-witness.
const OF_OTHERS: [&str; 12] = [
    "PG_WITNESS_DEFAULT_NTP",
    "PG_WITNESS_HOOK_PID",
    "PG_WITNESS_REQUEST_SHUTDOWN",
    "PG_WITNESS_MAINTAINER",
    "PG_WITNESS_POSTGRES",
    "PG_WITNESS_SCREENSHOTS",
    "PG_WITNESS_TEST",
    "PG_WITNESS_UPDATE_KEY",
    "PG_WITNESS_VENVS",
    "PG_WITNESS_SERVICE_",
    "PG_WITNESS_PORT",
    "PG_WITNESS_TCP_",
];

/// Overrides each key of a section whose `PG_WITNESS_*` variable is set.
pub fn overlay(section: &mut Section, env: &Env) -> Result<(), ConfigError> {
    for setting in section.keys {
        if let Some(variable) = setting.variable.filter(|name| name.starts_with(PREFIX))
            && let Some(said) = env.located(variable)?
        {
            section.set(setting.name, Some(value(said, setting.kind)?));
        }
    }
    Ok(())
}

/// Rejects the `PG_WITNESS_*` variables that apply to a single cluster. Called if several clusters
/// are configured.
pub fn refuse_those_of_one(env: &Env) -> Result<(), ConfigError> {
    let of_one = keys::CLUSTER.iter().filter(|setting| setting.is_of_one);
    for name in of_one.filter_map(|setting| setting.variable) {
        if name.starts_with(PREFIX) && env.text(name)?.is_some() {
            let why = "this variable applies to a single cluster, but several are configured; set the \
                 value in the configuration file instead";
            return Err(Place::variable(name).refuse(why));
        }
    }
    Ok(())
}

/// Parses a boolean in any case, as Patroni does. Templates write `True`.
pub fn flag(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "on" | "yes" | "1" => Some(true),
        "false" | "off" | "no" | "0" => Some(false),
        _ => None,
    }
}

/// Reads a boolean variable that is false by default.
pub fn is_true(name: &str, env: &Env) -> Result<bool, ConfigError> {
    let said = env.located(name)?;
    let written = said.map(|it| value(it, ValueKind::Flag)).transpose()?;
    Ok(matches!(written, Some(Written::Flag(true))))
}

/// Parses the value of an environment variable as this type.
pub fn value(said: Located<String>, kind: ValueKind) -> Result<Written, ConfigError> {
    let Located { value: text, place } = &said;
    Ok(match kind {
        // The error omits the value, because an operator may have set `md5` to a password hash.
        ValueKind::Flag => {
            Written::Flag(flag(text).ok_or_else(|| place.refuse("must be true or false"))?)
        }
        ValueKind::Seconds(why) => {
            Written::Seconds(place.with(text.trim().parse().map_err(|_| said.refuse(why))?))
        }
        ValueKind::Whole(max) => {
            let number = text.trim().parse().ok().filter(|number| *number <= max);
            let refusal = || said.refuse(format!("must be a whole number of at most {max}"));
            Written::Whole(place.with(number.ok_or_else(refusal)?))
        }
        ValueKind::Texts => {
            Written::Texts(place.with(text.split(',').map(|part| part.trim().into()).collect()))
        }
        ValueKind::Zones => {
            let mut zones = BTreeMap::new();
            for pair in text.split(',') {
                let Some((member, zone)) = pair.split_once('=') else {
                    return Err(place.refuse("write it as pg1=zone-a,pg2=zone-b"));
                };
                zones.insert(member.trim().into(), zone.trim().into());
            }
            Written::Zones(place.with(zones))
        }
        _ => Written::Text(said),
    })
}

/// Applies each variable that begins with `prefix`, ignoring the case of the rest of its name, and
/// rejects unknown ones. `inner` has an empty element for each list of objects in `section`.
pub fn overlay_checked(
    section: &mut Section,
    inner: &mut [Section],
    prefix: &str,
    env: &Env,
) -> Result<(), ConfigError> {
    let key = |name: &str| name.strip_prefix(prefix).unwrap_or(name).to_lowercase();
    let known: Vec<String> = setting::variables(section.keys)
        .into_iter()
        .map(key)
        .collect();
    let known: Vec<&str> = known.iter().map(String::as_str).collect();
    for name in env.names(prefix) {
        let Some(said) = env.located(name)? else {
            continue;
        };
        let is_it = |it: &&Setting| it.variable.is_some_and(|it| it.eq_ignore_ascii_case(name));
        let mut sections = inner.iter_mut().chain([&mut *section]);
        match sections.find_map(|it| Some((it.keys.iter().find(is_it)?, it))) {
            Some((setting, owner)) => owner.set(setting.name, Some(value(said, setting.kind)?)),
            None => return Err(unknown(said.place, &key(name), &known)),
        }
    }
    Ok(())
}

fn is_checked(name: &str) -> bool {
    CHECKED.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns the names of all `PG_WITNESS_*` variables in alphabetical order. The [`CHECKED`] ones
/// are represented by their prefixes.
pub fn known() -> Vec<&'static str> {
    let mut known = setting::variables(keys::FILE);
    known.retain(|name| name.starts_with(PREFIX) && !is_checked(name));
    known.extend(WITHOUT_KEY.iter().chain(&CHECKED));
    known.sort_unstable();
    known
}

/// Returns a warning for each unknown `PG_WITNESS_*` variable.
pub fn strays(env: &Env) -> Vec<String> {
    let all = known();
    let known: Vec<&str> = all
        .iter()
        .filter_map(|it| it.strip_prefix(PREFIX))
        .collect();
    env.names(PREFIX)
        .filter(|name| !all.contains(name) && !is_checked(name))
        .filter(|name| !OF_OTHERS.iter().any(|other| name.starts_with(other)))
        .map(|name| {
            let advice = match nearest(name.strip_prefix(PREFIX).unwrap_or(name), &known) {
                Some(meant) => format!("did you mean {PREFIX}{meant}?"),
                None => "remove it".into(),
            };
            format!("environment: {name}: unknown variable, ignored; {advice}")
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    fn sources(folder: &Path, text: &mut String) {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                sources(&path, text);
            } else if path.extension().is_some_and(|end| end == "rs") && !path.ends_with(file!()) {
                text.push_str(&fs::read_to_string(&path).unwrap());
            }
        }
    }

    /// Returns the string literals that consist of a variable's name.
    fn quoted(text: &str) -> Vec<&str> {
        let parts = text.split('"').filter(|part| part.starts_with(PREFIX));
        let name = |part: &&str| {
            let letter = |b: u8| b.is_ascii_uppercase() || b.is_ascii_digit() || b == b'_';
            part.bytes().all(letter)
        };
        parts.filter(name).collect()
    }

    #[test]
    fn every_variable_that_is_read_is_known() {
        let mut text = String::new();
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        sources(&root.join("src"), &mut text);
        let read = quoted(&text);
        assert!(read.len() > 20);
        for name in read {
            let known = known().contains(&name) || OF_OTHERS.iter().any(|o| name.starts_with(o));
            let section = ["PG_WITNESS_PROBE_", "PG_WITNESS_NOTIFY_"];
            assert!(
                known || section.iter().any(|s| name.starts_with(s)),
                "{name}"
            );
        }
    }
}
