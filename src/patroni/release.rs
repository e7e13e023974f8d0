//! Patroni's releases, and the release in which each behaviour that matters to the verdict changed.

use std::fmt;

/// A version of Patroni: major, minor, patch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PatroniRelease([u32; 3]);

impl PatroniRelease {
    /// Runs the script `before_stop`.
    pub const BEFORE_STOP: Self = Self([3, 0, 3]);
    /// Writes `replication_state` into its member key.
    pub const REPLICATION_STATE: Self = Self([3, 0, 4]);
    /// Reports the flushed WAL position of a primary, instead of the written one.
    pub const FLUSH_POSITION: Self = Self([3, 1, 1]);
    /// Keeps `synchronous_standby_names` when Patroni alone is restarted. Earlier releases can lose
    /// acknowledged synchronous commits.
    pub const KEEPS_SYNCHRONOUS_COMMITS: Self = Self([3, 1, 2]);
    /// Raises `ttl` to 20 s, and lowers a `loop_wait` that leaves no time for two retries.
    pub const ADJUSTED_TIMERS: Self = Self([3, 2, 0]);
    /// Honours the tag `failover_priority`.
    pub const FAILOVER_PRIORITY: Self = Self([3, 2, 0]);
    /// Allows a manual failover to an asynchronous standby in synchronous mode.
    pub const FORCED_FAILOVER: Self = Self([3, 2, 0]);
    /// Publishes the positions of permanent physical slots, and advances their copies on the standbys.
    pub const PHYSICAL_SLOTS: Self = Self([3, 2, 0]);
    /// Understands `synchronous_mode: quorum`. Earlier releases read that value as "off".
    pub const QUORUM_MODE: Self = Self([4, 0, 0]);
    /// Keeps the slot of an absent member for `member_slots_ttl`.
    pub const SLOTS_TTL: Self = Self([4, 0, 0]);
    /// The oldest release with which the early release of the leader key was modelled.
    pub const FAST_FAILOVER: Self = Self([4, 0, 6]);
    /// Honours the tag `sync_priority`.
    pub const SYNC_PRIORITY: Self = Self([4, 1, 0]);
    /// The first release whose rules pg-witness does not know.
    pub const UNKNOWN: Self = Self([4, 2, 0]);

    /// Parses `4.1.5`. A missing number is zero, and a suffix such as `rc1` is ignored.
    pub fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split('.').map(|part| {
            let digits = part.split(|c: char| !c.is_ascii_digit()).next()?;
            digits.parse().ok()
        });
        let major = numbers.next()??;
        let mut next = || numbers.next().flatten().unwrap_or(0);
        Some(Self([major, next(), next()]))
    }

    /// Returns `true` if a primary empties `synchronous_standby_names` after the loss of a standby that
    /// the `sync` key has never named. In other releases, commits would then wait until it returns.
    pub fn corrects_standby_names(self) -> bool {
        (Self([3, 3, 7])..Self([4, 0, 0])).contains(&self) || self >= Self([4, 0, 6])
    }

    /// Returns `true` if a standby may renew its `etcd3` lease only in every second loop.
    pub fn may_skip_renewal(self) -> bool {
        self < Self([3, 3, 7]) || (Self([4, 0, 0])..Self([4, 0, 6])).contains(&self)
    }
}

impl fmt::Display for PatroniRelease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self([major, minor, patch]) = self;
        write!(f, "{major}.{minor}.{patch}")
    }
}

/// Returns `true` if `release` has a feature. An unknown release is taken for a current one.
pub fn has(release: Option<PatroniRelease>, feature: PatroniRelease) -> bool {
    release.is_none_or(|release| release >= feature)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_parsed_leniently() {
        for (text, expected) in [
            ("4.1.5", Some("4.1.5")),
            ("4.1", Some("4.1.0")),
            ("4.2.0rc1", Some("4.2.0")),
            ("3.0.2.dev7", Some("3.0.2")),
            ("", None),
            ("latest", None),
            ("99999999999.1.1", None),
        ] {
            let found = PatroniRelease::parse(text).map(|it| it.to_string());
            assert_eq!(found.as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn lease_renewal_was_fixed_in_two_branches() {
        let skips = |text| PatroniRelease::parse(text).unwrap().may_skip_renewal();
        assert_eq!(["3.0.2", "3.3.6", "4.0.5"].map(skips), [true; 3]);
        assert_eq!(["3.3.7", "4.0.6", "4.1.0"].map(skips), [false; 3]);
    }
}
