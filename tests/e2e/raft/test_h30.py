"""H30: a snapshot's chunks make a deposed leader commit what nobody else has. That it
happens, with each witness; and that `check` excuses nothing else."""

import os
import pickle
import threading

from framework.raft import h30
import pytest
from framework.raft.harness import LIMIT_S, Cluster
from framework.network import Network
from framework.process import await_that

pytestmark = pytest.mark.long

@pytest.mark.timeout(600)
@pytest.mark.in_turn("witness")
@pytest.mark.parametrize("witness", ["rust", "python"])
@pytest.mark.parametrize("pysyncobj, bytes_", [("0.3.14", 50_000), ("0.3.17", 100_000)])
def test_a_deposed_leader_acknowledges_what_a_snapshot_takes(tmp_path, witness, pysyncobj, bytes_):
    with Network("h") as network, \
            Cluster(tmp_path, (pysyncobj, pysyncobj), "secret", witness, network=network) as cluster:
        cluster.start()
        # What chunks commit is applied, and so acknowledged, at the end of a tick. Where b
        # is slow, one tick may read the whole snapshot, and nothing is lost.
        for attempt in range(3):
            pending = [f"/pending/{attempt}/{i}" for i in range(4)]
            depose(cluster, network, pending, bytes_)
            cluster.check()
            if cluster.taken_by_h30:
                break
        assert cluster.taken_by_h30, \
            f"PySyncObj {pysyncobj} seems mended: it has not acknowledged what a snapshot dropped (H30). " \
            f"If so, drop this release from this test and from the manual. {cluster.describe()}"
        assert set(cluster.taken_by_h30) <= set(pending)

        cluster.acknowledged["/lost otherwise"] = "x"
        with pytest.raises(AssertionError, match=r"1 of \d+ acknowledged writes are lost: \['/lost otherwise'\]"):
            cluster.check()


def depose(cluster, network, pending, bytes_):
    """b leads and is cut off while clients wait for the keys `pending`; a is elected, writes
    twenty times `bytes_` and compacts; b comes back, to whom a has but its snapshot to send."""
    a, b = cluster.nodes
    cluster.lead(b)
    cluster.release()
    cluster.must_write(b, f"/before{pending[0]}")
    cluster.settle()
    b.machine.unplug()
    with Waiting(cluster, b, pending):
        a.ask("start_election")
        assert cluster.await_leader([a, cluster.witness]) is a
        # Grown to slowly, and the last two small, which b's short journal has to take:
        # that of 0.3.15 and below can but double at once (H5).
        for i, bytes_now in enumerate([*(500 << i for i in range(7)), *[bytes_] * 20, 1, 1]):
            cluster.must_write(a, f"/after{pending[0]}/{i}", os.urandom(bytes_now).hex())
        a.ask("compact")
        await_that(lambda: a.status()["log_len"] < 5, LIMIT_S, cluster.describe)
        await_that(lambda: b.address not in a.status()["connected"], LIMIT_S, cluster.describe)
        network.heal()


class Waiting:
    """Clients that write the keys `pending` through `leader`, which cannot commit. The end of
    the `with` waits for their answers; what is acknowledged is noted."""

    def __init__(self, cluster, leader, pending):
        self._cluster = cluster
        self._leader = leader
        self._threads = [threading.Thread(target=self._write, args=(key,)) for key in pending]

    def __enter__(self):
        before = self._leader.status()["log_len"]
        for thread in self._threads:
            thread.start()
        await_that(lambda: self._leader.status()["log_len"] == before + len(self._threads), LIMIT_S,
                   self._cluster.describe)

    def __exit__(self, *_):
        for thread in self._threads:
            thread.join()

    def _write(self, key):
        answer = self._leader.another_line().ask("propose", key=key, value="x", wait_s=60, limit_s=90)
        if answer == "SUCCESS":
            self._cluster.acknowledged[key] = "x"


