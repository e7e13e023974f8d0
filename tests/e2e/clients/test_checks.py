"""The rules by which the generated HAProxy ends sessions. The servers are mocks, so that the timing is exact."""

import select
import socket
import time
from types import SimpleNamespace

import pytest
from framework.process import await_that

from .test_stranding import haproxy, site  # noqa: F401

pytestmark = pytest.mark.long


def ends_within(client: socket.socket, seconds: float) -> bool:
    return bool(select.select([client], [], [], seconds)[0])


def await_log(cluster: SimpleNamespace, text: str, times: int = 1) -> None:
    await_that(lambda: cluster.proxy.log.read_text().count(text) >= times, 30, cluster.proxy.log.read_text)


def test_silent_primary_keeps_its_sessions_until_it_is_replaced(site: SimpleNamespace) -> None:  # noqa: F811
    client = site.session(site.old)
    # HAProxy is patient only with a server that has passed a check.
    assert not ends_within(client, 3)
    site.old.machine.isolate("drop")
    assert not ends_within(client, 4.5)
    site.new.is_primary = True
    assert ends_within(client, 1)


def test_second_primary_ends_no_session(site: SimpleNamespace) -> None:  # noqa: F811
    client = site.session(site.old)
    site.new.is_primary = True
    await_log(site, "orders-primary/pg2 is UP")
    site.new.is_primary = False
    await_log(site, "orders-primary/pg2 is DOWN", 2)
    assert not ends_within(client, 1)


def test_reader_leaves_a_lost_standby_before_the_patient_check_fails(site: SimpleNamespace) -> None:  # noqa: F811
    await_log(site, "orders-standby/pg1 is DOWN")
    client = site.session(site.new, 5001)
    assert not ends_within(client, 2)
    site.new.machine.isolate("drop")
    assert ends_within(client, 5.5)
    site.session(site.old, 5001)


def test_second_cluster_needs_only_its_own_client_ports(site: SimpleNamespace) -> None:  # noqa: F811
    first = site.file.read_text()
    site.file.write_text(first + first[first.index("listen ") :].replace("orders", "stock").replace(":500", ":600"))
    site.start("-sf", site.proxy.pid)
    site.session(site.old, 6000)
    site.session(site.new, 5001)


def test_session_survives_a_reload_of_the_firewall(site: SimpleNamespace) -> None:  # noqa: F811
    client = site.session(site.old)
    assert not ends_within(client, 3)
    drop = "chain o { type filter hook output priority 0; policy drop; ct state established,related accept; }"
    # The first table turns connection tracking on, so that the session counts as established.
    site.app.run("nft", "table inet t { chain i { type filter hook input priority 0; ct state new accept; }; }")
    client.send(b"?")
    site.app.run("nft", f"table inet reload {{ {drop}; }}")
    assert not ends_within(client, 2)
    site.app.run("nft", "delete table inet reload")
    assert not ends_within(client, 3)


@pytest.mark.parametrize("stopped", ["", "new", "old"])
def test_patroni_gets_few_checks(site: SimpleNamespace, stopped: str) -> None:  # noqa: F811
    """Patroni logs a line for each check while its PostgreSQL is stopped."""
    server = getattr(site, stopped or "new")
    if stopped:
        server.runs = False
        server.stop()
        for section in ("hosts", "checks", "quick", "replicas"):
            await_log(site, f"orders-{section}/{server.machine.name} is DOWN")
    began, before = time.monotonic(), server.checks
    await_that(lambda: server.checks > before + 9, 30, "ten checks")
    assert time.monotonic() - began >= 3


def test_full_ports_stop_no_check(site: SimpleNamespace) -> None:  # noqa: F811
    site.file.write_text(site.file.read_text().replace("maxconn 1000", "maxconn 10").replace("2100", "21"))
    site.start("-sf", site.proxy.pid)
    await_log(site, "orders-primary/pg2 is DOWN", 2)
    client = site.session(site.old)
    for port in (5000, 5001):
        for _ in range(11):
            site.connect(port)
    assert not ends_within(client, 3)
