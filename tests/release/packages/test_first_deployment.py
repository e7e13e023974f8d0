"""A database under load becomes a cluster by the printed steps, with the Raspberry Pi image behind NAT as its witness."""

import json
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from framework import clock
from framework.network import Network
from framework.paths import ROOT
from framework.process import Process, await_that
from kit.card import compress

from release.appliance.guest import BOOT_LIMIT_S, virt
from release.packages.deployment import APPLICATION_HOST, Deployment
from release.packages.new_cluster import HOSTS, Case, fresh_hosts, wait
from release.packages.test_distant_witness import (
    OUTER,
    PAGE,
    ROUND_TRIP_MS,
    Router,
    add_router,
    create_keys,
    start_tunnel,
)
from release.packages.test_existing_server import LAYOUTS, create_database
from release.packages.test_readme import THIRD, commands

pytestmark = pytest.mark.timeout(3600)

LAYOUT = LAYOUTS["debian"]
TUNNEL_ADDRESS = "10.99.0.9"


class Appliance:
    """qemu's user network is the home router, with NAT and DHCP."""

    def __init__(self, home, folder: Path) -> None:
        self.home, self.folder = home, folder
        self.card, self.console = folder / "card.img", folder / "console.log"
        self.process = None

    def power_on(self) -> None:
        qemu, *arguments = virt(self.card, self.card, self.folder, "")
        self.process = Process(
            [qemu, "-netdev", "user,id=net,net=192.168.1.0/24", *arguments, "-display", "none", "-monitor", "none"],
            self.console,
            self.home,
        )

    def cut_power(self) -> None:
        if self.process:
            self.process.kill()

    def await_console(self, pattern: str) -> re.Match[str]:
        await_that(
            lambda: re.search(pattern, self.console.read_text()), BOOT_LIMIT_S, self.console.read_text, every_s=1
        )
        return re.search(pattern, self.console.read_text())


@pytest.fixture
def sites(engine, tmp_path: Path) -> Iterator[tuple[Deployment, Router, Appliance]]:
    case, addresses = Case(LAYOUT.release), {"pg1": HOSTS["pg1"], "pg2": HOSTS["pg2"], "app": APPLICATION_HOST}
    with (
        Network("wan", OUTER) as internet,
        fresh_hosts(engine, case, addresses, lambda _: ["--device", "/dev/net/tun"]) as hosts,
    ):
        d = Deployment(case, hosts, tmp_path)
        office = add_router(internet, 1, "10.0.0.254", d.servers)
        home = internet.machine("home", 2)
        home.move_away(ROUND_TRIP_MS, 0, tmp_path / "link.log")
        appliance = Appliance(home, tmp_path)
        yield d, office, appliance
        d.stop_writers()
        appliance.cut_power()


def add_tunnel(file: Path, keys: dict[str, str]) -> None:
    """Adds the manual's section to the generated configuration."""
    (example,) = re.findall(r'(?ms)^    ("appliance": {\n +"wireguard".*?^    })', PAGE.read_text())
    config = json.loads(file.read_text())
    config |= json.loads("{" + re.sub(r"\w+_KEY", lambda found: keys[found[0]], example) + "}")
    file.write_text(json.dumps(config))


def test_existing_server_with_an_appliance_behind_nat_survives_a_power_cut(sites, card, today: Path) -> None:
    d, office, appliance = sites
    pg1, pg2 = d.servers
    create_database(d, LAYOUT)
    # With these, the second server would need further commands, as in `test_existing_server.py`.
    for statement in ("DROP EXTENSION ip4r", "ALTER TABLE stock SET TABLESPACE pg_default", "DROP TABLESPACE fast"):
        assert pg1.sql(statement, "app"), statement
    began = clock.now()
    for server in d.servers:
        server.put(today, "/root/")
    pg1.type("apt install ./pg-witness_*.deb")
    (command,) = re.findall(
        r"(?m)^ +(pg-witness cluster install .*)", (ROOT / "src/manual/existing-server.md").read_text()
    )
    command = command.replace("cluster install", "new-cluster")
    output = pg1.type(f"{command.replace(THIRD, TUNNEL_ADDRESS)} --witness appliance")
    _watchdog, (check_pg2,), (prepare,), (on_pg1,), (restart,), (on_pg2,), _status = commands(output)

    keys = create_keys(d.servers)
    pg1.engine("cp", "pg1:/root/orders", d.folder)
    add_tunnel(d.folder / "orders/witness/pg-witness.json", keys)
    pg1.put(d.folder / "orders/witness/pg-witness.json", "/root/orders/witness/")
    pg1.put(compress(shutil.copyfile(card("pi-lts"), d.folder / "pg-witness-pi-lts.img")), "/root/")
    pg1.fetch(prepare)
    pg1.engine("cp", "pg1:/root/orders/witness.img", appliance.card)
    appliance.power_on()
    keys["WITNESS_PUBLIC_KEY"] = appliance.await_console(r"public key of this board is (\S{44})")[1]
    for number, server in enumerate(d.servers, 1):
        office.forward(number, server)
        start_tunnel(server, keys)

    pg2.put(d.folder / "orders/pg2", "/root/")
    pg2.type(check_pg2)
    pg1.type(on_pg1)
    pg2.type(on_pg2)
    assert d.await_redundancy()[0] is pg1 and not d.errors(began)
    print(f"the installation interrupted commits for {d.gaps(began)}")
    began = clock.now()
    pg1.type(restart)
    assert d.await_redundancy("fast failover is armed", "Stall failover: Armed")[0] is pg1
    print(f"the restart interrupted commits for {d.gaps(began)}")

    began = clock.now()
    appliance.cut_power()
    wait(d.servers, lambda: "2 of 3 members" in pg2("pg-witness", "status", check=False).stdout)
    appliance.power_on()
    assert d.await_redundancy("fast failover is armed")[0] is pg1 and not d.errors(began)

    began = clock.now()
    pg1.cut_power()
    d.await_promotion(pg2)
    print(f"the power cut interrupted commits for {d.gaps(began)}")
    wait([pg2], lambda: "released early" in pg2.type("pg-witness history"))
    assert pg2.sql("SELECT count(*) FROM stock", "app") == "500000" and not d.lost_commits()
