"""Delays a test until the machine has room for it, so that a slow or busy machine runs fewer at a
time. Clusters that get too little CPU time miss their deadlines although nothing is wrong."""

import threading
import time

#: How long to compute to find out, in seconds of CPU time.
SAMPLE_S = 0.1
#: With less than this share of a core, a test waits.
ENOUGH = 0.3
#: Pause between two measurements.
PAUSE_S = 3

#: Threads of one process would measure each other.
_one_at_a_time = threading.Lock()


def await_room(limit_s):
    """Waits until a computing thread gets enough CPU time, but at most `limit_s`: by then something
    other than the tests keeps the machine busy. Returns the seconds waited."""
    with _one_at_a_time:
        began = time.monotonic()
        while _share() < ENOUGH and time.monotonic() - began < limit_s:
            time.sleep(PAUSE_S)
        return time.monotonic() - began


def _share():
    """The share of a core that this thread gets, from 0 to 1."""
    began = time.monotonic()
    until = time.thread_time() + SAMPLE_S
    while time.thread_time() < until:
        pass
    return SAMPLE_S / (time.monotonic() - began)
