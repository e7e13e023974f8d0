"""The WAL archive of backups.md through failovers, and through faults of its storage."""

import shutil

import pytest
from framework import clock
from framework.patroni import faults
from framework.patroni.cluster import await_that
from framework.patroni.early_release import hosts
from framework.patroni.options import LIGHT
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario
from framework.patroni.trouble import cluster, paste

from .test_backups import PAGE, RELEASES, mark, marks, restore_book, run_schedule, set_up, setup_book
from .test_replicas import Replica

pytestmark = pytest.mark.skipif(
    not shutil.which("pgbackrest"), reason="pgBackRest is not installed; run tests/setup --long"
)

ARCHIVE_INFO = "/mnt/backup/pgbackrest/archive/*/archive.info"
CHECK = "runuser -u postgres -- pgbackrest --stanza=stereo check"


def complete_segments(s, primary, count=3):
    """Returns the names of new segments, once a commit after them has reached the standby."""
    switch = "SELECT pg_walfile_name(pg_switch_wal())"
    names = []
    for _ in range(count):
        s.query(primary, "SELECT pg_logical_emit_message(true, 'test', '')")
        names.append(s.query(primary, switch))
    s.application.await_writes(2)
    return names


def waiting(s, node):
    query = "SELECT string_agg(left(name, 24), ' ') FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'"
    return set((s.query(node, query) or "").split())


def archived(s):
    return {it.name[:24] for it in (s.folder / "archive").glob("pgbackrest/archive/*/*/*/*.gz") if it.name[24] == "-"}


def await_archived(s, names):
    await_that(lambda: set(names) <= archived(s), 120, lambda: set(names) - archived(s), every_s=1)


def unmount(node):
    node.host.shell("umount -l /mnt/backup")


def mount(s, node):
    node.host.shell(f"mount --bind {s.folder / 'archive'} /mnt/backup")


def hang(node):
    """Opening a FIFO blocks, as every access to a hard NFS mount does."""
    node.host.shell(f"mkfifo -m 666 /var/lib/hangs && mount --bind /var/lib/hangs {ARCHIVE_INFO}")


def set_command(s, command):
    s.configure({"postgresql": {"parameters": {"archive_command": command}}})
    await_command(s, command)


def await_command(s, text):
    def commands():
        return [s.query(it, "SHOW archive_command") for it in s.nodes.values()]

    await_that(lambda: all(it.startswith(text) for it in commands()), 60, commands, every_s=1)


def await_alarms(s, expected, limit_s):
    """Waits until every host has exactly these alarms about the archive, each with its subject."""

    def alarms():
        notes = [cluster(s, it)["notes"] for it in hosts(s)]
        return [{it["reason"]: it["text"] for it in own if str(it.get("reason")).startswith("archiv")} for own in notes]

    def are_expected(found):
        return found.keys() == expected.keys() and all(words in found[reason] for reason, words in expected.items())

    await_that(lambda: all(map(are_expected, alarms())), limit_s, alarms, every_s=3)


def gap(s, node):
    return s.query(node, "SELECT count(*) FROM pg_db_role_setting WHERE setconfig::text ~ 'archive.gap'") != "0"


@scenario(**LIGHT, formed=False, release=RELEASES, ends_degraded=True)
def test_restore_passes_a_failover_with_unarchived_wal(s, release):
    old = set_up(s, release)
    unmount(old)
    mark(s, "before")
    names = complete_segments(s, old)
    assert set(names) <= waiting(s, old)
    for node in (old, s.standby()):
        s.query(node, "CHECKPOINT")
    old.crash()
    new = s.await_failover(old)
    wanted = mark(s, "after")
    new.host.shell(CHECK)
    assert set(names) <= archived(s) and not gap(s, new)

    book = restore_book(s, new, wanted)
    book.follow_link("recovery.md", "Restoring the data directory")
    book.run(through=4)
    assert marks(s, new) == ["before", "after"]


@scenario(**LIGHT, formed=False)
def test_hanging_storage_delays_neither_replay_nor_a_failover_nor_the_rewind(s):
    old = set_up(s, "this host")
    new = s.standby()
    for node in (old, new):
        hang(node)
    names = complete_segments(s, old, 6)
    assert set(names) <= waiting(s, new)

    # The primary's own archiver would delay DROP DATABASE, so the standby alone keeps its fault.
    old.host.shell(f"umount -l {ARCHIVE_INFO}")
    await_archived(s, names)
    for statement in ("CREATE DATABASE dropped", "DROP DATABASE dropped"):
        s.query(old, statement)
    position = s.query(old, "SELECT pg_current_wal_lsn()")
    await_that(lambda: s.query(new, f"SELECT pg_last_wal_replay_lsn() >= '{position}'") == "t", 10, "replay")

    old.host.shell(f"mount --bind /var/lib/hangs {ARCHIVE_INFO}")
    names = complete_segments(s, old, 6)
    with faults.POWER_CUT(s, old):
        s.await_failover(old)
    began = clock.now()
    s.await_well()
    s.seen = {"rejoin_s": round(clock.now() - began)}
    assert s.seen["rejoin_s"] < 60
    assert f"Failed to archive WAL segment {names[-1]}" in old.log.read_text()

    for node in (old, new):
        node.host.shell(f"umount -l {ARCHIVE_INFO}")
    await_archived(s, names)
    await_that(
        lambda: complete_segments(s, new, 1) and len(waiting(s, old)) < 2, 120, lambda: waiting(s, old), every_s=5
    )
    assert not gap(s, new)


