"""The actions of a DBA who treats the primary as a single server. A power cut of the primary follows each of them.

An action is `Harmless`, is `Reported` before the power cut, or is a `Limitation`."""

import re
from collections.abc import Callable
from dataclasses import dataclass, field

import yaml
from framework import paths
from framework.patroni import services
from framework.patroni.administration import (
    NOTICE_S,
    PAGE,
    README,
    as_application,
    await_redundancy,
    await_status,
    change_password,
    cut_power,
    shell,
    sql,
    status,
)
from framework.patroni.advice import install_journalctl
from framework.patroni.cluster import APPLICATION_PASSWORD, await_that
from framework.patroni.host import SCOPE
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario

SHARED, LIBRARIES = f"/usr/share/postgresql/{paths.POSTGRES_MAJOR}", paths.POSTGRES_BIN.parent / "lib"


@dataclass(frozen=True)
class Harmless:
    """The application works after the failover, and redundancy returns."""

    name: str
    perform: Callable
    #: The application's query, which returns true, and the changes to its connection string.
    query: str = "SELECT true"
    login: dict = field(default_factory=dict)

    def __str__(self):
        return self.name

    def works(self, s):
        return as_application(s, self.query, **self.login) == "t"

    def await_application(self, s):
        await_that(
            lambda: self.works(s), 60, lambda: f"{self}: {as_application(s, self.query, **self.login)}", every_s=1
        )

    def run(self, s):
        s.step(f"DBA: {self}")
        self.perform(s)
        self.before_failover(s)
        self.await_application(s)
        self.after_failover(s, cut_power(s))
        self.await_application(s)
        await_redundancy(s)

    def before_failover(self, s):
        pass

    def after_failover(self, s, old):
        pass


@dataclass(frozen=True, kw_only=True)
class Reported(Harmless):
    """Plain `status` names the problem on every host. After the repair, the failover works and the report ends."""

    report: str
    repair: Callable
    delay_s: int = 0

    def before_failover(self, s):
        await_status(s, self.report, limit_s=self.delay_s + NOTICE_S)
        self.repair(s)

    def after_failover(self, s, old):
        await_status(s, self.report, is_present=False)


@dataclass(frozen=True, kw_only=True)
class Limitation(Harmless):
    """The manual names the action. After the failover, the status has a lead to the cause."""

    manual: str
    lead: str
    repair: Callable
    #: The cause in the former primary's log, if that server cannot rejoin. Otherwise the application fails.
    logged: str = ""

    def after_failover(self, s, old):
        limitations = (
            (paths.ROOT / "src/manual/monitoring.md").read_text().partition("# Limitations")[2].partition("\n#")[0]
        )
        assert self.manual in " ".join(limitations.split())
        await_that(lambda: re.search(self.lead, status(s.witness)), NOTICE_S, lambda: status(s.witness), every_s=2)
        if self.logged:
            install_journalctl(old)
            await_that(lambda: self.logged in status(old), 60, lambda: status(old), every_s=2)
        else:
            assert not self.works(s), "this is no longer a limitation"
            s.await_well()
        self.repair(s)


def in_sql(*statements, database="postgres"):
    return lambda s: sql(s.primary(), *statements, database=database)


def on(role, script):
    return lambda s: shell(s.in_role(role), script)


def steps(*all_steps):
    return lambda s: [step(s) for step in all_steps]


def recipe(heading, words, through=None):
    return lambda s: Runbook(s, PAGE, heading, words=words).run(through)


def defaults(**values):
    """Changes settings for all sessions. The checks must still work on both servers afterwards."""

    def change(s):
        s.apply({"postgresql": {"parameters": values}})
        await_status(s, r"(?s)fast failover is armed.*Stall failover: Armed")

    return change


def edit_list(name, change):
    """Changes one of Patroni's lists, as in the editor of `patronictl edit-config`."""

    def edit(s):
        entries = yaml.safe_load(s.patronictl("show-config"))["postgresql"][name]
        s.patronictl(
            "edit-config", "--force", "--apply", "-", input=yaml.safe_dump({"postgresql": {name: change(entries)}})
        )

    return edit


