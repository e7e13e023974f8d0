"""The loss of quorum, and the runbooks of the manual's page `recovery`, executed from its own lines."""

import re

import pytest
from framework import clock
from framework.patroni import advice, faults, layouts
from framework.patroni.administration import await_redundancy, await_status, cut_power
from framework.patroni.advice import status as _status
from framework.patroni.cluster import await_that
from framework.patroni.host import DATABASE_DISK, SCOPE, STORE_DIR
from framework.patroni.installation import HAPROXY_CONFIG
from framework.patroni.named import NAMED, WithTlsAndAddresses
from framework.patroni.options import LIGHT, RELEASES
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import rotate, scenario

PAGE = "recovery.md"
#: The time from the first command within which writes must resume.
WRITES_S = 60


def _lose_state(member):
    """Cuts the power of a host, which returns with an empty Raft state."""
    member.crash()
    member.host.shell(f"find {STORE_DIR} -mindepth 1 -delete")


def _await_started(s, *members):
    await_that(lambda: all(isinstance(s.ask(member, "status"), dict) for member in members), 30, s.describe)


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
@scenario(survivor="primary", others="return", production=True, **LIGHT)
@scenario(survivor="standby", others="are rebuilt", production=True, **LIGHT)
def test_sole_survivor(s, survivor, others, speed_limit):
    primary, survivor, configuration = s.primary(), s.in_role(survivor), _change_configuration(s)
    other, events = s.other(survivor), survivor.host.path("/var/lib/pg-witness/events")
    notify = {"after": 10, "on_change": ['echo "$NOTIFY_EVENT" >> /var/lib/pg-witness/events']}
    s.edit(survivor, lambda config: config.update(notify=notify))
    book = Runbook(s, PAGE, "When an old member returns", {"pg1": survivor, "pg2": other, "witness": s.witness})
    refused = survivor.host.shell(f"pg-witness recover {SCOPE}", check=False)
    assert refused.returncode == 1 and "a quorum exists" in refused.stderr, refused
    survivor.store.restart()
    _await_well_after_restart(s)
    for member in (s.witness, other):
        member.crash() if others == "return" else _lose_state(member)
    await_that(
        lambda: events.exists() and "writes-down" in events.read_text(),
        90,
        lambda: _status(survivor)["writes"],
        every_s=1,
    )
    nagios = survivor.host.shell("pg-witness status --nagios", check=False)
    assert nagios.returncode == 2 and "From here" in nagios.stdout, nagios
    preview = advice.recover(book, survivor)
    assert f"Last known primary of {SCOPE}: {primary.name}." in preview, preview
    assert f"Is {survivor.name} the right server? Unknown." in preview and ("WARNING" in preview) == (
        survivor is not primary
    ), preview
    _await_primary(s, survivor)
    s.application.await_writes(3)
    other.start()
    s.witness.start()
    if others == "return":
        for member in (other, s.witness):
            advice.await_offer(member, "reset")
        book.run(through=3)
    book.skip()
    _finish(s, book, survivor, configuration, speed_limit)
    assert "An operator ran recover" in " ".join(survivor.host.shell("pg-witness history").stdout.split())


def _await_well_after_restart(s):
    await_that(
        lambda: all(it.host.shell("pg-witness status", check=False).returncode == 0 for it in s.members.values()),
        90,
        s.describe,
        every_s=1,
    )


@pytest.mark.timed
@scenario(production=True, **LIGHT)
def test_newest_state_is_on_the_witness(s, speed_limit):
    primary, configuration = s.primary(), _change_configuration(s)
    standby, book = advice.recover_from_the_witness(s)
    again = primary.host.shell(f"pg-witness recover --accept-loss {SCOPE}", check=False)
    assert again.returncode == 1 and "a quorum exists" in again.stderr, again
    advice.reset(book, s.witness)
    standby.start()
    _finish(s, book, primary, configuration, speed_limit)


@scenario(production=True, **LIGHT)
def test_reset_that_ends_the_quorum_is_undone(s):
    primary, standby, book = s.primary(), s.standby(), Runbook(s, PAGE, "Loss of quorum")
    assert "warning" not in advice.while_stopped(book, s.witness, f"pg-witness reset {SCOPE}")
    await_that(s.witness.votes, 60, s.describe)
    standby.crash()
    s.application.await_writes(3)
    warning = advice.while_stopped(book, s.witness, f"pg-witness reset {SCOPE}")
    assert "no quorum without this member" in warning, warning
    _await_started(s, s.witness)
    advice.while_stopped(book, s.witness, re.search(r"mv -f .*", warning)[0])
    await_that(s.witness.votes, 60, s.describe)
    _await_primary(s, primary)
    standby.start()
    book.skip()
    book.report()