@scenario(**LIGHT, formed=False, call=["crash recovery", "rewind"])
def test_patroni_archives_what_a_successor_without_the_storage_cannot(s, call):
    old = set_up(s, "this host")
    new = s.standby()
    for node in (old, new):
        unmount(node)
    names = complete_segments(s, old)
    with (faults.POWER_CUT if call == "crash recovery" else faults.UNPLUGGED)(s, old):
        s.await_failover(old)
        if call == "rewind":
            # The demoted server runs as a standby until it can reach the new primary.
            await_that(lambda: "demoted self" in old.log.read_text(), 90, s.describe, every_s=1)
        mount(s, old)
    s.await_well()
    assert f"Trying to archive {names[-1]}" in old.log.read_text()
    assert set(names) <= archived(s)
    mount(s, new)
    new.host.shell(CHECK)
    assert not gap(s, new)


@scenario(**LIGHT, formed=False)
def test_standby_without_the_storage_is_an_alarm(s):
    primary = set_up(s, "this host")
    standby = s.standby()
    unmount(standby)
    names = complete_segments(s, primary)
    await_alarms(s, {"archiving-stalled": f"on the standby {standby.name}"}, 480)
    assert set(names) <= waiting(s, standby)
    mount(s, standby)
    await_alarms(s, {}, 200)
    assert not waiting(s, standby) & set(names)


@scenario(**LIGHT, formed=False)
def test_segment_that_is_never_archived_is_an_alarm_until_the_next_backup(s):
    old = set_up(s, "this host")
    new, command = s.standby(), s.query(old, "SHOW archive_command")

    def skip_segments():
        set_command(s, f"test -e standby.signal || exit 0; {command}")
        names = complete_segments(s, old)
        await_that(lambda: not waiting(s, old), 60, "the archiver")
        return names

    # The primary archives again what it still has.
    names = skip_segments()
    set_command(s, command)
    complete_segments(s, old, 1)
    await_archived(s, names)
    assert not gap(s, old)

    lost = skip_segments()[0]
    old.host.shell(f'eval "$(pg-witness env)" && rm "$PGDATA/pg_wal/{lost}"')
    set_command(s, command)
    complete_segments(s, old, 1)
    await_alarms(s, {"archive-gap": lost}, 150)
    await_that(lambda: lost not in waiting(s, new), 90, "the standby to pass the gap", every_s=1)

    new.host.shell(f'eval "$(pg-witness env)" && rm -f "$PGDATA/pg_wal/{lost}"')
    s.switch_over(old, new)
    s.await_well()
    new.host.shell(CHECK)
    await_alarms(s, {"archive-gap": lost}, 150)
    run_schedule(s)
    await_that(lambda: not gap(s, new), 10, "the end of the gap")
    await_alarms(s, {}, 150)


@scenario(**LIGHT, formed=False, ends_degraded=True)
def test_replica_with_patroni_keeps_no_wal(s):
    primary = set_up(s, "this host")
    replica = Replica(s)
    replica.start_with_patroni()
    unmount(primary)
    for script in (
        "true",
        "mount --bind /bin/false /usr/bin/pgbackrest",
        "mount --bind /dev/null /usr/local/bin/pg-witness",
    ):
        replica.node.host.shell(script)
        (last,) = complete_segments(s, primary, 1)
        query = "SELECT last_archived_wal FROM pg_stat_archiver"
        await_that(lambda last=last, query=query: s.query(replica.node, query) == last, 30, last)
    replica.node.host.shell("umount /usr/local/bin/pg-witness")
    assert s.query(replica.node, "SELECT failed_count FROM pg_stat_archiver") == "0"


@scenario(**LIGHT, formed=False)
def test_commands_of_other_versions_and_a_restart_while_the_storage_hangs(s):
    primary = set_up(s, "this host")
    Runbook(s, PAGE, "Archiving after a downgrade").run()
    await_command(s, "test -e standby.signal")
    await_archived(s, complete_segments(s, primary, 1))

    # The status advises a limit to a cluster whose command has none.
    s.apply({"postgresql": {"parameters": {"archive_mode": "on"}}})
    for node in (s.standby(), primary):
        s.patronictl("restart", "stereo", node.name, "--force")
        s.await_well()
    set_command(s, "pgbackrest --stanza=stereo archive-push %p")
    paste(s, "patronictl edit-config")
    await_command(s, "timeout -s KILL 60 pgbackrest")

    book = setup_book(s)
    book.skip(through=2)
    book.run(through=6)
    primary = s.await_well()
    assert {s.query(it, "SHOW archive_mode") for it in s.nodes.values()} == {"always"}
    assert "unbounded-archiver" not in {it.get("reason") for it in cluster(s)["notes"]}

    hang(primary)
    complete_segments(s, primary)
    began = clock.now()
    s.patronictl("restart", "stereo", primary.name, "--force", limit_s=200)
    s.application.await_writes(3)
    s.seen = {"restart_s": round(clock.now() - began)}
    assert s.seen["restart_s"] < 30
