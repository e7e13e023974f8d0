"""The manual's runbooks for changing a host, a major upgrade and a restore, executed from its own lines.
The functions here carry out the steps that the manual gives as prose."""

import json

import pytest
import yaml
from framework import clock, paths
from framework.patroni import judgement, layouts
from framework.patroni.administration import password_runbook
from framework.patroni.cluster import await_that
from framework.patroni.failover_time import first_commit
from framework.patroni.host import DATA_DIR, PATRONI_CONFIG, WITNESS_CONFIG
from framework.patroni.installation import assert_haproxy_config_is_unchanged, copy_companions
from framework.patroni.named import NAMED, WithTls
from framework.patroni.proxies import Proxies, reconfigure_haproxy
from framework.patroni.runbook import CommandFailed, Runbook
from framework.patroni.scenario import scenario

BOTH_SETUPS = ["etcd3", "raft"]
NEW_ADDRESS = "10.0.4.1"
AS_POSTGRES = f"cd /tmp && runuser -u postgres -- {paths.POSTGRES_BIN}"


def dcs(member, words):
    return member.host.shell(f"pg-witness dcs {words}").stdout.strip()


def dynamic_configuration(s):
    return json.loads(dcs(s.witness, "get config"))


def copy(path, new, primary):
    text = primary.host.path(path).read_text()
    return text.replace(primary.name, new.name).replace(primary.machine.address, new.machine.address)


def copy_patronis_file(new, primary):
    patroni = yaml.safe_load(copy(PATRONI_CONFIG, new, primary))
    del patroni["bootstrap"]
    new.host.install(PATRONI_CONFIG, yaml.safe_dump(patroni), "postgres")
    copy_companions(primary, new)


def prepare_new_data_node(s, new, primary):
    """Follows "Preparing a new server"."""
    copy_patronis_file(new, primary)
    if new.store:
        new.host.install(WITNESS_CONFIG, copy(WITNESS_CONFIG, new, primary), new.account)
    for member in s.members.values():
        partners = [other.raft_address for other in s.members.values() if other is not member]
        program = member.store
        if not program:
            member.update("raft", partner_addrs=partners)
            continue
        s.edit(member, lambda config, partners=partners: config["clusters"][0].update(partner_addrs=partners))
        if member is not new:
            program.stop()
            program.start()
            await_that(member.votes, 60, s.describe)


def fail_over_to(s, new):
    """Shows that the new data node can become the primary, and that the old one can replicate from it."""
    new.application.start()
    s.application.await_writes(3)
    old = s.await_well()
    if len(s.nodes) == 2:
        old.crash()
        assert s.await_failover(old) is new
        old.start()
    else:
        # Patroni switches over only to a synchronous standby.
        s.configure({"synchronous_node_count": 2})
        await_that(lambda: s.view(old).get(new.name) == "sync_standby", 60, s.describe)
        s.switch_over(old, new)


@scenario(dcs=BOTH_SETUPS, raft_leader="standby", address=["new address", "same address"])
def test_runbook_replace_data_node(s, address):
    primary, old = s.primary(), s.standby()
    before = json.dumps(dynamic_configuration(s))
    book = Runbook(s, "manual-setup.md", "Replacing a server by hand")
    old.crash()
    is_moved = address == "new address"
    new = s.add_server("new", 14 if is_moved else int(old.machine.address.rpartition(".")[2]), replaces=old)
    book.hosts["pg2"], book.words[NEW_ADDRESS] = new, new.machine.address
    book.run(through=3)
    prepare_new_data_node(s, new, primary)
    s.watch()
    book.run()
    book.report()
    s.await_unchanged(primary)
    assert dynamic_configuration(s) == json.loads(before.replace(old.machine.address, new.machine.address))
    fail_over_to(s, new)


@scenario(layout="generated", dcs="raft")
@scenario(layout="generated", production=True)
@scenario(layout="converted", formed=False, addons=(Proxies,))
def test_runbook_add_data_node(s, layout):
    if layout == "converted":
        layouts.start_converted(s)
    primary, before = s.primary(), dynamic_configuration(s)
    if primary.store:
        assert_haproxy_config_is_unchanged(s, primary)
    book = Runbook(s, "maintenance.md", "Adding a server")
    new = s.add_server("pg3", 14)
    book.hosts["pg3"], book.words[NEW_ADDRESS] = new, new.machine.address
    if layout == "converted":
        book.words["replicator"] = "patroni_replication"
        primary.host.shell(f"tar -cPf {s.folder}/configuration.tar {layouts.CONFIGURATION}")
        new.host.shell(f"umask 022; tar -xPf {s.folder}/configuration.tar")
    book.run(through=2)
    prepare_new_data_node(s, new, primary)
    s.watch()
    book.run()
    book.report()
    s.await_unchanged(primary)
    after = dynamic_configuration(s)
    del after["postgresql"]["pg_hba"][:2]
    kept = after["postgresql"]["parameters"].pop("wal_keep_size")
    assert s.query(primary, f"SELECT pg_size_bytes('{kept}') - pg_size_bytes(current_setting('max_wal_size'))") == "0"
    before["postgresql"]["parameters"].pop("wal_keep_size", None)
    assert after == before
    if layout == "converted":
        reconfigure_haproxy(s)
    fail_over_to(s, new)
    if layout == "converted":
        first_commit(s.proxied, new, clock.now())


@scenario(dcs=BOTH_SETUPS)
def test_runbook_witness_address(s):
    primary = s.primary()
    book = Runbook(s, "maintenance.md", "Changing the address")
    s.witness.machine.move(19)
    s.edit(s.witness, lambda config: config["clusters"][0].update(self_addr=s.witness.raft_address))
    book.run()
    s.watch()
    book.report()
    s.await_unchanged(primary)


