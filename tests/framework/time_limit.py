"""A time limit for a process tree that does not count the time spent waiting for a CPU.

The tree is sampled at intervals. If one of its threads is runnable, the interval counts as the CPU time
that the tree used in it, but no more than its length. Otherwise it counts in full. So a deadlock and an
endless loop both reach the limit, and a process that is merely starved does not.

A process that holds a file lock for which the tree waits, such as another cargo, is sampled with the tree."""

import os
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Self

PROC = Path("/proc")
TICKS_PER_S = os.sysconf("SC_CLK_TCK")


class TimeLimit:
    """While entered, calls `expire` on another thread once process `pid` has used up `limit_s`."""

    def __init__(self, pid: int, limit_s: float, expire: Callable[[], object]) -> None:
        self.expired = False
        self._pid, self._limit_s, self._expire = pid, limit_s, expire
        self._cancelled = threading.Event()
        self._thread = threading.Thread(target=self._watch, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._cancelled.set()
        self._thread.join()

    def _watch(self) -> None:
        interval_s = min(max(self._limit_s / 200, 0.05), 10)
        counted_s, sampled_at, used_s = 0.0, time.monotonic(), 0.0
        while counted_s < self._limit_s:
            if self._cancelled.wait(interval_s):
                return
            pids = _with_lock_holders(self._pid)
            now, total_s = time.monotonic(), sum(map(_cpu_s, pids))
            if any(map(_is_runnable, pids)):
                # The total decreases when a process leaves the tree.
                counted_s += min(max(total_s - used_s, 0), now - sampled_at)
            else:
                counted_s += now - sampled_at
            sampled_at, used_s = now, total_s
        self.expired = True
        self._expire()


def process_tree(pid: int) -> set[int]:
    """Returns `pid` and its descendants, including those in other sessions."""
    children = (int(child) for thread in _threads(pid) for child in _read(thread / "children").split())
    return {pid}.union(*map(process_tree, children))


def _with_lock_holders(pid: int) -> set[int]:
    """Returns the tree of `pid`, and the trees whose file locks it waits for, directly or indirectly."""
    # `3: FLOCK ADVISORY WRITE 17 ...` is followed by `3: -> FLOCK ADVISORY WRITE 42 ...` for each waiter.
    holder, waits = 0, []
    for fields in map(str.split, _read(PROC / "locks").splitlines()):
        if fields[1] == "->":
            waits.append((int(fields[5]), holder))
        else:
            holder = int(fields[4])
    pids = process_tree(pid)
    while holders := {holder for waiter, holder in waits if waiter in pids} - pids:
        pids = pids.union(*map(process_tree, holders))
    return pids


def _cpu_s(pid: int) -> float:
    """Returns the CPU time of a process and of the children that it has waited for."""
    return sum(map(int, _stat(PROC / str(pid))[11:15])) / TICKS_PER_S


def _is_runnable(pid: int) -> bool:
    return any(_stat(thread)[:1] == ["R"] for thread in _threads(pid))


def _stat(task: Path) -> list[str]:
    """Returns the fields of proc_pid_stat(5) from the state on."""
    return _read(task / "stat").rpartition(")")[2].split()


def _threads(pid: int) -> list[Path]:
    try:
        return list((PROC / str(pid) / "task").iterdir())
    except OSError:
        return []  # The process has exited.


def _read(file: Path) -> str:
    try:
        return file.read_text(errors="replace")
    except OSError:
        return ""  # The process has exited.
