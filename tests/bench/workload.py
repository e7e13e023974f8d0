"""The load of a working database: pgbench on the primary, and a report and short reads on the standby."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

import psycopg
from framework import clock, paths
from framework.patroni.archiving import start_pgbench
from framework.patroni.cluster import await_that

from .contestant import Contestant

SCALE, CLIENTS, TRANSACTIONS_PER_S = 30, 4, 100
READ_PAUSE_S = 0.1
SEGMENT_MB = 16

_TOTALS = "CREATE MATERIALIZED VIEW totals AS SELECT bid, sum(tbalance) FROM pgbench_tellers GROUP BY bid"
_REPORT = "FROM pg_stat_activity WHERE application_name = 'report'"


@dataclass(frozen=True)
class Conflict:
    """`report` runs on the standby, and then `cause` on the primary. Replay waits for the report with `wait_event`."""

    report: str
    cause: str
    wait_event: str


#: A long query needs rows that the primary has removed. `hot_standby_feedback` prevents this conflict.
SNAPSHOT = Conflict("SELECT count(*), pg_sleep(600) FROM totals", "VACUUM pgbench_branches", "RecoveryConflictSnapshot")
#: An open transaction has read a view that the primary then refreshes.
LOCK = Conflict("BEGIN; SELECT count(*) FROM totals", "REFRESH MATERIALIZED VIEW totals", "relation")


def begin(cluster: Contestant) -> None:
    """Fills pgbench's tables, and starts its transactions."""
    conninfo = cluster.writers["libpq"].conninfo_file.read_text()
    initialize = [paths.POSTGRES_BIN / "pgbench", "--initialize", "--quiet", f"--scale={SCALE}", conninfo]
    cluster.outside.run(*initialize, timeout=600)
    cluster.outside.run(paths.POSTGRES_BIN / "psql", "-Xqc", _TOTALS, conninfo, timeout=60)
    for server in cluster.servers:
        cluster.rows(server, "CHECKPOINT")
    start_pgbench(cluster.outside, cluster.folder, f"--client={CLIENTS}", f"--rate={TRANSACTIONS_PER_S}", conninfo)


def write_history(cluster: Contestant, total_mb: int, checkpoint_mb: int) -> None:
    """Fills this much WAL. Both servers run a checkpoint after each `checkpoint_mb`, as they would in the course of time."""
    primary, standby = await_that(cluster.redundant_pair, 120, "redundancy")
    for segment in range(1, total_mb // SEGMENT_MB + 1):
        assert cluster.rows(primary, "SELECT pg_logical_emit_message(true, '', ''), pg_switch_wal()")
        if segment % (checkpoint_mb // SEGMENT_MB) == 0:
            cluster.rows(primary, "CHECKPOINT")
            ((end,),) = cluster.rows(primary, "SELECT pg_current_wal_flush_lsn()::text")
            replayed = f"SELECT 1 WHERE pg_last_wal_replay_lsn() >= '{end}'"
            await_that(partial(cluster.rows, standby, replayed), 120, "replay")
            cluster.rows(standby, "CHECKPOINT")


def transactions_per_s(cluster: Contestant, server: Any) -> float:
    """Returns pgbench's rate in the last two seconds. On a standby, it counts only what has been replayed."""
    found = cluster.rows(server, "SELECT count(*) FROM pgbench_history WHERE mtime > now() - interval '2 s'")
    return found[0][0] / 2 if found else 0


def replay_waits(cluster: Contestant, standby: Any, conflict: Conflict) -> bool:
    waits = cluster.rows(standby, "SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup'")
    return waits == [(conflict.wait_event,)]


@contextmanager
def report(cluster: Contestant, primary: Any, standby: Any, conflict: Conflict) -> Iterator[None]:
    """Starts the report, and causes the conflict. A report that has survived the `with` is ended."""

    def connect() -> Any:
        """Returns a session once the reads have returned to the standby."""
        with suppress(psycopg.OperationalError):
            session = psycopg.connect(cluster.reads, application_name="report", autocommit=True)
            if session.execute("SELECT pg_is_in_recovery()").fetchone() == (True,):
                return session
            session.close()
        return None

    with closing(await_that(lambda: cluster.outside.do(connect), 60, "a session on the standby")) as session:
        session.pgconn.send_query(conflict.report.encode())
        has_read = f"SELECT FROM pg_locks WHERE relation = 'totals'::regclass AND pid IN (SELECT pid {_REPORT})"
        await_that(lambda: cluster.rows(standby, has_read), 60, "the report to begin")
        cluster.rows(primary, conflict.cause)
        yield
        cluster.rows(standby, f"SELECT pg_terminate_backend(pid) {_REPORT}")


@contextmanager
def reader(cluster: Contestant) -> Iterator[list[float]]:
    """Reads one row at a time, and reconnects after an error. Yields the growing list of the times of those reads."""
    times: list[float] = []
    done = threading.Event()

    def read() -> None:
        while not done.wait(READ_PAUSE_S):
            with suppress(psycopg.Error), psycopg.connect(cluster.reads, autocommit=True) as session:
                while not done.is_set():
                    session.execute("SELECT abalance FROM pgbench_accounts WHERE aid = 1")
                    times.append(clock.now())
                    done.wait(READ_PAUSE_S)

    with ThreadPoolExecutor(1) as pool:
        reading = pool.submit(cluster.outside.do, read)
        try:
            await_that(lambda: times, 60, "the first read")
            yield times
        finally:
            done.set()
        reading.result()
