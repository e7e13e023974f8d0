"""H7, H24: a restarted node follows a deposed leader. The fault loop prevents only that."""

import pickle

import pytest
from framework.network import Network
from framework.process import await_that
from framework.raft.harness import LIMIT_S, Cluster

from e2e.raft import h7
from e2e.raft.faults import Faults

pytestmark = pytest.mark.long


@pytest.fixture
def network():
    with Network("t") as made:
        yield made


@pytest.fixture
def cluster(network, kind, tmp_path):
    with Cluster(tmp_path, ("0.3.11", "0.3.17"), "secret", kind, network=network) as made:
        yield made.start()


def depose_unnoticed(cluster, leader):
    """Isolates `leader` and commits entries of a later term through node a, which is then killed."""
    a = cluster.a
    cluster.lead(leader)
    cluster.settle()
    leader.machine.unplug()
    a.ask("release")
    cluster.await_leader([member for member in cluster.members if member is not leader])
    for number in range(10):
        cluster.must_write(a, f"/later/{number}")
    # A restarted node applies its log up to the commit index that it saves once a second.
    commit = a.status()["commit_idx"]
    await_that(
        lambda: any(pickle.loads(meta.read_bytes())["raftCommitIndex"] >= commit for meta in a.data.glob("*.meta")),
        LIMIT_S,
        cluster.describe,
    )
    a.kill()


@pytest.fixture
def deposed_b(cluster, network):
    """Leaves only node b running, as leader of an earlier term than that of node a's log."""
    depose_unnoticed(cluster, cluster.b)
    cluster.witness.kill()
    # An open connection would still deliver the later term.
    await_that(lambda: not cluster.b.status()["connected"], LIMIT_S, cluster.describe)
    network.heal()


@pytest.mark.usefixtures("deposed_b")
def test_restarted_node_follows_a_deposed_leader_and_crashes_while_the_witness_is_down(cluster):
    a, b = cluster.nodes
    a.start(held=True)
    assert cluster.await_leader() is b
    cluster.must_write(b, "/second history")
    assert b.ask("get", key="/later/0") is None
    a.ask("propose", key="/forwarded", value="x", wait_s=0)
    await_that(lambda: not a.status()["alive"], LIMIT_S, cluster.describe)
    assert "assert idx > self.__raftLastApplied" in a.output()


@pytest.mark.usefixtures("deposed_b")
def test_fault_loop_restores_the_term_if_a_deposed_data_node_leads(cluster, network):
    faults = Faults(cluster, network, seed=0)
    faults.start([cluster.a])
    assert cluster.await_leader() is cluster.a
    assert faults.terms_restored == 1
    cluster.check()


def test_term_is_not_restored_if_the_leader_is_current(cluster):
    cluster.lead(cluster.b)
    cluster.settle()
    cluster.a.kill()
    assert h7.last_log_term(cluster.a) > 0
    assert h7.term_to_restore(cluster.a) == 0


def test_term_is_not_restored_if_the_deposed_leader_is_the_witness(cluster):
    depose_unnoticed(cluster, cluster.witness)
    assert h7.term_to_restore(cluster.a) == 0
