"""The sync check: Patroni records a standby as synchronous only when commits wait for it."""

import json
import re
from contextlib import ExitStack, contextmanager

import pytest
from framework import clock, paths
from framework.patroni import early_release, faults, judgement
from framework.patroni.administration import change_password
from framework.patroni.cluster import await_that
from framework.patroni.failover_time import first_commit
from framework.patroni.host import PATRONI_CONFIG, SCOPE, WITNESS_CONFIG
from framework.patroni.options import LIGHT, NEWEST, OLDEST, Addon
from framework.patroni.parts import Program
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import rotate, scenario
from framework.patroni.trouble import cluster, page
from framework.patroni.witness_log import said

from .test_migration import login_runbook

PENDING = "is not yet confirmed as synchronous"
REFUSED = "Synchronous replication key updated by someone else"
WITH_QUORUM = rotate(NEWEST, "4.0.6")


def await_status(s, words):
    """Waits until the status of every host has these words."""

    def pages():
        return [" ".join(page(s, "status.txt", host).split()) for host in early_release.hosts(s)]

    await_that(lambda: all(words in text for text in pages()), 60, lambda: f"{words!r} in {pages()}", every_s=0.5)


def recorded_standby(s):
    return json.loads(s.witness.host.shell("pg-witness dcs get sync").stdout).get("sync_standby")


def refusals(primary):
    return primary.log.read_text().count(REFUSED)


def await_refusals(primary, number):
    wanted = refusals(primary) + number
    await_that(lambda: refusals(primary) >= wanted, 60, f"{number} refused writes of sync")


def await_no_names(s, primary):
    await_that(lambda: not s.query(primary, "SHOW synchronous_standby_names"), 60, s.describe)
    s.application.await_writes(2)


@contextmanager
def rejoining_during_a_checkpoint(s):
    primary, standby = s.primary(), s.standby()
    standby.patroni.stop()
    await_no_names(s, primary)
    with faults.CHECKPOINTER_BUSY(s, primary):
        standby.patroni.start()
        await_that(lambda: s.query(primary, "SHOW synchronous_standby_names"), 60, s.describe)
        yield


@scenario(**LIGHT, mode="on", tier="default")
@scenario(**LIGHT, mode="on", patroni=rotate("3.3.7", "4.0.6"))
@scenario(**LIGHT, mode="quorum", patroni=WITH_QUORUM)
def test_standby_becomes_synchronous_only_when_commits_wait(s, mode):
    s.configure({"synchronous_mode": mode})
    primary = s.await_well()
    with rejoining_during_a_checkpoint(s):
        await_status(s, PENDING)
        await_status(s, "no failover or switchover")
        await_refusals(primary, 1)
        assert not recorded_standby(s)
    await_status(s, "(in sync) takes over")
    s.await_unchanged(primary)


@scenario(**LIGHT, mode="on", patroni=[OLDEST, "3.3.7", "4.0.6", NEWEST])
@scenario(**LIGHT, mode="quorum", patroni=WITH_QUORUM)
def test_failure_of_an_unconfirmed_standby_blocks_no_commit(s, mode):
    s.configure({"synchronous_mode": mode})
    primary, standby = s.await_well(), s.standby()
    with rejoining_during_a_checkpoint(s):
        await_status(s, PENDING)
        assert bool(recorded_standby(s)) == (s.options.patroni == OLDEST)
        standby.crash()
    await_no_names(s, primary)
    standby.start()
    await_status(s, "(in sync) takes over")


