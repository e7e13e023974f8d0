"""`new-cluster --existing`: a database under load becomes a cluster by the printed steps, fails over, and returns to one server."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest
from framework import clock
from framework.process import await_that

from release.packages.conversion import PAGE, empty_hosts, generate
from release.packages.deployment import Deployment
from release.packages.new_cluster import LIMIT_S, PASSWORD, Case, recipe, wait
from release.packages.test_readme import Machine

pytestmark = pytest.mark.timeout(1800)

SETTINGS = {
    "max_connections": "150",
    "wal_level": "logical",
    "TimeZone": "Europe/Berlin",
    "archive_mode": "on",
    "archive_command": "cp %p /var/lib/postgresql/%f.archived",
    "shared_preload_libraries": "pg_stat_statements",
}
UNCONSUMED = "SELECT 1 FROM pg_logical_slot_peek_changes('cdc', NULL, NULL) WHERE data LIKE '%unconsumed%'"
#: `systemctl start` returns before this server accepts connections. The delay stands for the startup of a large database.
OWN_UNIT = """[Service]
User=postgres
ExecStart=/bin/sh -c 'test ! -e /srv/slow-start || sleep 5; exec /usr/lib/postgresql/17/bin/postgres -D /srv/data'
KillSignal=SIGINT
[Install]
WantedBy=multi-user.target
"""


@dataclass(frozen=True)
class Layout:
    release: int
    version: int
    directory: str
    unit: str
    port: int
    #: Further options of `new-cluster`.
    options: str = ""
    #: The commands that replace Debian's cluster.
    create: str = "true"


LAYOUTS = {
    "debian": Layout(12, 15, "/etc/postgresql/15/main", "postgresql@15-main", 5432),
    "inside_data_directory": Layout(
        13,
        17,
        "/srv/data",
        "postgresql-own",
        5433,
        "--tls",
        "pg_dropcluster --stop 17 main && install -d -o postgres /srv/data && "
        "runuser -l postgres -c '/usr/lib/postgresql/17/bin/initdb -E UTF8 --auth-local peer /srv/data' && "
        "cp own.service /etc/systemd/system/postgresql-own.service && systemctl enable postgresql-own",
    ),
}


@pytest.fixture
def d(engine, layout: Layout, today: Path, tmp_path: Path) -> Iterator[Deployment]:
    with empty_hosts(engine, Case(layout.release), today, tmp_path) as made:
        for server in made.servers:
            server.port = layout.port
        yield made


def create_database(d: Deployment, layout: Layout) -> None:
    server = d.servers[0]
    server.type(f"apt update && apt install --no-install-recommends postgresql postgresql-{layout.version}-ip4r")
    server.write("/root/own.service", OWN_UNIT)
    server.type(layout.create)
    settings = {**SETTINGS, "listen_addresses": "*", "port": layout.port}
    server.write("/root/settings", "".join(f"{name} = '{value}'\n" for name, value in settings.items()))
    server.type(
        f"cat settings >> {layout.directory}/postgresql.conf && echo 'host app app 10.0.4.0/24 scram-sha-256' >> {layout.directory}/pg_hba.conf"
    )
    server.type(f"install -d -o postgres /srv/tablespace && systemctl restart {layout.unit}")
    wait([server], lambda: server.sql(f"CREATE ROLE app LOGIN PASSWORD '{PASSWORD}'"))
    for statement in (
        "CREATE DATABASE app OWNER app",
        "CREATE TABLESPACE fast LOCATION '/srv/tablespace'",
        "CREATE EXTENSION ip4r",
        "CREATE TABLE stock TABLESPACE fast AS SELECT id, repeat('x', 200) FROM generate_series(1, 500000) id",
        "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')",
        "SELECT pg_create_physical_replication_slot('backup', true)",
    ):
        assert server.sql(statement, "postgres" if "DATABASE" in statement else "app"), statement
    start_consumer(server)
    d.start_psycopg("libpq", f"{recipe('libpq')[0][0]} port={layout.port} password={PASSWORD}")
    d.await_writes()


def start_consumer(server: Machine) -> None:
    consume = f"psql -p {server.port} -c \"SELECT FROM pg_logical_slot_get_changes('cdc', NULL, NULL)\" app"
    server("systemd-run", "--unit=consumer", "--uid=postgres", "sh", "-c", f"while :; do {consume}; sleep 1; done")


def leave_unconsumed_change(primary: Machine, standby: Machine) -> None:
    """First waits, as the manual says, until the standby's copy of the logical slot is complete."""

    def of_slot(expression: str) -> str:
        return await_that(
            lambda: standby.sql(f"SELECT {expression} FROM pg_replication_slots WHERE slot_name = 'cdc'"),
            LIMIT_S,
            lambda: describe_slots(standby),
            every_s=0.5,
        )

    of_slot(f"nullif(restart_lsn > '{of_slot('restart_lsn')}', false)")
    primary.type("systemctl stop consumer")
    assert primary.sql("UPDATE stock SET repeat = 'unconsumed' WHERE id = 1", "app") == "UPDATE 1"


def fingerprint(server: Machine, layout: Layout) -> str:
    return server.type(f"md5sum {layout.directory}/*.conf") + server.sql("SELECT rolname FROM pg_roles ORDER BY 1")


def started(server: Machine) -> str:
    return server.sql("SELECT pg_postmaster_start_time()")


