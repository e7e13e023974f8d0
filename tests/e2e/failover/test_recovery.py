"""The loss of quorum, and the runbooks of the manual's page `recovery`, executed from its own lines."""

import json
import re

import pytest
from framework import clock
from framework.patroni.cluster import await_that
from framework.patroni.host import DATABASE_DISK, SCOPE, STORE_DIR
from framework.patroni.installation import HAPROXY_CONFIG
from framework.patroni.options import RELEASES
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import rotate, scenario

PAGE = "recovery.md"
#: The time from the first command within which writes must resume.
WRITES_S = 60


def _status(member):
    return json.loads(member.host.shell("pg-witness status --json", check=False).stdout)["status"]["clusters"][0]


def _lose_state(member):
    """Cuts the power of a host, which returns with an empty Raft state."""
    member.crash()
    member.host.shell(f"find {STORE_DIR} -mindepth 1 -delete")


def _await_started(s, *members):
    await_that(lambda: all(isinstance(s.ask(member, "status"), dict) for member in members), 30, s.describe)


def _await_advice(s, member, survivor):
    """Waits until the status of `member` suggests a recovery on `survivor`."""
    def is_suggested():
        action = _status(member)["failover"]["action"] or {}
        hosts = [] if member is survivor else [survivor.raft_address]
        return action.get("name") == "recover" and action["arguments"] == [SCOPE, *hosts]

    await_that(is_suggested, 60, lambda: str(_status(member)["failover"]), every_s=1)


def _await_read_only(s, node):
    await_that(lambda: s.roles()[node.name] != "primary", 90, s.describe)


def _await_primary(s, node):
    def leads():
        for other in s.nodes.values():
            other.supervise()
        return s.primary() is node

    await_that(leads, 120, s.describe)


def _change_configuration(s):
    """Returns a dynamic configuration that differs from the one in Patroni's file."""
    s.patronictl("edit-config", "--force", "-s", "maximum_lag_on_syncnode=123456789")
    return s.patronictl("show-config")


def _finish(s, book, primary, configuration, speed_limit):
    figures = book.report()
    assert s.primary() is primary, s.describe()
    assert s.patronictl("show-config") == configuration
    speed_limit("writes_s", figures["writes_s"], WRITES_S)


@pytest.mark.timed
@scenario(others=["return", "are rebuilt"])
def test_sole_survivor(s, others, speed_limit):
    primary, standby, configuration = s.primary(), s.standby(), _change_configuration(s)
    book, returning = (Runbook(s, PAGE, heading) for heading in ("Loss of quorum", "When an old member returns"))
    refused = primary.host.shell(f"pg-witness recover {SCOPE}", check=False)
    assert refused.returncode == 1 and "a quorum exists" in refused.stderr, refused
    for member in (standby, s.witness):
        member.crash() if others == "return" else _lose_state(member)
    _await_read_only(s, primary)
    _await_advice(s, primary, primary)
    shown = book.run(through=1)
    assert f"Last known primary of {SCOPE}: {primary.name}." in shown and "Nothing was changed" in shown, shown
    assert re.search(rf"{primary.name} +\w+ +1 +[0-9A-F]+/[0-9A-F]+", shown), shown
    book.run()
    _await_primary(s, primary)
    s.application.await_writes(3)
    standby.start()
    s.witness.start()
    if others == "return":
        def is_reported():
            notes = [note for note in _status(primary)["notes"] if note["reason"] == "old-member"]
            return len(notes) == 2 and all(_status(it)["raft"]["reason"] == "replaced" for it in (standby, s.witness))

        await_that(is_reported, 60, s.describe, every_s=1)
        standby.patroni.stop()
        returning.run()
    _finish(s, book, primary, configuration, speed_limit)


@scenario(production=True)
def test_recovery_after_a_temporary_table_has_blocked_the_demotion(s):
    primary, lost = s.primary(), (s.standby(), s.witness)
    book, abort = (Runbook(s, PAGE, heading) for heading in ("Loss of quorum", "If PostgreSQL does not finish its shutdown"))
    session = await_that(lambda: s.query(primary, "SELECT pid FROM pg_stat_activity WHERE application_name = 'monitoring' "
                                                  "AND query LIKE 'INSERT%'"), 30, "the monitoring session")
    for member in lost:
        _lose_state(member)
    _await_read_only(s, primary)
    book.run()
    assert primary.postgres.child("waiting for") == int(session)
    abort.run()
    _await_primary(s, primary)
    for member in lost:
        member.start()
    book.report()


CONFLICTING_ADVICE = pytest.mark.xfail(
    raises=pytest.RaisesExc(AssertionError, match="rebuild the Raft group from the state of this host"),
    reason="a surviving Raft leader copies its log to the rebuilt hosts, and several then suggest a recovery on themselves")


@pytest.mark.timed
@scenario(survivor=["primary", "standby"], raft_leader="witness")
@scenario(survivor="standby", raft_leader="standby", marks=(CONFLICTING_ADVICE,))
def test_two_hosts_rebuilt(s, survivor, speed_limit):
    primary, survivor, configuration = s.primary(), s.in_role(survivor), _change_configuration(s)
    book = Runbook(s, PAGE, "Loss of quorum", {"pg1": survivor}, {"--primary pg1": f"--primary {primary.name}"})
    lost = [member for member in s.members.values() if member is not survivor]
    for member in lost:
        _lose_state(member)
    _await_read_only(s, survivor)
    for member in lost:
        member.start()
    _await_started(s, *lost)
    for member in s.members.values():
        _await_advice(s, member, survivor)
    book.run()
    _finish(s, book, primary, configuration, speed_limit)


