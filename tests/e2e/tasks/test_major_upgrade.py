"""A major upgrade of a converted server that has a tablespace and a separate `pg_wal`, with the ways in which it can end."""

import re

import pytest
from framework.process import await_that

from e2e.probe.postgres import majors

from .site import documented, press_ctrl_c, runs, succeeds

pytestmark = [pytest.mark.long, pytest.mark.timeout(2400)]

UPGRADE, DATA = "upgrade 17", "/var/lib/postgresql/16/main"
DIRECTORIES = (DATA, "/srv/wal/main", "/srv/fast/orders")
SETTINGS = {"work_mem": "7MB", "temp_buffers": "9MB", "search_path": "public, extra"}


def convert(site):
    """Version 16 is where the PostgreSQL project's package would put it, and version 17 is not installed."""
    for server in site.servers:
        server.run(
            f"""apt-get purge -y postgresql-17
            mkdir -p /usr/lib/postgresql/16/bin; ln -s {majors()[16]}/* /usr/lib/postgresql/16/bin
            rm /usr/lib/postgresql/16/bin/psql; ln -s /usr/lib/postgresql/17/bin/psql /usr/lib/postgresql/16/bin
            install -d -o postgres -g postgres -m 700 /srv/wal /srv/wal/main /srv/fast/orders"""
        )
    site.pg1.run(
        f"""pg_createcluster 16 main -o listen_addresses='*' -o temp_buffers=9MB -- --waldir=/srv/wal/main
        echo 'host app app {site.operator.address}/32 scram-sha-256' >> /etc/postgresql/16/main/pg_hba.conf
        systemctl start postgresql@16-main"""
    )
    site.start_writer()
    site.sql(site.pg1, "CREATE TABLESPACE fast LOCATION '/srv/fast/orders'; ALTER SYSTEM SET work_mem = '7MB';")
    site.sql(site.pg1, "ALTER ROLE ALL SET search_path = public, extra; ALTER TABLE writes SET TABLESPACE fast", "app")
    command = site.addressed(documented("src/manual/existing-server.md", "pg-witness cluster install"))
    assert "These are not carried over" in site.run(command.removeprefix("pg-witness cluster "))
    site.assert_well()


def versions(site):
    return {site.sql(it, "SHOW server_version_num")[:2] for it in site.servers}


def test_upgrade_of_a_converted_server_fails_back_is_abandoned_is_reversed_and_succeeds(site):
    convert(site)
    site.run("set-up-backups /mnt/backup")

    # Version 17 has removed this type of setting.
    primary = site.primary()
    site.sql(primary, "ALTER SYSTEM SET old_snapshot_threshold = -1")
    output = site.run(UPGRADE, status=1)
    assert "old_snapshot_threshold" in output and "The cluster is unchanged" in output
    site.sql(primary, "ALTER SYSTEM RESET old_snapshot_threshold")

    # A failover follows the checks. pg_upgrade then fails over a table that they have not seen.
    site.await_sync()
    command = site.start_until(UPGRADE, lambda step: step[3].startswith("Try the upgrade"))
    await_that(lambda: runs(primary, "pg_dumpall"), 60, "the trial", every_s=0.01)
    press_ctrl_c(command)
    await_that(lambda: not runs(primary, "--in-unit"), 60, "the trial to end")
    site.switch_over()
    primary, standby = site.primary(), site.standby()
    site.sql(primary, "CREATE TABLE late (function regproc)", "app")
    output = site.run(UPGRADE, status=1)
    assert "Version 16 is running again" in output and f"({primary.address})" in output
    site.writer.await_writes(3)
    assert (
        "A task is unfinished: pg-witness cluster upgrade 17" in primary.attempt("pg-witness maintain --wait 0").stdout
    )
    assert "another task is unfinished" in site.run("change-passwords", status=1)
    assert "omit --accept-loss" in site.run("abandon --accept-loss", status=1)
    assert "orders: Yes" in site.run("abandon")
    site.assert_well()
    assert versions(site) == {"16"}
    site.sql(primary, "DROP TABLE late", "app")

    # The new version has started, and the standby has its old data.
    site.await_sync()
    command = site.start_until(UPGRADE, lambda step: step[3].startswith("Stop the database"))
    await_that(lambda: runs(primary, "pg_restore"), 60, "pg_upgrade", every_s=0.01)
    press_ctrl_c(command)
    of_old_version = {it.id for it in site.writer.acknowledged()}
    await_that(lambda: not runs(primary, "--in-unit"), 120, "the step to end")
    site.writer.await_writes(3)
    assert re.search(r"it lacks all commits after 20\d\d-", site.run("abandon", status=1))
    site.run("abandon --accept-loss")
    site.await_sync()
    assert site.primary() is standby and versions(site) == {"16"}
    lost = site.lost_commits()
    assert lost and not lost & of_old_version
    assert all(any(primary.path(f"{it}.old-17").iterdir()) for it in DIRECTORIES)
    site.writer.drop_judged()

    assert "Delete it if you no longer need it" in site.run(UPGRADE, status=1)
    primary.run("rm -r " + " ".join(f"{it}.old-*" for it in DIRECTORIES))
    output = site.run(UPGRADE)
    site.assert_well()
    assert versions(site) == {"17"}
    for server in site.servers:
        assert {it: site.sql(server, f"SHOW {it}") for it in SETTINGS} == SETTINGS
        assert server.run(f"readlink {DATA}/pg_wal") == "/srv/wal/main"
        assert not server.path("/etc/postgresql/16/main").exists()
        server.run("rm -rf " + " ".join(set(re.findall(r"Version 16 has left (\S+)", output))))
    site.switch_over()
    site.assert_well()
    site.await_status("Last backup:")


def test_stale_standby_is_not_promoted_after_a_power_cut_in_the_upgrade(site):
    convert(site)
    site.await_sync()
    primary, standby = site.primary(), site.standby()
    # The new version's Patroni waits, so that the power fails after the keys were deleted.
    delay = "/run/systemd/system/patroni.service.d/delay.conf"
    primary.write(delay, "[Service]\nExecStartPre=/bin/sleep 80\n")
    primary.run("systemctl daemon-reload")
    command = site.start_until(UPGRADE, lambda step: step[3].startswith("Stop the database"))
    standby.run(f"runuser -u postgres -- {majors()[16]}/pg_ctl stop -D {DATA}")
    site.writer.await_writes(3)
    has_no_id = 'test -z "$(pg-witness dcs get --if-exists initialize)"'
    await_that(lambda: succeeds(standby, has_no_id), 180, site.describe, every_s=1)
    primary.cut_power()
    press_ctrl_c(command)

    standby.run("systemctl start patroni")
    decision = "journalctl -u patroni --since -1min | grep -E 'not the healthiest node|promoted self'"
    await_that(lambda: succeeds(standby, decision), 120, site.describe, every_s=1)
    assert site.sql(standby, "SELECT pg_is_in_recovery()") == "t"
    primary.power_on()
    site.run("abandon")
    site.assert_well()
