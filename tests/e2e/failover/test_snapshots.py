"""Snapshots of a data node that are restored into a cluster without the mark. `test_mark.py` has those with it."""

import subprocess

from framework import paths
from framework.patroni import advice, faults, judgement
from framework.patroni.cluster import await_that
from framework.patroni.host import DATA_DIR, SCOPE
from framework.patroni.options import LIGHT, Addon
from framework.patroni.parts import Program
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario
from framework.patroni.snapshots import restore_snapshot, take_snapshot
from framework.patroni.trouble import cluster, page

#: The sizes of two WAL records: a logical message without its content, and a checkpoint.
MESSAGE_HEADER_BYTES, CHECKPOINT_BYTES = 51, 120


class WithoutMark(Addon):
    def install(self):
        for node in self.cluster.nodes.values():
            self.cluster.edit(node, lambda config: config["probe"].update(sync_check=False))


UNMARKED = {**LIGHT, "addons": (WithoutMark,)}
FAST = {**UNMARKED, "fast_failover": True}


def await_verdict(s, reason):
    await_that(
        lambda: cluster(s).get("failover", {}).get("reason") == reason, 60, lambda: page(s, "status.txt"), every_s=0.5
    )


def revert(s, primary, segments, first_record_bytes=256):
    """Returns the applications, which it has stopped. The restart skips to the next WAL segment, so only the loss of
    several `segments` lowers the position."""
    take_snapshot(s, primary)
    for _ in range(segments):
        s.application.await_writes(1)
        # Without the lock, an application's record can become the first one of the segment.
        s.query(
            primary,
            "LOCK writes IN SHARE MODE; "
            f"SELECT pg_switch_wal(), pg_logical_emit_message(false, '', repeat('x', {first_record_bytes - MESSAGE_HEADER_BYTES}))",
        )
    s.application.await_writes(25)
    with faults.HOST_KILLED(s, primary):
        # The runbook discards the commits of the reverted primary.
        running = [application for application in s.applications() if application.process]
        for application in running:
            application.stop()
        primary.has_application = False
        restore_snapshot(primary)
    return running


def await_alarm_without_reinit(s):
    await_verdict(s, "primary-reverted")
    assert s.witness.host.shell("pg-witness status --nagios", check=False).returncode == 2
    for host in s.members.values():
        assert "patronictl reinit" not in page(s, "status.txt?verbose", host)


def await_rewind(s, standby, message):
    """Patroni compares the timelines at the latest when it starts."""
    assert f"| `{message}` |" in (paths.ROOT / "src/manual/manual-setup.md").read_text()
    await_verdict(s, "primary-reverted")
    await_that(lambda: s.roles()[s.other(standby).name] == "primary", 60, s.describe)
    if "running pg_rewind" not in standby.log.read_text():
        standby.patroni.restart()
    await_that(lambda: message in standby.log.read_text(), 60, s.describe)


def keep_data_of(s, standby):
    primary = s.other(standby)
    Runbook(s, "manual-setup.md", "Keeping the standby's data", {"pg1": primary, "pg2": standby}).run()
    Runbook(s, "recovery.md", "Resetting the system ID", {"pg1": standby, "pg2": primary, "witness": s.witness}).run()


def missing_commits(dump, applications):
    rows = {tuple(line.split("\t")[:2]) for line in dump.read_text().splitlines()}
    return {
        (write.client, str(write.id)) for application in applications for write in application.acknowledged()
    } - rows


@scenario(**UNMARKED)
def test_reverted_primary_is_critical_and_the_dump_has_the_standbys_commits(s):
    """Patroni starts no rewind, because the standby's position is below the start of the new timeline."""
    primary, standby = s.primary(), s.standby()
    dump = s.folder / "standby.sql"
    running = revert(s, primary, segments=0)
    await_alarm_without_reinit(s)
    Runbook(s, "manual-setup.md", "A reverted primary", {"pg2": standby}, {"/root/standby.sql": str(dump)}).run()
    assert not missing_commits(dump, running)
    s.patronictl("reinit", "--force", "--wait", SCOPE, standby.name, limit_s=120)
    for application in {*running, primary.application}:
        application.forget()
        application.start()
    assert s.await_well() is primary


def lose_both_servers(s, reverted):
    """Returns the stopped applications, once the leader key has expired and only the `reverted` server runs, as the primary."""
    take_snapshot(s, reverted)
    for _ in range(3):
        s.query(s.await_well(), "SELECT pg_switch_wal()")
        s.application.await_writes(15)
    running = [application for application in s.applications() if application.process]
    for application in running:
        application.stop()
    for node in s.nodes.values():
        node.machine.unplug()
    for node in s.nodes.values():
        node.crash()
        node.has_application = False
    restore_snapshot(reverted)
    reverted.machine.plug()
    reverted.store.start()
    await_that(
        lambda: (
            s.witness.host.shell(
                'key=$(pg-witness dcs get --if-exists leader) && test -z "$key"', check=False
            ).returncode
            == 0
        ),
        90,
        "the leader key to expire",
        every_s=1,
    )
    reverted.patroni.start()
    advice.await_role(s, reverted, "primary")
    return running


