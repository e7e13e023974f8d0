//! Encoding of the hard-state slots: term, vote, and why this member may not vote. A
//! slot is one block with the same preamble as all headers (`format`).
//!
//! With a [`Rest`], the slot says that the member is recovering, and a trailer after it has the true status.
//! Version 0.10.0 neither reads the trailer nor writes it back, so it never votes with a log that lacks
//! acknowledged entries: S32 (the resting witness).

use pysyncobj::address::Address;
use pysyncobj::ids::{LogIndex, Term};

use super::{BLOCK, FORMAT_FIRST, FORMAT_WRITTEN, Read, Reader, sealed, size, trailer, unseal};
use crate::disk::{Diverged, HardState, MembersAnswer, PeerEvidence, Rest, VoterStatus};

const HARD_MAGIC: &[u8; 8] = b"pgwitVOT";
/// Tag of the field for [`Diverged`].
const FIELD_DIVERGED: u8 = 1;
/// Tag of the field for [`PeerEvidence`]: `saw_data` (u8), the kind of the answer (u8; 0
/// none, 1 listed, 2 unlisted) and its end (u64).
const FIELD_PEER_EVIDENCE: u8 = 2;

/// One slot of the hard state's file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::disk) struct HardSlot {
    /// Number of this save.
    pub seq: u64,
    /// The last frame of the log that was durable when this was written.
    pub log_seq: u64,
    /// The saved state; none before the first save.
    pub state: Option<HardState>,
}

impl HardSlot {
    /// Encodes the block. Even with an address of 300 bytes all content fits the first
    /// sector.
    pub(in crate::disk) fn encode(&self) -> Vec<u8> {
        let mut body = Vec::with_capacity(BLOCK);
        body.extend(self.seq.to_le_bytes());
        body.extend(self.log_seq.to_le_bytes());
        let (format, rest) = match &self.state {
            Some(state) => (put_hard_state(&mut body, state), encode_rest(state)),
            None => (FORMAT_FIRST, Vec::new()),
        };
        sealed(HARD_MAGIC, format, &body, &rest)
    }

    /// Reads a slot.
    pub(in crate::disk) fn decode(bytes: &[u8]) -> Read<Self> {
        unseal(HARD_MAGIC, bytes, |r| {
            let (seq, log_seq) = (r.u64()?, r.u64()?);
            let mut state = match r.0 {
                [] => None,
                _ => Some(hard_state(r)?),
            };
            if let (Some(state), Some((status, rest))) = (&mut state, rest(bytes)) {
                (state.voter_status, state.rest) = (status, Some(rest));
            }
            Some(Self {
                seq,
                log_seq,
                state,
            })
        })
    }
}

/// Returns the trailer: the status (u8), then the key (u64) or the entry (two u64). It is empty without a rest.
fn encode_rest(state: &HardState) -> Vec<u8> {
    let numbers: &[u64] = match state.rest {
        None => return Vec::new(),
        Some(Rest::Resting(key)) => &[key],
        Some(Rest::Behind(id)) => &[id.index.get(), id.term.get()],
    };
    let mut bytes = vec![status_byte(state.voter_status)];
    bytes.extend(numbers.iter().flat_map(|it| it.to_le_bytes()));
    bytes
}

fn rest(block: &[u8]) -> Option<(VoterStatus, Rest)> {
    let mut r = Reader(trailer(block)?);
    let status = voter_status(r.u8()?)?;
    Some(match r.0.len() {
        8 => (status, Rest::Resting(r.u64()?)),
        _ => (status, Rest::Behind(r.entry_id()?)),
    })
}

const fn status_byte(status: VoterStatus) -> u8 {
    match status {
        VoterStatus::Voter => 0,
        VoterStatus::Recovering => 1,
        VoterStatus::Orphaned => 3,
    }
}

const fn voter_status(byte: u8) -> Option<VoterStatus> {
    match byte {
        0 => Some(VoterStatus::Voter),
        // Format 1 wrote 2 for an orphaned member without saying whether it had
        // been a voter: it must prove that again (S7).
        1 | 2 => Some(VoterStatus::Recovering),
        3 => Some(VoterStatus::Orphaned),
        _ => None,
    }
}

