"""A generated cluster on hosts with systemd, and an application host with the proxies and drivers of `clients.md`."""

import contextlib
import subprocess
from collections.abc import Container, Iterator
from functools import reduce
from itertools import pairwise
from pathlib import Path

from framework import clock
from framework.patroni.application import TABLE, Application
from framework.patroni.drivers import TRUSTED_FILE, JdbcApplication, NodeApplication, safe_timeouts, verifying_url
from framework.patroni.runbook import blocks, password_keys, sets_variables, with_variables
from framework.process import Process, await_that

from release.packages.engine import Engine
from release.packages.new_cluster import (
    HOSTS,
    PASSWORD,
    PRIMARY,
    Case,
    fresh_hosts,
    query,
    recipe,
    set_up,
    set_up_proxies,
    trusted_file,
    wait,
)
from release.packages.test_readme import LIMIT_S, Machine, story

#: The setup of the README's table, on the system whose HAProxy and Patroni unit need the most from our files.
DEBIAN_13 = Case(13, "--os debian-13", at_once=True)
APPLICATION_HOST = "10.0.4.1"
#: A tablespace on a slow file system stands for the dirty buffers of a large server.
SLOW_DISK, SLOW_BYTES_PER_S, DIRTY_S = "/var/lib/slow", 300_000, 20
#: The writers that connect through the generated proxy.
PROXIED = ("psycopg", "jdbc", "node", "pgbouncer")


class Deployment:
    """The writers have the manual's settings and no others. `libpq` connects to the servers directly."""

    database = role = "app"

    def __init__(self, case: Case, hosts: list[Machine], folder: Path) -> None:
        self.case, self.folder = case, folder
        *self.members, self.outside = hosts
        # An appliance is not among the hosts.
        self.servers, self.witness = self.members[:2], next(iter(self.members[2:]), None)
        self.writers: dict[str, Application] = {}

    def start_writers(self) -> None:
        wait(self.members, lambda: query(self.outside, PRIMARY, TABLE))
        local = f"host=127.0.0.1 user=app password={PASSWORD}"
        self.start_psycopg("psycopg", f"{local} port=5000 channel_binding=require {safe_timeouts('psycopg')}")
        self.start_psycopg("pgbouncer", f"{local} port=6432 {safe_timeouts('psycopg').split()[0]}")
        self.start_psycopg("libpq", f"{self.case.addressed(recipe('libpq')[0][0])} password={PASSWORD}")
        self.start_jdbc("jdbc", f"{verifying_url('JDBC')}&{safe_timeouts('JDBC')}")
        url = verifying_url("node-postgres").replace("app@", f"app:{PASSWORD}@")
        self.start_writer(NodeApplication("node", self), url, 0.05)
        self.await_writes()

    def start_psycopg(self, name: str, conninfo: str) -> None:
        writer = Application(name, self.outside, self.folder, pause_s=0)
        # psycopg has no timeout for a statement.
        writer.patience_s = 3600
        self.start_writer(writer, conninfo, 0.05)

    def start_jdbc(self, name: str, url: str) -> None:
        self.start_writer(JdbcApplication(name, self), f"{url}&user=app&password={PASSWORD}", 0.4)

    def start_writer(self, writer: Application, conninfo: str, pause_s: float) -> None:
        # The writers have the application host's network, but not its files.
        conninfo = conninfo.replace(TRUSTED_FILE, str(self.folder / trusted_file(self.case)))
        writer.conninfo, writer.pause_s = lambda _: conninfo, pause_s
        writer.tell([])
        writer.start()
        self.writers[writer.name] = writer

    def stop_writers(self) -> None:
        for writer in self.writers.values():
            writer.stop()

    def await_writes(self) -> None:
        """Waits until each writer has committed once more."""
        now = clock.now()

        def waiting() -> dict[str, str]:
            return {name: it.log.read_text()[-300:] for name, it in self.writers.items() if not it.first_after(now)}

        await_that(lambda: not waiting(), LIMIT_S, lambda: f"commits: {waiting()}")

    def free_stranded(self, limit_s: float) -> list[str]:
        """Returns the writers that do not commit within `limit_s`. If there are any, restarts the proxies to free them."""
        now = clock.now()

        def waiting() -> list[str]:
            return [name for name, writer in self.writers.items() if not writer.first_after(now)]

        await_that(lambda: not waiting() or clock.now() > now + limit_s, 2 * limit_s, "the limit")
        if stranded := waiting():
            self.outside.type("systemctl restart haproxy pgbouncer")
        return stranded

    def await_redundancy(self, *also: str) -> tuple[Machine, Machine]:
        """Returns the primary and the standby, once a failover would lose nothing and the status contains `also`."""
        expected = ("orders: Yes", "(in sync)", "3 of 3 members", *also)

        def is_redundant() -> bool:
            statuses = (" ".join(host("pg-witness", "status", check=False).stdout.split()) for host in self.servers)
            return all(part in status for status in statuses for part in expected)

        await_that(is_redundant, LIMIT_S, lambda: story(self.members), every_s=0.5)
        primary, standby = sorted(self.servers, key=lambda server: server.sql("SELECT pg_is_in_recovery()"))
        self.await_writes()
        return primary, standby

    def await_promotion(self, server: Machine) -> None:
        wait([server], lambda: server.sql("SELECT pg_is_in_recovery()") == "f")

    def make_dirty(self, primary: Machine) -> None:
        """Leaves buffers in the primary that take about `DIRTY_S` to write."""
        if not primary.sql("SELECT 1 FROM pg_tablespace WHERE spcname = 'slow'"):
            for server in self.servers:
                server.type(f"install -d -o postgres {SLOW_DISK}/tablespace")
            primary.sql(f"CREATE TABLESPACE slow LOCATION '{SLOW_DISK}/tablespace'")
            # Each page has one row.
            primary.sql(
                "CREATE TABLE dirty WITH (fillfactor = 10, autovacuum_enabled = off) TABLESPACE slow AS "
                f"SELECT repeat('x', 700) AS line FROM generate_series(1, {DIRTY_S * SLOW_BYTES_PER_S // 8192})"
            )
        assert primary.sql("UPDATE dirty SET line = line").startswith("UPDATE ")
        wait(self.members, lambda: primary.sql("SELECT replay_lag < '0.5 s' FROM pg_stat_replication") == "t")

    def gaps(self, since: float) -> dict[str, float]:
        """Returns each writer's longest interval without a commit that ends after `since`."""
        self.await_writes()
        return {
            name: round(
                max(
                    end - start
                    for start, end in pairwise(sorted(it.end for it in writer.acknowledged()))
                    if end > since
                ),
                2,
            )
            for name, writer in self.writers.items()
        }

    def errors(self, since: float) -> dict[str, list[str]]:
        """Returns the errors of each writer that had any after `since`."""

        def of(writer: Application) -> list[str]:
            lines = (line.partition(" ") for line in writer.log.read_text().splitlines())
            return [text for time, _, text in lines if time.replace(".", "").isdigit() and float(time) > since]

        return {name: found for name, writer in self.writers.items() if (found := of(writer))}

    def lost_commits(self) -> set[tuple[str, int]]:
        acknowledged = {(it.client, it.id) for writer in self.writers.values() for it in writer.acknowledged()}
        (primary,) = (server for server in self.servers if server.sql("SELECT pg_is_in_recovery()") == "f")
        rows = primary.sql("SELECT client, id FROM writes", self.database).splitlines()
        return acknowledged - {(client, int(id_)) for client, id_ in (row.split("|") for row in rows)}

    def follow(
        self,
        heading: str,
        hosts: dict[str, Machine],
        words: dict[str, str] | None = None,
        steps: Container[int] | None = None,
        page: str = "maintenance.md",
    ) -> str:
        """Runs a runbook of the manual, in the format of `runbook.py`. `hosts` maps its roles to hosts, and `words`
        its placeholders to values. Returns the output."""
        output = ""
        for block in blocks(page, heading):
            if steps is None or block.step in steps:
                script = reduce(lambda text, word: text.replace(*word), (words or {}).items(), "\n".join(block.lines))
                script = "set -e\n" + (with_variables(script) if sets_variables(page) else script)
                output += "".join(self._type(hosts[role], script, block.is_repeated) for role in block.hosts)
        return output

    def change_password(self, login: str, new: str) -> None:
        """Follows the manual for the password of a role, of the `REST API` or of `etcd3`."""
        primary, standby = self.await_redundancy()
        hosts, is_role = {"PRIMARY": primary, "STANDBY": standby}, login not in ("REST API", "etcd3")
        words = {
            "runuser": f"yes {new} | runuser",
            "ROLE": login,
            "NEW_PASSWORD": new,
            "10.0.1.1": primary.address,
            "replication=false": f"replication={'replicat' in login}",
        }
        for file, key in password_keys(login):
            steps = [1, 2, 3] if is_role else [1, 3]
            self.follow("Changing a password", hosts, words | {"FILE": file, "KEY": key}, steps, "everyday-changes.md")
        self.follow("Changing a password", hosts, words, [4, 5, 6] if is_role else [4, 5], "everyday-changes.md")

    def _type(self, host: Machine, script: str, is_repeated: bool) -> str:
        if is_repeated:
            wait(self.members, lambda: host("sh", "-c", script, check=False).returncode == 0)
            return ""
        output = host.type(script.removesuffix("systemctl reboot"))
        if script.endswith("systemctl reboot"):
            host.power_off()
            host.power_on()
        return output


