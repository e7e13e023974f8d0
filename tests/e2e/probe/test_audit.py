"""The statements of the audit against real servers. tests/e2e/failover/test_audit.py has the alarms."""

import json
import re
import signal
import subprocess
from contextlib import ExitStack, suppress

import psycopg
import pytest
from framework import paths
from framework.process import Process, await_that

from e2e.probe.conftest import asks
from e2e.probe.postgres import as_user
from e2e.probe.test_no_harm import OUR_SESSIONS, start_primary, start_standby
from e2e.probe.test_write_check import connect, start, value

INVENTORIES = {"Settings", "RestartSettings", "Extensions", "Collations", "MissingLocales"}
BROKEN_COMMANDS = {"failing": "false", "hanging": "sleep 100", "killed": "kill -9 $$", "missing": "/nonexistent %p"}


class Audit:
    """Repeated audits by the role `scrammer`, which has no privileges."""

    def __init__(self, server, password, log):
        self._log = log
        options = ["for=200", "audit=true", "interval=0.2", "user=scrammer", f"password_file={password}"]
        self.process = Process([asks(), *options, server.url()], log)

    def reports(self):
        return [json.loads(it) for it in re.findall(r"^audit: (.*)\n", self._log.read_text(), re.MULTILINE)]

    def next(self):
        """Returns the report of an audit that has begun after this call."""
        count = len(self.reports())
        return await_that(lambda: self.reports()[count + 1 :], 60, "two audits")[0]

    def await_report(self, condition):
        await_that(lambda: (report := self.next()) and condition(report), 60, lambda: self.reports()[-1])


@pytest.fixture
def audit(password, tmp_path):
    started = []

    def begin(server):
        started.append(Audit(server, password, tmp_path / f"audit-{len(started)}.log"))
        return started[-1]

    yield begin
    for it in started:
        it.process.kill()


def alter_system(admin, name, setting):
    admin.execute(f"ALTER SYSTEM SET {name} = '{setting}'")
    admin.execute("SELECT pg_reload_conf()")
    await_that(lambda: value(admin, f"SHOW {name}") == setting, 30, "the reload")


def restart(server, **settings):
    server.stop(signal.SIGINT)
    server.set(**settings)
    return connect(server.start())


def complete_segment(admin):
    admin.execute("SELECT pg_logical_emit_message(true, 'test', '')")
    return value(admin, "SELECT pg_walfile_name(pg_switch_wal())")


def await_archived(admin, file):
    await_that(lambda: value(admin, "SELECT last_archived_wal FROM pg_stat_archiver") == file, 30, file)


def differences(one, other):
    ours, theirs = one.next()["inventories"], other.next()["inventories"]
    assert set(ours) == set(theirs) == INVENTORIES
    return {name for kind in ours for name, _ in ours[kind].items() ^ theirs[kind].items()}


def grant_privileges(admin):
    admin.execute((paths.ROOT / "src/probe/privileges.sql").read_text().format(role="scrammer"))


def write_hba(server, *records):
    """Rewrites the file without a reload, so that the server keeps admitting the test."""
    (server.data / "pg_hba.conf").write_text("".join(f"{it}\n" for it in records))


def unloadable_library(file):
    """Builds a library that needs a symbol which the running server lacks, as one of a later release can."""
    source = "extern int added_by_an_update; int f(void) { return added_by_an_update; }"
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-o", file, "-"], input=source, text=True, check=True)
    return file


@pytest.mark.long
@pytest.mark.parametrize("has_worked", [False, True])
@pytest.mark.parametrize("command", BROKEN_COMMANDS)
def test_segment_waits_for_a_broken_command(server, audit, command, has_worked):
    start(server)
    admin = restart(server, archive_mode="on", archive_command="true")
    if has_worked:
        await_archived(admin, complete_segment(admin))
    alter_system(admin, "archive_command", BROKEN_COMMANDS[command])
    earlier = audit(server)
    assert not earlier.next()["segment_waits"]
    complete_segment(admin)
    assert earlier.next()["segment_waits"]
    assert audit(server).next()["segment_waits"]


