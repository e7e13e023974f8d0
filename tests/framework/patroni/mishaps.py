"""The steps that put a cluster into a condition whose verdict is then tested. A stopped process stands for one that hangs
in the kernel, as it does on a failing disk."""

import contextlib
import json
import os
import signal
from collections.abc import Callable
from pathlib import Path

import psycopg
import yaml

from framework import paths
from framework.process import Process

from .archiving import ARCHIVE_WAL, HBA_ROLE
from .cluster import RELAY_MARK, RELAY_PORT, Cluster, await_that
from .host import DATA_DIR, DATABASE_DISK, PATRONI_CONFIG, SCOPE, WITNESS_CONFIG
from .node import POSTGRES_PORT, REST_PORT, Node
from .trial import await_yes
from .trouble import TAKES_OVER, cluster, what_follows

Step = Callable[[Cluster], object]


def _server(s: Cluster, role: str) -> Node:
    return await_that(lambda: s.in_role(role), 30, s.describe)


def sql(role: str, *statements: str) -> Step:
    def make(s: Cluster) -> None:
        server = _server(s, role)
        for statement in statements:
            s.step(f"{server}: {statement}")
            s.query(server, statement)

    return make


def alter_system(role: str, setting: str) -> Step:
    return sql(role, f"ALTER SYSTEM SET {setting}", "SELECT pg_reload_conf()")


def parameters(**values: object) -> Step:
    """Sets PostgreSQL's parameters in the dynamic configuration, and waits until Patroni has written them."""

    def make(s: Cluster) -> None:
        s.configure({"postgresql": {"parameters": values}})
        files = [node.postgres_data / "postgresql.conf" for node in s.nodes.values()]
        await_that(
            lambda: any(
                all(f"{name} = '{value}'" in file.read_text() for name, value in values.items()) for file in files
            ),
            30,
            f"Patroni to set {values}",
        )

    return make


def shell(role: str, command: str) -> Step:
    def make(s: Cluster) -> None:
        server = _server(s, role)
        s.step(f"{server}: {command}")
        server.host.shell(command)

    return make


def patronictl(arguments: str) -> Step:
    return shell("primary", f"patronictl -c {PATRONI_CONFIG} {arguments}")


def hangs(role: str, title: str) -> Step:
    def make(s: Cluster) -> None:
        postgres = _server(s, role).postgres
        s.step(f"{postgres.name}: SIGSTOP of the {title}")
        os.kill(postgres.postmaster() if title == "postmaster" else postgres.child(title), signal.SIGSTOP)

    return make


def firewall(role: str, rule: str) -> Step:
    def make(s: Cluster) -> None:
        s.step(f"the {role}'s firewall: {rule}")
        s.in_role(role).machine.run("nft", f"add rule inet cut any_in {rule}")

    return make


def replaced_script(role: str, path: str, body: str) -> Step:
    def make(s: Cluster) -> None:
        s.step(f"the {role}'s {path}: {body}")
        _server(s, role).host.install(path, f"#!/bin/sh\n{body}\n", mode="755")

    return make


def disk_full(role: str) -> Step:
    used = f"$(df -B1 --output=used {DATABASE_DISK} | tail -1 | tr -d ' ')"
    return shell(role, f"mount -o remount,size={used} {DATABASE_DISK}")


def standby_tagged(**tags: object) -> Step:
    def make(s: Cluster) -> None:
        standby = _server(s, "standby")
        standby.edit(tags=tags)
        os.kill(standby.patroni.process.pid, signal.SIGHUP)

    return make


def _session(s: Cluster, server: Node, *statements: str) -> None:
    """Starts a session that runs the statements in the background."""
    options = [word for statement in statements for word in ("-c", statement)]
    Process(
        [paths.POSTGRES_BIN / "psql", "-X", "-h", server.machine.address, "-U", "postgres", *options, s.database],
        s.folder / "sessions.log",
        s.outside,
    )


