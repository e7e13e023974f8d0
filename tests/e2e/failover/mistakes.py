"""Stages for `test_first_remedy.py` in which an operator's change keeps the standby from returning."""

from framework.patroni import services
from framework.patroni.administration import shell, sql
from framework.patroni.host import PATRONI_CONFIG

from .test_tablespaces import restart_after

#: gettext selects the language by the locale's name.
ADD_LOCALE = """cp -r /usr/lib/locale /var/lib/locale; cp -r /var/lib/locale/C.utf8 /var/lib/locale/{}.utf8
mount --bind /var/lib/locale /usr/lib/locale"""


def another_database(s, operator, primary, standby):
    restart_after(standby, "rm -r $PGDATA; dba $PGBIN/initdb -N -D $PGDATA")
    operator.by_hand = {r"mv -T .*": lambda found: services.run(s, standby, found[0])}


def foreign_log(locale, destination):
    def stage(s, operator, primary, standby):
        for node in (primary, standby):
            shell(node, ADD_LOCALE.format(locale))
        logging = {"logging_collector": "on", "log_destination": destination, "lc_messages": f"{locale}.utf8"}
        standby.update("postgresql", parameters={**standby.settings()["postgresql"]["parameters"], **logging})
        file = "$PGDATA/pg_logical/replorigin_checkpoint"
        restart_after(standby, f"chown root {file}")
        error = 'could not open file "pg_logical/replorigin_checkpoint": Permission denied'
        operator.by_hand[error] = lambda _: shell(standby, f"chown postgres {file}")

    return stage


def unsupported_curve(s, operator, primary, standby):
    def choose(curve):
        s.apply({"postgresql": {"parameters": {"ssl_ecdh_curve": curve}}})

    choose("secp521r1")
    restart_after(standby, "true")
    operator.by_hand["ssl_ecdh_curve"] = lambda _: choose("prime256v1")


def missing_socket_directory(s, operator, primary, standby):
    restart_after(standby, "chown root /run/postgresql")
    error = "unix_socket_directories, the directory is not writable"
    operator.by_hand = {error: lambda _: shell(standby, "chown postgres /run/postgresql")}


def tab_in_patronis_file(s, operator, primary, standby):
    restart_after(standby, rf"printf '\tlog: x\n' >> {PATRONI_CONFIG}")
    error = rf'(?s)ScannerError.*{PATRONI_CONFIG}", line \d+'
    operator.by_hand = {error: lambda _: shell(standby, f"sed -i '$d' {PATRONI_CONFIG}")}


def locked_replication_role(s, operator, primary, standby):
    sql(primary, "ALTER ROLE replicator NOLOGIN")
    restart_after(standby, "true")
    error = 'role "replicator" is not permitted to log in'
    operator.by_hand[error] = lambda _: sql(primary, "ALTER ROLE replicator LOGIN")


def missing_library(s, operator, primary, standby):
    file = "$PGDATA/postgresql.auto.conf"
    restart_after(standby, f"""echo "shared_preload_libraries = 'removed'" >> {file}""")
    operator.by_hand['could not access file "removed"'] = lambda _: shell(standby, f"sed -i /removed/d {file}")


def missing_huge_pages(s, operator, primary, standby):
    file = "$PGDATA/postgresql.auto.conf"
    restart_after(standby, f"echo 'huge_pages = on' >> {file}")
    operator.by_hand["could not map anonymous shared memory"] = lambda _: shell(standby, f"sed -i /huge/d {file}")
