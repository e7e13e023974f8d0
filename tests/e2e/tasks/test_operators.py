"""The printed steps, two operators at once, ssh's own checks, a read replica, and an abandoned change of passwords."""

import re
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest
from framework.process import await_that
from framework.systemd_host import ADMIN

from .site import TASKS, press_ctrl_c, runs

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]


def printed_steps(site, machine, words):
    """Runs `--print`, copies each directory to its host, and returns each place with its command."""
    output = machine.run(f"pg-witness cluster {words} --print")
    (directory,) = re.findall(r"Created the directory (\S+),", output)
    for name, host in site.hosts.items():
        if (source := machine.path(f"/root/{directory}/orders-{name}")).exists():
            shutil.copy(site.package, source)
            shutil.move(source, host.path("/root"))
    return re.findall(r"(?m)^On (the [a-z ]+|\w+)\b.*\n    (sh .*)", output)


def perform(site, steps):
    """Each step for a role is first tried on the wrong server."""
    for place, command in steps:
        if place.startswith("the "):
            wrong, right = site.servers if place != "the primary" else reversed(site.servers)
            assert "This step is for the other server" in wrong.attempt(command).stdout
            right.run(command)
        else:
            site.hosts[place].run(command)


def test_printed_steps_perform_a_task_and_refuse_a_wrong_host_or_order(site):
    steps = printed_steps(site, site.operator, site.install_words() + " --os debian-13")
    shutil.copytree(site.pg1.path("/root/orders-pg1"), site.pg2.path("/root/orders-pg1"))
    assert "lacks the address" in site.pg2.attempt(steps[0][1]).stdout
    perform(site, steps[:3])
    assert not site.pg1.path("/root/orders-pg1").exists()
    assert "first run the step check-host" in site.pg1.attempt(f"sh {TASKS}/orders/task.sh install").stdout
    perform(site, steps[3:])
    site.start_writer()

    site.await_sync()
    site.servers = [site.primary(), site.standby()]
    before, steps = site.passwords(), printed_steps(site, site.pg2, "change-passwords")
    perform(site, steps)
    site.assert_well()
    assert not site.passwords() & before

    steps = printed_steps(site, site.pg1, site.allow_version_18())
    stop = steps.index(("the standby", f"sh {TASKS}/orders/task.sh stop-standby"))
    perform(site, steps[:stop])
    assert "first run the step stop-standby" in site.servers[0].attempt(steps[stop + 1][1]).stdout
    perform(site, steps[stop : stop + 1])
    assert "this server keeps its data" in site.servers[1].attempt(steps[stop + 2][1]).stdout
    primary, standby = site.servers
    with ThreadPoolExecutor() as pool:
        attempt = pool.submit(primary.attempt, steps[stop + 1][1])
        await_that(lambda: runs(primary, "--link"), 120, "pg_upgrade", every_s=0.01)
        standby.run("systemctl start patroni")
        assert "Patroni has been started on the standby" in attempt.result().stdout
    assert "Version 17 is running again" in attempt.result().stdout
    standby.run("systemctl stop patroni")
    perform(site, steps[stop + 1 :])
    site.assert_well()


def add_replica(site):
    """Follows the manual for a replica with Patroni."""
    replica, primary = site.add_host("pg3", 14), site.primary()
    site.servers = [primary, site.standby()]
    words = {"10.0.1.1": site.pg1.address, "10.0.2.1": site.pg2.address, "10.0.4.1": replica.address}
    page, heading = "read-replicas.md", "A replica with Patroni"
    site.follow("maintenance.md", "Adding a server", [2], words)
    assert "would lock that host out" in site.run("change-passwords", status=1)
    site.follow(page, heading, [2], words)
    for name in ("etcd3.crt", "etcd3.key"):
        shutil.copy(primary.path(f"/root/{name}"), site.servers[1].path("/root"))
    site.follow(page, heading, [3], words)
    shutil.copy(primary.path("/usr/bin/pg-witness"), replica.path("/usr/bin"))
    replica.run("systemctl stop patroni")
    primary.run("tar -cf /mnt/backup/files.tar /etc/patroni /etc/systemd/system/patroni.service.d")
    replica.run(
        f"""tar -C / -xf /mnt/backup/files.tar; systemctl daemon-reload
        pg-witness config remove /etc/patroni/config.yml bootstrap
        pg-witness config replace /etc/patroni/config.yml {primary.address}={replica.address}
        pg-witness config set /etc/patroni/config.yml name=pg3 tags.nofailover=true tags.nosync=true \\
            etcd3.hosts={site.pg1.address}:2379,{site.pg2.address}:2379
        systemctl enable --now patroni"""
    )
    await_that(lambda: re.search("pg3.*streaming", primary.run("patronictl list")), 120, site.describe, every_s=1)
    return replica


def test_passwords_change_with_two_operators_a_replica_and_an_abandonment(site):
    known_hosts = site.operator.path(f"/home/{ADMIN}/.ssh/known_hosts")
    keys = known_hosts.read_text()
    known_hosts.write_text(keys.rpartition(site.witness.address)[0])
    assert "Host key verification failed" in site.run(site.install_words(), status=1)
    known_hosts.write_text(keys)
    declined = site.operator.attempt(f"echo n | pg-witness cluster {site.install_words()} --packages dist", ADMIN)
    assert "nothing was changed" in declined.stdout and not site.pg1.path(TASKS).exists()
    site.install()

    # The operator's configuration forwards the agent to every host.
    site.operator.write(f"/home/{ADMIN}/.ssh/config", "ForwardAgent yes\n", ADMIN)
    site.witness.write("/etc/ssh/sshrc", 'echo "agent: $SSH_AUTH_SOCK" >> /var/tmp/logins\n')
    desk = site.add_operator("desk", 4)
    first = site.start_until("change-passwords", lambda step: step[3].startswith("Change the"), "ssh-agent ")
    site.run(f"change-passwords --server {site.pg2.address}", operator=desk)
    assert "another command has taken over" in first.communicate()[0]
    assert set(site.witness.path("/var/tmp/logins").read_text().splitlines()) == {"agent: "}
    site.assert_well()

    # Only the primary has the new passwords.
    before, primary = site.passwords(), site.primary()
    command = site.start_until("change-passwords", lambda step: step[3].startswith("Change the"))
    await_that(lambda: runs(primary, "etcd3.password"), 60, "the step", every_s=0.01)
    press_ctrl_c(command)
    assert site.run("abandon").count("This member has the new passwords") == 2
    assert len(site.passwords()) == 6 and len(site.passwords() & before) == 1
    site.switch_over()
    site.assert_well()

    replica = add_replica(site)
    site.run("change-passwords")
    replica.run("systemctl restart patroni")
    await_that(
        lambda: re.search("pg3.*streaming", replica.run("patronictl -c /etc/patroni/config.yml list")),
        120,
        site.describe,
        every_s=1,
    )
    assert "disable Patroni on the replica pg3" in site.run("upgrade 18", status=1)
    site.assert_well()
