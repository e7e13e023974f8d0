"""Reaps postmasters at once, as systemd does. Patroni takes an unreaped postmaster for a running one, and a container's
PID 1 may reap late or never."""

import contextlib
import ctypes
import os
import signal

import psutil

PR_SET_CHILD_SUBREAPER = 36


def reap_servers() -> None:
    """Makes this process the parent of each orphan among its descendants."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    signal.signal(signal.SIGCHLD, _reap)


def _reap(*_: object) -> None:
    for child in psutil.Process().children():
        with contextlib.suppress(psutil.Error, ChildProcessError):
            if child.name() == "postgres":
                os.waitpid(child.pid, os.WNOHANG)
