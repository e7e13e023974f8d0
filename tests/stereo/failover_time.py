"""Measures the steps of one failover, with and without fast failover, and makes a table of many."""

import os
import random
import re
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from statistics import median

import psycopg
from framework import clock

from .application import Application
from .cluster import await_that
from .cuts import await_whole
from .early_release import await_reason, elections, releases
from .node import Node
from .reference import Reference
from .scenario import Outcome, Variant
from .table import markdown

#: The default of `pg_witness.failure_timeout`.
FAILURE_TIMEOUT_S = 2

#: The keys of a measurement whose medians the table has, and their headings.
STEPS = {"detected": "detected", "elected": "Raft elected", "released": "released", "taken": "key taken",
         "client": "client", "proxied": "HAProxy"}


@dataclass(frozen=True)
class PrimaryFailure:
    """A failure of the primary, and the cause that the history gives after an early release."""

    name: str
    make: Callable[[Node], None]
    cause: str

    def __str__(self) -> str:
        return self.name


def _kill_processes(node: Node) -> None:
    node.postgres.kill()
    node.patroni.kill()


POWER_CUT = PrimaryFailure("power cut", Node.crash, "early-unreachable")
PARTITION = PrimaryFailure("partition", lambda node: node.isolate("unplug"), "early-unreachable")
#: The pg-witness beside them keeps running.
KILLED = PrimaryFailure("processes killed", _kill_processes, "early-stopped")
FAILURES = (POWER_CUT, PARTITION, KILLED)


def measure(s: Reference, failure: PrimaryFailure, leader: str, is_fast: bool) -> None:
    """Lets the primary fail while the role `leader` leads Raft. `s.seen` receives the seconds from the
    failure to each step. The old primary is left without power."""
    old = s.await_well()
    new, leads = s.other(old), s.in_role(leader).name
    s.give_raft_to(leads)
    await_whole(s)
    if is_fast:
        await_reason(s, "armed")
    # The failure comes at any moment of Patroni's loop.
    time.sleep(1 + random.uniform(0, s.timing["loop_wait"]))
    assert s.raft_leader() == leads, f"{s.raft_leader()} leads Raft, not {leads}"
    load, logged = os.getloadavg()[0], new.log.stat().st_size
    failure.make(old)
    failed = s.steps[-1][0]
    last_read = old.machine.do(lambda: _last_read(old, 3 * s.timing["ttl"])) if failure is PARTITION else None
    s.await_failover(old)
    client, proxied, local = (first_commit(it, new, failed) for it in (s.application, s.proxied, new.application))
    times = {"commit": (commit := min(client, proxied, local)), "client": client, "proxied": proxied,
             "taken": _key_taken(new, logged)}
    if elected := elections(s, failed):
        times["elected"] = elected[0].time
    if released := releases(s, failed):
        lasted = float(re.findall(r"\(([\d.]+) s\)", released[0].text)[-1])
        times |= {"detected": released[0].time - lasted + FAILURE_TIMEOUT_S, "released": released[0].time}
    s.seen = {step: round(at - failed, 2) for step, at in times.items()} | {"load": round(load, 1)}
    if last_read is not None:
        s.seen["overlap"] = round(max(0, last_read - commit), 2)
    old.crash()


def first_commit(application: Application, node: Node, since: float) -> float:
    """Waits until the node acknowledges a commit of the application after `since`. Returns the time of the first."""
    def first() -> float | None:
        return next((it.end for it in application.acknowledged() if it.end > since and it.server == node.machine.address), None)

    return float(await_that(first, 60, f"{node} to acknowledge a commit of {application.name}"))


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


def is_row(variant: Variant) -> bool:
    return getattr(variant.steps, "__name__", None) == "failover_time"


def table(outcomes: Iterable[Outcome], variants: dict[str, Variant]) -> str:
    """Has every run that was measured, also one that failed afterwards."""
    rows, finished = [], list(outcomes)
    for name, variant in variants.items():
        failure, leader, option = map(str, variant.arguments)
        for kind, store in (("rust", f"pg-witness, {option}"), ("etcd", "etcd")):
            if runs := [it.seen for it in finished if it.seen and (it.scenario, it.witness) == (name, kind)]:
                rows.append([failure, leader, store, str(len(runs)), _cell(runs, "commit", median), _cell(runs, "commit", max),
                             *(_cell(runs, key, median) for key in (*STEPS, "overlap")), _cell(runs, "overlap", max),
                             _cell(runs, "load", median)])
    return str(markdown(["fault", "leads Raft", "store", "runs", "first commit", "worst", *STEPS.values(), "overlap",
                         "worst overlap", "load"], rows))


def _cell(runs: list[dict[str, float]], key: str, summarize: Callable[[list[float]], float]) -> str:
    values = [run[key] for run in runs if key in run]
    return f"{summarize(values):.1f}" if values else "-"
