"""The cost of each site on a shared witness, and the capacities that the manual derives from it."""

import json
import os
import sys
import time
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest
from bench.test_witness_footprint import CARD_AMPLIFICATION, CARD_CYCLES, TOLERANCE, ip_bytes, number_in, written_bytes
from framework.network import Network
from framework.paths import ROOT
from framework.patroni.disk import Disk
from framework.patroni.host import STORE_DIR, WITNESS_CONFIG
from framework.patroni.options import NEWEST
from framework.patroni.sites import SiteServers
from framework.patroni.witness_machine import WitnessMachine
from framework.process import Process, await_that

PAGE = "src/manual/many-sites.md"
#: The columns of the manual's table.
COUNTS = (1, 30)
MEASURED_S = 60
#: Batches begin 5 s after the last change of a key (S32).
SETTLING_S = 10
README_ENTRIES_PER_S = 2.8
DISK, TRAFFIC, SYNCS = "disk writes, MB/h", "traffic, kB/s", "fsyncs a second"


def published(row, count):
    earlier_columns = r"[\d.]+ \| " * COUNTS.index(count)
    return number_in(PAGE, rf"\| {row} \| {earlier_columns}([\d.]+) ")


def clusters(witness):
    page = witness.get("status.json", timeout_s=30)
    return json.loads(page)["status"]["clusters"] if page else []


def await_all(witness, count, condition):
    await_that(lambda: sum(map(condition, clusters(witness))) == count, 300, witness.log.read_text, every_s=2)


@contextmanager
def hosts_of_sites(folder):
    """Yields a witness with a disk, and the servers of its sites. Nothing runs yet."""
    with Network("m") as network, ExitStack() as stack:
        witness = WitnessMachine("witness", network.machine("witness", 13), folder / "witness", print, NEWEST, "rust")
        stack.enter_context(closing(witness))
        Disk(witness.host, also=(STORE_DIR,))
        yield witness, stack.enter_context(closing(SiteServers(witness.machine, folder)))


def start(witness, servers, count, folder):
    """Starts the sites from `site1` on, and waits until each has a Yes."""
    sites = [servers.generate(f"site{number}", number) for number in range(1, count + 1)]
    configs = [json.loads((site / "witness/pg-witness.json").read_text()) for site in sites]
    witness.host.install(WITNESS_CONFIG, json.dumps({**configs[0], "clusters": [it["clusters"][0] for it in configs]}))
    witness.start()
    servers.start(*sites)
    await_all(witness, count, lambda it: bool(it["raft"] and it["raft"]["votes"] and it["raft"]["quorum"]))
    command = [sys.executable, Path(__file__).with_name("idle_patronis.py"), count]
    Process(command, folder / "patronis.log", servers.machine, env={"PYTHONPATH": str(ROOT / "tests")})
    await_all(witness, count, lambda it: it["failover"]["answer"] == "yes")


def measure(witness, count):
    """Returns the figures of one site, and the memory and open files of the process."""
    process = witness.program.process

    def raft_counters():
        rafts = [it["raft"] for it in clusters(witness)]
        return time.monotonic(), sum(it["last-index"] for it in rafts), sum(it["disk"]["syncs"] for it in rafts)

    def counters():
        return time.monotonic(), process.cpu_s(), written_bytes(witness.data), ip_bytes(process)

    def rates(before, after):
        seconds, *amounts = (end - begin for begin, end in zip(before, after))
        return [it / seconds / count for it in amounts]

    witness.host.shell(f"sync -f {STORE_DIR}")
    # The requests for the status are not part of the CPU time.
    raft_before, before = raft_counters(), counters()
    time.sleep(MEASURED_S)
    (cpu, written, traffic), (entries, syncs) = rates(before, counters()), rates(raft_before, raft_counters())
    return {
        "entries a second": entries,
        SYNCS: syncs,
        DISK: written / 1e6 * 3600,
        TRAFFIC: traffic / 1e3,
        "CPU, s/h": cpu * 3600,
        "RSS of all, MB": process.rss_kib() * 1024 / 1e6,
        "open files of all": len(os.listdir(f"/proc/{process.pid}/fd")),
        "load": os.getloadavg()[0],
    }


@pytest.mark.benchmark
@pytest.mark.timeout(900)
@pytest.mark.parametrize("count", COUNTS)
def test_site_capacity(count, tmp_path, record_property):
    with hosts_of_sites(tmp_path) as (witness, servers):
        start(witness, servers, count, tmp_path)
        # A witness that has won the first election returns the leadership after a minute.
        await_all(witness, count, lambda it: it["failover"]["answer"] == "yes" and it["raft"]["state"] == "follower")
        time.sleep(SETTLING_S)
        figures = measure(witness, count)
    for row, figure in figures.items():
        record_property(row, round(figure, 2))
    print(figures)
    assert figures["entries a second"] == pytest.approx(README_ENTRIES_PER_S, rel=0.15)
    for row in SYNCS, DISK, TRAFFIC:
        assert figures[row] == pytest.approx(published(row, count), rel=TOLERANCE), row


@pytest.mark.parametrize("card_gb", [64, 128, 256])
def test_sites_on_a_card_follow_from_the_measurement(card_gb):
    endured_mb = 1e3 * card_gb * CARD_CYCLES / CARD_AMPLIFICATION
    hourly_mb = number_in(PAGE, r"assumes the (\d+) MB an hour")
    assert hourly_mb == number_in("tests/bench/RESULTS.md", rf"\| {DISK} \| (\d+) ")
    assert number_in(PAGE, rf"card of {card_gb} GB \| (\d+) ") == endured_mb // (hourly_mb * 24 * 365 * 5)
