"""The manual's table of the cards' figures: `pytest -rP --published` shows it, as measured here,
and what it promises is held."""

import json
import re
from datetime import datetime

import pytest
from release.appliance.guest import BOOT_LIMIT_S, PCS, PIS, on
from framework.process import await_that

pytestmark = pytest.mark.timeout(1800)

MACHINES = ("x86", "secure", "vmware", *PCS, "arm64", "virt", *PIS, "raspi3b, parallel cores")


def when(line):
    return datetime.fromisoformat(line.split()[0]).timestamp()


def boot(booted):
    """Returns the seconds from the kernel's start to the first Raft connection, and the emulator's CPU seconds."""
    witness = booted.witness
    for node in booted.nodes:
        node.start()
    booted.await_leader(booted.nodes)
    witness.configure()
    witness.start()
    witness.await_line(" connected")
    cpu_s = witness.process.cpu_s()
    booted.settle()
    lines = witness.output().splitlines()
    at_work = next(line for line in lines if "makes progress" in line)
    first = next(line for line in lines if line.endswith(" connected"))
    uptime = float(re.search(r"([\d.]+) s after the kernel", at_work)[1]) + when(first) - when(at_work)
    return uptime, cpu_s


@pytest.mark.benchmark
@on(*MACHINES)
def test_connects_within_ten_seconds_of_the_kernel(booted):
    uptime, cpu_s = boot(booted)
    print(f"kernel to first Raft message {uptime:.1f} s ({cpu_s:.1f} s of the emulator's CPU, firmware included)")
    assert uptime <= 10


@on(*MACHINES)
def test_start_and_memory(booted, request):
    witness = booted.witness
    boot(booted)

    def used():
        return int(re.search(r"^(\d+) of \d+ MB of memory in use$", witness.page("/diagnose.txt"), re.M)[1])

    # The kernel gives back what its start has used only some seconds after it.
    await_that(lambda: used() < 45, BOOT_LIMIT_S, lambda: f"less memory to be in use than {used()} MB")
    rss = json.loads(witness.page("/status.json"))["status"]["watcher"]["memory-bytes"]
    print(f"{request.node.callspec.params['booted']}: {used()} MB in use, RSS of the witness {rss / 1e6:.1f} MB")
    assert re.search(r"written to the card: \d+ MB\n", witness.page("/diagnose.txt"))
    assert rss < 8_000_000
