"""The WAL for pg_rewind, and the slot in which a cluster of 0.10.0 keeps it: what that keeps, what it releases, and what
happens if nothing advances it."""

from concurrent.futures import ThreadPoolExecutor

from contract import built, releases
from framework import paths
from framework.patroni.administration import README, Clients, as_application, await_redundancy, await_status, sql
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.node import Node
from framework.patroni.options import LIGHT, NEWEST, OLDEST, RELEASES, Addon
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import rotate, scenario

SLOT = "pgwitness_rewind"
SEGMENT_MB = 16
LIMIT_MB = 256
#: More than Patroni's default of `wal_keep_size`.
MUCH_MB = 320
ALARM = f"The slot {SLOT}"


class WithSlot(Addon):
    """Version 0.10.0 generates the cluster, and this version runs it."""

    def adjust_command(self, command: list[str]) -> None:
        command[0] = str(built.program(releases.LATEST))


WITH_SLOT = {**LIGHT, "addons": (WithSlot,)}


def write_wal(node: Node, megabytes: int) -> None:
    sql(node, *["SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()"] * (megabytes // SEGMENT_MB))


def checkpoint_after(node: Node, megabytes: int) -> None:
    write_wal(node, megabytes)
    sql(node, "CHECKPOINT")


def slot(node: Node, name: str = SLOT) -> str:
    """Returns the slot's status and position, or nothing if it is missing."""
    return sql(node, f"SELECT wal_status, restart_lsn FROM pg_replication_slots WHERE slot_name = '{name}'")


def retained_mb(node: Node) -> int:
    """Counts the segments up to that of the latest checkpoint. The later ones are kept for reuse."""
    old = "name ~ '^[0-9A-F]{24}$' AND right(name, 16) <= right(redo_wal_file, 16)"
    return SEGMENT_MB * int(sql(node, f"SELECT count(*) FROM pg_ls_waldir(), pg_control_checkpoint() WHERE {old}"))


def await_advance(s: Cluster) -> None:
    """Runs a checkpoint, and waits until the slot of each server is at its redo point."""
    primary = s.await_well()
    sql(primary, "CHECKPOINT")
    expected = "reserved|" + sql(primary, "SELECT redo_lsn FROM pg_control_checkpoint()")
    nodes = [primary] if s.options.patroni == OLDEST else list(s.nodes.values())
    await_that(
        lambda: all(slot(it) == expected for it in nodes), 60, lambda: f"{expected}: {[*map(slot, nodes)]}", every_s=1
    )


def shrink_limits(s: Cluster, max_wal_size: str = "64MB") -> None:
    s.apply({"postgresql": {"parameters": {"max_slot_wal_keep_size": f"{LIMIT_MB}MB", "max_wal_size": max_wal_size}}})
    limit = "SHOW max_slot_wal_keep_size"
    await_that(lambda: all(sql(it, limit) == f"{LIMIT_MB}MB" for it in s.nodes.values()), 30, "the new limit")


def assert_wal_is_bounded(s: Cluster, max_wal_mb: int = 64, primary: Node | None = None) -> None:
    primary = primary or s.primary()
    standby = s.other(primary)
    for _ in range(6):
        checkpoint_after(primary, LIMIT_MB // 2)
        replayed = f"SELECT pg_last_wal_replay_lsn() >= '{sql(primary, 'SELECT pg_current_wal_flush_lsn()')}'"
        await_that(lambda query=replayed: sql(standby, query) == "t", 60, "replay")
        sql(standby, "CHECKPOINT")
    for node in (primary, standby):
        total_mb = int(sql(node, "SELECT sum(size)::bigint >> 20 FROM pg_ls_waldir()"))
        assert total_mb <= LIMIT_MB + max_wal_mb + 2 * SEGMENT_MB, (node, total_mb)


def repair(s: Cluster, step: int, words: dict[str, str] | None = None) -> None:
    book = Runbook(s, "manual-setup.md", "If the rewind slot is stuck", words=words or {})
    book.skip(through=step - 1)
    book.run(through=step)


def assert_rewind_works(s: Cluster, since_checkpoint_mb: int, absent_mb: int = 0) -> None:
    """An isolated primary shuts down with a checkpoint, which removes the WAL that nothing keeps."""
    old = s.await_well()
    new = s.other(old)
    write_wal(old, since_checkpoint_mb)
    await_redundancy(s)
    old.isolate("drop")
    s.await_failover(old)
    await_that(lambda: old.name not in s.view(new), 60, "the old primary's key to expire")
    for _ in range(2):
        checkpoint_after(new, absent_mb // 2 or SEGMENT_MB)
    old.rejoin()
    await_redundancy(s)
    assert "pg_rewind exit code=0" in old.log.read_text()


@scenario(**LIGHT, parameters={"max_slot_wal_keep_size": f"{LIMIT_MB}MB"})
def test_rewind_does_not_depend_on_the_limit_of_slots(s: Cluster) -> None:
    sql(s.await_well(), "CHECKPOINT")
    assert_rewind_works(s, MUCH_MB)


@scenario(**WITH_SLOT)
def test_wal_keep_size_replaces_the_slot(s: Cluster) -> None:
    await_advance(s)
    await_status(s, "wal_keep_size is less")
    repair(s, step=3)
    await_that(lambda: not any(map(slot, s.nodes.values())), 30, "Patroni to drop the slot")
    await_status(s, "wal_keep_size|pgwitness_rewind", is_present=False)
    assert_rewind_works(s, MUCH_MB)


@scenario(**WITH_SLOT, patroni=rotate(*RELEASES))
def test_slot_keeps_only_the_wal_that_a_rewind_needs(s: Cluster) -> None:
    primary = s.await_well()
    write_wal(primary, 2 * MUCH_MB)
    for _ in range(2):
        await_advance(s)
    for node in (primary, s.standby()):
        sql(node, "CHECKPOINT")
        assert retained_mb(node) < MUCH_MB / 2, node
    assert_rewind_works(s, MUCH_MB, absent_mb=MUCH_MB)
    await_advance(s)


@scenario(**WITH_SLOT, patroni=rotate(OLDEST, "3.3.7"))
def test_absent_standby_finds_its_wal_without_a_slot_of_its_own(s: Cluster) -> None:
    primary, standby = s.await_well(), s.standby()
    standby.stop()
    await_that(lambda: not slot(primary, standby.name), 60, "Patroni to drop the standby's slot")
    for _ in range(2):
        checkpoint_after(primary, MUCH_MB)
        sql(primary, "SET ROLE write_check", "SELECT pgwitness.advance_rewind_slot()")
    standby.start()
    await_redundancy(s)
    await_advance(s)


@scenario(**{**README, "addons": (Clients, WithSlot)})
def test_slot_follows_the_standby_and_not_a_read_replica(s: Cluster) -> None:
    primary, standby = s.await_well(), s.standby()
    assert "permission denied" in as_application(s, "SELECT pgwitness.advance_rewind_slot()", dbname="postgres")
    s.apply({"slots": {"pg3": {"type": "physical"}}})
    await_that(lambda: slot(primary, "pg3"), 30, "the replica's slot")
    write_wal(primary, SEGMENT_MB)
    await_advance(s)

    standby.stop()
    await_that(lambda: not sql(primary, "SHOW synchronous_standby_names"), 60, s.describe)
    before = slot(primary)
    checkpoint_after(primary, SEGMENT_MB)
    sql(primary, "SELECT pg_replication_slot_advance('pg3', pg_current_wal_flush_lsn())")
    sql(primary, "SET ROLE write_check", "SELECT pgwitness.advance_rewind_slot()")
    assert slot(primary) == before
    standby.start()
    await_redundancy(s)

    # A base backup needs no wal_keep_size either.
    with ThreadPoolExecutor(1) as pool:
        copy = pool.submit(s.patronictl, "reinit", "--force", "--wait", "stereo", standby.name)
        for _ in range(6):
            checkpoint_after(primary, MUCH_MB // 2)
        copy.result()
    await_redundancy(s)
    await_advance(s)


@scenario(**WITH_SLOT, synchronous=False)
def test_slot_follows_an_asynchronous_standby(s: Cluster) -> None:
    write_wal(s.await_well(), SEGMENT_MB)
    await_advance(s)


@scenario(**WITH_SLOT, fault="login", patroni="4.0.6")
@scenario(**WITH_SLOT, fault=["function", "stopped"], patroni=NEWEST)
def test_stuck_slot_is_bounded_and_reported_and_recovers(s: Cluster, fault: str) -> None:
    """Patroni 4.0 leaves an invalidated slot, and 4.1 creates it again."""
    primary = s.await_well()
    shrink_limits(s)
    await_advance(s)
    if fault == "login":
        sessions = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'write_check'"
        sql(primary, "ALTER ROLE write_check NOLOGIN", sessions)
        sql(s.standby(), sessions)
    elif fault == "function":
        sql(primary, "DROP FUNCTION pgwitness.advance_rewind_slot()")
    else:
        for node in s.nodes.values():
            node.store.stop()
    if fault != "stopped":
        checkpoint_after(primary, LIMIT_MB * 3 // 4 + SEGMENT_MB)
        await_status(s, f"{ALARM} does not advance")
        assert s.witness.host.shell("pg-witness status --nagios", check=False).returncode == 1
    assert_wal_is_bounded(s, primary=primary)

    if fault == "login":
        assert all(slot(it) == "lost|" for it in s.nodes.values())
        await_status(s, f"{ALARM} is missing or invalidated")
        Runbook(s, "failover.md", "Repairing the sync check").run(through=1)
    elif fault == "function":
        primary.host.install("/var/lib/privileges.sql", (paths.ROOT / "src/probe/privileges.sql").read_text())
        repair(s, step=2, words={"/usr/share/pg-witness": "/var/lib"})
    else:
        for node in s.nodes.values():
            node.store.start()
    await_advance(s)
    await_status(s, ALARM, is_present=False)
    assert_rewind_works(s, 2 * SEGMENT_MB)
