"""A starved stage of `tests/run` takes longer and passes; a hung one is ended."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from framework import paths
from framework.process import await_that
from suite import Stage

LIMIT_S = 1
PINNED = ["taskset", "--cpu-list", str(min(os.sched_getaffinity(0)))]
WORK = [sys.executable, "-ISc", "import time\nwhile time.process_time() < 0.2: pass"]
#: Starts nine processes outside the process tree, which compute for two seconds.
LOAD = '(for i in $(seq 9); do timeout 2 sh -c "while :; do :; done" >/dev/null 2>&1 & done)'
#: Runs WORK with a tenth of a CPU. The niceness protects other tests.
STARVED = [*PINNED, "nice", "sh", "-c", f'{LOAD}; exec "$@"', "sh", *WORK]
LIMIT = paths.ROOT / "tests/limit"


def run(argv):
    stage = Stage("test", argv, LIMIT_S, tests=False)
    stage.run()
    return stage


def test_starved_stage_passes():
    stage = run(STARVED)
    assert stage.verdict == "passed"
    assert stage.seconds > LIMIT_S


def test_stage_that_waits_for_the_lock_of_a_starved_process_passes(tmp_path):
    lock, begin = tmp_path / "lock", tmp_path / "begin"
    os.mkfifo(begin)
    holder = ["flock", lock, "sh", "-c", 'echo locked; read line <"$0"; exec "$@"', begin, *STARVED]
    with subprocess.Popen(holder, stdout=subprocess.PIPE, start_new_session=True) as process:
        assert process.stdout.readline() == b"locked\n"
        stage = run(["sh", "-c", 'echo >"$0"; exec flock "$1" true', begin, lock])
    assert stage.verdict == "passed"
    assert stage.seconds > LIMIT_S


@pytest.mark.parametrize("script", ["sleep 200", "while :; do :; done", "while :; do sleep 0.05; done"])
def test_hung_stage_is_ended(script):
    stage = run(["timeout", "--foreground", "200", "sh", "-c", script])
    assert (stage.verdict, stage.failed) == ("over its limit of 1 s", 1)
    assert LIMIT_S <= stage.seconds < 200


def test_low_priority_applies_only_while_a_normal_stage_runs():
    def await_niceness(expected):
        expected = min(os.nice(0) + expected, 19)
        await_that(lambda: os.getpriority(os.PRIO_PROCESS, low.child.pid) == expected, 60, f"niceness {expected}")

    def start(stage):
        threads.submit(stage.run)
        await_that(lambda: stage.child and Path(f"/proc/{stage.child.pid}/comm").read_text() == "sleep\n", 60, stage.name)

    low, normal = Stage("low", ["sleep", "200"], 200, niceness=10), Stage("normal", ["sleep", "200"], 200)
    threads = ThreadPoolExecutor(2)
    try:
        start(low)
        await_niceness(0)
        start(normal)
        await_niceness(10)
        normal.kill()
        await_niceness(0)
    finally:
        low.kill()
        normal.kill()
        threads.shutdown()


def test_limit_passes_on_arguments_and_exit_status():
    done = subprocess.run([LIMIT, "60", "sh", "-c", 'echo "$@"; exit 3', "sh", "--", "-D"],
                          capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (3, "-- -D\n")


def test_limit_ends_a_hung_command_and_its_children():
    # The output pipe stays open for as long as `sleep` runs.
    done = subprocess.run([LIMIT, "0.3", "sh", "-c", "sleep 200; true"], capture_output=True, text=True,
                          timeout=100, check=False)
    assert (done.returncode, done.stderr) == (124, "tests/limit: sh exceeded its limit of 0.3 s\n")
