"""The statements of clients.md about Go's drivers, with Debian's packages of them."""

import shlex
from concurrent.futures import ThreadPoolExecutor

from framework.patroni.cluster import APPLICATION_PASSWORD, await_that
from framework.patroni.drivers import build_go_client, safe_timeouts
from framework.patroni.installation import PROXY_PORT
from framework.patroni.options import LIGHT
from framework.patroni.scenario import scenario

#: The name under which each driver registers with database/sql.
DRIVERS = {"pgx": "pgx", "lib/pq": "postgres"}


@scenario(**LIGHT, dynamic={"synchronous_mode_strict": True})
def test_pgx_gives_up_a_waiting_commit_and_lib_pq_awaits_it(s):
    binary = build_go_client(s.folder)

    def commit(driver, connection=None):
        proxy = f"host=127.0.0.1 port={PROXY_PORT} user=app dbname=app password={APPLICATION_PASSWORD} {safe_timeouts(driver)}"
        command = [str(binary), DRIVERS[driver], connection or proxy, "SELECT lo_create(0)"]
        return s.client_host.shell(shlex.join(command)).stdout.strip()

    for driver in DRIVERS:
        assert commit(driver) == "success"
        assert "unrecognized configuration parameter" in commit(
            driver, s.conninfo([s.primary().machine.address], sslmode="require")
        )
    primary, standby = s.primary(), s.standby()
    standby.stop()
    with ThreadPoolExecutor() as pool:
        lib_pq = pool.submit(commit, "lib/pq")
        overdue = "SELECT 1 FROM pg_stat_activity WHERE query ~ '^SELECT lo_create' AND now() - query_start > '4s'"
        await_that(lambda: s.query(primary, f"{overdue} AND wait_event = 'SyncRep'"), 30, "the waiting commit")
        assert "deadline exceeded" in commit("pgx") and not lib_pq.done()
        standby.start()
        assert lib_pq.result() == "success"
