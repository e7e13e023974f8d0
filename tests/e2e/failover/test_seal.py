"""Guarantee 15: whoever has the witness's files runs no command on a server, and obtains no password."""

import json
import shutil

from contract import built
from framework import clock, paths
from framework.certificates import Authority
from framework.patroni.administration import README, shell, status
from framework.patroni.cluster import await_that
from framework.patroni.forger import MARKER, assert_unharmed, forging, harmful_config, harmful_member, stored
from framework.patroni.host import SCOPE
from framework.patroni.installation import assert_haproxy_config_is_unchanged
from framework.patroni.named import WithTls
from framework.patroni.options import LIGHT, OLDEST
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario
from framework.patroni.wire import MockServer, readable, secrets_of

from .test_rolling_upgrade import PREVIOUS, change_to, install

SECRET = f"/etc/pg-witness/{SCOPE}.seal"
#: A longer Raft log is compacted, so that an absent member needs a snapshot.
LOG_ENTRIES_MAX = 1024


def await_hidden(node, key):
    await_that(
        lambda: f"/service/{SCOPE}/{key} " in status(node).partition("has been hidden")[2], 60, lambda: status(node)
    )


def await_enforced(s):
    def is_enforced(node):
        text = status(node, "--json")
        return text and "no-seal" not in text and "seal-not-enforced" not in text

    await_that(lambda: all(map(is_enforced, s.nodes.values())), 30, lambda: status(s.primary(), "-v"))


def assert_forgery_fails(s):
    with forging(s, {"config": harmful_config(s)}):
        for node in s.nodes.values():
            await_hidden(node, "config")
    assert is_restored(s)
    s.apply({"max_timelines_history": stored(s, "config").get("max_timelines_history", 100) + 1})
    assert_unharmed(s)


def is_restored(s):
    return await_that(lambda: "callbacks" not in stored(s, "config")["postgresql"], 20, s.describe)


def mock_on_the_witness(s, **options):
    """With `--tls`, the mock has the witness's own certificate."""
    own = [s.witness.host.path(f"/etc/pg-witness/server.{it}") for it in ("crt", "key")]
    mock = MockServer(s.witness.machine, own if own[0].exists() else Authority(s.folder).issue("mock"), **options)
    s.held.append(mock)
    return mock


def assert_no_server_has_connected(s, mock):
    assert not readable(secrets_of(s), mock.received)
    assert {address for address, _ in mock.connections} <= {s.witness.machine.address}, mock.connections


def lead_from_the_witness(s):
    own = "$(pg-witness config get /etc/pg-witness/config clusters.0.self_addr)"
    leader = "$(pg-witness raft members | awk '/leader/ { print $1 }')"
    transfer = f"pg-witness raft transfer {leader} {own}; pg-witness raft members | grep {own}.*leader"
    await_that(lambda: s.witness.host.shell(transfer, check=False).returncode == 0, 60, s.describe, every_s=1)


@scenario(**README, tier="default", raft_leader="primary")
@scenario(**LIGHT, addons=(WithTls,))
@scenario(**LIGHT, patroni=OLDEST, raft_leader="standby")
def test_forger_runs_no_command_and_receives_no_password(s):
    primary, standby, mock, member = s.primary(), s.standby(), mock_on_the_witness(s), harmful_member(s)
    lasting = {"config": harmful_config(s), "members/other": member, "failsafe": {"other": member["api_url"]}}
    with forging(s, {**lasting, f"members/{primary.name}": {**member, "role": "primary"}}):
        await_hidden(standby, f"members/{primary.name}")
        await_hidden(primary, "config")
        # The mark and the sync check read the primary's address in each cycle.
        s.endure(3 * s.timing["loop_wait"])
    s.await_well()

    lead_from_the_witness(s)
    standby.store.stop()
    with forging(s, lasting, padding=3 * LOG_ENTRIES_MAX):
        standby.store.start()
        await_that(lambda: "installing a snapshot from" in standby.store.log.read_text(), 60, s.describe)
        await_hidden(standby, "members/other")
        assert s.await_well() is primary
        primary.crash()
        s.await_failover(primary)
        for it in (standby, s.witness):
            it.crash()
        for it in s.members.values():
            it.start()
        s.await_well()
    assert is_restored(s)
    s.witness.host.shell("pg-witness dcs delete members/other")
    assert_unharmed(s)
    assert_no_server_has_connected(s, mock)


@scenario(**README, ends_degraded=True)
def test_forged_values_of_the_other_keys_run_no_command(s):
    mock, member = mock_on_the_witness(s), harmful_member(s)
    name = f"x'\"\narchive_command = 'touch {MARKER}' $(touch {MARKER})"
    standby = s.standby().name
    others = {**member, "name": name, "scope": SCOPE, "path": f"/service/{SCOPE}"}
    for values in (
        {
            "sync": {"leader": s.primary().name, "sync_standby": f"{standby},{name}"},
            "history": [[1, 2, name, name, name]],
        },
        {"status": {"optime": 1, "slots": {name: 1}, "retain_slots": [name]}, "failover": {"member": name}},
        {"leader": name, "members/": member, "../../pg-witness/recovery": others},
        {"leader": standby, "sync": {"leader": standby, "sync_standby": name}},
        {"initialize": name},
    ):
        with forging(s, values):
            s.endure(4 * s.timing["loop_wait"])
    assert_unharmed(s)
    assert_no_server_has_connected(s, mock)


