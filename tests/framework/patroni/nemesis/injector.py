"""Injects and repairs the faults of an episode. Each fault is a generator that yields while it waits, so that no
fault delays another. Threads would not do: a child process ends with the thread that started it."""

import os
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress

from framework import clock
from framework.process import Process

from .. import faults
from ..cluster import Cluster
from ..host import PATRONI_CONFIG, SCOPE
from ..parts import Program
from ..witness_log import said
from . import schedule
from .schedule import HANG, KILL, PAUSE, POWER_CUT, STOP, Episode, Injection
from .snapshot import Snapshot

#: systemd's default `TimeoutStopSec`, after which it kills the process.
STOP_LIMIT_S = 90
#: The time in which a server that has every commit must resume writes, with a quorum and without the other server.
COMMIT_LIMIT_S = 90
#: The text in the log of a member that refuses a server.
REFUSAL = "lacks the mark"

#: The fault for each part and kind of a schedule. A host is powered off after its programs have stopped.
FAULTS = {
    schedule.HOST: {
        POWER_CUT: faults.POWER_CUT,
        STOP: faults.POWER_CUT,
        KILL: faults.HOST_KILLED,
        PAUSE: faults.HOST_PAUSED,
    },
    schedule.PATRONI: {STOP: faults.PATRONI_STOPPED, KILL: faults.PATRONI_KILLED, PAUSE: faults.PATRONI_FROZEN},
    schedule.POSTGRESQL: {STOP: faults.POSTGRES_STOPPED, KILL: faults.POSTGRES_KILLED, PAUSE: faults.POSTGRES_FROZEN},
    schedule.DCS: {STOP: faults.DCS_STOPPED, KILL: faults.DCS_KILLED, PAUSE: faults.DCS_FROZEN},
    schedule.HAPROXY: {STOP: faults.HAPROXY_STOPPED, KILL: faults.HAPROXY_KILLED, PAUSE: faults.HAPROXY_FROZEN},
    schedule.CHECKPOINTER: {PAUSE: faults.CHECKPOINTER_BUSY},
    schedule.DISK: {HANG: faults.DISK_HANGS},
}
CONDITIONS = {
    schedule.LOST_ADDRESS: faults.ADDRESS_LOST,
    schedule.SLOW_REPLAY: faults.REPLAY_SLOW,
    schedule.FULL_POOLS: faults.CONNECTIONS_EXHAUSTED,
    schedule.FULL_AFTER_REFUSAL: faults.CONNECTIONS_EXHAUSTED,
}
#: Slow replay needs about a minute for this much WAL.
BACKLOG_MB = 45

Steps = Iterator[None]


def _until(condition: Callable[[], object], limit_s: float) -> Steps:
    deadline = clock.now() + limit_s
    while not condition() and clock.now() < deadline:
        yield


