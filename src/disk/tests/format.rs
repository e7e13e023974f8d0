//! The encoding of the hard state: files of every format version stay readable.

use pysyncobj::ids::{LogIndex, Term};

use super::rig::{entry, vote};
use crate::disk::format::{HardSlot, Read};
use crate::disk::{Diverged, HardState, MembersAnswer, PeerEvidence, Rest, VoterStatus};

/// A vote for 10.0.0.1:2222 in term 7, known to lead, as pg-witness 0.1.0 wrote it:
/// format 1, save 9 after frame 41, epoch 1. `{0}`: checksum of the body, `{1}`: the
/// standing.
const FORMAT_1: [&str; 3] = [
    "7067776974564f540100000006f0d4a8",
    "2f0000000900000000000000290000000000000001000000070000000000000001",
    "0d00000031302e302e302e313a32323232",
];

fn format_1(checksum: &str, voter_status: &str) -> Vec<u8> {
    let [preamble, numbers, address] = FORMAT_1;
    let hex = [preamble, checksum, numbers, voter_status, address].concat();
    let digits = hex.as_bytes().chunks(2);
    digits
        .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
        .collect()
}

fn slot(voter_status: VoterStatus, diverged: Option<Diverged>) -> HardSlot {
    HardSlot {
        seq: 9,
        log_seq: 41,
        state: Some(HardState {
            rest: None,
            committed: true,
            voter_status,
            diverged,
            ..vote(7, 2222)
        }),
    }
}

#[test]
fn the_first_format_is_read() {
    for (checksum, byte, voter_status) in [
        ("a76aceba", "00", VoterStatus::Voter),
        ("8c68a7b5", "01", VoterStatus::Recovering),
        // S7: format 1 did not record whether an orphaned member had been a voter.
        ("f16e1ca4", "02", VoterStatus::Recovering),
    ] {
        let found = HardSlot::decode(&format_1(checksum, byte));
        assert_eq!(
            found,
            Read::Valid(slot(voter_status, None)),
            "standing {byte}"
        );
    }
}

#[test]
fn the_first_format_is_written_where_it_can_say_all() {
    let diverged = Diverged {
        ours: entry(600, 6, b"").entry.id,
        theirs: entry(600, 8, b"").entry.id,
        leader_term: Term::new(u64::from(u32::MAX)).unwrap(),
    };
    for (voter_status, diverged, format) in [
        (VoterStatus::Voter, None, 1),
        (VoterStatus::Recovering, None, 1),
        (VoterStatus::Orphaned, None, 2),
        (VoterStatus::Voter, Some(diverged), 2),
        (VoterStatus::Recovering, Some(diverged), 2),
    ] {
        let slot = slot(voter_status, diverged);
        let block = slot.encode();
        assert_eq!(block[8..12], u32::to_le_bytes(format), "{slot:?}");
        assert_eq!(HardSlot::decode(&block), Read::Valid(slot));
    }
    assert!(
        slot(VoterStatus::Voter, None)
            .encode()
            .starts_with(&format_1("a76aceba", "00"))
    );
}

#[test]
fn what_was_shown_before_a_vote_is_read_back() {
    let end = LogIndex::new(9).unwrap();
    for (saw_data, members_answer) in [
        (true, None),
        (true, Some(MembersAnswer::Listed)),
        (false, Some(MembersAnswer::Unlisted { end })),
    ] {
        let mut slot = slot(VoterStatus::Recovering, None);
        if let Some(state) = &mut slot.state {
            state.peer_evidence = PeerEvidence {
                saw_data,
                members_answer,
            };
        }
        let block = slot.encode();
        assert_eq!(block[8..12], 2_u32.to_le_bytes());
        assert_eq!(HardSlot::decode(&block), Read::Valid(slot));
    }
}

/// S32: version 0.10.0 reads only the body.
#[test]
fn resting_voter_is_recovering_to_a_reader_of_the_body() {
    for rest in [Rest::Resting(5), Rest::Behind(entry(600, 6, b"").entry.id)] {
        let mut slot = slot(VoterStatus::Voter, None);
        slot.state.as_mut().unwrap().rest = Some(rest);
        let block = slot.encode();
        assert!(block.starts_with(&format_1("8c68a7b5", "01")));
        assert_eq!(HardSlot::decode(&block), Read::Valid(slot));
    }
}

/// All content fits the first sector, even with the longest address.
#[test]
fn the_longest_slot_fits_one_sector() {
    let longest = format!("{}:65535", "h".repeat(290));
    let mut slot = slot(
        VoterStatus::Voter,
        Some(Diverged {
            ours: entry(1, 1, b"").entry.id,
            theirs: entry(1, 2, b"").entry.id,
            leader_term: Term::ZERO,
        }),
    );
    if let Some(state) = &mut slot.state {
        state.voted_for = Some(longest.parse().unwrap());
        state.peer_evidence.saw_data = true;
        state.rest = Some(Rest::Behind(entry(2, 2, b"").entry.id));
    }
    let block = slot.encode();
    assert!(block[512..].iter().all(|byte| *byte == 0));
    assert_eq!(HardSlot::decode(&block), Read::Valid(slot));
}