@pytest.mark.long
def test_late_archiving_of_old_segments_is_no_wait(server, audit):
    admin, it = start(server), audit(server)
    admin.execute("SELECT pg_create_physical_replication_slot('keep', true)")
    old = [complete_segment(admin) for _ in range(3)]
    assert not it.next()["segment_waits"]
    admin = restart(server, archive_mode="on", archive_command="true")
    assert not it.next()["segment_waits"]
    await_archived(admin, complete_segment(admin))
    expected = value(admin, "SELECT archived_count FROM pg_stat_archiver") + len(old)
    admin.execute("SELECT pg_drop_replication_slot('keep')")
    # The checkpoint hands the old segments to the archiver in the directory's order, so any of them can be the last.
    admin.execute("CHECKPOINT")
    await_that(lambda: value(admin, "SELECT archived_count FROM pg_stat_archiver") == expected, 30, "the old segments")
    assert value(admin, "SELECT last_archived_wal FROM pg_stat_archiver") in old
    assert not it.next()["segment_waits"]
    admin.execute("SELECT pg_stat_reset_shared('archiver')")
    assert not it.next()["segment_waits"]


@pytest.mark.long
def test_standby_equals_its_primary_and_archives_after_its_promotion(server, make, audit):
    server.set(archive_mode="on", archive_command="true", fsync="on")
    admin, standby = start_primary(server), make(server.major)
    replica = start_standby(standby, server)
    first, second = audit(server), audit(standby)
    configured = {"max_standby_streaming_delay", "max_standby_archive_delay"}
    assert differences(first, second) == configured
    assert "walreceiver" in first.next()["roles"]["postgres"]
    alter_system(admin, "statement_timeout", "1h")
    assert differences(first, second) == configured | {"statement_timeout"}

    as_user([standby.programs / "pg_ctl", "promote", "-D", standby.data], cwd="/", check=True)
    await_that(lambda: value(replica, "SELECT archived_count FROM pg_stat_archiver"), 90, "the timeline history")
    second.await_report(lambda it: not it["segment_waits"])
    alter_system(replica, "archive_command", "")
    complete_segment(replica)
    assert second.next()["segment_waits"]
    alter_system(replica, "archive_command", "true")
    second.await_report(lambda it: not it["segment_waits"])
    assert "ERROR" not in server.output() + standby.output()


@pytest.mark.long
def test_preloaded_library_and_missing_locale_differ(server, make, audit, monkeypatch):
    other, locales = make(server.major), server.data.parent
    start(other)
    subprocess.run(["cp", "-r", "/usr/lib/locale/C.utf8", locales / "xx_XX.utf8"], check=True)
    with monkeypatch.context() as environment:
        environment.setenv("LOCPATH", str(locales))
        start(server).execute("CREATE DATABASE app TEMPLATE template0 LC_COLLATE 'xx_XX.utf8'")
    it = audit(server)
    inventories = it.next()["inventories"]
    assert not inventories["MissingLocales"] and ("libc" in inventories["Collations"] or server.major < 15)
    restart(server, shared_preload_libraries="pg_stat_statements")
    assert differences(it, audit(other)) - {"libc"} == {"pg_stat_statements.*", "xx_XX.utf8"}


