"""Folders of a witness's state: how they are made, and what a program finds in one."""

import json
import shutil
import tarfile
import tempfile
from collections.abc import Iterator
from pathlib import Path

from framework.raft.harness import LIMIT_S, Cluster
from framework import paths
from framework.network import Machine, Network
from framework.process import await_that

from .releases import Facts


def made(cluster: Cluster) -> Iterator[str]:
    """Brings the witness's folder into one state after the other, and names each."""
    witness = cluster.witness
    witness.kill()
    yield "voter"

    witness.start()
    cluster.must_write(cluster.a, "/last", "x" * 200)
    cluster.settle()
    witness.kill()
    (log,) = (file for file in witness.data.glob("log-?") if b"/last" in file.read_bytes())
    written = log.read_bytes()
    log.write_bytes(written[:written.index(b"/last")].ljust(len(written), b"\0"))
    yield "torn"

    cluster.a.ask("compact")
    await_that(lambda: cluster.a.status()["log_len"] <= 3, LIMIT_S, cluster.describe)
    witness.wipe()
    witness.start()
    cluster.settle()
    witness.kill()
    yield "snapshot"

    # Without `b` nobody can show that the lost state held nothing more.
    cluster.b.kill()
    witness.wipe()
    witness.start()
    await_that(lambda: (witness.status() or {}).get("last_applied", 0) > 1, LIMIT_S, cluster.describe)
    witness.terminate()
    yield "recovering"


def pack(folder: Path, archive: Path) -> None:
    with tarfile.open(archive, "w:xz") as packed:
        packed.add(folder, ".")


def opened(archive: Path, within: Path, expected: Facts = frozenset()) -> Facts:
    """What a witness that reaches nobody knows from this state, once it has applied its log and
    knows what is `expected`."""
    with Network("state") as network, tempfile.TemporaryDirectory(dir=within) as folder, \
            Cluster(folder, network=network) as cluster:
        witness = cluster.witness
        shutil.unpack_archive(archive, witness.data)
        witness.start()
        await_that(lambda: "listening on" in witness.output(), LIMIT_S, witness.output)
        return await_that(lambda: (known := _known(witness.machine)) >= expected and known, LIMIT_S,
                          lambda: f"{expected - _known(witness.machine)}:\n{witness.output()}")


def _known(machine: Machine) -> Facts:
    status = machine.run(paths.pg_witness(), "status", "--json", check=False, capture_output=True, text=True)
    return told(status.stdout)


def told(status: str | None) -> Facts:
    """What a status in JSON says of the stored state; nothing until the log is applied."""
    (cluster,) = json.loads(status or "{}").get("status", {}).get("clusters") or [{}]
    raft = cluster.get("raft")
    if not raft or not 0 < raft["applied-index"] == raft["commit-index"]:
        return set()
    return {*(f"{key} {raft[key]}" for key in ("votes", "term", "last-index", "applied-index")),
            *(f"{key} {raft['counters'][key]}" for key in ("keys", "rebuilds")),
            *(f"member {member['address']}" for member in raft["members"]),
            *(f"server {server['name']}" for scope in cluster["postgresql"] for server in scope["members"])}
