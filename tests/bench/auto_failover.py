"""Debian's pg_auto_failover on the hosts of a reference cluster, with its disks and its libpq writer.
`tests/setup rival` installs it."""

import shlex
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, cast

from framework import paths
from framework.network import Machine, Network
from framework.patroni import faults
from framework.patroni.application import Application
from framework.patroni.cluster import APPLICATION_PASSWORD, LAST_BYTES, Cluster, await_that
from framework.patroni.disk import Disk
from framework.patroni.host import DATABASE_DISK
from framework.patroni.installation import documented_conninfo
from framework.patroni.judgement import WELL_S
from framework.patroni.node import Member
from framework.patroni.options import NEWEST, Options
from framework.process import Process
from psycopg.conninfo import make_conninfo

from .contestant import PAUSE_S, Contestant

#: The tuning detects a failed host in about 2 s, like fast failover. These are the monitor's settings.
MONITOR_TUNING = """pgautofailover.health_check_period = 500
pgautofailover.health_check_timeout = 500
pgautofailover.health_check_max_retries = 1
pgautofailover.health_check_retry_delay = 200
pgautofailover.node_considered_unhealthy_timeout = 2000
pgautofailover.primary_demote_timeout = 1000"""
SERVER_TUNING, KEEPER_TUNING = "wal_sender_timeout = 4s", "timeout.network_partition_timeout 4"
#: With these, a keeper notices that it has lost the monitor.
CONNECTION_TUNING = "&tcp_user_timeout=2000&keepalives_idle=1&keepalives_interval=1"

_DATA = f"{DATABASE_DISK}/data"
_ENVIRONMENT = {
    "HOME": DATABASE_DISK,
    "LANG": "C.UTF-8",
    "PATH": f"{paths.POSTGRES_BIN}:/usr/bin:/bin",
    "PGDATA": _DATA,
    "XDG_RUNTIME_DIR": "/run/postgresql",
}


class AutoFailoverHost(Member):
    """A server or the monitor. With `large_disks`, its database is below that directory instead of on a `Disk`."""

    def __init__(self, name: str, machine: Machine, folder: Path, large_disks: Path | None) -> None:
        super().__init__(name, machine, folder / name, lambda _: None, NEWEST)
        if large_disks:
            disk = large_disks / name
            self.host.shell(f"install -d -o postgres {disk} && mount --bind {disk} {DATABASE_DISK}")
        else:
            self.disks = [Disk(self.host)]
        self._service: Process | None = None

    def shell(self, script: str) -> None:
        variables = map("=".join, _ENVIRONMENT.items())
        command = ["runuser", "-u", "postgres", "--", "env", "-C", "/", *variables, "sh", "-ec", script]
        done = self.host.shell(shlex.join(command), check=False)
        assert done.returncode == 0, f"{self}: {script}: {done.stdout}{done.stderr}"

    def append(self, file: str, text: str) -> None:
        self.shell(f"echo {shlex.quote(text)} >>{_DATA}/{file}")

    def start(self) -> None:
        self.host.shell("find /run/postgresql -mindepth 1 -delete")
        self.machine.plug()
        # The unit that `pg_autoctl show systemd` prints has `Restart=always`.
        service = ["sh", "-c", "while :; do pg_autoctl run; sleep 0.1; done"]
        self._service = Process(service, self.folder / "pg_autoctl.log", self.machine, "postgres", "/", _ENVIRONMENT)

    def crash(self) -> None:
        self.machine.crash()
        if self._service:
            self._service.kill()


