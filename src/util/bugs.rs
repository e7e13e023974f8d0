//! Deliberate bugs, to prove that the tests detect them.
//!
//! With the feature `deliberate-bugs`, the environment variable `PG_WITNESS_BUG` enables one of
//! them. Without it, as in every release, [`planted`] is constant and no bug is compiled in.
//! `tests/simulation/test_planted_bugs.py` names the test that detects each bug. The last two also
//! serve as faulty updates, which an appliance must roll back.

use crate::reactor;

/// Defines [`Bug`], with the name of each variant in `PG_WITNESS_BUG`.
macro_rules! bugs {
    ($($(#[$attribute:meta])* $variant:ident = $name:literal,)*) => {
        /// A deliberate bug.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Bug {
            $($(#[$attribute])* $variant,)*
        }

        #[cfg(feature = "deliberate-bugs")]
        fn named(name: &str) -> Option<Bug> {
            match name {
                $($name => Some(Bug::$variant),)*
                _ => None,
            }
        }
    };
}

bugs! {
    /// A write is acknowledged once it is written, before it is durable (S1).
    AcknowledgeBeforeFsync = "acknowledge-before-fsync",
    /// A vote is lost when the process ends (S1, H7).
    VoteTwice = "vote-twice",
    /// A reply to an earlier leadership counts in the current one (S4, H9).
    StaleMatch = "stale-match",
    /// Keys expire by the wall clock (S8).
    WallClockExpiry = "wall-clock-expiry",
    /// A recovering witness acknowledges appends (S7).
    RecoveringSuccess = "recovering-success",
    /// A stale log is kept although the cluster has restarted without it (S13).
    StaleLogKept = "stale-log-kept",
    /// A reply from another node than the one that was asked counts as its own (S7, S13).
    AnothersStatus = "anothers-status",
    /// The state `diverged` is lost when the process ends (S2).
    DivergedForgotten = "diverged-forgotten",
    /// The witness asks to be added while a member does not answer (S17).
    JoinsWithoutAll = "joins-without-all",
    /// A read-only client is sent appends below the last index that it may hold (S3).
    ProbesBelow = "probes-below",
    /// A lease is renewed, and its keys are not (S19).
    LeaseWithoutKeys = "lease-without-keys",
    /// A linearizable read is answered from what this store has applied (S19).
    ReadWithoutBarrier = "read-without-barrier",
    /// Each vote waits for a sync of its own (S23).
    VotesBehindASync = "votes-behind-a-sync",
    /// Leadership is transferred to a data node even if that cannot reach the others (S22).
    HandsOverBlindly = "hands-over-blindly",
    /// A witness never transfers the Raft leadership by itself (S22).
    WitnessKeepsLeadership = "witness-keeps-leadership",
    /// An election starts although no peer has shown a sign of life (S22).
    UnansweredPreVoteWins = "unanswered-pre-vote-wins",
    /// The leader key is released early without rewriting `sync` (S26).
    ReleaseWithoutRewrite = "release-without-rewrite",
    /// The leader key is released early although it was renewed (S26).
    ReleaseIgnoresRenewal = "release-ignores-renewal",
    /// Fast failover is armed as soon as `sync` names the standby (S26).
    ReleaseWithoutSettling = "release-without-settling",
    /// Any member may create a free leader key, as with etcd (S27).
    OldPrimaryRetakesKey = "old-primary-retakes-key",
    /// A seal is accepted whichever secret has made it (S35).
    SealNotVerified = "seal-not-verified",
    /// A recovered group treats members of the old group as its own (S28).
    OldMemberAdmitted = "old-member-admitted",
    /// A recovery keeps the old `sync` key, and names no primary (S28).
    RecoveryKeepsSync = "recovery-keeps-sync",
    /// A witness whose uncommitted `add` entry was lost concludes that it may have been removed
    /// (S17).
    LostAddIsRemoval = "lost-add-is-removal",
    /// The connection of an `add` or `remove` request is closed before the reply (H32).
    ChangeRequestClosed = "change-request-closed",
    /// A peer that reports that it cannot vote is evidence of a recreated cluster (S13).
    WipedPeerIsVoter = "wiped-peer-is-voter",
    /// A snapshot that arrived while the disk was unusable is not requested again (S14).
    MissedSnapshotForgotten = "missed-snapshot-forgotten",
    /// The witness keeps getting batches although a commit waits for it (S32).
    BatchDelaysCommit = "batch-delays-commit",
    /// A resting witness acknowledges an uncommitted entry without writing it (S32).
    RestsOnNeededEntry = "rests-on-needed-entry",
    /// After a crash, a witness helps to elect a leader that lacks its position (S32).
    PositionIgnored = "position-ignored",
    /// A resting witness whose position is lost restarts as a voter (S32).
    MissingPositionIgnored = "missing-position-ignored",
    /// An address remains the leader's after a different member has replied there (S3).
    MisidentifiedLeaderKept = "misidentified-leader-kept",
    /// An outgoing connection is trusted although the peer reports us as disconnected (S3).
    UnconfirmedConnectionUsed = "unconfirmed-connection-used",
    /// A recovering witness keeps a log that conflicts with the leader's (S13).
    RecoveringDiverges = "recovering-diverges",
    /// A deposed leader sends appends until its successor's term is durable (S13, H24).
    DeposedLeaderContinues = "deposed-leader-continues",
    /// A data node in a restart loop postpones our election forever (S18).
    UnlimitedDeferrals = "unlimited-deferrals",
    /// A term reset is ignored if the peers were upgraded afterwards (S13).
    UpgradeHidesTermReset = "upgrade-hides-term-reset",
    /// The primary's member removes a silent standby without asking the witness (S26).
    RemovalWithoutWitness = "removal-without-witness",
    /// One pg-witness proves a log stale, although the majority has that log (S13).
    MinorityProvesStale = "minority-proves-stale",
    /// A snapshot is compared with the log while another waits to be installed (S9).
    ConcurrentSnapshots = "concurrent-snapshots",
    /// With `vote: auto`, a witness outside the group ignores a leader that joined later.
    ReaderIgnoresNewLeader = "reader-ignores-new-leader",
    /// With `vote: auto`, a leader that steps down leaves the others no time for an election.
    CampaignsAfterStepDown = "campaigns-after-step-down",
    /// A leader without a quorum sends appends before it checks the peer's commit index (S13).
    IsolatedLeaderReplicates = "isolated-leader-replicates",
    /// A leader accepts commands from a peer that has committed beyond its log (H3).
    OutdatedLeaderAccepts = "outdated-leader-accepts",
    /// A voter starts with another member's address (S7).
    ForeignAddressAccepted = "foreign-address-accepted",
    /// A vote is valid although it was not requested on its connection (S7).
    UnrequestedVoteValid = "unrequested-vote-valid",
    /// The vote request that reports a partial partition has a term in which it can be granted
    /// (S1).
    PartitionReportWinsVote = "partition-report-wins-vote",
    /// The verdict is No for lack of our vote, although the group does not need it (S25).
    VerdictNeedsSpareVote = "verdict-needs-spare-vote",
    /// The verdict reports no standby if clock skew expires its key early (S25).
    VerdictIgnoresEarlyExpiry = "verdict-ignores-early-expiry",
    /// The verdict reports no quorum if only this witness cannot reach one (S25).
    VerdictIgnoresPartition = "verdict-ignores-partition",
    /// The verdict of a witness without a vote is Yes despite clock skew (S25).
    VerdictIgnoresClockSkew = "verdict-ignores-clock-skew",
    /// A witness that reaches no quorum ignores the leader that a peer reports (S25).
    ReportedLeaderIgnored = "reported-leader-ignored",
    /// The `sync` key names a standby without proof that commits wait for it (S30).
    SyncWithoutProof = "sync-without-proof",
    /// A server may lead although it lacks the mark (S33).
    MarkIgnored = "mark-ignored",
    /// A server that has lacked the mark may lead as soon as it cannot be tested (S33).
    RefusalForgotten = "refusal-forgotten",
    /// A forced failover holds no server (S34).
    LastCopyRewound = "last-copy-rewound",
    /// A member whose disk refuses writes acknowledges the entries in its memory (S31).
    MemoryAcknowledges = "memory-acknowledges",
    /// A witness never becomes a voter, however long it follows its leader.
    NeverAVoter = "never-a-voter",
    /// A witness replies to its leader, but accepts no entries from it.
    NeverCatchesUp = "never-catches-up",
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
    reactor::wall_seconds()
}
