"""The cost of the sites of a shared witness, and the capacities that the manual derives from it."""

import json
import os
import subprocess
import time
from contextlib import ExitStack, closing, contextmanager, nullcontext

import pytest
from bench.test_distant_witness import cut_power
from bench.test_witness_footprint import CARD_AMPLIFICATION, CARD_CYCLES, TOLERANCE, ip_bytes, number_in, written_bytes
from e2e.failover.test_rolling_upgrade import PreviousRelease
from e2e.raft.attack import Slowed
from framework.network import Network
from framework.patroni import early_release, failover_time, faults
from framework.patroni.cuts import await_whole
from framework.patroni.disk import Disk
from framework.patroni.host import DATABASE_DISK, STORE_DIR, WITNESS_CONFIG
from framework.patroni.options import LIGHT, NEWEST, Addon
from framework.patroni.scenario import scenario
from framework.patroni.sites import SiteServers
from framework.patroni.witness_machine import WitnessMachine
from framework.process import await_that
from framework.slow_disk import slow_syncs

PAGE = "src/manual/many-sites.md"
SITES = 100
MEASURED_S = 60
#: The witness rests 5 s after the last change of a key (S32).
SETTLING_S = 10
README_CLUSTER = {**LIGHT, "fast_failover": True, "stall_failover": True, "tier": "benchmark"}
#: The seconds of a sync on a good card and on a poor one.
CARDS_S = [0.015, 0.15]
#: Fast failover acts three times in 15 minutes.
RUNS = 3


class Card(Addon):
    """The witness's state is on ext4 with the mount options of the appliance."""

    def prepare_host(self, member):
        if member.name == "witness":
            Disk(member.host, also=(STORE_DIR,))
            member.host.shell(f"mount -o remount,noatime,commit=120 {DATABASE_DISK}")


def clusters(witness):
    page = witness.get("status.json", timeout_s=30)
    return json.loads(page)["status"]["clusters"] if page else []


def await_all(witness, count, condition):
    await_that(lambda: sum(map(condition, clusters(witness))) == count, 300, witness.log.read_text, every_s=2)


def votes(cluster):
    return bool(cluster["raft"] and cluster["raft"]["votes"] and cluster["raft"]["quorum"])


def is_idle(cluster):
    """A witness that has won an election returns the leadership after a minute."""
    return cluster["failover"]["answer"] == "yes" and cluster["raft"]["state"] == "follower"


@contextmanager
def hosts_of_sites(folder):
    """Yields a witness with a disk, and the servers of its sites. Nothing runs yet."""
    with Network("m") as network, ExitStack() as stack:
        witness = WitnessMachine("witness", network.machine("witness", 13), folder / "witness", print, NEWEST, "rust")
        stack.enter_context(closing(witness))
        Disk(witness.host, also=(STORE_DIR,))
        yield witness, stack.enter_context(closing(SiteServers(witness.machine, folder)))


def start(witness, servers, count):
    """Adds the sites from `site1` on to the witness's file, and waits until each has a Yes."""
    sites = [servers.generate(f"site{number}", number) for number in range(1, count + 1)]
    configs = [json.loads((site / "witness/pg-witness.json").read_text()) for site in sites]
    config = json.loads(witness.config.read_text()) if witness.running else {**configs[0], "clusters": []}
    config["clusters"] += [it["clusters"][0] for it in configs]
    witness.host.install(WITNESS_CONFIG, json.dumps(config))
    witness.restart() if witness.running else witness.start()
    servers.start(*sites)
    await_all(witness, len(config["clusters"]), votes)
    servers.run_patronis(count)
    await_all(witness, len(config["clusters"]), lambda it: it["failover"]["answer"] == "yes")


def measure(s, meanwhile=None):
    """Returns the figures of the whole witness, and the traffic of one site."""
    process, count = s.witness.program.process, len(clusters(s.witness))

    def counters():
        return time.monotonic(), process.cpu_s(), written_bytes(s.witness.data), ip_bytes(process)

    s.witness.host.shell(f"sync -f {STORE_DIR}")
    s.endure(SETTLING_S)
    before = counters()
    while time.monotonic() < before[0] + MEASURED_S:
        meanwhile() if meanwhile else s.endure(1)
    seconds, cpu, written, traffic = (end - begin for begin, end in zip(before, counters()))
    return {
        "MB/h": round(written / 1e6 / seconds * 3600, 1),
        "kB/s": round(traffic / 1e3 / seconds / count, 2),
        "CPU, s/h": round(cpu / seconds * 3600),
        "RSS, MB": round(process.rss_kib() * 1024 / 1e6, 1),
        "open files": len(os.listdir(f"/proc/{process.pid}/fd")),
        "load": round(os.getloadavg()[0], 1),
    }


