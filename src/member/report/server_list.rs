//! Caches the list of PostgreSQL servers between two writes of a member key or of `initialize`.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use crate::kv::Store;
use crate::patroni::Key;
use crate::patroni::servers::{PostgresServer, of_store};
use crate::patroni::settings::REWIND_SLOT;
use crate::seal::Seal;
use crate::util::limits::STATUS_SERVERS_MAX;

/// A cache of the servers that were last parsed from the key-value store.
#[derive(Debug, Default)]
pub struct ServerList {
    found: Rc<[PostgresServer]>,
    /// The key prefixes of the clusters that Patroni is bootstrapping.
    bootstrapping: BTreeSet<Rc<str>>,
    /// The key prefixes of the clusters whose dynamic configuration names the slot for `pg_rewind`.
    with_rewind_slot: BTreeSet<Rc<str>>,
    /// The `conn_url` of each server that has been listed while the seal was enforced.
    verified_urls: BTreeSet<Rc<str>>,
    /// The value of `Store::servers_mark` when the cache was filled. A different value means that
    /// Patroni's member keys may have changed.
    as_of: Option<Arc<()>>,
}

impl ServerList {
    /// Returns the cached servers.
    pub fn found(&self) -> &Rc<[PostgresServer]> {
        &self.found
    }

    /// Returns `true` while Patroni creates the database of the cluster at `path`. Patroni leaves
    /// `initialize` empty until `post_bootstrap` has ended.
    pub fn is_bootstrapping(&self, path: &str) -> bool {
        self.bootstrapping.contains(path)
    }

    /// Returns `true` if the cluster at `path` had the slot for `pg_rewind` at the last renewal of a member key.
    pub fn has_rewind_slot(&self, path: &str) -> bool {
        self.with_rewind_slot.contains(path)
    }

    /// Makes the next [`Self::refresh`] read the keys again.
    pub fn invalidate(&mut self) {
        self.as_of = None;
    }

    /// Returns `true` if a sealed member key has had the address of `server`. Only then may the probe log in there.
    pub fn has_verified(&self, server: &PostgresServer) -> bool {
        (server.conn_url.as_ref()).is_some_and(|it| self.verified_urls.contains(it))
    }

    /// Reads the servers again if their keys may have changed, without those that the seal hides. Returns `true` if more than a WAL
    /// position has changed.
    pub fn refresh(&mut self, store: &Store, seal: &Seal) -> bool {
        let mark = store.servers_mark();
        if self
            .as_of
            .as_ref()
            .is_some_and(|as_of| Arc::ptr_eq(as_of, mark))
        {
            return false;
        }
        self.as_of = Some(mark.clone());
        let members = store
            .records()
            .filter(|(key, _)| Key::member(key).is_some());
        let found =
            of_store(members.filter_map(|(key, it)| Some((key, seal.value(key, Some(it))?))));
        if self.verified_urls.len() > STATUS_SERVERS_MAX {
            self.verified_urls.clear();
        }
        let verified = found.iter().filter(|_| seal.is_enforced());
        (self.verified_urls).extend(verified.filter_map(|it| it.conn_url.clone()));
        let before = self.found.iter().map(PostgresServer::without_position);
        let paths = found.iter().map(|server| server.path.clone());
        let config = |path: &str| store.value(&Key::Config.at(path)).unwrap_or_default();
        let with_rewind_slot = paths
            .clone()
            .filter(|path| config(path).contains(REWIND_SLOT))
            .collect();
        let bootstrapping = paths
            .filter(|path| store.value(&Key::Initialize.at(path)) == Some(""))
            .collect();
        let changed = before.ne(found.iter().map(PostgresServer::without_position))
            || bootstrapping != self.bootstrapping
            || with_rewind_slot != self.with_rewind_slot;
        self.with_rewind_slot = with_rewind_slot;
        self.bootstrapping = bootstrapping;
        self.found = found.into();
        changed
    }
}

#[cfg(test)]
mod tests {
    use pysyncobj::Value;
    use pysyncobj::ids::LogIndex;

    use super::*;
    use crate::kv::Call;
    use crate::reactor::Instant;

    /// A write to another key, such as the leader key, must not cause a full scan.
    #[test]
    fn server_list_is_rescanned_only_after_a_member_key_or_initialize_changes() {
        const MEMBER: &str = "/service/main/members/pg1";
        let stored = |json: &str| {
            let (updated, created) = (Value::Float(1.0), Value::Float(1.0));
            let pairs = [
                ("value", Value::str(json)),
                ("updated", updated),
                ("created", created),
            ];
            Value::dict(pairs)
        };
        let call = |function, args: Vec<Value>| Call {
            function: Value::Int(function),
            args,
            kwargs: Vec::new(),
        };
        let set = |key: &str, json: &str| call(2, vec![Value::str(key), stored(json)]);
        let url = |host: &str| format!("{{\"conn_url\":\"postgres://{host}:5432/postgres\"}}");
        let (mut store, mut index) = (Store::new(Instant::now()), LogIndex::FIRST);
        let mut servers = ServerList::default();
        servers.refresh(&store, &Seal::default());
        for (call, looks, changed) in [
            (set(MEMBER, &url("a")), true, true),
            (set("/service/main/leader", "pg1"), false, false),
            (set(MEMBER, &url("a")), true, false),
            (set(MEMBER, &url("b")), true, true),
            (set("/service/main/initialize", ""), true, true),
            (set("/service/other/initialize", ""), true, false),
            (set("/service/main/initialize", "7"), true, true),
            (set("/service/main/status", "1"), false, false),
            (call(0, vec![Value::str(MEMBER)]), true, true),
        ] {
            index = index.next();
            let before = servers.as_of.clone().unwrap();
            store.apply(index, &call, Instant::now());
            assert_eq!(
                servers.refresh(&store, &Seal::default()),
                changed,
                "{call:?}"
            );
            assert_eq!(
                !Arc::ptr_eq(&before, store.servers_mark()),
                looks,
                "{call:?}"
            );
        }
        assert!(servers.found.is_empty());
        // Replacing the store with a snapshot also causes the member keys to be parsed again.
        let pairs = [(Value::str(MEMBER), stored(&url("c")))];
        assert!(servers.refresh(&Store::load(pairs, Instant::now()), &Seal::default()));
    }
}
