"""The runbooks of `upgrading.md` and `maintenance.md`, and the remaining recipes of `clients.md`, on a cluster with TLS that the latest release has generated."""

import re
import secrets
import shlex
from collections.abc import Iterator

import pytest
from contract.releases import LATEST
from framework import clock
from framework.process import await_that

from release.packages.deployment import Deployment, deployed, journal
from release.packages.new_cluster import (
    PASSWORD,
    PRIMARY,
    VIRTUAL_IP,
    Case,
    recipe,
    set_up_keepalived,
    wait,
)
from release.packages.test_readme import Machine

pytestmark = pytest.mark.timeout(1200)

CASE = Case(12, "--tls --stall-failover", at_once=True, generator=LATEST)
#: For each password, a pattern that finds it in the configuration files. Three of them belong to roles.
ROLES = {
    "patroni_rewind": r'username: patroni_rewind\s+password: "(\w+)"',
    "replicator": r'username: replicator\s+password: "(\w+)"',
    "write_check": r'"write_check",\s+"password": "(\w+)"',
}
SERVICES = {
    "REST API": r'authentication:\s+username: patroni\s+password: "(\w+)"',
    "etcd3": r'"etcd3": .*"password": "(\w+)"',
}


@pytest.fixture(scope="module")
def deployment(engine, today, tmp_path_factory) -> Iterator[Deployment]:
    with deployed(engine, CASE, today, tmp_path_factory.mktemp("maintenance")) as made:
        yield made


@pytest.fixture
def d(deployment: Deployment) -> Iterator[Deployment]:
    yield deployment
    deployment.await_redundancy()
    assert not deployment.lost_commits()


def switch_over(d: Deployment) -> None:
    primary, standby = d.await_redundancy()
    primary.type("patronictl switchover --force")
    assert d.await_redundancy()[0] is standby


def test_stop_of_the_primary_is_preceded_by_a_checkpoint(d: Deployment) -> None:
    primary, standby = d.await_redundancy()
    began, words = clock.now(), {"upgrade -y": "install --reinstall postgresql-15"}
    d.follow("Updating by hand", {"HOST": primary, "WITNESS": d.witness}, words, page="manual-setup.md")
    assert d.await_redundancy()[0] is standby and "The checkpoint took" in journal(primary, began)
    assert max(d.gaps(began).values()) < 10


def test_each_password_changes_without_an_error(d: Deployment) -> None:
    primary, standby = d.await_redundancy()
    began = clock.now()
    for name, pattern in (ROLES | SERVICES).items():
        (old,), new = (
            re.findall(pattern, primary.type("cat /etc/patroni/config.yml /etc/pg-witness/config")),
            secrets.token_hex(24),
        )
        d.change_password(name, new)
        assert not any(old in server.type("cat /etc/patroni/config.yml /etc/pg-witness/config") for server in d.servers)
        if name in ROLES:
            login = f"psql -h {primary.address} -U {name} -d postgres -c ''"
            standby.type(f"PGPASSWORD={new} {login} && ! PGPASSWORD={old} {login}")
    # The leader key would expire in this time if Patroni had lost its DCS.
    d.writers["psycopg"].await_writes(500)
    assert d.await_redundancy()[0] is primary and not d.errors(began)
    changed = clock.now()
    switch_over(d)
    assert not any("authentication failed" in journal(server, changed) for server in d.servers)


def test_certificates_are_renewed_without_an_error(d: Deployment) -> None:
    d.await_redundancy()
    began = clock.now()
    for host in d.members:
        d.follow("Renewing the certificates", {"CA_HOST": d.outside}, {"pg1": host.name, "10.0.1.1": host.address}, [1])
        for file in ("/root/server.crt", "/root/server.key"):
            host.write(file, d.outside.type(f"cat {file}"))
        renewed = host.type("cat server.crt")
        d.follow("Renewing the certificates", {"HOST": host}, steps=[2] if host is d.witness else [2, 3])
        for port in ["8272"] if host is d.witness else ["8272", "8008", "5432 -starttls postgres"]:
            connect = f"openssl s_client -CAfile orders/ca.crt -verify_return_error -connect {host.address}:{port} </dev/null || true"
            wait(d.members, lambda connect=connect, renewed=renewed: renewed in d.outside.type(connect))
    assert not d.errors(began)
    switch_over(d)


