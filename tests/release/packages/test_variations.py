"""Whatever the plan of `--existing` accepts, works. Each server is converted and restarted, loses its power, and rejoins.
`e2e/failover/test_conversion_plan.py` has the servers that the plan refuses."""

import re
from dataclasses import dataclass

import pytest
from e2e.probe.postgres import majors

from release.packages.conversion import (
    PACKAGED,
    empty_hosts,
    generate,
    install_postgresql,
    take_over,
)
from release.packages.new_cluster import Case, wait

pytestmark = pytest.mark.timeout(1800)


@dataclass(frozen=True)
class Variation:
    """Shell commands, which can use the functions and variables of `PRELUDE`."""

    name: str
    create: str
    #: Must succeed on each server while that is the primary.
    check: str
    #: Words with which the second server's script refuses at first, and the remedy on that server.
    refusal: str = ""
    remedy: str = ""
    #: Words of the plan.
    report: str = ""


PRELUDE = """set -e; etc=/etc/postgresql/{0}/main data=/var/lib/postgresql/{0}/main unit=postgresql@{0}-main
sql() {{ runuser -u postgres -- psql -h /run/postgresql -Atc "$1"; }}
setting() {{ echo "$1 = '$2'" >> $etc/postgresql.conf; }}
record() {{ sed -i "1i $1" $etc/pg_hba.conf; }}
login() {{ psql -wh /run/postgresql -U $1 -d postgres -c 'SELECT 1'; }}
"""
ARCHIVER = "install -m 755 /bin/cp /usr/local/bin/ship; install -d -o postgres /srv/archive"
WAL_DISK = "install -d -o postgres /srv/disk"
LOCALE = "localedef -i de_DE -f UTF-8 de_XX.UTF-8"
LOGS = "install -d -o postgres /srv/logs"
REQUEST = "openssl req -x509 -newkey rsa:2048 -noenc"
#: The CA's key is in the directory that the second server gets, which can therefore issue its own certificate.
ISSUE = (
    f"cd /etc/postgresql/15/main; {REQUEST} -CA root.crt -CAkey root.key -subj /CN=db -keyout db.key -out db.crt "
    "-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:$(hostname -I | cut -d ' ' -f 1); chown postgres db.*"
)

