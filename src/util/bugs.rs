//! Deliberate bugs, to prove that the tests detect them.
//!
//! With the feature `deliberate-bugs`, the variable `PG_WITNESS_BUG` enables one of
//! them. Without it, [`planted`] is constant and no bug is compiled in. `tests/bugs`
//! runs the specific test for some; `tests/simulation/run --all-bugs` searches for all that
//! break a safety rule. The last two break none: `tests/release/appliance` has updates with them,
//! which a board must undo. Never in a release.

use std::time::UNIX_EPOCH;

use crate::reactor;

/// A deliberate bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// `acknowledge-before-fsync`: a write is acknowledged once it is written, before
    /// it is durable (S1).
    AcknowledgeBeforeFsync,
    /// `vote-twice`: a vote is lost when the process ends (S1, H7).
    VoteTwice,
    /// `stale-match`: a reply to an earlier leadership counts in the current one (S4,
    /// H9).
    StaleMatch,
    /// `wall-clock-expiry`: keys expire by the wall clock (S8).
    WallClockExpiry,
    /// `recovering-success`: a recovering witness acknowledges appends (S7).
    RecoveringSuccess,
    /// `stale-log-kept`: a stale log is kept although the cluster has restarted without
    /// it (S13).
    StaleLogKept,
    /// `anothers-status`: a reply from another node than the one that was asked counts
    /// as its own (S7, S13).
    AnothersStatus,
    /// `diverged-forgotten`: the state `diverged` is lost when the process ends (S2).
    DivergedForgotten,
    /// `joins-without-all`: the witness asks to be added while a member does not answer
    /// (S17).
    JoinsWithoutAll,
    /// `probes-below`: a read-only client is sent appends below the last index that it
    /// may hold (S3).
    ProbesBelow,
    /// `lease-without-keys`: a lease is renewed, and its keys are not (S19).
    LeaseWithoutKeys,
    /// `read-without-barrier`: a linearizable read is answered from what this store has applied (S19).
    ReadWithoutBarrier,
    /// `votes-behind-a-sync`: each vote waits for a sync of its own (S23).
    VotesBehindASync,
    /// `hands-over-blindly`: leadership goes to a data node whether or not that hears the others (S22).
    HandsOverBlindly,
    /// `release-without-rewrite`: the leader key is released early without rewriting `sync` (S26).
    ReleaseWithoutRewrite,
    /// `release-ignores-renewal`: the leader key is released early although it was renewed (S26).
    ReleaseIgnoresRenewal,
    /// `release-without-settling`: fast failover is armed as soon as `sync` names the standby (S26).
    ReleaseWithoutSettling,
    /// `old-primary-retakes-key`: any member may create a free leader key, as with etcd (S27).
    OldPrimaryRetakesKey,
    /// `old-member-admitted`: a recovered group treats members of the old group as its own (S28).
    OldMemberAdmitted,
    /// `recovery-keeps-sync`: a recovery keeps the old `sync` key, and names no primary (S28).
    RecoveryKeepsSync,
    /// `never-a-voter`: however long a witness follows its leader, its vote does not count.
    NeverAVoter,
    /// `never-catches-up`: a witness answers its leader, and takes nothing from it.
    NeverCatchesUp,
}

