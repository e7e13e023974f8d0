//! Interprets the name of a key that an operator has written. Pure.

use std::collections::BTreeSet;

use crate::config::shown;
use crate::patroni::Key;
use crate::patroni::recovery::confirmed_primary;

/// Returns the risk of deleting `key`, if that needs a confirmation.
pub(super) fn danger(key: &str) -> Option<&'static str> {
    if key.starts_with("/pg-witness/") {
        return Some("pg-witness needs this key to coordinate its members");
    }
    match Key::parse(&full_name(key))?.1 {
        Key::Leader => Some(
            "deleting the leader key lets a standby be promoted while the primary is running, which can cause split brain",
        ),
        Key::Sync => Some(
            "the sync key names the servers that have every commit; without it, a standby that lacks commits can be promoted",
        ),
        _ => None,
    }
}

fn full_name(key: &str) -> String {
    if key.starts_with('/') {
        key.into()
    } else {
        format!("/service/scope/{key}")
    }
}

/// Returns the consequence of deleting `key`, which had `value`, if the operator may not expect it.
pub(super) fn consequence(key: &str, value: &str) -> Option<&'static str> {
    match Key::parse(key)?.1 {
        Key::Initialize => Some(
            "until a primary writes initialize again, a server with an empty data directory can create a new, empty database. Start Patroni on the primary first",
        ),
        Key::Config => Some(
            "until the primary restores the dynamic configuration from its copy, a server that starts without one can lack synchronous_mode. Start Patroni on the primary first",
        ),
        Key::Failover if confirmed_primary(value).is_some() => Some(
            "this key made the DCS wait for the server that recover has chosen. Without synchronous_mode, any server can now be promoted. To choose again, run patronictl failover",
        ),
        _ => None,
    }
}

/// Returns the full name for `written`. A name without a leading slash is relative to the only Patroni
/// cluster among the `stored` keys, or else to the one whose scope is `scope`.
pub(super) fn resolve<'a>(
    written: &str,
    stored: impl Iterator<Item = &'a str>,
    scope: Option<&str>,
) -> Result<String, String> {
    if written.is_empty() || written.starts_with('/') {
        return Ok(written.into());
    }
    let keys = stored.filter_map(Key::parse);
    let keys = keys.filter(|(_, key)| !matches!(key, Key::Member(_) | Key::LeaderOptime));
    let all: BTreeSet<&str> = keys.map(|(path, _)| path).collect();
    let is_named = |path: &&&str| scope.is_some_and(|it| path.ends_with(&format!("/{it}")));
    let paths: Vec<&&str> = all
        .iter()
        .filter(|path| all.len() == 1 || is_named(path))
        .collect();
    match paths.as_slice() {
        [path] => Ok(format!("{path}/{written}")),
        _ => Err(format!(
            "the DCS contains {} Patroni clusters, so {} needs its full path; see pg-witness dcs list",
            all.len(),
            shown(written)
        )),
    }
}