class Injector:
    """Runs one episode on a cluster that is redundant."""

    def __init__(self, s: Cluster, snapshot: Snapshot | None = None) -> None:
        self._s, self._began, self._snapshot = s, clock.now(), snapshot
        primary = s.await_well()
        self._members = {schedule.PRIMARY: primary, schedule.STANDBY: s.other(primary), schedule.WITNESS: s.witness}
        self._machines = {schedule.CLIENT: s.outside, **{role: it.machine for role, it in self._members.items()}}
        #: The faults that have been injected. PostgreSQL may be down throughout the time of its fault.
        self.injected: list[Injection] = []
        #: The faults whose repair has waited in vain for a commit.
        self.without_commit: list[Injection] = []

    def run(self, episode: Episode) -> None:
        """Returns when every fault has been repaired."""
        running = [self._fault(fault) for fault in episode.faults]
        if episode.batch_s is not None:
            running.append(self._batch_load(episode.batch_s))
        while running := [steps for steps in running if next(steps, True) is None]:
            self._supervise()
            time.sleep(0.05)

    def _supervise(self, at_once: bool = False) -> None:
        for node in self._s.nodes.values():
            node.supervise(at_once)

    def _at(self, seconds: float) -> Steps:
        while clock.now() < self._began + seconds:
            yield

    def _batch_load(self, start_s: float) -> Steps:
        yield from self._at(start_s)
        self._s.step("a batch load starts")
        self._s.batches.start()
        yield from self._at(start_s + schedule.BATCH_LOAD_S)
        self._s.batches.stop()

    def _fault(self, fault: Injection) -> Steps:
        yield from self._at(fault.start_s)
        if fault.kind in schedule.OBSTACLES:
            yield from _until(lambda: self._is_refused(fault.role), fault.end_s - fault.start_s)
            if not self._is_refused(fault.role):
                return
        elif fault.part in (schedule.POSTGRESQL, schedule.CHECKPOINTER):
            yield from _until(self._members[fault.role].postgres.postmaster, max(10, fault.end_s - fault.start_s))
            if not self._members[fault.role].postgres.postmaster():
                return
        # A fault needs a process, and systemd restarts nothing on a paused host.
        self._supervise(at_once=True)
        self._s.step(f"fault on {self._machines[fault.role].name}, {fault}")
        self.injected.append(fault)
        special = {
            schedule.PARTITION: self._partition,
            schedule.SWITCHOVER: self._switch_over,
            schedule.REVERT: self._revert,
            schedule.PAUSED_AFTER_REFUSAL: self._pause_replay,
        }
        inject = self._condition if fault.kind in CONDITIONS else special.get(fault.kind, self._hit)
        with ExitStack() as repairs:
            yield from inject(fault, repairs)
            yield from self._at(fault.end_s)
            if fault.awaits_commit:
                yield from self._await_commit(fault)
            self._s.step(f"repair on {self._machines[fault.role].name}, {fault}")

    def _await_commit(self, fault: Injection) -> Steps:
        since, address = clock.now(), self._machines[fault.role].address

        def has_committed() -> bool:
            latest = [write for application in self._s.applications() for write in application.acknowledged()[-1:]]
            return any(write.begin > since and write.server != address for write in latest)

        yield from _until(has_committed, COMMIT_LIMIT_S)
        if not has_committed():
            self._s.step(f"no commit: {self._s.witness.host.shell('pg-witness status -v', check=False).stdout}")
            self.without_commit.append(fault)

    def _revert(self, fault: Injection, repairs: ExitStack) -> Steps:
        assert self._snapshot and self._snapshot.node is self._members[fault.role]
        repairs.enter_context(faults.POWER_CUT(self._s, self._snapshot.node))
        # A simultaneous power cut of the other server comes first.
        yield
        self._snapshot.restore()

    def _is_refused(self, role: str) -> bool:
        return any(line.time >= self._began for line in said(self._members[role].store.log, REFUSAL))

    def _pause_replay(self, fault: Injection, repairs: ExitStack) -> Steps:
        def call(function: str) -> None:
            # Patroni may be restarting the server.
            with suppress(AssertionError):
                self._s.query(self._members[fault.role], f"SELECT {function}()")

        call("pg_wal_replay_pause")
        repairs.callback(call, "pg_wal_replay_resume")
        yield

    def _condition(self, fault: Injection, repairs: ExitStack) -> Steps:
        repairs.enter_context(CONDITIONS[fault.kind](self._s, self._members[fault.role]))
        if fault.kind == schedule.SLOW_REPLAY:
            faults.write_wal(self._s, BACKLOG_MB)
        yield

    def _partition(self, fault: Injection, repairs: ExitStack) -> Steps:
        peers = [self._machines[role] for role in fault.peers]
        repairs.enter_context(self._machines[fault.role].partitioned(peers, fault.how))
        yield

    def _switch_over(self, fault: Injection, repairs: ExitStack) -> Steps:
        old, new = self._members[schedule.PRIMARY], self._members[schedule.STANDBY]
        command = Process(
            [
                "/usr/local/bin/patronictl",
                "-c",
                PATRONI_CONFIG,
                "switchover",
                SCOPE,
                "--force",
                "--leader",
                old.name,
                "--candidate",
                new.name,
            ],
            self._s.folder / "switchover.log",
            old.machine,
        )
        repairs.callback(command.kill)
        yield from _until(lambda: not command.alive(), 20)

    def _hit(self, fault: Injection, repairs: ExitStack) -> Steps:
        for program in self._programs(fault):
            assert program.running, f"{program.name} died"
            if fault.kind == STOP:
                yield from self._stop(program)
        repairs.enter_context(FAULTS[fault.part][fault.kind](self._s, self._members.get(fault.role)))

    def _programs(self, fault: Injection) -> list[Program]:
        """Returns the programs that the fault signals, in the order in which they stop."""
        if fault.part == schedule.HAPROXY:
            return [self._s.haproxy]
        member = self._members[fault.role]
        if fault.part in (schedule.PATRONI, schedule.DCS):
            return [member.patroni if fault.part == schedule.PATRONI else member.store]
        return member.programs()[::-1] if (fault.part, fault.kind) == (schedule.HOST, STOP) else []

    def _stop(self, program: Program) -> Steps:
        """Unlike `Program.stop`, this delays no other fault."""
        self._s.step(f"{program.name}: SIGTERM")
        os.kill(program.process.pid, signal.SIGTERM)
        yield from _until(lambda: not program.running, STOP_LIMIT_S)
        program.process.kill()
