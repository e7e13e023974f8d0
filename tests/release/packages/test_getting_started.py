"""Executes the lines of `getting-started.md` on three fresh hosts."""

from functools import partial
from pathlib import Path

import pytest

from release.packages.deployment import APPLICATION_HOST, Deployment
from release.packages.new_cluster import HOSTS, PASSWORD, Case, fresh_hosts, recipe

pytestmark = pytest.mark.timeout(1800)


def test_page_leads_from_empty_hosts_to_a_rehearsed_failover(engine, today: Path, tmp_path: Path, request) -> None:
    case = Case(13)
    with fresh_hosts(engine, case, {**HOSTS, "app": APPLICATION_HOST}) as hosts:
        d = Deployment(case, hosts, tmp_path)
        request.addfinalizer(d.stop_writers)
        create = partial(d.follow, "Creating the cluster", dict(zip(HOSTS, d.members)), page="getting-started.md")
        for host in d.members:
            host.put(today, "/root/")
        create(steps=[1])
        hosts[0].engine("cp", "pg1:/root/orders", tmp_path)
        for host in d.members:
            host.put(tmp_path / "orders" / host.name, "/root/")
        create(steps=[3, 4])
        primary, standby = d.await_redundancy()
        primary.type(f"yes {PASSWORD} | {recipe('Allowing connections')[0][0]}")
        d.start_psycopg("libpq", f"{recipe('libpq')[0][0]} password={PASSWORD}")
        d.await_writes()

        words = {} if primary.name == "pg1" else {"pg1 -> pg2": "pg2 -> pg1", "candidate pg1": "candidate pg2"}
        rehearse = partial(
            d.follow,
            "Rehearsing a failover",
            {"pg1": primary, "pg2": standby, "witness": d.witness},
            words,
            page="getting-started.md",
        )
        rehearse(steps=[1, 2])
        assert not d.errors(0)
        primary.cut_power()
        rehearse(steps=[4])
        primary.power_on()
        rehearse(steps=[5, 6])
        assert d.await_redundancy()[0] is primary and not d.lost_commits()
        assert "Getting started" in primary.type("zcat /usr/share/man/man7/pg-witness-from-scratch.7.gz")
