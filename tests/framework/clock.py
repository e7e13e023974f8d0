"""A wall clock that is never corrected while a test runs. A correction would change the time
between events that different processes record."""

import os
import time

#: Seconds between the monotonic and the wall clock. The first process measures them, and those
#: that it starts inherit them.
_AHEAD_S = float(os.environ.setdefault("TESTS_CLOCK_AHEAD_S", repr(time.time() - time.monotonic())))


def now():
    """Seconds since the epoch."""
    return time.monotonic() + _AHEAD_S
