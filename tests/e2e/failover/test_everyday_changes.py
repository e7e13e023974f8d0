"""everyday-changes.md, and the steps for a promotion without a password, executed from their own lines."""

import pytest
from framework import paths
from framework.patroni import layouts
from framework.patroni.administration import (
    PAGE,
    README,
    as_application,
    await_redundancy,
    await_status,
    cut_power,
    shell,
    sql,
)
from framework.patroni.cluster import await_that
from framework.patroni.options import LIGHT
from framework.patroni.runbook import CommandFailed, Runbook
from framework.patroni.scenario import scenario

STARTED = "SELECT pg_postmaster_start_time()"
MAPS = "SELECT string_agg(map_name, ' ' ORDER BY map_name) FROM pg_ident_file_mappings WHERE error IS NULL"


def setting(s, name, value, hosts=None):
    return Runbook(s, PAGE, "Changing a setting", hosts, {"shared_buffers": name, "256MB": value})


@scenario(**README)
def test_setting_restarts_the_standby_first(s):
    primary, standby = s.primary(), s.standby()
    started = sql(primary, STARTED)
    setting(s, "work_mem", "9MB").run()
    # A value with which PostgreSQL cannot start stops only the standby.
    setting(s, "shared_preload_libraries", "missing").run(through=1)
    restart = f"patronictl -c /etc/patroni/config.yml restart stereo {standby} --pending --force"
    await_that(
        lambda: standby.host.shell(restart, check=False) and 'file "missing"' in standby.log.read_text(),
        60,
        s.describe,
        every_s=1,
    )
    setting(s, "shared_preload_libraries", "null").run(through=1)
    await_redundancy(s)
    assert sql(primary, STARTED) == started
    setting(s, "max_connections", "150").run()
    assert s.await_well() is primary and started < sql(standby, STARTED) < sql(primary, STARTED)
    setting(s, "max_connections", "120", {"pg1": standby, "pg2": primary}).run()


@scenario(**README)
def test_client_extension_tablespace_and_dump_survive_a_failover(s):
    primary, standby = s.primary(), s.standby()
    Runbook(s, PAGE, "Admitting a client").run()
    valid = s.patronictl("show-config")
    with pytest.raises(CommandFailed, match="invalid IP mask"):
        Runbook(s, PAGE, "Admitting a client", words={"10.0.4.0/24": "10.0.4.7"}).run()
    s.patronictl("edit-config", "--force", "--replace", "-", input=valid)

    shell(standby, f"mv /usr/share/postgresql/{paths.POSTGRES_MAJOR}/extension/pg_trgm.control /srv")
    with pytest.raises(CommandFailed, match=f"on {standby}"):
        Runbook(s, PAGE, "Installing an extension").run()
    shell(standby, f"mv /srv/pg_trgm.control /usr/share/postgresql/{paths.POSTGRES_MAJOR}/extension")
    Runbook(s, PAGE, "Installing an extension").run()
    Runbook(s, PAGE, "Adding a tablespace").run()

    dump = s.folder / "dump.sql"
    shell(
        primary,
        f"""cd ~postgres; export PGPORT=5440 PGDATA=other; dba $PGBIN/initdb -N; dba $PGBIN/pg_ctl start -l other.log
        dba psql -c "CREATE USER replicator PASSWORD 'other'" -c 'CREATE DATABASE shop'
        dba psql shop -c "CREATE TABLE lines AS SELECT 'CREATE ROLE postgres;'" -c 'GRANT SELECT ON lines TO PUBLIC'
        dba psql -c 'CREATE USER write_check'
        PGPORT=5432 dba pg_dump --schema pgwitness | dba psql -v ON_ERROR_STOP=1
        dba pg_dumpall > {dump}; dba $PGBIN/pg_ctl stop""",
    )
    with pytest.raises(CommandFailed, match="read-only"):
        Runbook(s, PAGE, "Loading a dump", {"pg1": standby, "pg2": primary}, {"dump.sql": str(dump)}).run()
    Runbook(s, PAGE, "Loading a dump", words={"dump.sql": str(dump)}).run()

    cut_power(s)
    assert as_application(s, "SELECT similarity('a', 'a')") == "1"
    assert as_application(s, "TABLE lines", dbname="shop") == "CREATE ROLE postgres;"


def fail_over_without_passwords(s, replication_role):
    sql(s.primary(), "ALTER ROLE postgres PASSWORD 'changed'", f"ALTER ROLE {replication_role} VALID UNTIL 'yesterday'")
    old = cut_power(s)
    sql(s.primary(), f"ALTER ROLE {replication_role} VALID UNTIL 'infinity'")
    s.await_well()
    assert "pg_rewind exit code=0" in old.log.read_text()


@scenario(**LIGHT, formed=False)
def test_conversion_keeps_the_ident_maps(s):
    first = layouts.start_single_server(s, paths.POSTGRES_BIN)
    first.host.shell(f"echo 'admins root postgres' >> {layouts.CONFIGURATION}/pg_ident.conf")
    layouts.convert(s)
    fail_over_without_passwords(s, "patroni_replication")
    assert {sql(node, MAPS) for node in s.nodes.values()} == {"admins patroni_local"}


@scenario(**LIGHT)
def test_local_login_loses_its_password_and_keeps_the_ident_maps(s):
    def book(after):
        made = Runbook(s, "manual-setup.md", "Promoting without a password")
        made.skip(through=after)
        return made

    records = s.configure({"loop_wait": s.timing["loop_wait"]})["postgresql"]["pg_hba"]
    records = [it.replace("peer map=patroni_local", "scram-sha-256") for it in records]
    s.apply({"postgresql": {"pg_hba": records, "pg_ident": None}})
    await_status(s, "help promoting-without-a-password", options="-v")
    for name, node in s.nodes.items():
        await_that(lambda it=node: "patroni_local" not in shell(it, "cat $PGCONF/pg_hba.conf"), 30, "the records")
        shell(node, rf"""printf '%s\r\n' 'of_{name} \' '"/^(.*): é$" \1 # ours' > $PGCONF/pg_ident.conf""")
    before = s.patronictl("show-config")
    for after in (1, 3):
        with pytest.raises(CommandFailed):
            book(after).run()
    assert s.patronictl("show-config") == before, "a step has acted before its prerequisite"
    for _ in range(2):
        book(after=0).run()
    await_status(s, "help promoting-without-a-password", is_present=False, options="-v")
    assert not s.was_demoted()
    fail_over_without_passwords(s, "replicator")
    assert {sql(node, MAPS) for node in s.nodes.values()} == {"of_pg1 of_pg2 patroni_login"}
