use super::*;
use crate::member::peers::table::LastStatus;
use crate::member::testing::{address, id, status, term};
use crate::raft::epoch::EpochTerm;
use crate::reactor::Instant;

/// Builds a log of 50 committed entries that ends in term 5. `followed` is the leader that we
/// last followed, with its term.
fn held(voter_status: VoterStatus, followed: Option<(&str, u64)>) -> LogSummary {
    let (node, of) = followed.unwrap_or(("W", 5));
    LogSummary {
        voter_status,
        vote: VoteView {
            term: EpochTerm {
                epoch: 0,
                term: term(of),
            },
            node: address(node),
            committed: followed.is_some(),
        },
        last: id(50, 5),
        commit: 50,
        term_at_its_commit: None,
        is_led: false,
        members: 3,
    }
}

/// Records a `status` of the peer with this version, term and commit index.
fn hear(peers: &mut PeerTable, peer: &str, version: &str, of: u64, commit: u64) -> StatusReply {
    let mut shown = status(peer, "W", 50, 50, commit);
    (shown.version, shown.raft_term) = (version.into(), term(of));
    let last_status = LastStatus {
        version: version.into(),
        misses: Box::default(),
        lists_us: true,
        disk: None,
        has_quorum: true,
        host: crate::member::testing::host_state(),
        commit,
        term: term(of),
        leader: None,
        has_vote: true,
        etcd3: None,
        at: Instant::now(),
    };
    peers.answered(&address(peer), &shown, last_status, &address("W"));
    shown
}

/// A is the leader of term 6, with commit index 60.
#[test]
fn leader_term_is_compared_with_our_last_entry_as_voter_and_with_our_vote_after_state_loss() {
    let other = OtherLeader {
        address: address("A"),
        term: term(6),
        commit: 60,
    };
    for (voter_status, voted, stale) in [
        (VoterStatus::Voter, 8, false),
        (VoterStatus::Recovering, 8, true),
        (VoterStatus::Recovering, 6, false),
    ] {
        let ours = held(voter_status, Some(("B", voted)));
        assert_eq!(
            ours.is_stale(&other, false),
            stale,
            "{voter_status:?} {voted}"
        );
    }
}

#[test]
fn candidate_that_committed_beyond_our_log_in_a_lower_term_proves_a_term_reset() {
    for (what, (index, of), commit, contradicted) in [
        ("committed more in an earlier term", (60, 3), 60, true),
        ("one entry more", (60, 3), 51, true),
        ("the same", (60, 3), 50, false),
        ("lost its journal", (40, 3), 60, false),
        ("holds our term", (60, 5), 60, false),
        ("holds a later one", (60, 6), 60, false),
    ] {
        let found = contradicts(id(50, 5), id(index, of), commit);
        assert_eq!(found, contradicted, "{what}");
    }
}

/// Our log ends in term 5, and our commit index is 50. Each row describes the leader A.
#[test]
fn log_is_stale_only_if_a_leader_committed_other_entries_after_a_term_reset() {
    for (what, forgets, its_term, commit, ours_there, followed, is_led, stale) in [
        ("term reset", true, 1, 60, None, Some(("B", 5)), false, true),
        (
            "term reset, commit index within our log",
            true,
            1,
            60,
            Some(5),
            Some(("B", 5)),
            false,
            true,
        ),
        (
            "term reset, upgraded since",
            false,
            1,
            60,
            None,
            Some(("B", 5)),
            false,
            true,
        ),
        (
            "keeps its terms, and has committed within our length",
            false,
            1,
            60,
            Some(5),
            Some(("B", 5)),
            false,
            false,
        ),
        (
            "has committed nothing new",
            true,
            1,
            50,
            None,
            Some(("B", 5)),
            false,
            false,
        ),
        (
            "suspended leader from our history",
            true,
            4,
            60,
            Some(4),
            Some(("B", 5)),
            false,
            false,
        ),
        (
            "leads a later term",
            true,
            6,
            60,
            None,
            Some(("B", 5)),
            false,
            false,
        ),
        (
            "leads our term, in which we followed it",
            true,
            5,
            60,
            None,
            Some(("A", 5)),
            false,
            false,
        ),
        (
            "leads our term, in which we followed another",
            true,
            5,
            60,
            None,
            Some(("B", 5)),
            false,
            true,
        ),
        (
            "and that one leads still",
            true,
            5,
            60,
            None,
            Some(("B", 5)),
            true,
            false,
        ),
        (
            "and we followed nobody in it",
            true,
            5,
            60,
            None,
            None,
            false,
            false,
        ),
        (
            "leads a term of which we have no entry",
            true,
            7,
            60,
            None,
            Some(("B", 7)),
            false,
            false,
        ),
    ] {
        let mut ours = LogSummary {
            term_at_its_commit: ours_there.map(term),
            is_led,
            ..held(VoterStatus::Voter, followed)
        };
        let other = OtherLeader {
            address: address("A"),
            term: term(its_term),
            commit,
        };
        assert_eq!(ours.is_stale(&other, forgets), stale, "{what}");
        ours.voter_status = VoterStatus::Orphaned;
        assert!(!ours.is_stale(&other, forgets), "it may be the last copy");
    }
}