@scenario(**README, data=["restored", "empty"], forged=["replaced", "deleted"])
def test_server_without_the_current_configuration_does_not_revert_it(s, data, forged):
    primary, standby = s.primary(), s.standby()
    cache = standby.postgres_data / "patroni.dynamic.json"
    backup, record = cache.read_text(), "host all nobody 192.0.2.1/32 reject"
    s.apply({"postgresql": {"pg_hba": [record, *stored(s, "config")["postgresql"]["pg_hba"]]}})
    current = stored(s, "config")
    with forging(s, {"config": harmful_config(s) if forged == "replaced" else None}):
        standby.stop()
        if data == "empty":
            shutil.rmtree(standby.postgres_data)
        else:
            cache.write_text(backup)
        standby.start()
        assert s.await_well() is primary
        primary.crash()
        s.await_failover(primary)
        assert (
            json.loads(cache.read_text()) == current and record in (standby.postgres_data / "pg_hba.conf").read_text()
        )
    await_that(
        lambda: s.witness.host.shell("pg-witness dcs get config", check=False).stdout and is_restored(s), 20, s.describe
    )
    assert stored(s, "config") == current
    primary.start()
    s.await_well()
    assert_unharmed(s)


@scenario(**LIGHT, addons=(WithTls,))
def test_check_config_does_not_log_in_on_the_witness(s):
    """Without the service, the command tries each partner. The witness's certificate is valid for its host."""
    standby, mock = s.standby(), mock_on_the_witness(s, asks_for_scram=True)
    standby.store.stop()
    standby.host.shell("pg-witness check-config --online", check=False)
    standby.store.start()
    assert b"write_check" in mock.received and b"SCRAM-SHA-256" not in mock.received


@scenario(**README)
def test_haproxy_config_ignores_forged_keys(s):
    with forging(s, {"config": harmful_config(s), "members/other": harmful_member(s)}):
        assert_haproxy_config_is_unchanged(s, s.primary())
    s.witness.host.shell("pg-witness dcs delete members/other")


def add_the_seal(s, hosts, first_step=1):
    """Follows "Adding the seal", and copies the secret as root."""
    book = Runbook(s, "manual-setup.md", "Adding the seal", hosts)
    book.skip(through=first_step - 1)
    book.run(through=1)
    source, target = book.hosts["pg1"], book.hosts["pg2"]
    target.host.install(SECRET, source.host.path(SECRET).read_text())
    assert "enforces the seal" in book.run()
    await_enforced(s)


@scenario(**README, production=True)
def test_hand_made_cluster_gets_the_seal_and_a_different_secret_is_repaired(s):
    primary, standby = s.primary(), s.standby()
    hosts = {"pg1": primary, "pg2": standby, "witness": s.witness}
    for command in (
        "pg-witness seal --accept-unsealed",
        f"rm {SECRET}; pkill -HUP -F /var/lib/pg-witness/{SCOPE}/lock",
    ):
        for node in s.nodes.values():
            shell(node, command)
    await_that(lambda: all("help adding-the-seal" in status(it, "-v") for it in s.nodes.values()), 30, s.describe)
    s.apply({"postgresql": {"parameters": {"work_mem": "5MB"}}})
    refused = s.witness.host.shell("pg-witness seal", check=False)
    assert refused.returncode == 1 and "run the command on the servers" in refused.stderr

    began = clock.now()
    for node in s.nodes.values():
        shell(node, "mv /etc/patroni/cluster.key /etc/patroni/elsewhere")
    # The command on the wrong host first gives that host a secret of its own.
    assert "Copy /etc/pg-witness" in shell(standby, "pg-witness seal")
    add_the_seal(s, hosts)
    for node in s.nodes.values():
        shell(node, "mv /etc/patroni/elsewhere /etc/patroni/cluster.key")
    assert not any("has been hidden" in status(it) for it in s.nodes.values())
    assert s.await_well() is primary and s.application.longest_silence_s(began) < s.timing["loop_wait"]
    assert_forgery_fails(s)

    standby.host.install(SECRET, "another" * 5, standby.account)
    standby.store.restart()
    await_hidden(primary, f"members/{standby.name}")
    assert "give it this server's file" in status(primary)
    add_the_seal(s, hosts, first_step=2)
    s.await_well()


@scenario(**README, downgraded=["primary", "standby"])
def test_downgrade_without_its_step_is_reported_and_repaired(s, downgraded):
    old = s.in_role(downgraded)
    other = s.other(old)
    install(old, built.program(PREVIOUS))
    old.store.restart()
    await_hidden(other, f"members/{old.name}")
    assert "run pg-witness seal --accept-unsealed on this one" in status(other)
    shell(other, "pg-witness seal --accept-unsealed")
    s.await_well()
    assert "does not enforce the seal" in status(other, "-v")

    # The server that has missed the step must not restore the configuration that it has retained.
    s.apply({"postgresql": {"parameters": {"work_mem": "5MB"}}})
    change_to(s, built.program(PREVIOUS), ["primary", "standby"])
    s.apply({"postgresql": {"parameters": {"work_mem": "6MB"}}})
    change_to(s, paths.pg_witness(), [downgraded])
    change_to(s, paths.pg_witness(), [{"primary": "standby", "standby": "primary"}[downgraded]])
    shell(other, "pg-witness seal")
    await_enforced(s)
    assert stored(s, "config")["postgresql"]["parameters"]["work_mem"] == "6MB"
    assert_forgery_fails(s)
