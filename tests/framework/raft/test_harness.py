"""The harness's control of the Raft leader."""

import pytest

from framework.process import await_that
from framework.raft.harness import LIMIT_S


@pytest.mark.ours
@pytest.mark.sets("0.3.17")
@pytest.mark.parametrize("name", ["a", "witness"])
def test_leader_is_chosen_although_a_held_node_is_in_a_later_term(cluster, name):
    """H24. A node gets there if it is held after an election that only the witness has heard of."""
    cluster.lead(cluster.a)
    later = cluster.a.status()["term"] + 1
    cluster.b.kill()
    cluster.b.start(term=later, held=True)
    await_that(cluster.b.status, LIMIT_S, cluster.describe)
    member = getattr(cluster, name)
    cluster.lead(member)
    assert cluster.settle() is member
    assert member.status()["term"] >= later
