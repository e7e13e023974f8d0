"""A process with one cluster, which it takes with it when it ends. It reads the names of variants,
one a line, and answers each with its outcome, a line of JSON."""

import json
import os
import select
import subprocess
import sys
import tempfile
import threading
from concurrent.futures import CancelledError
from contextlib import closing, suppress
from dataclasses import asdict

from framework.room import await_room

from . import scenario, soak
from .agenda import Run
from .scenario import Outcome, Variant

#: A scenario that takes longer hangs; the longest take a third of that.
LIMIT_S = 600


def serve(scenarios: dict[str, Variant], kind: str) -> None:
    """The process itself. It ends with its input, or after a failure."""
    # What the programs of a scenario print is no answer.
    answers = os.fdopen(os.dup(sys.stdout.fileno()), "w")
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    with answers, closing(scenario.run((scenarios[line.strip()] for line in sys.stdin), kind)) as outcomes:
        for outcome in outcomes:
            print(json.dumps(asdict(outcome)), file=answers, flush=True)


class Worker:
    """Makes one run after the other, and starts a process with `argv` when it needs a new cluster."""

    def __init__(self, argv: list[str]) -> None:
        self._argv = argv
        self._child: subprocess.Popen[str] | None = None
        #: The run that has left the cluster well.
        self._last: Run | None = None
        self._interrupted = threading.Event()

    def can_run(self, run: Run) -> bool:
        """Whether the present cluster will do."""
        return self._last is not None and run.kind == self._last.kind and run.variant.can_follow(self._last.variant)

    def run(self, run: Run) -> Outcome:
        """Raises CancelledError after `interrupt`."""
        if not self.can_run(run):
            self.close()
            self._start(run.kind)
        answer = self._ask(run.variant.name)
        self._end_if_interrupted()
        outcome = Outcome(**json.loads(answer)) if answer else Outcome(run.variant.name, run.kind, self._last_words())
        self._last = run if outcome.verdict == "passed" else None
        return outcome

    def interrupt(self) -> None:
        """From any thread. The process clears away its own cluster."""
        self._interrupted.set()
        if child := self._child:
            child.terminate()

    def close(self) -> None:
        if self._child is not None:
            try:
                self._child.communicate(timeout=60)
            except subprocess.TimeoutExpired:
                self._child.kill()
                self._child.wait()
            self._errors.close()
        self._child = self._last = None

    def _start(self, kind: str) -> None:
        self._end_if_interrupted()
        await_room(60)
        self._errors = tempfile.TemporaryFile("w+")
        self._child = subprocess.Popen([*self._argv, "--witness", kind], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                       stderr=self._errors, text=True, start_new_session=True)
        self._end_if_interrupted()

    def _ask(self, name: str) -> str:
        """Empty if the process has ended or hangs."""
        with suppress(BrokenPipeError):
            print(name, file=self._child.stdin, flush=True)
        has_answered = select.select([self._child.stdout], [], [], LIMIT_S + soak.duration_s())[0]
        return self._child.stdout.readline() if has_answered else ""

    def _last_words(self) -> str:
        self._child.kill()
        self._errors.seek(0)
        return f"failed: {' '.join(self._errors.read().split()[-20:]) or 'it hung'}"

    def _end_if_interrupted(self) -> None:
        if self._interrupted.is_set():
            self.close()
            raise CancelledError
