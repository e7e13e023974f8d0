"""The witness is needed while each of its syncs takes a second or more (S22, S23). The controller
never syncs, so there is nothing to compare."""

import random
from collections.abc import Iterator
from contextlib import contextmanager

from framework import clock
from framework.patroni import cuts
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.failover_time import first_commit
from framework.patroni.options import DEFAULT_TIMERS, EXISTING
from framework.patroni.scenario import rotate, scenario
from framework.slow_disk import slow_syncs

from .test_lines import cut_link

SLOW = {**EXISTING, "frugal": True, "synchronous": False}


@contextmanager
def worn_card(s: Cluster, sync_s: float) -> Iterator[None]:
    s.step(f"{s.witness}: each sync takes {sync_s} s")
    with slow_syncs(s.witness.program.process, sync_s) as syncs:
        # The first shows that the disk is slow; by the fourth the votes are written ahead.
        await_that(lambda: syncs() >= 4, 60, "the witness to sync", every_s=0.5)
        # Syncs follow Patroni's writes, but the fault is to come at any moment of its loop.
        s.endure(random.uniform(0, s.timing["loop_wait"]))
        yield


@scenario(**SLOW, timers=DEFAULT_TIMERS, leader=rotate("primary", "standby"), sync_s=[1.2, 3])
def test_slow_disk_and_cut_line(s: Cluster, leader: str, sync_s: float) -> None:
    cuts.prepare(s, leader, standby_may_ask=leader != "standby")
    with worn_card(s, sync_s):
        cut_link(s, "primary and standby")


@scenario(**SLOW, sync_s=1.2, tier="default")
@scenario(**SLOW, sync_s=3, timers=DEFAULT_TIMERS)
def test_slow_disk_and_power_cut(s: Cluster, sync_s: float) -> None:
    cuts.prepare(s, "primary")
    old = s.primary()
    with worn_card(s, sync_s):
        old.crash()
        # After the key has expired, the standby needs up to three cycles, and seven consecutive syncs.
        s.await_failover(old, limit_s=34.4 if sync_s == 1.2 else None)
    old.start()


@scenario(**SLOW)
def test_slow_disk_and_raft_leader_with_a_late_clock(s: Cluster) -> None:
    """By the standby's clock, the leader key would last another hour. The witness must expire it (S8)."""
    s.give_raft_to("witness")
    standby = s.standby()
    standby.patroni.clock_ahead_s = -3600
    standby.patroni.stop()
    standby.patroni.start()
    s.await_well()
    s.give_raft_to(standby.name)
    old = s.await_well()
    with worn_card(s, 1.2):
        old.crash()
        s.await_failover(old, limit_s=60)
    assert s.witness.said("lets keys outlive their ttl")
    # As Raft leader, the other Patroni would expire each key of this one at once: see raft-setup.md.
    standby.patroni.clock_ahead_s = 0
    standby.patroni.stop()
    standby.patroni.start()
    first_commit(s.application, standby, clock.now())
    old.start()
