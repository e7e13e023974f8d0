"""The gain and the price of the sizing: CPU time and WAL of a write load, and the failovers after it."""

import os
import re
from pathlib import Path

from framework import clock, paths
from framework.patroni import early_release, faults, services
from framework.patroni.administration import await_redundancy, sql
from framework.patroni.archiving import start_pgbench
from framework.patroni.cluster import Cluster
from framework.patroni.failover_time import first_commit
from framework.patroni.host import with_memory
from framework.patroni.node import Node
from framework.patroni.options import LIGHT, Addon
from framework.patroni.scenario import scenario

#: A database of about 1 GB.
SCALE = 70
LOAD_S, RATE = 60, 400
#: The values that replace those of the script on a host with 16 GB of memory and over 64 GB of disk.
SIZES: dict[str, dict[str, str | int]] = {
    "generated": {},
    "smallest": {
        "shared_buffers": "128MB",
        "max_wal_size": "1GB",
        "max_connections": 100,
    },
    "hand-tuned": {"shared_buffers": "4GB", "max_wal_size": "8GB"},
}


class Large(Addon):
    """Gives each server 16 GB of memory, and a directory on this machine's disk."""

    def prepare_host(self, member):
        if isinstance(member, Node):
            disk = member.folder / "disk"
            member.host.shell(f"""set -e; {with_memory(16384, "/var/lib/meminfo")}
                install -d -o postgres {disk}; mount --bind {disk} /var/lib/postgresql""")


def cpu_s(s: Cluster) -> float:
    """Returns the CPU time of both servers, including the sessions that have ended."""
    ticks = 0
    for pid in (pid for node in s.nodes.values() for pid in node.machine.pids()):
        try:
            ticks += sum(map(int, Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15]))
        except FileNotFoundError:
            continue
    return ticks / os.sysconf("SC_CLK_TCK")


def position(s: Cluster) -> int:
    return int(sql(s.primary(), "SELECT pg_current_wal_lsn() - '0/0'"))


def pgbench(s: Cluster, *options: str) -> str:
    conninfo = s.proxied.conninfo_file.read_text()
    return str(s.outside.run(paths.POSTGRES_BIN / "pgbench", *options, conninfo, capture_output=True, text=True).stdout)


def measure_load(s: Cluster) -> None:
    pgbench(s, "--initialize", "--quiet", "--init-steps=dtGp", f"--scale={SCALE}")
    sql(s.primary(), "VACUUM ANALYZE", "CHECKPOINT", database=s.database)
    await_redundancy(s)
    cpu, wal = cpu_s(s), position(s)
    report = pgbench(s, "--no-vacuum", "--builtin=simple-update", "--client=8", f"--time={LOAD_S}")
    count = int(re.findall(r"actually processed: (\d+)", report)[0])
    s.seen["tps"] = count // LOAD_S
    s.seen["CPU us"] = round((cpu_s(s) - cpu) / count * 1e6)
    s.seen["WAL bytes"] = (position(s) - wal) // count


def measure_event(s: Cluster, name: str) -> None:
    await_redundancy(s)
    early_release.await_reason(s, "armed")
    primary, standby, began = s.primary(), s.standby(), clock.now()
    if name == "switchover":
        s.switch_over(primary, standby)
    elif name == "maintain":
        services.run(s, primary, "pg-witness maintain")
    else:
        lost, survivor = (primary, standby) if "primary" in name else (standby, primary)
        with faults.POWER_CUT(s, lost):
            first_commit(s.proxied, survivor, clock.now() + 1)
        returned = clock.now()
        s.await_well(limit_s=300)
        await_redundancy(s)
        s.seen[f"{name}: redundancy"] = round(clock.now() - returned)
    s.proxied.await_writes(3)
    s.seen[name] = round(s.proxied.longest_silence_s(began - 2), 1)


@scenario(**LIGHT, fast_failover=True, stall_failover=True, addons=(Large,), tier="benchmark", size=list(SIZES))
def test_sizing(s: Cluster, size: str) -> None:
    s.seen = {}
    if SIZES[size]:
        s.apply({"postgresql": {"parameters": SIZES[size]}})
        for node in (s.primary(), s.standby()):
            s.patronictl("restart", "--force", "stereo", node.name)
            await_redundancy(s)
    assert sql(s.primary(), "SHOW max_wal_size") == SIZES[size].get("max_wal_size", "4GB"), "the disk is too small"
    measure_load(s)
    if size != "hand-tuned":
        options = ("--builtin=simple-update", "--client=4", f"--rate={RATE}", s.proxied.conninfo_file.read_text())
        start_pgbench(s.outside, s.folder, *options)
        for name in ("the primary loses power", "the standby loses power", "switchover", "maintain"):
            measure_event(s, name)
    print(size, s.seen)
