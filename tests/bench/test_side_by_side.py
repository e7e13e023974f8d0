"""The same faults in this version, the previous release and the tuned pg_auto_failover, and the cost of an idle HAProxy.
On a host with enough cores, `-n 3` runs the three clusters under the same load."""

import os
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

import psutil
import pytest
from bench import workload
from bench.auto_failover import auto_failover
from bench.contestant import Contestant, PatroniCluster
from bench.test_working_database import POWER_CUT, README_CLUSTER, RUNS, STANDBY_CUT, SWITCHOVER, Case, measure_once
from e2e.failover.test_rolling_upgrade import PreviousRelease
from framework.patroni import early_release, faults
from framework.patroni.cluster import Cluster
from framework.patroni.options import LIGHT
from framework.patroni.scenario import LIMIT_S, scenario

CASES = [STANDBY_CUT, Case("switchover without a report", None, conflict=None), SWITCHOVER, POWER_CUT]
#: Each contestant runs all cases in one cluster.
TIME_LIMIT = pytest.mark.timeout(2 * LIMIT_S)
#: The proxy runs and is stopped in turn, for this long each.
IDLE_S, IDLE_ROUNDS = 15, 3


def measure(cluster: Contestant, seen: dict[str, list[float]]) -> None:
    workload.begin(cluster)
    for run in range(RUNS):
        for case in CASES:
            cluster.prepare(run if case.fault else 0, fails_over=bool(case.fault))
            for name, figure in measure_once(cluster, case).items():
                seen[f"{case}: {name}"].append(figure)


@scenario(**README_CLUSTER, marks=(TIME_LIMIT,), version="this")
@scenario(**README_CLUSTER, marks=(TIME_LIMIT,), version="previous", addons=(PreviousRelease,))
def test_faults(s: Cluster, version: str) -> None:
    s.seen = seen = defaultdict(list)
    measure(PatroniCluster(s), seen)
    assert not any(lost for case in CASES for lost in seen[f"{case}: lost commits"]), (version, seen)


@pytest.mark.benchmark
@TIME_LIMIT
def test_faults_with_pg_auto_failover(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    seen: dict[str, list[float]] = defaultdict(list)
    try:
        with auto_failover(True, tmp_path) as cluster:
            measure(cluster, seen)
    finally:
        request.node.user_properties += seen.items()
    assert all(resumed for case in CASES for resumed in seen[f"{case}: resumed"]), seen


def cpu_s(s: Cluster) -> float:
    """Returns the CPU time of the processes on both servers and the proxy's host, with that of their ended children."""
    total = 0.0
    for machine in (s.outside, *(node.machine for node in s.nodes.values())):
        for pid in machine.pids():
            with suppress(psutil.Error):
                total += sum(psutil.Process(pid).cpu_times()[:4])
    return total


@scenario(**LIGHT, fast_failover=True, tier="benchmark", version="this")
@scenario(**LIGHT, fast_failover=True, tier="benchmark", version="previous", addons=(PreviousRelease,))
def test_idle_proxy(s: Cluster, version: str) -> None:
    def used_s() -> float:
        s.endure(3)
        before = cpu_s(s)
        s.endure(IDLE_S)
        return cpu_s(s) - before

    early_release.await_reason(s, "armed")
    writers = [s.application, s.proxied, *(node.application for node in s.nodes.values())]
    for writer in writers:
        writer.stop()
    cost_s = 0.0
    for _ in range(IDLE_ROUNDS):
        cost_s += used_s()
        with faults.HAPROXY_STOPPED(s, s.witness):
            cost_s -= used_s()
    s.seen = {"% of a core": round(100 * cost_s / IDLE_S / IDLE_ROUNDS, 1), "load": round(os.getloadavg()[0], 1)}
    for writer in writers:
        writer.start()
    assert cost_s > 0, version
