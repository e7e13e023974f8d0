"""The production profile: service accounts, block devices, long checkpoints, default drivers, monitoring and a
distant witness. An empty database on a flat network hides the faults that these reveal."""

from typing import Any

from framework import paths

from .cluster import await_that
from .device import Device
from .drivers import JdbcApplication
from .host import STORE_DIR
from .node import Node
from .options import Addon
from .parts import Program
from .witness_machine import WitnessMachine

ACCOUNT = "pg-witness"
ROUND_TRIP_MS, LOSS_PERCENT = 60, 0.5
CHECKPOINT_S = 60
#: A tablespace on a slow device stands for the dirty buffers of a large server.
SLOW_DISK, SLOW_BYTES_PER_S = "/var/lib/slow", 300_000

_PAGE_BYTES = 8192
#: A table with one row in each page.
_PAGES = "CREATE TABLE {name} WITH (fillfactor = 10) {where} AS SELECT repeat('x', 700) AS line FROM generate_series(1, {pages})"
_MONITORING = """CREATE TEMPORARY TABLE samples (xid bigint, sessions bigint);
INSERT INTO samples SELECT txid_current(), count(*) FROM pg_stat_activity \\watch 5"""
_UPDATES = "UPDATE stock SET line = line \\watch 30"


class Production(Addon):
    """`jdbc` writes besides the other applications, and a monitoring session fills a temporary table."""

    def prepare_host(self, member: Node | WitnessMachine) -> None:
        if isinstance(member, Node):
            also = () if self.cluster.options.disks == "separate" else (STORE_DIR,)
            member.disks = [
                Device(member.host, member.folder / "disk", also),
                Device(member.host, member.folder / "slow-disk", path=SLOW_DISK, bytes_per_s=SLOW_BYTES_PER_S),
            ]
        else:
            member.machine.move_away(ROUND_TRIP_MS, LOSS_PERCENT, member.folder / "link.log")
        # The package and its unit do the same. The final sync stands for the time between an installation and a power cut.
        member.host.shell(f"id {ACCOUNT} || useradd --system --user-group --no-log-init {ACCOUNT}")
        member.host.shell(f"install -d -o {ACCOUNT} -g {ACCOUNT} -m 700 {STORE_DIR} && sync -f {STORE_DIR}")
        member.account = ACCOUNT
        if member.store:
            member.store.options["user"] = ACCOUNT

    def customize(self, patroni: dict[str, Any], node: Node) -> None:
        # PostgreSQL spreads a timed checkpoint over nine tenths of the interval.
        patroni["bootstrap"]["dcs"]["postgresql"]["parameters"]["checkpoint_timeout"] = f"{CHECKPOINT_S / 0.9:.0f}s"

    def install(self) -> None:
        s = self.cluster
        self.jdbc = JdbcApplication("jdbc", s)
        s.further_applications.append(self.jdbc)

    def start_clients(self) -> None:
        s = self.cluster
        # The checkpointer pauses for at most 0.1 s after each page.
        s.query(s.await_well(), f"SET ROLE {s.role}; " + _PAGES.format(name="stock", where="", pages=12 * CHECKPOINT_S))
        self._start_session("updates", _UPDATES)
        self._start_session("monitoring", _MONITORING)
        self.jdbc.start()
        self.jdbc.await_writes(1)

    def begin_busy_checkpoint(self, primary: Node, seconds: int = CHECKPOINT_S) -> None:
        """Starts a checkpoint that waits for the disk for about this long. Unlike in a timed one, the checkpointer
        does not reload its configuration meanwhile."""
        s = self.cluster
        if not s.query(primary, "SELECT 1 FROM pg_tablespace WHERE spcname = 'slow'"):
            for node in s.nodes.values():
                node.host.shell(f"install -d -o postgres {SLOW_DISK}/tablespace && sync -f {SLOW_DISK}")
            s.query(primary, f"CREATE TABLESPACE slow LOCATION '{SLOW_DISK}/tablespace'")
        s.query(
            primary,
            "DROP TABLE IF EXISTS dirty; "
            + _PAGES.format(name="dirty", where="TABLESPACE slow", pages=seconds * SLOW_BYTES_PER_S // _PAGE_BYTES),
        )
        command = [
            paths.POSTGRES_BIN / "psql",
            "-X",
            "-h",
            primary.machine.address,
            "-U",
            "postgres",
            "-c",
            "CHECKPOINT",
        ]
        Program(f"a checkpoint on {primary}", lambda: command, s.folder / "checkpoint.log", s.outside, s.step).start()
        await_that(lambda: self.is_checkpointer_busy(primary), 60, "the checkpointer to wait for the disk")

    def is_checkpointer_busy(self, node: Node) -> bool:
        return bool(
            self.cluster.query(
                node,
                "SELECT 1 FROM pg_stat_activity WHERE backend_type = 'checkpointer' AND wait_event LIKE 'DataFile%'",
            )
        )

    def _start_session(self, name: str, script: str) -> Program:
        """Runs a psql script on the primary, and again after each disconnection."""
        s = self.cluster
        file = s.folder / f"{name}.sql"
        file.write_text(script)
        command = [
            "sh",
            "-c",
            'while :; do setpriv --pdeathsig KILL "$@" -d "$(cat "$0")"; sleep 1; done',
            s.application.conninfo_file,
            paths.POSTGRES_BIN / "psql",
            "-X",
            "-v",
            "ON_ERROR_STOP=1",
            "-f",
            file,
        ]
        session = Program(name, lambda: command, s.folder / f"{name}.log", s.outside, s.step, env={"PGAPPNAME": name})
        session.start()
        return session
