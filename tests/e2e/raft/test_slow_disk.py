"""S23: a witness whose syncs take seconds, as on a worn card."""

import json
import os
import threading
import time
from contextlib import contextmanager, suppress

import pytest
from framework.ports import free_port
from framework.process import await_that
from framework.raft.harness import Cluster
from framework.slow_disk import slow_syncs

pytestmark = pytest.mark.ours

#: Beyond what is promised: the leader is seen by polling, on a machine that other tests share.
SLACK_S = 3


@contextmanager
def writing(node, every_s):
    """Writes through a node until the end, or until the node ends."""
    ends = threading.Event()

    def write(line):
        try:
            while not ends.wait(every_s):
                line.ask("set", key="/written", value=str(time.monotonic()))
        except OSError:
            pass

    writer = threading.Thread(target=write, args=[node.another_line()])
    writer.start()
    try:
        yield
    finally:
        ends.set()
        writer.join()


def seconds_to_a_leader(cluster, since):
    def leads():
        return any((member.status() or {}).get("state") == "leader" for member in cluster.running())

    await_that(leads, 30, cluster.describe, every_s=0.05)
    return time.monotonic() - since


@pytest.mark.in_turn("sync_s")
@pytest.mark.parametrize("sync_s", [0.6, 1.2, 3])
def test_a_slow_disk_delays_no_election(cluster, sync_s):
    cluster.lead(cluster.a)
    cluster.release()
    with slow_syncs(cluster.witness.process, sync_s) as syncs, writing(cluster.a, 0.3):
        # One shows that the disk is slow, one is the promise.
        await_that(lambda: syncs() >= 4, 30, cluster.witness.output)
        cluster.a.kill()
        took_s = seconds_to_a_leader(cluster, time.monotonic())
    print(f"syncs of {sync_s} s: a leader after {took_s:.1f} s")
    assert took_s < (2 if sync_s < 3 else 5) + SLACK_S, cluster.describe()
    assert ("the disk is slow" in cluster.witness.output()) or sync_s < 2
    cluster.must_write(cluster.b, "/after")
    cluster.check()


def test_a_witness_that_has_promised_votes_unseats_nobody(cluster):
    cluster.lead(cluster.a)
    term = cluster.a.status()["term"]
    with slow_syncs(cluster.witness.process, 0.3) as syncs, writing(cluster.a, 0.3):
        await_that(lambda: syncs() >= 4, 30, cluster.witness.output)
        cluster.witness.kill()
    cluster.witness.start()
    await_that(lambda: "again after an unclean shutdown" in cluster.witness.output(), 30, cluster.describe)
    assert cluster.settle() is cluster.a and cluster.a.status()["term"] == term
    cluster.check()


def test_an_expiry_that_waits_for_the_disk_is_not_blamed_on_a_clock(cluster):
    cluster.lead(cluster.a)
    cluster.b.kill()
    cluster.must_write(cluster.a, "/brief", ttl=2)
    with slow_syncs(cluster.witness.process, 3):
        await_that(lambda: "key expired: /brief" in cluster.witness.output(), 30, cluster.witness.output)
    assert "Check the clocks" not in cluster.witness.output()


def test_probes_follow_the_members_while_the_read_of_a_maintenance_result_hangs(tmp_path):
    """A pipe without data stands for the hung disk."""

    def add_server(name):
        url = f"postgres://127.0.0.1:{free_port()}/postgres"
        value = json.dumps({"conn_url": url, "state": "running"})
        cluster.must_write(cluster.a, f"/service/main/members/{name}", value)
        await_that(lambda: f"{name} at" in cluster.witness.output(), 60, cluster.describe)

    def open_once_read():
        with suppress(OSError):
            return os.open(result, os.O_WRONLY | os.O_NONBLOCK)

    with Cluster(tmp_path) as cluster:
        cluster.start()
        os.mkfifo(result := cluster.witness.data / "maintenance")
        add_server("pg1")
        with open(await_that(open_once_read, 60, cluster.describe), "wb"):
            add_server("pg2")
