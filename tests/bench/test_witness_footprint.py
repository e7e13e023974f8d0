"""The memory, CPU time, disk writes and traffic of the witness in the README's cluster, and of etcd in its place."""

import os
import re
import time
from pathlib import Path

import pytest
from framework.paths import ROOT
from framework.patroni import early_release, stalls
from framework.patroni.cluster import Cluster
from framework.patroni.disk import Disk
from framework.patroni.host import STORE_DIR
from framework.patroni.node import STORE_PORT
from framework.patroni.options import LIGHT
from framework.patroni.shorter_timers import TUNED, UNTUNED, tune
from framework.process import Process

MEASURED_S = 180
ETHERNET_HEADER_BYTES, SECTOR_BYTES = 14, 512
#: A measurement may differ from the published figure by this fraction. CPU time depends too much on the host.
TOLERANCE = 0.25
RSS, CPU, DISK, TRAFFIC = "RSS, MB", "CPU, s/h", "disk writes, MB/h", "traffic, kB/s"
#: The assumptions of `src/appliance/host/wear.rs`.
CARD_CYCLES, CARD_AMPLIFICATION = 1_000, 20


def number_in(file: str, pattern: str) -> float:
    [found] = re.findall(pattern, " ".join((ROOT / file).read_text().split()))
    return float(found)


def published(row: str) -> float:
    return number_in("tests/bench/RESULTS.md", rf"\| {row} \| ([\d.]+) ")


def ip_bytes(process: Process) -> int:
    """Returns the size of all packets that the host of `process` has received and sent."""
    counters = Path(f"/proc/{process.pid}/net/dev").read_text().partition("eth0:")[2].split()
    return sum(int(counters[at]) - ETHERNET_HEADER_BYTES * int(counters[at + 1]) for at in (0, 8))


def written_bytes(directory: Path) -> int:
    """Returns the writes to the block device of `directory`, including those of the file system's journal."""
    device = directory.stat().st_dev
    return SECTOR_BYTES * int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6])


def measure(kind: str, tuning: str = UNTUNED) -> dict[str, float]:
    with Cluster(**LIGHT, witness=kind, fast_failover=True, stall_failover=True, clients=("proxied",)) as s:
        # Patroni would otherwise choose the third etcd server in some runs, and add its requests to the figures.
        for node in s.nodes.values():
            s.witness.machine.close_port(STORE_PORT, node.machine, "reject")
        Disk(s.witness.host, also=(STORE_DIR,))
        s.start()
        tune(s, tuning)
        s.give_raft_to(s.await_well().name)
        if s.witness.ours:
            early_release.await_reason(s, "armed")
            stalls.await_reason(s, "armed")
        process, leadership = s.witness.program.process, s.leadership()

        def counters() -> tuple[float, ...]:
            return time.monotonic(), process.cpu_s(), written_bytes(s.witness.data), ip_bytes(process)

        s.witness.host.shell(f"sync -f {STORE_DIR}")
        before = counters()
        s.endure(MEASURED_S)
        seconds, cpu_s, written, traffic = (end - start for start, end in zip(before, counters()))
        assert s.leadership() == leadership, "a Raft election has disturbed the measurement"
        return {
            RSS: process.rss_kib() * 1024 / 1e6,
            CPU: cpu_s / seconds * 3600,
            DISK: written / 1e6 / seconds * 3600,
            TRAFFIC: traffic / 1e3 / seconds,
        }


@pytest.mark.benchmark
@pytest.mark.timeout(2 * MEASURED_S + 600)
def test_witness_footprint(record_property) -> None:
    ours, etcd = measure("rust"), measure("etcd")
    for row in ours:
        record_property(row, round(ours[row], 1))
        record_property(f"etcd: {row}", round(etcd[row], 1))
    for row in (RSS, DISK, TRAFFIC):
        assert ours[row] == pytest.approx(published(row), rel=TOLERANCE), row


@pytest.mark.benchmark
@pytest.mark.timeout(MEASURED_S + 600)
def test_witness_footprint_with_shorter_timers(record_property) -> None:
    tuned = measure("rust", TUNED)
    for row in (DISK, TRAFFIC):
        record_property(row, round(tuned[row], 1))
        assert tuned[row] == pytest.approx(published(row), rel=TOLERANCE), row


def test_recommended_card_lasts_five_years() -> None:
    page = "src/manual/appliance.md"
    endured_mb = 1e3 * number_in(page, r"card of at least (\d+) GB") * CARD_CYCLES / CARD_AMPLIFICATION
    hourly_mb = number_in("src/manual/many-sites.md", r"\| one healthy site \| ([\d.]+) ")
    assert 5 <= number_in(page, r"estimated (\d+) years") == endured_mb // (hourly_mb * 24 * 365)


def test_monthly_traffic_follows_from_the_measurement() -> None:
    stated = number_in("src/manual/distant-witness.md", r"(\d+) GB a month")
    assert stated == round(published(TRAFFIC) * 86_400 * 30 / 1e6)
