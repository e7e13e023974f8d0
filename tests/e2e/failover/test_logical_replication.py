"""The failover slots of logical-replication.md, executed from its own lines, with a real subscriber."""

import pytest
from framework import paths
from framework.patroni import faults, judgement, layouts
from framework.patroni.cluster import await_that
from framework.patroni.host import SCOPE
from framework.patroni.options import LIGHT, NEWEST
from framework.patroni.runbook import CommandFailed, Runbook, blocks
from framework.patroni.scenario import rotate, scenario
from framework.process import Process

from e2e.probe.postgres import majors

pytestmark = pytest.mark.skipif(
    not {17, 18} <= set(majors()), reason="PostgreSQL 17 or 18 is missing; run tests/setup --long"
)

PAGE, DATABASE, PASSWORD = "logical-replication.md", "shop", "only-for-the-subscriber"
WITHOUT_GUARD = "Making a slot wait without the guard"
#: Without a primary key, a repeated change becomes a further row.
TABLE, ROWS = "CREATE TABLE items (id int)", "SELECT count(*), sum(hashint4(id)) FROM items"
BATCH, BATCH_ROWS = "INSERT INTO items SELECT generate_series(-20000, -1)", "SELECT count(*) FROM items WHERE id < 0"
#: Patroni 4.0, which Debian 13 has, does not know failover slots.
VERSIONS = ({"major": 17, "patroni": "4.0.6"}, {"major": 18, "patroni": NEWEST})


class Subscriber:
    """A third host with its own PostgreSQL, and the publication on `primary`."""

    def __init__(self, s, primary, major):
        self.s, self.node, self._last_id = s, s.add_server("subscriber", 14), 0
        del s.nodes["subscriber"]
        run = f"runuser -u postgres -- {majors()[major]}"
        self.node.host.shell(
            f"cd /var/lib/postgresql && {run}/initdb --no-sync -E UTF8 data && "
            f"{run}/pg_ctl start -D data -l log -o '-k /run/postgresql' && {run}/createdb -h /run/postgresql {DATABASE}"
        )
        self.sql(TABLE)
        s.query(primary, f"CREATE DATABASE {DATABASE}", "postgres")
        s.query(
            primary,
            f"{TABLE}; CREATE PUBLICATION cdc FOR TABLE items; CREATE ROLE cdc LOGIN REPLICATION PASSWORD '{PASSWORD}'; "
            "GRANT SELECT ON items TO cdc",
            DATABASE,
        )

    def sql(self, statement):
        return self.node.host.shell(f'runuser -u postgres -- psql -AtF " " -c "{statement}" {DATABASE}').stdout.strip()

    def log(self):
        return self.node.host.path("/var/lib/postgresql/log").read_text()[-2000:]

    def book(self, heading, primary):
        hosts = {"pg1": primary, "pg2": self.s.other(primary), "SUBSCRIBER": self.node}
        return Runbook(self.s, PAGE, heading, hosts, {"app": DATABASE, "PASSWORD": PASSWORD})

    def insert(self, primary, count=500):
        self.s.query(primary, f"INSERT INTO items SELECT {self._last_id} + generate_series(1, {count})", DATABASE)
        self._last_id += count

    def await_equal(self, primary):
        self.insert(primary)
        rows = self.s.query(primary, ROWS, DATABASE)
        await_that(
            lambda: self.sql(ROWS) == rows, 120, lambda: f"{rows}, not {self.sql(ROWS)}\n{self.log()}", every_s=1
        )

    def await_blocked(self, primary):
        before = self.sql(ROWS)
        self.insert(primary)
        await_row(self.s, primary, "pg_stat_activity WHERE wait_event = 'WaitForStandbyConfirmation'")
        assert self.sql(ROWS) == before

    def stop(self, primary):
        self.sql("ALTER SUBSCRIPTION cdc DISABLE")
        await_row(self.s, primary, "pg_replication_slots WHERE slot_name = 'cdc' AND NOT active")

    def start(self):
        self.sql("ALTER SUBSCRIPTION cdc ENABLE")

    def switch_over(self):
        """Switches over while the slot has unconsumed changes."""
        old = self.s.await_well()
        self.book("Synchronizing a slot", old).run(through=1)
        self.stop(old)
        self.insert(old)
        self.s.switch_over(old, self.s.other(old))
        self.start()
        self.await_equal(self.s.other(old))


def await_row(s, node, source):
    command = f'runuser -u postgres -- psql -Atc "SELECT 1 FROM {source}"'
    await_that(lambda: node.host.shell(command, check=False).stdout, 90, f"a row on {node} in {source}", every_s=1)


def begin_statement(s, node, statement):
    return Process(
        [paths.POSTGRES_BIN / "psql", "-Xc", statement, f"host={node.machine.address} user=postgres dbname={DATABASE}"],
        s.folder / "psql.out",
        s.outside,
    )


def subscribe(s, major):
    layouts.start_generated(s, majors()[major])
    primary = s.primary()
    subscriber = Subscriber(s, primary, major)
    records = primary.settings()["bootstrap"]["dcs"]["postgresql"]["pg_hba"]
    s.configure(
        {
            "postgresql": {
                "pg_hba": [*records, f"host {DATABASE} cdc {subscriber.node.machine.address}/32 scram-sha-256"]
            }
        }
    )
    with pytest.raises(CommandFailed, match="has no list"):
        subscriber.book("Changing a slot into a failover slot", primary).run()
    subscriber.book("Preparing the servers", primary).run()
    subscriber.book("Adding a consumer", primary).run()
    subscriber.await_equal(primary)
    return subscriber