def check_refusal_after_a_clock_step(d: Deployment, layout: Layout, on_pg1: str) -> None:
    """A container cannot have its own clock, so the start time in `postmaster.pid` moves instead."""
    pg1 = d.servers[0]
    file = f"{pg1.sql('SHOW data_directory')}/postmaster.pid"
    lines = pg1.type(f"cat {file}").splitlines(keepends=True)
    pg1.write("/root/stepped", "".join([*lines[:2], f"{int(lines[2]) - 10}\n", *lines[3:]]))
    pg1.type(f"dd if=stepped of={file} conv=notrunc")
    assert "Restart PostgreSQL" in pg1.fetch(on_pg1, check=False)
    pg1.type(f"test ! -e /etc/pg-witness/config && systemctl restart {layout.unit}")
    d.await_writes()


def install(d: Deployment, layout: Layout, on_pg2: str, on_witness: str, on_pg1: str) -> None:
    """Runs the printed scripts, first while their requirements are not met. The standby starts before the primary's script."""
    pg1, pg2, witness = d.members
    before = fingerprint(pg1, layout)
    pg1.type(f"touch {layout.directory}/pg_hba.conf")
    assert "pg_hba.conf has changed" in pg1.fetch(on_pg1, check=False)
    pg1.type("touch orders/pg1/patroni.yml")
    with ThreadPoolExecutor() as pool:
        too_early = pool.submit(pg1.fetch, on_pg1, check=False)
        lacks = pg2.fetch(on_pg2, check=False)
        assert "ip4r.control" in lacks and "/srv/tablespace" in lacks, lacks
        assert "the DCS has no quorum" in too_early.result() and fingerprint(pg1, layout) == before
    pg2.type(
        f"apt install --no-install-recommends postgresql-{layout.version}-ip4r && install -d -o postgres /srv/tablespace"
    )
    pg2.type(on_pg2)
    witness.type(on_witness)
    wait([pg2], lambda: "waiting for leader to bootstrap" in pg2.type("journalctl -u patroni"))
    pg1.type(on_pg1)


def describe_slots(server: Machine) -> str:
    answers = server(
        "runuser",
        "-u",
        "postgres",
        "--",
        "psql",
        "-p",
        server.port,
        "-x",
        "-c",
        "TABLE pg_replication_slots",
        "-c",
        UNCONSUMED,
        "app",
        check=False,
    )
    log = server.type("journalctl -u patroni | grep -iE 'slot|rewind|promot' | tail -n 60")
    return f"the logical slot on {server.name}\n{answers.stdout}{answers.stderr}{log}"


def check_intact(server: Machine) -> None:
    assert server.sql("SELECT count(*) FROM stock", "app") == "500000"
    assert {name: server.sql(f"SHOW {name}") for name in SETTINGS} == SETTINGS
    await_that(lambda: server.sql(UNCONSUMED, "app"), LIMIT_S, lambda: describe_slots(server), every_s=0.2)
    assert server.sql("SELECT slot_type FROM pg_replication_slots WHERE slot_name = 'backup'") == "physical"
    segment = server.sql("SELECT pg_walfile_name(pg_switch_wal())")
    wait([server], lambda: segment in server.type("ls /var/lib/postgresql"))


@pytest.mark.parametrize("layout", LAYOUTS.values(), ids=LAYOUTS)
def test_running_database_becomes_a_cluster_and_returns(d: Deployment, layout: Layout) -> None:
    pg1, pg2 = d.servers
    create_database(d, layout)
    original, began = fingerprint(pg1, layout), clock.now()
    first_start = started(pg1)
    plan = generate(d, layout.options)
    assert (fingerprint(pg1, layout), started(pg1)) == (original, first_start) and not d.errors(began)
    check_refusal_after_a_clock_step(d, layout, plan.on_pg1)
    first_start, began = started(pg1), clock.now()
    install(d, layout, plan.on_pg2, plan.on_witness, plan.on_pg1)
    assert d.await_redundancy()[0] is pg1
    assert started(pg1) == first_start and not d.errors(began)
    print(f"the installation interrupted commits for {d.gaps(began)}")

    began = clock.now()
    pg1.type(plan.restart)
    wait(d.members, lambda: pg2.sql("SELECT 1 FROM pg_replication_slots WHERE slot_name = 'cdc'"))
    assert d.await_redundancy("fast failover is armed")[0] is pg1
    assert "Pending" not in pg1.type("patronictl list")
    print(f"the restart interrupted commits for {d.gaps(began)}")

    leave_unconsumed_change(pg1, pg2)
    began = clock.now()
    pg1.cut_power()
    d.await_promotion(pg2)
    print(f"the power cut interrupted commits for {d.gaps(began)}")
    check_intact(pg2)
    start_consumer(pg2)
    pg1.power_on()
    assert d.await_redundancy()[0] is pg2 and not d.lost_commits()

    for wrong in d.servers:
        with pytest.raises(AssertionError):
            d.follow("Returning to a single server", {"PRIMARY": wrong}, steps=[1], page=PAGE)
    leave_unconsumed_change(pg2, pg1)
    pg2.type("patronictl switchover --force")
    assert d.await_redundancy()[0] is pg1
    pg1.type("touch /srv/slow-start")
    began = clock.now()
    d.follow("Returning to a single server", {"PRIMARY": pg1, "STANDBY": pg2}, steps=range(6), page=PAGE)
    print(f"the return interrupted commits for {d.gaps(began)}")
    pg1.power_off()
    pg1.power_on()
    d.await_writes()
    check_intact(pg1)
    assert fingerprint(pg1, layout) == original and not d.lost_commits()
