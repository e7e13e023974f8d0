"""Reference clusters whose data nodes have real disks, and the faults that leave a primary alive but unable to commit."""

import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

import psycopg

from .cluster import Stereo, await_that
from .disk import Disk
from .early_release import hosts
from .node import Member, Node
from .parts import signal_all
from .reference import STORE_DIR, Reference, Server
from .trouble import cluster
from .witness_log import LogLine, said

#: The `stall_timeout` that `new-cluster` writes.
STALL_TIMEOUT_S = 10


class OnDisks(Reference):
    """The reference cluster with stall failover. PostgreSQL and the DCS of a data node share one disk."""

    OPTIONS: tuple[str, ...] = ("--stall-failover",)
    #: The directories that are on PostgreSQL's disk too.
    SHARED: tuple[str, ...] = (STORE_DIR,)

    def _make(self) -> None:
        super()._make()
        self.disks: dict[Node, Disk] = {node: Disk(node.host, self.SHARED) for node in self.nodes.values()}

    @contextmanager
    def hung(self, node: Node) -> Iterator[None]:
        with self.disks[node].hung():
            self.step(f"{node}: its disk hangs")
            yield
            self.step(f"{node}: its disk returns")

    @contextmanager
    def full(self, node: Node) -> Iterator[None]:
        with self.disks[node].full():
            self.step(f"{node}: its disk is full")
            yield
            self.step(f"{node}: space is freed")

    @contextmanager
    def read_only(self, node: Node) -> Iterator[None]:
        """The repair is a reboot."""
        self.step(f"{node}: its disk becomes read-only")
        self.disks[node].fail()
        yield
        node.crash()
        self.disks[node].remount()
        node.start()

    @contextmanager
    def frozen_postmaster(self, node: Node) -> Iterator[None]:
        """Its other processes continue."""
        self.step(f"{node.postgres.name}: SIGSTOP of the postmaster")
        postmaster = [node.postgres.postmaster()]
        signal_all(postmaster, signal.SIGSTOP)
        yield
        signal_all(postmaster, signal.SIGCONT)

    @contextmanager
    def exhausted(self, node: Node) -> Iterator[None]:
        """Idle sessions of the application take every free connection slot."""
        def fill(sessions: ExitStack) -> None:
            with suppress(psycopg.OperationalError):
                while True:
                    sessions.callback(psycopg.connect(self.conninfo([node.machine.address], connect_timeout=30)).close)

        with ExitStack() as sessions:
            # A probe may hold a slot during the first pass.
            for _ in range(3):
                self.outside.do(lambda: fill(sessions))
            self.step(f"{node.postgres.name}: all connections are in use")
            yield

    @contextmanager
    def idle(self) -> Iterator[None]:
        """No application runs."""
        running = [application for application in self.applications() if application.process]
        for application in running:
            application.stop()
        yield
        for application in running:
            application.start()


class SeparateDisks(OnDisks):
    """The DCS is not on PostgreSQL's disk."""

    SHARED = ()


class BothOptions(OnDisks):
    """With fast failover too."""

    OPTIONS = ("--fast-failover", "--stall-failover")


def power_off(s: Stereo, node: Server) -> None:
    """Cuts the power of a host whose disk hangs. Its blocked processes exit when the disk returns; call `crash` then."""
    s.step(f"{node}: powered off")
    node.machine.unplug()
    signal_all(node.machine.pids(), signal.SIGKILL)


def state(s: Stereo, host: Member) -> dict[str, Any]:
    """Returns `stall-failover` of the host's status; empty if there is none."""
    scopes = cluster(s, host).get("postgresql")
    return dict(scopes[0]["stall-failover"]) if scopes else {}


def await_reason(s: Stereo, reason: str) -> None:
    """Waits until every host gives this reason."""
    def states() -> dict[str, dict[str, Any]]:
        return {host.name: state(s, host) for host in hosts(s)}

    await_that(lambda: {it.get("reason") for it in states().values()} == {reason}, s.timing["ttl"] + 120,
               lambda: f"stall failover to be {reason} on every host: {states()}", every_s=1)


def attempts(s: Stereo, since: float, pattern: str = "") -> list[LogLine]:
    """Returns the log line of each handover since then, and of each attempt that was defeated."""
    lines = (line for node in s.nodes.values() for line in said(node.store.log, f"stall failover: {pattern}"))
    return sorted((line for line in lines if line.time >= since), key=lambda it: it.time)


def handovers(s: Stereo, since: float) -> list[LogLine]:
    return attempts(s, since, "handed")