/// Appends a hard state and returns the format version that a reader needs.
///
/// The vote is followed by optional fields, each as a tag (u8), the length of its value
/// (u16) and the value. An absent field has its default.
fn put_hard_state(body: &mut Vec<u8>, state: &HardState) -> u32 {
    body.extend(state.epoch.to_le_bytes());
    body.extend(state.term.get().to_le_bytes());
    body.push(u8::from(state.committed));
    body.push(status_byte(match state.rest {
        Some(_) => VoterStatus::Recovering,
        None => state.voter_status,
    }));
    let vote = state.voted_for.as_ref().map_or("", Address::as_str);
    body.extend(size(vote.len()).to_le_bytes());
    body.extend(vote.as_bytes());
    let fields_at = body.len();
    if let Some(diverged) = &state.diverged {
        put_field(body, FIELD_DIVERGED, &encode_diverged(diverged));
    }
    if state.peer_evidence != PeerEvidence::default() {
        put_field(
            body,
            FIELD_PEER_EVIDENCE,
            &encode_peer_evidence(state.peer_evidence),
        );
    }
    if body.len() > fields_at || state.voter_status == VoterStatus::Orphaned {
        FORMAT_WRITTEN
    } else {
        FORMAT_FIRST
    }
}

fn put_field(body: &mut Vec<u8>, tag: u8, value: &[u8]) {
    body.push(tag);
    body.extend(u16::try_from(value.len()).unwrap_or(u16::MAX).to_le_bytes());
    body.extend(value);
}

fn hard_state(r: &mut Reader<'_>) -> Option<HardState> {
    let mut state = HardState {
        epoch: r.u32()?,
        term: Term::new(r.u64()?)?,
        committed: r.u8()? == 1,
        voter_status: voter_status(r.u8()?)?,
        voted_for: match r.sized()? {
            [] => None,
            text => Some(std::str::from_utf8(text).ok()?.parse().ok()?),
        },
        diverged: None,
        peer_evidence: PeerEvidence::default(),
        rest: None,
    };
    while !r.0.is_empty() {
        let tag = r.u8()?;
        let len = r.u16()?;
        let mut value = Reader(r.take(usize::from(len))?);
        match tag {
            FIELD_DIVERGED => state.diverged = Some(diverged(&mut value)?),
            FIELD_PEER_EVIDENCE => state.peer_evidence = peer_evidence(&mut value)?,
            // Fields of newer versions are refused earlier, by the format version.
            _ => return None,
        }
    }
    Some(state)
}

fn encode_diverged(diverged: &Diverged) -> heapless::Vec<u8, 40> {
    let Diverged {
        ours,
        theirs,
        leader_term,
    } = diverged;
    let numbers = [
        ours.index.get(),
        ours.term.get(),
        theirs.index.get(),
        theirs.term.get(),
        leader_term.get(),
    ];
    numbers.into_iter().flat_map(u64::to_le_bytes).collect()
}

fn diverged(r: &mut Reader<'_>) -> Option<Diverged> {
    Some(Diverged {
        ours: r.entry_id()?,
        theirs: r.entry_id()?,
        leader_term: Term::new(r.u64()?)?,
    })
}

fn encode_peer_evidence(peer_evidence: PeerEvidence) -> heapless::Vec<u8, 10> {
    let (kind, end) = match peer_evidence.members_answer {
        None => (0, 0),
        Some(MembersAnswer::Listed) => (1, 0),
        Some(MembersAnswer::Unlisted { end }) => (2, end.get()),
    };
    let head = [u8::from(peer_evidence.saw_data), kind];
    head.into_iter().chain(end.to_le_bytes()).collect()
}

fn peer_evidence(r: &mut Reader<'_>) -> Option<PeerEvidence> {
    let (saw_data, kind, end) = (r.u8()? == 1, r.u8()?, r.u64()?);
    let members_answer = match kind {
        0 => None,
        1 => Some(MembersAnswer::Listed),
        2 => Some(MembersAnswer::Unlisted {
            end: LogIndex::new(end)?,
        }),
        _ => return None,
    };
    Some(PeerEvidence {
        saw_data,
        members_answer,
    })
}
