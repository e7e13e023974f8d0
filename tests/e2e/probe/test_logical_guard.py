"""The commit guard makes logical replication wait for a real synchronous standby, without Patroni.
tests/e2e/failover/test_logical_partition.py has the clusters."""

import os
import signal
import statistics
import time

import pytest
from framework.patroni.consumers import CONSUMER
from framework.prerequisites import not_applicable
from framework.process import await_that

from e2e.probe.logical_servers import Servers, stays
from e2e.probe.test_commit_guard import DATA, create, tested  # noqa: F401

TIMEOUTS = "wal_sender_timeout = 3s\nwal_receiver_timeout = 3s"
#: Longer than a confirmation takes without the guard.
HOLD_S = 2.5
WAITING_SENDERS = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'walsender' AND wait_event = 'Extension'"
WAITING = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'Extension'"
WORKER = "SELECT pid FROM pg_stat_subscription WHERE relid IS NULL"


@pytest.fixture
def prepare(tested, tmp_path):  # noqa: F811
    made = []

    def one(settings=""):
        made.append(Servers(tested, tmp_path, settings))
        return made[0]

    yield one
    for servers in made:
        servers.close()


def create_slot(instance, name, two_phase=False):
    instance.value(f"SELECT pg_create_logical_replication_slot('{name}', 'test_decoding', false, {two_phase})")


def changes(consumer):
    return consumer.log.read_text().count("table public.outbound: INSERT")


def test_both_directions_wait_for_a_frozen_standby_and_continue_when_it_is_dropped(prepare):
    it = prepare(TIMEOUTS)
    primary, peer = it.primary, it.peer
    primary.subscribe(peer, "inbound")
    peer.subscribe(primary, "outbound")
    create_slot(primary, "cdc")
    consumer = it.receive(primary, "cdc")
    primary.await_table_sync()
    peer.await_table_sync()

    def senders():
        return primary.sender("outbound"), primary.sender("cdc"), peer.sender("inbound")

    before = senders()
    it.freeze_standby()
    inbound = peer.insert("inbound")
    primary.insert("outbound")
    primary.await_rows("inbound", 1)
    # The standby's own connection times out meanwhile.
    assert stays(lambda: not (peer.rows("outbound") or changes(consumer) or peer.has_confirmed("inbound", inbound)), 5)

    primary.set("synchronous_standby_names", "")
    await_that(lambda: peer.has_confirmed("inbound", inbound), 30, "the confirmation")
    primary.insert("outbound")
    peer.await_rows("outbound", 2)
    await_that(lambda: changes(consumer) == 2, 30, consumer.log.read_text)
    assert senders() == before


@pytest.mark.long
def test_both_directions_wait_for_an_absent_standby_until_it_returns_or_the_guard_is_off(prepare):
    it = prepare()
    primary, peer = it.primary, it.peer
    primary.subscribe(peer, "inbound")
    peer.subscribe(primary, "outbound")
    primary.await_table_sync()
    peer.await_table_sync()
    for count, release in enumerate((it.start_standby, lambda: primary.set("pg_witness.commit_guard", "off"))):
        it.stop_standby()
        # A keepalive would move the slot beyond the standby.
        unpublished = primary.insert("unpublished")
        assert stays(lambda: not primary.has_confirmed("outbound", unpublished), HOLD_S)  # noqa: B023
        inbound = peer.insert("inbound")
        primary.insert("outbound")
        assert stays(lambda: peer.rows("outbound") == count and not peer.has_confirmed("inbound", inbound), HOLD_S)  # noqa: B023
        release()
        peer.await_rows("outbound", count + 1)
        await_that(lambda: peer.has_confirmed("inbound", inbound), 30, "the confirmation")  # noqa: B023


@pytest.mark.long
def test_streamed_and_prepared_transactions_wait(prepare, major):
    it = prepare()
    primary, peer = it.primary, it.peer
    options = {14: "streaming = on", 15: "streaming = on, two_phase"}.get(major, "streaming = parallel, two_phase")
    primary.subscribe(peer, "inbound", f"copy_data = off, {options}")
    peer.subscribe(primary, "outbound", f"copy_data = off, {options}")
    create_slot(primary, "cdc", two_phase=True)
    consumer = it.receive(primary, "cdc", "-o", "stream-changes=on")
    steps = (
        ("INSERT INTO {} SELECT generate_series(1, 5000)", "committing streamed transaction"),
        ("BEGIN; INSERT INTO {} VALUES (1); PREPARE TRANSACTION 'a'", "PREPARE TRANSACTION"),
        ("COMMIT PREPARED 'a'", "COMMIT PREPARED"),
    )

    def check(statement, output):
        def received():
            return (
                peer.rows("outbound"),
                peer.rows("pg_prepared_xacts WHERE gid <> 'a'"),
                output in consumer.log.read_text(),
            )

        it.freeze_standby()
        before = received()
        peer.value(statement.format("inbound"))
        inbound = peer.value("SELECT pg_current_wal_flush_lsn()")
        primary.value(statement.format("outbound"))
        # Version 14 applies nothing before COMMIT PREPARED, and so has nothing to lose.
        is_applied = major > 14 or output != "PREPARE TRANSACTION"
        assert stays(
            lambda: received() == before and not (is_applied and peer.has_confirmed("inbound", inbound)), HOLD_S
        )
        outbound = primary.insert("unpublished")
        it.thaw_standby()
        await_that(lambda: received()[-1] and primary.has_confirmed("outbound", outbound), 30, output)
        await_that(lambda: peer.has_confirmed("inbound", inbound), 30, "the confirmation")

    for step in steps:
        check(*step)
    assert primary.rows("inbound") == peer.rows("outbound") == 5001


