"""Mistakes and faults during an installation. Each refusal's advice is followed, and no database is lost."""

import re

import pytest

from release.packages.conversion import (
    APT,
    PAGE,
    empty_hosts,
    generate,
    install_postgresql,
    take_over,
)
from release.packages.new_cluster import Case, set_up, wait
from release.packages.test_existing_server import LAYOUTS, fingerprint, started

pytestmark = pytest.mark.timeout(1800)

OVERRIDE = "/etc/systemd/system/patroni.service.d/broken.conf"
OBSTACLE = "/etc/patroni/config.yml.partial"
COPY = "FROM pg_stat_replication WHERE application_name = 'pg_basebackup'"


def break_patroni(server):
    """With this variable, Patroni cannot open its port, and exits."""
    server.type(
        f"mkdir -p $(dirname {OVERRIDE}) && printf '[Service]\\nEnvironment=PATRONI_RESTAPI_LISTEN=192.0.2.1:8008\\n' > {OVERRIDE}"
    )


def start_over(d):
    for host in d.members:
        d.follow("Starting over", {"HOST": host}, page=PAGE)
        host.type(f"rm -rf orders {host.name}")


def pause_the_copy(d, primary, standby):
    """Stops both processes of pg_basebackup for over a minute."""
    signal = "kill -{} $(grep -lx pg_basebackup /proc/[0-9]*/comm | cut -d / -f 3)"
    wait(d.members, lambda: primary.sql(f"SELECT 1 {COPY} AND state = 'streaming'"))
    standby.type(signal.format("STOP"))
    stopped = primary.sql("SELECT now()")
    wait(d.members, lambda: primary.sql(f"SELECT now() - '{stopped}' > '65 s'") == "t")
    assert primary.sql(f"SELECT count(*) {COPY}") == "2"
    standby.type(signal.format("CONT"))
    assert d.await_redundancy()[0] is primary
    assert "Error when fetching" not in standby.type("journalctl -u patroni")
    assert standby.sql("SELECT conninfo ~ 'wal_sender_timeout' FROM pg_stat_wal_receiver") == "f"


def limit_rate(server, file):
    """The limit stands for a large database."""
    server.type(rf"sed -i 's/\[checkpoint: fast/&, max-rate: 1M/' {file}")


def test_conversion_recovers_from_each_mistake(engine, today, tmp_path):
    with empty_hosts(engine, Case(12), today, tmp_path) as d:
        pg1, pg2, witness = d.members
        install_postgresql(d, 15)
        assert pg1.sql("CREATE TABLE kept AS SELECT 1")
        original = fingerprint(pg1, LAYOUTS["debian"]), started(pg1)

        plan = generate(d, mistakes={"10.0.2.1": "10.0.2.7"})
        witness.type(plan.on_witness)
        assert "help starting-over" in pg2.fetch(plan.prepare, check=False)
        pg1.type("rm -r orders")
        assert "help starting-over" in witness.fetch(generate(d).on_witness, check=False)
        d.follow("Starting over", {"HOST": witness}, page=PAGE)
        pg1.type("rm -r orders")
        plan = generate(d)

        pg2.type(
            f"apt update && {APT} iproute2 && ip address add 10.0.2.99/32 dev eth0 && ip route add 10.0.1.0/24 dev eth0 src 10.0.2.99"
        )
        pg2.type(re.search(r"from 10.0.2.99 .*: (ip route .*)", pg2.fetch(plan.prepare, check=False))[1])
        pg2.type("mkdir -p /etc/postgresql/15 && mount -t tmpfs -o size=12k,mode=755 tmpfs /etc/postgresql/15")
        assert "cannot write /etc/postgresql/15/main" in pg2.fetch(plan.prepare, check=False)
        assert not pg2.type("ls /etc/postgresql/15 && umount /etc/postgresql/15")
        witness.type(plan.on_witness)

        break_patroni(pg1)
        assert "PostgreSQL runs as before" in pg1.fetch(plan.on_pg1, check=False)
        assert (fingerprint(pg1, LAYOUTS["debian"]), started(pg1)) == original
        pg1.power_off()
        pg1.power_on()
        wait([pg1], lambda: pg1.sql("TABLE kept"))
        pg1.type(f"rm {OVERRIDE}")

        # The last command before the handover fails, when both units are enabled.
        pg1.type(f"mkdir {OBSTACLE} && mount -t tmpfs tmpfs {OBSTACLE}")
        assert "a reboot starts PostgreSQL as before" in pg1.fetch(plan.on_pg1, check=False)
        pg1.power_off()
        pg1.power_on()
        wait([pg1], lambda: pg1.sql("TABLE kept"))
        assert pg1.type("systemctl is-enabled patroni; systemctl is-active patroni || true").split() == [
            "enabled",
            "inactive",
        ]
        take_over(d, plan)
        limit_rate(pg2, "pg2/patroni.yml")
        pg2.type(plan.on_pg2)
        pause_the_copy(d, pg1, pg2)
        with pytest.raises(AssertionError):
            start_over(d)

        # After a failover, a second run must not start the old primary.
        break_patroni(pg1)
        pg1.cut_power()
        d.await_promotion(pg2)
        pg1.power_on()
        assert "Do not start PostgreSQL yourself" in pg1.fetch(plan.on_pg1, check=False)
        pg1.type("systemctl start postgresql@15-main")
        assert not pg1.sql("SELECT 1")
        pg1.type(f"rm {OVERRIDE}")
        pg1.type(plan.on_pg1)
        assert d.await_redundancy()[0] is pg2 and pg2.sql("TABLE kept")


def test_new_cluster_starts_over_and_its_copy_survives_a_pause(engine, today, tmp_path):
    case = Case(13, "--os debian-13 --tls", at_once=True)
    with empty_hosts(engine, case, today, tmp_path) as d:
        set_up(case, d.members, today, tmp_path)
        first_id = d.witness.type("pg-witness dcs get initialize").strip()
        start_over(d)
        (tmp_path / "again").mkdir()
        set_up(case, d.members, today, tmp_path / "again")
        primary, standby = d.await_redundancy()
        assert first_id not in d.witness.type("pg-witness dcs get initialize")
        assert first_id in primary.type('eval "$(pg-witness env)"; $PGBIN/pg_controldata $PGDATA.old/orders')

        limit_rate(standby, "/etc/patroni/config.yml")
        break_patroni(standby)
        standby.type("systemctl stop patroni")
        assert "Patroni does not run" in standby.fetch(f"sh {standby.name}/install.sh", check=False)
        standby.type(f"rm {OVERRIDE} && sh {standby.name}/install.sh")
        d.await_redundancy()
        standby.type(f"patronictl reinit --force orders {standby.name}")
        pause_the_copy(d, primary, standby)
