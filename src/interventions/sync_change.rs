//! Foresees the next change of the `sync` key from the member keys. The primary's Patroni makes that change only in
//! its next cycle, so [`super::wake`] starts that cycle, and [`super::sync_check`] prepares the proof.

use std::time::Duration;

use crate::kv::Store;
use crate::patroni::{Key, MemberKey, Name, Sync};
use crate::reactor::Instant;
use crate::seal::Seal;

/// The time for which one change is expected. Patroni may have a reason against it that the keys do not show.
const EXPECTATION_TIME: Duration = Duration::from_secs(10);

/// A change of the `sync` key that the member keys call for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SyncChange {
    /// The key names this standby, which is not running.
    Removal(Name),
    /// The key names no standby, and these could be synchronous. Each has its replication state, because the start of
    /// streaming renews the expectation.
    Addition(Vec<(Name, Option<bool>)>),
}

impl SyncChange {
    /// Returns the change under `path`, if the leader of the `sync` key also holds the leader key.
    pub fn expected(store: &Store, seal: &Seal, path: &str) -> Option<Self> {
        let sync = Sync::parse(store.value(&Key::Sync.at(path))?)?;
        if store.value(&Key::Leader.at(path))? != sync.leader.raw() {
            return None;
        }
        let usable = |name: &str| {
            let key = MemberKey::parse(seal.stored_value(store, &Key::Member(name).at(path))?);
            key.may_be_synchronous()
                .then(|| (name.into(), key.replicates()))
        };
        if !sync.standbys.is_empty() {
            let mut named = sync.standbys.into_iter();
            return named
                .find(|it| usable(it.raw()).is_none())
                .map(Self::Removal);
        }
        let members = store.records().filter_map(|(key, _)| Key::member(key));
        let others = members.filter(|(of, name)| *of == path && *name != sync.leader.raw());
        let standbys = Vec::from_iter(others.filter_map(|(_, name)| usable(name)));
        (!standbys.is_empty()).then_some(Self::Addition(standbys))
    }
}

/// The latest expected change, and the time at which it was first seen.
#[derive(Debug, Clone, Default)]
pub struct Expectation(Option<(SyncChange, Instant)>);

impl Expectation {
    /// Records the change that is expected now. Returns `true` unless there is none, or Patroni has not made it in time.
    pub fn observe(&mut self, change: Option<SyncChange>, now: Instant) -> bool {
        let same = self.0.take().filter(|(it, _)| Some(it) == change.as_ref());
        self.0 = same.or(change.map(|it| (it, now)));
        (self.0.as_ref()).is_some_and(|(_, since)| now < *since + EXPECTATION_TIME)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::interventions::key_transfer::tests::TestStore;
    use crate::interventions::sync_check::tests::{ALONE, PAIR, PATH, set};

    pub const RUNS: &str = r#"{"state": "running", "role": "replica", "version": "4.1.0"}"#;

    /// Returns the store of the servers `a` and `b`. `b` has the member key `standby`, unless that is empty.
    pub fn store(holder: &str, sync: &str, standby: &str) -> TestStore {
        let mut store = TestStore::new();
        let keys = [
            (Key::Leader, holder),
            (Key::Sync, sync),
            (Key::Member("b"), standby),
        ];
        for (key, value) in keys.into_iter().filter(|(_, value)| !value.is_empty()) {
            set(&mut store, &key.at(PATH), value, 0);
        }
        store
    }

    #[test]
    fn change_is_expected_only_of_a_leader_whose_sync_key_disagrees_with_the_members() {
        let tagged = |tag: &str| RUNS.replace('}', &format!(r#", "tags": {{{tag}}}}}"#));
        let removal = Some(SyncChange::Removal("b".into()));
        let addition = Some(SyncChange::Addition(vec![("b".into(), Some(false))]));
        for (holder, sync, standby, expected) in [
            ("a", PAIR, RUNS, &None),
            ("a", PAIR, "", &removal),
            ("a", PAIR, &RUNS.replace("running", "stopping"), &removal),
            ("a", ALONE, RUNS, &addition),
            ("a", ALONE, "", &None),
            ("a", ALONE, &RUNS.replace("replica", "primary"), &None),
            ("a", ALONE, &tagged(r#""nosync": true"#), &None),
            ("a", ALONE, &tagged(r#""sync_priority": 0"#), &None),
            // A handover, and a free leader key.
            ("b", PAIR, "", &None),
            ("", PAIR, "", &None),
        ] {
            let store = store(holder, sync, standby);
            let found = SyncChange::expected(&store.0, &Seal::default(), PATH);
            assert_eq!(found, *expected, "{holder} {sync} {standby}");
        }
    }
}
