//! Assigns the confirmed primaries to the Patroni clusters, and derives the keys of the recovered
//! state. Pure.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use pysyncobj::Value;
use pysyncobj::ids::LogIndex;

use super::Refusal;
use crate::kv::{Field, NewRecord, Record, Store};
use crate::patroni::recovery::{self, PatroniCluster};
use crate::patroni::{leader_path, recovery_record};
use crate::util::bugs::{Bug, planted};

/// The server that the operator has confirmed as the primary of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Choice<'a> {
    /// The Patroni cluster.
    pub cluster: &'a PatroniCluster,
    /// The server's name in Patroni.
    pub primary: String,
}

impl Choice<'_> {
    /// Returns `true` if the server was the last primary according to the old state.
    pub fn is_last_primary(&self) -> bool {
        self.cluster.last_primary.as_ref() == Some(&self.primary)
    }
}

/// Returns the server that `word` names in `cluster`, as `NAME` or `SCOPE/NAME`. Without any
/// known server, every name is accepted if it is the only cluster or the scope is given.
fn server_named(cluster: &PatroniCluster, word: &str, is_only_cluster: bool) -> Option<String> {
    let qualified = word
        .strip_prefix(cluster.scope())
        .and_then(|it| it.strip_prefix('/'));
    let name = qualified.unwrap_or(word);
    let is_free = cluster.servers.is_empty() && (is_only_cluster || qualified.is_some());
    let is_valid = !name.is_empty() && !name.contains('/');
    (cluster.servers.contains_key(name) || (is_free && is_valid)).then(|| name.into())
}

/// Returns the Patroni clusters in `store`. If there is none, returns an empty one with the scope
/// `name`.
pub(super) fn clusters(store: &Store, name: &str) -> Vec<PatroniCluster> {
    let mut clusters = recovery::clusters(store.values());
    if clusters.is_empty() {
        clusters.push(PatroniCluster::empty(name));
    }
    clusters
}

/// Assigns each of the comma-separated `names` to its cluster. Every cluster with a known server
/// needs exactly one.
pub(super) fn choose<'a>(
    clusters: &'a [PatroniCluster],
    names: &str,
) -> Result<Vec<Choice<'a>>, Refusal> {
    let is_only_cluster = clusters.len() == 1;
    let mut choices = Vec::new();
    for word in names.split(',').map(str::trim) {
        let mut found = clusters.iter().filter_map(|cluster| {
            let primary = server_named(cluster, word, is_only_cluster)?;
            Some(Choice { cluster, primary })
        });
        let (Some(choice), None) = (found.next(), found.next()) else {
            let known = clusters.iter().flat_map(|cluster| {
                let scope = format!("{}/", cluster.scope());
                let scope = if is_only_cluster {
                    String::new()
                } else {
                    scope
                };
                cluster.servers.keys().map(move |it| format!("{scope}{it}"))
            });
            let (name, known) = (word.into(), known.collect());
            return Err(Refusal::UnknownServer { name, known });
        };
        choices.push(choice);
    }
    for cluster in clusters {
        let count = choices.iter().filter(|it| it.cluster == cluster).count();
        if count > 1 || (count == 0 && !cluster.servers.is_empty()) {
            return Err(Refusal::NotOnePrimary(cluster.scope().into()));
        }
    }
    Ok(choices)
}

