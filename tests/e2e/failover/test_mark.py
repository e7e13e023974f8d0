"""The mark: a server that lacks acknowledged commits does not lead, and an intact one always may."""

import re
import signal
from contextlib import ExitStack, suppress
from functools import partial

import psycopg
from framework import paths
from framework.patroni import advice, early_release, faults, judgement, replacement, stalls
from framework.patroni.cluster import await_that
from framework.patroni.host import DATA_DIR, DATABASE_DISK, SCOPE
from framework.patroni.options import LIGHT, NEWEST, RELEASES
from framework.patroni.parts import signal_all
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import rotate, scenario
from framework.patroni.snapshots import restore_snapshot, take_snapshot
from framework.patroni.trouble import cluster, page
from framework.process import Process

RECOMMENDED = {**LIGHT, "fast_failover": True, "stall_failover": True}
#: The window that the manual states.
WINDOW_S = 6
LONG_REPLAY = {"max_wal_size": "4GB", "max_standby_archive_delay": -1}
REFUSAL = "lacks the mark"


def age_snapshot(s, *nodes):
    """Takes snapshots, and returns when they lack commits that are older than the window."""
    for node in nodes:
        take_snapshot(s, node)
    s.await_well()
    s.application.await_writes(3)
    s.endure(WINDOW_S)


def lose_both_servers(s, *reverted, meanwhile=lambda: None):
    age_snapshot(s, *reverted)
    meanwhile()
    for node in s.nodes.values():
        node.machine.unplug()
    for node in s.nodes.values():
        node.crash()
    for node in reverted:
        restore_snapshot(node)


def await_refusal(s, *refused):
    """Returns the status on the witness, once every running host names the refused servers."""
    hosts = [s.witness, *refused]

    def is_reported():
        for node in refused:
            node.supervise()
        verdicts = [advice.status(host).get("failover", {}) for host in hosts]
        names = " and ".join(sorted(map(str, refused)))
        return all(it.get("reason") == "lacks-commits" and f"{names} may not lead" in it["sentence"] for it in verdicts)

    await_that(is_reported, 120, lambda: page(s, "status.txt"), every_s=1)
    assert s.primary() is None and "no loss" not in page(s, "status.txt?verbose")
    return advice.status(s.witness)


def run_forced_failover(s, told):
    """Runs the command that accepts the loss, on the host that the status names."""
    (place,) = [it for it in (told["failover"], *told["notes"]) if "lose those commits" in (it["remedy"] or "")]
    node, command = s.nodes[re.search(r"run on (\w+):", place["remedy"])[1]], place["action"]["command"]
    assert command in page(s, "status.txt")
    node.host.shell(command)
    advice.await_role(s, node, "primary")
    return node


def accept_loss(s):
    assert judgement.lost_writes(s)
    for application in s.applications():
        application.drop_judged()


def restore_redundancy(s):
    """A reverted server may need a new copy of the database, which the status must advise."""
    operator = advice.Operator(s)
    operator.followed.append("the other server was started")
    operator.restore_redundancy()


def connect(s, node):
    with suppress(psycopg.OperationalError):
        return psycopg.connect(s.conninfo([node.machine.address], target_session_attrs="any"), user="postgres")


def refusals(s):
    return [line for node in s.nodes.values() for line in node.store.log.read_text().splitlines() if REFUSAL in line]


@scenario(**RECOMMENDED, reverted="standby", tier="default")
@scenario(**RECOMMENDED, reverted="primary")
@scenario(**LIGHT, reverted=["primary", "standby"], patroni=rotate(*RELEASES[:-1]))
@scenario(**LIGHT, reverted=["primary", "standby"], dynamic={"synchronous_mode": "quorum"})
def test_reverted_server_that_boots_first_waits_for_the_other(s, reverted):
    old = s.in_role(reverted)
    intact = s.other(old)
    lose_both_servers(s, old)
    old.start()
    told = await_refusal(s, old)
    assert told["failover"]["remedy"].startswith(f"Start pg-witness and Patroni on {intact}")
    intact.start()
    advice.await_role(s, intact, "primary")
    restore_redundancy(s)
    assert s.await_well() is intact


