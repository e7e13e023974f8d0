"""The generated HAProxy keeps its sessions through a short fault, and leaves a server as soon as it is replaced."""

import time
from typing import Any

import psycopg
import pytest
from framework import clock
from framework.patroni import faults
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.early_release import await_reason
from framework.patroni.installation import PROXY_PORT
from framework.patroni.node import Node
from framework.patroni.options import LIGHT
from framework.patroni.scenario import scenario

READ_PORT = 5001


def session(s: Cluster, node: Node, port: int = PROXY_PORT) -> psycopg.Connection[Any]:
    """Returns a session through HAProxy, once that leads to `node`."""
    conninfo = s.conninfo(["127.0.0.1"], port, target_session_attrs="any")

    def connect() -> psycopg.Connection[Any] | None:
        try:
            opened: psycopg.Connection[Any] = s.outside.do(lambda: psycopg.connect(conninfo, autocommit=True))
            s.held.append(opened)
            return opened if server_of(opened) == node.machine.address else None
        except psycopg.OperationalError:
            return None

    found: psycopg.Connection[Any] = await_that(connect, 30, s.haproxy.log.read_text)
    return found


def server_of(opened: psycopg.Connection[Any]) -> str:
    return str(opened.execute("SELECT host(inet_server_addr())").fetchall()[0][0])


def await_log(s: Cluster, since: int, text: str) -> None:
    await_that(lambda: text in s.haproxy.log.read_text()[since:], 30, s.haproxy.log.read_text, every_s=0.02)


def assert_sessions_survive(s: Cluster, fault: faults.Fault, seconds: float) -> None:
    for node, port in ((s.primary(), PROXY_PORT), (s.standby(), READ_PORT)):
        opened = session(s, node, port)
        with fault(s, node):
            time.sleep(seconds)
        # A check that began during the fault can still fail.
        s.endure(2)
        assert server_of(opened) == node.machine.address
        s.await_well()


@scenario(**LIGHT)
def test_sessions_survive_blips_and_a_paused_patroni(s: Cluster) -> None:
    for _ in range(3):
        assert_sessions_survive(s, faults.PACKETS_DROPPED, 2)
        assert_sessions_survive(s, faults.PATRONI_FROZEN, 5)
    opened = session(s, s.primary())
    with faults.PACKETS_DROPPED(s, s.primary()):
        time.sleep(4)
    s.endure(2)
    assert server_of(opened) == s.primary().machine.address


@scenario(**LIGHT, fast_failover=True)
def test_sessions_leave_a_replaced_primary_and_stay_when_it_resumes(s: Cluster) -> None:
    old, new = s.primary(), s.standby()
    await_reason(s, "armed")
    before, logged = session(s, old), len(s.haproxy.log.read_text())
    with faults.HOST_PAUSED(s, old):
        await_log(s, logged, f"primary/{new.name} is UP")
        admitted = clock.now()
        await_log(s, logged, f"primary/{old.name} is DOWN")
        assert clock.now() - admitted < 1
        with pytest.raises(psycopg.OperationalError):
            server_of(before)
        s.await_failover(old)
        after = session(s, new)
    assert s.await_well() is new
    assert server_of(after) == new.machine.address
