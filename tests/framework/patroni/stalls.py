"""Reads what each host reports about stall failover."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from .cluster import Cluster, await_that
from .early_release import hosts
from .node import Member, Node
from .parts import signal_all
from .trouble import cluster
from .witness_log import LogLine, said

#: The `stall_timeout` that `new-cluster` writes.
STALL_TIMEOUT_S = 10


@contextmanager
def idle(s: Cluster) -> Iterator[None]:
    """Stops all applications until the end of the `with`."""
    running = [application for application in s.applications() if application.process]
    for application in running:
        application.stop()
    yield
    for application in running:
        application.start()


def power_off(s: Cluster, node: Node) -> None:
    """Cuts the power of a host whose disk hangs. Its blocked processes exit when the disk returns; call `crash` then."""
    s.step(f"{node}: powered off")
    node.machine.unplug()
    signal_all(node.machine.pids(), signal.SIGKILL)


def state(s: Cluster, host: Member) -> dict[str, Any]:
    """Returns `stall-failover` of the host's status; empty if there is none."""
    scopes = cluster(s, host).get("postgresql")
    return dict(scopes[0]["stall-failover"]) if scopes else {}


def await_reason(s: Cluster, reason: str) -> None:
    """Waits until every host gives this reason."""

    def states() -> dict[str, dict[str, Any]]:
        return {host.name: state(s, host) for host in hosts(s)}

    await_that(
        lambda: {it.get("reason") for it in states().values()} == {reason},
        s.timing["ttl"] + 120,
        lambda: f"stall failover to be {reason} on every host: {states()}",
        every_s=1,
    )


def attempts(s: Cluster, since: float, pattern: str = "") -> list[LogLine]:
    """Returns the log line of each handover since then, and of each attempt that was defeated."""
    lines = (line for node in s.nodes.values() for line in said(node.store.log, f"stall failover: {pattern}"))
    return sorted((line for line in lines if line.time >= since), key=lambda it: it.time)


def handovers(s: Cluster, since: float) -> list[LogLine]:
    return attempts(s, since, "handed")