/// Returns the keys of the recovered state: those of `store` without a lease, with a new `sync` and
/// `failover` for each choice, and the record of the recovery. The new keys are written by the entry
/// `index` at the time `now`.
pub(super) fn recovered(
    store: &Store,
    choices: &[Choice<'_>],
    index: LogIndex,
    now: SystemTime,
) -> Vec<(Value, Value)> {
    let keys_of = |choice: &Choice<'_>| choice.cluster.keys_for(&choice.primary);
    let mut written: BTreeMap<String, String> = choices.iter().flat_map(keys_of).collect();
    if planted(Bug::RecoveryKeepsSync) {
        written.clear();
    }
    let choices = choices.iter().map(|it| (it.cluster, &*it.primary));
    let record = recovery_record::encode(choices, now);
    written.extend(record.map(|it| (recovery_record::KEY.into(), it)));
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let now = now.as_secs_f64();
    let is_dropped = |key: &str| written.contains_key(key) || leader_path(key).is_some();
    let kept = store
        .iter()
        .filter(|(key, stored)| !Record(stored).expires() && !key.as_str().is_some_and(is_dropped));
    let new = written.iter().map(|(key, value)| {
        let stored = NewRecord::new(value)
            .time(Field::Updated, now)
            .time(Field::Created, now)
            .with(Field::Index, Value::Int(index.get().cast_signed()));
        (Value::str(key), stored.build())
    });
    let kept = kept.map(|(key, stored)| (key.clone(), stored.clone()));
    kept.chain(new).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::patroni::recovery_record::RecoveryRecord;
    use crate::reactor::Instant;
    use crate::util::json::Object;

    /// Returns a store with these keys below `/service/`. Member keys and leader keys expire.
    fn store(keys: &[(&str, &str)]) -> Store {
        let pairs = keys.iter().map(|(key, value)| {
            let is_leased = key.ends_with("/leader") || key.contains("/members/");
            let expire = is_leased.then_some(("expire", Value::Float(9.0)));
            let fields = [("value", Value::str(value))].into_iter().chain(expire);
            (Value::str(&format!("/service/{key}")), Value::dict(fields))
        });
        Store::load(pairs, Instant::now())
    }

    const ORDERS: [(&str, &str); 6] = [
        ("orders/config", r#"{"ttl":20}"#),
        ("orders/history", r#"[[1,900,"x"]]"#),
        ("orders/leader", "pg1"),
        (
            "orders/members/pg1",
            r#"{"timeline":2,"xlog_location":950}"#,
        ),
        ("orders/sync", r#"{"leader":"pg1","sync_standby":"pg2"}"#),
        ("orders/failover", r#"{"leader":"pg1","member":"pg2"}"#),
    ];

    fn recover(store: &Store, names: &str) -> Result<Store, String> {
        let clusters = clusters(store, "main");
        let choices = choose(&clusters, names).map_err(|refusal| refusal.to_string())?;
        let pairs = recovered(store, &choices, LogIndex::FIRST, UNIX_EPOCH);
        Ok(Store::load(pairs, Instant::now()))
    }

    fn values(store: &Store) -> BTreeMap<&str, &str> {
        let pairs = store.iter();
        let texts = pairs.filter_map(|(key, it)| key.as_str().zip(it.get("value")?.as_str()));
        texts.filter(|it| it.0 != recovery_record::KEY).collect()
    }

    #[test]
    fn recovered_state_keeps_configuration_and_history_and_names_only_the_primary() {
        let recovered = recover(&store(&ORDERS), "pg2").unwrap();
        let failover = r#"{"member":"pg2","pg_witness_recovery":{"pg1":true,"pg2":true}}"#;
        let expected = [
            ("/service/orders/config", ORDERS[0].1),
            ("/service/orders/history", ORDERS[1].1),
            ("/service/orders/failover", failover),
            (
                "/service/orders/sync",
                r#"{"leader":"pg2","sync_standby":null}"#,
            ),
        ];
        assert_eq!(values(&recovered), expected.into());
        let record = recovered
            .get(recovery_record::KEY)
            .and_then(|it| it.get("value")?.as_str());
        let record = RecoveryRecord::parse(record.unwrap(), "/service/orders").unwrap();
        assert_eq!((record.from.as_deref(), &*record.to), (Some("pg1"), "pg2"));
        assert!(
            recover(&recovered, "pg1").is_ok(),
            "a mistake can be corrected"
        );
    }

    #[test]
    fn each_cluster_needs_exactly_one_known_primary() {
        let other = [("stock/members/pg1", "{}"), ("stock/members/pg3", "{}")];
        let (one, two) = (store(&ORDERS), store(&[&ORDERS[..], &other].concat()));
        for (store, names, error) in [
            (&one, "orders/pg1", None),
            (&one, "pg3", Some("the known servers are: pg1, pg2")),
            (&one, "", Some("'' does not identify a server")),
            (&one, "pg1,pg2", Some("exactly one primary")),
            (&two, "pg2", Some("for the Patroni cluster stock")),
            (&two, "pg1,pg3", Some("orders/pg2, stock/pg1")),
            (&two, "orders/pg1, pg3", None),
        ] {
            match (recover(store, names).err(), error) {
                (None, None) => {}
                (Some(found), Some(error)) if found.contains(error) => {}
                other => panic!("{names}: {other:?}"),
            }
        }
    }

    #[test]
    fn empty_state_accepts_any_name_as_text() {
        let recovered = recover(&store(&[]), r#"p"g"#).unwrap();
        let failover = Object::parse(values(&recovered)["/service/main/failover"]).unwrap();
        assert_eq!(failover.get::<String>(&["member"]).unwrap(), r#"p"g"#);
    }
}
