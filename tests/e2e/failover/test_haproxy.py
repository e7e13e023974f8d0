"""The generated HAProxy keeps its sessions through a short fault, and leaves a server as soon as it is replaced."""

import time
from typing import Any

import psycopg
import pytest
from framework import clock, paths
from framework.patroni import faults
from framework.patroni.administration import Clients
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.early_release import await_reason
from framework.patroni.installation import PROXY_PORT, assert_haproxy_config_is_unchanged
from framework.patroni.node import Node
from framework.patroni.options import LIGHT
from framework.patroni.proxies import Proxies, reconfigure_haproxy
from framework.patroni.runbook import CommandFailed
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


@scenario(**LIGHT, addons=(Clients, Proxies))
def test_reconfigured_proxy_keeps_its_added_client_and_an_absent_server(s: Cluster) -> None:
    primary, standby = s.primary(), s.standby()
    client = s.network.machine("client", 50)

    def is_admitted() -> bool:
        command = [paths.POSTGRES_BIN / "pg_isready", "-q", "-h", s.outside.address, "-p", PROXY_PORT]
        return bool(client.run(*command, check=False).returncode == 0)

    assert not is_admitted()
    assert f"{client.address}/32" in reconfigure_haproxy(s, f"--clients {client.address}")
    await_that(is_admitted, 30, s.haproxy.log.read_text)

    standby.crash()
    await_that(lambda: standby.name not in s.patronictl("list"), 60, s.describe)
    with pytest.raises(CommandFailed, match=f"{standby.machine.address} has no member key"):
        reconfigure_haproxy(s)
    assert not (s.folder / "haproxy.new").read_text()
    absent = f"--server {standby.name}={standby.machine.address}"
    assert_haproxy_config_is_unchanged(s, primary, absent)
    assert "\n< " not in reconfigure_haproxy(s, absent)
    standby.start()
    s.await_well()
    session(s, standby, READ_PORT)

    reconfigure_haproxy(s, "--bind 127.0.0.1")
    await_that(lambda: not is_admitted(), 30, s.haproxy.log.read_text)
    assert "\n< " not in reconfigure_haproxy(s)
    session(s, primary)
