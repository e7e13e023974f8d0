"""The rules that spare Patroni's sleeps: the wake, the removal of a lost standby, and the hook that requests the
shutdown. tests/bench has their times."""

import json

from framework import clock
from framework.patroni import faults, layouts, services
from framework.patroni.cluster import await_that
from framework.patroni.cuts import await_whole
from framework.patroni.early_release import await_reason, removals
from framework.patroni.host import PATRONI_CONFIG, SCOPE
from framework.patroni.options import LIGHT, ROLES
from framework.patroni.scenario import scenario
from framework.slow_disk import slow_syncs

from .test_rolling_upgrade import PreviousRelease

HOOK = ">/dev/null 2>&1 runuser -u postgres -- env PG_WITNESS_REQUEST_SHUTDOWN=1 {} watch-shutdown"
#: Without a wake, Patroni would take this long for a change of `sync`.
SLOW_LOOP = {"ttl": 60, "loop_wait": 20, "retry_timeout": 10}


def stored(s, key):
    return s.witness.host.shell(f"pg-witness dcs get /service/{SCOPE}/{key}", check=False).stdout


def sync_standby(s):
    return json.loads(stored(s, "sync"))["sync_standby"]


def start_time(s, node):
    return s.query(node, "SELECT pg_postmaster_start_time()")


@scenario(**LIGHT, fast_failover=True, raft_leader=list(ROLES))
def test_lost_standby_is_removed_before_its_replication_times_out(s):
    s.apply({"postgresql": {"parameters": {"wal_sender_timeout": "60s"}}})
    await_reason(s, "armed")
    primary, standby = s.primary(), s.standby()
    for blip in faults.BLIPS:
        with blip(s, standby):
            pass
        s.endure(5)
        assert not removals(s, s.began) and sync_standby(s) == standby.name
        await_reason(s, "armed")
    with faults.POWER_CUT(s, standby):
        began = clock.now()
        await_that(lambda: s.application.first_after(began + 1), s.timing["ttl"] / 2, s.describe)
        s.seen["seconds"] = round(clock.now() - began, 1)
    await_whole(s)
    assert len(removals(s, s.began)) == 1 and s.primary() is primary


@scenario(**LIGHT, fast_failover=True, stall_failover=True, formed=False)
def test_removed_standby_of_a_converted_server_is_not_promoted_after_a_power_cut_of_the_site(s):
    """The witness has rested until the standby's failure, and its card is slow."""
    layouts.start_converted(s)
    await_reason(s, "armed")
    primary, standby = s.primary(), s.standby()
    with slow_syncs(s.witness.program.process, 0.15):
        standby.crash()
        await_that(lambda: removals(s, s.began), s.timing["ttl"] / 2, s.describe)
        s.application.await_writes(10)
        primary.crash()
    s.witness.crash()
    s.witness.start()
    standby.start()
    await_that(lambda: "not the healthiest node" in standby.log.read_text(), 120, s.describe)
    s.endure(s.timing["ttl"])
    assert s.query(standby, "SELECT pg_is_in_recovery()") == "t"
    primary.start()
    await_whole(s)
    assert s.primary() is primary


@scenario(**LIGHT, fast_failover=True)
def test_removal_delays_no_renewal_on_a_worn_card(s):
    """The standby leads Raft, so the primary's renewal waits for an election and two of the witness's syncs."""
    primary, standby = s.primary(), s.standby()
    s.give_raft_to(standby.name)
    await_reason(s, "armed")
    with slow_syncs(s.witness.program.process, 1.2) as delayed:
        await_that(lambda: delayed() >= 5, 60, s.describe)
        with faults.POWER_CUT(s, standby):
            began = clock.now()
            await_that(lambda: s.application.first_after(began + 1), s.timing["ttl"], s.describe)
    assert not removals(s, s.began) and "Demoting self" not in primary.log.read_text()
    await_whole(s)


