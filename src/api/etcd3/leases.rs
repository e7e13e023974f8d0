//! The leases that this member has granted. Pure: instants and keys in, decisions out.
//!
//! While its lease is unchanged, Patroni does not check its leader key again. A live lease
//! therefore guarantees that **every key written under it still exists** and is attached to it; see
//! S19 (lease consistency). A write with an unknown outcome is assumed to have succeeded. A
//! lease ends permanently when it expires, or when one of its keys is no longer attached to it, for
//! whatever reason. Patroni then requests another lease and writes its keys again. This is safe,
//! because the leader key is written only if Patroni still holds it or no member does (see
//! [`super::leader_key`]).
//!
//! For the same reason, leases are kept only in memory. After a restart of pg-witness, Patroni
//! requests new ones. Patroni may switch to another store between requesting a lease and writing
//! under it, and would release its leader key if that write were rejected. A lease ID therefore
//! encodes the TTL, and any other store accepts writes under it.

use std::time::Duration;

use heapless::LinearMap;
use pysyncobj::value::Str;

use crate::reactor::Instant;
use crate::util::limits::LEASES_MAX;

/// The ID by which a client identifies its lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct LeaseId(pub u64);

impl LeaseId {
    /// The top byte of an id that carries its TTL.
    const MARK: u64 = 0x70;
    /// Mask of the two fields below that byte: the TTL in seconds, and the grantor.
    const FIELD: u64 = 0xfff;

    /// Returns an ID that is a positive int64. `grantor` is chosen at random at each start of a
    /// store.
    pub fn new(grantor: u64, ttl: Duration, random: u64) -> Self {
        let seconds = Some(ttl.as_secs()).filter(|seconds| *seconds <= Self::FIELD);
        let (grantor, random) = (grantor & Self::FIELD, random >> 32);
        Self(Self::MARK << 56 | seconds.unwrap_or(0) << 44 | grantor << 32 | random)
    }

    /// Returns the lease's TTL if a store other than `grantor` granted it.
    pub fn foreign_ttl(self, grantor: u64) -> Option<Duration> {
        let is_foreign = self.0 >> 56 == Self::MARK && (self.0 >> 32 ^ grantor) & Self::FIELD != 0;
        let seconds = self.0 >> 44 & Self::FIELD;
        (is_foreign && seconds > 0).then(|| Duration::from_secs(seconds))
    }
}

impl std::fmt::Display for LeaseId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

#[derive(Debug)]
struct GrantedLease {
    ttl: Duration,
    /// The time at which the lease expires unless it is renewed.
    until: Instant,
    /// The keys that were written under the lease.
    keys: Vec<Str>,
}

/// The table of granted leases.
#[derive(Debug, Default)]
pub struct Leases {
    granted: LinearMap<LeaseId, GrantedLease, LEASES_MAX>,
}

impl Leases {
    /// Grants a lease. If the table is full, evicts the lease without keys that expires first.
    /// Returns `false` if every lease has keys.
    pub fn grant(&mut self, id: LeaseId, ttl: Duration, now: Instant) -> bool {
        self.granted.retain(|_, lease| lease.until > now);
        if self.granted.is_full() {
            let without_keys = self
                .granted
                .iter()
                .filter(|(_, lease)| lease.keys.is_empty());
            let first = without_keys.min_by_key(|(_, lease)| lease.until);
            if let Some(first) = first.map(|(id, _)| *id) {
                self.granted.remove(&first);
            }
        }
        let lease = GrantedLease {
            ttl,
            until: now + ttl,
            keys: Vec::new(),
        };
        self.granted.insert(id, lease).is_ok()
    }

    /// Returns the number of leases, which may include expired ones.
    pub fn count(&self) -> usize {
        self.granted.len()
    }

    /// Returns the TTL of a lease, or `None` if the lease has ended.
    pub fn ttl(&self, id: LeaseId, now: Instant) -> Option<Duration> {
        let lease = self.granted.get(&id)?;
        (lease.until > now).then_some(lease.ttl)
    }

    /// Returns the keys that were written under a lease.
    pub fn keys(&self, id: LeaseId) -> impl Iterator<Item = &str> {
        let keys = self.granted.get(&id).into_iter().flat_map(|it| &it.keys);
        keys.filter_map(Str::as_str)
    }

