"""The time without writes for each single fault, with fast failover and stall failover. The published table has the limits."""

import random
import re

from framework import clock, paths
from framework.patroni import consumers, early_release, faults, judgement, stalls
from framework.patroni.application import Application
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.cuts import await_whole
from framework.patroni.failover_time import GAP_MIN_S, begin_raft_leadership, restart_exited, seconds_without
from framework.patroni.options import LIGHT, STALLS
from framework.patroni.scenario import ANY_ROLE, scenario

#: A fault lasts at least for the first time, which exceeds the `ttl`. If writes do not resume, it lasts for the second.
FAULT_MIN_S, FAULT_MAX_S = 30, 60

#: A standby whose connection waits for TCP's next retransmission needs 13 s after its cable is plugged in, instead of 7 s.
REPLUGGED_REDUNDANCY_MAX_S = 10

#: systemd or Patroni restarts these processes, so redundancy is timed from the fault.
SELF_HEALING = [
    faults.POSTGRES_KILLED,
    faults.restarted(faults.PATRONI_KILLED),
    DCS_KILLED := faults.restarted(faults.DCS_KILLED),
]
OF_DATA_NODE = [
    faults.POWER_CUT,
    faults.UNPLUGGED,
    faults.HOST_FROZEN,
    *SELF_HEALING,
    faults.POSTGRES_FROZEN,
    faults.POSTMASTER_FROZEN,
    faults.PATRONI_FROZEN,
    faults.DCS_FROZEN,
    faults.DISK_HANGS,
    faults.DISK_READ_ONLY,
    faults.DISK_FULL,
]
OF_WITNESS = [
    faults.POWER_CUT,
    faults.UNPLUGGED,
    DCS_KILLED,
    faults.DCS_FROZEN,
    faults.link_cut("primary"),
    faults.link_cut("standby"),
]
MEASURED = {**LIGHT, **STALLS, "fast_failover": True, "tier": "benchmark", "peer": "etcd", "leader": ANY_ROLE}


def published() -> dict[str, tuple[float, float]]:
    """Returns each row's time through HAProxy and its limit, which is infinite if writes resume only after the repair."""
    results = (paths.ROOT / "tests/bench/RESULTS.md").read_text()
    rows = re.findall(r"^\| (\w+: [^|]+) \| \w+ \| ([\d.]+)\+? \|.* ([\d.]+|-) \|$", results, re.MULTILINE)
    return {row: (float(seconds), float("inf" if limit == "-" else limit)) for row, seconds, limit in rows}


def limit_s(row: str) -> float:
    return published()[row][1]


def test_each_fault_has_a_published_limit() -> None:
    of_role = {
        "primary": [*OF_DATA_NODE, faults.SWITCH_REBOOTS, *faults.BLIPS, consumers.SWITCHOVER_BESIDE_CONSUMER],
        "standby": [*OF_DATA_NODE, faults.link_cut("primary")],
        "witness": OF_WITNESS,
    }
    rows = [f"{role}: {fault}" for role in of_role for fault in of_role[role]]
    assert len(rows) == 37
    assert [row for row in rows if limit_s(row) == float("inf")] == ["primary: disk full"]
    assert all(seconds <= limit for seconds, limit in published().values())


@scenario(**MEASURED, role=["primary", "standby"], fault=OF_DATA_NODE)
@scenario(**MEASURED, role="primary", fault=[faults.SWITCH_REBOOTS, *faults.BLIPS])
@scenario(**MEASURED, role="standby", fault=faults.link_cut("primary"))
@scenario(**MEASURED, role="witness", fault=OF_WITNESS)
@scenario(**MEASURED, role="primary", fault=faults.POWER_CUT, production=True)
def test_single_fault(s: Cluster, role: str, fault: faults.Fault, leader: str, speed_limit) -> None:
    measure(s, role, fault, leader)
    if s.witness.ours:
        speed_limit("proxied", s.seen["proxied"], limit_s(f"{role}: {fault}"))
        if (role, fault) == ("standby", faults.UNPLUGGED):
            speed_limit("redundant", s.seen["redundant"], REPLUGGED_REDUNDANCY_MAX_S)


@scenario(**{**MEASURED, "disks": "separate", "peer": None})
def test_read_only_disk_that_pg_witness_does_not_share(s: Cluster, leader: str, speed_limit) -> None:
    measure(s, "primary", faults.DISK_READ_ONLY, leader)
    speed_limit("proxied", s.seen["proxied"], limit_s(f"primary: {faults.POSTGRES_KILLED}"))


@scenario(**{**MEASURED, "peer": None}, **consumers.LOGICAL)
def test_switchover_beside_a_consumer_that_does_not_confirm(s: Cluster, leader: str, speed_limit) -> None:
    measure(s, "primary", consumers.SWITCHOVER_BESIDE_CONSUMER, leader)
    speed_limit("proxied", s.seen["proxied"], limit_s(f"primary: {consumers.SWITCHOVER_BESIDE_CONSUMER}"))


def measure(s: Cluster, role: str, fault: faults.Fault, leader: str) -> None:
    """Injects the fault while the role `leader` leads Raft. `s.seen` receives the seconds."""
    needs_repair = fault not in (*SELF_HEALING, *faults.BLIPS, consumers.SWITCHOVER_BESIDE_CONSUMER)
    if s.kind != "etcd":
        early_release.await_reason(s, "armed")
        stalls.await_reason(s, "armed")
    leads = s.in_role(leader).name
    begin_raft_leadership(s, leads)
    await_whole(s)
    # The fault comes at any moment of the loops of Patroni and of the write check.
    s.endure(1 + random.uniform(0, 5))
    assert s.raft_leader() == leads, f"{s.raft_leader()} leads Raft, not {leads}"
    routes = {"proxied": s.proxied, "client": s.application}
    began = degraded = clock.now()
    with fault(s, s.in_role(role)):
        while clock.now() < began + (FAULT_MAX_S if _blocked(routes, GAP_MIN_S) else FAULT_MIN_S):
            restart_exited(s)
            s.endure(0.5)
            if not s.well():
                degraded = clock.now()
        repaired, unended = clock.now(), _blocked(routes, 3)
    if needs_repair or not _is_redundant(s):
        await_that(lambda: _is_redundant(s), judgement.WELL_S, s.describe, every_s=0.5)
        judgement.streaming(s)
        degraded = clock.now()
    for application in routes.values():
        application.await_writes(1)
    s.seen = {name: seconds_without((it.end for it in route.acknowledged()), began) for name, route in routes.items()}
    s.seen |= {"redundant": round(degraded - (repaired if needs_repair else began), 1), "unended": unended}


def _blocked(routes: dict[str, Application], seconds: float) -> list[str]:
    """Returns the routes without a commit in the last `seconds`."""
    return [name for name, application in routes.items() if not application.first_after(clock.now() - seconds)]


def _is_redundant(s: Cluster) -> bool:
    restart_exited(s)
    return bool(all(node.running for node in s.nodes.values()) and s.well() and s.leadership())
