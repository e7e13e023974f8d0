"""Measures the steps of one failover, with and without fast failover."""

import os
import random
import re
import time
from collections.abc import Iterable
from datetime import UTC, datetime
from itertools import pairwise

import psycopg

from framework import clock

from . import faults
from .application import Application
from .cluster import Cluster, await_that
from .cuts import await_whole
from .early_release import await_history, await_reason, elections, releases
from .node import Node

#: The default of `pg_witness.failure_timeout`.
FAILURE_TIMEOUT_S = 2
#: A longer interval between two commits counts as time without writes.
GAP_MIN_S = 1

#: The failures of the primary that release its key early, and the cause that the history gives.
CAUSES = {
    faults.POWER_CUT: "early-unreachable",
    faults.UNPLUGGED: "early-unreachable",
    faults.SERVER_KILLED: "early-stopped",
}


def begin_raft_leadership(s: Cluster, name: str) -> None:
    """Makes `name` the Raft leader for at least a minute. A witness returns the leadership after that time, so one
    that leads already must begin again."""
    if name == s.witness.name == s.raft_leader():
        s.give_raft_to(s.await_well().name)
    s.give_raft_to(name)


def measure(s: Cluster, failure: faults.Fault, leader: str, is_fast: bool) -> None:
    """Lets the primary fail while the role `leader` leads Raft. `s.seen` receives the seconds from the
    failure to each step."""
    old = s.await_well()
    new, leads = s.other(old), s.in_role(leader).name
    if is_fast:
        await_reason(s, "armed")
    begin_raft_leadership(s, leads)
    await_whole(s)
    if is_fast:
        await_reason(s, "armed")
    # The failure comes at any moment of Patroni's loop.
    time.sleep(1 + random.uniform(0, s.timing["loop_wait"]))
    assert s.raft_leader() == leads, f"{s.raft_leader()} leads Raft, not {leads}"
    load, logged = os.getloadavg()[0], new.log.stat().st_size
    with failure(s, old):
        failed = s.steps[-1][0]
        last_read = (
            old.machine.do(lambda: _last_read(old, 3 * s.timing["ttl"])) if failure is faults.UNPLUGGED else None
        )
        s.await_failover(old)
        client, proxied, local = (first_commit(it, new, failed) for it in (s.application, s.proxied, new.application))
    times = {
        "commit": (commit := min(client, proxied, local)),
        "client": client,
        "proxied": proxied,
        "taken": _key_taken(new, logged),
    }
    if elected := elections(s, failed):
        times["elected"] = elected[0].time
    if released := releases(s, failed):
        lasted = float(re.findall(r"\(([\d.]+) s\)", released[0].text)[-1])
        times |= {"detected": released[0].time - lasted + FAILURE_TIMEOUT_S, "released": released[0].time}
    s.seen = {step: round(at - failed, 2) for step, at in times.items()} | {"load": round(load, 1)}
    if last_read is not None:
        s.seen["overlap"] = round(max(0, last_read - commit), 2)


def expect_early_release(s: Cluster, new: Node, failure: faults.Fault, promoted_s: float) -> None:
    # The key was renewed at most one loop before the failure.
    expiry_s = s.timing["ttl"] - s.timing["loop_wait"]
    assert promoted_s < expiry_s, f"{new} was promoted after {promoted_s:.1f} s, when the key could have expired"
    # A deleted key would cost the leader race's wait for an unreachable primary.
    last = releases(s, s.began)[-1].text
    assert ("handed the leader key" in last) == (CAUSES[failure] == "early-unreachable"), last
    for host in (s.witness, new):
        entry = await_history(s, host, new)
        assert (entry["cause"], entry["loss"]["kind"]) == (CAUSES[failure], "synchronous"), f"on {host}: {entry}"


def first_commit(application: Application, node: Node, since: float) -> float:
    """Waits until the node acknowledges a commit of the application after `since`. Returns the time of the first."""

    def first() -> float | None:
        return next(
            (it.end for it in application.acknowledged() if it.end > since and it.server == node.machine.address), None
        )

    return float(await_that(first, 60, f"{node} to acknowledge a commit of {application.name}"))


def seconds_without(times: Iterable[float], since: float) -> float:
    """Returns the sum of the interruptions between these times. A fault can cause several, and its repair another."""
    return round(sum(end - start for start, end in pairwise(times) if end > since and end - start > GAP_MIN_S), 1)


def restart_exited(s: Cluster) -> None:
    """Restarts a Patroni or an etcd server that has exited, as systemd does."""
    for node in s.nodes.values():
        node.supervise()
        if s.kind == "etcd" and node.store.died:
            node.store.start()


def _last_read(node: Node, limit_s: float) -> float:
    """Reads from the node until it is no longer a primary. Returns the time of the last such read."""
    began = last = clock.now()
    try:
        with psycopg.connect(node.application.conninfo([node.machine.address]), autocommit=True) as connection:
            while connection.execute("SELECT NOT pg_is_in_recovery()").fetchone()[0]:
                last = clock.now()
                assert last - began < limit_s, f"{node} is still a primary after {limit_s} s"
                time.sleep(0.1)
    except psycopg.OperationalError:
        # The demotion ends the session.
        assert last > began, f"{node} served no read"
    return last


def _key_taken(node: Node, since: int) -> float:
    """Returns when Patroni took the leader key, by its log after the position `since`."""
    found = re.search(r"^(\S+ \S+) INFO: promoted self to leader", node.log.read_bytes()[since:].decode(), re.MULTILINE)
    assert found, f"the log of {node} has no promotion"
    return datetime.strptime(found[1], "%Y-%m-%d %H:%M:%S,%f").replace(tzinfo=UTC).timestamp()