@scenario(**RECOMMENDED, reverted=["primary", "standby"])
def test_refusal_outlasts_a_failed_test_and_restarts(s, reverted):
    old = s.in_role(reverted)
    intact = s.other(old)
    lose_both_servers(s, old)
    old.start()
    await_refusal(s, old)
    with ExitStack() as obstacle:
        if reverted == "primary":
            obstacle.enter_context(faults.CONNECTIONS_EXHAUSTED(s, old))
        else:
            s.query(old, "SELECT pg_wal_replay_pause()")
        s.endure(WINDOW_S)
        assert s.primary() is None
        with faults.DCS_KILLED(s, old):
            pass
        s.endure(2 * WINDOW_S)
        await_refusal(s, old)
    s.query(old, "SELECT pg_wal_replay_resume()")
    intact.start()
    advice.await_role(s, intact, "primary")
    restore_redundancy(s)


@scenario(**LIGHT, ends_degraded=True)
def test_standby_whose_replay_has_stood_still_leads_with_full_pools(s):
    """The restore of an older data directory, and later of the missing WAL, stands for a very slow replay."""
    standby = s.standby()
    age_snapshot(s, standby)
    for node in s.nodes.values():
        node.machine.unplug()
    for node in s.nodes.values():
        node.crash()
    standby.host.shell(f"cp -a {DATA_DIR}/pg_wal {DATABASE_DISK}/wal")
    restore_snapshot(standby)
    standby.start()
    await_refusal(s, standby)
    with faults.CONNECTIONS_EXHAUSTED(s, standby):
        standby.host.shell(f"cp -p {DATABASE_DISK}/wal/0* {DATA_DIR}/pg_wal")
        await_that(lambda: standby.ask_rest_api("patroni")["role"] == "primary", 60, s.describe, every_s=1)
    advice.await_role(s, standby, "primary")
    assert not judgement.lost_writes(s)


@scenario(**LIGHT, patroni=rotate(NEWEST, *RELEASES[:-1]))
def test_reverted_primary_that_returns_within_the_ttl_loses_the_key(s):
    primary, standby = s.primary(), s.standby()
    age_snapshot(s, primary)
    with faults.HOST_KILLED(s, primary):
        restore_snapshot(primary)
    advice.await_role(s, standby, "primary")
    restore_redundancy(s)
    assert (
        f"{primary} lost the leader key, because it had restarted" in s.witness.host.shell("pg-witness history").stdout
    )


@scenario(**LIGHT)
def test_running_primary_without_the_mark_is_deposed(s):
    """PostgreSQL runs on old data under the same lease, as after the restore of a snapshot with its RAM. The standby is in
    a later WAL segment, so it cannot overwrite its WAL with the reverted primary's, which is a stated exception."""
    primary, standby = s.primary(), s.standby()
    take_snapshot(s, primary)
    s.query(primary, "SELECT pg_switch_wal()")
    age_snapshot(s)
    with faults.PATRONI_FROZEN(s, primary), faults.POSTGRES_KILLED(s, primary):
        primary.host.shell(f"mv {DATA_DIR} {DATA_DIR}.lost && mkdir {DATA_DIR}")
        restore_snapshot(primary)
    advice.await_role(s, standby, "primary")
    restore_redundancy(s)
    assert "none expected" not in s.witness.host.shell("pg-witness history").stdout


@scenario(**RECOMMENDED)
def test_reverted_primary_that_resumes_after_its_member_key_has_expired_is_refused(s):
    """As after the restore of a snapshot with its RAM, Patroni continues with its old view of the DCS. It asks for the
    leader key, and drops its standby, before it writes its member key again."""
    primary, standby = s.primary(), s.standby()
    age_snapshot(s, primary)
    with ExitStack() as outage:
        with faults.PATRONI_FROZEN(s, primary), faults.DCS_FROZEN(s, primary):
            outage.enter_context(faults.SERVER_KILLED(s, standby))
            with faults.POSTGRES_KILLED(s, primary):
                primary.host.shell(f"mv {DATA_DIR} {DATA_DIR}.lost && mkdir {DATA_DIR}")
                restore_snapshot(primary)
            pg_ctl = f"runuser -u postgres -- {paths.POSTGRES_BIN}/pg_ctl -D {DATA_DIR} -l {DATA_DIR}/log"
            primary.host.shell(f"rm -f /run/postgresql/.s.PGSQL.*; {pg_ctl} start")
            keys = partial(s.witness.host.shell, "pg-witness dcs list")
            await_that(lambda: f"members/{primary}" not in keys().stdout, 60, "the expiry", every_s=1)
        advice.await_role(s, primary, "standby")
        await_refusal(s, primary)
    advice.await_role(s, standby, "primary")
    restore_redundancy(s)


