"""The time without writes and reads under pgbench and a conflicting report, beside etcd and pg_auto_failover."""

import os
import random
import re
import time
from collections import defaultdict
from contextlib import nullcontext
from dataclasses import dataclass
from pathlib import Path

import pytest
from bench import workload
from bench.auto_failover import auto_failover
from bench.contestant import Contestant, PatroniCluster
from bench.test_sizing import Large
from e2e.failover.test_rolling_upgrade import PreviousRelease
from framework import clock, paths
from framework.patroni import faults
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.failover_time import GAP_MIN_S, seconds_without
from framework.patroni.judgement import WELL_S
from framework.patroni.node import Member
from framework.patroni.options import LIGHT, STALLS
from framework.patroni.scenario import LIMIT_S, scenario
from framework.patroni.shorter_timers import TUNED, UNTUNED, tune

#: Fast failover acts three times in 15 minutes, and each host leads Raft once.
RUNS = 3
#: A fault is repaired when writes and reads have worked for the first time, or else after the second.
RESUMED_S, FAULT_MAX_S = 3, 75
#: No power cut of the primary and no switchover may stop the writes through HAProxy for longer.
GOAL_S = 6
#: A run may exceed the published worst run by one `loop_wait`.
NOISE_S = 2
#: While the primary's host is dead, a slightly slower failover costs libpq one further attempt, which takes this long.
ATTEMPT_S = 2.3
#: The WAL that the database has written before the test of redundancy.
WRITTEN_MB = int(os.environ.get("BENCH_WRITTEN_MB", "5120"))
#: The WAL between two checkpoints, which determines how many files PostgreSQL keeps for reuse. The default is about five
#: minutes of the workload. `WRITTEN_MB` makes it a batch load.
CHECKPOINT_MB = int(os.environ.get("BENCH_CHECKPOINT_MB", "256"))


@dataclass(frozen=True)
class Case:
    """`name` is its row in the published tables. Without a fault, it is a switchover."""

    name: str
    fault: faults.Fault | None
    hits_standby: bool = False
    conflict: workload.Conflict | None = workload.SNAPSHOT

    def __str__(self) -> str:
        return self.name


POWER_CUT = Case("the primary loses power", faults.POWER_CUT)
LOCKED = Case("the same, with a lock conflict", faults.POWER_CUT, conflict=workload.LOCK)
STANDBY_CUT = Case("the standby loses power", faults.POWER_CUT, hits_standby=True)
SWITCHOVER = Case("switchover", None)
DISK_HANGS = Case("the primary's disk hangs", faults.DISK_HANGS)
DISK_READ_ONLY = Case("the primary's disk becomes read-only", faults.DISK_READ_ONLY)

IN_README, COMPARED = [POWER_CUT, DISK_HANGS, DISK_READ_ONLY], [POWER_CUT, STANDBY_CUT, SWITCHOVER]
README_CLUSTER = {**LIGHT, **STALLS, "fast_failover": True, "tier": "benchmark"}


def published_worst_s(case: Case, tuning: str) -> dict[str, float]:
    """Returns the worst run of pg-witness on each route for which a table has one."""

    def worst_s(file: str) -> list[float]:
        # The first such row is that of this benchmark.
        row = re.search(rf"^\| {case} \|.*", (paths.ROOT / file).read_text(), re.MULTILINE)
        return list(map(float, re.findall(r"/ ([\d.]+)", row[0])))

    published = {}
    if case in IN_README and tuning == UNTUNED:
        published["HAProxy"] = worst_s("README.md")[0]
    if case in (*COMPARED, LOCKED):
        published["libpq"] = worst_s("tests/bench/RESULTS.md")[tuning == TUNED]
    return published


def test_each_row_of_the_readme_is_a_limit() -> None:
    worst = re.findall(r"^\|[^|]+\| [\d.]+ / ([\d.]+) ", (paths.ROOT / "README.md").read_text(), re.MULTILINE)
    assert list(map(float, worst)) == [published_worst_s(case, UNTUNED)["HAProxy"] for case in IN_README]


