"""The production profile, and the defects that only it has revealed."""

import re
import socket
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from framework import clock
from framework.patroni import early_release, faults, judgement, production, stalls
from framework.patroni.application import Application
from framework.patroni.cluster import APPLICATION_PASSWORD, await_that
from framework.patroni.drivers import JdbcApplication, NodeApplication, build_go_client, safe_timeouts
from framework.patroni.failover_time import first_commit
from framework.patroni.host import DATABASE_DISK
from framework.patroni.installation import PROXY_PORT
from framework.patroni.node import POSTGRES_PORT, RAFT_PORT
from framework.patroni.options import LIGHT
from framework.patroni.production import Production
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario
from framework.patroni.trouble import cluster
from framework.process import Process

PRODUCTION = {**LIGHT, "production": True, "fast_failover": True, "stall_failover": True}


def round_trip_ms(s):
    began = clock.now()
    s.outside.do(lambda: socket.create_connection((s.witness.machine.address, RAFT_PORT), 30).close())
    return 1000 * (clock.now() - began)


@scenario(**PRODUCTION)
def test_profile_has_its_properties_and_survives_a_power_cut(s):
    old = s.primary()
    for member in s.members.values():
        status = Path(f"/proc/{member.store.process.pid}/status").read_text()
        assert re.search(r"Uid:\s+(\d+)", status)[1] == member.host.shell(f"id -u {production.ACCOUNT}").stdout.strip()
    assert median(round_trip_ms(s) for _ in range(5)) >= production.ROUND_TRIP_MS
    await_that(lambda: s.query(old, "SELECT 1 FROM pg_class WHERE relpersistence = 't'"), 30, "a temporary table")

    def longest_checkpoint_s():
        return max(map(float, re.findall(r"checkpoint complete.* total=([\d.]+) s", old.log.read_text())))

    await_that(
        lambda: longest_checkpoint_s() > 0.9 * production.CHECKPOINT_S,
        4 * production.CHECKPOINT_S,
        "a long checkpoint",
        every_s=1,
    )
    old.host.shell(f"cd {DATABASE_DISK} && echo kept >synced && sync synced . && echo dropped >unsynced")
    with faults.POWER_CUT(s, old):
        assert old.host.shell(f"cat {DATABASE_DISK}/*synced").stdout == "kept\n"
        s.await_failover(old)


@scenario(**PRODUCTION)
def test_standby_that_rejoins_during_a_checkpoint_loses_no_commit(s):
    old, new, profile = s.primary(), s.standby(), s.addon(Production)
    checkpoint_s = 90
    with faults.PATRONI_STOPPED(s, new):
        await_that(lambda: not s.query(old, "SHOW synchronous_standby_names"), 60, s.describe)
        s.application.await_writes(5)
        profile.begin_busy_checkpoint(old, seconds=checkpoint_s)
    await_that(lambda: "seen to wait" in cluster(s).get("failover", {}).get("sentence", ""), 60, lambda: cluster(s))
    assert profile.is_checkpointer_busy(old)
    s.await_well(180)
    early_release.await_reason(s, "armed")
    with ExitStack() as power_cut, old.machine.partitioned([new.machine, s.witness.machine], "drop"):
        # The standby's restartpoint writes the same pages to its slow disk, which can block the promotion that long:
        # PostgreSQL reads the tablespace's directories, and ext4 waits for its journal to update their access times.
        await_that(lambda: s.roles()[new.name] == "primary", checkpoint_s + s.timing["ttl"], s.describe)
        first_commit(new.application, new, clock.now())
        power_cut.enter_context(faults.POWER_CUT(s, old))


def _start_drivers(s, primary):
    """Starts each driver with the manual's timeouts, directly and through HAProxy. Returns two with `setQueryTimeout`."""
    safe, cancelling = [], []
    for route, host, port in (("direct", primary.machine.address, POSTGRES_PORT), ("proxied", "127.0.0.1", PROXY_PORT)):
        psycopg = Application(f"psycopg-{route}", s.outside, s.folder, pause_s=0.2)
        psycopg.conninfo = lambda hosts, port=port: f"{s.conninfo(hosts, port)} {safe_timeouts('psycopg')}"
        psycopg.patience_s = 600
        safe += [psycopg, NodeApplication(f"node-{route}", s, port), JdbcApplication(f"jdbc-{route}", s, port)]
        cancelling.append(JdbcApplication(f"cancelling-{route}", s, port, query_timeout_s=5))
        for application in (*safe[-3:], cancelling[-1]):
            application.tell([host])
            application.start()
            application.await_writes(1)
    s.further_applications += [*safe, *cancelling]
    return cancelling


def _waits_for_the_standby(node, role):
    """Reads the titles of the processes, because the postmaster accepts no session."""
    pids = ",".join(map(str, node.machine.pids()))
    return re.search(rf" {role} .* waiting for", node.host.shell(f"ps -ww -o args -p {pids}").stdout)


@scenario(**PRODUCTION, fault=faults.DISK_HANGS, guard=["on", "off"])
@scenario(**LIGHT, production=True, fault=faults.PARTITIONED, guard=["on", "off"])
def test_query_timeouts_lose_commits_only_without_the_commit_guard(s, fault, guard):
    old, new = s.primary(), s.standby()
    if guard == "off":
        Runbook(s, "clients.md", "Turning the commit guard off").run()
    program = build_go_client(s.folder)
    s.query(old, f"CREATE TABLE go (); GRANT ALL ON go TO {s.role}")
    connection = f"host={old.machine.address} user={s.role} dbname={s.database} password={APPLICATION_PASSWORD}"
    cancelling = _start_drivers(s, old)
    if s.options.stall_failover:
        stalls.await_reason(s, "armed")
    with ExitStack() as late_shutdown:
        with fault(s, old):
            began = clock.now()
            lib_pq = Process(
                [program, "postgres", connection, "INSERT INTO go DEFAULT VALUES"], s.folder / "lib-pq.log", s.outside
            )
            first_commit(s.proxied, new, began)
            if fault is faults.DISK_HANGS:
                # When the disk returns, the cancelled commit races with the immediate shutdown. This lets it win.
                late_shutdown.enter_context(faults.POSTMASTER_FROZEN(s, old))
        if guard == "off":
            await_that(lambda: cancelling[0].first_after(began + 1) and not lib_pq.alive(), 60, "the cancelled commits")
        elif fault is faults.DISK_HANGS:
            await_that(lambda: _waits_for_the_standby(old, s.role), 60, "the waiting commits")
    await_that(lambda: s.well() is new and not lib_pq.alive(), 150, s.describe)
    lost = Counter(write.client.rstrip("0123456789") for write in judgement.lost_writes(s))
    result = lib_pq.log.read_text().strip()
    s.seen = {**lost, "lib/pq": result}
    assert s.query(new, "SELECT count(*) FROM go") == "0"
    if guard == "on":
        assert not lost and result != "success"
        return
    assert "cancelling-direct" in lost and result == "success", "the manual warns of a loss that no longer occurs"
    for application in cancelling:
        application.forget()


@scenario(**PRODUCTION)
def test_monitoring_session_does_not_prevent_the_handover(s):
    old, new = s.primary(), s.standby()
    stalls.await_reason(s, "armed")
    with faults.DISK_HANGS(s, old):
        await_that(lambda: stalls.handovers(s, s.began), 4 * stalls.STALL_TIMEOUT_S, lambda: stalls.state(s, new))
        first_commit(s.proxied, new, clock.now())