@scenario(production=True)
def test_recovery_after_a_temporary_table_has_blocked_the_demotion(s):
    """The cluster is an older one, without `watch-shutdown`."""
    s.apply({"postgresql": {"before_stop": None}})
    primary, lost = s.primary(), (s.standby(), s.witness)
    book, abort = (
        Runbook(s, PAGE, heading) for heading in ("Loss of quorum", "If PostgreSQL does not finish its shutdown")
    )
    session = await_that(
        lambda: s.query(
            primary, "SELECT pid FROM pg_stat_activity WHERE application_name = 'monitoring' AND query LIKE 'INSERT%'"
        ),
        30,
        "the monitoring session",
    )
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


@pytest.mark.timed
@scenario(survivor=["primary", "standby"], raft_leader=rotate("witness", "standby"))
def test_two_hosts_rebuilt(s, survivor, speed_limit):
    primary, survivor, configuration = s.primary(), s.in_role(survivor), _change_configuration(s)
    book = Runbook(s, PAGE, "Loss of quorum")
    lost = [member for member in s.members.values() if member is not survivor]
    for member in lost:
        _lose_state(member)
    _await_read_only(s, survivor)
    for member in lost:
        member.start()
    _await_started(s, *lost)
    advice.recover(book, primary)
    if survivor is not primary:
        advice.reset(book, survivor)
    book.skip()
    _finish(s, book, primary, configuration, speed_limit)


@scenario(mode=True, tier="default")
@scenario(mode="quorum")
@scenario(mode=[True, False], patroni=rotate(*RELEASES))
def test_stale_standby_starts_first(s, mode):
    """The standby's host has the only state, whose `sync` key predates the primary's last commits."""
    primary, standby = s.primary(), s.standby()
    s.configure({"synchronous_mode": mode})
    book = Runbook(
        s, PAGE, "Loss of quorum", {"pg1": standby}, {"--accept-loss": f"--accept-loss --primary {primary.name}"}
    )
    await_that(
        lambda: (
            f"synchronous_mode: {str(mode).lower()}"
            in standby.host.shell("patronictl -c /etc/patroni/config.yml show-config").stdout
        ),
        30,
        s.describe,
    )
    standby.crash()
    s.application.await_writes(100)
    _lose_state(primary)
    _lose_state(s.witness)
    standby.start()
    _await_started(s, standby)
    assert f"Patroni on {primary.name} does not respond" in " ".join(book.run().split())
    started = clock.now()

    def has_declined():
        standby.supervise()
        assert not s.observer.events("postgres", started, role="primary"), "the stale standby was promoted"
        # Patroni logs one of these in each leader race that it does not win.
        return len(re.findall("not the healthiest node|failing to obtain lock", standby.log.read_text())) >= before + 3

    before = len(re.findall("not the healthiest node|failing to obtain lock", standby.log.read_text()))
    await_that(has_declined, 90, s.describe, every_s=0.5)
    assert f"recover allows only {primary.name}" in _status(standby)["failover"]["sentence"]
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
    shown = standby.host.shell(f"pg-witness recover {SCOPE}").stdout
    assert f"WARNING: {primary.name} was the last known primary" in shown, shown
    printed = re.findall(r"timeline: (\w+), lsn: (\w+)/(\w+)", choosing.run())
    of_primary, of_standby = ([int(number, 16) for number in end] for end in printed)
    assert of_primary > of_standby, printed
    book = Runbook(s, PAGE, "Loss of quorum", {"pg1": primary})
    primary.start()
    _await_started(s, primary)
    assert "WARNING" not in book.run()
    s.witness.start()
    _await_primary(s, primary)
    advice.reset(book, standby)
    book.report()


@scenario(production=True, dynamic={"failsafe_mode": False}, raft_leader=["primary", "standby"], **LIGHT)
def test_recovery_on_the_stale_standby_is_refused(s):
    """Both servers run, and only the standby's host has a Raft state. If it was the Raft leader, it has expired the
    primary's member key in that state."""
    primary, standby, book = s.primary(), s.standby(), Runbook(s, PAGE, "Loss of quorum")
    with standby.machine.partitioned([primary.machine, s.witness.machine], "drop"):
        await_that(lambda: s.query(primary, "SHOW synchronous_standby_names") == "", 60, s.describe, every_s=1)
        s.application.await_writes(5)
        _lose_state(s.witness)
        advice.while_stopped(book, primary, f"pg-witness reset {SCOPE}")
        primary.store.stop()
        advice.await_role(s, primary, "standby")
        # The standby would otherwise catch up by streaming from the demoted primary.
        primary.machine.close_port(5432, standby.machine, "reject")
    primary.store.start()
    advice.await_offer(standby, "recover")
    refused = standby.host.shell(f"pg-witness recover --accept-loss {SCOPE}", check=False)
    assert refused.returncode == 1 and f"No. {primary.name} is ahead" in refused.stdout, refused
    assert f"Is {primary.name} the right server? Yes." in advice.recover(book, primary)
    primary.machine.unblock()
    _await_primary(s, primary)
    s.witness.start()
    advice.reset(book, standby)
    book.skip()
    book.report()