#: For each major version, the Debian release, the options, and the variations that its server has together.
SERVERS = {
    14: (
        13,
        "",
        [
            Variation("statistics under /run", "true", "sql 'SHOW stats_temp_directory' | grep /run/"),
            Variation(
                "continued records",
                r"""sql 'CREATE USER long'; record '#local all old \\\n reject\nlocal all long\\\n trust'""",
                "login long",
            ),
            Variation(
                "list of roles elsewhere",
                "sql 'CREATE USER listed'; echo @names > /etc/admins; echo listed > /etc/names; "
                "record 'local all @/etc/admins trust'",
                "login listed",
            ),
        ],
    ),
    15: (
        12,
        "",
        [
            Variation(
                "archiver in the PATH",
                f"{ARCHIVER}; setting archive_mode on; setting archive_command 'nice ship %p /srv/archive/%f'",
                "sql 'SELECT txid_current(), pg_switch_wal()'; ls /srv/archive | grep -E '^[0-9A-F]{24}$'",
                "write to /srv/archive, run /usr/local/bin/ship",
                ARCHIVER,
            ),
            Variation(
                "custom locale",
                f"{LOCALE}; setting lc_monetary de_XX.UTF-8",
                # Each update of that package would delete the locale.
                "sql 'SELECT 1::money' | grep 1,00 && ! dpkg -s locales-all",
                "install the locale",
                LOCALE,
            ),
            Variation(
                "own certificate",
                f"cd $etc; {REQUEST} -subj /CN=root -keyout root.key -out root.crt; {ISSUE}; "
                "setting ssl_cert_file $etc/db.crt; setting ssl_key_file $etc/db.key",
                'sql "SHOW ssl_cert_file" | grep db.crt && grep verify-full /etc/patroni/config.yml',
                "must be a valid certificate for 10.0.2.1",
                ISSUE,
                "verify each other with its CA",
            ),
            Variation(
                "secret in pg_hba.conf",
                "record 'host all directory all ldap ldapserver=127.0.0.1 ldapbasedn=x ldapbinddn=y ldapbindpasswd=hush'",
                "sql 'TABLE pg_hba_file_rules' | grep hush && ! patronictl show-config | grep hush",
                report="moves into /etc/patroni/hba-1.secret",
            ),
            Variation(
                "max_wal_size",
                "setting max_wal_size 2GB; setting max_slot_wal_keep_size 1GB",
                "sql 'SHOW wal_keep_size' | grep 2GB",
                report="wal_keep_size becomes 2048MB",
            ),
        ],
    ),
    16: (
        13,
        "",
        [
            Variation(
                "pg_hba and pg_ident include files elsewhere",
                "sql 'CREATE USER mapped'; mkdir /etc/hba.d; record 'include_dir /etc/hba.d'; "
                "echo 'local all mapped peer map=m' > /etc/hba.d/a.conf; echo 'm root mapped' > /etc/maps; "
                "echo 'include ../../../maps' >> $etc/pg_ident.conf",
                "login mapped",
            ),
            Variation(
                "empty and linked includes",
                "touch /etc/empty; setting include /etc/empty; echo work_mem=9MB > /etc/managed; "
                "ln -s /etc/managed $etc/conf.d/a.conf",
                "sql 'SHOW work_mem' | grep 9MB",
            ),
        ],
    ),
    17: (
        13,
        "--tls",
        [
            Variation(
                "separate pg_wal",
                f"{WAL_DISK}; systemctl stop $unit; mv $data/pg_wal /srv/disk/wal; ln -s /srv/disk/wal $data/pg_wal; "
                "systemctl start $unit",
                "readlink $data/pg_wal | grep -x /srv/disk/wal",
                "write to /srv/disk",
                WAL_DISK,
            ),
            Variation(
                "asynchronous commits",
                "setting synchronous_commit local",
                "sql 'SHOW synchronous_commit' | grep local",
                report="synchronous_commit stays local",
            ),
            Variation(
                "standard locales under other names",
                r"printf 'de_DE ISO-8859-1\nen_IN UTF-8\n' > /etc/locale.gen; locale-gen; "
                "setting lc_monetary german; setting lc_time en_IN.utf8",
                "sql 'SELECT 1::money' | grep 1,00 && dpkg -s locales-all",
            ),
        ],
    ),
    18: (
        13,
        "",
        [
            Variation(
                "log directory",
                f"{LOGS}; setting logging_collector on; setting log_directory /srv/logs",
                "grep -r ready /srv/logs",
                "write to /srv/logs",
                LOGS,
            ),
            Variation(
                "ALTER SYSTEM",
                "sql 'ALTER SYSTEM SET work_mem = 7168'",
                "sql 'SHOW work_mem' | grep 7MB",
                report="both servers: work_mem",
            ),
            Variation(
                "wal_level minimal",
                "setting wal_level minimal; setting max_wal_senders 0",
                "sql 'SHOW wal_level' | grep replica",
                report="from 'minimal' to 'replica'",
            ),
        ],
    ),
}


def await_standby(d, primary):
    """With asynchronous commits, the status does not say "in sync"."""
    wait(
        d.members,
        lambda: (
            primary.sql("SELECT sync_state FROM pg_stat_replication") == "sync"
            and all(
                re.search(r"(?s)orders: Yes.*3 of 3", it("pg-witness", "status", check=False).stdout)
                for it in d.servers
            )
        ),
    )


@pytest.mark.parametrize("version", SERVERS)
def test_accepted_server_survives_a_power_cut_and_a_new_copy(engine, today, tmp_path, version):
    release, options, variations = SERVERS[version]
    if version != PACKAGED[release] and version not in majors():
        pytest.skip(f"PostgreSQL {version} is not installed; run tests/setup --images")
    prelude = PRELUDE.format(version)

    def check(primary):
        for it in variations:
            print(f"{primary.name}: {it.name}")
            wait([primary], lambda it=it: primary("sh", "-c", prelude + it.check, check=False).returncode == 0)

    with empty_hosts(engine, Case(release), today, tmp_path) as d:
        pg1, pg2 = d.servers
        install_postgresql(d, version)
        pg1.type(prelude + "\n".join(it.create for it in variations) + "\nsystemctl restart $unit")
        plan = generate(d, options)
        for it in variations:
            assert it.report in plan.text, plan.text
            if it.refusal:
                assert it.refusal in pg2.fetch(plan.prepare, check=False)
                pg2.type(it.remedy)
        take_over(d, plan)
        check(pg1)
        pg2.type(plan.on_pg2)
        await_standby(d, pg1)

        pg1.cut_power()
        d.await_promotion(pg2)
        pg1.power_on()
        await_standby(d, pg2)
        check(pg2)

        pg1.type(prelude + "runuser -u postgres touch $data/first-copy; patronictl reinit --force --wait orders pg1")
        wait(d.members, lambda: "first-copy" not in pg1.type(prelude + "ls $data || true"))
        await_standby(d, pg2)
        wait(
            d.members,
            lambda: "Successfully" in pg2.type("patronictl switchover --force --leader pg2 --candidate pg1 || true"),
        )
        await_standby(d, pg1)
        check(pg1)
