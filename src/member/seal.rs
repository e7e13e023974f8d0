//! Applies the [seal](crate::seal) to the member's store, and reports hidden keys and a seal that is not enforced.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pysyncobj::ids::LogIndex;

use super::Member;
use crate::failover::{Concern, Level, Note};
use crate::kv::{Record, Store};
use crate::patroni::servers::PostgresServer;
use crate::patroni::{Key, MemberKey, has_nofailover, host_and_port};
use crate::reactor::Instant;
use crate::seal::{Defect, Seal};
use crate::util::format::in_sentence;
use crate::util::json::Object;

/// How long a hidden key is reported. A forged value is replaced within seconds, but a notification waits three minutes.
const HIDDEN_KEY_TIME: Duration = Duration::from_secs(300);

/// The number of hidden keys that are reported.
const HIDDEN_KEYS_MAX: usize = 4;

/// How long the other server may take to get the seal, before that is an alarm.
const TRANSITION_TIME: Duration = Duration::from_secs(600);

/// The seal, and what it has hidden.
#[derive(Debug, Default)]
pub(super) struct SealState {
    pub(super) rule: Seal,
    /// The value of `StoreView::reopened`, and the last entry whose change has been observed.
    observed: Option<(u64, LogIndex)>,
    hidden: BTreeMap<String, (Defect, Instant)>,
}

impl SealState {
    /// Returns the defect of a record that is hidden, unless its key is already reported.
    fn observe(&mut self, key: &str, record: Record<'_>, now: Instant) -> Option<Defect> {
        let defect = self.rule.observe(key, record)?;
        self.hidden.retain(|_, it| now < it.1 + HIDDEN_KEY_TIME);
        let is_known = self.hidden.contains_key(key);
        let fits = is_known || self.hidden.len() < HIDDEN_KEYS_MAX;
        fits.then(|| self.hidden.insert(key.into(), (defect, now)))?;
        (!is_known).then_some(defect)
    }
}

/// Returns `true` if each Patroni cluster has the member keys of `count` servers. A read replica is none, because it
/// is never promoted and its host is not among the `voters`.
fn has_servers(store: &Store, count: usize, voters: &[&str]) -> bool {
    let mut found = BTreeMap::<&str, usize>::new();
    for (key, json) in store.values() {
        let Some((path, _)) = Key::member(key) else {
            continue;
        };
        let host = host_and_port(&MemberKey::parse(json).conn_url().unwrap_or_default()).0;
        let is_replica = Object::parse(json).is_some_and(|it| has_nofailover(&it))
            && !host.is_some_and(|it| voters.contains(&it.as_str()));
        *found.entry(path).or_default() += usize::from(!is_replica);
    }
    found.values().min().is_some_and(|it| *it >= count)
}

const fn describe(defect: Defect) -> &'static str {
    match defect {
        Defect::Unsealed => "has no seal",
        Defect::Invalid => "has a seal that this server's secret has not made",
        Defect::Outdated => "is older than a value that this server has verified",
    }
}

impl Member {
    /// Returns the seal.
    pub(crate) const fn seal(&self) -> &Seal {
        &self.seal.rule
    }

    /// Returns the seal, to change it.
    pub(crate) const fn seal_mut(&mut self) -> &mut Seal {
        &mut self.seal.rule
    }

    /// Begins to hide the values that have no valid seal.
    pub(crate) fn enforce_seal(&mut self) {
        self.seal.rule.enforce();
        self.servers.list.invalidate();
        self.refresh_servers();
        let name = &self.name;
        log::info!("{name}: etcd3: all servers seal their keys, so the seal is now enforced");
    }

    /// Returns `true` if the probe may log in to `server`. The record of a recovery has no seal, and can name any address.
    pub(super) fn may_log_in(&self, server: &PostgresServer) -> bool {
        !self.seal().is_enforced() || self.servers.list.has_verified(server)
    }

