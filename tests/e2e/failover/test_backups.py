"""backups.md, executed from its own lines with Debian's pgBackRest."""

import json
import platform
import re
import shutil

import pytest
from framework import paths
from framework.patroni import faults, judgement, layouts
from framework.patroni.cluster import APPLICATION_PASSWORD
from framework.patroni.options import LIGHT
from framework.patroni.runbook import EXAMPLE_ADDRESSES, CommandFailed, Runbook, blocks
from framework.patroni.scenario import rotate, scenario
from kit.common import TARGETS
from kit.debian import Archive, unpack

from e2e.probe.postgres import majors

from .test_runbooks import restart_history

pytestmark = pytest.mark.skipif(
    not shutil.which("pgbackrest"), reason="pgBackRest is not installed; run tests/setup --long"
)

PAGE, SETUP, RESTORE = "backups.md", "Setting up pgBackRest", "Restoring to a point in time"
EXAMPLE_TIME = "2026-03-01 14:30:00+00"
RELEASES = rotate("this host", "Debian 13")


def use_debian_13(s):
    """Gives the servers that release's pgBackRest, and returns the binaries of its PostgreSQL version."""
    if 17 not in majors():
        pytest.skip("PostgreSQL 17 is not installed; run tests/setup --long")
    root, archive = s.folder / "data", Archive("trixie", TARGETS[platform.machine()].debian)
    root.mkdir()
    archive.update()
    for package in ("pgbackrest", "libc6", "libssl3t64", "libssh2-1t64", "libzstd1"):
        archive.download(package, None, root)
    for file in root.glob("*.deb"):
        unpack(file, root)
    shutil.rmtree(root / "var")
    (loader,) = root.glob("usr/lib/*-linux-*/ld-linux*")
    wrapper = root / "pgbackrest"
    wrapper.write_text(
        f'#!/bin/sh\nexec {loader} --argv0 pgbackrest --library-path {loader.parent} {root}/usr/bin/pgbackrest "$@"\n'
    )
    wrapper.chmod(0o755)
    for node in s.nodes.values():
        node.host.shell(f"mount --bind {wrapper} /usr/bin/pgbackrest && pgbackrest version")
    return majors()[17]


def setup_book(s):
    """`pg1` is a prefix of pgBackRest's options here, and not the primary's name."""
    book = Runbook(s, PAGE, SETUP, words={"pg1": "pg1"})
    book.skip(through=1)
    return book


def set_up(s, release, layout="generated"):
    bin_dir = use_debian_13(s) if release == "Debian 13" else paths.POSTGRES_BIN
    if layout == "converted":
        layouts.start_converted(s, bin_dir)
    else:
        layouts.start_generated(s, bin_dir)
    storage = s.folder / "archive"
    storage.mkdir()
    shutil.chown(storage, "postgres")
    for node in s.nodes.values():
        # Each server has its own locks and logs.
        node.host.shell(
            "install -d -o postgres /tmp/pgbackrest && mkdir -p /etc/cron.d && "
            "for it in /tmp/pgbackrest /var/log/pgbackrest /mnt; do mount -t tmpfs tmpfs $it; done && mkdir /mnt/backup"
        )
    with pytest.raises(CommandFailed, match="is not a mountpoint"):
        setup_book(s).run()
    for node in s.nodes.values():
        node.host.shell(f"mount --bind {storage} /mnt/backup")
    preferred = "/etc/pgbackrest/pgbackrest.conf"
    s.primary().host.shell(f"install -D /dev/null {preferred}")
    with pytest.raises(CommandFailed, match=f"test ! -e {preferred}"):
        setup_book(s).run()
    s.primary().host.shell(f"mv {preferred} {preferred}.old")
    setup_book(s).run()
    return s.await_well()


def backups(node):
    return len(json.loads(node.host.shell("runuser -u postgres -- pgbackrest --output=json info").stdout)[0]["backup"])


def run_schedule(s):
    """Runs the job on both servers with cron's environment. Only the primary takes a backup."""
    for node in (s.standby(), s.primary()):
        before = backups(node)
        user, command = node.host.path("/etc/cron.d/pgbackrest").read_text().split(maxsplit=6)[5:]
        assert "%" not in command
        done = node.machine.run(
            "runuser",
            "-u",
            user,
            "--",
            "env",
            "-i",
            "PATH=/usr/bin:/bin",
            "sh",
            "-c",
            command,
            check=False,
            capture_output=True,
            text=True,
            timeout=300,
        )
        assert (done.returncode, done.stdout + done.stderr) == (0, "")
        assert backups(node) == before + (node is s.primary())


