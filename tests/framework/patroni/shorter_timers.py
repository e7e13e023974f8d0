"""Applies the manual's shorter timers, and counts their price."""

import re

from framework import paths

from .cluster import Cluster, await_that
from .host import SCOPE

#: The values of a scenario's argument `tuning`.
UNTUNED, TUNED = "untuned", "tuned"

_TIMEOUT = "SELECT setting FROM pg_file_settings WHERE name = 'wal_sender_timeout' AND applied"


def tune(s: Cluster, tuning: str) -> None:
    """For `TUNED`, runs the manual's command as printed, and waits until both servers have the new timers."""
    if tuning != TUNED:
        return
    section = (paths.ROOT / "src/manual/failover.md").read_text().partition("# Shorter timers\n")[2]
    found = re.search(r"^    (patronictl .* loop_wait=(\d+) .* wal_sender_timeout=(\w+))$", section, re.MULTILINE)
    assert found, "failover.md has no command under the heading Shorter timers"
    command, loop_wait, timeout = found.groups()
    s.step(f"operator: {command}")
    s.await_well().host.shell(command.replace("orders", SCOPE))
    await_that(lambda: all(s.query(node, _TIMEOUT) == timeout for node in s.nodes.values()), 60, "the new timers")
    s.timing["loop_wait"] = int(loop_wait)


def replication_timeouts(s: Cluster) -> int:
    """Returns how often a primary has disconnected its standby after `wal_sender_timeout`."""
    return sum(node.log.read_bytes().count(b"due to replication timeout") for node in s.nodes.values())
