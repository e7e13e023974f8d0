"""Generated and converted clusters have the commit guard. test_production.py has the drivers, and
tests/e2e/probe/test_commit_guard.py the module itself."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from framework.paths import POSTGRES_BIN
from framework.patroni import faults, layouts
from framework.patroni.cluster import APPLICATION_PASSWORD, await_that
from framework.patroni.options import LIGHT
from framework.patroni.scenario import scenario


@scenario(**LIGHT, fast_failover=True)
def test_cancelled_commit_in_a_partition_is_not_acknowledged(s):
    old, new = s.primary(), s.standby()
    login = {"host": old.machine.address, "user": s.role, "dbname": s.database, "password": APPLICATION_PASSWORD}
    session = s.outside.do(lambda: psycopg.connect(**login, autocommit=True))
    waits = f"SELECT 1 FROM pg_stat_activity WHERE pid = {session.info.backend_pid} AND wait_event = 'SyncRep'"
    with ThreadPoolExecutor() as pool, faults.PARTITIONED(s, old):
        commit = pool.submit(session.execute, "SELECT lo_create(0)")
        await_that(lambda: s.query(old, waits), 30, "the waiting commit")
        s.outside.do(session.cancel)
        with pytest.raises(psycopg.OperationalError, match="terminating|closed"):
            commit.result(60)
        await_that(lambda: s.roles()[new.name] == "primary", 60, s.describe)
    assert s.await_well() is new and all(map(s.has_commit_guard, s.nodes.values()))


@scenario(**LIGHT, formed=False)
def test_converted_server_has_the_guard_and_its_own_library_before_and_after_a_restart(s):
    def assert_loaded():
        for node in s.nodes.values():
            assert s.has_commit_guard(node) and s.query(node, "SHOW auto_explain.log_analyze", "postgres")

    first = layouts.start_single_server(s, POSTGRES_BIN, "session_preload_libraries = auto_explain")
    layouts.convert(s, before_restart=assert_loaded)
    assert_loaded()
    assert s.query(first, "SHOW session_preload_libraries") == "auto_explain"