@pytest.mark.long
def test_restarted_worker_does_not_confirm_an_unflushed_commit(prepare):
    it = prepare("wal_writer_delay = 10s")
    it.primary.subscribe(it.peer, "inbound", "copy_data = off")
    worker = it.primary.expect(WORKER)
    it.freeze_standby()
    inbound = it.peer.insert("inbound")
    it.primary.await_rows("inbound", 1)
    it.primary.value(f"SELECT pg_terminate_backend({worker})")
    it.primary.expect(f"{WORKER} AND pid <> {worker}")
    assert stays(lambda: not it.peer.has_confirmed("inbound", inbound), HOLD_S)
    it.thaw_standby()
    await_that(lambda: it.peer.has_confirmed("inbound", inbound), 30, "the confirmation")
    it.standby.await_rows("inbound", 1)


@pytest.mark.long
def test_table_sync_keeps_its_slot_until_the_standby_has_the_copy(prepare):
    it = prepare(TIMEOUTS)
    it.peer.insert("inbound", 100)
    it.freeze_standby()
    it.primary.subscribe(it.peer, "inbound")
    it.primary.await_rows("inbound", 100)
    assert stays(lambda: it.peer.rows("pg_replication_slots") == 2, 5)
    it.thaw_standby()
    it.primary.await_table_sync()
    it.peer.await_rows("pg_replication_slots", 1)
    it.standby.await_rows("inbound", 100)


@pytest.mark.long
def test_subscriber_can_be_the_synchronous_standby(prepare):
    it = prepare()
    primary, peer = it.primary, it.peer
    peer.subscribe(primary, "outbound", "synchronous_commit = local")
    peer.await_table_sync()
    it.stop_standby()
    primary.insert("outbound")
    primary.expect(WAITING_SENDERS)
    primary.set("synchronous_standby_names", "outbound")
    peer.await_rows("outbound", 1)
    primary.value("SET synchronous_commit = on; INSERT INTO outbound VALUES (1)")
    assert peer.rows("outbound") == 2

    primary.value("ALTER PUBLICATION outbound ADD TABLE unpublished")
    peer.value("ALTER SUBSCRIPTION outbound REFRESH PUBLICATION")
    synchronized = "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel"
    await_that(lambda: primary.insert("unpublished") and peer.value(synchronized), 30, "the new table", every_s=0)
    peer.await_rows("unpublished", primary.rows("unpublished"))


@pytest.mark.long
def test_waiting_sender_ends_with_its_consumer_and_on_request(prepare):
    it = prepare()
    create_slot(it.primary, "cdc")
    it.stop_standby()
    it.primary.insert("outbound")
    for function in (None, "pg_cancel_backend", "pg_terminate_backend"):
        consumer = it.receive(it.primary, "cdc")
        it.primary.expect(WAITING_SENDERS)
        if function:
            it.primary.value(f"SELECT {function}({it.primary.sender('cdc')})")
        else:
            consumer.kill()
        it.primary.expect("SELECT NOT active FROM pg_replication_slots")
        assert not changes(consumer)


def begin_shutdown(it, is_watched):
    """Returns the process of `watch-shutdown`, if any."""
    command = "/usr/local/bin/pg-witness", "watch-shutdown", "--foreground"
    watch = it.run("watch", *command, user="postgres") if is_watched else None
    os.kill(int(it.server.file("postmaster.pid").read_text().split()[0]), signal.SIGINT)
    return watch


def await_clean_shutdown(it, limit_s):
    await_that(lambda: not it.server.file("postmaster.pid").exists(), limit_s, it.log)
    assert "abnormal" not in it.log() and "immediate shutdown" not in it.log()


