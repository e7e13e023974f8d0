"""The generated HAProxy admits only its own host and the `--clients`."""

import socket
from contextlib import suppress

import pytest

from .test_stranding import haproxy, site  # noqa: F401


def is_served(machine, address, port):
    def ask():
        with suppress(ConnectionResetError), socket.create_connection((address, port), 5) as client:
            return client.recv(9).startswith(b"pg")
        return False

    return machine.do(ask)


@pytest.mark.parametrize("port", [5000, 5001])
def test_other_host_is_rejected(site, port):  # noqa: F811
    app = site.app
    client, other = (app.network.machine(name, byte) for name, byte in (("client", 33), ("other", 50)))
    # keepalived's users often have this setting.
    app.run("sysctl", "-qw", "net.ipv4.ip_nonlocal_bind=1")
    for machine, address in ((app, "127.0.0.1"), (app, "127.0.1.1"), (app, app.address), (client, app.address)):
        assert is_served(machine, address, port), (machine.name, address)
    assert not is_served(other, app.address, port)


@pytest.mark.parametrize("site", [["fd00:5::/64"]], indirect=True)
def test_clients_of_both_families_reach_the_proxy_of_an_ipv4_cluster(site):  # noqa: F811
    app = site.app
    client, other = (app.network.machine(name, byte) for name, byte in (("client", 33), ("other", 50)))
    for machine, address in ((app, "fd00:5::1"), (client, "fd00:5::2"), (other, "fd00:5:1::3")):
        machine.run("ip", "address", "add", f"{address}/32", "dev", "eth0", "nodad")
    for address in (app.address, "fd00:5::1"):
        assert is_served(app, address, 5000) and is_served(client, address, 5000), address
        assert not is_served(other, address, 5000), address