def restore_entry(s):
    name, entry = re.search(r'begin the list (\w+) with "(.*?)"', status(s.witness)).groups()
    edit_list(name, lambda entries: [entry.replace("ROLE", "replicator"), *entries])(s)
    for node in s.nodes.values():
        Runbook(s, PAGE, "Admitting a client").execute(
            node, [f'grep -F "{entry.replace("ROLE", "replicator")}" $PGCONF/{name}.conf'], True
        )


def restart_with_pg_ctl(s):
    # Patroni can take the stop for a crash, and then fails over.
    shell(s.primary(), "dba $PGBIN/pg_ctl restart -l $PGDATA/../restart.log || true")
    s.application.await_writes(10)
    await_redundancy(s)


def replace_library(s):
    """Like that of a newer minor release, the library needs a symbol that the running server lacks."""
    for node in s.nodes.values():
        shell(
            node,
            f"cd {LIBRARIES}; mv plpgsql.so /srv; "
            "echo 'extern int newer; int get(void) { return newer; }' | cc -shared -fPIC -xc -o plpgsql.so -",
        )


def restart_with_matching_library(s):
    primary, standby = s.primary(), s.standby()
    update = f"-- mv /srv/plpgsql.so {LIBRARIES}"
    refused = services.attempt(s, primary, f"pg-witness maintain --wait 5 {update}")
    assert refused.returncode == 3 and "library-unloadable" in refused.stderr and s.primary() is primary, refused
    for node in (standby, primary):
        services.run(s, node, f"pg-witness maintain {update}")


def enable_archiving(s):
    s.patronictl("edit-config", "--force", "-p", "archive_command=cp %p /srv/archive/%f")
    recipe("Changing a setting", {"shared_buffers": "archive_mode", "256MB": "on"})(s)
    sql(s.await_well(), "SELECT pg_switch_wal()")


def admit_in_the_file(s):
    sql(s.primary(), "CREATE ROLE reports LOGIN", "GRANT app TO reports")
    shell(
        s.primary(),
        f"sed -i '1i host app reports {s.outside.address}/32 trust' $PGCONF/pg_hba.conf; dba $PGBIN/pg_ctl reload",
    )


def admit_by_the_manual(s):
    recipe(
        "Admitting a client",
        {"app app": "app reports", "10.0.4.0/24": f"{s.outside.address}/32", "scram-sha-256": "trust"},
    )(s)


def set_by_the_manual(undo):
    return steps(undo, recipe("Changing a setting", {"shared_buffers": "temp_file_limit", "256MB": "9GB"}))


RELOAD = "SELECT pg_reload_conf()"
HAS_FILE_LIMIT = "SELECT current_setting('temp_file_limit') = '9GB'"
DIFFERS = "(?i)the standby differs from the primary"
LOAD_DUMP = """cd ~postgres; echo other > password; dba $PGBIN/initdb -N --pwfile password other
    dba $PGBIN/pg_ctl start -D other -l other.log -o '-p 5440'
    dba pg_dumpall -p 5440 | dba psql; dba $PGBIN/pg_ctl stop -D other"""
EXTENSION = (
    f"cd {SHARED}/extension; sed 's/pg_trgm/extra/' pg_trgm.control > extra.control; cp {LIBRARIES}/pg_trgm.so {LIBRARIES}/extra.so;"
    "for it in pg_trgm--*; do cp $it extra${it#pg_trgm}; done"
)
DICTIONARY = f"echo 'postgres pgsql' > {SHARED}/tsearch_data/ours.syn"
ARCHIVE = "install -d -o postgres /srv/archive"