def test_roles_and_libraries_are_audited_despite_revoked_privileges(server, audit):
    admin = start(server)
    admin.execute("""SET application_name = 'Patroni heartbeat';
        CREATE ROLE app LOGIN VALID UNTIL 'yesterday'; CREATE ROLE copier LOGIN REPLICATION VALID UNTIL 'yesterday';
        CREATE ROLE rewinder; GRANT EXECUTE ON FUNCTION pg_read_binary_file(text, bigint, bigint, boolean) TO rewinder;
        REVOKE ALL ON LANGUAGE plpgsql FROM PUBLIC;
        REVOKE ALL ON pg_settings, pg_stat_activity, pg_stat_archiver, pg_available_extensions FROM PUBLIC""")
    it = audit(server)
    report = it.next()
    assert report["roles"] == {
        "postgres": ["login", "replication", "patroni"],
        "copier": ["expired", "login", "replication"],
        "rewinder": ["rewind"],
    }
    assert set(report["inventories"]) == INVENTORIES and "ERROR" not in server.output()

    # The installed library is shared with other tests, so the catalog gets the path of another file.
    library = unloadable_library(server.data / "plpgsql.so")
    admin.execute(f"UPDATE pg_proc SET probin = '{library}' WHERE probin = '$libdir/plpgsql'")
    assert "undefined symbol" in it.next()["library_error"]
    for statement in ("REVOKE ALL ON FUNCTION plpgsql_validator(oid) FROM PUBLIC", "DROP EXTENSION plpgsql"):
        admin.execute(statement)
        assert not it.next()["library_error"]
    admin.execute("REVOKE ALL ON pg_roles, pg_database FROM PUBLIC")
    report = it.next()
    assert not report["roles"] and report["inventories"]["Settings"]
    admin.execute("ALTER ROLE ALL SET session_preload_libraries = absent")
    assert "absent" in it.next()["library_error"]


@pytest.mark.long
def test_busy_server_causes_no_finding_and_keeps_no_session(server, audit):
    admin, it = start(server), audit(server)
    expected = it.next()
    with connect(server) as holder, holder.transaction():
        holder.execute("LOCK pg_aggregate")
        it.next()
        assert "lock timeout" in server.output()
        assert len(admin.execute(f"SELECT pid {OUR_SESSIONS} AND state = 'active'").fetchall()) <= 1
    with ExitStack() as sessions:

        def fill():
            with suppress(psycopg.OperationalError):
                sessions.enter_context(connect(server, "plain"))
            return it.reports()[-1] is None

        await_that(fill, 60, server.output)
    it.await_report(lambda report: report == expected)
    for report in filter(None, it.reports()):
        assert not report["library_error"] and report["inventories"].items() <= expected["inventories"].items()


def test_settings_that_do_not_wait_for_the_standby_are_found(server, audit):
    admin, it = start(server), audit(server)
    admin.execute("CREATE ROLE team; ALTER ROLE team SET synchronous_commit = off")
    admin.execute("ALTER ROLE scrammer SET synchronous_commit = off")
    admin.execute("ALTER ROLE plain SET application_name = 'synchronous_commit=off'")
    for number, spelling in enumerate(["on", "'TRUE'", "yes", "1", "remote_write", "remote_apply"]):
        admin.execute(f"CREATE USER waits{number}; ALTER ROLE waits{number} SET synchronous_commit = {spelling}")
    assert it.next()["asynchronous"] == []

    admin.execute("""ALTER ROLE ALL SET "Synchronous_Commit" = 'LOCAL';
        ALTER DATABASE template1 SET synchronous_commit = 0; ALTER ROLE postgres SET synchronous_commit = false;
        ALTER ROLE plain IN DATABASE postgres SET synchronous_commit = no;
        CREATE USER "z\n'\x1b"; ALTER ROLE "z\n'\x1b" SET synchronous_commit = 'Off'""")
    assert it.next()["asynchronous"] == [
        [None, None],
        [None, "template1"],
        ["plain", "postgres"],
        ["postgres", None],
        ["z\ufffd'\ufffd", None],
    ]
    admin.execute("".join(f"CREATE USER u{n}; ALTER ROLE u{n} SET synchronous_commit = off;" for n in range(2000)))
    report = it.next()
    assert (len(report["asynchronous"]), report["asynchronous_count"]) == (8, 2005)
    assert "ERROR" not in server.output()


