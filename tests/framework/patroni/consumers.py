"""A logical consumer that never confirms the end of the WAL, and a switchover beside it."""

from collections.abc import Iterator
from typing import Any

from framework import paths
from framework.process import Process

from .cluster import Cluster, await_that
from .faults import Fault
from .node import Node

CONSUMER = [paths.python(), paths.TESTS / "framework/consumer.py"]
#: The options of a cluster whose Patroni leaves logical slots alone.
LOGICAL: dict[str, Any] = {"parameters": {"wal_level": "logical"}, "dynamic": {"ignore_slots": [{"type": "logical"}]}}


def start(s: Cluster, primary: Node, changes_per_s: float = float("inf")) -> Process:
    """Creates the slot `cdc`, and consumes it."""
    s.query(primary, "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')")
    conninfo = f"host={primary.machine.address} user=postgres dbname={s.database}"
    log = s.folder / "consumer.log"
    log.write_text("")
    consumer = Process([*CONSUMER, conninfo, "cdc", changes_per_s], log, s.outside)
    await_that(lambda: "started" in log.read_text(), 30, log.read_text)
    return consumer


def _switch_over(s: Cluster, primary: Node) -> Iterator[None]:
    consumer = start(s, primary)
    try:
        s.patronictl("switchover", "--force")
        yield
    finally:
        consumer.kill()


SWITCHOVER_BESIDE_CONSUMER = Fault("switchover beside a logical consumer", _switch_over)