    /// Observes the changes of the store since the last call. `is_thorough` also observes the unchanged keys. The
    /// store must have caught up, because an old state can have keys from before the seal.
    pub(crate) fn observe_seals(&mut self, is_thorough: bool) {
        if self.seal.rule.secrets().is_none() {
            return;
        }
        let (local, reopened) = (self.local.borrow(), self.reopened());
        let last = self.seal.observed.replace((reopened, local.applied));
        let last = last.filter(|it| it.0 == reopened);
        let changes = last.and_then(|it| local.recent.as_ref()?.since(it.1.next()));
        let all = (is_thorough || changes.is_none()).then(|| local.store.records());
        let written = (changes.into_iter().flatten())
            .filter_map(|it| Some((it.key.as_str()?, Record(it.stored.as_ref()?))));
        for (key, record) in written.chain(all.into_iter().flatten()) {
            if let Some(defect) = self.seal.observe(key, record, self.now) {
                let (name, defect, key) = (&self.name, describe(defect), in_sentence(key));
                log::error!("{name}: etcd3: hiding a key from Patroni, because it {defect}: {key}");
            }
        }
    }

    /// Returns `true` if every member that is not a witness has a member key, and seals. A forger can only delay the
    /// enforcement with this, or hasten it.
    pub(crate) fn has_all_servers(&self) -> bool {
        let local = self.local.borrow();
        // After `recover`, only the configuration still names the other server.
        let members =
            BTreeSet::from_iter(local.log.members().iter().chain(&self.config.partner_addrs));
        let servers = members.into_iter().filter(|it| !self.peers.is_witness(it));
        let hosts = Vec::from_iter(servers.map(|it| it.host()));
        // Both Patronis can use one shared port, so their keys do not show that the other port seals.
        let statuses = local.others().filter_map(|it| self.peers.last_status(it));
        let mut shared_ports = statuses.filter_map(|it| it.etcd3.as_deref());
        has_servers(&local.store, hosts.len(), &hosts)
            && shared_ports.all(|it| self.seal().verifies_url(it))
    }

    /// Returns the note about the seal of a member that serves Patroni, unless all is well.
    pub(super) fn seal_note(&self) -> Option<(Concern, Note)> {
        self.config.etcd3.as_ref()?;
        let rule = self.seal();
        let (concern, about) = match rule.secrets() {
            None => (Concern::NoSeal, String::new()),
            Some(_) if rule.is_enforced() => (Concern::HiddenKey, self.hidden_keys()?),
            Some(it) if it.accepts_unsealed => (
                Concern::SealNotEnforced,
                "it is prepared for a downgrade".into(),
            ),
            Some(_) => {
                let local = self.local.borrow();
                let key = rule.unsealed(&local.store);
                let why = key.map(|it| format!("{} has no valid seal", in_sentence(it)));
                let why = why.unwrap_or("a Patroni or the witness is down".into());
                (Concern::SealNotEnforced, why)
            }
        };
        let mut note = self.note(concern, &about, None);
        if concern == Concern::SealNotEnforced && self.since(self.started) >= TRANSITION_TIME {
            note.level = Level::Alarm;
        }
        Some((concern, note))
    }

    /// Describes the keys that have recently been hidden, if there are any.
    fn hidden_keys(&self) -> Option<String> {
        let hidden = self.seal.hidden.iter();
        let recent = hidden.filter(|(_, it)| self.since(it.1) < HIDDEN_KEY_TIME);
        let keys = recent.map(|(key, it)| format!("{} {}", in_sentence(key), describe(it.0)));
        keys.reduce(|all, key| all + "; " + &key)
    }
}

#[cfg(test)]
mod tests {
    use pysyncobj::Value;

    use super::*;
    use crate::kv::NewRecord;

    #[test]
    fn read_replica_does_not_count_as_a_server() {
        let member =
            |host, tags| format!(r#"{{"conn_url":"postgres://{host}/x","tags":{{{tags}}}}}"#);
        let excluded = r#""nofailover":true"#;
        for (second, expected) in [
            (member("b", ""), true),
            (member("b", excluded), true),
            (member("behind-nat", ""), true),
            (member("replica", excluded), false),
        ] {
            let pairs = [("pg1", member("a", "")), ("pg2", second)].map(|(name, json)| {
                let key = Key::Member(name).at("/service/orders");
                (Value::str(&key), NewRecord::new(&json).build())
            });
            let store = Store::load(pairs, Instant::now());
            assert_eq!(has_servers(&store, 2, &["a", "b"]), expected);
        }
        assert!(!has_servers(&Store::new(Instant::now()), 2, &[]));
    }
}