    /// Records that a key was written under the lease.
    pub fn wrote(&mut self, id: LeaseId, key: Str) {
        if let Some(lease) = self.granted.get_mut(&id)
            && !lease.keys.contains(&key)
        {
            lease.keys.push(key);
        }
    }

    /// Checks the lease against `bearing`, the keys that are now attached to it. Ends the lease if
    /// one of its keys is missing. Returns `true` if the lease remains valid.
    pub fn still_holds(&mut self, id: LeaseId, bearing: &[Str]) -> bool {
        let Some(lease) = self.granted.get_mut(&id) else {
            return false;
        };
        if lease.keys.iter().all(|key| bearing.contains(key)) {
            lease.keys = bearing.to_vec();
            return true;
        }
        self.end(id);
        false
    }

    /// Extends the lease, all of whose keys were rewritten after `since`.
    pub fn renew(&mut self, id: LeaseId, since: Instant) {
        if let Some(lease) = self.granted.get_mut(&id) {
            lease.until = since + lease.ttl;
        }
    }

    /// Ends a lease.
    pub fn end(&mut self, id: LeaseId) {
        self.granted.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(30);
    const ID: LeaseId = LeaseId(7);

    fn keys(names: &[&str]) -> Vec<Str> {
        names.iter().map(|name| (*name).into()).collect()
    }

    #[test]
    fn another_store_reads_the_ttl_from_the_lease_id() {
        let day = Duration::from_secs(86_400);
        for (id, ttl) in [
            (LeaseId::new(2, TTL, u64::MAX), Some(TTL)),
            // A store looks up its own leases in its table.
            (LeaseId::new(1, TTL, u64::MAX), None),
            (LeaseId::new(2, day, 0), None),
            (LeaseId(u64::MAX >> 2), None),
            (ID, None),
        ] {
            assert_eq!(id.foreign_ttl(1), ttl, "{id}");
            assert!(i64::try_from(id.0).is_ok());
        }
    }

    #[test]
    fn lease_ends_when_one_of_its_keys_is_detached() {
        // S19. The keys written under the lease, the keys attached at the check, and whether it is
        // valid.
        for (written, bearing, lives) in [
            (&[][..], &[][..], true),
            (&["leader"], &["leader"], true),
            // A write that was considered lost has succeeded.
            (&["member"], &["member", "leader"], true),
            // A key has expired, was deleted, or now belongs to another lease.
            (&["member", "leader"], &["member"], false),
            (&["leader"], &[], false),
        ] {
            let now = Instant::now();
            let mut leases = Leases::default();
            assert!(leases.grant(ID, TTL, now));
            for key in keys(written) {
                leases.wrote(ID, key);
            }
            let found = leases.still_holds(ID, &keys(bearing));
            assert_eq!(found, lives, "{written:?} {bearing:?}");
            assert_eq!(leases.ttl(ID, now).is_some(), lives);
            // A key that was attached once must stay attached.
            if lives && !bearing.is_empty() {
                assert!(!leases.still_holds(ID, &[]));
            }
            // A lease that has ended never becomes valid again.
            assert_eq!(
                leases.still_holds(ID, &keys(written)),
                lives && bearing.is_empty()
            );
        }
    }

    #[test]
    fn lease_expires_after_its_ttl() {
        let now = Instant::now();
        let mut leases = Leases::default();
        leases.grant(ID, TTL, now);
        let late = now + TTL;
        assert_eq!(leases.ttl(ID, late - Duration::from_millis(1)), Some(TTL));
        assert_eq!(leases.ttl(ID, late), None);
        leases.renew(ID, now + TTL / 2);
        assert_eq!(leases.ttl(ID, late), Some(TTL));
        assert_eq!(leases.ttl(ID, late + TTL / 2), None);
        assert_eq!(leases.ttl(LeaseId(8), now), None);
    }

    #[test]
    fn lease_flood_does_not_evict_a_lease_with_keys() {
        // S16
        let now = Instant::now();
        let mut leases = Leases::default();
        leases.grant(ID, TTL, now);
        leases.wrote(ID, "leader".into());
        for id in 100..1_000 {
            assert!(leases.grant(LeaseId(id), TTL * 100, now));
        }
        assert_eq!(leases.ttl(ID, now), Some(TTL));
        assert_eq!(leases.ttl(LeaseId(999), now), Some(TTL * 100));
    }
}