def query_conflict(seconds: int) -> Step:
    """A query on the standby reads a table that the primary then alters."""

    def make(s: Cluster) -> None:
        primary, standby = _server(s, "primary"), _server(s, "standby")
        s.query(primary, "CREATE TABLE report AS SELECT 1 AS n")
        await_that(lambda: s.query(standby, "SELECT to_regclass('report')"), 30, "the table on the standby")
        _session(s, standby, f"SELECT pg_sleep({seconds}) FROM report")
        await_that(
            lambda: s.query(standby, "SELECT pid FROM pg_locks WHERE relation = 'report'::regclass"), 30, "the query"
        )
        sql("primary", "ALTER TABLE report ADD m int")(s)

    return make


def connections_exhausted(s: Cluster) -> None:
    """A connection pool leaks on the standby."""
    standby = _server(s, "standby")
    s.step(f"{standby}: all connection slots are taken")

    def leak() -> None:
        with contextlib.suppress(psycopg.OperationalError):
            while True:
                s.held.append(psycopg.connect(host=standby.machine.address, user="postgres"))

    s.outside.do(leak)


def smart_shutdown(s: Cluster) -> None:
    """The shutdown waits for a session that does not end."""
    standby = _server(s, "standby")
    s.held.append(s.outside.do(lambda: psycopg.connect(host=standby.machine.address, user="postgres")))
    s.step(f"{standby}: smart shutdown")
    os.kill(standby.postgres.postmaster(), signal.SIGTERM)


def wal_removed(s: Cluster) -> None:
    """While the standby is cut off, its slot is invalidated and WAL that was never archived is removed."""
    parameters(max_slot_wal_keep_size="16MB", archive_command="true")(s)
    primary, standby = _server(s, "primary"), _server(s, "standby")
    primary.machine.close_port(POSTGRES_PORT, standby.machine, "reject")
    sql(
        "primary",
        "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_replication",
        *["SELECT pg_switch_wal()", "CHECKPOINT"] * 6,
    )(s)
    s.heal()


def restarted(role: str) -> Step:
    def make(s: Cluster) -> None:
        s.application.await_writes(10)
        patronictl(f"restart --force {SCOPE} {_server(s, role)}")(s)
        s.application.await_writes(3)

    return make


def apply_delay(s: Cluster) -> None:
    s.configure({"postgresql": {"recovery_conf": {"recovery_min_apply_delay": "1h"}}})
    await_that(
        lambda: s.query(_server(s, "standby"), "SHOW recovery_min_apply_delay") == "1h", 30, "the delay", every_s=1
    )


def open_transaction(s: Cluster) -> None:
    _session(
        s,
        _server(s, "primary"),
        "BEGIN",
        "CREATE TABLE draft AS SELECT generate_series(1, 500)",
        "SELECT pg_sleep(600)",
    )


def primary_renamed(s: Cluster) -> None:
    primary = _server(s, "primary")
    patronictl("pause --wait")(s)
    primary.patroni.stop()
    primary.edit(name="db1")
    primary.patroni.start()
    await_that(lambda: cluster(s)["postgresql"][0]["primary"] == "db1", 90, "db1 to take the leader key", every_s=1)
    s.configure({"pause": None})
    await_that(lambda: s.view(primary).get(s.other(primary).name) == "sync_standby", 60, s.describe)


def rewind_failed(s: Cluster) -> None:
    """The former primary returns with WAL that the new one lacks, and pg_rewind cannot log in. It starts
    only because the new timeline is missing from the archive."""
    # With Patroni's default, such a standby is promoted.
    s.configure({"check_timeline": False})
    replaced_script("standby", ARCHIVE_WAL, "exit 1")(s)
    old, new = _server(s, "primary"), _server(s, "standby")
    old.machine.close_port(POSTGRES_PORT, new.machine, "reject")
    s.application.await_writes(15)
    old.crash()
    assert what_follows(s, old) == TAKES_OVER, s.describe()
    s.query(new, "ALTER ROLE postgres PASSWORD 'rotated'")
    s.heal()
    old.start()
    await_that(lambda: s.roles()[old.name] == "standby", 90, s.describe)


