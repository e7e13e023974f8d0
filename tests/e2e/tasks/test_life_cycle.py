"""All tasks in the life of one cluster, under writes: undisturbed, with Ctrl-C in each step, and with power cuts."""

import pytest
from framework import clock
from framework.process import await_that
from framework.systemd_host import ADMIN

from .services import TOKEN, receiver
from .site import TASKS, documented, runs

pytestmark = [pytest.mark.long, pytest.mark.timeout(2400)]


def words_of(site, start):
    command = documented("src/manual/getting-started.md", f"pg-witness cluster {start}")
    return site.addressed(command).removeprefix("pg-witness cluster ").partition(" --server")[0]


def version(site):
    return {site.sql(it, "SHOW server_version_num")[:2] for it in site.servers}


def assert_no_trace(site, secrets):
    """The witness and the operator have none of the servers' passwords, and neither has a log or the DCS."""
    texts = [it.run("journalctl -o cat") for it in site.hosts.values() if it.is_on]
    texts.append(site.witness.run("pg-witness dcs list /; grep -rha . /root /home /var/lib/pg-witness*"))
    texts.append(site.operator.run(f"grep -rhI . /home/{ADMIN} /tmp"))
    assert not [it for it in secrets if any(it in text for text in texts)]


def restored_rows(site):
    """Restores the archive beside the standby, with the first steps for a dropped table."""
    primary = site.primary()
    site.servers.sort(key=lambda it: it is not primary)
    time = site.sql(primary, "SELECT now()")
    site.writer.await_writes(3)
    site.follow("backups.md", "Recovering a dropped table", [1, 2, 3], {"2026-03-01 14:30:00+00": time})
    rows = site.servers[1].run("runuser -u postgres -- env -C / psql -p 5499 -Atc 'SELECT id FROM writes' app")
    site.follow("backups.md", "Recovering a dropped table", [6])
    return set(map(int, rows.split()))


def test_empty_hosts_get_every_task_with_one_command(empty_site, record_property):
    site = empty_site

    def timed(name, words, stops=False):
        site.await_sync()
        began = clock.now()
        if stops:
            site.run(words, status=3)
        output = site.run(words)
        record_property(f"{name}_s", site.gap_s(began))
        print(f"without writes: {name} {site.gap_s(began)} s")
        site.assert_well()
        return output

    site.install()
    site.assert_well()
    assert site.operator.run("ls orders", ADMIN).split() == ["cluster.crt", "haproxy.cfg"]
    timed("backups", words_of(site, "set-up-backups"))
    site.await_status("Last backup:")
    with receiver(site) as requests:
        timed("notifications", words_of(site, "set-up-notifications"))
        assert (site.witness.address, f"Bearer {TOKEN}") in requests

        first, key = site.passwords(), site.pg1.path("/etc/patroni/cluster.key").read_text()
        timed("passwords_and_key", "change-passwords --key", stops=True)
        second = site.passwords()
        assert len(first) == len(second) == 6 and not first & second
        assert key not in {it.path("/etc/patroni/cluster.key").read_text() for it in site.servers}

        # The only backup is from the lost primary.
        words = site.replace_server(site.primary(), "new", 14)
        began = clock.now()
        assert "keeps the cluster's key, and the credentials of the backups" in site.run(words)
        print(f"without writes: server {site.gap_s(began)} s")
        site.assert_well()
        assert not site.passwords() & second
        site.switch_over()
        site.await_sync()
        acknowledged = {it.id for it in site.writer.acknowledged()}
        assert acknowledged <= restored_rows(site)

        site.witness.cut_power()
        site.await_disconnected(site.witness)
        site.witness = site.add_host("witness2", 15)
        began = clock.now()
        site.run(f"replace witness={site.witness.address}")
        print(f"without writes: witness {site.gap_s(began)} s")
        site.assert_well()
        assert (site.witness.address, f"Bearer {TOKEN}") in requests

    timed("upgrade", site.allow_version_18())
    assert version(site) == {"18"}
    assert site.sql(site.primary(), "SELECT count(*) > 0 FROM pg_stats WHERE tablename = 'writes'", "app") == "t"
    assert "18" in site.standby().run("runuser -u postgres -- env -C / pgbackrest info").partition("db (current)")[2]
    raft = site.primary().run("pg-witness config get /etc/pg-witness/config clusters.0.password")
    assert_no_trace(site, (first | second | site.passwords()) - {raft})


def test_each_task_continues_after_ctrl_c_in_each_step(site):
    site.run_interrupted(site.install_words())
    site.start_writer()
    site.run_interrupted("set-up-backups /mnt/backup --encrypt")
    site.assert_well()
    before = site.passwords()
    site.run_interrupted("change-passwords --key")
    site.assert_well()
    assert not site.passwords() & before
    site.run_interrupted(site.replace_server(site.standby(), "new", 14))
    site.assert_well()
    site.run_interrupted(site.allow_version_18())
    site.assert_well()
    assert version(site) == {"18"}


def test_each_task_continues_from_another_machine_after_a_power_cut(site):
    other = site.add_operator("desk", 4)

    def cut(words, title, victim, argument="--in-unit", fails_over=False):
        """Cuts the power of `victim` once the command has reached that step, and a process there has this argument."""
        command = site.start_until(words, lambda step: step[3].startswith(title))
        await_that(lambda: runs(victim, argument), 120, f"{argument} on {victim}", every_s=0.01)
        victim.cut_power()
        output = command.communicate()[0]
        print(output)
        assert command.returncode == 1 and f"({victim.address})" in output and "repeat the command" in output
        if fails_over:
            assert site.primary() is not victim
        victim.power_on()
        site.run(words, operator=other)

    cut(site.install_words(), "Install: pg2", site.pg2, "prepare")
    site.start_writer()
    site.await_sync()
    # The restart switches over, so the present standby takes the backup.
    cut("set-up-backups /mnt/backup", "Take a backup", site.standby(), "backup")
    site.assert_well()

    # The new primary has the new passwords only in its roles, and the old one must be rewound.
    site.await_sync()
    before, primary = site.passwords(), site.primary()
    cut("change-passwords", "Change the passwords of the roles", primary, "etcd3.password", fails_over=True)
    site.assert_well()
    assert not site.passwords() & before

    words = site.replace_server(site.standby(), "new", 14)
    cut(words, "Install: ", site.servers[1])
    site.assert_well()

    # The standby is stopped, and pg_upgrade has begun.
    site.await_sync()
    cut(site.allow_version_18(), "Stop the database", site.primary(), "pg_restore")
    site.assert_well()
    assert version(site) == {"18"} and not any(site.pg1.path(TASKS).glob("*"))
