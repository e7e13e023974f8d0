"""`pg-witness archive-wal` with a data directory and a pgBackRest that the test plays.

tests/e2e/failover/test_archiving.py has the real ones."""

import fcntl
import json
import os
import subprocess

import pytest
from framework import clock, paths
from framework.process import await_that

SEGMENT = "000000010000000000000005"
HANGS = "exec sleep 60"


class Host:
    """A running server with one segment that waits. Its `pg_wal` is a link."""

    def __init__(self, directory):
        self.directory, self.data, self.wal = directory, directory / "data", directory / "wal"
        (self.wal / "archive_status").mkdir(parents=True)
        self.data.mkdir()
        (self.data / "pg_wal").symlink_to(self.wal)
        self.set_status("ready   ")
        (self.wal / SEGMENT).write_bytes(bytes(1 << 20))
        (self.wal / f"archive_status/{SEGMENT}.ready").touch()
        self.lock = directory / f"orders-{SEGMENT}.lock"

    def set_status(self, status, pid=None):
        (self.data / "postmaster.pid").write_text(f"{pid or os.getpid()}\n{self.data}\n0\n5432\n\n\n\n{status}\n")

    def play(self, script):
        program = self.directory / "pgbackrest"
        program.write_text(f'#!/bin/sh\necho "$*" >> {self.directory}/calls\n{script}\n')
        program.chmod(0o755)

    def report_newest(self, segment):
        archive = {"database": {"id": 1, "repo-key": 1}, "id": "17-1", "max": segment}
        self.play(f"echo '{json.dumps([{'archive': [archive], 'backup': [], 'status': {'message': 'ok'}}])}'")

    def calls(self):
        file = self.directory / "calls"
        return file.read_text() if file.exists() else ""

    def start(self, by_patroni=False):
        path = (self.data / "pg_wal" if by_patroni else self.data.joinpath("pg_wal").relative_to(self.data)) / SEGMENT
        options = [
            "--pgbackrest-stanza=orders",
            f"--lock-dir={self.directory}",
            f"--patroni={self.directory}/patroni.yml",
        ]
        environment = {"PATH": f"{self.directory}:{os.environ['PATH']}"}
        command = [paths.pg_witness(), "archive-wal", *options, path]
        return subprocess.Popen(command, cwd="/" if by_patroni else self.data, env=environment)

    def run(self, by_patroni=False):
        """Returns the exit status and the duration in seconds."""
        began = clock.now()
        return self.start(by_patroni).wait(30), clock.now() - began


@pytest.fixture
def primary(tmp_path):
    return Host(tmp_path)


@pytest.fixture
def standby(primary):
    (primary.data / "standby.signal").touch()
    return primary


@pytest.mark.parametrize("newest", [SEGMENT, "000000010000000000000009", "000000020000000000000004"])
def test_standby_releases_a_segment_that_the_archive_has_passed(standby, newest):
    standby.report_newest(newest)
    assert standby.run()[0] == 0 and "archive-push" not in standby.calls()


def test_standby_waits_once_for_storage_that_hangs(standby):
    standby.play(HANGS)
    (first, first_s), (second, second_s) = standby.run(), standby.run()
    assert first == second == 1 and second_s < 2 < first_s < 8


@pytest.mark.parametrize("event", ["promotion", "shutdown", "crash"])
def test_standby_stops_waiting_at_once(standby, event):
    standby.play(HANGS)
    process = standby.start()
    await_that(standby.calls, 10, "the call of pgBackRest")
    if event == "promotion":
        (standby.data / "promote").touch()
    elif event == "shutdown":
        standby.set_status("stopping")
    else:
        standby.set_status("ready   ", pid=2**31 - 1)
    assert process.wait(2) == 1


@pytest.mark.parametrize("tags", ["{nofailover: true}", "{failover_priority: 0}"])
def test_standby_that_is_never_promoted_keeps_nothing(standby, tags):
    (standby.directory / "patroni.yml").write_text(f"scope: orders\nname: pg3\ntags: {tags}\n")
    standby.play(HANGS)
    assert standby.run()[0] == 0 and not standby.calls()


def test_standby_gives_up_wal_that_exceeds_its_free_space(standby):
    standby.play("exit 1")
    assert standby.run()[0] == 1
    disk = os.statvfs(standby.wal)
    os.truncate(standby.wal / SEGMENT, 2 * disk.f_bavail * disk.f_frsize)
    assert standby.run()[0] == 0


@pytest.mark.long
def test_only_the_first_call_of_patroni_waits_for_storage_that_hangs(primary):
    primary.play(HANGS)
    (first, first_s), (second, second_s) = primary.run(by_patroni=True), primary.run(by_patroni=True)
    assert first == second == 1 and second_s < 2 and 9 < first_s < 15


def test_push_waits_for_the_other_server(primary):
    primary.play("exit 0")
    with primary.lock.open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        process = primary.start(by_patroni=True)
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(1)
        assert not primary.calls()
    assert process.wait(10) == 0 and "archive-push" in primary.calls() and not primary.lock.exists()


@pytest.mark.long
def test_lock_of_a_failed_host_is_broken(primary):
    primary.report_newest(None)
    with primary.lock.open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert primary.start().wait(70) == 1
        assert primary.run()[0] == 0


def test_different_copy_in_the_archive_is_accepted_only_for_an_ended_timeline(primary):
    primary.play("exit 45")
    assert primary.run(by_patroni=True)[0] == 1
    (primary.wal / "00000002.history").touch()
    assert primary.run(by_patroni=True)[0] == 0