def test_what_a_witness_loses_is_told_apart(tmp_path):
    """Python's witness, its disk replaced, lets b be elected without a write that stood on
    a and that disk (S7). No snapshot has part in it: `check` fails."""
    with Cluster(tmp_path, kind="python") as cluster:
        cluster.start()
        cluster.lead(cluster.a)
        cluster.b.pause()
        cluster.must_write(cluster.a, "/on a and the witness only")
        cluster.a.kill()
        cluster.witness.restart(wipe=True)
        cluster.b.resume()
        cluster.b.ask("release")
        assert cluster.await_leader([cluster.b, cluster.witness]) is cluster.b
        cluster.a.start()
        with pytest.raises(AssertionError, match="1 of 1 acknowledged writes are lost"):
            cluster.check()


def test_losses_are_divided():
    store = {"/there": {"value": "1"}, "/older": {"value": "0"}}
    acknowledged = {"/there": "1", "/older": "1", "/taken": "1", "/lost": "1"}
    assert h30.judge(acknowledged, store, {"/taken", "/there"}) == (["/taken"], ["/lost", "/older"])


class Member:
    """What the recorder sees of a `SyncObj`: one that led term 3, in which it made the
    entries 5 and 6, that nobody has acknowledged and whose clients wait, and was deposed."""

    def __init__(self):
        self._SyncObj__raftLog = [(_write("/committed"), 4, 2), (_write("/five"), 5, 3), (_write("/six"), 6, 3)]
        self._SyncObj__raftCommitIndex = 4
        self._SyncObj__raftState = 2
        self._SyncObj__raftCurrentTerm = 3
        self._SyncObj__raftMatchIndex = {"a": 4, "witness": 0}
        self._SyncObj__commandsWaitingCommit = {5: [(3, print)], 6: [(3, print)]}
        self._SyncObj__transport = self
        self.recorder = h30.Recorder(self)

    def setOnMessageReceivedCallback(self, callback):
        self.hear = callback

    def _SyncObj__getEntries(self, first, count=None):
        found = [entry for entry in self._SyncObj__raftLog if entry[1] >= first]
        return found[:count]

    def _SyncObj__onMessageReceived(self, _node, message):
        if message["type"] == "append_entries":
            self._SyncObj__raftState = 0
            self._SyncObj__raftLog = message.get("snapshot", self._SyncObj__raftLog)
            self._SyncObj__raftCommitIndex = message["commit_index"]


def _write(key):
    """A command as `KVStoreTTL` makes it."""
    return b"\0" + pickle.dumps((1, (key, {"value": "x"})))


def _told(member, caplog, **chunk):
    """The keys recorded when a chunk arrives that says the commit index is 5."""
    member.hear("a", {"type": "next_node_idx"})
    member.hear("a", {"type": "append_entries", "commit_index": 5, "serialized": (b"", True, False), **chunk})
    return h30.recorded(caplog.text)


def test_what_a_chunk_alone_acknowledges_is_recorded(caplog):
    assert _told(Member(), caplog) == {"/five"}


def test_an_append_that_commits_is_none_of_it(caplog):
    assert _told(Member(), caplog, prevLogIdx=6, prevLogTerm=3) == set()


def test_what_another_member_had_acknowledged_is_none_of_it(caplog):
    member = Member()
    member._SyncObj__raftMatchIndex["witness"] = 5
    assert _told(member, caplog) == set()


def test_what_another_member_acknowledged_in_a_later_term_is_none_of_it(caplog):
    member = Member()
    member.hear("a", {"type": "next_node_idx"})
    member._SyncObj__raftCurrentTerm = 7
    member._SyncObj__raftMatchIndex = {"a": 5, "witness": 0}
    assert _told(member, caplog) == set()


def test_what_another_leader_made_is_none_of_it(caplog):
    member = Member()
    member._SyncObj__raftCurrentTerm = 4
    assert _told(member, caplog) == set()


def test_what_no_client_waits_for_is_none_of_it(caplog):
    member = Member()
    member._SyncObj__commandsWaitingCommit = {5: [(2, print)]}
    assert _told(member, caplog) == set()


def test_what_the_snapshot_holds_is_none_of_it(caplog):
    snapshot = [(_write("/four"), 4, 5), (_write("/five of another"), 5, 5)]
    assert _told(Member(), caplog, snapshot=snapshot) == set()