@pytest.mark.long
@pytest.mark.parametrize("is_watched", [False, True])
def test_shutdown_does_not_wait_for_a_dead_standby(prepare, is_watched):
    it = prepare()
    it.primary.subscribe(it.peer, "inbound", "copy_data = off")
    create_slot(it.primary, "cdc")
    consumer = it.receive(it.primary, "cdc")
    it.stop_standby()
    it.peer.insert("inbound")
    it.primary.insert("outbound")
    it.primary.expect(WAITING_SENDERS)
    watch = begin_shutdown(it, is_watched)
    await_clean_shutdown(it, 3)
    assert not changes(consumer) and not (watch and watch.log.read_text())


@pytest.mark.long
def test_consumer_gets_every_change_in_a_shutdown_while_the_standby_lags(prepare):
    it = prepare()
    create_slot(it.primary, "cdc")
    consumer = it.run("consumer", *CONSUMER, it.primary.conninfo, "cdc", "inf")
    it.primary.sender("cdc")
    it.freeze_standby()
    it.primary.insert("outbound", 1000)
    it.primary.expect(WAITING_SENDERS)
    watch = begin_shutdown(it, is_watched=True)
    assert stays(lambda: consumer.alive() and not watch.log.read_text(), 6)
    it.thaw_standby()
    await_clean_shutdown(it, 30)
    await_that(lambda: not consumer.alive(), 30, consumer.log.read_text)
    # `freeze_standby` has inserted a row too.
    assert consumer.log.read_text().splitlines()[-1] == "1001 rows"


@pytest.mark.long
def test_decoding_on_a_standby_waits_only_after_its_promotion(prepare, major):
    if major < 16:
        pytest.skip(not_applicable("a standby cannot decode in this version"))
    it = prepare()
    it.standby.set("synchronous_standby_names", "absent")
    program = f"{it.server.programs}/pg_recvlogical"
    creation = it.run("creation", program, "-d", it.standby.conninfo, "-S", "cdc", "--create-slot")
    await_that(lambda: it.primary.value("SELECT pg_log_standby_snapshot()") and not creation.alive(), 30, "the slot")
    consumer = it.receive(it.standby, "cdc")
    it.primary.insert("outbound")
    await_that(lambda: changes(consumer) == 1, 30, consumer.log.read_text)
    it.standby.value("SELECT pg_promote()")
    it.standby.insert("outbound")
    assert stays(lambda: changes(consumer) == 1, HOLD_S)
    it.standby.set("synchronous_standby_names", "")
    await_that(lambda: changes(consumer) == 2, 30, consumer.log.read_text)


@pytest.mark.benchmark
@pytest.mark.timeout(900)
@pytest.mark.parametrize("table", ["inbound", "outbound"])
def test_guard_costs_at_most_a_tenth_of_the_throughput(prepare, table):
    """A subscription applies a backlog of small transactions, while the primary commits 200 others a second."""
    transactions, rounds, waits = 150_000, 9, []
    it = prepare("fsync = on\nlogical_decoding_work_mem = 64MB\nshared_buffers = 64MB")
    source, target = (it.peer, it.primary) if table == "inbound" else (it.primary, it.peer)
    target.subscribe(source, table, "copy_data = off")
    it.server.file("load.sql").write_text("INSERT INTO unpublished VALUES (1)")
    it.run("load", f"{it.server.programs}/pgbench", "-nf", f"{DATA}/load.sql", "-R200", "-T900", it.primary.conninfo)

    def measure(switch):
        it.primary.set("pg_witness.commit_guard", switch)
        target.value(f"TRUNCATE {table}")
        # The lock stops the worker until the backlog is complete.
        with target.connect() as blocker, it.primary.connect() as observer:
            blocker.execute(f"BEGIN; LOCK {table}")
            loop = f"FOR i IN 1..{transactions} LOOP INSERT INTO {table} VALUES (i); COMMIT; END LOOP"
            source.value(f"DO $$BEGIN SET synchronous_commit = off; {loop}; END$$")
            end = source.insert(table)
            blocker.execute("COMMIT")
            began = time.monotonic()
            applied = f"SELECT 1 FROM pg_replication_origin_status WHERE remote_lsn >= '{end}'::pg_lsn - 4096"

            def has_applied():
                if switch == "on":
                    waits.append(observer.execute(WAITING).fetchone()[0])
                else:
                    observer.execute(WAITING)
                return blocker.execute(applied).fetchone()

            await_that(has_applied, 120, "the backlog", every_s=0.01)
            return transactions / (time.monotonic() - began)

    rates = {"on": [], "off": []}
    for turn in range(rounds):
        for switch in sorted(rates, reverse=bool(turn % 2)):
            rates[switch].append(round(measure(switch)))
    on, off = (statistics.median(it) for it in rates.values())
    print(f"{table}: {on} transactions/s with the guard, {off} without; {rates}")
    print(f"share of the time in the guard's wait: {statistics.mean(waits):.1%}")
    assert on >= 0.9 * off