def journal(host: Machine, since: float) -> str:
    return host("journalctl", "--output", "cat", "--since", f"@{since:.3f}").stdout


@contextlib.contextmanager
def _slow_disk(directory: Path) -> Iterator[None]:
    backing = directory.with_suffix(".backing")
    for it in (directory, backing):
        it.mkdir()
    bindfs = Process(
        ["bindfs", "-f", f"--write-rate={SLOW_BYTES_PER_S}", backing, directory], directory.with_suffix(".log")
    )
    try:
        await_that(directory.is_mount, 10, "bindfs")
        yield
    finally:
        subprocess.run(["umount", "--lazy", directory], check=False)
        bindfs.kill()


@contextlib.contextmanager
def deployed(engine: Engine, case: Case, package: Path, folder: Path) -> Iterator[Deployment]:
    disks = {name: folder / f"slow-{name}" for name in ("pg1", "pg2")}
    with contextlib.ExitStack() as stack:
        for disk in disks.values():
            stack.enter_context(_slow_disk(disk))
        hosts = stack.enter_context(
            fresh_hosts(
                engine,
                case,
                {**HOSTS, "app": APPLICATION_HOST},
                lambda name: ["--volume", f"{disks[name]}:{SLOW_DISK}"] if name in disks else [],
            )
        )
        deployment = Deployment(case, hosts, folder)
        set_up(case, deployment.members, package, folder)
        deployment.outside.type("apt update")
        set_up_proxies(case, deployment.await_redundancy()[0], deployment.outside, folder)
        stack.callback(deployment.stop_writers)
        deployment.start_writers()
        yield deployment
