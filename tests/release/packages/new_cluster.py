"""Runs the commands that `new-cluster` prints, and the recipes of `clients.md`, on fresh Debian hosts under systemd."""

import contextlib
import os
import re
import subprocess
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from contract import built
from framework.network import Network
from framework.paths import ROOT, pg_witness
from framework.patroni import runbook
from framework.patroni.drivers import TRUSTED_FILE
from framework.process import await_that

from release.packages.engine import Engine
from release.packages.test_readme import (
    LIMIT_S,
    PG1,
    PG2,
    THIRD,
    Machine,
    await_yes,
    commands,
    story,
)

HOSTS = {"pg1": PG1, "pg2": PG2, "witness": THIRD}
VIRTUAL_IP = "10.0.0.100"
NAMES = {PG1: "pg1.example.test", PG2: "pg2.example.test", THIRD: "witness.example.test"}
PASSWORD = "secret-4711"
PRIMARY, STANDBY, PGBOUNCER = (
    f"postgresql://app@127.0.0.1:{port}/app?connect_timeout=2" for port in (5000, 5001, 6432)
)


@dataclass(frozen=True)
class Case:
    release: int
    options: str = ""
    names: bool = False
    #: Whether the hosts are installed at the same time, or one after the other.
    at_once: bool = False
    #: The released commit that generates the files. By default it is the binary under test.
    generator: str | None = None
    #: The witness's address in the generated files.
    witness: str = THIRD

    def binary(self) -> str:
        return os.path.abspath(built.program(self.generator) if self.generator else pg_witness())

    @property
    def tls(self) -> bool:
        return "--tls" in self.options

    def addressed(self, text: str) -> str:
        """Replaces the manual's IP addresses with host names, if this case uses them."""
        return re.sub(r"10(\.\d+){3}", lambda ip: NAMES.get(ip[0], ip[0]), text) if self.names else text


class NamedHost(Machine):
    """Resolves its own name to 127.0.1.1, as after Debian's installer."""

    def connect(self, network: Network, address: str) -> None:
        super().connect(network, address)
        entries = "".join(f"{'127.0.1.1' if ip == address else ip} {name}\n" for ip, name in NAMES.items())
        self.write("/etc/hosts", entries + self("cat", "/etc/hosts").stdout)


@contextlib.contextmanager
def fresh_hosts(
    engine: Engine,
    case: Case,
    addresses: Mapping[str, str] = HOSTS,
    options: Callable[[str], list[str]] = lambda _: [],
    site: str = "",
) -> Iterator[list[Machine]]:
    """`options` returns further arguments of `docker run` for the host with that name. Each `site` has its own switch."""
    with contextlib.ExitStack() as stack:
        network = stack.enter_context(Network(site))
        # keepalived needs NET_ADMIN.
        made = [
            stack.enter_context(NamedHost(engine, name, "--cap-add", "NET_ADMIN", *options(name), release=case.release))
            for name in addresses
        ]
        for host, address in zip(made, addresses.values()):
            host.connect(network, address)
        yield made


def wait(hosts: list[Machine], condition: Callable[[], object]) -> None:
    await_that(condition, LIMIT_S, lambda: story(hosts), every_s=0.2)


def recipe(heading: str) -> list[list[str]]:
    """Returns the indented blocks of a section of `clients.md`."""
    page = (ROOT / "src/manual/clients.md").read_text()
    return commands(page.split(f"\n## {heading}")[1].split("\n## ")[0])


def admission() -> tuple[str, str]:
    """Returns the manual's commands that create the application's role, and that admit its network."""
    return recipe("Allowing connections")[0][0], "\n".join(
        runbook.blocks("everyday-changes.md", "Admitting a client")[0].lines
    )


def query(client: Machine, url: str, statement: str) -> str:
    """Returns the result, which is empty after an error."""
    return client("env", f"PGPASSWORD={PASSWORD}", "psql", url, "-Atc", statement, check=False).stdout.strip()


def generate(case: Case, directory: Path) -> str:
    """Runs `new-cluster` with the README's hosts and the options of `case`, and returns its output."""
    (line,) = re.findall(
        r"(?m)^    pg-witness cluster install (.*) --clients .*$",
        (ROOT / "README.md").read_text(),
    )
    return subprocess.check_output(
        [
            case.binary(),
            "new-cluster",
            *case.addressed(line.replace(THIRD, case.witness)).split(),
            *case.options.split(),
        ],
        cwd=directory,
        text=True,
    )


def set_up(case: Case, hosts: list[Machine], package: Path, directory: Path) -> str:
    """Runs that command and everything that it prints. Returns all output."""
    output = generate(case, directory)
    *blocks, (status,) = commands(output)
    if case.tls:
        subprocess.run(["sh", "-ec", "\n".join(blocks.pop(0))], cwd=directory, check=True)
    watchdog = blocks.pop(0)
    # The hosts share a kernel, so only its absence is safe to test: Patroni must start without the device.
    for server in hosts[:2]:
        assert server("sh", "-c", "test -e /dev/watchdog -o -e /sbin/modprobe", check=False).returncode != 0
        output += "".join(map(server.type, watchdog))

    def install(host: Machine, lines: list[str]) -> str:
        host.put(directory / "orders" / host.name, "/root/")
        host.put(package, "/root/")
        return "".join(map(host.type, lines))

    assert len(blocks) == len(hosts)
    with ThreadPoolExecutor(len(hosts) if case.at_once else 1) as pool:
        output += "".join(pool.map(install, hosts, blocks))
    await_yes(hosts, status)
    return output


def trusted_file(case: Case) -> str:
    """Returns the generated certificate with which a client verifies the servers."""
    return "orders/ca.crt" if case.tls else "orders/pg1/cluster.crt"


def set_up_proxies(case: Case, primary: Machine, client: Machine, directory: Path) -> None:
    """Admits `client` as the application's host, and installs HAProxy and PgBouncer there."""
    (create, allow), timeouts = admission(), recipe("When an application host fails")[0]
    primary.type(f"yes {PASSWORD} | {create}")
    for line in timeouts:
        primary.type(line)
    if "--clients" not in case.options:
        primary.type(allow.replace("10.0.4.0", client.address.rpartition(".")[0] + ".0"))
    client.put(directory / "orders", "/root/")
    # The checks of version 0.10.0 verify the REST API.
    if "ca-file" in (directory / "orders/haproxy.cfg").read_text():
        client.type("install -D orders/ca.crt /etc/haproxy/ca.crt")
    for line in recipe("HAProxy")[0]:
        client.type(line)
    client.type("apt install --no-install-recommends pgbouncer postgresql-client")
    client.type(f"install -D -m 644 {trusted_file(case)} {TRUSTED_FILE}")
    client.write("/etc/pgbouncer/pgbouncer.ini", "\n".join([*recipe("PgBouncer")[0], ""]))
    client.write("/etc/pgbouncer/userlist.txt", f'"app" "{PASSWORD}"\n')
    client.type("systemctl restart pgbouncer")


def set_up_keepalived(case: Case, hosts: list[Machine]) -> None:
    (install,), settings, lines, (restart,) = recipe("keepalived")
    for server in hosts[:2]:
        text = case.addressed("\n".join([*settings, ""]).replace(PG1, server.address))
        server.type(install)
        server.write("/etc/keepalived/keepalived.conf", text)
        for line in lines:
            server.type(line)
    if not case.names:
        wait(hosts, lambda: hosts[0].type("patronictl list").count("listen_addresses") == 2)
    hosts[0].type(restart)
    await_yes(hosts, "pg-witness status")
