"""Ordinary faults of the README's cluster. An operator who follows only the first remedy of the status gets a Yes,
loses no commit, and copies no database that could have been kept."""

import ctypes
import os
import re
import signal
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

from framework import generated
from framework.patroni import faults, services
from framework.patroni.administration import await_redundancy, shell, sql, status
from framework.patroni.advice import Operator
from framework.patroni.cluster import await_that
from framework.patroni.host import DATA_DIR, PATRONI_CONFIG, SCOPE
from framework.patroni.node import POSTGRES_PORT, REST_PORT
from framework.patroni.options import LIGHT, Addon
from framework.patroni.scenario import scenario
from framework.patroni.trouble import cluster, page

from . import damage, mistakes
from .test_maintain import await_file, until
from .test_snapshots import CHECKPOINT_BYTES, WithoutMark, await_rewind, await_verdict, revert

PTRACE_ATTACH = 16
KEEPALIVE_S = 10
INVALID_RECORD = "host all all 10.0.4.0/24 scram-sha256"


@dataclass(frozen=True)
class Situation:
    """`stage` gets the cluster, the operator, the primary and the standby. The patterns may name these two servers."""

    name: str
    stage: Callable
    #: The first remedy on every host.
    first: str
    #: Words that no host may print with it.
    wrong: str = "Start Patroni|reinit|failover stereo"
    copies: int = 0
    options: dict = field(default_factory=dict)

    def __str__(self):
        return self.name


def slow_rewind(s, operator, primary, standby):
    """A slow link stands for gigabytes of WAL."""
    with faults.UNPLUGGED(s, primary):
        s.await_failover(primary)
        primary.crash()
    limit = f"tcp sport {POSTGRES_PORT} limit rate over 50 kbytes/second drop"
    primary.machine.run("nft", f"add rule inet cut any_in {limit}")
    primary.start()
    await_that(lambda: rewinds(primary), 90, s.describe)
    s.endure(s.timing["ttl"])
    assert rewinds(primary)


def long_rewind(s, operator, primary, standby):
    slow_rewind(s, operator, primary, standby)
    operator.await_advice("Wait while a rewind")
    assert "No error of Patroni or PostgreSQL" in status(primary), status(primary)
    operator.by_hand["A rewind is in progress on this host"] = lambda _: s.heal()


def fault_during_rewind(fault):
    def stage(s, operator, primary, standby):
        slow_rewind(s, operator, primary, standby)
        with fault(s, primary):
            s.heal()

    return stage


def power_cut_during_copy(s, operator, primary, standby):
    faults.write_wal(s, 30)
    standby.machine.run(
        "nft", f"add rule inet cut any_in tcp sport {POSTGRES_PORT} limit rate over 2 mbytes/second drop"
    )
    s.patronictl("reinit", "--force", SCOPE, standby.name)
    data = standby.host.path(DATA_DIR)
    await_that(lambda: (data / "backup_label").exists() and (data / "base").exists(), 60, s.describe, every_s=0.02)
    with faults.POWER_CUT(s, standby):
        s.heal()


def unreadable_key(s, operator, primary, standby):
    """Patroni needs the cluster's key for the switchover, so PostgreSQL gets its own copy."""
    primary.host.shell("cp /etc/patroni/cluster.key /etc/patroni/own.key")
    parameters = {**primary.settings()["postgresql"]["parameters"], "ssl_key_file": "/etc/patroni/own.key"}
    primary.update("postgresql", parameters=parameters)
    s.patronictl("reload", "--force", SCOPE, primary.name)
    await_that(lambda: "own.key" in (primary.postgres_data / "postgresql.conf").read_text(), 30, "the reload")
    s.patronictl("switchover", "--force")
    operator.by_hand["could not load private key"] = lambda _: primary.host.shell("chown postgres /etc/patroni/*.key")


def promoted_by_hand(s, operator, primary, standby):
    """Patroni demotes the server again, on a timeline that the primary does not have. The commits of a client
    that has found it writable are lost, as "What never to do" says."""
    standby.application.stop()
    s.apply({"postgresql": {"use_pg_rewind": False}})
    shell(standby, "runuser -u postgres -- $PGBIN/pg_ctl promote -D $PGDATA")


def no_synchronous_names(s, operator, primary, standby):
    reload = "SELECT pg_reload_conf()"
    sql(primary, "ALTER SYSTEM SET synchronous_standby_names = ''", reload)
    operator.by_hand["ALTER SYSTEM|postgresql.auto.conf"] = lambda _: sql(primary, "ALTER SYSTEM RESET ALL", reload)


