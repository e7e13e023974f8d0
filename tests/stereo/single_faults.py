"""The benchmark of single faults with fast failover and stall failover: the faults, the measurement and the table."""

import random
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from itertools import pairwise
from statistics import median
from typing import Any

from framework import clock

from . import early_release, judgement, stalls
from .application import Application
from .cluster import await_that
from .cuts import await_whole
from .etcd import EtcdStereo
from .reference import LightlyObserved
from .scenario import Outcome, Variant
from .stalls import BothOptions, OnDisks
from .table import markdown

#: A fault lasts at least for the first time, which exceeds the `ttl`. If writes do not resume, it lasts for the second.
FAULT_MIN_S, FAULT_MAX_S = 30, 60
#: A longer interval between two commits counts as time without writes.
GAP_MIN_S = 1

Injection = Callable[[OnDisks, Any], AbstractContextManager[object]]


class MeasuredWithEtcd(LightlyObserved, BothOptions, EtcdStereo):
    """`Measured` with three etcd servers, which ignore the two options."""


class Measured(LightlyObserved, BothOptions):
    """The cluster of the benchmark."""

    WITH_ETCD = MeasuredWithEtcd


@dataclass(frozen=True)
class SingleFault:
    """`inject` takes the member in `role`, and repairs the fault at the end of its `with`."""

    role: str
    name: str
    inject: Injection
    #: The main rows have three runs for each Raft leader instead of one, and are compared with etcd.
    is_main: bool = False

    @property
    def needs_repair(self) -> bool:
        """Returns False if systemd or Patroni restarts the process. Redundancy is then timed from the fault."""
        return not self.name.endswith("killed")

    def __str__(self) -> str:
        return f"{self.role}: {self.name}"


def _steps(begin: Callable[[Any], object], end: Callable[[Any], object] = lambda _: None) -> Injection:
    @contextmanager
    def inject(s: OnDisks, member: Any) -> Iterator[None]:
        begin(member)
        yield
        end(member)

    return inject


def _killed(program: str) -> Injection:
    """The generated units restart the process after 2 s."""
    @contextmanager
    def inject(s: OnDisks, member: Any) -> Iterator[None]:
        getattr(member, program).kill()
        s.endure(2)
        getattr(member, program).start()
        yield

    return inject


def _frozen(part: str) -> Injection:
    return _steps(lambda it: getattr(it, part).pause(), lambda it: getattr(it, part).resume())


def _link_to(role: str) -> Injection:
    @contextmanager
    def inject(s: OnDisks, member: Any) -> Iterator[None]:
        s.cut(member, s.in_role(role))
        yield
        s.heal()

    return inject


_POWER_CUT = _steps(lambda it: it.crash(), lambda it: it.start())
_UNPLUGGED = _steps(lambda it: it.isolate("unplug"), lambda it: it.rejoin())
_OF_DATA_NODE: dict[str, Injection] = {
    "power cut": _POWER_CUT,
    "network cable pulled": _UNPLUGGED,
    "all processes frozen": _steps(lambda it: it.pause(), lambda it: it.resume()),
    "PostgreSQL killed": _steps(lambda it: it.postgres.kill()),
    "PostgreSQL frozen": _frozen("postgres"),
    "postmaster frozen": OnDisks.frozen_postmaster,
    "Patroni killed": _killed("patroni"),
    "Patroni frozen": _frozen("patroni"),
    "DCS killed": _killed("store"),
    "DCS frozen": _frozen("store"),
    "disk hangs": OnDisks.hung,
    "disk read-only": OnDisks.read_only,
    "disk full": OnDisks.full,
}
_MAIN = {("primary", "power cut"), ("primary", "PostgreSQL killed"), ("primary", "disk hangs"), ("standby", "power cut")}

FAULTS = (
    *(SingleFault(role, name, inject, (role, name) in _MAIN)
      for role in ("primary", "standby") for name, inject in _OF_DATA_NODE.items()),
    SingleFault("witness", "power cut", _POWER_CUT),
    SingleFault("witness", "network cable pulled", _UNPLUGGED),
    SingleFault("witness", "DCS killed", _killed("program")),
    SingleFault("witness", "DCS frozen", _frozen("program")),
    SingleFault("standby", "link to the primary cut", _link_to("primary"), is_main=True),
    SingleFault("witness", "link to the primary cut", _link_to("primary")),
    SingleFault("witness", "link to the standby cut", _link_to("standby")),
)