@scenario(**LIGHT, fast_failover=True)
def test_primary_that_is_cut_off_removes_no_standby(s):
    await_reason(s, "armed")
    primary, standby = s.primary(), s.standby()
    with faults.UNPLUGGED(s, primary):
        assert s.await_failover(primary, s.timing["ttl"] / 2) is standby
    await_whole(s)
    assert not removals(s, s.began)


@scenario(**LIGHT)
def test_wakes_disturb_no_change_of_the_configuration(s):
    primary, standby = s.await_well(), s.standby()
    s.apply(SLOW_LOOP)
    standby.patroni.stop()
    await_that(lambda: sync_standby(s) is None, SLOW_LOOP["loop_wait"] / 4, s.describe)
    # A standby that runs and cannot stream causes wakes for ten seconds.
    s.query(primary, "ALTER ROLE replicator NOLOGIN")
    standby.patroni.start()
    await_that(lambda: '"running"' in stored(s, f"members/{standby}"), 90, s.describe)
    for number in range(3):
        # The REST API compares with the revision that the last wake has shown.
        s.endure(0.6)
        primary.ask_rest_api("config", "PATCH", {f"by_rest_api_{number}": 1})
        s.patronictl("edit-config", "--force", "-s", f"by_patronictl_{number}=1")
    config = stored(s, "config")
    assert sum(key.startswith("by_") for key in json.loads(config)) == 6 and not config.rstrip("\n").endswith(" ")
    s.query(primary, "ALTER ROLE replicator LOGIN")
    await_whole(s)


@scenario(**LIGHT)
def test_hook_stops_only_the_holder_of_the_leader_key(s):
    await_whole(s)
    primary, standby = s.primary(), s.standby()
    before = [start_time(s, it) for it in (primary, standby)]
    standby.host.shell(HOOK.format("pg-witness"))
    primary.host.shell(HOOK.format("pg-witness").replace("=1", "="))
    primary.host.shell(f"install {PreviousRelease(s).binary} /usr/local/bin/previous")
    primary.host.shell(HOOK.format("previous"))
    s.endure(2)
    assert [start_time(s, it) for it in (primary, standby)] == before
    primary.host.shell(HOOK.format("pg-witness"))
    await_that(lambda: "received fast shutdown request" in primary.log.read_text(), 10, s.describe)
    await_whole(s)


@scenario(**LIGHT, fast_failover=True, stall_failover=True)
def test_maintain_does_not_watch_an_idle_standby(s):
    s.apply({"ttl": 30, "loop_wait": 10, "retry_timeout": 10})
    await_reason(s, "armed")
    primary, standby = s.primary(), s.standby()
    writers = [s.application, s.proxied, primary.application, standby.application]
    for writer in writers:
        writer.stop()
    began = clock.now()
    services.run(s, primary, "pg-witness maintain")
    promoted = s.observer.await_event("postgres", began, 1, subject=standby.name, role="primary")
    s.seen["seconds"] = round(promoted["time"] - began, 1)
    # The watch alone would take this long.
    assert s.seen["seconds"] < 12 + 2 * 10
    for writer in writers:
        writer.start()


@scenario(**LIGHT)
def test_hook_does_not_wait_for_a_hung_disk_and_stops_nothing_afterwards(s):
    """A FIFO stands for the file on the hung disk."""
    primary = s.await_well()
    data_dir, started = primary.settings()["postgresql"]["data_dir"], start_time(s, primary)
    primary.host.shell(
        "install -d -o postgres /var/lib/hung && cd /var/lib/hung && mkfifo -m 666 postmaster.pid && "
        f"sed 's|{data_dir}|/var/lib/hung|' {PATRONI_CONFIG} > patroni.yml"
    )
    began = clock.now()
    primary.host.shell(HOOK.format("pg-witness") + " /var/lib/hung/patroni.yml")
    assert 0.9 <= clock.now() - began < 5
    primary.host.shell(f"cd /var/lib/hung && cat {data_dir}/postmaster.pid > postmaster.pid && rm postmaster.pid")
    s.endure(2)
    assert start_time(s, primary) == started
