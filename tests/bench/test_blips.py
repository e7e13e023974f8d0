"""Whether a short interruption of the primary changes a role under pgbench, beside the previous release and the
tuned pg_auto_failover."""

import random
import time

import pytest
from bench import workload
from bench.auto_failover import auto_failover
from bench.contestant import Contestant, PatroniCluster
from bench.test_working_database import README_CLUSTER, RUNS
from e2e.failover.test_rolling_upgrade import PreviousRelease
from framework import clock
from framework.patroni import faults
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.judgement import WELL_S
from framework.patroni.scenario import LIMIT_S, scenario

#: A change of roles follows within this time. It exceeds `wal_sender_timeout` plus two `loop_wait`.
WATCHED_S = 10

_ROLES = "SELECT pg_is_in_recovery(), current_setting('synchronous_standby_names')"


@scenario(**README_CLUSTER, blip=faults.BLIPS)
def test_pg_witness(s: Cluster, blip: faults.Fault) -> None:
    s.seen = {"changed": measure(PatroniCluster(s), blip)}
    assert not any(s.seen["changed"]), s.seen


@scenario(**README_CLUSTER, blip=faults.BLIPS, addons=(PreviousRelease,))
def test_previous_release(s: Cluster, blip: faults.Fault) -> None:
    s.seen = {"changed": measure(PatroniCluster(s), blip)}
    s.await_well()


@pytest.mark.benchmark
@pytest.mark.timeout(LIMIT_S)
def test_pg_auto_failover(tmp_path, request) -> None:
    with auto_failover(True, tmp_path) as cluster:
        changed = measure(cluster, faults.UNPLUGGED_BRIEFLY)
        request.node.user_properties.append(("changed", changed))
        assert await_that(cluster.redundant_pair, WELL_S, "redundancy")


def measure(cluster: Contestant, blip: faults.Fault) -> list[bool]:
    """Returns for each run whether the primary was demoted, or has stopped waiting for its standby."""
    workload.begin(cluster)
    changed = []
    for run in range(RUNS):
        cluster.prepare(run, fails_over=True)
        primary, _ = await_that(cluster.redundant_pair, WELL_S, "redundancy")
        # The fault comes at any moment of the cluster manager's loops.
        time.sleep(random.uniform(3, 7))
        roles = set(cluster.rows(primary, _ROLES))
        with cluster.inject(blip, primary):
            end = clock.now() + WATCHED_S
        while clock.now() < end:
            roles.update(cluster.rows(primary, _ROLES) or [None])
            time.sleep(0.2)
        changed.append(len(roles) > 1)
    return changed