@scenario(**LIGHT, formed=False, cases=list(VERSIONS))
def test_subscriber_has_the_databases_rows_after_a_partition_and_switchovers(s, major):
    subscriber = subscribe(s, major)
    subscriber.book("Synchronizing a slot", s.await_well()).run()
    subscriber.switch_over()
    subscriber.switch_over()

    old = s.await_well()
    new = s.other(old)
    subscriber.book("Synchronizing a slot", old).run(through=1)
    await_row(s, old, "pg_replication_slots WHERE slot_name = 'cdc' AND active")
    with faults.PARTITIONED(s, old):
        begin_statement(s, old, BATCH)
        await_row(s, old, "pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE '%items%'")
        s.await_failover(old, limit_s=60)
        # The connected subscriber does not block the shutdown.
        await_row(s, old, "pg_is_in_recovery() standby WHERE standby")
        subscriber.await_equal(new)
    assert s.await_well() is new
    subscriber.await_equal(new)
    assert subscriber.sql(BATCH_ROWS) == "0"
    subscriber.switch_over()
    subscriber.stop(old)


@scenario(**LIGHT, formed=False, cases=rotate(*VERSIONS), has_setting=[False, True])
def test_subscriber_without_the_guard_keeps_lost_rows_unless_its_slot_waits(s, major, has_setting):
    subscriber = subscribe(s, major)
    old = s.await_well()
    if has_setting:
        subscriber.book(WITHOUT_GUARD, old).run()
    Runbook(s, "clients.md", "Turning the commit guard off").run()
    await_that(lambda: not s.has_commit_guard(old), 30, "the reload")
    with faults.PARTITIONED(s, old):
        begin_statement(s, old, BATCH)
        new = s.await_failover(old, limit_s=60)
    assert (subscriber.sql(BATCH_ROWS), s.query(new, BATCH_ROWS, DATABASE)) == ("0" if has_setting else "20000", "0")
    subscriber.sql("ALTER SUBSCRIPTION cdc DISABLE")


@scenario(**LIGHT, formed=False, cases=rotate(*VERSIONS))
def test_prices_and_exceptions_of_failover_slots(s, major):
    subscriber = subscribe(s, major)
    primary = s.await_well()
    standby = s.other(primary)

    def vacuum_keeps_a_dead_row():
        s.query(primary, "CREATE TABLE dead (); INSERT INTO dead DEFAULT VALUES", "postgres")
        s.query(primary, "DELETE FROM dead", "postgres")
        # An idle standby would release the row within wal_receiver_status_interval.
        s.endure(12)
        report = primary.host.shell("runuser -u postgres -- psql -c 'VACUUM VERBOSE dead' -c 'DROP TABLE dead'").stderr
        return " 1 are dead but not yet removable" in report

    begin_statement(s, standby, "SELECT pg_sleep(600)")
    await_row(s, standby, "pg_stat_activity WHERE wait_event = 'PgSleep'")
    assert vacuum_keeps_a_dead_row()
    with faults.HOST_STOPPED(s, standby):
        await_that(lambda: standby.name not in s.view(primary), 60, s.describe)
        assert vacuum_keeps_a_dead_row()
        subscriber.await_equal(primary)
    s.await_well()
    book = subscriber.book(WITHOUT_GUARD, primary)
    book.run()
    with faults.HOST_STOPPED(s, standby):
        await_that(lambda: standby.name not in s.view(primary), 60, s.describe)
        subscriber.await_blocked(primary)
    s.await_well()
    subscriber.await_equal(primary)
    subscriber.book("Slots that a failover would lose", primary).run()
    assert primary.ask_rest_api("config")["pg_witness_slots"] == {"disposable": ["cdc"]}

    # The slot survives the commands for the standby. A rebuilt standby gets no copy while the consumer is stopped.
    subscriber.stop(primary)
    with pytest.raises(CommandFailed):
        book.execute(primary, blocks(PAGE, "Synchronizing a slot")[-1].lines)
    s.patronictl("reinit", "--force", "--wait", SCOPE, standby.name)
    await_row(s, standby, "pg_replication_slots WHERE slot_name = 'cdc' AND temporary")
    with pytest.raises(CommandFailed):
        book.execute(standby, blocks(PAGE, "Synchronizing a slot")[0].lines)
    judgement.streaming(s)
    s.switch_over(primary, standby)
    subscriber.start()
    await_that(lambda: 'slot "cdc" does not exist' in subscriber.log(), 60, subscriber.log)


@scenario(**LIGHT, formed=False, cases=rotate(*VERSIONS))
def test_failover_slot_keeps_its_position_through_a_conversion(s, major):
    first = layouts.start_single_server(s, majors()[major], "wal_level = logical")
    subscriber = Subscriber(s, first, major)
    subscriber.book("Adding a consumer", first).run()
    subscriber.await_equal(first)
    with pytest.raises(AssertionError, match="pg-witness help converting-a-server-that-has-a-failover-slot"):
        layouts.convert(s)
    subscriber.stop(first)
    subscriber.insert(first)
    subscriber.book("Converting a server that has a failover slot", first).run()
    subscriber.start()
    layouts.convert(s)
    await_row(s, s.other(first), "pg_replication_slots WHERE slot_name = 'cdc'")

    subscriber.book("Preparing the servers", first).run()
    book = subscriber.book("Changing a slot into a failover slot", first)
    book.run(through=1)
    subscriber.stop(first)
    subscriber.insert(first)
    book.run(through=2)
    subscriber.start()
    book.run()
    subscriber.book("Synchronizing a slot", s.await_well()).run()
    subscriber.switch_over()
    subscriber.stop(first)