def _move_all(s):
    """Stops all hosts, with commits that only the primary has, and returns the runbook for their new addresses."""
    primary, standby = s.primary(), s.standby()
    book = Runbook(s, PAGE, "Moving to new addresses")
    standby.patroni.stop()
    s.application.await_writes(100)
    primary.patroni.stop()
    for member, last_byte, example in (
        (primary, 33, "10.9.1.1"),
        (standby, 31, "10.9.2.1"),
        (s.witness, 32, "10.9.3.9"),
    ):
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
@scenario(layout="generated", dcs=["etcd3", "raft"])
@scenario(layout="converted", formed=False)
def test_moving_to_new_addresses(s, speed_limit, layout):
    if layout == "converted":
        layouts.start_converted(s)
    primary, standby, configuration = s.primary(), s.standby(), _change_configuration(s)
    for member, last_byte in ((primary, 33), (standby, 31), (s.witness, 32)):
        configuration = configuration.replace(member.machine.address, f"{s.network.subnet}.{last_byte}")
    empty_dcs = Runbook(s, "raft-setup.md", "Loss of quorum with raft")
    book = _move_all(s)
    book.run(through=3)
    if not primary.store:
        book.skip(through=4)
        empty_dcs.run(through=5)
        book.commands += empty_dcs.commands
    book.run()
    _finish(s, book, primary, configuration, speed_limit)


@scenario(**LIGHT, formed=False)
def test_converted_cluster_has_failsafe_mode_and_a_failover_at_its_new_addresses(s):
    """Both need TLS between the servers, whose certificate names no address."""
    layouts.start_converted(s)
    book = _move_all(s)
    book.run()
    book.report()
    primary = s.primary()
    demotions = primary.demotions()
    with faults.DCS_STOPPED(s, primary):
        s.endure(120)
    assert s.await_well() is primary and primary.demotions() == demotions
    old = cut_power(s)
    await_redundancy(s)
    assert "pg_rewind exit code=0" in old.log.read_text()


@scenario(**NAMED, addons=(WithTlsAndAddresses,), certificates=["renewed", "forgotten"])
def test_cluster_with_tls_has_a_failover_at_its_new_addresses(s, certificates):
    book = _move_all(s)

    def renew():
        renewal = Runbook(s, "maintenance.md", "Renewing the certificates", book.hosts)
        for name, member in s.members.items():
            renewal.hosts |= {"CA_HOST": member, "HOST": member}
            renewal.words |= {
                "-o pg-witness": f"-o {member.account}",
                "orders": str(s.generated),
                "10.0.1.1": member.machine.address,
                **{it: f"{s.generated}/{name}/{it}" for it in ("server.crt", "server.key")},
            }
            renewal.follow_link("maintenance.md", "Renewing the certificates", [1, 2] if member is s.witness else None)

    book.run(through=3)
    if certificates == "renewed":
        renew()
    book.run()
    if certificates == "forgotten":
        await_that(lambda: "does not match host name" in book.hosts["pg2"].log.read_text(), 90, s.describe)
        await_status(s, "certificate is for")
        renew()
    book.report()
    old = cut_power(s)
    await_redundancy(s)
    assert "pg_rewind exit code=0" in old.log.read_text()


@pytest.mark.timed
@scenario(dcs="raft")
def test_raft_state_lost(s, speed_limit):
    primary, standby, configuration = s.primary(), s.standby(), _change_configuration(s)
    book = Runbook(s, "raft-setup.md", "Loss of quorum with raft")
    await_that(lambda: "123456789" in (primary.postgres_data / "patroni.dynamic.json").read_text(), 30, s.describe)
    standby.patroni.stop()
    s.application.await_writes(100)
    _lose_state(s.witness)
    standby.host.shell(f"rm {DATABASE_DISK}/raft/*")
    s.witness.start()
    _await_read_only(s, primary)
    book.run()
    _finish(s, book, primary, configuration, speed_limit)


@scenario(dcs="raft", **LIGHT)
def test_returning_witness_leaves_the_sole_survivor_alone(s):
    lost, survivor = s.primary(), s.standby()
    hosts = {"pg1": survivor, "pg2": lost, "witness": s.witness}
    book, partners = Runbook(s, "raft-setup.md", "Loss of quorum with raft", hosts), s.partners(survivor)
    for member in (s.witness, lost):
        member.crash()
    book.run(through=1)
    survivor.update("raft", partner_addrs=[])
    book.skip(through=3)
    book.run(through=5)
    logged = len(survivor.log.read_text())
    s.witness.start()
    advice.await_offer(s.witness, "reset")
    assert s.member_set(survivor) == {survivor.raft_address}
    advice.reset(book, s.witness)
    await_that(s.witness.votes, 60, s.describe)
    assert "Error communicating with DCS" not in survivor.log.read_text()[logged:]
    survivor.update("raft", partner_addrs=partners)
    lost.machine.plug()
    book.run()
    book.report()
