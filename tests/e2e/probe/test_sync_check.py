"""The sync check against real servers. A stopped checkpointer stands for a busy one, and pg_receivewal for the standby."""

import os
import re
import signal
from contextlib import contextmanager, suppress

import psycopg
import pytest
from framework.process import Process, await_that

from e2e.probe.conftest import asks
from e2e.probe.test_write_check import connect, start, value


@pytest.fixture
def check(password, tmp_path):
    """Starts the check as a role without privileges. Returns a function that gives its results so far."""
    started, log = [], tmp_path / "check.log"

    def begin(server):
        started.append(
            Process(
                [asks(), "for=120", "sync_check=true", "user=scrammer", f"password_file={password}", server.url()], log
            )
        )
        return lambda: re.findall(r"^result: (.*)\n", log.read_text(), re.MULTILINE)

    yield begin
    for process in started:
        process.kill()


@pytest.fixture
def primary(server, tmp_path):
    """Returns a superuser's session, and the process of a standby that streams."""
    admin = start(server)
    server.hba("host replication postgres all trust", "host all all all scram-sha-256")
    (tmp_path / "wal").mkdir()
    standby = Process(
        [
            server.programs / "pg_receivewal",
            "--synchronous",
            "-D",
            tmp_path / "wal",
            "-U",
            "postgres",
            "-d",
            server.url(),
        ],
        tmp_path / "standby.log",
    )
    await_that(
        lambda: value(admin, "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"), 30, server.output
    )
    yield admin, standby
    standby.kill()


@contextmanager
def stopped(pid):
    os.kill(pid, signal.SIGSTOP)
    yield
    os.kill(pid, signal.SIGCONT)


def checkpointer(server):
    return next(pid for pid, title in server.children().items() if "checkpointer" in title)


def set_names(admin, names, sync_state):
    admin.execute(f"ALTER SYSTEM SET synchronous_standby_names = '{names}'")
    admin.execute("SELECT pg_reload_conf()")
    await_that(
        lambda: value(admin, "SELECT sync_state FROM pg_stat_replication") == sync_state,
        30,
        f"the standby to be {sync_state}",
    )


def await_result(results, expected):
    await_that(lambda: results()[-1:] == [expected], 30, results)


def test_proof_needs_the_checkpointer_and_the_standby(server, primary, check):
    admin, standby = primary
    commits = "SELECT txid_snapshot_xmax(txid_current_snapshot())"
    waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
    results = check(server)
    await_result(results, "Completes")
    with stopped(checkpointer(server)):
        set_names(admin, "pg_receivewal", "sync")
        standby.pause()
        # PostgreSQL reports a synchronous standby, and acknowledges commits without it.
        first = value(admin, commits)
        await_that(lambda: value(admin, commits) >= first + 3, 30, "three commits of the check")
    for _ in range(3):
        await_that(lambda: value(admin, waiting), 30, "a commit of the check to wait")
        first = value(admin, commits)
        admin.execute("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
        await_that(lambda first=first: value(admin, commits) > first, 30, "the cancelled commit to return")
    assert "Waits" not in results()
    standby.resume()
    await_result(results, "Waits")

    with stopped(checkpointer(server)):
        set_names(admin, "", "async")
        # In older releases, a backend skips the wait as soon as it has read the reload itself.
        if server.major >= 13:
            await_result(results, "StillWaits")
    await_result(results, "Completes")
    assert "ERROR" not in server.output()


def test_short_wait_for_a_prompt_standby_is_seen(server, primary, check):
    set_names(primary[0], "pg_receivewal", "sync")
    await_result(check(server), "Waits")


def test_wait_is_seen_if_the_commit_is_faster_than_the_observers_planner(server, primary, check):
    admin, _ = primary
    # A fast network and fast disks have the same effect as this delay before the observer's first sample.
    admin.execute("ALTER FUNCTION pg_conf_load_time() RENAME TO real_load_time")
    admin.execute(
        "CREATE FUNCTION pg_catalog.pg_conf_load_time() RETURNS timestamptz LANGUAGE sql "
        "AS 'SELECT real_load_time() FROM pg_sleep(0.15)'"
    )
    set_names(admin, "pg_receivewal", "sync")
    await_result(check(server), "Waits")


def test_check_commits_with_a_read_only_default(server, primary, check):
    primary[0].execute("ALTER ROLE scrammer SET default_transaction_read_only = on")
    set_names(primary[0], "pg_receivewal", "sync")
    await_result(check(server), "Waits")


def test_hidden_wait_events_are_reported(server, check):
    start(server, track_activities="off")
    results = check(server)
    await_that(lambda: results()[1:], 30, results)
    assert ("track_activities" if server.major < 14 else "Completes") in results()[-1]


def await_kind(results, kind):
    """Returns the first result after `Unknown` or `Completes`, which must be of this kind."""
    result = await_that(lambda: next((it for it in results() if "(" in it), None), 30, results)
    assert result.startswith(kind), results()
    return result


@pytest.mark.parametrize("database_limit", [-1, 3])
def test_check_waits_for_a_free_connection(make, check, database_limit):
    server, sessions = make(), []
    start(server).execute(f"ALTER DATABASE postgres CONNECTION LIMIT {database_limit}")
    with suppress(psycopg.OperationalError):
        while True:
            sessions.append(connect(server, "plain"))
    results = check(server)
    assert "53300" in await_kind(results, "Delayed")
    for session in sessions:
        session.close()
    await_result(results, "Completes")


def test_check_waits_for_a_server_only_after_a_login(make, check):
    server = make()
    results = check(server)
    await_kind(results, "Unobservable")
    admin = start(server)
    await_result(results, "Completes")
    before = len(results())
    admin.execute(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'scrammer' AND query ~ 'emit_message'"
    )
    await_result(lambda: results()[before:], "Completes")
    server.stop()
    await_that(lambda: "refused" in results()[-1], 30, results)
    server.start()
    await_result(results, "Completes")
    assert not [it for it in results()[before:] if it.startswith("Unobservable")]
