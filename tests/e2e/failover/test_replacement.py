"""The new Raft password with which a replacement shuts out the old host."""

import re

from framework import clock
from framework.patroni import replacement, services
from framework.patroni.administration import await_status, status
from framework.patroni.cluster import await_that
from framework.patroni.failover_time import first_commit
from framework.patroni.host import WITNESS_CONFIG
from framework.patroni.options import LIGHT
from framework.patroni.scenario import scenario

RECOMMENDED = {**LIGHT, "fast_failover": True, "stall_failover": True}


def assert_shut_out(s, old, survivor):
    """The new host is down, so its name and its place are free."""
    end = clock.now() + s.timing["ttl"] + 10

    def has_passed():
        if old.name != "witness":
            old.supervise()
            assert (
                old.host.shell("runuser -u postgres -- psql -XAtc 'SELECT pg_is_in_recovery()'", check=False).stdout
                != "f\n"
            )
        members = survivor.host.shell("pg-witness raft members").stdout
        assert not re.search(rf"(?m)^{old.raft_address} +connected", members) and members.count(":2222") == 3, members
        return clock.now() > end

    await_that(has_passed, 120, "the keys of the new host to expire", every_s=2)
    assert f"members/{old.name}" not in survivor.host.shell("pg-witness dcs list").stdout
    assert survivor.host.shell("pg-witness dcs get leader").stdout.strip() == survivor.name


@scenario(**RECOMMENDED, role=["primary", "standby", "witness"], address=["same", "new"])
def test_old_host_stays_out(s, role, address):
    old = s.in_role(role)
    survivor = s.standby() if role == "primary" else s.primary()
    await_status(s, "Yes")
    old.isolate("unplug")
    await_that(
        lambda: "replace-a-host" in survivor.host.shell("pg-witness status", check=False).stdout,
        90,
        s.describe,
        every_s=1,
    )
    new, directory = replacement.replace(s, old, is_moved=address == "new")
    began = clock.now()
    assert all(map(replacement.is_reported, s.members.values()))
    assert "WARNING" in survivor.host.shell("pg-witness status --nagios", check=False).stdout
    replacement.change_password(s, directory)
    replacement.assert_only_the_new_password_works(s, directory)
    assert s.await_well() is survivor and s.proxied.longest_silence_s(began) < 3
    assert all(map(s.has_commit_guard, s.nodes.values()))

    if role != "witness":
        # The leader key has the old server's name when that server returns.
        s.switch_over(survivor, new)
        first_commit(s.proxied, new, clock.now())
        await_status(s, r"Yes\..*\(in sync\)")
    new.crash()
    await_that(lambda: "not connected" in survivor.host.shell("pg-witness raft members").stdout, 60, s.describe)
    old.rejoin()
    replacement.forget_neighbours(s)
    assert_shut_out(s, old, survivor)
    old.crash()
    old.start()
    assert_shut_out(s, old, survivor)
    old.crash()
    replacement.forget_neighbours(s)
    new.start()


@scenario(**RECOMMENDED)
def test_host_that_died_in_its_maintenance_delays_nothing_and_is_named_if_it_returns(s):
    old, survivor = s.standby(), s.primary()
    await_status(s, "Yes")
    services.run(s, old, "pg-witness maintain --reboot")
    old.isolate("unplug")
    await_that(lambda: "has been down" in status(survivor), 90, s.describe, every_s=1)
    replacement.replace(s, old, is_moved=True)
    old.rejoin()
    old.store.start()
    await_that(
        lambda: f"If {old.raft_address} is the old host" in status(survivor), 90, lambda: status(survivor), every_s=1
    )
    assert "List the members in partner_addrs" not in status(survivor)


def end_the_overlap(s, node, is_real):
    """A restart has the effect of the hour's end, and also closes the connections."""
    if not is_real:
        return node.store.restart()
    await_that(
        lambda: "old password is no longer accepted" in (node.folder / "store.log").read_text(),
        3700,
        "the hour",
        every_s=5,
    )
    node.machine.run("ss", "--kill", "--tcp", "sport = 2222 or dport = 2222", capture_output=True)


@scenario(**RECOMMENDED, changed=["standby", "both servers"])
def test_interrupted_change_costs_only_redundancy(s, changed, pytestconfig):
    """With `--soak-minutes 60`, the test waits for the real hour."""
    primary, standby = s.primary(), s.standby()
    s.witness.crash()
    _, directory = replacement.replace(s, s.witness, is_moved=False)
    script, began = f"sh {directory}/password.sh", clock.now()

    def assert_refused(member, option, words):
        before = member.host.path(WITNESS_CONFIG).read_text()
        done = services.attempt(s, member, f"{script} {option}")
        assert (
            done.returncode == 1 and words in done.stderr and member.host.path(WITNESS_CONFIG).read_text() == before
        ), done

    s.witness.stop()
    assert_refused(standby, "", "three of three")
    s.witness.start()
    await_status(s, "Yes")
    assert_refused(primary, "", f"{standby.raft_address} still has the old")
    assert_refused(standby, "--restart", "without an option")
    trace = s.folder / "trace.log"
    # The final checks find a password in this list of all commands.
    services.run(s, standby, f"strace -Dfqq -s 9999 -e trace=execve -o {trace} {script} >/dev/null 2>&1")
    assert_refused(s.witness, "", f"{primary.raft_address} still has the old")
    assert_refused(standby, "--restart", "still has the old")
    if changed == "both servers":
        services.run(s, primary, script)
    for node in [standby] if changed == "standby" else [standby, primary]:
        end_the_overlap(s, node, pytestconfig.getoption("--soak-minutes") >= 60)
    await_that(
        lambda: "without redundancy" in primary.host.shell("pg-witness status", check=False).stdout,
        90,
        s.describe,
        every_s=1,
    )
    s.endure(s.timing["ttl"] + 5)

    replacement.change_password(s, directory)
    replacement.assert_only_the_new_password_works(s, directory)
    assert s.await_well() is primary and not s.was_demoted() and s.proxied.longest_silence_s(began) < 3


@scenario(**RECOMMENDED)
def test_alarm_ends_only_with_the_last_restart_by_hand(s):
    primary, old = s.primary(), s.standby()
    old.crash()
    new, _ = replacement.replace(s, old, is_moved=False)
    hosts = (new, primary, s.witness)
    assert "run password.sh on the standby" in " ".join(services.run(s, primary, "pg-witness status").split())
    for member in hosts:
        file = member.host.path(WITNESS_CONFIG)
        file.write_text(file.read_text().replace(s.password, 'with \\" and \\\\ in it'))
        services.run(s, member, "systemctl reload pg-witness")
        await_that(lambda it=member: "Raft password changed" in it.store.log.read_text(), 60, s.describe)
    s.secrets.add(s.password)
    s.password = 'with " and \\ in it'
    for member in hosts:
        assert all(map(replacement.is_reported, hosts))
        services.run(s, member, "pg-witness maintain --keep-patroni -- systemctl restart pg-witness")
    replacement.await_finished(s)

    # The end is permanent, although the successor now starts without a member.
    s.witness.crash()
    new.store.restart()
    await_that(new.votes, 60, s.describe)
    assert not replacement.is_reported(new)
    # The script finds a password that JSON escapes.
    _, directory = replacement.replace(s, s.witness, is_moved=False)
    replacement.change_password(s, directory)
    replacement.assert_only_the_new_password_works(s, directory)
