"""`watch-shutdown` and the WAL senders of one real server. tests/e2e/failover/test_planned_work.py has a switchover."""

import os
import re
import signal
import time

import pytest
from framework.patroni.consumers import CONSUMER
from framework.patroni.host import PATRONI_CONFIG
from framework.process import Process, await_that

from e2e.probe import postgres
from e2e.probe.test_commit_guard import create  # noqa: F401

pytestmark = pytest.mark.long

VERSIONS = [version for version in postgres.majors() if version >= 14]
TCP, UNIX = "host=127.0.0.1 user=postgres dbname=postgres", "host=/run/postgresql user=postgres dbname=postgres"
ENDED = "ended a logical WAL sender"
#: The rule's 3 s, and a margin for a busy host.
SHORT_S = 8
#: The rule's limit for a consumer with a full socket.
SLOW_S = 15


class Shutdown:
    def __init__(self, server, folder, settings=""):
        self.server, self.folder = server, folder
        server.append("postgresql.base.conf", f"wal_level = logical\nlog_min_duration_statement = -1\n{settings}")
        server.file("pg_hba.conf").write_text(
            "".join(f"{it} trust\n" for it in ("local all all", "host all all all", "host replication all all"))
        )
        server.start()
        server.host.shell(f"chmod a+r {PATRONI_CONFIG}")
        server.query("CREATE TABLE t (line text)")
        server.query("SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')")

    def run(self, name, *command, user=None):
        return Process(command, self.folder / f"{name}.log", self.server.machine, user=user)

    def consume(self, conninfo=TCP, changes_per_s="inf"):
        consumer = self.run("consumer", *CONSUMER, conninfo, "cdc", changes_per_s)
        await_that(lambda: "started" in consumer.log.read_text(), 30, consumer.log.read_text)
        return consumer

    def insert(self, rows, width=500):
        self.server.query(f"INSERT INTO t SELECT repeat('x', {width}) FROM generate_series(1, {rows})")

    def since_data_sent_s(self):
        found = re.search(r"lastsnd:(\d+)", self.server.host.shell("ss -Htni sport = 5432").stdout)
        return int(found[1]) / 1000 if found else 0

    def begin(self):
        self.watch = self.run("watch", "/usr/local/bin/pg-witness", "watch-shutdown", "--foreground", user="postgres")
        self.began = time.monotonic()
        os.kill(int(self.server.file("postmaster.pid").read_text().split()[0]), signal.SIGINT)

    def finish(self, limit_s=SHORT_S):
        """Returns the seconds that the shutdown has taken, which must be a clean one."""
        await_that(lambda: not self.server.file("postmaster.pid").exists(), limit_s, self.watch.log.read_text)
        seconds = time.monotonic() - self.began
        assert "abnormal" not in (self.folder / "postgres.log").read_text()
        await_that(lambda: not self.watch.alive(), 30, self.watch.log.read_text)
        print(f"{seconds:.1f} s: {self.watch.log.read_text()}")
        return seconds


@pytest.fixture
def prepare(create, tmp_path):  # noqa: F811
    def one(version=VERSIONS[-1], settings=""):
        return Shutdown(create(version), tmp_path, settings)

    return one


def await_rows(consumer, rows):
    await_that(lambda: not consumer.alive(), 60, consumer.log.read_text)
    assert consumer.log.read_text().splitlines()[-1] == f"{rows} rows"


@pytest.mark.parametrize(
    ("version", "conninfo", "settings"),
    [
        *((version, TCP, "") for version in VERSIONS),
        (VERSIONS[0], TCP, "update_process_title = off\ncluster_name = 'a: b'"),
        (VERSIONS[-1], UNIX, "shared_preload_libraries = test_decoding"),
    ],
)
def test_consumer_that_does_not_confirm_is_ended(prepare, version, conninfo, settings):
    it = prepare(version, settings)
    consumer = it.consume(conninfo)
    it.insert(100)
    it.begin()
    assert it.finish() >= 3 and it.watch.log.read_text().count(ENDED) == 1
    await_rows(consumer, 100)


def test_consumer_that_does_not_confirm_is_ended_at_the_start_of_a_segment(prepare):
    """The finished sender then reads no WAL."""
    it = prepare()
    it.consume()
    it.server.query("SELECT pg_switch_wal()")
    it.server.query("CHECKPOINT")
    it.begin()
    assert it.finish() >= 3


