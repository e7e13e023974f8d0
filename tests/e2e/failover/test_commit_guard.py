"""Generated and converted clusters have the commit guard. test_production.py has the drivers, and
tests/e2e/probe/test_commit_guard.py the module itself."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from framework.paths import POSTGRES_BIN
from framework.patroni import faults, layouts
from framework.patroni.administration import shell
from framework.patroni.cluster import APPLICATION_PASSWORD, await_that
from framework.patroni.host import SCOPE
from framework.patroni.options import LIGHT
from framework.patroni.scenario import scenario

from e2e.probe.postgres import majors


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


@pytest.mark.skipif(18 not in majors(), reason="PostgreSQL 18 is not installed; run tests/setup pg-upgrade")
@scenario(**LIGHT, fast_failover=True, stall_failover=True, formed=False)
def test_guard_that_sessions_load_prevents_neither_a_restore_elsewhere_nor_a_major_upgrade(s):
    """If a running server gets the guard, PostgreSQL's own files name it until the next start."""
    layouts.start_converted(s)
    primary, standby = s.primary(), s.standby()
    for node in (standby, primary):
        shell(node, "rm /etc/patroni/commit-guard.so")
        s.patronictl("restart", SCOPE, node.name, "--force")
        s.await_well()
        assert not s.has_commit_guard(node)
        shell(node, "pg-witness install-commit-guard")
        assert "commit-guard" in s.query(node, "SHOW session_preload_libraries")
    copy = s.folder / "archive"
    with faults.PATRONI_STOPPED(s, standby):
        shell(standby, f"mkdir {copy}; cp -a {layouts.CONFIGURATION} {copy}/conf; cp -a {layouts.DATA} {copy}/data")
    s.await_well()
    restored = s.client_host.shell(
        f"""set -e; umask 022; test ! -e /etc/patroni/commit-guard.so; grep -qr commit-guard.conf {copy}/conf
        mkdir -p {layouts.CONFIGURATION}; cp -a {copy}/conf/. {layouts.CONFIGURATION}; rm {copy}/data/standby.signal
        echo 'SELECT count(*) > 0 FROM writes' | runuser -u postgres -- {POSTGRES_BIN}/postgres --single \\
            -c config_file={layouts.CONFIGURATION}/postgresql.conf -c data_directory={copy}/data {s.database}""",
        check=False,
    )
    assert '= "t"' in restored.stdout, restored

    # As in the task, the new version starts with the old configuration.
    shell(
        primary,
        f"""cd ~postgres; dba {majors()[18]}/initdb -N -D new
        printf '%s\\n' "include '$PGCONF/postgresql.conf'" "data_directory = '$PWD/new'" ssl=off > new/postgresql.conf
        echo 'SHOW session_preload_libraries' | dba {majors()[18]}/postgres --single -D new postgres | grep commit-guard""",
    )
