"""The recipe of `distant-witness.md`, with a router that translates addresses at each site, and 300 ms between them."""

import re
import subprocess
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from framework import clock
from framework.network import Network
from framework.paths import ROOT

from release.packages.deployment import APPLICATION_HOST, Deployment
from release.packages.new_cluster import (
    HOSTS,
    PASSWORD,
    Case,
    fresh_hosts,
    recipe,
    set_up,
    wait,
)
from release.packages.test_readme import PG1, Machine

pytestmark = pytest.mark.timeout(1800)

CASE = Case(13, "--os debian-13 --clients 10.0.4.0/24", at_once=True, witness="10.99.0.9")
OUTER, PORT, ROUND_TRIP_MS = "198.51.100", 51820, 300
PAGE = ROOT / "src/manual/distant-witness.md"


@dataclass
class Router:
    """Translates the addresses of a site's outgoing connections, and admits only the replies."""

    enter: list[str]
    address: str

    def run(self, script: str) -> None:
        subprocess.run([*self.enter, "sh", "-ec", script], check=True)

    def forward(self, number: int, host: Machine) -> str:
        """Forwards the `number`-th port after WireGuard's, and returns the endpoint."""
        port = PORT + number
        self.run(f"nft add rule ip nat inward iif eth0 udp dport {port} dnat to {host.address}:{PORT}")
        return f"{self.address}:{port}"

    def renumber(self) -> None:
        """The kernel then forgets the translations with the old address."""
        self.address += "0"
        self.run(f"ip address flush dev eth0; ip address add {self.address}/24 dev eth0")


def add_router(internet: Network, number: int, inner: str, hosts: list[Machine]) -> Router:
    machine = internet.machine(f"router{number}", number)
    switch = hosts[0].network.switch
    subprocess.run(
        [
            "sh",
            "-ec",
            f"""ip -n {switch} link add to-router type veth peer name inner netns {machine.namespace}
                                     ip -n {switch} link set to-router master switch up""",
        ],
        check=True,
    )
    router = Router(machine.enter, machine.address)
    router.run(f"""ip address add {inner}/16 dev inner; ip link set inner up; echo 1 > /proc/sys/net/ipv4/ip_forward
        nft 'table ip nat {{ chain inward {{ type nat hook prerouting priority -100; }};
                            chain outward {{ type nat hook postrouting priority 100; oif eth0 masquerade; }}; }}'""")
    for host in hosts:
        subprocess.run([*host.enter, "ip", "route", "add", f"{OUTER}.0/24", "via", inner], check=True)
    return router


@pytest.fixture
def sites(engine, tmp_path: Path) -> Iterator[tuple[Deployment, Router, Router]]:
    def with_tun(_: str) -> list[str]:
        return ["--device", "/dev/net/tun"]

    with (
        Network("wan", OUTER) as internet,
        fresh_hosts(engine, CASE, {"pg1": HOSTS["pg1"], "pg2": HOSTS["pg2"], "app": APPLICATION_HOST}, with_tun) as (
            *servers,
            app,
        ),
        fresh_hosts(engine, CASE, {"witness": "172.16.0.9"}, with_tun, "home") as (witness,),
    ):
        routers = add_router(internet, 1, "10.0.0.254", servers), add_router(internet, 2, "172.16.0.1", [witness])
        internet.machines["router2"].move_away(ROUND_TRIP_MS, 0, tmp_path / "link.log")
        d = Deployment(CASE, [*servers, witness, app], tmp_path)
        yield d, *routers
        d.stop_writers()


def create_keys(hosts: list[Machine]) -> dict[str, str]:
    """Returns the values of the manual's placeholders."""
    keys = {}
    for host in hosts:
        # Without the kernel's module, wg-quick uses wireguard-go.
        host.type("apt update && apt install --no-install-recommends wireguard-tools wireguard-go iproute2")
        private = keys[f"{host.name.upper()}_PRIVATE_KEY"] = host.type("wg genkey").strip()
        keys[f"{host.name.upper()}_PUBLIC_KEY"] = host.type(f"echo {private} | wg pubkey").strip()
    return keys


def start_tunnel(host: Machine, keys: dict[str, str]) -> None:
    of_server, of_witness = map(textwrap.dedent, re.findall(r"(?m)^ +\[Interface\]\n(?: +.*\n)+", PAGE.read_text()))
    text = (
        of_witness if host.name == "witness" else of_server.replace(PG1, host.address).replace("PG1", host.name.upper())
    )
    host.write("/etc/wireguard/wg0.conf", re.sub(r"\w+_KEY", lambda found: keys[found[0]], text))
    host.type("chmod 600 /etc/wireguard/wg0.conf && systemctl enable --now wg-quick@wg0")


def set_up_tunnel(d: Deployment, endpoints: dict[str, str]) -> None:
    """`endpoints` has the hosts to which a router forwards a port."""
    keys = create_keys(d.members)
    for name, endpoint in endpoints.items():
        keys[f"{name.upper()}_PUBLIC_KEY"] += f"\nEndpoint = {endpoint}"
    for host in d.members:
        start_tunnel(host, keys)


@pytest.mark.parametrize("hidden", ["witness", "servers"])
def test_tunnel_through_nat_arms_both_failovers_and_follows_a_new_address(sites, hidden: str, today: Path) -> None:
    d, office, home = sites
    if hidden == "witness":
        set_up_tunnel(d, {it.name: office.forward(number, it) for number, it in enumerate(d.servers, 1)})
    else:
        set_up_tunnel(d, {"witness": home.forward(0, d.witness)})
    set_up(CASE, d.members, today, d.folder)
    primary, standby = d.await_redundancy()
    primary.type(f"yes {PASSWORD} | {recipe('Allowing connections')[0][0]}")
    d.start_psycopg("libpq", f"{recipe('libpq')[0][0]} password={PASSWORD}")
    d.await_redundancy("fast failover is armed", "Stall failover: Armed")
    wait(d.members, lambda: d.witness("pg-witness", "health-check", check=False).returncode == 0)

    began = clock.now()
    moved = home if hidden == "witness" else office
    moved.renumber()
    wait(
        d.members,
        lambda: all(
            moved.address in it.type("wg show wg0 endpoints") for it in (d.servers if moved is home else [d.witness])
        ),
    )
    assert d.await_redundancy("fast failover is armed")[0] is primary and not d.errors(began)
    print(f"the new address interrupted commits for {d.gaps(began)}")

    began = clock.now()
    primary.cut_power()
    d.await_promotion(standby)
    print(f"the power cut interrupted commits for {d.gaps(began)}")
    wait([standby], lambda: "released early" in standby.type("pg-witness history"))
    assert not d.lost_commits()