@scenario(**FAST)
def test_running_standby_takes_over_from_a_reverted_primary(s):
    primary, standby = s.primary(), s.standby()
    for application in revert(s, primary, segments=3):
        application.start()
    await_that(lambda: s.well() is standby, 120, s.describe)
    assert "lost commits" not in page(s, "status.json")


@scenario(**FAST, standby_is=["down", "started"])
def test_revert_is_reported_after_the_key_has_expired(s, standby_is):
    primary, standby = s.primary(), s.standby()
    running = lose_both_servers(s, primary)
    await_that(lambda: f"{primary} has lost commits" in page(s, "status.json"), 60, lambda: page(s, "status.txt"))
    standby.machine.plug()
    standby.store.start()
    if standby_is == "started":
        standby.patroni.start()
        await_that(lambda: "pg_rewind exit code=1" in standby.log.read_text(), 60, s.describe)
        s.endure(s.timing["ttl"] + 10)
        await_alarm_without_reinit(s)
    keep_data_of(s, standby)
    for application in running:
        application.start()
    assert s.await_well() is standby and "lost commits" not in page(s, "status.json")


@scenario(**FAST, ends_degraded=True)
def test_reverted_standby_that_boots_first_loses_commits(s):
    lose_both_servers(s, s.standby())
    assert judgement.lost_writes(s), "the guarantee names a loss that no longer occurs"


@scenario(**UNMARKED)
def test_standby_keeps_its_commits_after_a_failed_rewind(s):
    primary, standby = s.primary(), s.standby()
    running = revert(s, primary, segments=3)
    await_rewind(s, standby, "could not find previous WAL record")
    # Without a revert, the status would suggest `reinit` after this time.
    s.endure(s.timing["ttl"] + 10)
    await_alarm_without_reinit(s)
    keep_data_of(s, standby)
    for application in running:
        application.start()
    assert s.await_well() is standby


@scenario(**UNMARKED)
def test_revert_remains_an_alarm_after_a_successful_rewind(s):
    primary, standby = s.primary(), s.standby()
    dump = s.folder / "standby.sql"
    # The new timeline begins after a checkpoint at the start of a segment. pg_rewind needs a record of the standby there.
    running = revert(s, primary, segments=3, first_record_bytes=CHECKPOINT_BYTES)
    await_rewind(s, standby, "pg_rewind exit code=0")
    assert s.await_well() is primary
    Runbook(s, "manual-setup.md", "A reverted primary", words={"/root/standby.sql": str(dump)}).run()
    assert missing_commits(dump, running)
    await_verdict(s, "ready")
    assert f"{primary} has lost commits" in page(s, "status.txt")
    assert s.witness.host.shell("pg-witness status --nagios", check=False).returncode == 1
    for application in {*running, primary.application}:
        application.forget()
        application.start()


@scenario(**LIGHT)
def test_copy_that_streams_in_place_of_the_standby_is_reported(s):
    primary, standby = s.primary(), s.standby()
    take_snapshot(s, standby)
    # The witness's host stands for any other.
    s.configure(
        {
            "postgresql": {
                "pg_hba": [
                    "host replication replicator all trust",
                    *standby.settings()["bootstrap"]["dcs"]["postgresql"]["pg_hba"],
                ]
            }
        }
    )
    copy = s.witness.host.path("/var/lib/postgresql/copy")
    subprocess.run(["cp", "-a", standby.host.path(f"{DATA_DIR}.snapshot"), copy], check=True)
    # A copy of the standby's host also has the certificate that verifies the primary.
    subprocess.run(["cp", "-a", standby.host.path("/etc/patroni"), s.witness.host.path("/etc")], check=True)
    command = [
        "env",
        "HOME=/var/lib/postgresql",
        paths.POSTGRES_BIN / "postgres",
        "-D",
        "/var/lib/postgresql/copy",
        "-c",
        "listen_addresses=",
        "-c",
        "ssl=off",
        "-c",
        "hba_file=/var/lib/postgresql/copy/pg_hba.conf",
        "-c",
        "ident_file=/var/lib/postgresql/copy/pg_ident.conf",
    ]
    server = Program("the copy", lambda: command, s.folder / "copy.log", s.witness.machine, s.step, user="postgres")
    server.start()
    # The copy takes the replication slot when the standby's connection is interrupted.
    with faults.RECEIVER_FROZEN(s, standby):
        await_that(
            lambda: (
                s.query(primary, "SELECT host(client_addr) FROM pg_stat_replication WHERE state = 'streaming'")
                == s.witness.machine.address
            ),
            60,
            server.log.read_text,
        )
    # Until the primary has reported the copy, the same reason says only that the standby does not replicate.
    duplicate = f"shares its name with a server at {s.witness.machine.address}"
    await_that(lambda: duplicate in cluster(s)["failover"]["sentence"], 60, lambda: page(s, "status.txt"), every_s=0.5)
    assert cluster(s)["failover"]["reason"] == "writes-lost"
    assert cluster(s)["writes"]["answer"] == "yes"
    server.stop()
    await_verdict(s, "ready")
    s.await_unchanged(primary)