#: The actions of each list share a cluster.
HARMLESS = {
    "roles": [
        Harmless("a password for postgres", in_sql("ALTER USER postgres PASSWORD 'changed'")),
        Harmless("the pg_dumpall of another server", on("primary", LOAD_DUMP)),
        Harmless("postgres expires", in_sql("ALTER USER postgres PASSWORD NULL VALID UNTIL 'yesterday'")),
        Harmless(
            "a new role and database",
            in_sql(f"CREATE USER shop PASSWORD '{APPLICATION_PASSWORD}'", "CREATE DATABASE shop OWNER shop"),
            login={"user": "shop", "dbname": "shop"},
        ),
        Harmless("a setting of a database", in_sql("ALTER DATABASE app SET temp_file_limit = '9GB'"), HAS_FILE_LIMIT),
    ],
    "hardening": [
        Harmless("PUBLIC cannot connect", in_sql("REVOKE ALL ON DATABASE postgres, template1, app FROM PUBLIC")),
        Harmless(
            "PUBLIC loses its schema and PL/pgSQL",
            in_sql("REVOKE ALL ON SCHEMA public FROM PUBLIC", "REVOKE ALL ON LANGUAGE plpgsql FROM PUBLIC"),
        ),
        Harmless(
            "timeouts for all roles",
            in_sql(
                *(
                    f"ALTER ROLE ALL SET {it}_timeout = '30s'"
                    for it in ("statement", "lock", "idle_session", "idle_in_transaction_session")
                )
            ),
        ),
        Harmless(
            "all sessions are terminated",
            in_sql(
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity "
                "WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()"
            ),
        ),
        Harmless(
            "root copies a file in the primary's data directory",
            on("primary", "cp $PGDATA/postgresql.conf $PGDATA/saved.conf"),
        ),
    ],
    "defaults of applications": [
        Harmless(
            "serializable", defaults(default_transaction_isolation="serializable", default_transaction_deferrable="on")
        ),
        Harmless(
            "other formats and short timeouts",
            defaults(
                DateStyle="German, DMY",
                IntervalStyle="iso_8601",
                standard_conforming_strings="off",
                bytea_output="escape",
                client_encoding="WIN1251",
                statement_timeout="3s",
                lock_timeout="1s",
                idle_session_timeout="10s",
                idle_in_transaction_session_timeout="5s",
            ),
        ),
    ],
    "routine": [
        Harmless(
            "an extension that both servers have",
            in_sql("CREATE EXTENSION pgcrypto", database="app"),
            "SELECT digest('', 'md5') > ''",
        ),
        Harmless("VACUUM FULL and REINDEX", on("primary", "dba vacuumdb --all --full; dba reindexdb --all")),
        Harmless("pg_basebackup", on("primary", "cd ~postgres; dba pg_basebackup -c fast -D backup; rm -r backup")),
        Harmless(
            "statistics are reset", in_sql("SELECT pg_stat_reset(), pg_stat_reset_shared('archiver'), pg_switch_wal()")
        ),
        Harmless("pg_ctl restart", restart_with_pg_ctl),
    ],
}