def slow_disk(s, operator, primary, standby):
    """A stopped WAL receiver stands for one that waits for its disk."""
    s.held.append(slow := ExitStack())
    slow.enter_context(faults.RECEIVER_FROZEN(s, standby))
    operator.by_hand["[Ww]ait"] = lambda _: slow.close()


def wrong_mtu(s, operator, primary, standby):
    standby.machine.run("nft", f"add rule inet cut any_in tcp sport {POSTGRES_PORT} meta length > 1400 drop")
    faults.write_wal(s, 1)
    operator.by_hand["check-config --online"] = lambda _: s.heal()


def moved_by_dhcp(s, operator, primary, standby):
    s.held.append(moved := ExitStack())
    moved.enter_context(faults.ADDRESS_LOST(s, standby))
    standby.stop()
    standby.start()
    await_that(lambda: "Restore that address" in status(standby), 90, lambda: status(standby), every_s=1)
    operator.unaware.add(standby.name)
    operator.by_hand["check its address"] = lambda _: moved.close()


def rest_apis_fail(s, operator, primary, standby):
    """The connections from each server's own host fail too."""
    chain = f"chain in {{ type filter hook input priority 0; tcp dport {REST_PORT} reject with tcp reset; }}"
    for node in (primary, standby):
        node.machine.run("nft", f"table inet rest {{ {chain}; }}")
    await_that(lambda: "WARNING" in status(s.witness, "--nagios"), 90, lambda: status(s.witness), every_s=1)
    operator.by_hand["no firewall blocks"] = lambda _: [
        it.machine.run("nft", "delete table inet rest") for it in (primary, standby)
    ]


def last_primary_boots_last(s, operator, primary, standby):
    for member in (standby, primary, s.witness):
        member.stop()
    for member in (s.witness, standby):
        member.start()
    primary.store.start()
    primary.application.start()


def rewinds(node):
    return "pg_rewind" in node.host.shell(f"ps -o comm= -p {','.join(map(str, node.machine.pids()))}").stdout


def interrupted_rewind(fault, hangs):
    """A rewind `hangs` until its source has rebooted and answers a keepalive. The server never completes its start."""

    def stage(s, operator, primary, standby):
        slow_rewind(s, operator, primary, standby)
        with fault(s, standby):
            s.endure(s.timing["ttl"])
            primary.machine.unblock()
            if hangs:
                faults.forget_connections(standby, primary)
            assert ("pg_rewind exit code" not in primary.log.read_text()) == hangs
        s.application.await_writes(3, limit_s=120)
        await_that(lambda: "pg_rewind exit code" in primary.log.read_text(), KEEPALIVE_S + 15, s.describe)

    return stage


def scheduled_switchover(s, operator, primary, standby):
    tomorrow = (datetime.now(UTC) + timedelta(days=1)).isoformat(timespec="seconds")
    s.patronictl(
        "switchover", "--force", "--leader", primary.name, "--candidate", standby.name, "--scheduled", tomorrow
    )
    standby.patroni.stop()
    s.application.await_writes(10)
    primary.patroni.stop()
    standby.patroni.start()
    primary.patroni.start()


def fill_disks(s, operator, *nodes):
    fillers = {node.name: ExitStack() for node in nodes}
    s.held[:0] = fillers.values()
    for node in nodes:
        fillers[node.name].enter_context(faults.DISK_FULL(s, node))

    def free(found):
        for name in found[1].split(" and "):
            fillers[name].close()

    operator.by_hand[r"^Free space for PostgreSQL on ([\w ]+),"] = free


def both_disks_full(s, operator, primary, standby):
    fill_disks(s, operator, standby, primary)
    await_that(lambda: cluster(s)["writes"]["reason"] == "disk-full", 60, lambda: page(s, "status.txt"))
    # The applications need a new WAL segment, which stops PostgreSQL.
    message = "SELECT pg_logical_emit_message(false, '', repeat('x', 1000000)) FROM generate_series(1, 100)"
    primary.host.shell(f'runuser -u postgres -- psql -Xc "{message}"', check=False)
    await_that(lambda: "PANIC" in primary.log.read_text(), 60, s.describe)
    s.endure(s.timing["ttl"])


