use super::*;
use crate::member::testing::{address, status};

fn group(members: &str, silent: Option<(&str, Option<&str>)>, commits: bool) -> GroupStatus {
    GroupStatus {
        leader: address("A"),
        term: Term::ZERO,
        commits,
        members: members.split(' ').map(address).collect(),
        statuses: Vec::new(),
        silent: silent.map(|(member, other)| (address(member), other.map(address))),
    }
}

#[test]
fn join_is_blocked_unless_all_members_reply_and_the_add_can_commit() {
    for (group, acknowledges, wanted) in [
        (group("A B", None, true), false, ""),
        (group("A", None, true), true, ""),
        (group("A B C", None, true), false, ""),
        (
            group("A", None, true),
            false,
            "the Raft leader A would need this member for a quorum, but this member cannot vote yet",
        ),
        (
            group("A B", None, false),
            true,
            "the Raft leader A cannot commit entries",
        ),
        (
            group("A B V", Some(("V", None)), true),
            true,
            "the Raft group lists the member V, which does not answer",
        ),
        (
            group("A B V", Some(("V", Some("B"))), true),
            true,
            "the Raft group lists the member V, but B answers at that address",
        ),
        (
            group("A B V", Some(("V", Some("W"))), true),
            true,
            "the Raft group lists the member V, which is another address of this host",
        ),
    ] {
        let found = blocker(&group, &address("W"), acknowledges);
        let said = found.map(|o| o.to_string().replace(":2222", ""));
        assert_eq!(said.unwrap_or_default(), wanted, "{group:?}");
    }
}

#[test]
fn voter_does_not_join_a_sole_member_that_has_left_its_group() {
    let is_blocked = |members, others: &str| {
        let others: Vec<_> = others.split(' ').map(address).collect();
        split_off(&group(members, None, true), &others).is_some()
    };
    assert!(is_blocked("A", "A B"));
    assert!(!is_blocked("A", "A") && !is_blocked("A C", "A B"));
}

#[test]
fn removing_an_unresponsive_member_is_suggested_only_if_the_leader_could_commit_the_removal() {
    for (members, partners, offered) in [("A V", "V", true), ("A B V", "B V", false)] {
        let mut group = group(members, Some(("V", None)), true);
        let mut leader = status("A", partners, 9, 9, 9);
        leader.has_quorum = false;
        for partner in &mut leader.partners {
            partner.connected = false;
        }
        group.statuses = vec![leader];
        let found = blocker(&group, &address("W"), true).unwrap();
        let remedy = found.remedy(&Commands::of_a_test("orders", "W:2222"));
        assert_eq!(remedy.action.is_some(), offered, "{members}");
    }
}

#[test]
fn join_is_blocked_if_the_data_nodes_already_have_a_witness() {
    let (witness, store) = ("pg-witness 0.2.0", "pg-witness 0.2.0 (etcd3)");
    for (versions, is_second) in [
        (["0.3.17", "0.3.17"], false),
        (["0.3.17", witness], true),
        ([witness, store], true),
        ([store, store], false),
        ([witness, witness], false),
    ] {
        let mut group = group("A B", None, true);
        group.statuses = vec![status("A", "B", 9, 9, 9), status("B", "A", 9, 9, 9)];
        for (status, version) in group.statuses.iter_mut().zip(versions) {
            status.version = version.into();
        }
        assert_eq!(second_witness(&group).is_some(), is_second, "{versions:?}");
    }
}

/// We are waiting for the leader of term 7 to commit up to index 90.
#[test]
fn reported_commit_index_is_used_only_if_its_sender_still_leads_in_the_same_term() {
    use NodeState::{Follower, Leader};
    for (state, of, commit, committed) in [
        (Leader, 7, 90, Some(true)),
        (Leader, 7, 89, Some(false)),
        (Leader, 8, 90, None),
        (Follower, 7, 90, None),
    ] {
        let mut shown = status("A", "B", 90, 90, commit);
        shown.state = state;
        shown.raft_term = Term::new(of).unwrap();
        let end = LogIndex::new(90).unwrap();
        let found = has_committed(&shown, Term::new(7).unwrap(), end);
        assert_eq!(found, committed, "{state:?} {of} {commit}");
    }
}