def test_hba_fault_is_reported_only_if_postgresql_cannot_start(server, audit):
    admin, it, valid = start(server), audit(server), "host all all all scram-sha-256"
    grant_privileges(admin)
    write_hba(server, valid, "hostssl all all all scram-sha-256")
    assert it.next()["hba_fault"] is None
    write_hba(server, "# comment", valid, "host app app 10.0.4.7 md5", "host all @absent all md5")
    report = it.next()
    assert report["hba_fault"] == "Records { first_line: 3, count: 2 }" and "Hba" not in report["inventories"]
    write_hba(server, "# comment")
    assert it.next()["hba_fault"] == "Empty"
    if server.major >= 16:
        (server.data / "more.conf").write_text("\n\n\nnonsense\n")
        write_hba(server, valid, "include more.conf")
        assert it.next()["hba_fault"].startswith("Records { first_line: 4,")
    assert "ERROR" not in server.output()
    (server.data / "pg_hba.conf").chmod(0)
    assert it.next()["hba_fault"] == "Unreadable"
    (server.data / "pg_hba.conf").unlink()
    assert it.next()["hba_fault"] == "Unreadable"


def test_hba_digest_covers_the_records_but_neither_layout_nor_secrets(server, audit):
    admin, it = start(server), audit(server)
    grant_privileges(admin)

    def digest(*records):
        write_hba(server, *records)
        return it.next()["inventories"]["Hba"]["pg_hba.conf"]

    one, other = "host a b 10.0.0.0/8 md5", "local all all peer map=x"
    original = digest(one, other)
    assert digest("# comment", "", "host  a\tb 10.0.0.0 255.0.0.0 md5 # why", other) == original
    for changed in ([other, one], [one], [one.replace("/8", "/9"), other], [one, other.replace("=x", "=y")]):
        assert digest(*changed) != original
    if server.major >= 16:
        (server.data / "more.conf").write_text(f"{other}\n")
        assert digest(one, "include more.conf") == original
    secrets = ["radius radiusservers=127.0.0.1 radiussecrets="]
    if "--with-ldap" in value(admin, "SELECT setting FROM pg_config WHERE name = 'CONFIGURE'"):
        secrets.append("ldap ldapserver=127.0.0.1 ldapbasedn=x ldapbinddn=y ldapbindpasswd=")
    for method in secrets:
        assert digest(f"host a b all {method}one") == digest(f"host a b all {method}two")


def test_hba_function_reveals_no_record(server):
    admin, messages = start(server), []
    grant_privileges(admin)
    write_hba(server, "host all all all md5 hunter2")
    with connect(server, "plain") as session:
        admin.execute("GRANT USAGE ON SCHEMA pgwitness TO plain")
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            session.execute("SELECT pgwitness.hba_summary()")
        admin.execute("GRANT scrammer TO plain")
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            session.execute("SELECT pg_hba_file_rules()")
        session.add_notice_handler(lambda notice: messages.append(notice.message_primary))
        session.execute("CREATE DOMAIN pg_temp.text AS pg_catalog.text CHECK (false); SET client_min_messages = debug5")
        assert value(session, "SELECT invalid_lines FROM pgwitness.hba_summary()") == [1]
    assert messages and "hunter2" not in str(messages)


def test_hba_is_skipped_silently_without_the_privilege(server, audit):
    admin, it = start(server), audit(server)
    write_hba(server, "nonsense")
    assert it.next()["hba_fault"] is None
    for statement in (
        "REVOKE ALL ON SCHEMA pgwitness FROM scrammer",
        "REVOKE ALL ON FUNCTION pgwitness.hba_summary() FROM scrammer",
    ):
        grant_privileges(admin)
        assert it.next()["hba_fault"]
        it.process.kill()
        admin.execute(statement)
        it = audit(server)
        assert it.next()["hba_fault"] is None
    grant_privileges(admin)
    admin.execute("ALTER SCHEMA pgwitness OWNER TO plain")
    assert it.next()["hba_fault"] is None
    assert "ERROR" not in server.output()


