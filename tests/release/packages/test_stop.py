"""The stop of Patroni's unit, which runs `pg-witness checkpoint` first, and the shutdowns that `watch-shutdown` spares."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from framework import clock
from framework.patroni.runbook import blocks

from release.packages.deployment import (
    DEBIAN_13,
    DIRTY_S,
    Deployment,
    deployed,
    journal,
)
from release.packages.new_cluster import wait
from release.packages.test_readme import Machine

pytestmark = pytest.mark.timeout(1200)

CHECKPOINT_MAX_S = 60
ABORTED = "aborted the shutdown"


@pytest.fixture(scope="module")
def deployment(engine, today, tmp_path_factory) -> Iterator[Deployment]:
    with deployed(engine, DEBIAN_13, today, tmp_path_factory.mktemp("stop")) as made:
        yield made


@pytest.fixture
def d(deployment: Deployment) -> Iterator[Deployment]:
    yield deployment
    deployment.await_redundancy()
    assert not deployment.lost_commits()


def started(server: Machine) -> str:
    return server.sql("SELECT pg_postmaster_start_time()")


def test_reboot_writes_dirty_buffers_while_sessions_commit(d: Deployment) -> None:
    primary, standby = d.await_redundancy()
    d.make_dirty(primary)
    began = clock.now()
    primary.power_off()
    assert clock.now() - began > DIRTY_S / 2
    d.await_promotion(standby)
    assert max(d.gaps(began).values()) < DIRTY_S / 2
    primary.power_on()
    wait([primary], lambda: "Stopping pg-witness" in journal(primary, began))
    log = journal(primary, began)
    assert log.index("The checkpoint took") < log.index("Stopped patroni") < log.index("Stopping pg-witness")
    assert log.index("Stopped patroni") < log.index("Stopped target network-online")


def test_primary_that_reboots_keeps_its_network_and_vote_for_a_second(d: Deployment) -> None:
    primary, standby = d.await_redundancy()
    began = clock.now()
    primary.power_off()
    d.await_promotion(standby)
    primary.power_on()
    log = primary("journalctl", "--output", "short-unix", "--since", f"@{began:.3f}").stdout

    def time_of(message: str) -> float:
        return next(float(line.split()[0]) for line in log.splitlines() if message in line)

    assert time_of("Stopped patroni") + 1 <= time_of("Stopped pg-witness") <= time_of("Stopped target network-online")


def test_crash_of_patroni_causes_no_checkpoint(d: Deployment) -> None:
    primary, _ = d.await_redundancy()
    began, before = clock.now(), started(primary)
    primary.type("kill -9 $(systemctl show --value -p MainPID patroni)")
    wait([primary], lambda: "the leader with the lock" in journal(primary, began).partition("Started patroni")[2])
    assert "The checkpoint took" not in journal(primary, began)
    assert started(primary) == before


def test_restart_in_a_pause_causes_no_checkpoint(d: Deployment) -> None:
    primary, _ = d.await_redundancy()
    primary.type("patronictl pause --wait")
    began, before = clock.now(), started(primary)
    primary.type("systemctl restart patroni")
    wait([primary], lambda: "the leader with the lock" in journal(primary, began).partition("Started patroni")[2])
    primary.type("patronictl resume --wait")
    assert "No checkpoint: the cluster is paused" in journal(primary, began)
    assert started(primary) == before


def test_restart_of_the_standby_causes_no_checkpoint_and_no_error(d: Deployment) -> None:
    _, standby = d.await_redundancy()
    began = clock.now()
    standby.type("systemctl restart patroni")
    d.await_redundancy()
    assert "No checkpoint: this server is not the primary" in journal(standby, began)
    assert not d.errors(began)


def test_stop_without_a_dcs_ends_in_time(d: Deployment) -> None:
    primary, _ = d.await_redundancy()
    for host in d.members:
        host.type("systemctl stop pg-witness")
    began = clock.now()
    primary.type("systemctl stop patroni")
    assert clock.now() - began < CHECKPOINT_MAX_S and not started(primary)
    for host in d.members:
        host.type("systemctl start pg-witness")
    primary.type("systemctl start patroni")


def test_both_servers_reboot_together(d: Deployment) -> None:
    primary, _ = d.await_redundancy()
    d.make_dirty(primary)
    began = clock.now()
    with ThreadPoolExecutor() as pool:
        list(pool.map(Machine.power_off, d.servers))
    assert clock.now() - began < DIRTY_S + CHECKPOINT_MAX_S
    for server in d.servers:
        server.power_on()
    d.await_redundancy()
    for server in d.servers:
        assert "database system was interrupted" not in journal(server, began)


def test_checkpoint_that_hangs_delays_the_stop_only_for_its_limit(d: Deployment) -> None:
    primary, _ = d.await_redundancy()
    checkpointer = primary.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")
    primary.type(f"kill -STOP {checkpointer}")
    began = clock.now()
    primary.type("systemctl restart --no-block patroni")
    wait([primary], lambda: "received fast shutdown request" in journal(primary, began))
    waited = clock.now() - began
    primary.type(f"kill -CONT {checkpointer} || true")
    assert CHECKPOINT_MAX_S < waited < CHECKPOINT_MAX_S + 10
    assert f"has not finished within {CHECKPOINT_MAX_S} s" in journal(primary, began)
    wait([primary], lambda: "Started patroni" in journal(primary, began))


def test_remedy_for_split_brain_ends_commits_without_a_checkpoint(d: Deployment) -> None:
    primary, _ = d.await_redundancy()
    d.make_dirty(primary)
    remedy = [
        line for line in blocks("recovery.md", "When an old member returns")[0].lines if line.startswith("systemctl")
    ]
    began = clock.now()
    # The second time, the unit is inactive.
    for line in remedy * 2:
        primary.type(line)
    ended = clock.now()
    primary.type("systemctl start patroni")
    commits = [
        it.end
        for writer in d.writers.values()
        for it in writer.acknowledged()
        if it.server == primary.address and it.end < ended
    ]
    assert max(commits) < began + 3


def hold_temporary_table(primary: Machine) -> None:
    primary.type("systemd-run --uid=postgres psql -c 'CREATE TEMPORARY TABLE scratch ()' -c 'SELECT pg_sleep(600)'")
    wait([primary], lambda: primary.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))


def test_watch_spares_a_switchover(d: Deployment) -> None:
    primary, standby = d.await_redundancy()
    hold_temporary_table(primary)
    began = clock.now()
    primary.type("patronictl switchover --force")
    d.await_promotion(standby)
    wait([primary], lambda: "database system is shut down" in journal(primary, began))
    assert "watch-shutdown` exited with 0" in journal(primary, began)
    assert "immediate shutdown" not in journal(primary, began)


def test_watch_spares_a_long_shutdown_checkpoint(d: Deployment) -> None:
    primary, _ = d.await_redundancy()
    hold_temporary_table(primary)
    d.make_dirty(primary)
    began = clock.now()
    primary.type("systemctl kill --kill-whom=main patroni")
    wait([primary], lambda: "database system is shut down" in journal(primary, began))
    assert clock.now() - began > DIRTY_S / 2
    assert "watch-shutdown` exited with 0" in journal(primary, began) and ABORTED not in journal(primary, began)
    primary.type("systemctl restart patroni")


def test_watch_spares_a_primary_that_got_no_signal(d: Deployment) -> None:
    """Its Patroni has run the command and died, and commits wait for a standby that does not stream."""
    primary, standby = d.await_redundancy()
    before = started(primary)
    standby.power_off()
    primary.type("patronictl edit-config --force -q -s synchronous_mode_strict=true")
    wait([primary], lambda: primary.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"))
    primary.type("systemd-run --unit=watch --uid=postgres pg-witness watch-shutdown --foreground")
    primary.type("kill -9 $(systemctl show --value -p MainPID patroni)")
    wait([primary], lambda: primary("systemctl", "is-active", "watch", check=False).stdout == "inactive\n")
    assert started(primary) == before
    primary.type("patronictl edit-config --force -q -s synchronous_mode_strict=null")
    standby.power_on()


def test_watch_aborts_a_blocked_shutdown_only_after_a_busy_archiver(d: Deployment) -> None:
    primary, _ = d.await_redundancy()
    primary.sql("ALTER SYSTEM SET archive_mode = on")
    primary.sql("ALTER SYSTEM SET archive_command = 'sleep 4; echo archived %f >&2'")
    primary.type("patronictl restart orders --role primary --force")
    _, standby = d.await_redundancy()
    hold_temporary_table(primary)
    began = clock.now()
    for _ in range(6):
        last = primary.sql("SELECT pg_walfile_name(pg_switch_wal()) FROM pg_logical_emit_message(false, '', '')")
    primary.sql("ALTER SYSTEM RESET ALL")
    receiver = standby.sql("SELECT pid FROM pg_stat_wal_receiver")
    standby.type(f"kill -STOP {receiver}")
    primary.type("systemctl kill --kill-whom=main patroni")
    wait([primary], lambda: ABORTED in journal(primary, began))
    standby.type(f"kill -CONT {receiver}")
    log = journal(primary, began)
    assert log.index("fast shutdown request") < log.index(f"archived {last}") < log.index(ABORTED)
    primary.type("systemctl restart patroni")