def primarys_disk_full(s, operator, primary, standby):
    fill_disks(s, operator, primary)


def standby_dies_beside_a_full_disk(s, operator, primary, standby):
    """Patroni removes the standby from the `sync` key, and fails to write `postgresql.conf`."""
    with faults.DISK_FULL(s, primary):
        standby.crash()
        await_that(lambda: "OSError: [Errno 28]" in primary.log.read_text(), 60, s.describe)
        await_that(lambda: "Assigning synchronous standby status to []" in primary.log.read_text(), 60, s.describe)
        s.endure(s.timing["loop_wait"])
    operator.unaware.add(standby.name)
    operator.by_hand = {f"^Start .* on {standby}": lambda _: (s.application.await_writes(3), standby.start())}


def primary_dies_in_a_pause(s, operator, primary, standby):
    s.patronictl("pause", "--wait")
    primary.crash()
    operator.unaware.add(primary.name)
    operator.by_hand = {
        "patronictl resume": lambda found: standby.host.shell(found[0]),
        f"^Start .* on {primary}": lambda _: primary.start(),
    }


def invalid_pg_hba(s, operator, primary, standby):
    records = s.configure({"loop_wait": s.timing["loop_wait"]})["postgresql"]["pg_hba"]
    s.apply({"postgresql": {"pg_hba": [*records, INVALID_RECORD]}})
    for node in (standby, primary):
        node.patroni.stop()
    for node in (primary, standby):
        node.patroni.start()

    def correct(found):
        node = s.nodes[found[1]]
        assert 'invalid authentication method "scram-sha256"' in node.log.read_text()
        patronictl = f"patronictl -c {PATRONI_CONFIG}"
        node.host.shell(
            f"{patronictl} show-config | sed s/scram-sha256/scram-sha-256/ | {patronictl} edit-config --force --replace -"
        )

    operator.by_hand[r"^Correct the error that PostgreSQL logs on (\w+)"] = correct


def shared_memory_removed(s, operator, primary, standby):
    """systemd-logind does this with `RemoveIPC` when a login session of `postgres` ends."""
    primary.host.shell("find /dev/shm -user postgres -delete")


def postmaster_stopped(s, operator, primary, standby):
    os.kill(primary.postgres.postmaster(), signal.SIGSTOP)


def postmaster_hangs(s, operator, primary, standby):
    """SIGCONT does not continue a traced process. Its tracer must reap it after a SIGKILL."""
    postmaster = primary.postgres.postmaster()
    if (tracer := os.fork()) == 0:
        signal.alarm(300)
        ctypes.CDLL(None).ptrace(PTRACE_ATTACH, postmaster, 0, 0)
        try:
            while os.WIFSTOPPED(os.waitpid(postmaster, 0)[1]):
                pass
        finally:
            os._exit(0)
    s.held.append(cleanup := ExitStack())
    cleanup.callback(os.waitpid, tracer, 0)
    cleanup.callback(os.kill, tracer, signal.SIGKILL)


class Dns(Addon):
    """The hosts files stand for DNS. No name server runs on the hosts."""

    def adjust_command(self, command):
        for name, address in self.cluster.first_addresses.items():
            command[command.index(f"{name}={address}")] = f"{name}={generated.host_name(name)}"

    def install(self):
        for host in self._hosts():
            host.install("/etc/resolv.conf", "nameserver 127.0.0.1\n", mode="644")
        self.serve(self.cluster.first_addresses)

    def serve(self, addresses):
        for host in self._hosts():
            host.install("/etc/hosts", "127.0.0.1 localhost\n" + generated.hosts_file(addresses), mode="644")

    def _hosts(self):
        return [self.cluster.client_host, *(member.host for member in self.cluster.members.values())]


def dns_down(s, operator, primary, standby):
    s.addon(Dns).serve({})
    operator.by_hand["^Repair DNS"] = lambda _: s.addon(Dns).serve(s.first_addresses)


def dns_silent(s, operator, primary, standby):
    """Each lookup times out. With glibc, those of `dns_down` fail at once. After a `ttl`, no host blames a REST API."""
    for member in s.members.values():
        member.machine.run(
            "nft", "table inet dns { chain in { type filter hook input priority 0; udp dport 53 drop; }; }"
        )
    dns_down(s, operator, primary, standby)
    s.endure(2 * s.timing["ttl"])
    serve = operator.by_hand["^Repair DNS"]

    def repair(found):
        for member in s.members.values():
            member.machine.run("nft", "flush table inet dns")
        serve(found)

    operator.by_hand["^Repair DNS"] = repair


