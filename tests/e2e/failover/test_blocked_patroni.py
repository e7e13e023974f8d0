"""The standby's Patroni checks its timeline on the primary without a TCP timeout. If the primary's host fails during
that query, Patroni's main loop blocks, and the standby is not promoted."""

import os
import re
import signal

from framework import clock
from framework.patroni.administration import README, status
from framework.patroni.cluster import await_that
from framework.patroni.scenario import scenario

QUERY = b"SELECT pg_catalog.pg_is_in_recovery()\0"
#: The query is encrypted, so only its length identifies it. The protocol adds 5 bytes to it, and TLS 1.3 adds 17.
RECORD_HEADER = b"\x17\x03\x03" + (len(QUERY) + 5 + 17).to_bytes(2)


@scenario(**README)
def test_blocked_patroni_is_reported_and_its_restart_completes_the_failover(s):
    old, standby = s.primary(), s.standby()
    rule = f"ip saddr {standby.machine.address} tcp dport 5432 @ih,0,40 0x{RECORD_HEADER.hex()} counter drop"
    table = f"table ip query {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}"
    old.machine.run("nft", table)

    def is_dropped():
        listed = old.machine.run("nft", "list table ip query", capture_output=True, text=True).stdout
        return re.search(r"packets [1-9]", listed)

    # Like a new primary, this changes the recovery settings, after which Patroni checks the timeline.
    standby.update("postgresql", recovery_conf={"archive_cleanup_command": "true"})
    os.kill(standby.patroni.process.pid, signal.SIGHUP)
    await_that(is_dropped, 60, "the timeline check")
    cut = clock.now()
    old.crash()
    old.machine.run("nft", "delete table ip query")

    advice = (
        rf"No\. There is no primary.* on {standby.name}\b.*If Patroni has stopped logging, kill it and start it again"
    )
    for member in (s.witness, standby):
        await_that(lambda it=member: re.search(advice, status(it)), 120, lambda it=member: status(it), every_s=3)
    assert s.primary() is None

    standby.patroni.kill()
    standby.patroni.start()
    s.await_failover(old, limit_s=clock.now() - cut + 60)
    old.start()
