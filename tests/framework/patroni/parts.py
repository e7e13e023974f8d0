"""What runs on a machine and can be killed, stopped and continued one by one: a
process that we started, and the PostgreSQL that Patroni started."""

import os
import signal
import subprocess

from framework import paths
from framework.process import Process, await_that


class Program:
    """One process of ours, and whether it should live. `argv()` is asked at each start.

    `step(text)` is told what befalls it."""

    def __init__(self, name, argv, log, machine, step, **process):
        self.name = name
        self.log = log
        self._argv = argv
        self._machine = machine
        self._step = step
        self.options = process
        self.process = None
        #: How far the wall clock that it sees is off; the monotonic clock is not.
        self.clock_ahead_s = 0
        #: The file that says so instead, if the clock is to step while it runs.
        self._clock_file = None

    @property
    def running(self):
        return self.process is not None and self.process.alive()

    @property
    def died(self):
        """Ended, and not by our hand."""
        return self.process is not None and not self.process.alive()

    def start(self):
        self._step(f"{self.name}: start")
        argv = [*map(str, self._argv())]
        wrong = self._wrong_clock(argv) if self.clock_ahead_s or self._clock_file else []
        with open(self.log, "a") as log:
            log.write(f"-- started, clock {self.clock_ahead_s:+d} s\n")
        self.process = Process([*wrong, *argv], self.log, self._machine, **self.options)

    def _wrong_clock(self, argv):
        """What goes before the command for a clock that is off. Python is told by itself:
        libfaketime makes its sleeps fail."""
        if not argv[0].endswith("python"):
            with open(paths.pg_witness(), "rb") as binary:
                assert b"/ld-linux" in binary.read(4096), "libfaketime needs a dynamically linked binary; unset PG_WITNESS_BIN"
            how = ([f"FAKETIME_TIMESTAMP_FILE={self._clock_file}", "FAKETIME_CACHE_DURATION=1"] if self._clock_file
                   else [f"FAKETIME={self.clock_ahead_s:+d}"])
            return ["env", f"LD_PRELOAD={paths.FAKETIME}", "DONT_FAKE_MONOTONIC=1", *how]
        folder = self.log.parent / "wrong-clock"
        folder.mkdir(exist_ok=True)
        custom = folder / "sitecustomize.py"
        custom.write_text(f"import time\nright = time.time\ntime.time = lambda: right() + {self.clock_ahead_s}\n")
        # Patroni, imported here, has set our umask.
        folder.chmod(0o755)
        custom.chmod(0o644)
        return ["env", f"PYTHONPATH={folder}"]

    def restart_with_settable_clock(self):
        """For `step_clock`; not of Python."""
        self._clock_file = self.log.with_suffix(".clock")
        self.step_clock(0)
        self.restart()

    def step_clock(self, ahead_s):
        self._step(f"{self.name}: its clock steps to {ahead_s:+d} s")
        self._clock_file.write_text(f"{ahead_s:+d}\n")

    def stop(self):
        """As a service manager does."""
        self._step(f"{self.name}: stop")
        self.process.terminate(limit_s=60)
        self.process = None

    def kill(self):
        self._step(f"{self.name}: kill -9")
        self.ended()

    def ended(self):
        """Its machine has lost power, or is about to: it may not outlive that."""
        if self.process is not None:
            self.process.kill()
        self.process = None

    def restart(self):
        self.kill()
        self.start()

    def pause(self):
        self._step(f"{self.name}: SIGSTOP")
        self.process.pause()

    def resume(self):
        self._step(f"{self.name}: SIGCONT")
        self.process.resume()


class Postgres:
    """A node's PostgreSQL, which is Patroni's child and not ours."""

    def __init__(self, name, data, step):
        self.name = f"{name}'s PostgreSQL"
        self._data = data
        self._step = step

    def postmaster(self):
        """Its process id, or None when none runs."""
        try:
            pid = int((self._data / "postmaster.pid").read_text().split()[0])
            os.kill(pid, 0)
            return pid
        except (OSError, IndexError, ValueError):
            return None

    def is_zombie(self) -> bool:
        try:
            with open(f"/proc/{self.postmaster()}/stat") as stat:
                return stat.read().rpartition(") ")[2].startswith("Z")
        except OSError:
            return False

    def kill(self):
        """SIGKILL to the postmaster; its children end when they notice."""
        self._step(f"{self.name}: kill -9")
        os.kill(self.postmaster(), signal.SIGKILL)

    def find_child(self, title):
        """Returns the process id of the child whose title contains `title`, such as `walreceiver`, or None."""
        told = subprocess.run(["ps", "-o", "pid=,args=", "--ppid", str(self.postmaster())], capture_output=True, text=True)
        return next((int(line.split()[0]) for line in told.stdout.splitlines() if title in line), None)

    def child(self, title):
        """Waits until `find_child` finds it."""
        return await_that(lambda: self.find_child(title), 30, f"the {title} of {self.name}", every_s=0.5)

    def is_shutting_down(self):
        """Returns whether the postmaster has recorded that state in its lock file."""
        try:
            return "stopping" in (self._data / "postmaster.pid").read_text().split()
        except OSError:
            return False

    def processes(self):
        """Returns the ids of the postmaster and its children, in that order."""
        postmaster = self.postmaster()
        if postmaster is None:
            return []
        told = subprocess.run(["ps", "-o", "pid=", "--ppid", str(postmaster)], capture_output=True, text=True)
        return [postmaster, *map(int, told.stdout.split())]


def signal_all(pids, number):
    """The signal to each that is still there."""
    for pid in pids:
        try:
            os.kill(pid, number)
        except ProcessLookupError:
            pass


def await_gone(pid, limit_s=15):
    await_that(lambda: not os.path.exists(f"/proc/{pid}"), limit_s, f"process {pid} to end")