def test_fullest_disk_is_measured_on_a_standby_too(server, make, audit):
    admin, other = start_primary(server), make(server.major)
    grant_privileges(admin)
    if server.major >= 12:
        start_standby(other, server).close()
    measured = other if server.major >= 12 else server
    it, volume = audit(measured), measured.data / "pg_tblspc/volume with 7% of nothing"
    assert it.next()["fullest_disk"][0] == "the data directory"
    volume.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1000k", "tmpfs", volume], check=True)
    try:
        (volume / "file").write_bytes(bytes(990_000))
        assert it.next()["fullest_disk"] == ["a tablespace", 97]
    finally:
        subprocess.run(["umount", "--lazy", volume], check=True)
    assert it.next()["checksum_failures"] is None and "ERROR" not in measured.output()


def test_logical_replication_without_the_guard_is_found(server, audit):
    admin, it = start(server, wal_level="logical"), audit(server)
    assert (report := it.next())["logical_slots"] == {} and report["unguarded_replication"] is None
    admin.execute("CREATE SUBSCRIPTION s CONNECTION 'host=/nonexistent' PUBLICATION p WITH (connect = false)")
    assert it.next()["unguarded_replication"] is None
    admin.execute("ALTER SUBSCRIPTION s ENABLE")
    assert it.next()["unguarded_replication"] == "Unaccepted"
    admin.execute("ALTER SUBSCRIPTION s DISABLE")

    if server.major >= 17:
        admin.execute("SELECT pg_create_physical_replication_slot('standby')")
        admin.execute("SELECT pg_create_logical_replication_slot('covered', 'pgoutput', failover => true)")
        assert (report := it.next())["unguarded_replication"] and report["logical_slots"] == {"covered": [True, False]}
        alter_system(admin, "synchronized_standby_slots", "standby")
        assert it.next()["unguarded_replication"] is None
    admin.execute("SELECT pg_create_logical_replication_slot('cdc', 'pgoutput')")
    admin.execute("SELECT pg_create_logical_replication_slot('temporary', 'pgoutput', true)")
    assert (report := it.next())["unguarded_replication"] == "Unaccepted"
    assert report["logical_slots"]["cdc"] == [False, False] and "temporary" not in report["logical_slots"]
    admin.execute("ALTER ROLE scrammer SET pg_witness.commit_guard = off")
    assert it.next()["unguarded_replication"] == "Accepted"

    if server.major >= 13:
        admin.execute("SELECT pg_drop_replication_slot('temporary')")
        alter_system(admin, "max_slot_wal_keep_size", "0")
        it.await_report(
            lambda report: complete_segment(admin) and admin.execute("CHECKPOINT") and report["logical_slots"] == {}
        )


def test_gap_and_failing_archiver_of_a_standby_are_found(server, make, audit):
    server.set(archive_mode="always", archive_command="'test ! -e standby.signal -a ! -e recovery.conf'")
    admin, standby = start_primary(server), make(server.major)
    replica = start_standby(standby, server)
    first, second = audit(server), audit(standby)
    admin.execute("ALTER ROLE plain SET pg_witness_archive.gap = 'ignored'")
    assert first.next()["archive_gap"] is None
    admin.execute("ALTER ROLE postgres SET pg_witness_archive.gap = '00000002.history'")
    complete_segment(admin)
    complete_segment(admin)
    second.await_report(lambda it: it["standby_archiver_fails"])
    assert (report := first.next())["archive_gap"] == "00000002.history" and not report["standby_archiver_fails"]
    alter_system(replica, "archive_command", "true")
    complete_segment(admin)
    second.await_report(lambda it: not it["standby_archiver_fails"])
    assert "ERROR" not in server.output() + standby.output()
