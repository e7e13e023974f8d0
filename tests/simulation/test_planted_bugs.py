"""Each bug of `src/util/bugs.rs` fails a test that passes without it."""

import re

import pytest

from .binaries import ROOT, run

#: For each bug, the end of the name of a test in `src` that detects it.
UNIT_TESTS = {
    "acknowledge-before-fsync": "nothing_acknowledged_is_lost_whatever_happens",
    "stale-match": "new_leader_closes_a_connection_that_may_still_deliver_replies_from_an_earlier_term",
    "wall-clock-expiry": "expires_by_monotonic_age",
    "wiped-peer-is-voter": "wiped_peer_that_cannot_vote_does_not_indicate_a_recreated_cluster",
    "unlimited-deferrals": "heartbeats_votes_and_disk_waits_delay_the_election_and_a_leadership_transfer_starts_it",
    "upgrade-hides-term-reset": "log_is_stale_only_if_a_leader_committed_other_entries_after_a_term_reset",
    "unrequested-vote-valid": "vote_is_valid_only_if_requested_on_the_same_connection",
    "sync-without-proof": "only_a_first_standby_needs_a_proof",
    "mark-ignored": "server_without_the_mark_leads_only_if_it_is_untested_or_chosen",
    "refusal-forgotten": "server_that_has_lacked_the_mark_needs_proof_or_force",
    "last-copy-rewound": "either_server_is_held_if_the_other_is_forced",
    "seal-not-verified": "forger_never_changes_what_a_server_shows",
    "verdict-needs-spare-vote": "says_whether_a_failover_would_work",
    "verdict-ignores-early-expiry": "the_answer_holds_beyond_the_store",
    "verdict-ignores-partition": "the_answer_holds_beyond_the_store",
    "verdict-ignores-clock-skew": "the_answer_holds_beyond_the_store",
}

#: For each bug, the end of the name of a test in `tests/integration` that detects it.
INTEGRATION_TESTS = {
    "vote-twice": "vote_survives_a_restart",
    "recovering-success": "old_commit_does_not_restore_the_vote",
    "stale-log-kept": "stale_log_is_archived",
    "anothers-status": "status_from_the_wrong_member_is_ignored",
    "diverged-forgotten": "divergence_persists_until_a_leader_has_the_log",
    "joins-without-all": "witness_does_not_join_while_a_member_is_down",
    "votes-behind-a-sync": "term_reservation_avoids_the_fsync_and_ends_at_shutdown",
    "old-primary-retakes-key": "update_recreates_the_key_only_for_its_last_holder_also_after_a_restart",
    "lost-add-is-removal": "lost_addition_is_requested_again",
    "change-request-closed": "membership_request_keeps_its_connection_after_the_timeout",
    "missed-snapshot-forgotten": "snapshot_that_met_a_full_disk_is_requested_again",
    "misidentified-leader-kept": "leader_first_reached_at_another_members_address_is_followed",
    "unconfirmed-connection-used": "dialled_peer_that_reports_no_connection_is_redialled_before_any_append",
    "recovering-diverges": "recovering_witness_discards_a_conflicting_log",
    "deposed-leader-continues": "deposed_leader_stops_sending_before_the_new_term_is_durable",
    "concurrent-snapshots": "second_snapshot_is_compared_with_the_first",
    "reader-ignores-new-leader": "witness_outside_the_group_follows_a_leader_that_joined_later",
    "campaigns-after-step-down": "leader_whose_vote_is_not_needed_leaves_time_for_another_election",
    "isolated-leader-replicates": "isolated_leader_sends_no_append_to_a_peer_that_committed_more",
    "outdated-leader-accepts": "leader_refuses_commands_of_a_peer_that_committed_beyond_its_log",
    "foreign-address-accepted": "a_voter_does_not_start_with_the_address_of_another_member",
    "partition-report-wins-vote": "partition_report_cannot_win_a_vote",
    "reported-leader-ignored": "witness_that_reaches_no_quorum_shows_the_leader_that_a_peer_reports",
    "memory-acknowledges": "diskless_member_applies_but_does_not_acknowledge",
    "never-a-voter": "one_node_and_the_witness_bootstrap_a_cluster",
    "never-catches-up": "a_vote_waits_for_its_sync",
}

