"""The manual's Juju hook, with the real program and stand-ins for Juju and systemctl."""

import json
import socket

import pytest
from framework import utility
from framework.network import Network
from framework.process import await_that
from framework.raft.harness import LIMIT_S, Cluster

from e2e.raft.juju_unit import UID, Unit

pytestmark = [pytest.mark.ours, pytest.mark.long]

PASSWORD = 'a "password" with $igns'
#: Addresses of the unit's own namespace where nothing listens: connections are refused at once.
ABSENT = ["127.0.0.11", "127.0.0.12"]


@pytest.fixture
def network():
    with Network() as made:
        yield made


@pytest.fixture
def unit(network, tmp_path):
    return Unit(tmp_path / "unit", network.machine("unit", 20))


def status(unit, address, password=PASSWORD):
    return utility.ask(address, ["status"], password, 2, unit.machine)


def members(node):
    prefix = "partner_node_status_server_"
    return {key.removeprefix(prefix) for key in node.utility("status") or {} if key.startswith(prefix)}


@pytest.mark.timeout(480)
def test_witness_joins_leaves_and_serves_a_recreated_group(network, unit, tmp_path):
    with Cluster(tmp_path, password=PASSWORD, network=network) as cluster:
        a, b = cluster.nodes

        def start_nodes():
            a.start(partners=[b.address])
            b.start(partners=[a.address])
            cluster.settle(cluster.nodes)
            # Node b fails at the end; as the leader, it cannot be replaced without the witness's vote.
            cluster.lead(b)

        def await_members(*witness):
            await_that(lambda: members(a) == {b.address, *witness}, LIMIT_S, unit.describe, every_s=0.2)

        def await_joined(address):
            """Waits until the witness has applied its own addition, which the data nodes commit without it."""
            await_members(address)
            cluster.must_write(a, "/joined", address)
            commit = a.status()["commit_idx"]
            await_that(
                lambda: (status(unit, address) or {}).get("last_applied", 0) >= commit,
                LIMIT_S,
                unit.describe,
                every_s=0.2,
            )

        def await_vote(times):
            await_that(lambda: unit.service_log().count("is a voter now") == times, LIMIT_S, unit.describe)

        start_nodes()
        unit.relate(7, [a.machine.address, b.machine.address], PASSWORD, port=5010)
        unit.hook("watcher-relation-changed", 7)
        assert unit.partner_address(7) == "10.77.0.20:2223"
        await_joined("10.77.0.20:2223")
        await_vote(1)

        unit.relation(7)["remote"]["disable-watcher"] = "True"
        unit.hook("watcher-relation-changed", 7)
        assert unit.relation(7)["app"]["raft-status"] == "disabled"
        assert unit.machine.pids() == []
        await_members()

        # With its former state, the witness would not vote in the new group.
        for node in cluster.nodes:
            node.kill()
            node.wipe()
        start_nodes()
        del unit.relation(7)["remote"]["disable-watcher"]
        unit.hook("watcher-relation-changed", 7)
        await_joined("10.77.0.20:2223")
        await_vote(2)

        unit.machine.move(21)
        unit.model["address"] = unit.machine.address
        unit.hook("config-changed")
        assert unit.partner_address(7) == "10.77.0.21:2223"
        await_joined("10.77.0.21:2223")

        b.kill()
        cluster.release()
        await_that(lambda: cluster.write(a, "/after", "failure") is True, LIMIT_S, unit.describe)

        unit.hook("watcher-relation-broken", 7)
        await_members()
        assert list(unit.clusters.iterdir()) == []


@pytest.mark.timeout(480)
def test_later_hook_removes_an_old_address_that_a_leaderless_group_kept(network, unit, tmp_path):
    with Cluster(tmp_path, password=PASSWORD, network=network) as cluster:
        a, b = cluster.nodes
        old, new = "10.77.0.20:2223", "10.77.0.22:2223"
        unit.relate(7, [a.machine.address, b.machine.address], PASSWORD, port=5010)
        a.start(partners=[b.address, old])
        b.start(partners=[a.address, old])
        unit.hook("watcher-relation-changed", 7)
        await_that(lambda: "is a voter now" in unit.service_log(), LIMIT_S, unit.describe)

        a.kill()
        b.kill()
        for host in (21, 22):
            unit.machine.move(host)
            unit.model["address"] = unit.machine.address
            unit.hook("config-changed")
        assert unit.partner_address(7) == new
        status_without_leader = unit.model["status"][0]

        a.start(partners=[b.address, old])
        b.start(partners=[a.address, old])
        cluster.settle(cluster.nodes)
        assert members(a) == {b.address, old}
        unit.hook("update-status")
        await_that(lambda: members(a) == {b.address, new}, LIMIT_S, unit.describe, every_s=0.2)
        assert (status_without_leader, unit.model["status"][0]) == ("waiting", "active")
        assert [file.name for file in unit.clusters.iterdir()] == ["juju-7.json"]