@pytest.mark.parametrize("version", [VERSIONS[0], VERSIONS[-1]])
@pytest.mark.parametrize(("rows", "stalled_s"), [(1, 0), (60_000, SLOW_S), (60_000, 0)])
def test_frozen_consumer_is_ended_also_if_its_socket_is_full(prepare, version, rows, stalled_s):
    it = prepare(version)
    consumer = it.consume()
    consumer.pause()
    it.insert(rows)
    blocked = "SELECT 1 FROM pg_stat_activity WHERE lower(wait_event) = 'walsenderwritedata'"
    await_that(lambda: rows == 1 or it.server.query(blocked), 30, "a full socket")
    await_that(lambda: it.since_data_sent_s() >= stalled_s, 45, "the stall")
    it.begin()
    it.finish(SHORT_S if rows == 1 else SHORT_S + SLOW_S - stalled_s)
    assert ENDED in it.watch.log.read_text()


@pytest.mark.parametrize(
    ("conninfo", "rows", "changes_per_s"), [(TCP, 40_000, 2000), (TCP, 6000, 200), (TCP, 1500, 50), (UNIX, 3000, 200)]
)
def test_slow_consumer_receives_every_change(prepare, conninfo, rows, changes_per_s):
    it = prepare()
    consumer = it.consume(conninfo, changes_per_s)
    it.insert(rows)
    it.begin()
    assert it.finish(120) > SHORT_S and ENDED in it.watch.log.read_text()
    await_rows(consumer, rows)


def test_consumer_that_reads_less_than_a_step_of_tcp_in_3_s_receives_every_change(prepare):
    it = prepare()
    # The kernel would deliver a backlog that fits into the socket even after the sender's end.
    it.server.host.shell("sysctl -w net.ipv4.tcp_wmem='4096 16384 131072'")
    consumer = it.consume(TCP, 25)
    it.insert(1200)
    await_that(lambda: it.since_data_sent_s() > 3, 60, "a long step")
    await_that(lambda: it.since_data_sent_s() < 1, 30, "the consumer's next read")
    it.begin()
    it.finish(120)
    await_rows(consumer, 1200)


def test_slow_pg_recvlogical_receives_every_change_and_exits_by_itself(prepare):
    it = prepare()
    reader = "while read -r line; do echo; [ $((i += 1)) -lt 100 ] || { i=0; sleep 0.1; }; done"
    command = f"{it.server.programs}/pg_recvlogical -d '{TCP}' -S cdc --start -nf - 2>/dev/null | {reader}"
    consumer = it.run("consumer", "sh", "-c", command)
    await_that(lambda: it.server.query("SELECT active FROM pg_replication_slots") == [True], 30, "the consumer")
    it.insert(20_000)
    it.begin()
    assert it.finish(120) > SHORT_S and not it.watch.log.read_text()
    await_that(lambda: not consumer.alive(), 30, "the reader")
    assert len(consumer.log.read_text()) == 20_002


def test_sender_that_decodes_a_large_transaction_continues(prepare):
    """Each read of WAL takes 4 ms, and nothing is sent before the commit."""
    it = prepare(settings="logical_decoding_work_mem = 1GB")
    consumer = it.consume()
    (sender,) = it.server.query("SELECT active_pid FROM pg_replication_slots")
    tracer = it.run("strace", "strace", "-p", sender, "-o", "/dev/null", "-e", "inject=pread64:delay_enter=4000")
    await_that(lambda: "attached" in tracer.log.read_text(), 30, tracer.log.read_text)
    it.insert(20_000, 1500)
    it.begin()
    await_that(lambda: time.monotonic() > it.began + SHORT_S, 30, "time to pass")
    assert consumer.alive() and not it.watch.log.read_text()
    tracer.terminate()
    it.finish(60)
    await_rows(consumer, 20_000)


@pytest.mark.parametrize("settings", ["update_process_title = off", "shared_preload_libraries = test_decoding"])
def test_frozen_physical_receiver_is_never_ended(prepare, settings):
    it = prepare(VERSIONS[0], settings)
    it.server.host.shell("mkdir /var/lib/wal")
    receiver = it.run("receiver", f"{it.server.programs}/pg_receivewal", "-d", TCP, "-D", "/var/lib/wal", "-n")
    streams = "SELECT pid FROM pg_stat_replication WHERE state = 'streaming'"
    (sender,) = await_that(lambda: it.server.query(streams), 30, receiver.log.read_text)
    receiver.pause()
    consumer = it.consume()
    it.begin()
    await_that(lambda: not consumer.alive() and time.monotonic() > it.began + SHORT_S, 30, "the logical sender's end")
    assert os.path.exists(f"/proc/{sender}") and it.watch.log.read_text().count(ENDED) == 1
    receiver.resume()
    it.finish(30)