def witness_behind_black_hole(s: Cluster) -> None:
    """Large packets to the witness are dropped, and after a restart it needs them to catch up."""

    def committed() -> int:
        return int(cluster(s, s.nodes["pg1"])["raft"]["commit-index"])

    s.witness.stop()
    firewall("witness", "meta length > 1420 drop")(s)
    missed = committed() + 30
    await_that(lambda: committed() > missed, 90, "the Raft log to grow", every_s=1)
    s.witness.start()
    await_that(lambda: cluster(s), 30, "the witness to start")


def _replace_probe_line(s: Cluster, *lines: str) -> None:
    """Replaces the line for the witness that `new-cluster` has put into pg_hba."""
    written = yaml.safe_load(_server(s, "primary").config.read_text())["bootstrap"]["dcs"]["postgresql"]["pg_hba"]
    s.configure({"postgresql": {"pg_hba": [*(line for line in written if HBA_ROLE not in line), *lines]}})
    await_that(
        lambda: all(HBA_ROLE not in (node.postgres_data / "pg_hba.conf").read_text() for node in s.nodes.values()),
        30,
        "Patroni to write pg_hba.conf",
    )


def probe_rejected(s: Cluster) -> None:
    """Uses Patroni's default for `check_timeline`. With that setting on, a standby that is shutting down is not
    promoted, and a witness that cannot see the shutdown offers a forced failover that does not restore writes."""
    s.configure({"check_timeline": False})
    _replace_probe_line(s)
    await_that(
        lambda: all(map(Node.rejected_logins, s.nodes.values())), 60, "both servers to reject the probe", every_s=1
    )


def probe_unnoticed(s: Cluster) -> None:
    """No fault. Asserts that PostgreSQL has rejected no probe so far, after each was answered."""

    def answers() -> list[str]:
        return [server["probe"]["answer"] for server in cluster(s)["postgresql"][0]["members"]]

    await_that(lambda: answers() == ["accepting"] * 2, 60, answers, every_s=1)
    rejected = [message for node in s.nodes.values() for message in node.rejected_logins()]
    assert not rejected, rejected[0]


def probe_logs_in(s: Cluster) -> None:
    """Every pg-witness gets a role and its password, and may log in on its own host."""
    primary = _server(s, "primary")
    password, file = "only-for-the-probe", "/etc/pg-witness/probe.password"
    _replace_probe_line(s, f"host postgres probe {s.witness.machine.address}/32 scram-sha-256")
    s.query(primary, f"CREATE ROLE probe LOGIN PASSWORD '{password}'")
    for member in s.members.values():
        member.host.install(file, password)
        config = json.loads(member.host.path(WITNESS_CONFIG).read_text())
        config["probe"] = {"user": "probe", "password_file": file}
        member.host.install(WITNESS_CONFIG, json.dumps(config))
    for member in s.members.values():
        member.store.restart()
        await_that(member.votes, 60, f"{member} to vote")
    # After a restart of its store, Patroni may need its whole retry_timeout to refresh the leader key.
    restarted = len(primary.log.read_bytes())
    await_that(
        lambda: b"the leader with the lock" in primary.log.read_bytes()[restarted:],
        60,
        "Patroni to refresh the leader key",
    )
    s.await_well()
    await_yes(s)


def application_reconnects(s: Cluster) -> None:
    s.application.stop()
    s.application.start()


def rest_api(mode: str) -> Step:
    """The witness reaches both REST APIs through `rest_proxy.py`."""

    def make(s: Cluster) -> None:
        s.step(f"the REST APIs, seen from the witness: {mode}")
        machine = s.witness.machine
        key_pair = [s.generated / f"pg1/cluster.{it}" for it in ("crt", "key")]
        Process(
            [paths.python(), Path(__file__).with_name("rest_proxy.py"), RELAY_PORT, RELAY_MARK, mode, *key_pair],
            s.folder / "rest-proxy.log",
            machine,
        )
        await_that(
            lambda: machine.run("ss", "-Hlnt", f"sport = :{RELAY_PORT}", capture_output=True).stdout,
            30,
            "the proxy to listen",
        )
        machine.turn(REST_PORT, RELAY_PORT, RELAY_MARK)

    return make


def wal_directory_unwritable(s: Cluster) -> None:
    shell("standby", f"chown root {DATA_DIR}/pg_wal && chmod 755 {DATA_DIR}/pg_wal")(s)