@scenario(mode=True, tier="default")
@scenario(mode="quorum")
@scenario(mode=[True, False], patroni=rotate(*RELEASES))
def test_stale_standby_starts_first(s, mode):
    """The standby's host has the only state, whose `sync` key predates the primary's last commits."""
    primary, standby = s.primary(), s.standby()
    s.configure({"synchronous_mode": mode})
    book = Runbook(s, PAGE, "Loss of quorum", {"pg1": standby}, {"--primary pg1": f"--primary {primary.name}"})
    await_that(lambda: f"synchronous_mode: {str(mode).lower()}" in standby.host.shell(
        "patronictl -c /etc/patroni/config.yml show-config").stdout, 30, s.describe)
    standby.crash()
    s.application.await_writes(100)
    _lose_state(primary)
    _lose_state(s.witness)
    standby.start()
    _await_started(s, standby)
    book.run()
    started = clock.now()

    def has_declined():
        standby.supervise()
        assert not s.observer.events("postgres", started, role="primary"), "the stale standby was promoted"
        # Patroni logs one of these in each leader race that it does not win.
        return len(re.findall("not the healthiest node|failing to obtain lock", standby.log.read_text())) >= before + 3

    before = len(re.findall("not the healthiest node|failing to obtain lock", standby.log.read_text()))
    await_that(has_declined, 90, s.describe, every_s=0.5)
    primary.start()
    s.witness.start()
    _await_primary(s, primary)
    s.configure({"synchronous_mode": True})
    book.report()


@scenario()
def test_manual_chooses_the_crashed_primary(s):
    """The primary commits alone and loses power. The only Raft state is that of the running, stale standby."""
    primary, standby = s.primary(), s.standby()
    choosing = Runbook(s, PAGE, "Choosing the primary")
    with standby.machine.partitioned([primary.machine, s.witness.machine], "drop"):
        await_that(lambda: s.query(primary, "SHOW synchronous_standby_names") == "", 60, s.describe, every_s=1)
        s.application.await_writes(100)
        _lose_state(primary)
        _lose_state(s.witness)
    for node in (primary, standby):
        shown = standby.host.shell(f"pg-witness recover --primary {node.name} {SCOPE}").stdout
        assert ("WARNING" in shown) == (node is standby), shown
    printed = re.findall(r"timeline: (\w+), lsn: (\w+)/(\w+)", choosing.run())
    of_primary, of_standby = ([int(number, 16) for number in end] for end in printed)
    assert of_primary > of_standby, printed
    book = Runbook(s, PAGE, "Loss of quorum", {"pg1": standby}, {"--primary pg1": f"--primary {primary.name}"})
    book.run()
    primary.start()
    s.witness.start()
    _await_primary(s, primary)
    book.report()


def _move_all(s):
    """Stops all hosts, with commits that only the primary has, and returns the runbook for their new addresses."""
    primary, standby = s.primary(), s.standby()
    book = Runbook(s, PAGE, "Moving to new addresses")
    standby.patroni.stop()
    s.application.await_writes(100)
    primary.patroni.stop()
    for member, last_byte, example in ((primary, 33, "10.9.1.1"), (standby, 31, "10.9.2.1"), (s.witness, 32, "10.9.3.9")):
        if member.store:
            member.store.stop()
        old = member.machine.address
        member.machine.move(last_byte)
        book.words[example] = member.machine.address
        s.outside.run("sed", "-i", rf"s/\b{old}\b/{member.machine.address}/", HAPROXY_CONFIG)
    s.haproxy.restart()
    for node in s.nodes.values():
        node.application.tell([node.machine.address])
    s.watch()
    return book


@pytest.mark.timed
@scenario(dcs=["etcd3", "raft"])
def test_moving_to_new_addresses(s, speed_limit):
    primary, standby, configuration = s.primary(), s.standby(), _change_configuration(s)
    for member, last_byte in ((primary, 33), (standby, 31), (s.witness, 32)):
        configuration = configuration.replace(member.machine.address, f"{s.network.subnet}.{last_byte}")
    empty_dcs = Runbook(s, PAGE, "Loss of quorum with raft")
    book = _move_all(s)
    book.run(through=4)
    if not primary.store:
        empty_dcs.run(through=5)
        book.commands += empty_dcs.commands
    book.run()
    _finish(s, book, primary, configuration, speed_limit)


@pytest.mark.timed
@scenario(dcs="raft")
def test_raft_state_lost(s, speed_limit):
    primary, standby, configuration = s.primary(), s.standby(), _change_configuration(s)
    book = Runbook(s, PAGE, "Loss of quorum with raft")
    await_that(lambda: "123456789" in (primary.postgres_data / "patroni.dynamic.json").read_text(), 30, s.describe)
    standby.patroni.stop()
    s.application.await_writes(100)
    _lose_state(s.witness)
    standby.host.shell(f"rm {DATABASE_DISK}/raft/*")
    s.witness.start()
    _await_read_only(s, primary)
    book.run()
    _finish(s, book, primary, configuration, speed_limit)