@scenario(**RECOMMENDED, fault=[faults.HOST_PAUSED, faults.HOST_FROZEN])
def test_key_is_not_handed_to_a_standby_in_whose_place_a_copy_has_confirmed(s, fault):
    """The first fault causes a fast failover, and the second a stall failover."""
    primary, standby, directory = s.primary(), s.standby(), f"{DATABASE_DISK}/copy"
    primary.host.shell(f"install -d -o postgres {directory}")
    receiver = [paths.POSTGRES_BIN / "pg_receivewal", "--synchronous", "-D", directory]
    early_release.await_reason(s, "armed")
    stalls.await_reason(s, "armed")
    login, log = f"user=replicator application_name={standby}", s.folder / "copy.log"
    copy = Process([*receiver, "-d", login], log, primary.machine, user="postgres")
    streams = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"
    await_that(lambda: s.query(primary, streams) == "2", 30, log.read_text)
    with faults.RECEIVER_FROZEN(s, standby):
        s.query(primary, "SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE client_addr IS NOT NULL")
        s.endure(WINDOW_S)
        early_release.await_reason(s, "armed")
        with fault(s, primary):
            await_that(lambda: refusals(s), 60, s.describe)
        copy.kill()
    log = standby.store.log.read_text()
    assert "is not handed over" in log and "handed the leader key" not in log
    s.await_unchanged(primary)
    assert "could not be tested" not in primary.store.log.read_text()


@scenario(**LIGHT)
def test_replaced_host_that_boots_at_its_address_within_the_ttl_loses_the_key(s):
    """The Raft password has not been changed yet, and the leader key has the old host's name."""
    old, survivor = s.primary(), s.standby()
    old.crash()
    s.await_failover(old)
    new, _ = replacement.replace(s, old, is_moved=False)
    s.switch_over(survivor, new)
    s.endure(WINDOW_S)
    new.crash()
    old.start()
    replacement.forget_neighbours(s)
    advice.await_role(s, survivor, "primary")
    assert "mark: a server may not lead" in old.store.log.read_text()
    old.crash()
    new.start()
    replacement.forget_neighbours(s)


@scenario(**RECOMMENDED, way=["failover", "pause", "recover"])
def test_operator_can_promote_a_refused_server(s, way):
    primary, standby = s.primary(), s.standby()
    book = Runbook(s, "recovery.md", "Loss of quorum")
    book.skip()
    lose_both_servers(s, standby)
    standby.start()
    told = await_refusal(s, standby)
    if way == "failover":
        assert run_forced_failover(s, told) is standby
    elif way == "pause":
        s.patronictl("pause", "--wait")
        s.query(standby, "SELECT pg_promote()")
        s.patronictl("resume")
    else:
        s.witness.crash()
        advice.while_stopped(book, standby, f"pg-witness recover --accept-loss {SCOPE}")
    advice.await_role(s, standby, "primary")
    s.application.await_writes(5)
    assert "none expected" not in standby.host.shell("pg-witness history").stdout
    accept_loss(s)
    if way == "recover":
        s.witness.start()
        primary.machine.plug()
        primary.store.start()
        primary.application.start()
        for member in (s.witness, primary):
            advice.reset(book, member)
    # The new primary has its own mark, which it must show again.
    s.patronictl("restart", "--force", SCOPE, standby.name)
    (primary.patroni if way == "recover" else primary).start()
    restore_redundancy(s)
    assert s.await_well() is standby


@scenario(**LIGHT)
def test_status_offers_the_newer_of_two_reverted_servers(s):
    """Crash recovery puts the older snapshot of the primary at the higher WAL position."""
    primary, standby = s.primary(), s.standby()
    take_snapshot(s, primary)
    s.application.await_writes(10)
    lose_both_servers(s, standby)
    restore_snapshot(primary)
    for node in s.nodes.values():
        node.start()
    await_refusal(s, primary, standby)
    await_that(lambda: all(REFUSAL in it.store.log.read_text() for it in s.nodes.values()), 60, s.describe)
    assert run_forced_failover(s, await_refusal(s, primary, standby)) is standby
    restore_redundancy(s)
    accept_loss(s)


