"""Readers on the standby delay no promotion, and HAProxy's port for reads outlasts the standby."""

import re
import shlex
import signal
import threading
import time
from contextlib import suppress

import psycopg
import pytest
from framework import clock, paths
from framework.patroni import early_release, layouts
from framework.patroni.administration import README, await_status, shell, sql, status
from framework.patroni.cluster import APPLICATION_PASSWORD, await_that
from framework.patroni.parts import signal_all
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario
from framework.patroni.trouble import await_answer
from framework.process import Process

READ_PORT = 5001
NO_LIMIT = {"max_standby_streaming_delay": -1}
BINARY = "/usr/local/bin/pg-witness"
ENDED = "ending the readers"
#: Far below the 30 s of PostgreSQL's default delay, and below the ttl.
LIMIT_S = 12

#: For each kind of conflict: the reader's statements, the primary's, and the wait event of replay.
CONFLICTS = {
    "snapshot": (
        ["BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT count(*) FROM stock"],
        ["UPDATE stock SET n = n + 1", "VACUUM stock"],
        "RecoveryConflictSnapshot",
    ),
    "lock": (["BEGIN", "SELECT count(*) FROM stock"], ["ALTER TABLE stock ADD note text"], "relation"),
    # The deleted rows precede the cursor's snapshot, so only its buffer pin conflicts.
    "cursor": (
        ["BEGIN", "DECLARE c CURSOR FOR SELECT * FROM stock", "FETCH 1 FROM c"],
        ["VACUUM (TRUNCATE off) stock"],
        "BufferPin",
    ),
}


def connect(s, node=None):
    """Opens a session of the application on `node`, or through the port for reads."""
    address = ([node.machine.address],) if node else (["127.0.0.1"], READ_PORT)
    conninfo = s.conninfo(*address, target_session_attrs="any")
    return s.outside.do(lambda: psycopg.connect(conninfo, autocommit=True))


def read(s, query="SELECT pg_is_in_recovery()"):
    """Returns the first row through the port for reads, or None."""
    with suppress(psycopg.OperationalError), connect(s) as session:
        return session.execute(query).fetchone()


def create_stock(s):
    sql(
        s.primary(),
        "SET ROLE app",
        "SET synchronous_commit = remote_apply",
        "CREATE TABLE stock WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 100) n",
        "DELETE FROM stock WHERE n > 90",
        database="app",
    )


def replay_waits_for(node):
    return sql(node, "SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup'")


def hold_replay(s, kind="snapshot"):
    """Returns three sessions on the standby, for which replay waits."""
    reads, writes, event = CONFLICTS[kind]
    primary, standby = s.primary(), s.standby()
    readers = [connect(s, standby) for _ in range(3)]
    s.held += readers
    for reader in readers:
        for statement in reads:
            reader.execute(statement)
    sql(primary, *writes, database="app")
    await_that(lambda: replay_waits_for(standby) == event, 30, lambda: replay_waits_for(standby))
    return readers


def is_open(session):
    with suppress(psycopg.OperationalError):
        return bool(session.execute("SELECT 1"))
    return False


def hook_processes(node):
    found = node.host.shell("pgrep --ns $$ --nslist net -f 'end-reader[s]'", check=False)
    return found.stdout.split()


def switch_over(s):
    old, new = s.primary(), s.standby()
    began = clock.now()
    s.switch_over(old, new)
    assert s.application.longest_silence_s(began - 1) < LIMIT_S
    return new


def fail_over(s, limit_s=LIMIT_S):
    old = s.primary()
    old.crash()
    new = s.await_failover(old, limit_s)
    return old, new


@scenario(**README, parameters=NO_LIMIT, kind_of_conflict=["snapshot", "lock", "cursor"])
def test_switchover_ends_only_the_sessions_in_a_transaction(s, kind_of_conflict):
    create_stock(s)
    idle = connect(s, s.standby())
    readers = hold_replay(s, kind_of_conflict)
    new = switch_over(s)
    assert is_open(idle) and not any(map(is_open, readers))
    assert new.log.read_text().count(ENDED) == 1 and not hook_processes(new)


