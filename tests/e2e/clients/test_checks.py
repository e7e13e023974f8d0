"""The rules by which the generated HAProxy ends sessions. The servers are mocks, so that the timing is exact."""

import select
import socket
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


def test_second_cluster_is_rejected_until_its_checks_have_their_own_port(site: SimpleNamespace) -> None:  # noqa: F811
    first = site.file.read_text()
    second = first[first.index("listen ") :].replace("orders", "stock").replace(":500", ":600")
    for port, status in (("4999", 1), ("4998", 0)):
        site.file.write_text(first + second.replace("4999", port))
        check = site.start("-c")
        await_that(lambda it=check: not it.alive(), 30, check.log.read_text)
        assert check.exit_status == status


def test_full_ports_stop_no_check(site: SimpleNamespace) -> None:  # noqa: F811
    site.file.write_text(site.file.read_text().replace("maxconn 1000", "maxconn 10").replace("2100", "21"))
    site.start("-sf", site.proxy.pid)
    await_log(site, "orders-primary/pg2 is DOWN", 2)
    client = site.session(site.old)
    for port in (5000, 5001):
        for _ in range(11):
            site.connect(port)
    assert not ends_within(client, 3)
