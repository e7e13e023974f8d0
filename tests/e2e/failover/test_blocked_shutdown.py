"""An old primary rejoins although a session with a temporary table waits for its lost standby."""

import psycopg
from framework.patroni import faults
from framework.patroni.cluster import await_that
from framework.patroni.options import LIGHT
from framework.patroni.scenario import scenario
from framework.patroni.trouble import cluster


@scenario(**LIGHT, is_older=[False, True])
def test_partitioned_primary_with_a_temporary_table_rejoins(s, is_older):
    old = s.primary()

    def advised():
        return [
            line
            for line in old.host.shell("pg-witness status -v", check=False).stdout.splitlines()
            if "watch-shutdown" in line
        ]

    assert cluster(s) and not advised()
    if is_older:
        s.configure({"postgresql": {"before_stop": None}})
        reloads = old.log.read_text().count("the leader with the lock")
        old.host.shell(await_that(advised, 30, "the advice")[0])
        assert not advised()
        await_that(
            lambda: old.log.read_text().count("the leader with the lock") > reloads + 3,
            30,
            "Patroni to read the setting",
        )
    session = s.outside.do(lambda: psycopg.connect(s.conninfo([old.machine.address]), autocommit=True))
    session.execute("CREATE TEMPORARY TABLE scratch ()")
    with faults.PARTITIONED(s, old):
        await_that(lambda: "aborted the shutdown" in old.log.read_text(), 90, s.describe)
        s.await_failover(old)
    session.close()
    assert s.await_well() is not old
