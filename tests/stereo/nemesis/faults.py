"""Injects and repairs the faults of an episode. Each fault is a generator that yields while it waits, so that no
fault delays another. Threads would not do: a child process ends with the thread that started it."""

import os
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack

from framework import clock
from framework.process import Process

from ..host import PATRONI_CONFIG
from ..parts import Program, signal_all
from ..reference import SCOPE, Reference, Server
from ..stalls import OnDisks
from . import schedule
from .schedule import Episode, Fault

#: systemd's default `TimeoutStopSec`, after which it kills the process.
STOP_LIMIT_S = 90

Steps = Iterator[None]


def _until(condition: Callable[[], object], limit_s: float) -> Steps:
    deadline = clock.now() + limit_s
    while not condition() and clock.now() < deadline:
        yield


class Injector:
    """Runs one episode on a cluster that is redundant."""

    def __init__(self, s: Reference) -> None:
        self._s, self._began = s, clock.now()
        primary = s.await_well()
        self._members = {schedule.PRIMARY: primary, schedule.STANDBY: s.other(primary), schedule.WITNESS: s.witness}
        self._machines = {schedule.CLIENT: s.outside, **{role: it.machine for role, it in self._members.items()}}
        #: The faults that have been injected. PostgreSQL may be down throughout the time of its fault.
        self.injected: list[Fault] = []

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

    def _fault(self, fault: Fault) -> Steps:
        yield from self._at(fault.start_s)
        if fault.part == schedule.POSTGRESQL:
            yield from _until(self._members[fault.role].postgres.postmaster, max(10, fault.end_s - fault.start_s))
            if not self._members[fault.role].postgres.postmaster():
                return
        # A fault needs a process, and systemd restarts nothing on a paused host.
        self._supervise(at_once=True)
        self._s.step(f"fault on {self._machines[fault.role].name}, {fault}")
        self.injected.append(fault)
        inject = {schedule.PARTITION: self._partition, schedule.SWITCHOVER: self._switch_over}.get(fault.kind) or {
            schedule.HOST: self._hit_host, schedule.POSTGRESQL: self._hit_postgresql,
            schedule.DISK: self._hang}.get(fault.part, self._hit_program)
        with ExitStack() as repairs:
            yield from inject(fault, repairs)
            yield from self._at(fault.end_s)
            self._s.step(f"repair on {self._machines[fault.role].name}, {fault}")

    def _partition(self, fault: Fault, repairs: ExitStack) -> Steps:
        peers = [self._machines[role] for role in fault.peers]
        repairs.enter_context(self._machines[fault.role].partitioned(peers, fault.how))
        yield

    def _hang(self, fault: Fault, repairs: ExitStack) -> Steps:
        assert isinstance(self._s, OnDisks)
        repairs.enter_context(self._s.hung(self._members[fault.role]))
        yield

    def _switch_over(self, fault: Fault, repairs: ExitStack) -> Steps:
        old, new = self._members[schedule.PRIMARY], self._members[schedule.STANDBY]
        command = Process(["/usr/local/bin/patronictl", "-c", PATRONI_CONFIG, "switchover", SCOPE, "--force",
                           "--leader", old.name, "--candidate", new.name], self._s.folder / "switchover.log", old.machine)
        repairs.callback(command.kill)
        yield from _until(lambda: not command.alive(), 20)

    def _hit_host(self, fault: Fault, repairs: ExitStack) -> Steps:
        member = self._members[fault.role]
        if fault.kind == schedule.PAUSE:
            # The kernel of a paused virtual machine does not answer either.
            others = [machine for machine in self._machines.values() if machine is not member.machine]
            member.pause()
            repairs.callback(member.resume)
            repairs.enter_context(member.machine.partitioned(others, "drop"))
            return
        if fault.kind == schedule.STOP:
            for program in reversed(member.programs()) if isinstance(member, Server) else [member.program]:
                yield from self._stop(program)
        if fault.kind == schedule.KILL:
            member.kill()
        else:
            member.crash()
        repairs.callback(member.start)

    def _hit_postgresql(self, fault: Fault, repairs: ExitStack) -> Steps:
        """Patroni itself restarts a server that was stopped or killed."""
        postgres = self._members[fault.role].postgres
        if fault.kind == schedule.PAUSE:
            pids = postgres.processes()
            signal_all(pids, signal.SIGSTOP)
            repairs.callback(signal_all, pids, signal.SIGCONT)
        else:
            signal_all(postgres.processes()[:1], signal.SIGINT if fault.kind == schedule.STOP else signal.SIGKILL)
        yield

    def _hit_program(self, fault: Fault, repairs: ExitStack) -> Steps:
        program = self._program(fault)
        assert program.running, f"{program.name} died"
        if fault.kind == schedule.PAUSE:
            program.pause()
            repairs.callback(program.resume)
            return
        if fault.kind == schedule.STOP:
            yield from self._stop(program)
        else:
            program.kill()
        repairs.callback(program.start)

    def _program(self, fault: Fault) -> Program:
        if fault.part == schedule.HAPROXY:
            return self._s.haproxy
        member = self._members[fault.role]
        if fault.role == schedule.WITNESS:
            return member.program
        return member.patroni if fault.part == schedule.PATRONI else member.store

    def _stop(self, program: Program) -> Steps:
        assert program.running, f"{program.name} died"
        self._s.step(f"{program.name}: stop")
        os.kill(program.process.pid, signal.SIGTERM)
        yield from _until(lambda: not program.running, STOP_LIMIT_S)
        program.ended()