@scenario(**README_CLUSTER, case=[*COMPARED, LOCKED, DISK_HANGS, DISK_READ_ONLY], tuning=UNTUNED)
@scenario(**README_CLUSTER, case=COMPARED, tuning=TUNED)
def test_pg_witness(s: Cluster, case: Case, tuning: str) -> None:
    tune(s, tuning)
    s.seen = seen = defaultdict(list)
    measure(PatroniCluster(s), case, seen)
    assert all(seen["conflict"]), f"replay did not wait for the report: {seen}"
    assert all(seen["resumed"]), f"writes or reads did not resume before the repair: {seen}"
    assert not any(seen["lost commits"]), seen
    if case in (POWER_CUT, LOCKED, SWITCHOVER):
        assert max(seen["HAProxy"]) <= GOAL_S, seen
    for route, worst_s in published_worst_s(case, tuning).items():
        margin_s = ATTEMPT_S if route == "libpq" and case in (POWER_CUT, LOCKED) else NOISE_S
        assert max(seen[route]) <= worst_s + margin_s, seen


@scenario(**README_CLUSTER, case=IN_README, kind="etcd")
def test_etcd(s: Cluster, case: Case, kind: str) -> None:
    measure_peer(s, case)


def measure_peer(s: Cluster, case: Case) -> None:
    s.seen = seen = defaultdict(list)
    measure(PatroniCluster(s), case, seen)
    assert all(seen["conflict"]), f"replay did not wait for the report: {seen}"


@pytest.mark.benchmark
@pytest.mark.timeout(LIMIT_S)
@pytest.mark.parametrize(
    ("case", "tuning"),
    [*((case, tuning) for tuning in (UNTUNED, TUNED) for case in COMPARED), (LOCKED, TUNED)],
    ids=lambda it: re.sub(r"\W+", "_", str(it)),
)
def test_pg_auto_failover(case: Case, tuning: str, tmp_path, request) -> None:
    seen = defaultdict(list)
    try:
        with auto_failover(tuning == TUNED, tmp_path) as cluster:
            measure(cluster, case, seen)
    finally:
        request.node.user_properties += seen.items()
    # It turns `hot_standby_feedback` on, which leaves only the conflicts over locks.
    assert seen["conflict"] == [case is LOCKED] * RUNS, seen
    assert all(seen["resumed"]), f"writes or reads did not resume before the repair: {seen}"


@scenario(**LIGHT, fast_failover=True, stall_failover=True, tier="benchmark", release="current", addons=(Large,))
@scenario(
    **LIGHT,
    fast_failover=True,
    stall_failover=True,
    tier="benchmark",
    release="previous",
    addons=(Large, PreviousRelease),
)
def test_redundancy_after_much_wal(s: Cluster, release: str) -> None:
    s.seen = seen = defaultdict(list)
    cluster = PatroniCluster(s)
    assert cluster.rows(s.primary(), "SHOW max_wal_size") == [("4GB",)], "the disk is too small"
    measure_return(cluster, seen)
    print(release, dict(seen))


