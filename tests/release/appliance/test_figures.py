"""The manual's table of the cards' figures: `pytest -rP --published` shows it, as measured here,
and what it promises is held."""

import json
import re
from datetime import datetime

import pytest
from release.appliance.guest import PCS, PIS, on
from framework.process import await_that

pytestmark = pytest.mark.timeout(1800)


def when(line):
    return datetime.fromisoformat(line.split()[0]).timestamp()


@on("x86", "secure", "vmware", *PCS, "arm64", "virt", *PIS, "raspi3b, parallel cores")
def test_start_and_memory(booted, request):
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

    def used():
        return int(re.search(r"^(\d+) of \d+ MB of memory in use$", witness.page("/diagnose.txt"), re.M)[1])

    # The kernel gives back what its start has used only some seconds after it.
    await_that(lambda: used() < 45, 30, lambda: f"less memory to be in use than {used()} MB")
    rss = json.loads(witness.page("/status.json"))["status"]["watcher"]["memory-bytes"]
    print(f"{request.node.callspec.params['booted']}: kernel to first Raft message {uptime:.1f} s "
          f"({cpu_s:.1f} s of the emulator's CPU, firmware included), "
          f"{used()} MB in use, RSS of the witness {rss / 1e6:.1f} MB")
    assert re.search(r"written to the card: \d+ MB\n", witness.page("/diagnose.txt"))
    assert rss < 8_000_000
    assert uptime <= 10
