"""Every host reports the findings of the audit, and planned work causes none."""

import re

from framework import clock, paths
from framework.patroni import layouts
from framework.patroni.administration import PAGE, README, await_redundancy, await_status, cut_power, shell, sql, status
from framework.patroni.cluster import await_that
from framework.patroni.early_release import Syslog, await_reason, hosts
from framework.patroni.host import SCOPE
from framework.patroni.options import LIGHT
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario
from framework.patroni.trouble import cluster, page
from framework.patroni.witness_log import said

from e2e.probe.test_audit import unloadable_library

from .test_lapses import RECOMMENDED, await_nagios

OF_ADMINISTRATION = {"archiving-stalled", "role-expired", "library-unloadable", "standby-differs"}
TOPICS = OF_ADMINISTRATION | {"hba-invalid", "asynchronous-commits"}
#: Two audits of each server, which confirm a difference, and the time to share it.
CONFIRMED_S = 150
ARCHIVING = {"archive_mode": "on", "archive_command": "true"}


def notes(s, member):
    return {it["reason"]: it["text"] for it in cluster(s, member)["notes"] if it.get("reason") in TOPICS}


def without_quotation_marks(text):
    """A host quotes the findings of the others."""
    return text.replace("“", "").replace("”", "")


def await_topics(s, topics, limit_s):
    await_that(
        lambda: all(set(notes(s, it)) == topics for it in hosts(s)),
        limit_s,
        lambda: [notes(s, it) for it in hosts(s)],
        every_s=3,
    )


def assert_no_finding(s, seconds):
    end = clock.now() + seconds
    found = await_that(
        lambda: [found for it in hosts(s) if (found := notes(s, it))] or clock.now() > end,
        seconds + 60,
        "the end",
        every_s=3,
    )
    assert found is True, found


def replication_role(s):
    return s.query(s.primary(), "SELECT usename FROM pg_stat_replication")


@scenario(**RECOMMENDED, parameters=ARCHIVING)
def test_findings_reach_every_host_and_disarm_nothing(s):
    primary, standby, role = s.primary(), s.standby(), replication_role(s)
    library = paths.POSTGRES_BIN.parent / "lib/plpgsql.so"
    extension = f"/usr/share/postgresql/{paths.POSTGRES_MAJOR}/extension/hstore.control"
    # Just after the standby's base backup, the audit can need a second waiting segment; see monitoring.md.
    segment = s.query(primary, "SELECT pg_walfile_name(pg_switch_wal())")
    await_that(lambda: s.query(primary, "SELECT last_archived_wal FROM pg_stat_archiver") == segment, 60, segment)
    s.query(primary, "ALTER SYSTEM SET archive_command = '/nonexistent --key=hunter2 %p'")
    s.query(primary, "SELECT pg_reload_conf()")
    s.query(primary, f"ALTER ROLE {role} VALID UNTIL 'yesterday'")
    s.query(primary, "SELECT pg_switch_wal()")
    began = clock.now()
    standby.host.install("/var/lib/hstore.control", "default_version = '1.4'\n", mode="644")
    unloadable_library(standby.host.path("/var/lib/plpgsql.so"))
    standby.host.shell(
        f"mount --bind /var/lib/plpgsql.so {library} && mount --bind /var/lib/hstore.control {extension}"
    )

    await_topics(s, OF_ADMINISTRATION - {"archiving-stalled"}, CONFIRMED_S + 30)
    await_topics(s, OF_ADMINISTRATION, 400)
    assert clock.now() - began > 295
    await_nagios(s, 1, "archiving has stalled", 30)
    for member in hosts(s):
        status = " ".join(member.host.shell("pg-witness status").stdout.split())
        for words in (
            "Yes. Running with a problem",
            f"The role {role},",
            f"on {standby.name} cannot load",
            "undefined symbol",
            "The standby differs from the primary",
            "extensions (hstore), settings (archive_command).",
        ):
            assert words in status
        assert "hunter2" not in status
        assert re.search(r"^pg_witness_patroni_audit_alarms\S* 3$", page(s, "metrics", member), re.MULTILINE)
    await_reason(s, "armed")

    s.query(primary, "ALTER SYSTEM RESET archive_command")
    s.query(primary, "SELECT pg_reload_conf()")
    s.query(primary, f"ALTER ROLE {role} VALID UNTIL 'infinity'")
    standby.host.shell(f"umount --lazy {library} {extension}")
    await_topics(s, set(), CONFIRMED_S)
    await_nagios(s, 0, "PG-WITNESS OK", 30)
    notified = [it for it in s.addon(Syslog).notifications().splitlines() if "audit-alarm" in it]
    assert [len(re.findall("has expired|cannot load|has stalled", it)) for it in notified] == [1, 1, 1]
    assert any(f"library-unloadable for {standby}" in it for it in notified)
    assert len(said(s.witness.log, "^the audit has found a problem: ")) == 3