def test_old_addresses_exclude_the_current_one_and_end_with_the_relation(unit):
    unit.relate(1, ABSENT, PASSWORD)
    unit.hook("watcher-relation-changed", 1)
    for host in (21, 20):
        unit.machine.move(host)
        unit.model.update(address=unit.machine.address, log=[])
        unit.hook("config-changed")
    (attempt,) = unit.model["log"]
    assert "10.77.0.21:2223" in attempt
    unit.hook("watcher-relation-broken", 1)
    assert list(unit.clusters.iterdir()) == []


@pytest.mark.timeout(480)
def test_each_relation_keeps_its_own_port_and_password(unit):
    unit.relate(1, ABSENT, PASSWORD)
    unit.relate(2, ABSENT, "0123")
    with unit.machine.do(lambda: socket.create_server(("", 2224))):
        unit.hook("watcher-relation-changed", 2)
    first, second = "10.77.0.20:2223", "10.77.0.20:2225"
    assert (unit.partner_address(1), unit.partner_address(2)) == (first, second)
    assert status(unit, first) and status(unit, second, "0123")
    assert {(file.stat().st_uid, file.stat().st_mode & 0o777) for file in unit.clusters.iterdir()} == {(UID, 0o600)}
    service = unit.machine.pids()

    # Beside three data nodes the first relation is disabled, and its port stays reserved.
    unit.relation(1)["remote"]["raft-partner-addrs"] = json.dumps([*ABSENT, "127.0.0.13"])
    unit.model["secrets"]["secret:2"]["raft-password"] = "rotated"
    unit.relate(3, ABSENT, PASSWORD)
    unit.hook("secret-changed")
    assert unit.relation(1)["app"]["raft-status"] == "disabled" and status(unit, first) is None
    assert status(unit, second, "rotated")
    assert unit.partner_address(3) == "10.77.0.20:2224"

    unit.relation(1)["remote"]["raft-partner-addrs"] = json.dumps(ABSENT)
    unit.hook("watcher-relation-broken", 2)
    assert unit.partner_address(1) == first and status(unit, first)
    assert status(unit, second, "rotated") is None
    assert unit.machine.pids() == service
    assert unit.model["status"] == ["active", "clusters: 2 served, 0 disabled"]


def test_unusable_relations_do_not_affect_a_served_one(unit):
    unit.relate(1, ABSENT, PASSWORD).clear()
    unit.relate(2, ABSENT, PASSWORD)["raft-secret-id"] = "secret:not-granted"
    unit.relate(3, ABSENT, PASSWORD)["raft-partner-addrs"] = "["
    unit.relate(4, ABSENT, PASSWORD)["cluster-name"] = "not a name"
    unit.relate(5, [], PASSWORD)
    unit.relate(6, ABSENT, PASSWORD)
    unit.hook("watcher-relation-changed", 6)
    assert [unit.partner_address(number) for number in range(1, 7)] == [None] * 5 + ["10.77.0.20:2223"]
    assert unit.model["status"][0] == "waiting" and len(unit.model["log"]) == 5

    unit.model["relations"] = {"watcher:6": {**unit.relation(6), "unreadable": True}}
    unit.hook("update-status")
    assert [file.name for file in unit.clusters.iterdir()] == ["juju-6.json"]
    assert status(unit, "10.77.0.20:2223")


def test_repeated_hook_completes_a_failed_one(unit):
    def fail_and_repeat():
        unit.model["systemctl-fails"] = True
        unit.hook("watcher-relation-changed", 1, fails=True)
        unit.model["systemctl-fails"] = False
        unit.hook("watcher-relation-changed", 1)

    unit.relate(1, ABSENT, PASSWORD)
    fail_and_repeat()
    assert status(unit, unit.partner_address(1))
    unit.relation(1)["remote"]["disable-watcher"] = "True"
    fail_and_repeat()
    assert unit.relation(1)["app"]["raft-status"] == "disabled"
    assert unit.machine.pids() == [] and list(unit.clusters.iterdir()) == []


def test_second_unit_publishes_nothing(unit):
    unit.model["leader"] = False
    unit.relate(1, ABSENT, PASSWORD)
    unit.hook("watcher-relation-changed", 1)
    assert unit.relation(1)["unit"] == {} and list(unit.clusters.iterdir()) == []
    assert unit.model["status"][0] == "blocked"


def test_unit_without_leadership_serves_until_the_relation_is_removed(unit):
    unit.relate(1, ABSENT, PASSWORD)
    unit.hook("watcher-relation-changed", 1)
    unit.model["leader"] = False
    unit.hook("update-status")
    assert status(unit, unit.partner_address(1))
    unit.hook("watcher-relation-broken", 1)
    assert unit.machine.pids() == [] and list(unit.clusters.iterdir()) == []