@scenario(**README, parameters=NO_LIMIT)
def test_reader_without_a_conflict_survives_and_only_a_promotion_ends_readers(s):
    create_stock(s)
    primary, standby = s.primary(), s.standby()
    readers = hold_replay(s)
    assert "is not promoting this server" in shell(standby, "dba pg-witness end-readers")
    assert shell(primary, "dba pg-witness end-readers") == ""
    assert all(map(is_open, readers))
    for reader in readers:
        reader.execute("COMMIT")
    sql(primary, "SET synchronous_commit = remote_apply", "CREATE DATABASE quiet")
    conninfo = s.conninfo([standby.machine.address], dbname="quiet", target_session_attrs="any")
    with s.outside.do(lambda: psycopg.connect(conninfo)) as bystander:
        bystander.execute("SELECT count(*) FROM pg_class")
        switch_over(s)
        assert is_open(bystander) and ENDED not in standby.log.read_text()


class Reports:
    """Sessions that run one report after another on a server, and reconnect at once."""

    def __init__(self, s, node, query, sessions):
        self._is_over = threading.Event()
        conninfo = s.conninfo([node.machine.address], target_session_attrs="any")

        def report():
            while not self._is_over.is_set():
                with suppress(psycopg.Error), psycopg.connect(conninfo, autocommit=True) as session:
                    while not self._is_over.is_set():
                        session.execute(query)

        for _ in range(sessions):
            threading.Thread(target=s.outside.do, args=[report], daemon=True).start()
        s.held.append(self)

    def close(self):
        self._is_over.set()


def start_updates(s):
    """Starts 200 updates a second on the primary, whose dead rows are pruned many times a second."""
    script = s.folder / "update.sql"
    script.write_text("UPDATE stock SET n = n WHERE n = 1;")
    command = [paths.POSTGRES_BIN / "pgbench", "-nR", "200", "-T", "300", "-f", script]
    return Process([*command, s.conninfo([s.primary().machine.address])], s.folder / "pgbench.log", s.outside)


@scenario(**README, short_reports=[False, True])
def test_reports_that_keep_replay_behind_leave_fast_failover_armed(s, short_reports):
    create_stock(s)
    early_release.await_reason(s, "armed")
    standby, updates = s.standby(), start_updates(s)
    Reports(s, standby, "SELECT count(*), pg_sleep(600) FROM stock", 3)
    if short_reports:
        Reports(s, standby, "SELECT count(*), pg_sleep(0.02) FROM stock", 4)
    await_that(lambda: "conflict with recovery" in standby.log.read_text(), 90, "a lag of 30 s")
    await_status(s, r"fast failover is armed\. In addition, \S+ must replay a lag of .* at least [23]\d s\.")
    assert read(s) == (True,)
    old, _ = fail_over(s)
    updates.kill()
    assert early_release.releases(s, s.began)
    await_that(lambda: read(s) == (False,), 10, "reads on the new primary")
    old.start()
    await_that(lambda: read(s) == (True,), 120, "reads on the new standby")


@scenario(**README, parameters={"max_standby_streaming_delay": "900s"})
def test_long_conflict_is_a_yes_and_leaves_fast_failover_armed(s):
    create_stock(s)
    early_release.await_reason(s, "armed")
    hold_replay(s)
    held = clock.now()
    while clock.now() < held + 60:
        for member in s.members.values():
            assert re.search(r": Yes\..*fast failover is armed.*Stall failover: Armed", status(member)), status(member)
        s.endure(2)
    await_status(s, "its replay waits for a reader", options="-v")
    old, _ = fail_over(s)
    assert early_release.releases(s, s.began)
    old.start()


