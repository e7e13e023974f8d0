"""A server that boots without the files of a tablespace."""

from framework import paths
from framework.patroni.administration import README, await_redundancy, await_status, cut_power, shell, sql, status
from framework.patroni.advice import install_journalctl
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.host import DATA_DIR
from framework.patroni.node import Node
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario

REFUSAL = "this host lacks the files of tablespace"
MOUNT = "mount --bind /srv/volume /srv/fast"
UNMOUNT = "umount /srv/fast"
COUNT = "SELECT count(*) FROM history"


def create_tablespace(s: Cluster) -> None:
    """Creates a table on a separate volume. No later WAL concerns it."""
    for node in s.nodes.values():
        install_journalctl(node)
        shell(node, f"mount -t tmpfs -o mode=755 tmpfs /srv; mkdir /srv/volume /srv/fast; {MOUNT}")
        shell(node, "install -d -o postgres -m 700 /srv/fast/stereo")
    sql(
        s.primary(),
        "CREATE TABLESPACE fast LOCATION '/srv/fast/stereo'",
        "CREATE TABLE history TABLESPACE fast AS SELECT generate_series(1, 5000)",
        "VACUUM FREEZE ANALYZE history",
        "CHECKPOINT",
    )


def restart_after(node: Node, command: str) -> None:
    node.patroni.stop()
    shell(node, command)
    node.patroni.start()


def await_refusal(node: Node) -> None:
    await_that(lambda: REFUSAL in status(node), 90, lambda: status(node), every_s=1)


def assert_standby_needs_its_volume(s: Cluster) -> None:
    standby = s.standby()
    restart_after(standby, UNMOUNT)
    await_refusal(standby)
    await_status(s, r"^\S+ No\.")
    shell(standby, MOUNT)
    await_redundancy(s)
    assert sql(standby, COUNT) == "5000"


@scenario(**README)
def test_server_without_its_volume_starts_once_that_is_mounted(s: Cluster) -> None:
    create_tablespace(s)
    assert_standby_needs_its_volume(s)
    # Crash recovery and the rewind must wait for the volume too, or they would miss this change.
    old = s.primary()
    sql(old, "DELETE FROM history WHERE generate_series > 4000")
    cut_power(s, before_return=lambda: shell(old, UNMOUNT))
    await_refusal(old)
    await_that(lambda: old.log.read_text().count(REFUSAL) > 3, 60, s.describe)
    assert shell(old, "ls -A /srv/fast") == ""
    shell(old, MOUNT)
    await_redundancy(s)
    assert [sql(it, COUNT) for it in s.nodes.values()] == ["4000"] * 2


@scenario(**README)
def test_rewind_of_a_cleanly_stopped_server_waits_for_its_volume(s: Cluster) -> None:
    create_tablespace(s)
    old, new = s.primary(), s.standby()
    old.crash()
    s.await_failover(old)
    old.await_reaping()
    recovery = f"{paths.POSTGRES_BIN}/postgres --single -D {DATA_DIR} template1"
    shell(old, f"runuser -u postgres -- {recovery} </dev/null; {UNMOUNT}; install -d -o postgres /srv/fast/stereo")
    old.start()
    await_that(lambda: "running pg_rewind from dbname" in old.log.read_text(), 90, s.describe)
    s.endure(6)
    assert shell(old, "ls -A /srv/fast/stereo") == ""
    shell(old, MOUNT)
    await_redundancy(s)
    assert "pg_rewind exit code=0" in old.log.read_text() and sql(old, COUNT) == sql(new, COUNT) == "5000"


@scenario(**README)
def test_lost_tablespace_is_copied_or_given_up(s: Cluster) -> None:
    create_tablespace(s)
    primary, standby = s.primary(), s.standby()
    restart_after(standby, "rm -r /srv/fast/stereo")
    await_refusal(standby)
    Runbook(s, "recovery.md", "A missing tablespace", {"pg1": primary, "pg2": standby}).run()
    await_redundancy(s)
    assert sql(standby, COUNT) == "5000"

    number = sql(primary, "SELECT oid FROM pg_tablespace WHERE spcname = 'fast'")
    for node in (standby, primary):
        node.patroni.stop()
        shell(node, "rm -r /srv/fast/stereo/*")
    for node in (primary, standby):
        node.patroni.start()
    for node in (primary, standby):
        await_refusal(node)
        assert f"tablespace {number} in /srv/fast/stereo" in status(node)
    for node in (primary, standby):
        Runbook(s, "recovery.md", "Starting without a tablespace", {"HOST": node}, {"16385": number}).run()
    sql(s.await_well(), "DROP TABLE history", "DROP TABLESPACE fast")
    await_redundancy(s)