@scenario(**LIGHT, parameters={"wal_sender_timeout": "60s"})
def test_lagging_standby_is_refused_until_it_has_flushed(s):
    primary, standby = s.primary(), s.standby()
    with ExitStack() as lag:
        with rejoining_during_a_checkpoint(s):
            await_refusals(primary, 1)
            lag.enter_context(faults.RECEIVER_FROZEN(s, standby))
            # The standby lacks these commits, although Patroni has seen it catch up.
            s.application.await_writes(3)
        await_that(
            lambda: s.query(primary, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"),
            30,
            "commits to wait",
        )
        await_refusals(primary, 3)
        assert not recorded_standby(s)
    await_status(s, "(in sync) takes over")


@scenario(**LIGHT, dynamic={"synchronous_mode_strict": True})
def test_strict_mode_needs_no_reload(s):
    primary, standby = s.primary(), s.standby()
    with faults.CHECKPOINTER_BUSY(s, primary):
        with faults.PATRONI_STOPPED(s, standby):
            await_that(lambda: s.query(primary, "SHOW synchronous_standby_names") == "*", 60, s.describe)
        s.await_unchanged(primary)


@scenario(**LIGHT, marks=(pytest.mark.timed,))
def test_check_costs_at_most_two_loops_and_checkpoints_do_not_withhold_redundancy(s, speed_limit):
    primary, standby = s.primary(), s.standby()

    def rejoin():
        with faults.PATRONI_STOPPED(s, standby):
            await_no_names(s, primary)
            before = refusals(primary)
        s.await_unchanged(primary)
        return refusals(primary) - before

    speed_limit("refused loops", rejoin(), 2)
    script = s.folder / "checkpoints.sql"
    script.write_text("CHECKPOINT \\watch 0.001")
    command = [paths.POSTGRES_BIN / "psql", "-Xq", "-h", primary.machine.address, "-U", "postgres", "-f", script]
    checkpoints = Program("checkpoints", lambda: command, s.folder / "checkpoints.log", s.outside, s.step)
    checkpoints.start()
    s.seen = {"refused loops with checkpoints": rejoin()}
    assert checkpoints.running
    checkpoints.kill()


def repair(s, step):
    """Opens the section of the manual that the status names, and runs one of its steps."""
    command = re.search(r"pg-witness help repairing-[\w-]+", " ".join(page(s, "status.txt").split()))[0]
    assert "Repairing the sync check" in s.witness.host.shell(command).stdout
    book = Runbook(s, "failover.md", "Repairing the sync check")
    book.skip(through=step - 1)
    book.run(through=step)


@contextmanager
def refused_after_a_restart(s, *words):
    """Restarts the standby, and requires that it is synchronous only after the repair in the `with`."""
    primary, standby = s.primary(), s.standby()
    with faults.PATRONI_STOPPED(s, standby):
        await_no_names(s, primary)
    for expected in (PENDING, *words):
        await_status(s, expected)
    await_refusals(primary, 2)
    s.application.await_writes(2)
    assert not recorded_standby(s)
    assert (cluster(s)["failover"]["answer"], cluster(s)["writes"]["answer"] == "no") == ("no", False)
    yield
    await_status(s, "(in sync) takes over")
    s.await_unchanged(primary)


@scenario(**LIGHT, mode=rotate("on", "quorum"))
def test_standby_is_refused_until_the_role_is_repaired(s, mode):
    s.configure({"synchronous_mode": mode})
    primary = s.await_well()
    functions = "pg_logical_emit_message|pg_stat_get_(activity|backend_.*)|set_config|pg_show_all_settings"
    hardening = (
        "DO $$DECLARE f regprocedure; BEGIN "
        f"FOR f IN SELECT oid FROM pg_proc WHERE proname ~ '^({functions})$' LOOP "
        "EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', f); END LOOP; END$$; "
        "REVOKE SELECT ON pg_settings FROM PUBLIC"
    )
    for statement, *words in [
        (hardening, "permission denied", "Grant the missing privilege"),
        ("ALTER ROLE write_check NOLOGIN", "not permitted to log in", "Let the check's role log in"),
        ("ALTER ROLE write_check VALID UNTIL '2020-01-01'", "Correct the password"),
        ("ALTER ROLE write_check CONNECTION LIMIT 1", "too many connections for role"),
    ]:
        s.query(primary, statement, "postgres")
        with refused_after_a_restart(s, *words):
            repair(s, 1)


@scenario(**LIGHT)
def test_standby_is_refused_until_the_password_is_repaired(s):
    """The check that is running must use the reloaded password."""
    s.query(s.primary(), "DROP OWNED BY write_check; DROP ROLE write_check", "postgres")
    with refused_after_a_restart(s, "password authentication failed", "Correct the password"):
        repair(s, 1)
        change_password(s, "write_check")


@scenario(**LIGHT, dynamic={"synchronous_mode_strict": True})
def test_strict_mode_commits_while_the_standby_is_refused(s):
    primary, standby = s.primary(), s.standby()
    s.query(primary, "ALTER ROLE write_check NOLOGIN")
    with faults.PATRONI_STOPPED(s, standby):
        await_that(lambda: s.query(primary, "SHOW synchronous_standby_names") == "*", 60, s.describe)
    await_refusals(primary, 2)
    s.application.await_writes(2)
    primary.store.restart()
    await_refusals(primary, 2)
    await_status(s, "not permitted to log in")
    assert not recorded_standby(s)
    repair(s, 4)
    s.await_unchanged(primary)


@scenario(**LIGHT)
def test_standby_is_refused_until_idle_sessions_are_ended(s):
    primary = s.primary()
    # As with PostgreSQL 14 and 15.
    if int(s.query(primary, "SHOW server_version_num")) >= 160000:
        s.query(primary, "REVOKE pg_use_reserved_connections FROM write_check")
    with faults.CONNECTIONS_EXHAUSTED(s, primary), refused_after_a_restart(s, "Free four connections"):
        repair(s, 3)


@scenario(**LIGHT)
def test_standby_is_refused_while_the_check_finds_no_free_connection(s):
    primary = s.primary()
    # The limit does not apply to superusers, such as Patroni.
    s.query(primary, "ALTER DATABASE postgres CONNECTION LIMIT 1")
    with rejoining_during_a_checkpoint(s):
        await_status(s, "the sync check fails on")
        await_refusals(primary, 2)
        assert not recorded_standby(s)
        s.query(primary, "ALTER DATABASE postgres CONNECTION LIMIT -1")
        await_status(s, "have not been seen to wait")
    await_status(s, "(in sync) takes over")


@scenario(**LIGHT)
def test_status_reports_commits_that_wait_for_a_checkpoint(s):
    primary, standby = s.primary(), s.standby()
    with faults.CHECKPOINTER_BUSY(s, primary):
        standby.crash()
        await_status(s, "still wait for the removed standby")
        assert cluster(s)["writes"]["reason"] == "commits-wait-for-checkpoint"
        assert not s.application.first_after(clock.now() - 2)
    await_status(s, "Writes: Yes")
    standby.start()


class Earlier(Addon):
    """The data nodes have the section `probe` that release 0.4.0 generated."""

    def customize(self, patroni, node):
        if not self.cluster.options.stall_failover:
            del patroni["bootstrap"]["post_bootstrap"]

    def install(self):
        for node in self.cluster.nodes.values():
            if self.cluster.options.stall_failover:
                self.cluster.edit(node, lambda config: config["probe"].pop("sync_check"))
            else:
                self.cluster.edit(node, lambda config: config.update(probe={"user": "pg_witness_probe"}))


@scenario(**LIGHT, fast_failover=True, stall_failover=True, addons=(Earlier,), ends_degraded=True)
def test_write_check_alone_reports_the_gap_and_does_not_arm(s):
    old, new = s.primary(), s.standby()
    with rejoining_during_a_checkpoint(s):
        s.await_well()
        await_status(s, "its latest writes are lost")
        early_release.await_reason(s, "no-synchronous-standby")
        with old.machine.partitioned([new.machine, s.witness.machine], "drop"):
            # The demotion can come after the promotion, as "Fencing the old primary" says.
            await_that(lambda: said(s.witness.log, f"key expired: /service/{SCOPE}/leader"), 60, s.describe)
            old.crash()
            first_commit(new.application, new, clock.now())
    assert judgement.lost_writes(s), "the gap that the status reported has lost no commit"
    assert early_release.await_history(s, s.witness, new)["loss"]["kind"] != "synchronous"


@scenario(**LIGHT, addons=(Earlier,))
def test_runbook_enables_the_check(s):
    primary = s.primary()
    login_runbook(s).run(through=4)
    assert json.loads(primary.host.path(WITNESS_CONFIG).read_text())["probe"]["sync_check"]
    with rejoining_during_a_checkpoint(s):
        await_status(s, PENDING)
        await_refusals(primary, 1)
        switchover = primary.host.shell(
            f"patronictl -c {PATRONI_CONFIG} switchover {SCOPE} --force --candidate {s.standby()}", check=False
        )
        assert "Successfully" not in switchover.stdout and "sync" in switchover.stdout + switchover.stderr
    s.await_unchanged(primary)