#[test]
fn join_blocked_by_an_unresponsive_member_suggests_taking_its_address_or_removing_it() {
    let group = group("A B V", Some(("V", None)), true);
    let found = blocker(&group, &address("W"), true).unwrap();
    assert_eq!(
        found
            .remedy(&Commands::of_a_test("orders", "W:2222"))
            .to_string(),
        "If this witness is meant to be V:2222, set self_addr to it and restart; if V:2222 is \
         down, start it; if it is lost permanently, run: pg-witness raft remove A:2222 V:2222"
    );
}

#[test]
fn former_member_asks_to_rejoin_only_if_the_leaders_log_has_no_entry_that_removes_it() {
    for (removal, next) in [
        (Removal::Made, JoinStep::End),
        (Removal::Pending, JoinStep::Search),
        (Removal::Absent, JoinStep::Ask),
    ] {
        let mut joining = Joining::default();
        joining.hears_leader(true, true);
        joining.on_search(removal);
        assert_eq!(joining.on_members(false, true), next, "{removal:?}");
        // An operator adds us back, and the group then omits us again: the old removal no
        // longer applies.
        joining.on_members(true, true);
        assert_ne!(joining.on_members(false, true), JoinStep::End);
    }
}

#[test]
fn node_missing_from_the_leaders_membership_asks_to_join_unless_it_was_a_member() {
    use JoinStep::{Ask, End, Search, Wait};
    for (followed, listed, committed, next, unlisted) in [
        (false, false, false, Ask, true),
        (false, true, false, Wait, false),
        (false, true, true, End, false),
        (true, true, false, Wait, false),
        (true, true, true, End, false),
        (true, false, true, Search, false),
        (true, false, false, Search, false),
    ] {
        let mut joining = Joining::default();
        joining.hears_leader(followed, followed);
        assert_eq!(joining.on_members(listed, committed), next);
        assert_eq!(joining.may_dial(false, false), !unlisted);
        assert!(joining.may_dial(true, false) && joining.may_dial(false, true));
        joining.asks();
        assert!(joining.may_dial(false, false));
    }
}

/// H16: PySyncObj does not notify a removed node, so a former member must search the leader's
/// log.
#[test]
fn node_searches_the_leaders_log_for_its_removal_only_if_it_was_a_committed_voter() {
    for (counts, is_member, next) in [
        (false, true, JoinStep::Ask),
        (true, false, JoinStep::Ask),
        (true, true, JoinStep::Search),
    ] {
        let mut joining = Joining::default();
        joining.hears_leader(counts, is_member);
        joining.hears_leader(false, false);
        let found = joining.on_members(false, false);
        assert_eq!(found, next, "{counts} {is_member}");
    }
}

/// H16: an operator can add a former member back only if that member keeps dialling the others.
#[test]
fn node_with_an_empty_log_dials_peers_only_if_it_is_or_was_a_member() {
    for (followed, listed, dials) in [
        (false, false, false),
        (false, true, true),
        (true, false, true),
        (true, true, true),
    ] {
        let mut joining = Joining::default();
        joining.hears_leader(followed, followed);
        joining.on_first_members(listed);
        let found = joining.may_dial(false, false);
        assert_eq!(found, dials, "{followed} {listed}");
    }
}

#[test]
fn recording_the_same_reason_not_to_join_twice_counts_as_one_change() {
    let needs_us = || {
        Some(JoinBlocker::NeedsUs {
            leader: address("A"),
        })
    };
    let mut joining = Joining::default();
    assert!(!joining.note_blocker(None));
    assert!(joining.note_blocker(needs_us()) && !joining.note_blocker(needs_us()));
    assert_eq!(joining.blocker(), needs_us().as_ref());
    assert!(joining.note_blocker(None));
}