@pytest.mark.benchmark
@pytest.mark.timeout(LIMIT_S)
def test_redundancy_after_much_wal_with_pg_auto_failover(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    seen: dict[str, list[float]] = defaultdict(list)
    with auto_failover(True, tmp_path, needs_large_disks=True) as cluster:
        measure_return(cluster, seen)
    request.node.user_properties += seen.items()
    print("pg_auto_failover", dict(seen))


def measure_return(cluster: Contestant, seen: dict[str, list[float]]) -> None:
    """Measures the time from the former primary's return to redundancy, and the MB that its host receives meanwhile."""
    workload.begin(cluster)
    workload.write_history(cluster, WRITTEN_MB, CHECKPOINT_MB)
    for run in range(RUNS):
        cluster.prepare(run, fails_over=True)
        old, new = await_that(cluster.redundant_pair, WELL_S, "redundancy")
        before, began = received_mb(old), clock.now()
        with cluster.inject(faults.POWER_CUT, old):
            await_commit(cluster, began + 1)
            returned = clock.now()
        await_that(lambda pair=(new, old): cluster.redundant_pair() == pair, 300, "redundancy", every_s=0.3)
        seen["redundancy"].append(round(clock.now() - returned, 1))
        seen["MB copied"].append(received_mb(old) - before)


def await_commit(cluster: Contestant, since: float) -> None:
    def has_committed() -> object:
        cluster.supervise()
        return cluster.writers["libpq"].first_after(since)

    await_that(has_committed, FAULT_MAX_S, "the failover")


def received_mb(server: Member) -> int:
    interfaces = (
        line.replace(":", " ").split() for line in server.host.shell("cat /proc/net/dev").stdout.splitlines()[2:]
    )
    return sum(int(received) for name, received, *_ in interfaces if name != "lo") >> 20


def measure(cluster: Contestant, case: Case, seen: dict[str, list[float]]) -> None:
    """Appends the figures of each run to `seen`."""
    workload.begin(cluster)
    for run in range(RUNS):
        cluster.prepare(run, fails_over=bool(case.fault))
        for name, figure in measure_once(cluster, case).items():
            seen[name].append(figure)


def measure_once(cluster: Contestant, case: Case) -> dict[str, float]:
    primary, standby = await_that(cluster.redundant_pair, WELL_S, "redundancy")
    enough = workload.TRANSACTIONS_PER_S / 2
    await_that(lambda: workload.transactions_per_s(cluster, standby) > enough, WELL_S, "replay to catch up", every_s=1)
    report = workload.report(cluster, primary, standby, case.conflict) if case.conflict else nullcontext()
    with report, workload.reader(cluster) as reads:

        def times() -> dict[str, list[float]]:
            commits = {route: [it.end for it in writer.acknowledged()] for route, writer in cluster.writers.items()}
            return {**commits, "reads": reads[:]}

        def have_resumed() -> bool:
            cluster.supervise()
            since, now = clock.now() - RESUMED_S, clock.now()
            return since > began and not any(seconds_without([*it, now], since) for it in times().values())

        # The fault comes at any moment of the cluster manager's loops.
        time.sleep(random.uniform(3, 7))
        figures = {"tps": workload.transactions_per_s(cluster, primary), "load": round(os.getloadavg()[0], 1)}
        figures["conflict"] = bool(case.conflict) and workload.replay_waits(cluster, standby, case.conflict)
        began = clock.now()
        with cluster.inject(case.fault, standby if case.hits_standby else primary) if case.fault else nullcontext():
            if not case.fault:
                cluster.switch_over(primary, standby)
            else:
                await_that(lambda: have_resumed() or clock.now() > began + FAULT_MAX_S, 2 * FAULT_MAX_S, "the repair")
            repaired = clock.now() if case.fault else began
        figures["resumed"] = repaired < began + FAULT_MAX_S
        promoted = standby if figures["resumed"] and not case.hits_standby else None
        pair = await_that(
            lambda: (it := cluster.redundant_pair()) and promoted in (None, it[0]) and it,
            WELL_S,
            "redundancy",
            every_s=0.3,
        )
        figures["redundancy"] = round(clock.now() - repaired, 1)
        await_that(have_resumed, WELL_S, f"writes and reads without a gap of {GAP_MIN_S} s")
        figures |= {route: seconds_without(it, began) for route, it in times().items()}
    acknowledged = {(it.client, it.id) for writer in cluster.writers.values() for it in writer.acknowledged()}
    return figures | {"lost commits": len(acknowledged - set(cluster.rows(pair[0], "SELECT client, id FROM writes")))}