REPORTED = [
    *(
        Reported(
            f"{role} expires",
            in_sql(f"ALTER ROLE {role} VALID UNTIL 'yesterday'"),
            report=f"{role}[^.]* expired",
            repair=in_sql(f"ALTER ROLE {role} VALID UNTIL 'infinity'"),
        )
        for role in ("replicator", "patroni_rewind")
    ),
    Reported(
        "replicator loses LOGIN",
        in_sql("ALTER ROLE replicator NOLOGIN"),
        report="! [^.]*replicator",
        repair=in_sql("ALTER ROLE replicator LOGIN"),
    ),
    Reported(
        "a password for write_check",
        in_sql("ALTER ROLE write_check PASSWORD 'changed'"),
        report="! [^!]*check[^!]*(log in|login|password)",
        repair=lambda s: change_password(s, "write_check"),
        delay_s=300,
    ),
    Reported(
        "ALTER SYSTEM",
        in_sql("ALTER SYSTEM SET temp_file_limit = '9GB'", RELOAD),
        HAS_FILE_LIMIT,
        report=f"{DIFFERS}.*temp_file_limit",
        repair=set_by_the_manual(in_sql("ALTER SYSTEM RESET temp_file_limit", RELOAD)),
    ),
    Reported(
        "postgresql.conf is edited",
        on("primary", "echo temp_file_limit=9GB >> $PGCONF/postgresql.conf; dba $PGBIN/pg_ctl reload"),
        HAS_FILE_LIMIT,
        report=f"{DIFFERS}.*temp_file_limit",
        repair=set_by_the_manual(on("primary", "sed -i /^temp_file_limit/d $PGCONF/postgresql.conf")),
    ),
    Reported(
        "an extension only on the primary",
        steps(on("primary", EXTENSION), in_sql("CREATE EXTENSION extra", database="app")),
        "SELECT similarity('a', 'a') = 1",
        report=f"{DIFFERS}.*extra",
        repair=on("standby", EXTENSION),
    ),
    Reported(
        "a package update under the running servers",
        replace_library,
        "DO 'BEGIN END'; SELECT true",
        report="! [^!]*librar",
        repair=restart_with_matching_library,
    ),
    Reported(
        "archiving to a missing directory",
        enable_archiving,
        report="! [^!]*rchiv",
        delay_s=300,
        repair=steps(on("primary", ARCHIVE), on("standby", ARCHIVE)),
    ),
    Reported(
        "a tablespace only on the primary",
        steps(
            on("primary", "install -d -o postgres /srv/fast/orders"),
            in_sql("CREATE TABLESPACE fast LOCATION '/srv/fast/orders'"),
        ),
        report=f"{SCOPE}: No\\.",
        repair=recipe("Adding a tablespace", {"orders": "orders"}, through=1),
    ),
    Reported(
        "pg_ident is replaced",
        edit_list("pg_ident", lambda _: ["admins root postgres"]),
        report="pg_ident rejects",
        repair=restore_entry,
    ),
    Reported(
        "local replication is removed from pg_hba",
        edit_list("pg_hba", lambda records: [it for it in records if "local repl" not in it]),
        report="pg_hba rejects",
        repair=restore_entry,
    ),
    Reported(
        "an invalid record in pg_hba",
        edit_list("pg_hba", lambda records: ["host app app 10.0.4.7 scram-sha-256", *records]),
        report="! [^!]*pg_hba.conf has an invalid record in line 3",
        repair=edit_list("pg_hba", lambda records: records[1:]),
    ),
    Reported(
        "pg_hba.conf is edited",
        admit_in_the_file,
        login={"user": "reports"},
        report=f"{DIFFERS}.*pg_hba.conf",
        repair=admit_by_the_manual,
    ),
]

LIMITATIONS = [
    *(
        Limitation(
            f"a password for {role}",
            in_sql(f"ALTER ROLE {role} PASSWORD 'changed'"),
            manual="is changed only in SQL",
            lead="which quotes its errors",
            logged=f'password authentication failed for user "{role}"',
            repair=lambda s, role=role: change_password(s, role),
        )
        for role in ("replicator", "patroni_rewind")
    ),
    Limitation(
        "root copies a file in the standby's data directory",
        on("standby", "cp $PGDATA/postgresql.conf $PGDATA/saved.conf"),
        manual="that `postgres` cannot read",
        lead="which quotes its errors",
        logged='saved.conf" for reading: Permission denied',
        repair=steps(
            on("primary", "rm $PGDATA/saved.conf"), lambda s: s.patronictl("reinit", "--force", SCOPE, s.standby().name)
        ),
    ),
    Limitation(
        "a dictionary only on the primary",
        steps(
            on("primary", DICTIONARY),
            in_sql("CREATE TEXT SEARCH DICTIONARY ours (TEMPLATE = synonym, SYNONYMS = ours)", database="app"),
        ),
        "SELECT ts_lexize('ours', 'postgres') = '{pgsql}'",
        manual="dictionary",
        lead="changes to the files of",
        repair=on("primary", DICTIONARY),
    ),
    Limitation(
        "an unlogged table",
        in_sql("SET ROLE app", "CREATE UNLOGGED TABLE cache AS SELECT true", database="app"),
        "TABLE cache",
        manual="unlogged table",
        lead="empties unlogged tables",
        repair=in_sql("ALTER TABLE cache SET LOGGED", "INSERT INTO cache VALUES (true)", database="app"),
    ),
]

CLUSTERS = HARMLESS | {it.name: [it] for it in [*REPORTED, *LIMITATIONS]}


@scenario(**README, actions=list(CLUSTERS))
def test_failover_after(s, actions):
    await_redundancy(s)
    for action in CLUSTERS[actions]:
        action.run(s)
