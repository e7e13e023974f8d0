"""What is made of the outcomes of cut lines: verdicts, the table, and the runs that remain."""

import pytest

from stereo import cut_table, cuts
from stereo.agenda import Agenda
from stereo.scenario import Outcome, all_scenarios

SCENARIOS = all_scenarios()
ASYNC, SYNC, TIMEOUT = (SCENARIOS[f"line_cut[primary and standby, standby leads Raft, {told}30/10/10]"]
                        for told in ("asynchronous, ", "", "wal_sender_timeout 4s, "))


@pytest.mark.parametrize("variant, measured", [
    (ASYNC, {"outage_s": 1}), (TIMEOUT, {"outage_s": 16}), (SYNC, {"outage_s": 0, "demoted": True})])
def test_what_fails_pg_witness_does_not_fail_the_controller(variant, measured) -> None:
    cuts.expect(variant, Outcome(variant.name, "python", **measured))
    with pytest.raises(AssertionError):
        cuts.expect(variant, Outcome(variant.name, "rust", **measured))


def test_commits_may_wait_for_the_default_timeout() -> None:
    cuts.expect(SYNC, Outcome(SYNC.name, "rust", outage_s=55))


@pytest.mark.parametrize("variant, ours, is_bold", [
    (ASYNC, {"outage_s": 2}, False), (ASYNC, {"outage_s": 3}, True),
    (TIMEOUT, {"outage_s": 10}, False), (TIMEOUT, {"outage_s": 11}, True),
    (ASYNC, {"outage_s": 0, "demoted": True}, True), (ASYNC, {"outage_s": 0, "lost": 1}, True)])
def test_worse_rows_are_bold(variant, ours, is_bold) -> None:
    outcomes = [Outcome(variant.name, "rust", **ours), Outcome(variant.name, "python", outage_s=0)]
    assert ("**" in cut_table.table(outcomes, {variant.name: variant})) == is_bold


def test_a_round_is_finished_before_the_next_and_nothing_is_done_twice() -> None:
    agenda = Agenda([ASYNC, SYNC], ["rust"], 2, [Outcome(SYNC.name, "rust")])
    runs = iter(lambda: agenda.take(lambda run: run.variant is SYNC), None)
    assert [(run.round, run.variant) for run in runs] == [(0, ASYNC), (1, SYNC), (1, ASYNC)]
