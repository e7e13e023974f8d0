"""A running cluster without passwords raises an alarm, and gets them by the steps of the manual."""

import json
import re

from framework import clock, paths
from framework.patroni.administration import README, await_redundancy, await_status
from framework.patroni.advice import install_journalctl
from framework.patroni.cluster import await_that
from framework.patroni.host import PATRONI_CONFIG, SCOPE, STORE_DIR, WITNESS_CONFIG
from framework.patroni.options import Addon
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario

from e2e.failover.test_migration import is_open, migrate

HEADING = "Adding the missing passwords"
RAFT_PASSWORD, DCS_PASSWORD = "0123456789abcdef0123", "fedcba9876543210fedc"


class WithoutPasswords(Addon):
    """The files of an operator who has set neither password, and has therefore not protected them."""

    def install(self):
        drop_passwords(self.cluster)


def drop_passwords(s):
    s.password = None
    for member in s.members.values():
        if member.store:
            s.edit(member, remove_passwords)
    for node in s.nodes.values():
        if node.store:
            node.edit(etcd3=without_login(node.settings()["etcd3"]))
        else:
            node.edit(raft={key: value for key, value in node.settings()["raft"].items() if key != "password"})
        node.host.shell(f"chown root:root {PATRONI_CONFIG} && chmod 644 {PATRONI_CONFIG}")


def remove_passwords(config):
    (cluster,) = config["clusters"]
    del cluster["password"]
    if "etcd3" in cluster:
        cluster["etcd3"] = without_login(cluster["etcd3"])


def without_login(section):
    return {key: value for key, value in section.items() if key not in ("user", "username", "password")}


def await_alarms(s, *expected):
    def alarms(member):
        output = member.host.shell("pg-witness status --json", check=False).stdout
        notes = json.loads(output)["status"]["clusters"][0]["notes"]
        return {it["reason"] for it in notes if it["level"] == "alarm"}

    members = s.members.values()
    await_that(lambda: all(alarms(it) == set(expected) for it in members), 60, lambda: str([*map(alarms, members)]))


def runbook(s):
    """These hosts run pg-witness as root, and have no journal."""
    for node in s.nodes.values():
        install_journalctl(node)
    s.secrets.add(DCS_PASSWORD)
    words = {"RAFT_PASSWORD": RAFT_PASSWORD, "DCS_PASSWORD": DCS_PASSWORD, "chown pg-witness": "chown root"}
    return Runbook(s, "manual-setup.md", HEADING, words=words)


def assert_protected(s):
    await_alarms(s)
    assert not any(s.ask(member, "status") for member in s.members.values())
    s.password = RAFT_PASSWORD
    assert all(s.ask(member, "status") for member in s.members.values())
    for node in s.nodes.values():
        assert not is_open(node)
        for file in (PATRONI_CONFIG, WITNESS_CONFIG):
            assert "Permission denied" in node.host.shell(f"runuser -u nobody -- cat {file}", check=False).stderr
        for account in ("root", "postgres"):
            node.host.shell(f"runuser -u {account} -- /usr/local/bin/patronictl -c {PATRONI_CONFIG} list")


@scenario(**README, operator=["quick", "slow"])
def test_running_cluster_gets_its_passwords_and_keeps_its_primary(s, operator):
    # A new group does not form without them.
    drop_passwords(s)
    for member in s.members.values():
        member.store.stop()
    for member in s.members.values():
        member.store.start()
    await_status(s, r"Yes\. .*\(in sync\)")
    s.patronictl("reload", "--force", SCOPE)
    s.endure(s.timing["ttl"])
    primary, began = s.await_well(), clock.now()
    demotions = primary.demotions()
    await_alarms(s, "no-password", "store-no-password")
    nagios = s.witness.host.shell("pg-witness status --nagios", check=False)
    assert nagios.returncode == 1 and "no Raft password" in nagios.stdout, nagios
    assert all(map(is_open, s.nodes.values()))

    steps = runbook(s)
    steps.run(through=5)
    if operator == "slow":
        # The standby's member key expires.
        s.endure(2 * s.timing["ttl"])
    steps.run()
    s.endure(s.timing["ttl"])
    assert_protected(s)
    assert s.await_well() is primary and primary.demotions() == demotions
    assert s.proxied.longest_silence_s(began) < s.timing["loop_wait"]

    primary.crash()
    s.await_failover(primary)
    primary.start()
    await_redundancy(s)


@scenario(dcs="raft", addons=(WithoutPasswords,), observes_raft=False)
def test_migration_protects_the_files_and_ends_with_the_steps(s):
    primary, standby, witness = s.primary(), s.standby(), s.witness
    demotions = primary.demotions()
    # The witness of such a cluster usually has Patroni's format.
    example = (paths.ROOT / "image/debian/config.yml").read_text().replace("scope: main", f"scope: {SCOPE}")
    for address, member in {"10.0.1.1": primary, "10.0.2.1": standby, "10.0.3.9": witness}.items():
        example = example.replace(f"{address}:", f"{member.machine.address}:")
    witness.host.install(WITNESS_CONFIG, example.replace(STORE_DIR, f"{STORE_DIR}/{SCOPE}"), mode="644")
    witness.store.stop()
    witness.store.start()
    await_that(witness.votes, 60, s.describe)

    migrate(s, standby)
    s.await_following(standby)
    assert "no-password" not in re.findall(r'pg_witness_alarm\{.*reason="([\w-]+)"', standby.get("metrics"))
    last_line = migrate(s, primary).splitlines()[-1]
    s.patronictl("resume", "--wait")
    assert primary.host.shell(last_line).stdout.strip().splitlines()[0].endswith(HEADING)
    await_alarms(s, "no-password")

    steps = runbook(s)
    steps.skip(through=3)
    steps.run()
    assert_protected(s)
    assert s.await_well() is primary and primary.demotions() == demotions
    assert "adding-the-missing-passwords" not in migrate(s, primary)