#[test]
fn peer_is_ahead_only_if_its_reported_commit_index_exceeds_our_last_index() {
    for (commit, beyond) in [(None, false), (Some(50), false), (Some(51), true)] {
        let (peer, mut peers) = (address("B"), PeerTable::default());
        commit.map(|commit| hear(&mut peers, "B", "", 5, commit));
        let found = peers.has_committed_beyond(&peer, id(50, 5).index);
        assert_eq!(found, beyond, "{commit:?}");
    }
}

/// Our log has 50 entries and ends in term 5. Columns: the leader, term and commit index that B
/// reports, whether B loses its term on restart, whether we lead without a quorum, and the
/// verdict.
#[test]
fn peer_is_trusted_unless_its_status_shows_that_our_log_or_leadership_was_replaced() {
    let stale = |commit| {
        StatusVerdict::Stale(OtherLeader {
            address: address("A"),
            term: term(1),
            commit,
        })
    };
    let verified = |defers| StatusVerdict::Verified {
        defers,
        is_new_leader: false,
    };
    for (leader, of, commit, forgets, may_be_superseded, wanted) in [
        (Some("A"), 5, 50, true, false, verified(false)),
        (Some("A"), 1, 60, true, false, stale(60)),
        (Some("A"), 1, 60, true, true, stale(60)),
        (None, 1, 60, true, true, StatusVerdict::Superseded),
        (None, 5, 60, false, true, StatusVerdict::Superseded),
        (None, 5, 50, true, true, verified(false)),
        // B may have lost its term in a restart, so we let it find its leader before we
        // campaign.
        (None, 1, 50, true, false, verified(true)),
        (None, 5, 60, true, false, verified(true)),
        (None, 1, 50, false, false, verified(false)),
    ] {
        let (peer, mut peers) = (address("B"), PeerTable::default());
        let version = if forgets { "0.3.15" } else { "0.3.16" };
        let mut shown = hear(&mut peers, "B", version, of, commit);
        shown.leader = leader.map(address);
        let ours = held(VoterStatus::Voter, Some(("A", 5)));
        let found = peers.evaluate_status(&peer, &shown, &ours, may_be_superseded);
        assert_eq!(found, wanted, "{leader:?} {of} {commit}");
        let trusted = matches!(found, StatusVerdict::Verified { .. });
        assert_eq!(peers.is_verified(&peer), trusted);
        if trusted {
            let again = peers.evaluate_status(&peer, &shown, &ours, may_be_superseded);
            assert_eq!(again, verified(false), "once");
        }
    }
}

/// Our log has 50 entries and ends in term 5. A claims to lead term 1 with 60. Each row has B's term and commit index.
#[test]
fn pg_witness_proves_our_log_stale_only_with_a_majority() {
    let other = OtherLeader {
        address: address("A"),
        term: term(1),
        commit: 60,
    };
    for (what, of_b, stale) in [
        ("both servers were reverted", Some((1, 60)), true),
        ("B shares our log", Some((5, 50)), false),
        ("B has continued our log", Some((5, 60)), false),
        ("B was reverted", Some((1, 40)), false),
        ("B is absent", None, false),
    ] {
        let mut peers = PeerTable::default();
        hear(&mut peers, "A", PG_WITNESS, 1, 60);
        of_b.map(|(of, commit)| hear(&mut peers, "B", PG_WITNESS, of, commit));
        let shows_stale = |it| peers.shows_stale(&other.address, &other, &held(it, None));
        assert_eq!(shows_stale(VoterStatus::Voter), stale, "{what}");
        assert!(shows_stale(VoterStatus::Recovering), "{what}");
    }
}

#[test]
fn quarantined_peer_proves_nothing_about_the_leader_that_it_names() {
    let mut shown = status("B", "A W", 60, 60, 60);
    (shown.leader, shown.version) = (Some(address("A")), PG_WITNESS.into());
    assert_eq!(OtherLeader::named_in(&shown), None);
    shown.leader_commit_idx = Some(60);
    assert!(OtherLeader::named_in(&shown).is_some());
}

/// Our log ends in term 5, in which we followed A.
#[test]
fn peer_counts_as_a_newly_found_leader_only_at_its_first_status_reply() {
    for (state, of, is_led, is_new) in [
        (NodeState::Leader, 5, false, true),
        (NodeState::Leader, 6, false, true),
        (NodeState::Leader, 4, false, false),
        (NodeState::Leader, 5, true, false),
        (NodeState::Follower, 5, false, false),
    ] {
        let (peer, mut peers) = (address("A"), PeerTable::default());
        let shown = StatusReply {
            state,
            raft_term: term(of),
            ..status("A", "B W", 50, 50, 50)
        };
        let ours = LogSummary {
            is_led,
            ..held(VoterStatus::Voter, Some(("A", 5)))
        };
        for wanted in [is_new, false] {
            let verdict = StatusVerdict::Verified {
                defers: false,
                is_new_leader: wanted,
            };
            let found = peers.evaluate_status(&peer, &shown, &ours, false);
            assert_eq!(found, verdict, "{state:?} {of} {is_led}");
        }
    }
}
