"""Patroni's rewind and base backup outlast a network outage, but not a reboot of their source."""

import re
import signal

from framework.patroni import faults
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.host import SCOPE
from framework.patroni.node import POSTGRES_PORT, Node
from framework.patroni.options import LIGHT
from framework.patroni.parts import signal_all
from framework.patroni.scenario import rotate, scenario

OUTAGE_S = 240
#: The kernel retransmits at least this often.
RETRANSMISSION_S = 120
#: Two of the wrappers' keepalive probes.
PROBES_S = 20


def processes(node: Node, name: str) -> set[int]:
    listed = node.host.shell(f"ps -o pid=,comm= -p {','.join(map(str, node.machine.pids()))}", check=False).stdout
    return {int(line.split()[0]) for line in listed.splitlines() if line.split()[1] == name}


def received(node: Node) -> int:
    """Returns the most bytes that one connection to PostgreSQL has received."""
    words = node.host.shell(f"ss -Htni dport = :{POSTGRES_PORT}").stdout.split()
    return max((int(it.partition(":")[2]) for it in words if it.startswith("bytes_received:")), default=0)


def begin_slow_copy(s: Cluster, tool: str) -> tuple[Node, Node]:
    """Returns the source and the target while `tool` is copying. A slow link stands for a large database."""
    source, target = s.primary(), s.standby()
    if tool == "pg_rewind":
        source, target = target, source
        with faults.UNPLUGGED(s, target):
            s.await_failover(target)
            target.crash()
    limit = f"tcp sport {POSTGRES_PORT} limit rate over 200 kbytes/second drop"
    target.machine.run("nft", f"add rule inet cut any_in {limit}")
    if tool == "pg_rewind":
        target.start()
    else:
        s.patronictl("reinit", "--force", SCOPE, target.name)
    await_that(lambda: processes(target, tool) and received(target) > 1_000_000, 120, s.describe, every_s=1)
    return source, target


def stop_senders(source: Node, target: Node) -> list[int]:
    """Stops the backends of the copy, and waits until all their data is acknowledged, when the keepalive begins."""

    def sockets() -> str:
        return str(source.host.shell(f"ss -Htnp sport = :{POSTGRES_PORT} dst {target.machine.address}").stdout)

    senders = [int(it) for it in re.findall(r"pid=(\d+)", sockets())]
    assert senders
    signal_all(senders, signal.SIGSTOP)
    await_that(lambda: all(line.split()[2] == "0" for line in sockets().splitlines()), 120, sockets, every_s=1)
    return senders


@scenario(**LIGHT, clients=("local",), tool=["pg_rewind", "pg_basebackup"], source_is=rotate("sending", "silent"))
def test_copy_survives_a_network_outage(s: Cluster, tool: str, source_is: str) -> None:
    source, target = begin_slow_copy(s, tool)
    copiers = processes(target, tool)
    senders = stop_senders(source, target) if source_is == "silent" else []
    with faults.UNPLUGGED(s, target):
        for elapsed_s in range(10, OUTAGE_S + 1, 10):
            s.endure(10)
            assert processes(target, tool) == copiers, f"{tool} ended within {elapsed_s} s"
    signal_all(senders, signal.SIGCONT)
    s.await_well(RETRANSMISSION_S + 60)
    log = target.log.read_text()
    assert f"{tool}: error" not in log and "Failed to rewind" not in log, log[-3000:]


@scenario(**LIGHT, clients=("local",), tool=["pg_rewind", "pg_basebackup"], ends_degraded=True)
def test_copy_ends_when_its_source_has_rebooted(s: Cluster, tool: str) -> None:
    source, target = begin_slow_copy(s, tool)
    with faults.POWER_CUT(s, source):
        faults.forget_connections(source, target)
        s.endure(PROBES_S)
        assert f"{tool}: error" not in target.log.read_text()
    await_that(lambda: f"{tool}: error" in target.log.read_text(), PROBES_S, s.describe)
