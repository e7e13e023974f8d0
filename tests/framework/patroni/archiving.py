"""Additions that most users make to the generated files: WAL archiving, a nested namespace and a write load."""

import shutil
from pathlib import Path
from typing import Any

from framework import paths
from framework.network import Machine
from framework.process import Process

from .cluster import Cluster
from .host import ARCHIVE
from .node import Node
from .options import LIGHT, Addon

NAMESPACE = "/prod/db"
#: The role for which `new-cluster` admits the witness's probe. It does not exist.
HBA_ROLE = "pg_witness_probe"

#: Stand-ins for a backup tool. The archive keeps the newest eight segments.
ARCHIVE_WAL, RESTORE_WAL = "/usr/local/bin/archive-wal", "/usr/local/bin/restore-wal"
_SCRIPTS = {
    ARCHIVE_WAL: f'cp "$1" "{ARCHIVE}/.$2" && cd {ARCHIVE} && mv ".$2" "$2" || exit 1\n'
    "ls -t | grep -v history | tail -n +9 | xargs rm -f",
    RESTORE_WAL: f'exec cp "{ARCHIVE}/$1" "$2" 2>/dev/null',
}
_LOAD_COMMITS_PER_S = 5


class Archiving(Addon):
    """Both data nodes archive to one directory, and restore from it."""

    def install(self) -> None:
        archive = self.cluster.folder / "archive"
        archive.mkdir()
        shutil.chown(archive, "postgres")
        for node in self.cluster.nodes.values():
            node.machine.run("mount", "--bind", archive, ARCHIVE)
            for path, script in _SCRIPTS.items():
                node.host.install(path, f"#!/bin/sh\n{script}\n", mode="755")

    def customize(self, patroni: dict[str, Any], node: Node) -> None:
        patroni["namespace"] = NAMESPACE
        postgresql = patroni["bootstrap"]["dcs"]["postgresql"]
        postgresql["recovery_conf"] = {"restore_command": f"{RESTORE_WAL} %f %p"}
        postgresql["parameters"].update(
            archive_mode="on",
            archive_command=f"{ARCHIVE_WAL} %p %f",
            shared_buffers="16MB",
            max_wal_size="128MB",
            wal_keep_size="32MB",
        )


#: The options of the scenarios that test the verdict. They have one writer, and leave the cluster broken.
ARCHIVING: dict[str, Any] = {
    **LIGHT,
    "addons": (Archiving,),
    "clients": (),
    "statement_limit_s": 5,
    "ends_degraded": True,
}


def begin_load(s: Cluster, bytes_per_s: int) -> None:
    """Writes WAL at this rate to the current primary. No table grows."""
    s.step(f"a load of {bytes_per_s} bytes of WAL a second")
    script = s.folder / "load.sql"
    script.write_text(
        f"SELECT pg_logical_emit_message(true, 'load', repeat('x', {bytes_per_s // _LOAD_COMMITS_PER_S}))"
    )
    conninfo = s.conninfo([node.machine.address for node in s.nodes.values()])
    start_pgbench(s.outside, s.folder, f"--rate={_LOAD_COMMITS_PER_S}", f"--file={script}", conninfo)


def start_pgbench(machine: Machine, folder: Path, *arguments: str) -> None:
    """Runs pgbench for as long as the machine exists, and again after each disconnection."""
    pgbench = [paths.POSTGRES_BIN / "pgbench", "--no-vacuum", "--time=86400", "--latency-limit=2000", *arguments]
    Process(["sh", "-c", 'while :; do "$@"; sleep 1; done', "sh", *pgbench], folder / "load.log", machine)
