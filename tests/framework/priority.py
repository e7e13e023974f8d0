"""Scheduling priorities of the stages of `tests/run`.

A stage has its low priority only while a stage of normal priority is running. At other times it
would yield to nothing but unrelated processes, and a busy machine would starve it."""

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

#: The requested niceness of each running stage, by the id of its session.
_running: dict[int, int] = {}
_lock = threading.Lock()


@contextmanager
def prioritized(session: int, niceness: int) -> Iterator[None]:
    """Manages the priority of the stage whose first process leads `session`."""
    with _lock:
        _running[session] = niceness
        _apply()
    try:
        yield
    finally:
        with _lock:
            del _running[session]
            _apply()


def _apply() -> None:
    is_contended = 0 in _running.values()
    for session, requested in _running.items():
        if requested == 0:
            continue
        niceness = requested if is_contended else 0
        # The stage may have exited, and only root can raise a priority.
        with suppress(OSError):
            os.setpriority(os.PRIO_PGRP, session, os.nice(0) + niceness)
        # If the kernel schedules sessions as groups, a process's niceness counts only within its session.
        with suppress(OSError):
            Path(f"/proc/{session}/autogroup").write_text(str(niceness))
