"""What a heartbeat costs on a small board, in instructions, with the kernel's share. `pytest -rP`
shows it, for the manual's page on performance."""

import re
import subprocess
import time

import pytest
from release.appliance.guest import PORTS, on
from framework.paths import ROOT

from kit import build
from kit.common import target

pytestmark = pytest.mark.timeout(3600)


@pytest.fixture(scope="module", params=["aarch64", "armv7"])
def card(request, tmp_path_factory):
    """In place of every image: the Raspberry Pi's, with a program of 64 or of 32 bits. qemu has no
    64-bit processor without instructions for AES and SHA-2, so the program does not use them."""
    folder = tmp_path_factory.mktemp(request.param)
    subprocess.run([ROOT / "image/cards", "pi", "--program", build.soft(target(request.param)), "--to", folder],
                   check=True)
    return lambda _name: folder / "pg-witness-pi.img"


def heartbeats(cluster):
    """How many the leader has sent to the board, each of them in a segment. The connection is qemu's."""
    told = cluster.machine.run("ss", "-HOtnip", "dport", "=", f":{PORTS['a']}", capture_output=True, text=True)
    return max(int(count) for count in re.findall(r'"qemu.* data_segs_in:(\d+)', told.stdout))


@on("virt")
@pytest.mark.parametrize("password, most", [("secret", 150_000), (None, 100_000)])
def test_instructions_of_a_heartbeat(booted, request, password, most):
    """The emulated machine's clock counts instructions: each takes a nanosecond."""
    witness = booted.witness
    booted.password = password
    witness.more = ("-icount", "shift=0")
    for node in booted.nodes:
        node.start()
    witness.configure()
    witness.start()
    witness.await_line("this board is voting")
    booted.lead(booted.a)
    # What a start costs is over by then.
    time.sleep(30)

    def cpu_s():
        return float(re.search(r"^process_cpu_seconds_total (\S+)$", witness.page("/metrics"), re.M)[1])

    cpu, count = cpu_s(), heartbeats(booted)
    time.sleep(120)
    cpu, count = cpu_s() - cpu, heartbeats(booted) - count
    instructions = 1e9 * cpu / count
    print(f"{request.node.callspec.params['card']}, password {password}: {instructions:.0f} instructions a heartbeat, "
          f"{count / 120:.1f} heartbeats a second")
    assert booted.leader() is booted.a
    assert 20_000 < instructions < most