#: The Rust tests of these bugs take several seconds.
SLOW = {"acknowledge-before-fsync", "stale-log-kept"}

#: For each bug, the options with which the simulator finds it. A bug that also has a Rust test is
#: listed to test the simulator's own checks.
SIMULATIONS = {
    "acknowledge-before-fsync": [],
    "vote-twice": [],
    # Needs repeated elections while replies are in flight.
    "stale-match": ["--kind=bad-lines"],
    "wall-clock-expiry": [],
    "recovering-success": [],
    # Both data nodes must lose their terms while the witness is down.
    "stale-log-kept": ["--kind=forgetful-nodes"],
    "anothers-status": [],
    "diverged-forgotten": [],
    "joins-without-all": [],
    "probes-below": [],
    "lease-without-keys": ["--kind=stores"],
    "read-without-barrier": ["--kind=stores"],
    "votes-behind-a-sync": ["--script=leader-dies"],
    "hands-over-blindly": ["--script=cut-line"],
    "witness-keeps-leadership": ["--script=hand-back"],
    "unanswered-pre-vote-wins": ["--script=uplink-fails"],
    "release-without-rewrite": ["--script=release-race"],
    "release-ignores-renewal": ["--script=release-race"],
    "release-without-settling": ["--script=release-race"],
    "old-primary-retakes-key": ["--script=old-primary"],
    "mark-ignored": ["--script=server-returns"],
    "memory-acknowledges": ["--script=store-without-disk"],
    "batch-delays-commit": ["--script=batches"],
    "removal-without-witness": ["--script=primary-is-healthy"],
    "minority-proves-stale": ["--script=intact-server-returns"],
    "rests-on-needed-entry": ["--script=resting-witness-crashes"],
    "position-ignored": ["--script=resting-witness-crashes"],
    "missing-position-ignored": ["--script=resting-witness-crashes"],
    "old-member-admitted": ["--script=forced-recovery"],
    "recovery-keeps-sync": ["--script=forced-recovery"],
}


def test_every_bug_has_a_case():
    bugs = re.findall(r'^    \w+ = "(.+)",$', (ROOT / "src/util/bugs.rs").read_text(), re.MULTILINE)
    assert set(bugs) == {*UNIT_TESTS, *INTEGRATION_TESTS, *SIMULATIONS}


@pytest.mark.timeout(240, func_only=True)
@pytest.mark.parametrize(
    ("bug", "target", "name"),
    [
        pytest.param(bug, target, name, id=bug, marks=[pytest.mark.long] if bug in SLOW else [])
        for target, tests in [("pg_witness", UNIT_TESTS), ("integration", INTEGRATION_TESTS)]
        for bug, name in tests.items()
    ],
)
def test_rust_test_detects(rust_tests, bug, target, name):
    command = rust_tests[target], f"::{name}"
    assert "test result: ok. 1 passed;" in run(*command).stdout
    assert "test result: FAILED. 0 passed; 1 failed;" in run(*command, bug=bug).stdout


@pytest.mark.long
@pytest.mark.timeout(1200, func_only=True)
@pytest.mark.parametrize("bug", SIMULATIONS)
def test_simulation_detects(simulator, bug):
    """Searches for a failing seed, because the events of a fixed one change with the code."""
    # Testing verdicts would leave fewer of the hours for faults.
    command = simulator, "--no-answers", *SIMULATIONS[bug]
    search = run(*command, "--bug", bug, "--hours", "10")
    found = re.search(r"tests/simulation/run --seed (\d+)", search.stdout)
    assert search.returncode == 0 and found, "no rule was violated"
    assert run(*command, "--seed", found[1]).returncode == 0, "the seed also fails without the bug"
