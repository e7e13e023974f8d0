"""The statements that pg-witness runs on a server are bounded in time and memory."""

import json
import os
import re
import shutil
import subprocess
import threading
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from framework import paths
from framework.prerequisites import require_namespaces, require_tracing
from framework.process import Process, await_that

from e2e.probe.conftest import asks
from e2e.probe.postgres import as_user
from e2e.probe.test_sync_check import checkpointer, stopped
from e2e.probe.test_write_check import connect, start, value

SESSION_KB_MAX = 30_000
#: The sync check watches a commit for up to 2 s, and a commit can wait for several slow flushes.
STATEMENT_MS_MAX = 8_000
OUR_SESSIONS = "FROM pg_stat_activity WHERE usename = 'scrammer'"


class PatroniOfPrimary(BaseHTTPRequestHandler):
    def do_GET(self):
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\n{}")


@contextmanager
def checked(server, password):
    """Runs the probe, the write check, the sync check, and an audit every second."""
    with ExitStack() as running:
        for option in ("write_interval=2", "sync_check=true", "audit=true interval=1"):
            command = [asks(), "for=200", *option.split(), "user=scrammer", f"password_file={password}", server.url()]
            running.callback(Process(command, server.log.with_name("checks.log")).kill)
        with connect(server) as admin:
            observers = (
                f"SELECT count(*) {OUR_SESSIONS} AND query ~ 'conf_load_time|flush_lsn' AND query !~ '^SET LOCAL'"
            )
            await_that(lambda: value(admin, observers) == 2, 30, server.output)
        await_that(lambda: "audit: {" in server.log.with_name("checks.log").read_text(), 30, server.output)
        yield


@contextmanager
def slow_flushes(server):
    """Delays each WAL flush of the sessions that start from now on by a second."""
    require_tracing(server.pid)
    log = server.log.with_name("strace.log")
    tracer = Process(
        ["strace", "-f", "-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=1s", "-p", str(server.pid)], log
    )
    try:
        await_that(lambda: "attached" in log.read_text(), 30, log.read_text)
        yield lambda: log.read_text().count("(DELAYED)")
    finally:
        tracer.kill()


def checkpoint(server):
    with HTTPServer(("127.0.0.1", 0), PatroniOfPrimary) as patroni:
        threading.Thread(target=patroni.serve_forever, daemon=True).start()
        config = server.log.with_name("patroni.yml")
        postgresql = {
            "data_dir": str(server.data),
            "bin_dir": str(server.programs),
            "authentication": {"superuser": {"username": "postgres"}},
        }
        config.write_text(
            json.dumps({"restapi": {"listen": f"127.0.0.1:{patroni.server_port}"}, "postgresql": postgresql})
        )
        done = subprocess.run([paths.pg_witness(), "checkpoint", config], capture_output=True, text=True, check=False)
        patroni.shutdown()
    return done.stdout + done.stderr


def inspect(server):
    """Runs in a network namespace that has the first server's address. The Unix socket is reachable from there."""
    require_namespaces()
    command = [
        "unshare",
        "--net",
        "sh",
        "-ec",
        'ip link set lo up; ip address add 10.0.1.1/32 dev lo; exec "$@"',
        "sh",
        paths.pg_witness(),
        "new-cluster",
        "orders",
        "pg1=10.0.1.1",
        "pg2=10.0.2.1",
        "witness=10.0.3.9",
        "--existing",
    ]
    variables = {**os.environ, "PGHOST": "/tmp", "PGPORT": str(server.port)}
    done = subprocess.run(command, cwd=server.log.parent, env=variables, capture_output=True, text=True, check=False)
    return done.stdout + done.stderr


def start_primary(server):
    server.hba("local all postgres trust", "host all,replication postgres all trust", "host all all all scram-sha-256")
    server.set(unix_socket_directories="'/tmp'", max_connections=30, log_min_duration_statement=STATEMENT_MS_MAX)
    return connect(server.start())


def start_standby(standby, primary):
    shutil.rmtree(standby.data)
    shutil.chown(standby.data.parent, paths.SERVER_USER)
    as_user(
        [
            primary.programs / "pg_basebackup",
            "-NR",
            "-c",
            "fast",
            "-D",
            standby.data,
            "-U",
            "postgres",
            "-d",
            primary.url(),
        ],
        cwd="/",
        check=True,
    )
    standby.set(port=standby.port, fsync="on", max_standby_streaming_delay=-1, max_standby_archive_delay=-1)
    return connect(standby.start())


def peak_kb(pid):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1])


