"""The third machine: pg-witness, or Python's controller in its place."""

import shutil
import subprocess

from framework import clock, paths, witness

from .host import STORE_DIR, WITNESS_CONFIG
from .node import Member
from .parts import Program
from .witness_log import end, said


class WitnessMachine(Member):
    """`kind`: `rust`, `python` or `etcd`; it may change between two starts."""

    def __init__(self, name, machine, folder, step, release, kind):
        super().__init__(name, machine, folder, step, release)
        self.kind = kind
        self.release = release
        self._partners = None
        self.log = folder / "log"
        self.config, self.data = self.host.path(WITNESS_CONFIG), self.host.path(STORE_DIR)
        #: Where its log begins that it has written since its last start.
        self.begun = 0
        self.program = self.store = Program(name, self._command, self.log, machine, step)
        self._links_seen = {}  # own address and port -> when it was first seen

    def use_patronis_file(self, partners, raft_password):
        """Each start writes a `raft:` section with the current `partners(self)`, which the controller can read too."""
        self._partners, self.raft_password = partners, raft_password
        self.config, self.data = self.folder / "witness.yml", self.folder / "data"

    def programs(self):
        return [self.program]

    def _command(self):
        self.begun = self.log_end()
        if not self._partners:
            return self.store_command
        witness.configure(self.config, self.raft_address, self._partners(self), self.data,
                          self.raft_password)
        return witness.command(self.kind, self.config, self.release)

    @property
    def ours(self):
        return self.kind == "rust"

    def is_voter(self):
        """Whether its word counts, as it says itself. The controller's always does."""
        return not self.ours or self.votes()

    @property
    def running(self):
        return self.program.running

    def start(self):
        self.machine.plug()
        self.program.start()

    def stop(self):
        self.program.stop()

    def kill(self):
        self.program.kill()

    def restart(self):
        self.program.restart()

    def pause(self):
        self.program.pause()

    def resume(self):
        self.program.resume()

    def crash(self):
        self._step(f"{self}: power cut")
        self.machine.crash()
        self.program.ended()

    def wipe(self):
        """A new card. What the old one held is kept beside it."""
        self._step(f"{self}: all data wiped")
        number = len(list(self.folder.glob("lost-card-*")))
        if self.data.exists():
            shutil.move(self.data, self.folder / f"lost-card-{number}")

    def operator(self, *argv):
        """A command of pg-witness for this configuration; what it printed."""
        self._step(f"operator: pg-witness {' '.join(argv)}")
        done = subprocess.run([paths.pg_witness(), *argv, "--config", self.config],
                              capture_output=True, text=True, timeout=30)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def link_age_s(self, node):
        """How old its Raft link to `node` is at least: the time since a call of this first saw it."""
        told = self.machine.run("ss", "-Htn", "state", "established", "dst", node.raft_address,
                                capture_output=True, text=True).stdout
        now = clock.now()
        return max((now - self._links_seen.setdefault(link.split()[2], now) for link in told.splitlines()), default=0)

    def log_end(self):
        """A position in its log: what follows is said later."""
        return end(self.log)

    def said(self, pattern, since=0):
        """Lines of pg-witness's log in which the pattern is found."""
        return said(self.log, pattern, since)