@scenario(dcs="raft")
def test_runbook_password_changes_only_its_key(s):
    primary, standby, new = s.primary(), s.standby(), "f" * 48
    expected = {node: node.settings() for node in s.nodes.values()}
    mistyped = password_runbook(s, "replicator", new)
    mistyped.words["KEY"] = "postgresql.authentication.replicator.password"
    with pytest.raises(CommandFailed, match="has no key"):
        mistyped.run(through=1)
    password_runbook(s, "replicator", new).run(through=3)
    for node, settings in expected.items():
        settings["postgresql"]["authentication"]["replication"]["password"] = new
        assert node.settings() == settings
    s.await_unchanged(primary)
    # The old primary needs the new password to rejoin.
    s.switch_over(primary, standby)
    judgement.streaming(s)


def rows(s, node):
    return set(s.query(node, "SELECT client, id FROM writes").splitlines())


def restart_history(s):
    """The timelines of the old database mean nothing in the new one, so the final checks cover only later writes."""
    running = [application for application in s.applications() if application.process]
    for application in running:
        application.stop()
        application.drop_judged()
    s.query(s.await_well(), "TRUNCATE writes")
    for application in running:
        application.start()


def reset_system_id(s, book):
    for steps, with_raft in (([1, 2], [1]), ([3], [2]), ([4, 5, 6], [])):
        book.follow_link("recovery.md", "Resetting the system ID", steps)
        if s.options.dcs == "raft":
            book.follow_link("raft-setup.md", "Resetting the system ID with raft", with_raft)


def raise_timeline(s):
    """Two switchovers fill the key `history`, which then prevents the promotion of a server on timeline 1."""
    first, second = s.primary(), s.standby()
    for old, new in ((first, second), (second, first)):
        s.switch_over(old, new)
        judgement.streaming(s)


@scenario(dcs=BOTH_SETUPS, backup=["dump", "base backup"])
def test_runbook_restore(s, backup):
    """The backup is restored on the standby, which the key `sync` may not name as the leader."""
    target, before, saved = s.standby(), dynamic_configuration(s), rows(s, s.primary())
    judgement.streaming(s)
    if backup == "dump":
        target.host.shell(f"{AS_POSTGRES}/pg_dumpall -f /var/lib/postgresql/backup")
    else:
        target.host.shell(f"{AS_POSTGRES}/pg_basebackup -c fast -D /var/lib/postgresql/backup")
        raise_timeline(s)
    s.query(s.primary(), "CREATE TABLE after_the_backup ()")
    book = Runbook(
        s,
        "recovery.md",
        "Restoring the data directory",
        hosts={"pg1": target, "pg2": s.primary(), "witness": s.witness},
    )
    book.run()

    pg_ctl = f"{AS_POSTGRES}/pg_ctl -D {DATA_DIR} -l /var/lib/postgresql/restore.log -o '-c listen_addresses='"
    if backup == "dump":
        target.host.shell(
            f"{AS_POSTGRES}/initdb --no-sync --data-checksums -E UTF8 {DATA_DIR} && {pg_ctl} start && "
            f"{AS_POSTGRES}/psql -f /var/lib/postgresql/backup && {pg_ctl} stop"
        )
        target.patroni.start()
        await_that(lambda: target.patroni.died, 90, s.describe)
        assert f"system ID mismatch, node {target.name} belongs to a different cluster" in target.log.read_text()
    else:
        target.host.shell(
            f"mv -T /var/lib/postgresql/backup {DATA_DIR} && rm {DATA_DIR}/standby.signal && "
            f"{pg_ctl} start && {pg_ctl} stop"
        )

    reset_system_id(s, book)
    book.report()
    assert s.await_well() is target
    assert dynamic_configuration(s) == before
    for node in s.nodes.values():
        assert saved <= rows(s, node) and s.query(node, "SELECT to_regclass('after_the_backup')") == ""
    restart_history(s)


def use_dcs_command_on_each_host(s):
    primary = s.primary()
    for member in s.members.values():
        assert dcs(member, "get leader") == primary.name
        keys = {key["key"].rpartition("/stereo/")[2]: key for key in json.loads(dcs(member, "list --json"))["keys"]}
        assert {"config", "sync", "members/pg1", "members/pg2"} <= set(keys) and keys["leader"]["ttl-s"] == s.timing[
            "ttl"
        ]
        assert member.host.shell("pg-witness dcs delete leader", check=False).returncode == 2
        assert dcs(member, "delete initialize").endswith(keys["initialize"]["value"])
        # The primary's Patroni notices the deletion, and writes the key again.
        await_that(lambda member=member: dcs(member, "get --if-exists initialize"), 30, s.describe)
    s.await_unchanged(primary)


@scenario(dcs=BOTH_SETUPS)
def test_dcs_command(s):
    use_dcs_command_on_each_host(s)


@scenario(**NAMED, addons=(WithTls,))
def test_dcs_command_with_tls(s):
    use_dcs_command_on_each_host(s)
    assert_haproxy_config_is_unchanged(s, s.standby())


@scenario(dcs=BOTH_SETUPS)
def test_raft_transfer_command(s):
    """Patroni keeps its primary through fifteen transfers of Raft leadership."""
    primary, members = s.primary(), list(s.members.values())
    leader = s.members[s.await_raft(*s.members)]
    for _ in range(15):
        target = members[(members.index(leader) + 1) % 3]
        s.witness.host.shell(f"pg-witness raft transfer {leader.raft_address} {target.raft_address}")
        assert s.ask(target, "status")["state"] == 2, s.describe()
        leader = target
        s.application.await_writes(10)
    s.await_unchanged(primary)
    assert primary.demotions() == 0
