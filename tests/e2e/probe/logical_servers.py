"""Three servers on one host: a primary with the commit guard, its synchronous standby, and a peer that publishes and
subscribes."""

import os
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import psycopg
from framework.patroni.host import DATABASE_DISK, PATRONI_CONFIG
from framework.process import Process, await_that

from e2e.probe.test_commit_guard import DATA, Server, Session

SETTINGS = """
wal_level = logical
log_min_duration_statement = -1
wal_retrieve_retry_interval = 200
wal_receiver_status_interval = 1
logical_decoding_work_mem = 64kB
wal_keep_size = 1GB
hot_standby_feedback = on
autovacuum = off
restart_after_crash = off
"""
SCHEMA = """
CREATE TABLE inbound (i int); CREATE PUBLICATION inbound FOR TABLE inbound;
CREATE TABLE outbound (i int); CREATE PUBLICATION outbound FOR TABLE outbound;
CREATE TABLE unpublished (i int)
"""


def stays(condition: Callable[[], object], seconds: float) -> bool:
    """Returns whether the condition is true at each check during that time."""
    deadline = time.monotonic() + seconds
    while condition():
        if time.monotonic() > deadline:
            return True
        time.sleep(0.1)
    return False


class Instance:
    """The SQL interface of one server. Its commits do not wait for the standby."""

    def __init__(self, sockets: Path, port: int) -> None:
        self._sockets, self.port = sockets, port
        self.conninfo = f"host=127.0.0.1 port={port} user=postgres dbname=postgres"

    def connect(self) -> Session:
        options = "-c synchronous_commit=local -c statement_timeout=120s"
        return psycopg.connect(
            host=str(self._sockets), port=self.port, user="postgres", options=options, autocommit=True
        )

    def value(self, text: str) -> Any:
        with self.connect() as session:
            result = session.execute(text)
            row = result.fetchone() if result.description else None
            return row[0] if row else None

    def expect(self, text: str, limit_s: float = 30) -> Any:
        return await_that(lambda: self.value(text), limit_s, text)

    def set(self, name: str, value: str) -> None:
        self.value(f"ALTER SYSTEM SET {name} = '{value}'")
        self.value("SELECT pg_reload_conf()")
        self.expect(f"SELECT current_setting('{name}') = '{value}'")

    def rows(self, table: str) -> int:
        return int(self.value(f"SELECT count(*) FROM {table}"))

    def await_rows(self, table: str, count: int, limit_s: float = 30) -> None:
        self.expect(f"SELECT count(*) = {count} FROM {table}", limit_s)

    def insert(self, table: str, count: int = 1) -> str:
        """Returns the end of the WAL afterwards."""
        self.value(f"INSERT INTO {table} SELECT generate_series(1, {count})")
        return str(self.value("SELECT pg_current_wal_flush_lsn()::text"))

    def has_confirmed(self, slot: str, position: str) -> bool:
        return bool(
            self.value(
                f"SELECT confirmed_flush_lsn >= '{position}' FROM pg_replication_slots WHERE slot_name = '{slot}'"
            )
        )

    def subscribe(self, publisher: "Instance", table: str, options: str = "enabled") -> None:
        self.value(
            f"CREATE SUBSCRIPTION {table} CONNECTION '{publisher.conninfo}' PUBLICATION {table} WITH ({options})"
        )

    def await_table_sync(self) -> None:
        self.expect("SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel")

    def sender(self, slot: str) -> int:
        return int(self.expect(f"SELECT active_pid FROM pg_replication_slots WHERE slot_name = '{slot}'"))


class Servers:
    def __init__(self, server: Server, folder: Path, settings: str = "") -> None:
        self.server, self._folder = server, folder
        self._processes: dict[str, Process] = {}
        self._frozen: int | None = None
        sockets = server.host.path("/run/postgresql")
        self.primary, self.standby, self.peer = (Instance(sockets, port) for port in (5432, 5433, 5434))
        server.append("postgresql.base.conf", SETTINGS + settings)
        server.host.shell(f"chmod a+r {PATRONI_CONFIG} && cp -a {DATA} {DATABASE_DISK}/peer")
        server.install_guard()
        server.start()
        self._start("peer", self.peer)
        for instance in (self.primary, self.peer):
            instance.value(SCHEMA)
        server.host.shell(
            f"{server.programs}/pg_basebackup -NRD {DATABASE_DISK}/standby -c fast "
            f"-d '{self.primary.conninfo} application_name=standby' && chown -R postgres: {DATABASE_DISK}/standby"
        )
        self.start_standby()
        self.require_standby()

    def run(self, name: str, *command: object, user: str | None = None) -> Process:
        process = Process(command, self._folder / f"{name}.log", self.server.machine, user=user)
        self._processes[name] = process
        return process

    def _start(self, name: str, instance: Instance, *prefix: str) -> None:
        programs, data = self.server.programs, f"{DATABASE_DISK}/{name}"
        process = self.run(name, *prefix, f"{programs}/postgres", "-D", data, "-p", instance.port, user="postgres")
        ready = f"{programs}/pg_isready -d '{instance.conninfo}'"
        await_that(lambda: not self.server.host.shell(ready, check=False).returncode, 60, process.log.read_text)

    def start_standby(self) -> None:
        self._start("standby", self.standby, "env", "LD_PRELOAD=/etc/patroni/commit-guard.so")

    def stop_standby(self) -> None:
        process = self._processes["standby"]
        os.kill(process.pid, signal.SIGQUIT)
        await_that(lambda: not process.alive(), 30, process.log.read_text)

    def require_standby(self) -> None:
        self.primary.set("synchronous_standby_names", "standby")
        self.primary.expect("SELECT pid FROM pg_stat_replication WHERE sync_state = 'sync' AND state = 'streaming'")
        self.await_standby()

    def await_standby(self) -> None:
        position = self.primary.insert("unpublished")
        self.primary.expect(
            f"SELECT flush_lsn >= '{position}' FROM pg_stat_replication WHERE application_name = 'standby'"
        )

    def freeze_standby(self) -> None:
        self.await_standby()
        self._frozen = int(self.standby.value("SELECT pid FROM pg_stat_wal_receiver"))
        os.kill(self._frozen, signal.SIGSTOP)

    def thaw_standby(self) -> None:
        if self._frozen:
            os.kill(self._frozen, signal.SIGCONT)
        self._frozen = None

    def receive(self, source: Instance, slot: str, *options: str) -> Process:
        """Starts pg_recvlogical, whose log gets the changes."""
        program = f"{self.server.programs}/pg_recvlogical"
        return self.run(slot, program, "-d", source.conninfo, "-S", slot, "--start", "-ns1", "-F1", "-f-", *options)

    def log(self) -> str:
        return (self._folder / "postgres.log").read_text()

    def close(self) -> None:
        self.thaw_standby()
        for process in self._processes.values():
            process.kill()
        assert "terminated by signal" not in self.log()