/// The simulated worlds in which a bug is found.
#[cfg(feature = "deliberate-bugs")]
#[derive(Debug, Clone, Copy)]
enum FoundIn {
    /// Those that are drawn.
    Any,
    /// Those of this kind, which is to be named.
    Kind(&'static str),
    /// Those with this script.
    Script(&'static str),
    /// None: it breaks no safety rule.
    Nowhere,
}

#[cfg(feature = "deliberate-bugs")]
impl Bug {
    /// All bugs with their names in `PG_WITNESS_BUG`.
    const ALL: [(&str, Self, FoundIn); 22] = {
        use FoundIn::{Any, Kind, Nowhere, Script};
        [
            (
                "acknowledge-before-fsync",
                Self::AcknowledgeBeforeFsync,
                Any,
            ),
            ("vote-twice", Self::VoteTwice, Any),
            // It takes repeated elections while answers are on their way.
            ("stale-match", Self::StaleMatch, Kind("bad-lines")),
            ("wall-clock-expiry", Self::WallClockExpiry, Any),
            ("recovering-success", Self::RecoveringSuccess, Any),
            // Both data nodes must have forgotten their terms while the witness was away.
            (
                "stale-log-kept",
                Self::StaleLogKept,
                Kind("forgetful-nodes"),
            ),
            ("anothers-status", Self::AnothersStatus, Any),
            ("diverged-forgotten", Self::DivergedForgotten, Any),
            ("joins-without-all", Self::JoinsWithoutAll, Any),
            ("probes-below", Self::ProbesBelow, Any),
            ("lease-without-keys", Self::LeaseWithoutKeys, Kind("stores")),
            (
                "read-without-barrier",
                Self::ReadWithoutBarrier,
                Kind("stores"),
            ),
            (
                "votes-behind-a-sync",
                Self::VotesBehindASync,
                Script("leader-dies"),
            ),
            (
                "hands-over-blindly",
                Self::HandsOverBlindly,
                Script("cut-line"),
            ),
            (
                "release-without-rewrite",
                Self::ReleaseWithoutRewrite,
                Script("release-race"),
            ),
            (
                "release-ignores-renewal",
                Self::ReleaseIgnoresRenewal,
                Script("release-race"),
            ),
            (
                "release-without-settling",
                Self::ReleaseWithoutSettling,
                Script("release-race"),
            ),
            (
                "old-primary-retakes-key",
                Self::OldPrimaryRetakesKey,
                Script("old-primary"),
            ),
            (
                "old-member-admitted",
                Self::OldMemberAdmitted,
                Script("forced-recovery"),
            ),
            (
                "recovery-keeps-sync",
                Self::RecoveryKeepsSync,
                Script("forced-recovery"),
            ),
            ("never-a-voter", Self::NeverAVoter, Nowhere),
            ("never-catches-up", Self::NeverCatchesUp, Nowhere),
        ]
    };
}

/// The bugs that `tests/simulation/run` must find, each with the option that it must be given.
#[cfg(feature = "deliberate-bugs")]
pub fn to_be_found() -> Vec<(&'static str, Option<[&'static str; 2]>)> {
    let found = Bug::ALL.iter().filter_map(|(name, _, found)| match found {
        FoundIn::Any => Some((*name, None)),
        FoundIn::Kind(kind) => Some((*name, Some(["--kind", *kind]))),
        FoundIn::Script(script) => Some((*name, Some(["--script", *script]))),
        FoundIn::Nowhere => None,
    });
    found.collect()
}

/// The bugs that `tests/simulation/run` must find: none is compiled in.
#[cfg(not(feature = "deliberate-bugs"))]
pub const fn to_be_found() -> Vec<(&'static str, Option<[&'static str; 2]>)> {
    Vec::new()
}

/// Plants no bug: only the feature can.
#[cfg(not(feature = "deliberate-bugs"))]
pub const fn plant(_: &str) -> bool {
    false
}

/// Whether this bug is planted in this process.
#[cfg(not(feature = "deliberate-bugs"))]
pub const fn planted(_: Bug) -> bool {
    false
}

#[cfg(all(feature = "deliberate-bugs", not(debug_assertions)))]
compile_error!("deliberate bugs are for tests, not for a release");

/// The bug that is planted in this process.
#[cfg(feature = "deliberate-bugs")]
static PLANTED: std::sync::OnceLock<Option<Bug>> = std::sync::OnceLock::new();

#[cfg(feature = "deliberate-bugs")]
fn named(name: &str) -> Option<Bug> {
    let known = Bug::ALL.iter().find(|(known, ..)| *known == name);
    known.map(|(_, bug, _)| *bug)
}

/// Plants the bug of this name, instead of the one that the environment names. False if
/// there is none of this name, or another is planted.
#[cfg(feature = "deliberate-bugs")]
pub fn plant(name: &str) -> bool {
    let bug = named(name);
    bug.is_some() && PLANTED.set(bug).is_ok()
}

/// Whether this bug is planted in this process.
#[cfg(feature = "deliberate-bugs")]
pub fn planted(bug: Bug) -> bool {
    let chosen = PLANTED.get_or_init(|| named(&std::env::var("PG_WITNESS_BUG").ok()?));
    *chosen == Some(bug)
}

/// Seconds since the epoch, by which `wall-clock-expiry` expires keys. Nothing else in `kv` reads a
/// clock.
pub fn time_of_day_s() -> f64 {
    let now = reactor::wall_clock().duration_since(UNIX_EPOCH);
    now.map_or(0.0, |now| now.as_secs_f64())
}
