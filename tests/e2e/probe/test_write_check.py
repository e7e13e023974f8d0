"""The write check against real servers. tests/framework/patroni has the faults of disks."""

import json
import os
import re
import shutil
import signal

import psycopg
import pytest
from framework.process import Process, await_that

from e2e.probe.conftest import asks
from e2e.probe.postgres import USER, as_user


class Check:
    """The write check of the role `scrammer`, which has no privileges."""

    def __init__(self, server, password, log, **options):
        options = {"user": "scrammer", "password_file": password, "write_interval": 0.2, **options}
        self._log = log
        self.process = Process(
            [asks(), "for=120", *(f"{key}={value}" for key, value in options.items()), server.url()], log
        )

    def results(self):
        lines = [
            line
            for line in self._log.read_text().splitlines(keepends=True)
            if line.startswith("{") and line.endswith("\n")
        ]
        return [result for line in lines if (result := json.loads(line)["write_check"])]

    def await_result(self, condition):
        return await_that(lambda: next(filter(condition, self.results()[-1:]), None), 40, self._log.read_text)

    def await_state(self, state):
        return self.await_result(lambda result: result["state"] == state)


@pytest.fixture
def check(password, tmp_path):
    started = []

    def start(server, **options):
        started.append(Check(server, password, tmp_path / "check.log", **options))
        return started[-1]

    yield start
    for it in started:
        it.process.kill()


def start(server, **settings):
    """Returns a superuser's session."""
    server.hba("host all postgres all trust", "host all plain all trust", "host all all all scram-sha-256")
    server.set(**settings)
    server.start()
    return connect(server)


def connect(server, user="postgres"):
    return psycopg.connect(server.url(), user=user, autocommit=True)


def value(session, query):
    return session.execute(query).fetchone()[0]


def await_both_sessions(admin):
    query = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'scrammer' AND query ~ 'emit_message|flush_lsn'"
    await_that(lambda: value(admin, query) == 2, 30, "the writer and the observer")


def test_commits_are_small_and_a_wait_for_the_standby_is_no_stall(server, check):
    admin = start(server, log_temp_files=0, autovacuum="off")
    it = check(server)
    it.await_state("commits")
    await_both_sessions(admin)
    position = "SELECT txid_snapshot_xmax(txid_current_snapshot()), pg_current_wal_insert_lsn() - '0/0'"
    first_xid, first_lsn = admin.execute(position).fetchone()
    await_that(lambda: value(admin, position) >= first_xid + 10, 30, "ten commits")
    last_xid, last_lsn = admin.execute(position).fetchone()
    assert 80 <= (last_lsn - first_lsn) / (last_xid - first_xid) <= 130
    # Each session but the writer and the observer writes one file, and ends.
    await_that(lambda: re.search("disconnection: .*user=scrammer", server.output()), 30, server.output)
    sessions = re.findall(r"\[(\d+)\] LOG: +temporary file", server.output())
    assert sessions and len(sessions) == len(set(sessions)), server.output()

    admin.execute("ALTER SYSTEM SET synchronous_standby_names = 'absent'")
    admin.execute("SELECT pg_reload_conf()")
    assert it.await_state("waits-for-standby")["stalled_s"] is None
    assert value(admin, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'") == 1
    admin.execute("ALTER SYSTEM RESET synchronous_standby_names")
    admin.execute("SELECT pg_reload_conf()")
    it.await_state("commits")
    for complaint in ("FATAL", "ERROR", "reset by peer", "unexpected"):
        assert complaint not in server.output()


def test_standby_is_only_asked_to_write_a_file(server, check):
    server.set(max_connections=100, max_wal_senders=10)
    server.recover(hot_standby="on")
    server.hba("host all all all scram-sha-256")
    server.start(until="read")
    check(server).await_state("standby")
    assert "ERROR" not in server.output()


def test_frozen_postmaster_is_a_stall_only_while_no_session_commits(make, check):
    server = make()
    admin = start(server)
    it = check(server)
    it.await_state("commits")
    await_both_sessions(admin)
    admin.execute("CREATE TABLE writes (id int)")
    os.kill(server.pid, signal.SIGSTOP)
    await_that(
        lambda: (
            value(admin, "INSERT INTO writes VALUES (1) RETURNING true") and it.results()[-1]["state"] == "unresponsive"
        ),
        40,
        it.results,
    )
    assert max(result["stalled_s"] or 0 for result in it.results()) < 3
    it.await_result(lambda result: (result["stalled_s"] or 0) >= 3)
    os.kill(server.pid, signal.SIGCONT)
    assert it.await_state("commits")["stalled_s"] is None


@pytest.mark.long
def test_locked_catalog_is_no_stall(make, check):
    server = make()
    admin = start(server)
    # Without an SSLRequest, the server sends nothing before it has read pg_authid.
    it = check(server, sslmode="disable")
    await_both_sessions(admin)
    with admin.transaction():
        admin.execute("LOCK pg_authid")
        it.await_state("waiting")
    assert {result["stalled_s"] for result in it.results()} == {None}


@pytest.mark.long
def test_exhausted_connections_are_reported_although_the_check_has_its_sessions(make, check):
    server = make()
    admin = start(server)
    it = check(server)
    it.await_state("commits")
    await_both_sessions(admin)
    sessions = []

    def fill():
        try:
            sessions.append(connect(server, "plain"))
        except psycopg.OperationalError:
            return it.results()[-1]["state"] == "connections-exhausted"

    await_that(fill, 40, it.results)
    for session in sessions:
        session.close()
    it.await_state("commits")


def test_read_only_default_is_a_refusal_only_if_all_roles_have_it(make, check):
    server = make()
    admin = start(server)
    admin.execute("ALTER ROLE scrammer SET default_transaction_read_only = on")
    admin.execute("ALTER ROLE ALL SET default_transaction_read_only = on")
    it = check(server)
    it.await_state("commits")
    admin.execute("ALTER ROLE scrammer RESET default_transaction_read_only")
    assert "default_transaction_read_only" in it.await_state("refuses-writes")["detail"]


def test_server_near_a_wraparound_refuses_writes(make, check):
    server = make()
    # The slot keeps autovacuum from ending the condition.
    start(server, wal_level="logical").execute("SELECT pg_create_logical_replication_slot('old', 'pgoutput')")
    server.stop(signal.SIGINT)
    segment = server.data / "pg_xact/07FF"
    segment.write_bytes(bytes(256 << 10))
    shutil.chown(segment, USER)
    as_user([server.programs / "pg_resetwal", "-x", 0x7FF << 20, server.data], check=True, cwd="/")
    server.start()
    assert "wraparound" in check(server).await_state("refuses-writes")["detail"]


def test_connection_limit_of_the_role_is_no_outage(server, check):
    start(server).execute("ALTER ROLE scrammer CONNECTION LIMIT 2")
    it = check(server)
    it.await_result(lambda result: "53300" in (result["detail"] or ""))
    assert "connections-exhausted" not in {result["state"] for result in it.results()}


def test_rejected_login_leaves_writes_untested(make, check, password):
    server = make()
    start(server)
    password.write_text("another\n")
    assert "28P01" in check(server).await_state("untested")["detail"]


def test_password_is_not_sent_to_a_host_that_is_not_allowed(make, check):
    server = make()
    start(server)
    assert "probe.allow" in check(server, allow="10.0.0.0/8").await_state("untested")["detail"]
    assert "authorized: user=scrammer" not in server.output()
