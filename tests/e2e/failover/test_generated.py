"""The credentials and settings that `new-cluster` writes: what each achieves, and what it costs."""

import base64
import json
import re
import shlex
import time
from typing import Any

from framework import clock, paths
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.early_release import await_reason, hosts, releases
from framework.patroni.failover_time import first_commit
from framework.patroni.host import PATRONI_CONFIG, SCOPE, WITNESS_CONFIG
from framework.patroni.installation import PROXY_PORT, copy_companions
from framework.patroni.node import STORE_PORT, Node
from framework.patroni.options import OLDEST, Addon
from framework.patroni.scenario import rotate, scenario
from framework.patroni.trouble import NOTICE_S, cluster, offers, page, paste
from framework.process import Process

AS_NOBODY = "setpriv --reuid nobody --regid nogroup --clear-groups"
#: Longer than the generated `wal_sender_timeout`.
STALL_S = 7
#: The generated `ttl`, less Patroni's safety margin.
WATCHDOG_S = 15
WATCHDOG, CLOCK = "/var/lib/watchdog", "/var/lib/clock"


def dynamic_configuration(s: Cluster) -> dict[str, Any]:
    return json.loads(await_that(s.store, 60, "the DCS")["store"][f"/service/{SCOPE}/config"]["value"])


def set_parameter(s: Cluster, name: str, value: str) -> None:
    s.configure({"postgresql": {"parameters": {name: value}}})
    await_that(
        lambda: all(s.query(node, f"SHOW {name}") == value for node in s.nodes.values()), 60, f"{name} to change"
    )


def follow_advice(s: Cluster, setting: str) -> None:
    """Runs on the standby the command for this setting that the witness prints."""

    def offered() -> str | None:
        return next((it["command"] for it in offers(cluster(s), advice=True) if setting in it["command"]), None)

    command = await_that(offered, NOTICE_S, lambda: page(s, "status.txt?verbose"), every_s=1)
    assert command in page(s, "status.txt?verbose")
    s.step(f"operator: {command}")
    s.other(s.await_well()).host.shell(command)
    await_that(lambda: not offered(), 30, lambda: page(s, "status.txt?verbose"), every_s=1)


def answers(s: Cluster, seconds: float) -> list[str]:
    """Returns the witness's answer in each second."""
    seen, end = [], clock.now() + seconds
    await_that(lambda: seen.append(cluster(s)["failover"]["answer"]) or clock.now() > end, seconds + 60, "", every_s=1)
    return seen


def await_yes(s: Cluster) -> None:
    def is_yes() -> bool:
        verdicts = [cluster(s, host).get("failover") for host in hosts(s)]
        return all(it and it["answer"] == "yes" and not it["unchecked"] for it in verdicts)

    await_that(is_yes, 120, lambda: page(s, "status.txt?verbose"), every_s=1)


def outlast_dcs_outage(s: Cluster, primary: Node) -> None:
    """Only `failsafe_mode` keeps the primary, and its requests need the REST API's password."""
    demotions = primary.demotions()
    primary.store.stop()
    s.endure(s.timing["ttl"] + 5)
    s.application.await_writes(3)
    primary.store.start()
    assert s.await_well() is primary and primary.demotions() == demotions, s.describe()


def write_wal(s: Cluster, primary: Node, segments: int) -> None:
    for _ in range(segments):
        s.query(primary, "SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()")
    s.query(primary, "CHECKPOINT")