def assert_published(s):
    for row, figures in s.seen.items():
        for column, name in enumerate(("MB/h", "kB/s") if isinstance(figures, dict) else ()):
            stated = number_in(PAGE, rf"\| {row} \| " + r"[\d.]+ \| " * column + r"([\d.]+) ")
            assert figures[name] == pytest.approx(stated, rel=TOLERANCE), s.seen


@scenario(**README_CLUSTER, addons=(Card,), raft_leader="primary")
def test_costs_of_one_site(s):
    def pause_member():
        with faults.DCS_FROZEN(s, s.standby()):
            time.sleep(0.25)
        time.sleep(8.75)

    standby = s.standby()
    early_release.await_reason(s, "armed")
    s.seen["one healthy site"] = measure(s)
    s.seen["one site with a pausing server"] = measure(s, pause_member)
    with faults.POWER_CUT(s, standby):
        s.endure(s.timing["ttl"])
        s.seen["one site with a server down"] = measure(s)
    await_whole(s)
    standby.machine.move_away(120, 0, s.folder / "link.log")
    s.seen["one site with a distant server"] = measure(s)
    assert_published(s)


@scenario(**README_CLUSTER, addons=(Card,), raft_leader="primary")
def test_costs_of_many_sites_and_a_failover_while_all_wake(s):
    s.held.append(servers := SiteServers(s.witness.machine, s.folder))
    start(s.witness, servers, SITES)
    await_all(s.witness, SITES + 1, is_idle)
    s.seen[f"{SITES + 1} healthy sites"] = measure(s)
    for sync_s in (0, *CARDS_S):
        await_whole(s)
        s.give_raft_to(s.await_well().name)
        await_all(s.witness, SITES + 1, lambda it: it["failover"]["answer"] == "yes")
        early_release.await_reason(s, "armed")
        s.endure(SETTLING_S)
        with slow_syncs(s.witness.program.process, sync_s) if sync_s else nullcontext():
            s.seen[f"failover with syncs of {sync_s} s"] = cut_power(s, lambda: servers.kill("pg2"))
        await_all(s.witness, SITES + 1, votes)
        servers.resume("pg2")
    # The witness runs for a quarter of the time, which stands for the cores of a Raspberry Pi 4. During that time it
    # must not compete with the servers of all sites.
    began = time.monotonic()
    s.witness.restart()
    process = s.witness.program.process
    subprocess.run(["chrt", "--all-tasks", "--rr", "--pid", "1", str(process.pid)], check=True)
    with Slowed(process.pid):
        await_all(s.witness, SITES + 1, votes)
    s.seen["seconds of a restart on a slow CPU"] = round(time.monotonic() - began, 1)
    s.seen["CPU seconds of that restart"] = round(process.cpu_s(), 1)
    assert_published(s)


@scenario(**README_CLUSTER, sync_s=CARDS_S, version="this")
@scenario(**README_CLUSTER, sync_s=CARDS_S, version="previous", addons=(PreviousRelease,))
def test_failover_with_a_slow_card(s, sync_s, version):
    """The primary leads Raft, so the election and the handover both need the witness's card."""
    runs = []
    with slow_syncs(s.witness.program.process, sync_s):
        for _ in range(RUNS):
            await_whole(s)
            s.give_raft_to(s.await_well().name)
            s.endure(SETTLING_S)
            failover_time.measure(s, faults.POWER_CUT, "primary", is_fast=True)
            runs.append(s.seen)
    s.seen = {step: [it.get(step) for it in runs] for step in ("elected", "released", "commit", "load")}
    assert max(s.seen["commit"]) < s.timing["ttl"], version


@pytest.mark.parametrize("card_gb", [32, 64])
def test_life_of_a_card_follows_from_the_measurement(card_gb):
    endured_mb = 1e3 * card_gb * CARD_CYCLES / CARD_AMPLIFICATION
    hourly_mb = [
        number_in(PAGE, rf"\| {row} \| ([\d.]+) ") for row in (r"101 healthy sites", "one site with a server down")
    ]
    years = [number_in(PAGE, rf"card of {card_gb} GB \| {earlier}(\d+) ") for earlier in ("", r"\d+ \| ")]
    assert years == [endured_mb // (it * 24 * 365) for it in hourly_mb]