class AutoFailover(Contestant):
    """Like the reference cluster, it uses no TLS."""

    def __init__(self, network: Network, folder: Path) -> None:
        self.folder, self.outside = folder, network.machine("app", 20)
        self._network = network

    def install(self, hosts: ExitStack, is_tuned: bool, large_disks: Path | None) -> None:
        *self.servers, self._monitor = (
            AutoFailoverHost(name, self._network.machine(name, byte), self.folder, large_disks)
            for name, byte in LAST_BYTES.items()
        )
        for host in (*self.servers, self._monitor):
            hosts.callback(host.close)
        self._create(self._monitor, "monitor", MONITOR_TUNING if is_tuned else "")
        self._start(self._monitor)
        monitor = f"postgres://autoctl_node@{self._monitor.machine.address}/pg_auto_failover?sslmode=prefer"
        monitor += CONNECTION_TUNING if is_tuned else ""
        for server in self.servers:
            self._create(server, f"postgres --name {server} --monitor '{monitor}'", SERVER_TUNING if is_tuned else "")
            if is_tuned:
                server.shell(f"pg_autoctl config set {KEEPER_TUNING}")
            self._start(server)
        self._start_writer()

    def _create(self, host: AutoFailoverHost, what: str, settings: str) -> None:
        host.shell(f"pg_autoctl create {what} --hostname {host.machine.address} --auth trust --no-ssl")
        host.append("postgresql.conf", settings)
        application = f"{self.outside.address}/32"
        host.append("pg_hba.conf", f"host all postgres {application} trust\nhost app app {application} scram-sha-256")

    def _start(self, host: AutoFailoverHost) -> None:
        host.start()
        await_that(lambda: self.rows(host, "SELECT", "postgres"), 120, f"PostgreSQL on {host}")

    def _start_writer(self) -> None:
        primary, _ = await_that(self.redundant_pair, 120, "a primary and a secondary")
        role = f"CREATE ROLE app LOGIN PASSWORD '{APPLICATION_PASSWORD}'"
        self.rows(primary, f"SET password_encryption = 'scram-sha-256'; {role}", "postgres")
        self.rows(primary, "CREATE DATABASE app OWNER app", "postgres")
        addresses = [server.machine.address for server in self.servers]
        conninfo = make_conninfo(
            documented_conninfo(), host=",".join(addresses), password=APPLICATION_PASSWORD, channel_binding="disable"
        )
        self.reads = make_conninfo(conninfo, target_session_attrs="prefer-standby")
        writer = Application("app", self.outside, self.folder, PAUSE_S)
        writer.conninfo, writer.patience_s = lambda _: conninfo, Options.statement_limit_s
        writer.tell(addresses)
        writer.start()
        writer.await_writes(1)
        self.writers = {"libpq": writer}

    def prepare(self, run: int, fails_over: bool) -> None:
        """Waits for the next feedback of the standby. Until its first, a report is not protected from `VACUUM`."""
        primary, _ = await_that(self.redundant_pair, WELL_S, "redundancy")

        def feedback() -> list[tuple[Any, ...]]:
            return self.rows(primary, "SELECT xmin FROM pg_replication_slots WHERE active AND xmin IS NOT NULL")

        before = feedback()
        await_that(lambda: feedback() not in ([], before), 60, "the standby's feedback", every_s=1)

    def may_promote(self, standby: Any) -> bool:
        settled = (
            "SELECT nodename, goalstate::text FROM pgautofailover.node WHERE reportedstate = goalstate AND health = 1"
        )
        states = dict(self.rows(self._monitor, settled, "pg_auto_failover"))
        return states.get(standby.name) == "secondary" and "primary" in states.values()

    def switch_over(self, primary: Any, standby: Any) -> None:
        self._monitor.shell("pg_autoctl perform switchover")

    def inject(self, fault: faults.Fault, server: Any) -> Any:
        assert fault in (faults.POWER_CUT, faults.UNPLUGGED_BRIEFLY), f"{fault} needs a Patroni cluster"
        return fault(cast(Cluster, None), server)

    def supervise(self) -> None:
        """Each host restarts its own service."""


@contextmanager
def auto_failover(is_tuned: bool, logs: Path, needs_large_disks: bool = False) -> Iterator[AutoFailover]:
    """Yields a redundant cluster. Its logs are then copied to `logs`."""
    with (
        tempfile.TemporaryDirectory() as name,
        tempfile.TemporaryDirectory() as disks,
        Network("a") as network,
        ExitStack() as hosts,
    ):
        folder = Path(name)
        folder.chmod(0o755)
        hosts.callback(shutil.copytree, folder, logs, dirs_exist_ok=True)
        cluster = AutoFailover(network, folder)
        cluster.install(hosts, is_tuned, Path(disks) if needs_large_disks else None)
        yield cluster
