//! The values that the disk stores for one cluster, and the result of opening its
//! folder. No I/O.

use std::path::PathBuf;
use std::sync::Arc;

use pysyncobj::address::Address;
use pysyncobj::ids::{Entry, EntryId, LogIndex, Term};

/// A stored log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredEntry {
    /// Number of times that terms went back before this entry (E1); opaque here.
    pub epoch: u32,
    /// The entry.
    pub entry: Entry,
}

/// Term, vote, and whether this member may vote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HardState {
    /// The vote's epoch (E2); opaque here.
    pub epoch: u32,
    /// The current term.
    pub term: Term,
    /// The candidate that got our vote in this term.
    pub voted_for: Option<Address>,
    /// True if that candidate is known to lead.
    pub committed: bool,
    /// Whether this member may vote.
    pub voter_status: VoterStatus,
    /// Set while a leader's log contradicts committed entries here (S2): no vote, no
    /// election, no acknowledgement.
    pub diverged: Option<Diverged>,
    /// What peers showed this member before it became a voter.
    pub peer_evidence: PeerEvidence,
    /// Set while the log on disk may lack entries that this member has acknowledged.
    pub rest: Option<Rest>,
}

/// How far the entries reach that a resting witness has acknowledged without writing them: S32 (the resting
/// witness). A quorum of other disks has them all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rest {
    /// Up to the position that the file `positions` has under this key. Opening the directory replaces this
    /// by [`Rest::Behind`], or makes the member recovering if there is no such position.
    Resting(u64),
    /// Up to this entry.
    Behind(EntryId),
}

impl HardState {
    /// Returns the state of a member that has lost its term and vote: S7 (voter eligibility).
    pub fn lost() -> Self {
        Self {
            epoch: 0,
            term: Term::ZERO,
            voted_for: None,
            committed: false,
            voter_status: VoterStatus::Recovering,
            diverged: None,
            peer_evidence: PeerEvidence::default(),
            rest: None,
        }
    }
}

/// What peers showed a member that is not yet a voter, as far as that decides when it
/// becomes one (S7 b, c). Older versions did not store this.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PeerEvidence {
    /// A peer has shown that the cluster holds data.
    pub saw_data: bool,
    /// The leader's first answer to `members` while our log was empty.
    pub members_answer: Option<MembersAnswer>,
}

/// Whether a leader's answer to `members` listed this member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembersAnswer {
    /// It did.
    Listed,
    /// It did not.
    Unlisted {
        /// Upper bound of the leader's last log index at that time.
        end: LogIndex,
    },
}

/// A leader's log contradicted an entry that is committed here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Diverged {
    /// Our committed entry.
    pub ours: EntryId,
    /// The leader's entry.
    pub theirs: EntryId,
    /// The leader's term.
    pub leader_term: Term,
}

/// Whether this member's state is complete enough to vote (S7).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoterStatus {
    /// It holds everything that it acknowledged.
    Voter,
    /// It lost its state or never had any: no vote, no election, no acknowledgement.
    Recovering,
    /// A voter that holds committed entries which all other members have lost. It does
    /// not send them to anyone until a member shows them too or an operator decides.
    Orphaned,
}

/// The state of the state machine as of one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    /// The last covered entry, with its epoch.
    pub last: (u32, EntryId),
    /// The state, opaque here.
    pub body: Arc<[u8]>,
}

/// Result of opening a folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovered {
    /// The last saved hard state, or a later one whose save was not yet acknowledged.
    /// If state was set aside here and nothing was saved since, this is `Recovering` at
    /// term 0.
    pub hard_state: Option<HardState>,
    /// The latest checkpoint.
    pub checkpoint: Option<Checkpoint>,
    /// The log. It is contiguous and begins no later than directly behind the
    /// checkpoint's last entry.
    pub entries: Vec<StoredEntry>,
    /// The largest recorded commit index, at most the last index of the log.
    pub commit: Option<LogIndex>,
    /// Condition of the files.
    pub condition: Condition,
    /// True if state was set aside in this folder, now or earlier.
    pub set_aside: bool,
}

impl Recovered {
    /// True if no saved state was found; `hard_state` then only reflects that.
    pub fn is_without_state(&self) -> bool {
        !matches!(
            self.condition,
            Condition::Intact | Condition::TornTail { .. }
        )
    }
}

/// Checks whether the owner can decode a state; else returns what it cannot decode.
pub type ReadableBy = fn(&Recovered) -> Result<(), String>;

/// Condition of a folder's files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// No state, and none was ever set aside.
    Fresh,
    /// Everything that was written.
    Intact,
    /// Everything that was acknowledged. An unfinished write was cut off.
    TornTail {
        /// Length of the part that was cut off.
        bytes: u64,
    },
    /// No state. It was set aside earlier, by an operator's `reset` or as damage, and
    /// nothing was saved since. The member starts recovering (S7).
    SetAside {
        /// The folder with the old state.
        folder: PathBuf,
    },
    /// Acknowledged state is lost. The member starts recovering (S7).
    Damaged {
        /// The damage, for the operator.
        what: String,
        /// The folder with the damaged files.
        set_aside: PathBuf,
    },
}
