"""Enables fast failover as its manual says, and reads what each host reports about it."""

import json
import socket
from typing import Any

from .cluster import Cluster, await_that
from .host import SCOPE
from .node import Member, Node
from .options import Addon
from .trouble import cluster, page
from .witness_log import LogLine, said

SYSLOG_PORT = 514


class Syslog(Addon):
    """The witness sends its notifications to a socket on its host."""

    def install(self) -> None:
        s = self.cluster
        s.edit(s.witness, lambda config: config.update(notify={"syslog": [f"udp://127.0.0.1:{SYSLOG_PORT}"]}))
        self._syslog = s.witness.machine.do(lambda: socket.socket(type=socket.SOCK_DGRAM))
        s.held.append(self._syslog)
        self._syslog.bind(("127.0.0.1", SYSLOG_PORT))
        self._syslog.setblocking(False)
        self._received = ""

    def notifications(self) -> str:
        """Returns all that the witness has sent."""
        try:
            while True:
                self._received += self._syslog.recv(65536).decode() + "\n"
        except BlockingIOError:
            return self._received


def patronictl(s: Cluster, command: str, *options: str) -> None:
    """Runs patronictl on the primary of a redundant cluster, without a prompt."""
    s.await_well()
    s.patronictl(command, SCOPE, "--force", *options, limit_s=120)


def enable(s: Cluster) -> None:
    patronictl(s, "edit-config", "-s", "pg_witness.fast_failover=true")


def hosts(s: Cluster) -> list[Member]:
    """Returns the hosts on which pg-witness runs."""
    return [s.witness, *(node for node in s.nodes.values() if node.store and node.store.running)]


def state(s: Cluster, host: Member) -> dict[str, Any]:
    """Returns `fast-failover` of the host's status; empty if there is none."""
    scopes = cluster(s, host).get("postgresql")
    return dict(scopes[0]["fast-failover"]) if scopes else {}


def await_reason(s: Cluster, reason: str) -> None:
    """Waits until every host gives this reason."""

    def states() -> dict[str, dict[str, Any]]:
        return {host.name: state(s, host) for host in hosts(s)}

    await_that(
        lambda: {it.get("reason") for it in states().values()} == {reason},
        s.timing["ttl"] + 120,
        lambda: f"{reason} on every host: {states()}",
        every_s=1,
    )


def arm(s: Cluster) -> None:
    """Enables fast failover, and waits until it is armed."""
    enable(s)
    await_reason(s, "armed")


def releases(s: Cluster, since: float) -> list[LogLine]:
    """Returns the log line of each release since then, and of each attempt that was defeated."""
    return _logged(s, "fast failover: .*the leader key", since)


def removals(s: Cluster, since: float) -> list[LogLine]:
    """Returns the log line of each early removal of a standby since then."""
    return _logged(s, "fast failover: deleted the member key", since)


def await_history(s: Cluster, host: Member, new: Node) -> dict[str, Any]:
    """Returns the entry of the host's history for the promotion of `new`."""

    def entry() -> dict[str, Any] | None:
        entries = json.loads(page(s, "history.json", host))["clusters"][0]["failovers"]
        return next((it for it in entries if it["from"] and it["to"] == new.name), None)

    return dict(await_that(entry, 60, lambda: f"the failover in the history of {host}: {page(s, 'history.txt', host)}"))


def elections(s: Cluster, since: float) -> list[LogLine]:
    """Returns the log line of each Raft election that a pg-witness has won since then."""
    return _logged(s, "^this witness leads, term ", since)


def _logged(s: Cluster, pattern: str, since: float) -> list[LogLine]:
    logs = [s.witness.log, *(node.store.log for node in s.nodes.values() if node.store)]
    return sorted((line for log in logs for line in said(log, pattern) if line.time >= since), key=lambda it: it.time)
