"""Backups in S3 with a restore on new servers, the takeover of an older setup, and the alarm."""

import re

import pytest
from contract import built
from contract.releases import LATEST
from framework.systemd_host import ADMIN

from .services import S3_KEY, S3_SECRET, s3

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]


def keys(secret):
    return f"AWS_ACCESS_KEY_ID={S3_KEY} AWS_SECRET_ACCESS_KEY={secret} "


def test_encrypted_backups_in_s3_restore_every_row_when_both_servers_are_lost(site):
    site.install("--tls")
    with s3(site) as options:
        words = f"set-up-backups s3://backups/orders --encrypt {options}"
        assert "set the variables AWS_ACCESS_KEY_ID" in site.run(words, status=1)
        assert "The cluster is unchanged" in site.run(words, status=1, prefix=keys("wrong"))
        (kept,) = re.findall(
            r"(\S+)/pgbackrest.conf has the new passphrase", site.run(words, 3, prefix=keys(S3_SECRET))
        )
        site.run(words)
        site.assert_well()
        (passphrase,) = re.findall("cipher-pass=(.*)", site.operator.run(f"cat {kept}/pgbackrest.conf", ADMIN))
        public = site.witness.run("pg-witness dcs list /; pg-witness dcs get config") + site.pg1.run("journalctl")
        assert S3_SECRET not in public and passphrase not in public

        # A successor with --tls gets a certificate, and the settings of S3. The passwords in the backup are then outdated.
        replace = site.replace_server(site.standby(), "new", 14)
        assert "--ca-key" in site.run(replace, status=1)
        site.run(f"{replace} --ca-key orders/ca.key")
        site.switch_over()
        site.assert_well()
        site.writer.stop()
        site.primary().run("runuser -u postgres -- env -C / pgbackrest --stanza=orders check")

        for host in site.hosts.values():
            host.cut_power()
        site.pg1, site.pg2, site.witness = (site.add_host(*it) for it in (("a", 21), ("b", 22), ("witness2", 23)))
        site.servers = [site.pg1, site.pg2]
        site.operator.run("mv orders orders.lost", ADMIN)
        site.run(site.install_words() + " --tls")
        for file in site.operator.path(f"/home/{ADMIN}/{kept}").iterdir():
            site.pg1.write(f"/root/{file.name}", file.read_text())
        site.follow("recovery.md", "Restoring the data directory")
        site.follow("backups.md", "Restoring without the servers")
        site.follow("recovery.md", "Resetting the system ID")
        site.writer.tell([it.address for it in site.servers])
        site.writer.start()
        site.run(words)
        site.assert_well()


def test_setup_of_the_last_release_is_taken_over_and_stopped_backups_raise_an_alarm(site):
    site.install()
    for server in site.servers:
        server.run("mount -t tmpfs -o mode=777 tmpfs /mnt/backup")
    assert "/mnt/backup is not shared with" in site.run("set-up-backups /mnt/backup", status=1)
    page = (built.source(LATEST) / "src/manual/backups.md").read_text().split("## Setting up pgBackRest")[1]
    old_setup = re.findall(r"(?s)\n3\. .*?\n\n(.*?)\n\n4\. ", page)[0]
    for server in site.servers:
        server.run(f'umount /mnt/backup; mkdir -p /etc/cron.d; eval "$(pg-witness env)"\n{old_setup}')
        server.run("sed -i s/retention-full=7/retention-full=30/ /etc/pgbackrest.conf")
    site.pg1.run("runuser -u postgres -- env -C / pgbackrest --stanza=orders --no-online stanza-create")

    assert "The last 30 are kept" in site.run("set-up-backups /mnt/backup")
    for server in site.servers:
        assert not server.path("/etc/cron.d/pgbackrest").exists()
        assert server.run("systemctl is-active pg-witness-backup.timer") == "active"

    primary, standby = site.primary(), site.standby()
    age = "ALTER ROLE postgres SET pg_witness_archive.backup_time = "
    site.sql(primary, f"SELECT '{age}' || extract(epoch FROM now() - interval '37 h')::bigint \\gexec")
    site.await_status_of(site.witness, "No backup has succeeded for over 36 hours")
    site.await_status_of(primary, "Last backup: 37 h ago")
    assert re.search(r"backup_age_seconds\S* 133\d{3}\n", primary.run("curl -s 127.0.0.1:8272/metrics"))
    site.servers = [standby, primary]
    site.follow("backups.md", "Monitoring the backups")
    assert "it takes no backup" in standby.run("journalctl --sync; journalctl -u pg-witness-backup")
    site.servers = [primary, standby]
    site.follow("backups.md", "Monitoring the backups")
    site.assert_well()
