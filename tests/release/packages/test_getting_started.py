"""Executes the rehearsal of `getting-started.md`, and then the steps by hand of `backups.md`, on three fresh hosts."""

from functools import partial
from pathlib import Path

import pytest
from framework.patroni.runbook import blocks

from release.packages.deployment import APPLICATION_HOST, Deployment
from release.packages.new_cluster import HOSTS, PASSWORD, Case, fresh_hosts, recipe, set_up, wait

pytestmark = pytest.mark.timeout(1800)


def follow_backups(d: Deployment, heading: str, words: dict[str, str] | None = None, steps=None) -> None:
    d.follow(heading, dict(zip(("PRIMARY", "STANDBY"), d.await_redundancy())), words, steps, "backups.md")


def back_up_and_recover_a_table(d: Deployment) -> None:
    d.servers[0].type("chown postgres /mnt/backup")
    follow_backups(d, "Setting up pgBackRest")
    for server, requests in zip(d.await_redundancy(), (1, 0)):
        server.type("echo 'url = http://127.0.0.1:8000/' > /etc/backup-heartbeat")
        server.type("systemd-run --unit heartbeat --working-directory /srv python3 -m http.server --bind 127.0.0.1")
        wait(d.members, lambda it=server: it("curl", "-I", "127.0.0.1:8000", check=False).returncode == 0)
        server.type("runuser -u postgres -- nightly-backup && journalctl --sync")
        assert server.type("journalctl -u heartbeat").count('"GET / ') == requests

    primary, _ = d.await_redundancy()
    primary.sql("CREATE TABLE invoices AS SELECT 4711", "app")
    time = primary.sql("SELECT now()")
    primary.sql("DROP TABLE invoices", "app")
    follow_backups(d, "Recovering a dropped table", {"2026-03-01 14:30:00+00": time})
    assert primary.sql("TABLE invoices", "app") == "4711"


def repair_user_ids(d: Deployment) -> None:
    primary, standby = d.await_redundancy()
    (lines,) = (it.lines for it in blocks("backups.md", "Making the user IDs equal"))
    standby.type("\n".join(lines).replace("926", "925"))
    with pytest.raises(Exception, match="Permission denied"):
        follow_backups(d, "Setting up pgBackRest", steps=[2])
    follow_backups(d, "Making the user IDs equal")
    primary.type("chown -R 926 /mnt/backup")
    follow_backups(d, "Setting up pgBackRest", steps=[2, 6, 7])


def test_page_leads_from_empty_hosts_to_a_rehearsed_failover(engine, today: Path, tmp_path: Path, request) -> None:
    case = Case(13, "--os debian-13 --clients 10.0.4.0/24")
    storage = ["--volume", f"{tmp_path}/storage:/mnt/backup"]
    with fresh_hosts(engine, case, {**HOSTS, "app": APPLICATION_HOST}, lambda _: storage) as hosts:
        d = Deployment(case, hosts, tmp_path)
        request.addfinalizer(d.stop_writers)
        set_up(case, d.members, today, tmp_path)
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
        assert "Getting started" in primary.type("zcat /usr/share/man/man7/pg-witness-getting-started.7.gz")

        back_up_and_recover_a_table(d)
        repair_user_ids(d)
        assert not d.lost_commits()