def dns_and_primary_down(s, operator, primary, standby):
    dns_down(s, operator, primary, standby)
    primary.crash()
    operator.unaware.add(primary.name)
    operator.by_hand["^Repair DNS"] = lambda _: (s.addon(Dns).serve(s.first_addresses), primary.start())


def standby_stops(s, operator, primary, standby):
    standby.patroni.stop()


def standby_stops_after_revert(s, operator, primary, standby):
    """The commits that the revert has lost are given up before the standby stops."""
    running = revert(s, primary, segments=3, first_record_bytes=CHECKPOINT_BYTES)
    await_rewind(s, standby, "pg_rewind exit code=0")
    for application in {*running, primary.application}:
        application.forget()
        application.start()
    await_verdict(s, "ready")
    s.endure(s.timing["ttl"])
    assert f"{primary} has lost commits" in page(s, "status.txt")
    standby.patroni.stop()


def primary_dies_during_maintenance(s, operator, primary, standby):
    running = services.begin(s, standby, f"pg-witness maintain -- sh -c '{until('continue')}'")
    await_file(s, "began")
    primary.crash()
    operator.unaware.add(primary.name)

    def start(_):
        primary.start()
        (s.folder / "continue").touch()
        services.finish(s, running)

    operator.by_hand = {f"[Ss]tart .*{primary}": start}