def reuse(s: OnDisks, _: Variant) -> None:
    """Prepares a cluster that an earlier run has left redundant."""
    s.seen = None
    for application in s.applications():
        application.drop_judged()


def measure(s: OnDisks, fault: SingleFault, leader: str) -> None:
    """Injects the fault while the role `leader` leads Raft. `s.seen` receives the seconds."""
    if s.kind != "etcd":
        early_release.await_reason(s, "armed")
        stalls.await_reason(s, "armed")
    leads = s.in_role(leader).name
    s.give_raft_to(leads)
    await_whole(s)
    # The fault comes at any moment of the loops of Patroni and of the write check.
    s.endure(1 + random.uniform(0, 5))
    assert s.raft_leader() == leads, f"{s.raft_leader()} leads Raft, not {leads}"
    routes = {"proxied": s.proxied, "client": s.application}
    began = degraded = clock.now()
    with fault.inject(s, s.in_role(fault.role)):
        while clock.now() < began + (FAULT_MAX_S if _blocked(routes, GAP_MIN_S) else FAULT_MIN_S):
            _restart_exited(s)
            s.endure(0.5)
            if not s.well():
                degraded = clock.now()
        repaired, unended = clock.now(), _blocked(routes, 3)
    if fault.needs_repair or not _is_redundant(s):
        await_that(lambda: _is_redundant(s), judgement.WELL_S, s.describe, every_s=0.5)
        judgement.streaming(s)
        degraded = clock.now()
    for application in routes.values():
        application.await_writes(1)
    s.seen = {name: _gaps(application, began) for name, application in routes.items()}
    s.seen |= {"redundant": [round(degraded - (repaired if fault.needs_repair else began), 1)], "unended": unended}
    judgement.one_primary_at_a_time(s)
    lost = judgement.lost_writes(s)
    assert not lost, f"{len(lost)} acknowledged commits are lost, the first: {lost[0]}"


def _blocked(routes: dict[str, Application], seconds: float) -> list[str]:
    """Returns the routes without a commit in the last `seconds`."""
    return [name for name, application in routes.items() if not application.first_after(clock.now() - seconds)]


def _gaps(application: Application, since: float) -> list[float]:
    """Returns the seconds of each interruption. A fault can cause several, and its repair another."""
    intervals = pairwise(write.end for write in application.acknowledged())
    return [round(end - start, 1) for start, end in intervals if end > since and end - start > GAP_MIN_S]


def _restart_exited(s: OnDisks) -> None:
    """Restarts a Patroni or an etcd server that has exited, as systemd does."""
    for node in s.nodes.values():
        node.supervise()
        if s.kind == "etcd" and node.store.died:
            node.store.start()


def _is_redundant(s: OnDisks) -> bool:
    _restart_exited(s)
    return bool(all(node.running for node in s.nodes.values()) and s.well() and s.leadership())


def is_row(variant: Variant) -> bool:
    return any(isinstance(argument, SingleFault) for argument in variant.arguments)


def table(outcomes: Iterable[Outcome], variants: dict[str, Variant]) -> str:
    """Each cell has the median and the worst run. `+` marks a row in which writes resumed only after the repair."""
    runs: dict[tuple[SingleFault, str], list[dict[str, Any]]] = {}
    for outcome in outcomes:
        if outcome.seen and outcome.scenario in variants:
            runs.setdefault((variants[outcome.scenario].arguments[0], outcome.witness), []).append(outcome.seen)
    rows = []
    for fault in FAULTS:
        ours, etcd = (runs.get((fault, kind), []) for kind in ("rust", "etcd"))
        if ours or etcd:
            rows.append([str(fault), str(len(ours)), *(_cell(ours, key) for key in ("proxied", "client", "redundant")),
                         str(len(etcd)), *(_cell(etcd, key) for key in ("proxied", "client", "redundant"))])
    columns = ["runs", "HAProxy", "libpq", "redundancy"]
    return str(markdown(["fault", *columns, *(f"etcd: {column}" for column in columns)], rows))


def _cell(runs: list[dict[str, Any]], key: str) -> str:
    values = [sum(run[key]) for run in runs]
    mark = "+" if any(key in run["unended"] for run in runs) else ""
    return f"{median(values):.1f} / {max(values):.1f}{mark}" if values else "-"