@scenario(**LIGHT, patroni=rotate(NEWEST, *RELEASES[:-1]))
def test_intact_primary_keeps_the_key_through_restarts(s):
    primary = s.primary()
    s.endure(WINDOW_S)
    for fault in (faults.DCS_KILLED, faults.PATRONI_KILLED, faults.POSTGRES_KILLED):
        with fault(s, primary):
            pass
        s.application.await_writes(15)
        s.await_unchanged(primary)
    s.patronictl("restart", "--force", SCOPE, primary.name)
    s.application.await_writes(5)
    s.await_unchanged(primary)
    assert "mark: a server" not in primary.store.log.read_text()


@scenario(**LIGHT, obstacle=["full pools", "broken login"])
def test_intact_servers_lead_without_a_login(s, obstacle):
    primary, standby = s.primary(), s.standby()
    s.endure(WINDOW_S)
    if obstacle == "broken login":
        s.query(primary, "ALTER ROLE write_check NOLOGIN")
        with faults.POWER_CUT(s, primary):
            s.await_failover(primary)
            s.query(standby, "ALTER ROLE write_check LOGIN")
    else:
        with faults.CONNECTIONS_EXHAUSTED(s, primary), faults.POWER_CUT(s, standby):
            await_that(lambda: s.view(primary).get(standby.name) != "sync_standby", 60, s.describe)
            s.application.await_writes(5)
    assert not refusals(s)


@scenario(**LIGHT, parameters=LONG_REPLAY, ends_degraded=True, has_reader=[False, True])
def test_standby_with_a_long_replay_is_awaited_and_then_leads(s, has_reader):
    """A reader keeps the restarted standby from ever reaching the mark, until the promotion ends that reader."""
    primary, standby = s.primary(), s.standby()
    s.query(primary, "CREATE TABLE report ()")
    await_that(lambda: s.query(standby, "SELECT to_regclass('report')"), 60, "replay")
    signal_all([standby.postgres.child("startup")], signal.SIGSTOP)
    s.query(primary, "CREATE TABLE bulk (id int PRIMARY KEY)")
    for first in range(0, 4_000_000, 500_000):
        s.query(primary, f"INSERT INTO bulk SELECT {first} + generate_series(1, 500000)")
    s.query(primary, "DROP TABLE report")
    s.application.await_writes(3)
    s.endure(WINDOW_S)
    assert s.well() is primary
    for node in s.nodes.values():
        node.crash()
    standby.machine.plug()
    standby.store.start()
    await_that(lambda: cluster(s).get("failover", {}).get("reason") == "no-primary", 90, s.describe, every_s=1)
    standby.patroni.start()
    with ExitStack() as sessions:
        if has_reader:
            reader = await_that(lambda: s.outside.do(lambda: connect(s, standby)), 120, "the standby", every_s=0.05)
            sessions.callback(reader.close)
            reader.execute("SELECT FROM report")
        advice.await_role(s, standby, "primary")
    assert ("could not be tested" if has_reader else "has not replayed its WAL") in standby.store.log.read_text()
    assert not refusals(s) and not judgement.lost_writes(s)


@scenario(**LIGHT, commits_per_s=0)
@scenario(**RECOMMENDED, commits_per_s=1)
@scenario(**RECOMMENDED, parameters={"synchronous_commit": "local"}, commits_per_s=1)
def test_idle_cluster_commits_no_more_than_its_write_checks(s, commits_per_s):
    primary, time_s = s.primary(), 20
    applications = [it for it in s.applications() if it.process]
    for application in applications:
        application.stop()
    s.endure(WINDOW_S)
    next_xid = "SELECT txid_snapshot_xmax(txid_current_snapshot())"
    before = int(s.query(primary, next_xid))
    s.endure(time_s)
    # The first ANALYZE of the application's table, and the phases of the checks.
    assert int(s.query(primary, next_xid)) - before <= commits_per_s * time_s + 3
    for application in applications:
        application.start()
