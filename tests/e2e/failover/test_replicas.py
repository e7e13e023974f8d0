"""A third server: the manual's read replicas, executed from its own lines, and the note about zones."""

import json

import pytest
from framework import clock, paths
from framework.patroni import faults, stalls
from framework.patroni.cluster import await_that
from framework.patroni.early_release import await_reason, releases
from framework.patroni.host import SCOPE
from framework.patroni.installation import assert_haproxy_config_is_unchanged
from framework.patroni.options import LIGHT, Addon
from framework.patroni.runbook import CommandFailed, Runbook, blocks
from framework.patroni.scenario import scenario
from framework.patroni.trial import await_yes
from framework.patroni.trouble import cluster, page, paste

from .test_lapses import RECOMMENDED, await_alarm
from .test_rewind_slot import MUCH_MB, write_wal
from .test_runbooks import NEW_ADDRESS, copy_patronis_file

#: Each value is above PostgreSQL's default, with which the replica could not start.
LIMITS = {
    "max_connections": 120,
    "max_worker_processes": 9,
    "max_wal_senders": 23,
    "max_prepared_transactions": 3,
    "max_locks_per_transaction": 140,
}


class RaisedLimits(Addon):
    def customize(self, patroni, node):
        patroni["bootstrap"]["dcs"]["postgresql"]["parameters"] |= LIMITS


class Replica:
    """A third host, which the cluster's own checks do not know."""

    def __init__(self, s):
        self.s, self.node = s, s.add_server("pg3", 14)
        del s.nodes["pg3"]
        # Debian's tools must not find or leave anything on the machine that runs the test.
        self.node.host.shell("rm -rf /etc/postgresql/*; mount -t tmpfs tmpfs /var/log")
        self.port = 5432
        self.hosts = {"pg1": s.primary(), "pg2": s.standby(), "pg3": self.node}

    def book(self, heading, file="read-replicas.md"):
        words = {
            NEW_ADDRESS: self.node.machine.address,
            "VERSION": str(paths.POSTGRES_MAJOR),
            "REPLICA_PASSWORD": "5f3a" * 12,
        }
        # All hosts of the test see these directories, so no file is copied.
        words |= {
            "install -m 644 cluster.crt": f"install -m 644 {self.s.generated}/pg1/cluster.crt",
            "openssl req": f"cd {self.s.folder}; openssl req",
            "install -o pg-witness": f"cd {self.s.folder}; install -o {self.node.account}",
        }
        return Runbook(self.s, file, heading, self.hosts, words)

    def sql(self, query, check=True):
        return self.node.host.shell(
            f"runuser -l postgres -c \"psql -p {self.port} -Atc '{query}' {self.s.database}\"", check
        ).stdout.strip()

    def await_current(self):
        self.s.application.await_writes(1)
        last = self.s.application.acknowledged()[-1]
        await_that(
            lambda: f"{last.client}|{last.id}" in self.sql("SELECT client, id FROM writes", check=False).split(),
            150,
            "the replica to have the last commit",
            every_s=2,
        )

    def copy_again(self):
        lines = blocks("read-replicas.md", "A replica without Patroni")[-1].lines
        return (
            self.node.host.shell("\n".join(lines).replace("VERSION", str(paths.POSTGRES_MAJOR)), check=False).returncode
            == 0
        )

    def start_with_patroni(self):
        self.book("Adding a server", "maintenance.md").run(through=2)
        book = self.book("A replica with Patroni")
        book.run(through=3)
        # The scenarios expect the former roles.
        self.s.switch_over(self.s.await_well(), self.hosts["pg1"])
        await_yes(self.s)
        copy_patronis_file(self.node, self.s.primary())
        book.run()
        self.await_current()

    def lose_main_site(self, heading):
        self.await_current()
        for member in self.s.members.values():
            member.crash()
        self.book(heading).run()
        self.sql("CREATE TABLE after_the_disaster ()")


