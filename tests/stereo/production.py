"""The reference cluster with what users add to it: WAL archiving, a nested namespace and a write load.
`_customize` has all changes to Patroni's file."""

import shutil
from typing import Any

from framework import paths
from framework.process import Process

from . import judgement
from .application import PATIENCE_S
from .host import ARCHIVE
from .reference import DATA_DIR, SCOPE, TIMING, Reference, Server, Witness

__all__ = ["DATA_DIR", "SCOPE", "TIMING", "Production", "Server", "Witness"]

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


class Production(Reference):
    """The observer does not join the Raft group, and only `application` writes."""

    OBSERVES_RAFT = False
    PATIENCE_S = PATIENCE_S
    FIRST_WRITES = 5

    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        super().__init__(*arguments, **{**keywords, "frugal": True})
        #: Connections that a fault keeps open.
        self.held: list[object] = []

    def begin_to_write(self) -> None:
        self._create_database()
        self.application.start()
        self.application.await_writes(1)

    def judge(self) -> int:
        """The scenarios leave the cluster broken, and count the lost rows themselves."""
        judgement.alive(self)
        judgement.one_primary_at_a_time(self)
        judgement.sound_logs(self)
        return 0

    def begin_load(self, bytes_per_s: int) -> None:
        """Writes WAL at this rate to the current primary. No table grows."""
        self.step(f"a load of {bytes_per_s} bytes of WAL a second")
        script = self.folder / "load.sql"
        script.write_text(f"SELECT pg_logical_emit_message(true, 'load', repeat('x', {bytes_per_s // _LOAD_COMMITS_PER_S}))")
        Process(
            ["sh", "-c", 'while :; do "$@"; sleep 1; done', "sh", paths.POSTGRES_BIN / "pgbench", "--no-vacuum",
             "--time=86400", f"--rate={_LOAD_COMMITS_PER_S}", "--latency-limit=2000", f"--file={script}",
             self.conninfo([node.machine.address for node in self.nodes.values()])], self.folder / "load.log", self.outside)

    def _make(self) -> None:
        super()._make()
        archive = self.folder / "archive"
        archive.mkdir()
        shutil.chown(archive, "postgres")
        for node in self.nodes.values():
            node.machine.run("mount", "--bind", archive, ARCHIVE)
            for path, script in _SCRIPTS.items():
                node.host.install(path, f"#!/bin/sh\n{script}\n", mode="755")

    def _customize(self, patroni: dict[str, Any], node: Server) -> None:
        super()._customize(patroni, node)
        patroni["namespace"] = NAMESPACE
        postgresql = patroni["bootstrap"]["dcs"]["postgresql"]
        postgresql["recovery_conf"] = {"restore_command": f"{RESTORE_WAL} %f %p"}
        postgresql["parameters"].update(archive_mode="on", archive_command=f"{ARCHIVE_WAL} %p %f",
                                        shared_buffers="16MB", max_wal_size="128MB", wal_keep_size="32MB")