DISKS = {"disks": "shared"}
READ, READ_STANDBY = (f"^Run pg-witness status on {{{it}}}.*new copy" for it in ("primary", "standby"))
ITS_ERRORS = "pg-witness status on {standby}, which quotes its errors"
SITUATIONS = [
    Situation("a long rewind", long_rewind, READ, wrong="Start Patroni"),
    *(
        Situation(f"during a rewind: {fault}", fault_during_rewind(fault), READ, wrong="Start Patroni", copies=1)
        for fault in (faults.HOST_STOPPED, faults.HOST_KILLED)
    ),
    Situation("a power cut during a copy", power_cut_during_copy, READ_STANDBY, wrong="Start Patroni", copies=1),
    Situation("a former primary cannot read its key", unreadable_key, READ, wrong="Start Patroni|rewound"),
    Situation("the standby is promoted by hand", promoted_by_hand, READ_STANDBY, wrong="rejected login", copies=1),
    Situation("ALTER SYSTEM removes the standby", no_synchronous_names, "ALTER SYSTEM|auto.conf", wrong="login|reinit"),
    Situation("the standby's disk is slow", slow_disk, "{standby}.*[Ww]ait", wrong="rejected login|Start Patroni"),
    Situation("the MTU is wrong", wrong_mtu, "{standby}.*check-config --online", wrong="rejected login|Start Patroni"),
    Situation("DHCP has moved the standby", moved_by_dhcp, "on {standby}; .*check its address", wrong="reinit"),
    Situation("both REST APIs fail", rest_apis_fail, "^Run pg-witness status on {primary}.*firewall"),
    Situation("the last primary boots last", last_primary_boots_last, "^Start Patroni on {primary}", wrong="reinit"),
    *(
        Situation(
            f"the source of a rewind: {fault}",
            interrupted_rewind(fault, hangs),
            READ,
            wrong="Start Patroni",
            copies=1,
        )
        for fault, hangs in ((faults.POWER_CUT, True), (faults.HOST_KILLED, False))
    ),
    Situation("a scheduled switchover prevents an election", scheduled_switchover, "^Cancel the switchover"),
    Situation("both disks are full", both_disks_full, "^Free space for PostgreSQL on pg1 and pg2", options=DISKS),
    Situation("an invalid pg_hba", invalid_pg_hba, "^Correct the error that PostgreSQL logs on {primary}.*pg_hba"),
    Situation("shared memory is removed", shared_memory_removed, "^Restart PostgreSQL on {primary}"),
    Situation("the primary's disk is full", primarys_disk_full, "^Switch over to {standby}", options=DISKS),
    Situation("the postmaster is stopped", postmaster_stopped, "SIGCONT.*SIGKILL"),
    Situation("the postmaster hangs", postmaster_hangs, "SIGCONT.*SIGKILL"),
    *(
        Situation(name, stage, "^Repair DNS", wrong="Start p|Start P|firewall", options={"addons": (Dns,)})
        for name, stage in (("DNS is down", dns_down), ("DNS is silent", dns_silent))
    ),
    Situation(
        "DNS and then the primary are down",
        dns_and_primary_down,
        "^Repair DNS",
        wrong="Start p|Start P",
        options={"addons": (Dns,)},
    ),
    *(
        Situation(name, stage, READ_STANDBY, wrong="Start Patroni", copies=1)
        for name, stage in (
            ("a state file has only zeros", damage.zeroed_state_file),
            ("pg_xact is empty", damage.emptied_pg_xact),
            ("the WAL has a wrong checksum", damage.damaged_wal),
        )
    ),
    *(
        Situation(f"an unreadable file, with the prefix of {name}", damage.unreadable_file(prefix), READ_STANDBY, "^$")
        for name, prefix in damage.LOG_LINE_PREFIXES.items()
    ),
    *(
        Situation(f"{destination} in {locale}", mistakes.foreign_log(locale, destination), READ_STANDBY, "^$")
        for locale, destination in (("ru_RU", "csvlog"), ("fr_FR", "stderr"), ("ja_JP", "jsonlog"))
    ),
    Situation("the standby has another database", mistakes.another_database, ITS_ERRORS, wrong="^$", copies=1),
    Situation("a tab in Patroni's file", mistakes.tab_in_patronis_file, ITS_ERRORS, wrong="reinit"),
    Situation("the socket directory is closed", mistakes.missing_socket_directory, ITS_ERRORS, wrong="reinit"),
    Situation("the replication role is locked", mistakes.locked_replication_role, "first repair that role"),
    Situation("a library is missing", mistakes.missing_library, READ_STANDBY, wrong="Start Patroni"),
    Situation("huge pages are missing", mistakes.missing_huge_pages, READ_STANDBY, wrong="Start Patroni"),
    Situation("the checks lack the TLS group", mistakes.unsupported_curve, "ssl_ecdh_curve", "ALTER SYSTEM|checkpoint"),
    Situation("the primary dies in a pause", primary_dies_in_a_pause, "powered off.*patronictl resume", "reinit"),
    Situation(
        "the standby dies beside a full disk",
        standby_dies_beside_a_full_disk,
        "^Reload Patroni on {primary}",
        wrong="reinit",
        options=DISKS,
    ),
    Situation("another program has the port", damage.occupied_port, READ_STANDBY, wrong="Start Patroni"),
    Situation("Python lacks a module", damage.missing_module, "^Start Patroni on {standby}", wrong="reinit"),
    Situation("a tablespace is missing", damage.missing_tablespace, READ_STANDBY + ".*tablespace"),
    Situation("the standby has a damaged page", damage.damaged_page("standby"), "^Repair the st", "^$", copies=1),
    Situation("the primary has a damaged page", damage.damaged_page("primary"), "^{standby} may have the on", copies=1),
    Situation("a prepared transaction causes a wraparound", damage.wraparound, "pg_prepared_xacts.*VACUUM", copies=1),
    Situation(
        "the primary dies during the standby's maintenance",
        primary_dies_during_maintenance,
        "{primary}",
        wrong="reinit|Patroni on {standby}",
    ),
    Situation("the standby stops", standby_stops, "^Start Patroni on {standby}", wrong="reinit"),
    Situation(
        "the standby stops after a revert",
        standby_stops_after_revert,
        "^Start Patroni on {standby}",
        wrong="Dump|reinit",
        # With fast failover or the mark, the running standby would replace the reverted primary.
        options={"fast_failover": False, "stall_failover": False, "addons": (WithoutMark,)},
    ),
]


def copies(s):
    return sum(node.log.read_text().count("replica has been created using") for node in s.nodes.values())


@scenario(**LIGHT, fast_failover=True, stall_failover=True, cases=[{"row": row, **row.options} for row in SITUATIONS])
def test_first_remedy_restores_redundancy(s, row):
    await_redundancy(s)
    servers, operator, before = {"primary": s.primary(), "standby": s.standby()}, Operator(s), copies(s)
    operator.wrong.append(row.wrong.format(**servers))
    row.stage(s, operator, *servers.values())
    operator.await_advice(row.first.format(**servers))
    operator.restore_redundancy()
    s.seen = {"followed": operator.followed}
    assert copies(s) - before == row.copies
    assert all(re.search(it, "".join(operator.followed)) for it in operator.expected), operator.followed
