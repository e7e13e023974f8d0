//! Formats keys as text and as JSON.

use serde::Serialize;

use crate::cli::output::json;
use crate::config::shown;
use crate::kv::{Field, Record, Store};
use crate::util::text::escaped;

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ShownKey {
    key: String,
    /// `None` if the value is not text. Patroni writes only text.
    value: Option<String>,
    /// The Raft log index of the last write or renewal.
    index: Option<i64>,
    /// The time to live that each write or renewal grants; `None` if the key does not expire.
    ttl_s: Option<f64>,
}

impl ShownKey {
    pub(super) fn find(store: &Store, key: &str) -> Option<Self> {
        Some(Self::new(key, store.record(key)?))
    }

    /// Returns the keys that begin with `prefix`, in alphabetical order.
    pub(super) fn all_below(store: &Store, prefix: &str) -> Vec<Self> {
        let below = store.records().filter(|(key, _)| key.starts_with(prefix));
        let mut keys: Vec<Self> = below.map(|(key, it)| Self::new(key, it)).collect();
        keys.sort_by(|one, other| one.key.cmp(&other.key));
        keys
    }

    fn new(key: &str, stored: Record<'_>) -> Self {
        let ttl = stored.time(Field::Expire).zip(stored.time(Field::Updated));
        let ttl = ttl.map(|(expire, updated)| (expire - updated).round());
        Self {
            key: key.into(),
            value: stored.value().map(Into::into),
            index: stored.integer(Field::Index),
            ttl_s: ttl.filter(|ttl| ttl.is_finite()),
        }
    }

    fn text(&self) -> &str {
        self.value.as_deref().unwrap_or("(not text)")
    }
}

/// The result of a command.
#[derive(Debug)]
pub(super) enum ShownKeys {
    List(Vec<ShownKey>),
    One(ShownKey),
    /// The key as it was when it was deleted.
    Deleted(ShownKey),
    /// The key does not exist, which `--if-exists` permits.
    Missing,
}

#[derive(Serialize)]
struct KeysJson<'a> {
    success: bool,
    keys: &'a [ShownKey],
}

#[derive(Serialize)]
struct FailureJson<'a> {
    success: bool,
    error: &'a str,
}

pub(super) fn failure_json(error: &str) -> String {
    let success = false;
    json(&FailureJson { success, error })
}

impl ShownKeys {
    pub(super) fn json(&self) -> String {
        let keys = match self {
            Self::List(keys) => keys.as_slice(),
            Self::Missing => &[],
            Self::One(key) | Self::Deleted(key) => std::slice::from_ref(key),
        };
        let success = true;
        json(&KeysJson { success, keys })
    }

    pub(super) fn text(&self) -> String {
        match self {
            Self::List(keys) => table(keys),
            Self::Missing => String::new(),
            Self::One(key) => format!("{}\n", escaped(key.text())),
            Self::Deleted(key) => format!(
                "Deleted {}. Its value was: {}\n",
                escaped(&key.key),
                escaped(key.text())
            ),
        }
    }
}

/// Longer keys do not widen the table.
const KEY_COLUMN_MAX: usize = 60;

fn table(keys: &[ShownKey]) -> String {
    let row = |key: &ShownKey| {
        let ttl = key.ttl_s.map_or("-".into(), |ttl| format!("{ttl} s"));
        [escaped(&key.key), ttl, shown(key.text())]
    };
    let head = ["KEY", "TTL", "VALUE"].map(String::from);
    let rows: Vec<_> = [head].into_iter().chain(keys.iter().map(row)).collect();
    let width = rows.iter().map(|[key, ..]| key.chars().count()).max();
    let width = width.unwrap_or(0).min(KEY_COLUMN_MAX);
    let line = |[key, ttl, value]: [String; 3]| format!("{key:<width$}  {ttl:<5}  {value}\n");
    rows.into_iter().map(line).collect()
}
