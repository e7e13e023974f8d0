"""The README's cluster with a distant witness: its failover times, and the status's estimate of them."""

import os
import random
import re
from collections.abc import Callable
from contextlib import nullcontext
from statistics import median

import pytest
from framework import clock
from framework.paths import ROOT
from framework.patroni import early_release, faults
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.cuts import await_whole
from framework.patroni.failover_time import first_commit
from framework.patroni.options import LIGHT
from framework.patroni.scenario import rotate, scenario
from framework.patroni.trouble import cluster, page
from framework.slow_disk import slow_syncs

README_CLUSTER = {**LIGHT, "fast_failover": True, "stall_failover": True, "tier": "benchmark"}
#: The rows of the manual's table, each with its round trip in milliseconds and the seconds of a sync.
LINKS = {
    "no delay": (0, 0),
    "round trip of 150 ms": (150, 0),
    "round trip of 300 ms": (300, 0),
    "round trip of 500 ms": (500, 0),
    "no delay, fsync of 0.5 s": (0, 0.5),
}
#: Fast failover acts three times in 15 minutes.
RUNS = 3
#: Each estimate, and the published median, may differ from the measured median by this fraction.
TOLERANCE = 0.25
SLOW_MS, CONGESTED_MS, CONGESTED_S = 700, 2000, 60


def published_median_s(link: str) -> float:
    text = (ROOT / "src/manual/distant-witness.md").read_text()
    [seconds] = re.findall(rf"^\| {link} \| ([\d.]+) / ", text, re.MULTILINE)
    return float(seconds)


def set_round_trip(s: Cluster, ms: int) -> None:
    s.step(f"the round trip to the witness is {ms} ms")
    s.witness.machine.move_away(ms, 0, s.folder / "link.log")


def cut_power(s: Cluster, meanwhile: Callable[[], object] = lambda: None) -> float:
    """Returns the seconds from a power cut of the primary to the next commit through HAProxy."""
    # The fault comes at any moment of Patroni's loop.
    s.proxied.await_writes(random.randint(1, 10))
    old = s.await_well()
    with faults.POWER_CUT(s, old):
        failed = s.steps[-1][0]
        meanwhile()
        return round(first_commit(s.proxied, s.other(old), failed) - failed, 1)


@scenario(**README_CLUSTER, link=list(LINKS), leader=rotate("primary", "standby"))
def test_estimate_matches_the_failover_time(s: Cluster, link: str, leader: str) -> None:
    round_trip_ms, sync_s = LINKS[link]
    set_round_trip(s, round_trip_ms)
    s.seen = {"seconds": [], "estimates": [], "load": []}

    def estimates_s() -> list[float]:
        states = [early_release.state(s, host) for host in s.members.values()]
        # The status takes up to three minutes to notice a new delay.
        words = "slow replies" if round_trip_ms or sync_s else ""
        is_settled = all(it.get("armed") and words in it["sentence"] for it in states)
        return [it["expected-ms"] / 1000 for it in states] if is_settled else []

    with slow_syncs(s.witness.program.process, sync_s) if sync_s else nullcontext():
        for _ in range(RUNS):
            await_whole(s)
            s.give_raft_to(s.in_role(leader).name)
            early_release.await_reason(s, "armed")
            s.seen["estimates"] += await_that(estimates_s, 200, "an estimate on every host", every_s=1)
            s.seen["seconds"].append(cut_power(s))
            s.seen["load"].append(round(os.getloadavg()[0], 1))
    assert max(s.seen["seconds"]) < s.timing["ttl"], f"a failover has waited for the ttl: {s.seen}"
    for seconds in (*s.seen["estimates"], published_median_s(link)):
        assert seconds == pytest.approx(median(s.seen["seconds"]), rel=TOLERANCE), s.seen


@scenario(**README_CLUSTER, raft_leader="primary")
def test_slow_witness_is_not_called_unreachable(s: Cluster) -> None:
    def is_slow_everywhere() -> bool:
        texts = [page(s, "status.txt", host) for host in s.members.values()]
        return all("SLOW" in it and not re.search("DOWN|unreachable", it) for it in texts)

    early_release.await_reason(s, "armed")
    set_round_trip(s, SLOW_MS)
    await_that(is_slow_everywhere, 60, lambda: page(s, "status.txt", s.standby()), every_s=1)
    for _ in range(10):
        s.endure(2)
        assert is_slow_everywhere(), [page(s, "status.txt", host) for host in s.members.values()]
    s.seen = {"verdicts": [cluster(s, host)["failover"]["sentence"] for host in s.members.values()]}
    s.seen["seconds"] = cut_power(s)
    set_round_trip(s, 0)


@scenario(**README_CLUSTER, peer="etcd", raft_leader="primary", loss=["primary crash", "standby crash", "standby stop"])
def test_congested_link_stops_writes_only_if_a_server_is_lost(s: Cluster, loss: str) -> None:
    role, how = loss.split()
    server = s.in_role(role)
    set_round_trip(s, CONGESTED_MS)
    s.endure(s.timing["ttl"])
    assert not s.was_demoted() and s.outage_s() < s.timing["loop_wait"]
    lost = clock.now()
    getattr(server, how)()
    s.endure(CONGESTED_S)
    relieved = clock.now()
    set_round_trip(s, 0)
    resumed = first_commit(s.proxied, s.other(server), relieved)
    s.seen = {"longest gap": round(s.proxied.longest_silence_s(lost - 1), 1), "resumed": round(resumed - relieved, 1)}
    server.start()
