"""The witness is needed while each of its syncs takes a second or more (S22, S23). The controller
never syncs, so there is nothing to compare."""

import random
from collections.abc import Iterator
from contextlib import contextmanager

from framework.slow_disk import slow_syncs

from .. import cuts
from ..cluster import Stereo, await_that
from ..scenario import scenario
from .lines import line_cut

SLOW = {"timing": ("30/10/10",), "synchronous": (False,), "prepare": cuts.prepare, "only_ours": True}


@contextmanager
def worn_card(s: Stereo, sync_s: float) -> Iterator[None]:
    s.step(f"{s.witness}: each sync takes {sync_s} s")
    with slow_syncs(s.witness.program.process, sync_s) as syncs:
        # The first shows that the disk is slow; by the fourth the votes are written ahead.
        await_that(lambda: syncs() >= 4, 60, "the witness to sync", every_s=0.5)
        # Syncs follow Patroni's writes, but the fault is to come at any moment of its loop.
        s.endure(random.uniform(0, s.timing["loop_wait"]))
        yield


@scenario(**SLOW, raft=("primary", "standby"), expect=cuts.expect,
          cut=(cuts.Cut("primary", "standby", one_way=False),), sync_s=(1.2, 3))
def slow_disk_and_cut_line(s: Stereo, cut: cuts.Cut, sync_s: float) -> None:
    with worn_card(s, sync_s):
        line_cut(s, cut)


@scenario(**SLOW, raft=("primary",), sync_s=(1.2, 3))
def slow_disk_and_power_cut(s: Stereo, sync_s: float) -> None:
    old = s.primary()
    with worn_card(s, sync_s):
        old.crash()
        s.await_failover(old)
    old.start()
