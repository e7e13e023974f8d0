//! Decides when the primary's Patroni is woken, so that it changes the `sync` key without waiting for `loop_wait`.
//!
//! Patroni wakes only if the value of the leader key or of `config` changes. Its watch is therefore shown `config` again,
//! with final spaces, at the store's current revision. Nothing is stored: S19 (lease consistency).

use std::time::Duration;

use super::sync_change::{Expectation, SyncChange};
use crate::kv::Store;
use crate::patroni::{Config, Key, MemberKey, SyncMode};
use crate::reactor::Instant;
use crate::seal::{Seal, Shown};

const WAKE_INTERVAL: Duration = Duration::from_millis(250);

/// The wakes of one watch.
#[derive(Debug, Default)]
pub struct Wakes {
    expectation: Expectation,
    last: Option<Instant>,
    has_two_spaces: bool,
}

impl Wakes {
    /// Returns the time of the next wake of the Patroni that holds the leader key under `path`, if one is due.
    pub fn next(
        &mut self,
        store: &Store,
        seal: &Seal,
        path: &str,
        now: Instant,
    ) -> Option<Instant> {
        let change = SyncChange::expected(store, seal, path);
        let is_due = self.expectation.observe(change, now) && may_wake(store, seal, path);
        is_due.then(|| self.last.map_or(now, |last| now.max(last + WAKE_INTERVAL)))
    }

    /// Records a wake, and returns the value for it. That differs from the stored `config`, and from the last such value.
    pub fn wake(&mut self, config: &str, now: Instant) -> String {
        self.last = Some(now);
        self.has_two_spaces ^= true;
        format!("{config}{}", if self.has_two_spaces { "  " } else { " " })
    }
}

/// In quorum mode, the proof of S30 (proven synchronous standby) relies on the time between two cycles. A `config` that the
/// seal hides is never shown.
fn may_wake(store: &Store, seal: &Seal, path: &str) -> bool {
    let key = Key::Config.at(path);
    let release = || {
        let holder = store.value(&Key::Leader.at(path))?;
        MemberKey::parse(store.value(&Key::Member(holder).at(path))?).release()
    };
    matches!(seal.show(&key, store.record(&key), &key), Shown::Stored)
        && Config::read(store.value(&key), Duration::ZERO, release).synchronous_mode == SyncMode::On
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interventions::sync_change::tests::store;
    use crate::interventions::sync_check::tests::{PAIR, PATH, set};
    use crate::seal::tests::enforcing;

    /// Returns the values of all wakes in a minute, during which `sync` keeps naming a lost standby.
    fn wakes(mode: &str, seal: &Seal) -> Vec<String> {
        let (mut store, mut wakes) = (store("a", PAIR, ""), Wakes::default());
        let config = format!(r#"{{"synchronous_mode": {mode}}}"#);
        set(&mut store, &Key::Config.at(PATH), &config, 0);
        let start = Instant::now();
        let times = (0..1200).map(|step| start + Duration::from_millis(50) * step);
        let wake = |now| {
            let is_due = wakes.next(&store.0, seal, PATH, now) == Some(now);
            is_due.then(|| wakes.wake("{}", now))
        };
        times.filter_map(wake).collect()
    }

    #[test]
    fn each_wake_has_a_new_value_and_the_wakes_end() {
        let values = wakes("true", &Seal::default());
        assert_eq!(values.len(), 40);
        assert!(values.iter().all(|it| it != "{}" && it.trim() == "{}"));
        assert!(values.windows(2).all(|it| it[0] != it[1]));
    }

    #[test]
    fn patroni_is_not_woken_in_another_mode_or_with_a_hidden_value() {
        assert!(wakes("false", &Seal::default()).is_empty());
        assert!(wakes(r#""quorum""#, &Seal::default()).is_empty());
        assert!(wakes("true", &enforcing(&["a"])).is_empty());
    }
}