@scenario(**RECOMMENDED | {"addons": (*RECOMMENDED["addons"], RaisedLimits)}, ends_degraded=True)
def test_replica_without_patroni(s):
    old, replica = s.primary(), Replica(s)
    # The package creates this instance.
    replica.node.host.shell(f"pg_createcluster --start {paths.POSTGRES_MAJOR} main")
    replica.port = 5433
    replica.book("A replica without Patroni").run()
    replica.await_current()
    assert {it: replica.sql(f"SHOW {it}") for it in LIMITS} == {it: str(value) for it, value in LIMITS.items()}
    await_reason(s, "armed")
    stalls.await_reason(s, "armed")
    began = clock.now()
    with faults.POWER_CUT(s, old):
        new = s.await_failover(old, limit_s=12)
        replica.await_current()
        s.seen = {"follows_s": round(clock.now() - began)}
    assert releases(s, began)

    # Only the replica receives the last WAL of this primary.
    s.await_well()
    await_reason(s, "armed")
    with new.machine.partitioned([old.machine, s.witness.machine, s.outside], "drop"):
        s.await_promotion(old)
    await_that(
        lambda: replica.node.host.shell("grep -r 'forked off' /var/log", check=False).stdout, 150, s.describe, every_s=2
    )
    await_that(replica.copy_again, 60, s.describe, every_s=2)
    s.await_well()

    wrong_host = replica.book("Promoting it")
    wrong_host.hosts["pg3"] = s.standby()
    with pytest.raises(CommandFailed, match="does not exist"):
        wrong_host.run()
    wrong_host.hosts["pg3"] = s.primary()
    with pytest.raises(CommandFailed, match="does not exist"):
        wrong_host.run()
    replica.lose_main_site("Promoting it")
    assert not replica.copy_again()
    replica.sql("TABLE after_the_disaster")
    plan = replica.node.host.shell(
        f"cd /var/lib && PGPORT={replica.port} pg-witness new-cluster next pg3={replica.node.machine.address} "
        "pg4=10.0.5.1 witness=10.0.6.1 --existing"
    )
    assert "/replica is unchanged" in plan.stdout


@scenario(**RECOMMENDED, ends_degraded=True)
def test_replica_with_patroni(s):
    old, replica = s.primary(), Replica(s)
    replica.start_with_patroni()
    wrong_host = replica.book("Promoting it without a DCS")
    wrong_host.hosts["pg3"] = s.standby()
    with pytest.raises(CommandFailed, match="grep"):
        wrong_host.run()
    assert len(s.member_set(s.witness)) == 3
    assert_haproxy_config_is_unchanged(s, old)
    await_alarm(s, "Fast failover and stall failover cannot act, because the cluster needs exactly two servers")
    with faults.UNPLUGGED(s, replica.node):
        old.crash()
        s.await_failover(old)
    replica.lose_main_site("Promoting it without a DCS")


@scenario(**LIGHT, ends_degraded=True)
def test_replica_that_was_ahead_is_rewound_long_after_a_checkpoint(s):
    """Patroni gives no permanent slot to a member with `nofailover`."""
    replica = Replica(s)
    replica.start_with_patroni()
    old, new = s.primary(), s.standby()
    s.query(old, "CHECKPOINT")
    write_wal(old, MUCH_MB)
    replica.await_current()
    others = [new.machine, s.witness.machine]
    with old.machine.partitioned(others, "drop"), replica.node.machine.partitioned(others, "drop"):
        s.await_failover(old)
    log = replica.node.log.read_text
    await_that(lambda: "pg_rewind exit code" in log(), 150, s.describe, every_s=2)
    assert "pg_rewind exit code=0" in log(), log()[-3000:]
    replica.await_current()


@scenario(**LIGHT, ends_degraded=True)
def test_commits_that_stay_in_one_zone(s):
    replica = Replica(s)
    replica.start_with_patroni()
    for node in replica.hosts.values():
        node.edit(tags={"zone": "west" if node is replica.node else "east"})
    s.patronictl("reload", "--force", SCOPE)

    def are_noted():
        return {"synchronous-zone" in json.dumps(cluster(s, it)["notes"]) for it in s.members.values()}

    await_that(lambda: are_noted() == {True}, 60, lambda: page(s, "status.txt"), every_s=1)
    paste(s, "patronictl edit-config")
    await_that(lambda: are_noted() == {False}, 60, lambda: page(s, "status.txt"), every_s=1)
    for node in s.nodes.values():
        node.patroni.kill()
        node.postgres.kill()
    await_that(lambda: replica.sql("SELECT pg_is_in_recovery()") == "f", 90, s.describe, every_s=2)
