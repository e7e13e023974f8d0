"""The runs that are still to be made, round by round: an interruption leaves an even table."""

import threading
from collections import Counter
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass

from .scenario import Outcome, Variant


@dataclass(frozen=True)
class Run:
    """One variant with one witness, `rust`, `python` or `etcd`."""

    round: int
    variant: Variant
    kind: str


class Agenda:
    """Each variant `rounds` times with each kind of witness, less what is `done`."""

    def __init__(self, variants: Collection[Variant], kinds: list[str], rounds: int, done: Iterable[Outcome]) -> None:
        made = Counter((outcome.scenario, outcome.witness) for outcome in done)
        self._runs = [Run(round_, variant, kind) for round_ in range(rounds) for variant in variants for kind in kinds
                      if round_ >= made[variant.name, kind] and kind in ("rust", variant.rival)]
        self._lock = threading.Lock()

    def take(self, is_preferred: Callable[[Run], bool]) -> Run | None:
        """A run of the earliest round, the first preferred one if there is any; None at the end."""
        with self._lock:
            if not self._runs:
                return None
            first = self._runs[0]
            run = next((run for run in self._runs if run.round == first.round and is_preferred(run)), first)
            self._runs.remove(run)
            return run