def mark(s, name):
    """Commits a row, and returns a time between that commit and a later one."""
    s.query(s.primary(), f"CREATE TABLE IF NOT EXISTS marks (name text); INSERT INTO marks VALUES ('{name}')")
    time = s.query(s.primary(), "SELECT now()")
    s.application.await_writes(2)
    return time


def marks(s, node):
    return node.host.shell(f"runuser -u postgres -- psql -Atc 'TABLE marks' {s.database}").stdout.split()


def restore_book(s, primary, time):
    hosts = {"pg1": primary, "pg2": s.other(primary), "witness": s.witness}
    return Runbook(s, PAGE, RESTORE, hosts, {EXAMPLE_TIME: time})


def restore_again(s, primary, time):
    book = restore_book(s, primary, time)
    book.words[f"{EXAMPLE_TIME}' restore"] = f"{time}' --delta restore"
    book.skip(through=2)
    book.run(through=4)
    return book


def dump(s):
    [line] = re.findall(r"^    (pg_dump .*)", (paths.ROOT / "src/manual" / PAGE).read_text(), re.MULTILINE)
    line = line.replace(EXAMPLE_ADDRESSES["pg1"], s.standby().machine.address).replace(
        EXAMPLE_ADDRESSES["pg2"], s.primary().machine.address
    )
    bin_dir = s.primary().settings()["postgresql"]["bin_dir"]
    return s.client_host.shell(
        f"cd /var/lib && PATH={bin_dir} && PGPASSWORD={APPLICATION_PASSWORD} {line} && pg_restore -l app.dump"
    ).stdout


@scenario(**LIGHT, formed=False, release=RELEASES, layout=["generated", "converted"])
def test_restore_to_a_time_after_a_failover(s, release, layout):
    """The only backup is from the other server, on the previous timeline."""
    old = set_up(s, release, layout)
    assert "TABLE DATA public writes" in dump(s)
    mark(s, "before")
    with faults.POWER_CUT(s, old):
        new = s.await_failover(old)
        wanted = mark(s, "after")
    s.await_well()
    too_late = mark(s, "mistake")

    with pytest.raises(CommandFailed, match="unable to restore while PostgreSQL is running"):
        restore_book(s, new, wanted).run()
    book = restore_book(s, new, too_late)
    book.run(through=1)
    book.follow_link("recovery.md", "Restoring the data directory")
    with pytest.raises(CommandFailed, match="contains files"):
        restore_book(s, old, wanted).run()
    book.run(through=4)
    assert marks(s, new) == ["before", "after", "mistake"]
    book.execute(new, blocks(PAGE, RESTORE)[-1].lines[1:])
    book = restore_again(s, new, wanted)
    book.run()
    book.follow_link("recovery.md", "Resetting the system ID")
    book.report()
    assert marks(s, new) == marks(s, old) == ["before", "after"]

    restart_history(s)
    run_schedule(s)
    s.switch_over(new, old)
    judgement.streaming(s)
    run_schedule(s)


@scenario(**LIGHT, formed=False, release=RELEASES, layout=["generated", "converted"])
def test_dropped_table_returns_and_other_commits_stay(s, release, layout):
    primary = set_up(s, release, layout)
    # pgBackRest compares the times in whole seconds.
    s.endure(1)
    wanted = mark(s, "kept")
    s.query(primary, "DROP TABLE marks")
    too_late, postmasters = s.query(primary, "SELECT now()"), [it.postgres.postmaster() for it in s.nodes.values()]
    s.application.await_writes(2)

    def book(time):
        words = {EXAMPLE_TIME: time, "pg1": "pg1", "invoices": "marks", "app": s.database}
        return Runbook(s, PAGE, "Recovering a dropped table", words=words)

    with pytest.raises(CommandFailed, match="no matching tables"):
        (late := book(too_late)).run()
    late.skip(through=5)
    late.run()
    (timely := book(wanted)).run()
    assert timely.report()["writes_s"] == 0 and marks(s, primary) == ["kept"]
    assert postmasters == [it.postgres.postmaster() for it in s.nodes.values()]