def start_session(d: Deployment, url: str, script: str, reader: str = "cat") -> None:
    """Runs psql on the application host, and keeps its input open."""
    pipeline = f"(echo {shlex.quote(script)}; sleep 100) | PGPASSWORD={PASSWORD} psql '{url}' 2>&1 | {reader}"
    d.outside.engine("exec", "--detach", d.outside.name, "sh", "-c", pipeline)


def test_power_cut_of_the_application_host_frees_its_locks(d: Deployment) -> None:
    primary, _ = d.await_redundancy()
    # One session is idle, the result of the second is never acknowledged, and the third runs on.
    for key, statement in enumerate(["", "SELECT pg_sleep(4);", "SELECT pg_sleep(100);"]):
        start_session(d, PRIMARY, f"BEGIN; SELECT pg_advisory_xact_lock({key}); {statement}")
    locks = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'"
    wait(d.members, lambda: primary.sql(locks) == "3")
    d.outside.set_link("down")
    try:
        cut = clock.now()
        await_that(lambda: primary.sql(locks) == "0", 30, "the locks to be free", every_s=0.5)
        print(f"the locks were free after {clock.now() - cut:.1f} s")
    finally:
        d.outside.set_link("up")


def test_client_that_stops_reading_is_disconnected_unless_it_is_exempt(d: Deployment) -> None:
    primary, _ = d.await_redundancy()
    url = f"postgresql://app@{primary.address}/app?application_name="
    copy = "COPY (SELECT repeat('x', 1000) FROM generate_series(1, 200000)) TO STDOUT;"
    start_session(d, f"{url}exempt&options=-c%20tcp_user_timeout%3D0", copy, "sleep 60")
    names = "SELECT string_agg(application_name, ' ' ORDER BY application_name) FROM pg_stat_activity WHERE wait_event = 'ClientWrite'"
    wait(d.members, lambda: primary.sql(names) == "exempt")
    start_session(d, f"{url}plain", copy, "sleep 60")
    wait(d.members, lambda: primary.sql(names) == "exempt plain")
    await_that(lambda: primary.sql(names) == "exempt", 35, "the disconnection", every_s=0.5)


def holders(servers: list[Machine]) -> list[Machine]:
    return [server for server in servers if f"{VIRTUAL_IP}/" in server.type("ip address")]


def assert_jdbc_returns_to_the_old_primary(d: Deployment) -> None:
    """The limit in `clients.md`: JDBC takes the first server of its URL that is not a standby."""
    began, threads = clock.now(), 10
    wait(d.members, lambda: len(d.errors(began).get("jdbc-direct", [])) > threads)
    assert not d.writers["jdbc-direct"].first_after(began)


def test_virtual_ip_and_jdbc_follow_the_primary(d: Deployment) -> None:
    set_up_keepalived(CASE, d.members)
    d.start_psycopg("keepalived", re.sub(r"host=\S+", f"host={VIRTUAL_IP} password={PASSWORD}", recipe("libpq")[0][0]))
    d.start_jdbc("jdbc-direct", recipe("JDBC")[0][0])
    signal = "systemctl kill --kill-whom=main --signal"
    faults = {
        "stop": (lambda it: it.type("systemctl stop patroni"), lambda it: it.type("systemctl start patroni")),
        "partition": (lambda it: it.set_link("down"), lambda it: it.set_link("up")),
        "frozen Patroni": (lambda it: it.type(f"{signal} STOP patroni"), lambda it: it.type(f"{signal} CONT patroni")),
    }
    # Each fault moves the primary, so Patroni freezes once on each server.
    for name in (*faults, "frozen Patroni"):
        inject, repair = faults[name]
        primary, standby = d.await_redundancy()
        assert holders(d.servers) == [primary]
        began = clock.now()
        inject(primary)
        d.await_promotion(standby)
        wait(d.members, lambda standby=standby: holders(d.servers) == [standby])
        promoted = clock.now()
        wait(d.members, lambda promoted=promoted: d.writers["keepalived"].first_after(promoted))
        if name == "frozen Patroni" and primary is d.servers[0]:
            assert_jdbc_returns_to_the_old_primary(d)
        else:
            wait(d.members, lambda promoted=promoted: d.writers["jdbc-direct"].first_after(promoted))
        repair(primary)
        print(f"{name}: {d.gaps(began)}")