def hold(s: Cluster, node: Node, database: str, statement: str) -> Process:
    """Returns a session that has run the statement, and holds its locks for longer than `STALL_S`."""
    session = Process(
        [
            paths.POSTGRES_BIN / "psql",
            "-Xc",
            f"BEGIN; {statement}; SELECT pg_sleep({STALL_S + 2}); ROLLBACK",
            f"host={node.machine.address} user=postgres dbname={database}",
        ],
        s.folder / "psql.out",
        s.outside,
    )
    await_that(lambda: s.query(node, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"), 30, "the lock")
    return session


@scenario()
def test_local_user_changes_nothing(s: Cluster) -> None:
    standby = s.other(s.await_well())
    before = dynamic_configuration(s)
    changed = json.dumps({**before, "changed_by": "nobody"})
    key, value = (base64.b64encode(it.encode()).decode() for it in (f"/service/{SCOPE}/config", changed))

    def status(method: str, url: str, body: str, *options: str) -> str:
        curl = ["curl", "-sk", "-o", "/dev/null", "-w", "%{http_code}", "-X", method, "-d", body, *options, url]
        return standby.host.shell(f"{AS_NOBODY} {shlex.join(curl)}").stdout

    for node in s.nodes.values():
        for method, path in (("PATCH", "config"), ("PUT", "config"), ("POST", "restart"), ("POST", "failsafe")):
            url = node.rest_api_url(path)
            refusal = "403" if url.startswith("https") else "401"
            assert status(method, url, changed) == status(method, url, changed, "-u", "patroni:") == refusal, url
    store = f"http://127.0.0.1:{STORE_PORT}/v3"
    assert status("POST", f"{store}/kv/put", json.dumps({"key": key, "value": value})) == "400"
    assert status("POST", f"{store}/kv/deleterange", json.dumps({"key": key})) == "400"
    assert status("POST", f"{store}/auth/authenticate", json.dumps({"name": "patroni", "password": ""})) == "400"
    assert dynamic_configuration(s) == before
    # patronictl has both passwords.
    s.patronictl("edit-config", "--force", "-s", "changed_by=root")
    assert dynamic_configuration(s) == {**before, "changed_by": "root"}
    assert s.patronictl("reload", "--force", SCOPE).count("Reload request received") == 2


@scenario(patroni=rotate(OLDEST, "3.3.7"))
@scenario(fast_failover=True)
def test_credentials_survive_restarts(s: Cluster) -> None:
    """A restart of pg-witness invalidates the token of its Patroni."""
    old = s.await_well()
    new = s.other(old)
    await_yes(s)
    assert not [it for it in cluster(s)["notes"] if it["level"] == "advice"], page(s, "status.txt?verbose")
    for node in (new, old):
        node.store.restart()
        await_that(node.votes, 60, f"{node} to vote")
    await_yes(s)
    s.await_unchanged(old)
    outlast_dcs_outage(s, old)
    await_yes(s)
    s.patronictl("switchover", "--force", "--candidate", new.name)
    first_commit(s.proxied, new, s.steps[-1][0])
    await_yes(s)
    if s.options.fast_failover:
        await_reason(s, "armed")
    new.crash()
    failed = s.steps[-1][0]
    s.await_failover(new)
    first_commit(s.proxied, old, failed)
    assert not s.options.fast_failover or releases(s, failed), "the leader key was not released early"
    new.start()


@scenario()
def test_verdict_follows_the_lag_rule(s: Cluster) -> None:
    primary = s.await_well()
    s.configure({"maximum_lag_on_failover": None})
    primary.machine.run(
        "tc", "qdisc", "add", "dev", "eth0", "root", "tbf", "rate", "100mbit", "burst", "256kb", "latency", "50ms"
    )
    await_yes(s)
    # 2 MB/s in small transactions: more than the limit between two reports, and little lag.
    script = s.folder / "steady.sql"
    script.write_text("SELECT pg_logical_emit_message(true, '', repeat('x', 40000))")
    start = int(s.query(primary, "SELECT pg_current_wal_lsn() - '0/0'"))
    steady = Process(
        [
            paths.POSTGRES_BIN / "pgbench",
            "-n",
            "-f",
            script,
            "-R",
            50,
            "-c",
            2,
            "-T",
            90,
            "-U",
            "postgres",
            "-h",
            primary.machine.address,
            "postgres",
        ],
        s.folder / "pgbench.log",
        s.outside,
    )
    during_steady = answers(s, 60)
    steady.kill()
    assert int(s.query(primary, "SELECT pg_current_wal_lsn() - '0/0'")) - start > 60e6, "the load was too light"
    assert set(during_steady) == {"yes"}, during_steady

    # Each batch takes more than two `loop_wait` to replicate. A shorter lag can fall between two samples; see monitoring.md.
    s.batches.batch_mb = 60
    s.batches.start()
    began = clock.now()
    await_that(lambda: "repeatedly lags" in page(s, "status.txt"), 60, lambda: page(s, "status.txt"), every_s=1)
    s.seen = {"noticed_s": round(clock.now() - began)}
    during_batches = answers(s, 40)
    assert "yes" not in during_batches, during_batches
    follow_advice(s, "maximum_lag_on_failover")
    await_yes(s)
    s.batches.stop()
    primary.machine.run("tc", "qdisc", "del", "dev", "eth0", "root")


@scenario(fast_failover=True)
def test_waiting_session_ends_after_a_power_cut(s: Cluster) -> None:
    await_reason(s, "armed")
    old = s.await_well()
    conninfo = s.conninfo([node.machine.address for node in s.nodes.values()])
    session = Process(
        [paths.POSTGRES_BIN / "psql", "-Xc", "SELECT pg_sleep(600)", conninfo], s.folder / "psql.out", s.outside
    )
    await_that(
        lambda: s.query(old, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"), 30, "the query to run"
    )
    old.crash()
    failed = s.steps[-1][0]
    await_that(lambda: not session.alive(), 8, "the session to end")
    s.seen = {"ended_s": round(clock.now() - failed, 1)}
    s.await_failover(old)
    old.start()


@scenario()
def test_blocked_copy_needs_haproxy(s: Cluster) -> None:
    """The price of `tcp_user_timeout` in the manual's connection string."""
    primary = s.await_well()
    s.query(primary, f"CREATE TABLE bulk (id int UNIQUE, data text); ALTER TABLE bulk OWNER TO {s.role}")
    rows = s.folder / "rows"
    rows.write_text("".join(f"{number}\t{'x' * 1000}\n" for number in range(50_000)))

    def completes(conninfo: str) -> bool:
        # The first row of the COPY waits for this transaction.
        lock = hold(s, primary, s.database, "INSERT INTO bulk VALUES (0)")
        copy = Process(
            [paths.POSTGRES_BIN / "psql", "-Xc", f"\\copy bulk FROM {rows}", conninfo], s.folder / "psql.out", s.outside
        )
        await_that(lambda: not lock.alive() and not copy.alive(), 120, "the COPY to end")
        s.query(primary, "TRUNCATE bulk")
        return copy.exit_status == 0

    assert completes(s.conninfo(["127.0.0.1"], port=PROXY_PORT, tcp_user_timeout=0))
    assert not completes(s.conninfo([primary.machine.address]))


class Watched(Addon):
    """Patroni's test driver writes to a file what it would send to the watchdog device."""

    def customize(self, patroni: dict[str, Any], node: Node) -> None:
        node.host.install(WATCHDOG, "", "postgres")
        patroni["watchdog"] = {"driver": "testing", "device": WATCHDOG}


@scenario(addons=(Watched,))
def test_watchdog_expires_only_if_patroni_hangs(s: Cluster) -> None:
    primary = s.await_well()
    device = primary.host.path(WATCHDOG)
    assert f"Ctimeout={WATCHDOG_S}\n" in device.read_text()

    def silence_s() -> float:
        return time.time() - device.stat().st_mtime

    await_yes(s)
    primary.store.pause()
    silences, end = [], clock.now() + 2 * s.timing["ttl"]
    await_that(lambda: silences.append(silence_s()) or clock.now() > end, 120, "time to pass")
    primary.store.resume()
    s.seen = {"longest_silence_s": round(max(silences), 1)}
    assert max(silences) < WATCHDOG_S, s.seen
    s.await_unchanged(primary)

    await_yes(s)
    primary.patroni.pause()
    await_that(lambda: silence_s() > WATCHDOG_S, 60, "the watchdog to expire")
    assert s.query(s.other(primary), "SELECT pg_is_in_recovery()") == "t", "the reset must precede the promotion"
    primary.crash()
    s.await_failover(primary)
    primary.start()


class Aging(Addon):
    """Patroni's wall clock is ahead by the number of seconds in the file `CLOCK`."""

    def customize(self, patroni: dict[str, Any], node: Node) -> None:
        node.host.install(CLOCK, "0", mode="644")
        module = f"import pathlib, time\nright = time.time\ntime.time = lambda: right() + int(pathlib.Path('{CLOCK}').read_text())\n"
        node.host.install("/var/lib/sitecustomize.py", module, mode="644")
        node.patroni.options["env"]["PYTHONPATH"] = "/var/lib"


@scenario(addons=(Aging,))
def test_slot_of_an_absent_standby_is_kept_for_a_week(s: Cluster) -> None:
    primary = s.await_well()
    standby = s.other(primary)
    standby.stop()
    await_that(lambda: standby.name not in s.view(primary), 60, s.describe)

    def has_slot_after(days: int) -> bool:
        primary.host.shell(f"echo {days * 86400} >{CLOCK}.new && chmod 644 {CLOCK}.new && mv {CLOCK}.new {CLOCK}")
        loops = primary.log.read_text().count("the leader with the lock")
        await_that(
            lambda: primary.log.read_text().count("the leader with the lock") > loops + 3, 90, "Patroni's next loops"
        )
        return standby.name in s.query(primary, "SELECT slot_name FROM pg_replication_slots").split()

    assert has_slot_after(days=6)
    assert not has_slot_after(days=8)
    standby.start()


@scenario(parameters={"wal_level": "logical"})
def test_slots_keep_wal_up_to_their_limit(s: Cluster) -> None:
    primary = s.await_well()
    standby = s.other(primary)
    set_parameter(s, "wal_keep_size", "16MB")
    set_parameter(s, "max_wal_size", "64MB")
    set_parameter(s, "max_slot_wal_keep_size", "256MB")
    s.apply({"ignore_slots": [{"name": "subscriber"}]})

    def slots() -> dict[str, str]:
        return dict(
            row.split()
            for row in s.query(primary, "SELECT slot_name, wal_status FROM pg_replication_slots").splitlines()
        )

    standby.stop()
    await_that(lambda: standby.name not in s.view(primary), 60, s.describe)
    write_wal(s, primary, 10)
    standby.start()
    await_yes(s)

    s.query(primary, "SELECT pg_create_logical_replication_slot('subscriber', 'pgoutput')")
    standby.stop()
    for _ in range(5):
        write_wal(s, primary, 10)
    kept_mb = int(s.query(primary, "SELECT sum(size)::bigint >> 20 FROM pg_ls_waldir()"))
    s.seen = {"written_mb": 800, "kept_mb": kept_mb}
    assert kept_mb <= 256 + 64 + 32 and slots()["subscriber"] == "lost", (kept_mb, slots())

    # The standby keeps its data directory until the operator replaces it.
    marker = standby.postgres_data / "marker"
    marker.touch(mode=0o644)
    standby.start()
    await_that(lambda: "has already been removed" in standby.log.read_text(), 60, s.describe)
    await_that(lambda: cluster(s)["failover"]["answer"] == "no", NOTICE_S, lambda: page(s, "status.txt"), every_s=1)
    assert marker.exists()
    paste(s, "patronictl reinit")
    s.await_well()
    await_yes(s)
    assert slots()[standby.name] == "reserved" and not marker.exists()


@scenario(parameters={"wal_level": "logical"})
def test_slow_subscriber_stays_connected(s: Cluster) -> None:
    primary = s.await_well()
    s.apply({"ignore_slots": [{"name": "copy"}]})
    s.query(primary, "CREATE DATABASE copy")
    for database in (s.database, "copy"):
        s.query(primary, "CREATE TABLE events (id int)", database)
    s.query(primary, "CREATE PUBLICATION events FOR TABLE events")
    s.query(primary, "SELECT pg_create_logical_replication_slot('copy', 'pgoutput')")
    s.query(
        primary,
        f"CREATE SUBSCRIPTION copy CONNECTION 'host=/run/postgresql dbname={s.database}' PUBLICATION events "
        "WITH (create_slot = false, copy_data = false)",
        "copy",
    )

    def sender() -> str:
        return s.query(
            primary, "SELECT pid FROM pg_stat_replication WHERE application_name = 'copy' AND state = 'streaming'"
        )

    def survives_a_lock() -> bool:
        before = await_that(sender, 60, "the subscriber to connect")
        lock = hold(s, primary, "copy", "LOCK events")
        s.query(primary, "INSERT INTO events VALUES (1)")
        await_that(lambda: not lock.alive(), 60, "the lock to end")
        return sender() == before

    assert survives_a_lock()
    s.query(primary, "ALTER ROLE ALL RESET wal_sender_timeout")
    s.query(primary, f"SELECT pg_terminate_backend({sender()}, 10000)")
    assert not survives_a_lock(), "the exemption is not what protects the subscriber"
    s.query(primary, "DROP SUBSCRIPTION copy", "copy")


@scenario()
def test_stalled_base_backup_needs_the_documented_override(s: Cluster) -> None:
    primary = s.await_well()
    standby = s.other(primary)
    (options,) = re.findall(r"PGOPTIONS='(.*)' pg_basebackup", (paths.ROOT / "src/manual/failover.md").read_text())
    password = standby.settings()["postgresql"]["authentication"]["replication"]["password"]

    def completes(directory: str, **env: str) -> bool:
        backup = Process(
            [
                paths.POSTGRES_BIN / "pg_basebackup",
                "-h",
                primary.machine.address,
                "-U",
                "replicator",
                "-c",
                "fast",
                "--max-rate=4M",
                "-D",
                directory,
            ],
            s.folder / "backup.out",
            standby.machine,
            env={"PGPASSWORD": password, **env},
        )
        streams = "SELECT 1 FROM pg_stat_replication WHERE application_name = 'pg_basebackup' AND state = 'streaming'"
        await_that(lambda: s.query(primary, streams), 60, "the backup to stream WAL")
        standby.host.shell(f"kill -STOP $(ps -o pid= --ppid {backup.pid})")
        s.endure(STALL_S)
        standby.host.shell(f"kill -CONT $(ps -o pid= --ppid {backup.pid})")
        await_that(lambda: not backup.alive(), 120, "the backup to end")
        return backup.exit_status == 0

    assert completes("/var/lib/with", PGOPTIONS=options)
    assert not completes("/var/lib/without")


@scenario(fast_failover=True)
def test_crash_fails_over_and_restarts_do_not(s: Cluster) -> None:
    """`primary_start_timeout: 0`."""
    old = s.await_well()
    new = s.other(old)
    for _ in range(3):
        await_yes(s)
        s.patronictl("restart", "--force", SCOPE, old.name)
        first_commit(s.proxied, old, clock.now())
    s.await_unchanged(old)

    await_reason(s, "armed")
    old.postgres.kill()
    failed = s.steps[-1][0]
    s.seen = {"crash_s": round(first_commit(s.proxied, new, failed) - failed, 1)}
    for stop in ("stop", "crash"):
        await_yes(s)
        for node in s.nodes.values():
            getattr(node, stop)()
        for node in s.nodes.values():
            node.start()
        s.proxied.await_writes(3, limit_s=120)

    # Without a standby, Patroni recovers the primary.
    await_yes(s)
    primary = s.await_well()
    s.other(primary).stop()
    s.proxied.await_writes(3)
    primary.postgres.kill()
    first_commit(s.proxied, primary, clock.now() + 1)
    s.other(primary).start()


@scenario()
def test_failsafe_mode_works_after_a_server_is_replaced(s: Cluster) -> None:
    primary = s.await_well()
    gone = s.other(primary)
    files = {path: gone.host.path(path).read_text() for path in (PATRONI_CONFIG, WITNESS_CONFIG)}
    s.remove(gone)
    new = s.add_server("pg3", 14)
    for (path, text), owner in zip(files.items(), ("postgres", "root")):
        new.host.install(path, text.replace(gone.machine.address, new.machine.address), owner)
    new.edit(name=new.name)
    copy_companions(primary, new)
    records = dynamic_configuration(s)["postgresql"]["pg_hba"]
    s.configure({"postgresql": {"pg_hba": [it.replace(gone.machine.address, new.machine.address) for it in records]}})
    new.start()
    s.watch()
    await_yes(s)
    s.patronictl("switchover", "--force", "--candidate", new.name)
    await_that(lambda: s.well() is new, 120, s.describe)
    await_yes(s)
    outlast_dcs_outage(s, new)


class Restored(Addon):
    """Bootstraps from a backup of a generated cluster, which has the role of pg-witness with another password."""

    def customize(self, patroni, node) -> None:
        script = (
            f'{paths.POSTGRES_BIN}/initdb -k -E UTF8 "${{2#*=}}" && echo "CREATE ROLE write_check LOGIN PASSWORD \'old\'" | '
            f'{paths.POSTGRES_BIN}/postgres --single -D "${{2#*=}}" postgres'
        )
        node.host.install("/usr/local/bin/restore", f"#!/bin/sh\n{script}\n", mode="755")
        patroni["bootstrap"] |= {"method": "restore", "restore": {"command": "/usr/local/bin/restore"}}


@scenario(addons=(Restored,), stall_failover=True)
def test_restored_database_keeps_its_role_and_gets_the_new_password(s: Cluster) -> None:
    primary = s.await_well()
    await_that(
        lambda: (
            "The write check commits" in " ".join(primary.host.shell("pg-witness status", check=False).stdout.split())
        ),
        60,
        s.describe,
        every_s=1,
    )
