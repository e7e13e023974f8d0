//! The hold of a server that has commits which a forced failover has left behind.
//!
//! Each hold is a key of its own below Patroni's path, so that it outlasts the mark. Patroni ignores that key,
//! and `patronictl remove` deletes it with the cluster. Any member can write it, so it is untrusted.

use serde::{Deserialize, Serialize};

use crate::kv::Store;
use crate::patroni::Name;
use crate::util::json;

/// Follows the cluster's path. With a slash before the name, that of a server could end the key like Patroni's.
const INFIX: &str = "/hold-";

/// The value of a hold's key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Hold {
    /// Patroni's name of the server that the operator has promoted.
    pub promoted: String,
    /// Whether the promoted server had committed the abandoned mark itself, and so has returned to an older state.
    pub is_reverted_primary: bool,
    /// The position of that mark.
    pub lsn: u64,
    /// The timeline of that mark.
    pub timeline: u64,
}

impl Hold {
    /// Returns the full name of the key that holds `server`.
    pub fn key(path: &str, server: &str) -> String {
        format!("{path}{INFIX}{server}")
    }

    /// Returns the held servers of the cluster at `path`.
    pub fn read_all(store: &Store, path: &str) -> Vec<(Name, Self)> {
        let hold = |(key, value): (&str, &str)| {
            let server = key.strip_prefix(path)?.strip_prefix(INFIX)?;
            (!server.contains('/')).then(|| (server.into(), Self::parse(value)))
        };
        store.values().filter_map(hold).collect()
    }

    /// Reads the value of the key. A key with a malformed value still holds its server.
    pub fn parse(value: &str) -> Self {
        serde_json::from_str(value).unwrap_or_default()
    }

    /// Returns the value of the key.
    pub fn encode(&self) -> Option<String> {
        json::encode(self)
    }
}
