"""Reaps postmasters at once, as systemd does. Patroni takes an unreaped postmaster for a running one, and a container's
PID 1 may reap late or never."""

import contextlib
import ctypes
import functools
import os
import threading
import time
from pathlib import Path

PR_SET_CHILD_SUBREAPER = 36
#: A handler of SIGCHLD would also run for each child that is paused or resumed.
INTERVAL_S = 0.02


@functools.cache
def reap_servers() -> None:
    """Makes this process the parent of each orphan among its descendants."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    threading.Thread(target=_reap, daemon=True).start()


def _reap() -> None:
    orphans = Path(f"/proc/self/task/{os.getpid()}/children")
    # Another child that has exited is left to whoever has started it.
    others: set[int] = set()
    while True:
        time.sleep(INTERVAL_S)
        children = set(map(int, orphans.read_text().split()))
        others &= children
        for child in children - others:
            with contextlib.suppress(OSError):
                if not os.waitid(os.P_PID, child, os.WEXITED | os.WNOHANG | os.WNOWAIT):
                    continue
                if Path(f"/proc/{child}/comm").read_text() == "postgres\n":
                    os.waitpid(child, 0)
                else:
                    others.add(child)
