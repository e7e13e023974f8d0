"""What the benchmark of a working database needs from a cluster, and how a Patroni cluster provides it."""

from abc import ABC, abstractmethod
from pathlib import Path
from typing import Any

import psycopg
from framework.network import Machine
from framework.patroni import early_release, faults, stalls
from framework.patroni.application import Application
from framework.patroni.cluster import Cluster
from framework.patroni.cuts import await_whole
from framework.patroni.failover_time import begin_raft_leadership, restart_exited
from framework.patroni.node import Member
from framework.patroni.options import ROLES

READ_PORT = 5001
#: Each writer pauses this long after a commit, and twice as long after an error.
PAUSE_S = 0.05

_SYNCHRONOUS = "SELECT FROM pg_stat_replication WHERE state = 'streaming' AND sync_state IN ('sync', 'quorum')"


class Contestant(ABC):
    """Two servers and a third host. `outside` is the application's host, from which `postgres` may log in."""

    folder: Path
    outside: Machine
    servers: list[Any]
    #: The writers by their route. The route `libpq` has the manual's connection string.
    writers: dict[str, Application]
    #: The connection string for reads. It leads to the standby, or else to the primary.
    reads: str

    @abstractmethod
    def prepare(self, run: int, fails_over: bool) -> None:
        """Waits until the cluster is ready for the fault of this run."""

    @abstractmethod
    def may_promote(self, standby: Any) -> bool:
        """Returns True if the cluster manager has recorded that the standby has every commit."""

    @abstractmethod
    def switch_over(self, primary: Any, standby: Any) -> None: ...

    @abstractmethod
    def inject(self, fault: faults.Fault, server: Any) -> Any:
        """Returns the context in which the fault lasts."""

    @abstractmethod
    def supervise(self) -> None:
        """Restarts the processes that have exited, as systemd does."""

    def rows(self, host: Member, sql: str, database: str = "app") -> list[tuple[Any, ...]]:
        """Runs a statement as the superuser. A server that is unavailable has no rows."""

        def run() -> list[tuple[Any, ...]]:
            login = f"host={host.machine.address} user=postgres dbname={database} connect_timeout=2"
            try:
                with psycopg.connect(login, autocommit=True) as session:
                    cursor = session.execute(sql)
                    return list(cursor) if cursor.description is not None else []
            except psycopg.OperationalError:
                return []

        return list(self.outside.do(run))

    def redundant_pair(self) -> tuple[Any, Any] | None:
        """Returns the primary and its synchronous standby, if the cluster manager could promote that."""
        self.supervise()
        for primary, standby in (self.servers, self.servers[::-1]):
            if self.may_promote(standby) and self.rows(primary, _SYNCHRONOUS, "postgres"):
                return primary, standby
        return None


class PatroniCluster(Contestant):
    """A reference cluster, with pg-witness or etcd. Consecutive runs have different Raft leaders."""

    def __init__(self, s: Cluster) -> None:
        self._s, self.folder, self.outside, self.servers = s, s.folder, s.outside, [*s.nodes.values()]
        self.writers = {"libpq": s.application, "HAProxy": s.proxied}
        self.reads = s.conninfo(["127.0.0.1"], READ_PORT, target_session_attrs="any")
        for writer in self.writers.values():
            writer.stop()
            writer.pause_s = PAUSE_S
            writer.start()

    def prepare(self, run: int, fails_over: bool) -> None:
        s = self._s

        def await_protections() -> None:
            await_whole(s)
            if fails_over and s.witness.ours:
                early_release.await_reason(s, "armed")
                stalls.await_reason(s, "armed")

        await_protections()
        begin_raft_leadership(s, s.in_role(ROLES[run % len(ROLES)]).name)
        await_protections()

    def may_promote(self, standby: Any) -> bool:
        # `/cluster` reads the DCS. The standby's `/synchronous` would answer from a cache, up to one `loop_wait` late.
        return self._s.well() not in (None, standby) and standby.running

    def switch_over(self, primary: Any, standby: Any) -> None:
        self._s.patronictl("switchover", "--force", "--leader", primary.name, "--candidate", standby.name)

    def inject(self, fault: faults.Fault, server: Any) -> Any:
        return fault(self._s, server)

    def supervise(self) -> None:
        restart_exited(self._s)