def test_statements_succeed_on_both_servers_and_delay_no_promotion(server, make, password):
    admin, standby = start_primary(server), make(server.major)
    admin.execute("CREATE TABLE hot AS SELECT 0 AS n FROM generate_series(1, 100)")
    replica = start_standby(standby, server)
    with checked(server, password), checked(standby, password):
        assert "The checkpoint took" in checkpoint(server)
        assert "The checkpoint took" in checkpoint(standby)
        if server.major >= 14:
            assert "is unchanged" in inspect(server)
            assert "this server is a standby" in inspect(standby)
        # The promotion must replay this cleanup, which waits for every older snapshot on the standby.
        replica.execute("SELECT pg_wal_replay_pause()")
        admin.execute("UPDATE hot SET n = 1")
        await_that(
            lambda: admin.execute("VACUUM hot") and not value(admin, "SELECT pg_stat_get_dead_tuples('hot'::regclass)"),
            30,
            "the cleanup",
        )
        end = value(admin, "SELECT pg_switch_wal()")
        await_that(lambda: value(replica, f"SELECT pg_last_wal_receive_lsn() >= '{end}'"), 30, standby.output)
        replica.execute("SELECT pg_wal_replay_resume()")
        as_user([standby.programs / "pg_ctl", "promote", "-t", "20", "-D", standby.data], cwd="/", check=True)
        writers = f"SELECT count(*) {OUR_SESSIONS} AND query ~ 'emit_message'"
        await_that(lambda: value(replica, writers) == 2, 30, "both checks to commit on the new primary")
    assert not re.findall(".*(?:ERROR|WARNING|duration:).*", server.output() + standby.output())


def test_sessions_stay_small_while_flushes_are_slow(server, password):
    admin = start(server, fsync="on", max_connections=30, log_min_duration_statement=STATEMENT_MS_MAX)
    admin.execute("CHECKPOINT")
    # No commit waits for the standby, so the sync check watches each one for as long as it can.
    with stopped(checkpointer(server)):
        admin.execute("ALTER SYSTEM SET synchronous_standby_names = 'absent'")
        admin.execute("SELECT pg_reload_conf()")
        with slow_flushes(server) as flushes, checked(server, password):
            watching = f"SELECT count(*) {OUR_SESSIONS} AND state = 'active' AND query ~ '2000 ms'"
            await_that(lambda: value(admin, watching), 60, "the longest observation")
            await_that(lambda: not value(admin, watching), 10, "the end of the observation")
            sessions = admin.execute(
                f"SELECT pid {OUR_SESSIONS} AND query ~ 'emit_message|pg_stat_get_activity' AND query !~ '^SET LOCAL'"
            )
            peaks = [peak_kb(pid) for (pid,) in sessions]
            assert flushes() and len(peaks) == 4 and max(peaks) < SESSION_KB_MAX, peaks
    assert not re.findall(".*(?:ERROR|duration:).*", server.output())


def test_audit_stays_small(server, password):
    start(
        server,
        archive_mode="on",
        archive_command="true",
        log_statement_stats="on",
        log_min_duration_statement=STATEMENT_MS_MAX,
    )
    subprocess.run(
        [asks(), "for=0.5", "audit=true", "interval=0.5", "user=scrammer", f"password_file={password}", server.url()],
        check=True,
    )
    peaks = [int(kb) for kb in re.findall(r"(\d+) kB max resident size", server.output())]
    assert server.major == 10 or max(peaks) < SESSION_KB_MAX, peaks
    assert "plpgsql_validator" in server.output() and not re.findall(".*(?:ERROR|duration:).*", server.output())


@pytest.mark.long
def test_probe_leaves_no_session_behind_a_lock(server, ask, password):
    admin = start(server)
    with connect(server) as holder, holder.transaction():
        holder.execute("LOCK pg_aggregate")
        assert ask(server.url(), user="scrammer", password_file=password, timeout=2)["answer"] == "accepting"
        await_that(lambda: "lock timeout" in server.output(), 30, server.output)
        await_that(lambda: not admin.execute(f"SELECT pid {OUR_SESSIONS}").fetchall(), 30, "the session to end")


def test_checkpoint_outlasts_the_timeouts_of_the_server(server):
    admin, outputs = start_primary(server), []
    for name in ["statement_timeout", "transaction_timeout"][: 1 + (server.major >= 17)]:
        admin.execute(f"ALTER ROLE ALL SET {name} = '2s'")
    command = threading.Thread(target=lambda: outputs.append(checkpoint(server)))
    with stopped(checkpointer(server)):
        command.start()
        lasts = (
            "SELECT count(*) FROM pg_stat_activity WHERE query = 'CHECKPOINT' AND query_start < now() - interval '3s'"
        )
        await_that(lambda: outputs or value(admin, lasts), 30, server.output)
    command.join()
    assert outputs[0].startswith("The checkpoint took"), outputs