@scenario(**RECOMMENDED, parameters=ARCHIVING)
def test_planned_work_causes_no_finding(s):
    s.switch_over(s.primary(), s.standby())
    s.await_well()
    s.patronictl(
        "edit-config",
        "--force",
        "-p",
        "work_mem=8MB",
        "-p",
        "max_connections=120",
        "-p",
        "shared_buffers=64MB",
        "-p",
        "shared_preload_libraries=pg_stat_statements",
    )
    await_that(
        lambda: s.query(s.standby(), "SELECT 1 FROM pg_settings WHERE pending_restart"), 60, "the pending restart"
    )
    for server in (s.standby(), s.primary()):
        s.patronictl("restart", "--force", SCOPE, server.name, limit_s=180)
        assert_no_finding(s, CONFIRMED_S)


@scenario(**LIGHT, formed=False)
def test_converted_cluster_needs_its_own_roles_only(s):
    layouts.start_converted(s)
    s.query(
        s.primary(),
        "ALTER ROLE postgres VALID UNTIL 'yesterday'; CREATE ROLE replicator REPLICATION VALID UNTIL 'yesterday'",
    )
    assert_no_finding(s, CONFIRMED_S)
    s.query(s.primary(), "ALTER ROLE patroni_rewind NOLOGIN")
    await_nagios(s, 1, "The role patroni_rewind, which pg_rewind needs, lacks LOGIN", CONFIRMED_S)
    s.query(s.primary(), "ALTER ROLE patroni_rewind LOGIN")
    standby = s.standby()
    shell(standby, "echo nonsense >> $PGCONF/pg_hba.conf")
    await_nagios(s, 1, f"PostgreSQL on {standby.name} could not start again", CONFIRMED_S)


@scenario(**RECOMMENDED)
def test_commits_that_do_not_wait_are_named_before_and_after_a_failover(s):
    old = s.await_well()
    sql(old, "ALTER DATABASE app SET synchronous_commit = local")
    await_topics(s, {"asynchronous-commits"}, CONFIRMED_S)
    await_nagios(s, 0, "PG-WITNESS OK", 30)
    for member in hosts(s):
        lines = member.host.shell("pg-witness status").stdout.splitlines()
        assert "Yes. Healthy" in lines[0]
        note = "Note: Commits of database app do not wait for the standby. (see status -v)"
        assert note in map(without_quotation_marks, lines)
    await_reason(s, "armed")

    # The test's application must lose nothing, so its open sessions keep waiting for the standby.
    old.crash()
    new = s.await_failover(old, limit_s=60)
    sql(s.primary(), "ALTER DATABASE app RESET synchronous_commit")
    for member in (s.witness, new):
        await_that(
            lambda it=member: (
                "commits of database app" in without_quotation_marks(it.host.shell("pg-witness history").stdout)
            ),
            30,
            lambda it=member: it.host.shell("pg-witness history").stdout,
        )
    old.start()
    s.await_well()
    await_topics(s, set(), CONFIRMED_S)


@scenario(**RECOMMENDED)
def test_manual_exempts_the_role_from_logging(s):
    primary = s.await_well()
    s.patronictl("edit-config", "--force", "-p", "log_statement=all")
    await_that(lambda: "pg_logical_emit_message" in primary.log.read_text(), 60, "a logged statement")
    Runbook(s, "monitoring.md", "Logs and temporary files").run()
    written = "SELECT temp_files FROM pg_stat_database WHERE datname = 'postgres'"

    def await_sessions():
        files = int(sql(primary, written))
        await_that(lambda: int(sql(primary, written)) > files + 3, 60, "sessions of the write check", every_s=2)

    await_sessions()
    begin = len(primary.log.read_text())
    await_sessions()
    assert not re.findall("emit_message|generate_series|pg_backend_pid", primary.log.read_text()[begin:])


@scenario(**README)
def test_tuning_of_one_server_is_quiet_and_survives_a_rewind(s):
    await_redundancy(s)
    primary, tuned = s.primary(), s.standby()
    Runbook(s, PAGE, "Tuning one server").run()
    shell(tuned, "echo temp_buffers=2MB >> $PGCONF/postgresql.base.conf")
    sql(tuned, "ALTER SYSTEM SET maintenance_work_mem = '2MB'", "SELECT pg_reload_conf()")
    await_status(s, r"sized differently[^.]*\(maintenance_work_mem, temp_buffers, work_mem\)", options="-v")
    assert not any(re.search("differ|work_mem", status(it)) for it in hosts(s))

    s.switch_over(primary, tuned)
    await_redundancy(s)
    assert cut_power(s) is tuned
    await_redundancy(s)
    assert "running pg_rewind" in tuned.log.read_text()
    assert sql(tuned, "SHOW work_mem", "SHOW temp_buffers", "SHOW maintenance_work_mem").split() == [
        "2MB",
        "8MB",
        "64MB",
    ]