@scenario(**README, parameters={"max_standby_streaming_delay": "900s"})
def test_long_conflict_without_the_function_is_a_no_and_the_promotion_follows_the_ttl(s):
    sql(s.primary(), "DROP SCHEMA pgwitness CASCADE")
    create_stock(s)
    early_release.await_reason(s, "armed")
    hold_replay(s)
    await_answer(s, "no/replay-stalled")
    old, _ = fail_over(s, limit_s=None)
    assert not early_release.releases(s, s.began) and "pgwitness" not in s.other(old).log.read_text()
    old.start()


@scenario(**README, formed=False, parameters=NO_LIMIT)
def test_converted_cluster_has_the_hook(s):
    layouts.start_converted(s)
    create_stock(s)
    hold_replay(s)
    assert ENDED in switch_over(s).log.read_text()


def run_hook(s, node):
    """Runs the generated hook as Patroni does. Returns its duration."""
    hook, output = node.settings()["bootstrap"]["dcs"]["postgresql"]["pre_promote"], s.folder / "hook.log"
    began = time.monotonic()
    node.host.shell(f"runuser -u postgres -- {shlex.join(shlex.split(hook))} >{output} 2>&1")
    return time.monotonic() - began


@scenario(**README)
def test_failures_of_the_hook_cancel_no_promotion(s):
    standins = {
        "missing": None,
        "failing": b"#!/bin/sh\nexit 64\n",
        "hung": b"#!/bin/sh\nsleep 700\n",
    }
    for kind, content in standins.items():
        binary = s.standby().host.path(BINARY)
        binary.rename(binary.with_name("saved"))
        if content:
            binary.write_bytes(content)
            binary.chmod(0o755)
        assert run_hook(s, s.standby()) < 2, kind
        new = switch_over(s)
        assert "end-readers &'` exited with 0" in new.log.read_text()
        binary.with_name("saved").rename(binary)

    primary = s.primary()
    postmaster = [primary.postgres.postmaster()]
    signal_all(postmaster, signal.SIGSTOP)
    assert run_hook(s, primary) < 2
    signal_all(postmaster, signal.SIGCONT)


@scenario(**README, parameters=NO_LIMIT)
def test_fencing_precedes_the_hook_and_can_cancel_the_promotion(s):
    for node in s.nodes.values():
        node.host.install("/usr/local/bin/fence", "#!/bin/sh\ntest -e /srv/fenced\n", mode="755")
    Runbook(s, "failover.md", "Combining the hook with fencing").run()
    s.apply({"ttl": s.timing["ttl"]})
    create_stock(s)
    old, new, readers = s.primary(), s.standby(), hold_replay(s)
    old.crash()
    await_that(lambda: "pre-promote script failed" in new.log.read_text(), 60, s.describe)
    assert all(map(is_open, readers))
    shell(new, "touch /srv/fenced")
    s.await_failover(old, limit_s=90)
    old.start()


@scenario(**README)
def test_port_for_reads_falls_back_on_the_primary(s):
    create_stock(s)
    Runbook(s, "clients.md", "Reading from the standby").run()
    sql(s.primary(), f"ALTER ROLE reports PASSWORD '{APPLICATION_PASSWORD}'")
    await_that(lambda: read(s) == (True,), 30, "reads on the standby")
    standby = s.standby()
    standby.stop()
    await_that(lambda: read(s) == (False,), 10, "reads on the primary")
    assert read(s, "INSERT INTO stock VALUES (0) RETURNING n") == (0,)
    conninfo = s.conninfo(["127.0.0.1"], READ_PORT, user="reports")
    with s.outside.do(lambda: psycopg.connect(conninfo, autocommit=True)) as session:
        assert session.execute("SELECT min(n) FROM stock").fetchone() == (0,)
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            session.execute("DELETE FROM stock")
    standby.start()
    await_that(lambda: read(s) == (True,), 60, "reads on the standby again")
