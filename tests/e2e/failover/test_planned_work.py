"""Switchovers beside logical consumers and a slow archive, and a postmaster that Patroni may not recognize."""

import re

from framework import clock
from framework.patroni import consumers, faults, services
from framework.patroni.administration import README, await_redundancy, await_status, status
from framework.patroni.cluster import await_that
from framework.patroni.options import LIGHT, OLDEST
from framework.patroni.scenario import scenario
from framework.patroni.trouble import cluster

from .test_maintain import interruptions
from .test_migration import set_clock

#: Beside a consumer, this includes the 3 s of `watch-shutdown`.
SWITCHOVER_S = 10
ARCHIVE_COMMAND = "test ! -e /var/lib/failing && sleep 1"
READY = "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'"


def longest_interruption_s(s, since):
    s.seen.setdefault("interruptions_s", []).append(max(interruptions(s, since), default=0))
    return s.seen["interruptions_s"][-1]


@scenario(**README, **consumers.LOGICAL)
def test_consumer_that_does_not_confirm_delays_a_switchover_only_briefly(s):
    await_redundancy(s)
    primary, standby, began = s.primary(), s.standby(), clock.now()
    with consumers.SWITCHOVER_BESIDE_CONSUMER(s, primary):
        assert s.await_failover(primary, SWITCHOVER_S) is standby
    assert "ended a logical WAL sender" in primary.log.read_text()
    history = await_that(
        lambda: re.search(r"(\d+) s without a primary", s.witness.host.shell("pg-witness history").stdout),
        30,
        "history",
    )
    s.seen["history_s"] = int(history[1])
    # Patroni reports the shutdown in its next loop, and HAProxy needs a check.
    assert abs(longest_interruption_s(s, began) - s.seen["history_s"]) <= s.timing["loop_wait"] + 2, s.seen


@scenario(**README, **consumers.LOGICAL)
def test_maintain_waits_while_a_consumer_catches_up(s):
    await_redundancy(s)
    primary, standby = s.primary(), s.standby()
    consumer = consumers.start(s, primary, changes_per_s=1000)
    s.query(primary, "CREATE TABLE outbox (line text)")
    s.query(
        primary,
        "DO $$ BEGIN FOR i IN 1..500 LOOP "
        "INSERT INTO outbox SELECT repeat('x', 1000) FROM generate_series(1, 100); COMMIT; END LOOP; END $$",
    )
    began = clock.now()
    printed = services.run(s, primary, "pg-witness maintain --wait 150")
    assert s.await_well() is standby and longest_interruption_s(s, began) < SWITCHOVER_S, s.seen
    assert "The consumer of the slot cdc lags by" in printed
    assert int(consumer.log.read_text().split()[-2]) >= 50_000


@scenario(**README, parameters={"archive_mode": "on", "archive_command": ARCHIVE_COMMAND}, is_failing=[False, True])
def test_maintain_waits_only_for_a_backlog_of_the_archive_that_shrinks(s, is_failing):
    await_redundancy(s)
    primary, standby = s.primary(), s.standby()
    primary.host.shell("touch /var/lib/failing")
    for _ in range(3 if is_failing else 45):
        s.query(primary, "SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()")
    if not is_failing:
        primary.host.shell("rm /var/lib/failing")
        backlog = int(s.query(primary, READY))
        await_that(lambda: int(s.query(primary, READY)) < backlog, 90, "the archiver's next attempt")
        refused = services.attempt(s, primary, "pg-witness maintain --wait 12")
        assert refused.returncode == 3 and "The archive lacks" in refused.stderr, refused
    began = clock.now()
    services.run(s, primary, f"pg-witness maintain --wait {20 if is_failing else 120}")
    assert s.await_well() is standby
    s.seen["without_standby_s"] = round(clock.now() - s.observer.events("postgres", began, role="primary")[0]["time"])
    assert s.seen["without_standby_s"] < 40


@scenario(**README)
def test_maintain_waits_for_a_slow_replay_of_little_wal(s):
    await_redundancy(s)
    primary, standby = s.primary(), s.standby()
    with faults.REPLAY_SLOW(s, standby):
        # The promotion reads the last segment again, so that must be nearly empty.
        s.query(primary, "SELECT pg_switch_wal()")
        faults.write_wal(s, 14)
        s.query(primary, "SELECT pg_switch_wal()")
        began = clock.now()
        services.run(s, primary, "pg-witness maintain")
        assert s.await_well() is standby
    assert longest_interruption_s(s, began) < SWITCHOVER_S, s.seen


@scenario(**README)
def test_restarted_patroni_recognizes_a_postmaster_whose_wrapper_was_slow(s):
    primary = s.primary()
    primary.host.install("/usr/local/bin/ip", '#!/bin/sh\nsleep 5\nexec /usr/sbin/ip "$@"\n', mode="755")
    began = clock.now()
    s.patronictl("restart", "stereo", primary.name, "--force")
    assert clock.now() - began > 5 and s.await_well() is primary
    postmaster, logged = primary.postgres.postmaster(), len(primary.log.read_text())
    primary.patroni.restart()
    await_that(lambda: "the leader with the lock" in primary.log.read_text()[logged:], 60, s.describe)
    assert "is not postmaster" not in primary.log.read_text()
    assert primary.postgres.postmaster() == postmaster


@scenario(**README, role=["replaced primary", "standby"])
@scenario(**README, role="primary", patroni=OLDEST)
def test_disowned_postmaster_is_a_risk_of_split_brain(s, role):
    await_redundancy(s)
    node = s.in_role(role.split()[-1])
    set_clock(node)
    node.patroni.kill()
    if role == "replaced primary":
        s.await_promotion(s.other(node))
    node.patroni.start()

    def verdicts():
        found = [cluster(s, it)["failover"] for it in s.members.values()]
        assert not any("reinit" in status(it, "-v") for it in s.members.values())
        return all("Patroni regards it as down" in it["sentence"] for it in found) and found

    await_that(verdicts, 90, lambda: status(s.witness), every_s=1)
    until = clock.now() + s.timing["ttl"]
    while clock.now() < until:
        found = verdicts()
        assert found, status(s.witness)
    await_status(s, "Risk of split brain")
    (command,) = {it["action"]["command"] for it in found}
    assert command in status(s.witness)
    node.host.shell(command)
    await_redundancy(s)


@scenario(**LIGHT)
def test_standby_that_crashes_between_the_probes_is_no_risk_of_split_brain(s):
    standby, until = s.standby(), clock.now() + 60

    def is_ready():
        return standby.host.shell(f"pg_isready -h {standby.machine.address}", check=False).returncode == 0

    while clock.now() < until:
        await_that(is_ready, 60, s.describe, every_s=0.3)
        # The next probe is due only after the restart.
        s.witness.host.shell("pg-witness health-check", check=False)
        assert cluster(s)["failover"]["reason"] != "second-primary", status(s.witness)
        with faults.POSTGRES_KILLED(s, standby):
            await_that(lambda: not is_ready(), 10, "the crash")
