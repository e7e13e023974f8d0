"""When a logical slot that Patroni has copied to the standby keeps its unconsumed changes, and when it skips them."""

from framework import paths
from framework.patroni.administration import README, await_redundancy, cut_power
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.node import Node
from framework.patroni.options import NEWEST, OLDEST
from framework.patroni.scenario import scenario
from framework.patroni.trouble import cluster
from framework.process import Process

from .test_rewind_slot import MUCH_MB, write_wal


def restart_lsn(s: Cluster, node: Node) -> int:
    """Returns 0 if the server has no such slot, or is restarting."""
    try:
        return int(s.query(node, "SELECT restart_lsn - '0/0' FROM pg_replication_slots WHERE slot_name = 'cdc'") or 0)
    except AssertionError:
        return 0


def begin_transaction(s: Cluster, primary: Node, name: str) -> None:
    session = Process(
        [
            paths.POSTGRES_BIN / "psql",
            "-Xc",
            "SELECT pg_logical_emit_message(true, '', ''), pg_sleep(600)",
            f"host={primary.machine.address} user=postgres dbname={s.database} application_name={name}",
        ],
        s.folder / "psql.out",
        s.outside,
    )
    is_open = f"SELECT 1 FROM pg_stat_activity WHERE application_name = '{name}' AND wait_event = 'PgSleep'"
    await_that(lambda: s.query(primary, is_open), 30, session.log.read_text)


def end_transaction(s: Cluster, primary: Node, name: str) -> None:
    assert (
        s.query(
            primary, f"SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE application_name = '{name}'"
        )
        == "t"
    )


def consume_until_advanced(s: Cluster, primary: Node, node: Node, beyond: int) -> None:
    def has_advanced() -> bool:
        s.query(primary, "CHECKPOINT; SELECT FROM pg_logical_slot_get_changes('cdc', NULL, NULL)")
        return restart_lsn(s, node) > beyond

    await_that(has_advanced, 60, f"the slot on {node} to advance", every_s=1)


@scenario(parameters={"wal_level": "logical"}, patroni=[OLDEST, NEWEST], copy_is=["new", "advanced"])
def test_copied_slot_skips_changes_until_it_has_advanced(s: Cluster, copy_is: str) -> None:
    primary = s.await_well()
    standby = s.other(primary)
    standby.stop()
    s.configure({"slots": {"cdc": {"type": "logical", "database": s.database, "plugin": "test_decoding"}}})
    await_that(lambda: restart_lsn(s, primary), 60, s.describe)
    await_that(
        lambda: "logical-slots" in [note["reason"] for note in cluster(s).get("notes", [])], 30, "the status note"
    )

    # As on a busy server, transactions overlap. The second holds `restart_lsn` at a point where the first was running.
    begin_transaction(s, primary, "first")
    first_began = int(s.query(primary, "SELECT pg_current_wal_insert_lsn() - '0/0'"))
    s.query(primary, "CHECKPOINT")
    begin_transaction(s, primary, "second")
    end_transaction(s, primary, "first")
    consume_until_advanced(s, primary, primary, first_began - 1)

    standby.start()
    copied = await_that(lambda: restart_lsn(s, standby), 120, s.describe, every_s=0.5)
    s.await_well()
    if copy_is == "advanced":
        end_transaction(s, primary, "second")
        consume_until_advanced(s, primary, standby, copied)
        begin_transaction(s, primary, "second")

    s.query(primary, "SELECT pg_logical_emit_message(true, '', 'unconsumed')")
    count = "SELECT count(*) FROM pg_logical_slot_peek_changes('cdc', NULL, NULL) WHERE data LIKE '%unconsumed%'"
    assert s.query(primary, count) == "1"
    s.switch_over(primary, standby)
    assert s.query(standby, count) == ("1" if copy_is == "advanced" else "0")


@scenario(**README, parameters={"wal_level": "logical"})
def test_lagging_consumer_keeps_its_changes_on_a_rewound_server(s: Cluster) -> None:
    """Patroni stops that server to copy the slot, and the shutdown removes the WAL that nothing keeps."""
    old, new = s.await_well(), s.standby()
    s.configure({"slots": {"cdc": {"type": "logical", "database": s.database, "plugin": "test_decoding"}}})
    copied = await_that(lambda: restart_lsn(s, new), 120, s.describe, every_s=0.5)
    await_redundancy(s)
    consume_until_advanced(s, old, new, copied)
    s.query(old, "CHECKPOINT")
    s.query(old, "SELECT pg_logical_emit_message(true, '', 'unconsumed')")
    write_wal(old, MUCH_MB)
    for _ in range(2):
        s.query(old, "CHECKPOINT")
        s.endure(3 * s.timing["loop_wait"])
    cut_power(s)
    await_that(lambda: "pg_rewind exit code=0" in old.log.read_text(), 120, s.describe)
    await_that(lambda: restart_lsn(s, old), 120, s.describe, every_s=0.5)
    await_redundancy(s)
    s.switch_over(new, old)
    count = "SELECT count(*) FROM pg_logical_slot_peek_changes('cdc', NULL, NULL) WHERE data LIKE '%unconsumed%'"
    assert s.query(old, count) == "1"
