"""Runs the commands that `new-cluster` prints, and the recipes of `clients.md`, on three fresh Debian hosts
under systemd, through a failover and a reboot. Needs Debian's archive and PyPI; `-s` shows the times."""

import contextlib
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest
from framework.network import Network
from framework.paths import ROOT, pg_witness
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

pytestmark = pytest.mark.timeout(3000)

NAMES = {PG1: "pg1.example.test", PG2: "pg2.example.test", THIRD: "witness.example.test"}
PASSWORD = "secret-4711"
PRIMARY, STANDBY, PGBOUNCER = (f"postgresql://app@127.0.0.1:{port}/app?connect_timeout=2" for port in (5000, 5001, 6432))


@dataclass(frozen=True)
class Case:
    release: int
    options: str = ""
    names: bool = False

    @property
    def tls(self) -> bool:
        return "--tls" in self.options

    def addressed(self, text: str) -> str:
        """Replaces the manual's IP addresses with host names, if this case uses them."""
        return re.sub(r"10(\.\d+){3}", lambda ip: NAMES.get(ip[0], ip[0]), text) if self.names else text


CASES = {
    "defaults": Case(12),
    "debian_12_tls": Case(12, "--tls"),
    "debian_13_plain": Case(13, "--os debian-13"),
    "debian_13_tls_fast_names": Case(13, "--os debian-13 --tls --fast-failover", names=True),
}


class NamedHost(Machine):
    """Resolves its own name to 127.0.1.1, as after Debian's installer."""

    def connect(self, network: Network, address: str) -> None:
        super().connect(network, address)
        entries = "".join(f"{'127.0.1.1' if ip == address else ip} {name}\n" for ip, name in NAMES.items())
        self.write("/etc/hosts", entries + self("cat", "/etc/hosts").stdout)


@pytest.fixture
def hosts(engine: Engine, case: Case) -> Iterator[list[Machine]]:
    with contextlib.ExitStack() as stack:
        network = stack.enter_context(Network())
        # vip-manager needs NET_ADMIN.
        made = [stack.enter_context(NamedHost(engine, name, "--cap-add", "NET_ADMIN", release=case.release))
                for name in ("pg1", "pg2", "witness")]
        for host, address in zip(made, NAMES):
            host.connect(network, address)
        yield made


def wait(hosts: list[Machine], condition: Callable[[], object]) -> None:
    await_that(condition, LIMIT_S, lambda: story(hosts), every_s=0.2)


def recipe(heading: str) -> list[list[str]]:
    page = (ROOT / "src/manual/clients.md").read_text()
    return commands(page.split(f"\n## {heading}")[1].split("\n## ")[0])


def query(client: Machine, url: str, statement: str) -> str:
    """Returns the result, which is empty after an error."""
    return client("env", f"PGPASSWORD={PASSWORD}", "psql", url, "-Atc", statement, check=False).stdout.strip()


def set_up(case: Case, hosts: list[Machine], package: Path, directory: Path) -> str:
    """Runs the README's command and everything that it prints, one host after the other. Returns all output."""
    (line,) = re.findall(r"(?m)^    pg-witness (new-cluster .*)", (ROOT / "README.md").read_text())
    output = subprocess.check_output([os.path.abspath(pg_witness()), *case.addressed(line).split(), *case.options.split()],
                                     cwd=directory, text=True)
    *blocks, (status,) = commands(output)
    if case.tls:
        subprocess.run(["sh", "-ec", "\n".join(blocks.pop(0))], cwd=directory, check=True)
    watchdog = blocks.pop(0)
    # The hosts share a kernel, so only its absence is safe to test: Patroni must start without the device.
    for server in hosts[:2]:
        assert server("sh", "-c", "test -e /dev/watchdog -o -e /sbin/modprobe", check=False).returncode != 0
        output += "".join(map(server.type, watchdog))
    for host, lines in zip(hosts, blocks, strict=True):
        host.put(directory / "orders" / host.name, "/root/")
        host.put(package, "/root/")
        output += "".join(map(host.type, lines))
    assert not re.search(r"(?m)^ERROR", output), output
    await_yes(hosts, status)
    return output


def check_hosts(hosts: list[Machine], output: str) -> None:
    files = hosts[0].type("cat /etc/pg-witness/config /etc/patroni/config.yml")
    passwords = set(re.findall(r'password"?: "(\w+)"', files))
    assert len(passwords) == 6
    for host in hosts:
        checked = host.type("pg-witness check-config")
        assert "\nok\n" in checked and "\nwarning: " not in checked, checked
        wait(hosts, lambda host=host: re.search(r'"unchecked": ?\[\]', host.type("pg-witness status --json || true")))
        wait(hosts, lambda host=host: host("pg-witness", "health-check", check=False).returncode == 0)
        journal = host("journalctl").stdout
        assert not any(password in output + checked + journal for password in passwords)
    for server in hosts[:2]:
        version = server.type("patroni --version").split()[1]
        assert tuple(map(int, version.split("."))) >= (4, 0, 6)
        assert server.type("pg-witness raft members").count(":2222") >= 3
        assert "Sync Standby" in server.type("patronictl list")
        assert "check_timeline: true" in server.type("runuser -l postgres -c 'patronictl show-config'")
        limit = re.search(r"max_slot_wal_keep_size: (\d+)MB", server.type("patronictl show-config"))
        assert int(limit[1]) == int(server.type("df -m --output=size ~postgres").split()[-1]) // 4
        assert "modprobe softdog" in server.type("systemctl show -p ExecStartPre patroni")
        assert server.type("patronictl reload --force orders").count("Reload request received") == 2


def check_tls(case: Case, primary: Machine) -> None:
    assert primary.sql("SELECT ssl FROM pg_stat_replication JOIN pg_stat_ssl USING (pid)") == "t"
    assert "orders: Yes" in primary.type(case.addressed(
        f"pg-witness status --url https://{THIRD}:8272 --ca-file /etc/pg-witness/ca.crt "
        "--token-file /etc/pg-witness/token"))


def check_logs(servers: list[Machine]) -> None:
    for server in servers:
        journal = server.type("journalctl --unit patroni")
        assert "ready to accept" in journal
        # Patroni itself polls a starting server, and starts the standby before its slot exists.
        assert not re.findall(r"FATAL: (?!.*(?:database system is|replication slot)).*", journal)


def set_up_proxies(case: Case, primary: Machine, client: Machine, directory: Path) -> None:
    ((create, allow),) = recipe("Allowing connections")
    primary.type(f"yes {PASSWORD} | {create}")
    primary.type(allow.replace("10.0.4.0", "10.0.3.0").replace("host ", "hostssl " if case.tls else "host "))
    client.put(directory / "orders", "/root/")
    if case.tls:
        client.type("install -D orders/ca.crt /etc/haproxy/ca.crt")
    for line in recipe("HAProxy")[0]:
        client.type(line)
    client.type("apt install --no-install-recommends pgbouncer postgresql-client")
    client.write("/etc/pgbouncer/pgbouncer.ini", "\n".join([*recipe("PgBouncer")[0], ""]))
    client.write("/etc/pgbouncer/userlist.txt", f'"app" "{PASSWORD}"\n')
    client.type("systemctl restart pgbouncer")


def set_up_vip_manager(case: Case, server: Machine) -> None:
    settings, lines, _ = recipe("vip-manager")
    text = case.addressed("\n".join([*settings, ""]).replace(PG1, server.address))
    if case.tls:
        text = text.replace("http:", "https:") + "SSL_CERT_FILE=/etc/patroni/ca.crt\n"
    server.type("apt install --no-install-recommends vip-manager2 iproute2")
    server.write("/etc/patroni/orders.vip", text)
    for line in lines:
        server.type(line)


def fail_over(primary: Machine, standby: Machine, client: Machine, urls: dict[str, str]) -> dict[str, float]:
    """Cuts the primary's power. Returns the seconds until each URL accepts a write."""
    def first_write(url: str) -> float:
        wait([standby, client], lambda: query(client, url, "INSERT INTO orders VALUES (2)") == "INSERT 0 1")
        return round(time.monotonic() - cut, 1)

    with ThreadPoolExecutor(len(urls) + 1) as pool:
        session = pool.submit(query, client, PRIMARY, "SELECT pg_sleep(600)")
        wait([primary], lambda: primary.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
        # A host without power sends no TCP reset.
        subprocess.run(["ip", "-n", primary.network.switch, "link", "delete", f"to-{primary.name}"], check=True)
        cut = time.monotonic()
        primary.engine("kill", primary.name)
        waited = dict(zip(urls, pool.map(first_write, urls.values())))
        assert session.result(timeout=10) == "", "HAProxy must close the sessions of the failed primary"
    return waited


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_printed_commands_create_a_cluster_that_fails_over(case: Case, hosts: list[Machine], today: Path, tmp_path: Path) -> None:
    began = time.monotonic()
    output = set_up(case, hosts, today, tmp_path)
    print(f"\n{case}: Yes after {time.monotonic() - began:.0f} s")
    check_hosts(hosts, output)
    *servers, client = hosts
    primary, standby = sorted(servers, key=lambda server: server.sql("SELECT pg_is_in_recovery()"))
    if case.tls:
        check_tls(case, primary)

    set_up_proxies(case, primary, client, tmp_path)
    urls = {"HAProxy": PRIMARY, "PgBouncer": PGBOUNCER, "libpq": case.addressed(recipe("libpq")[0][0])}
    check_logs(servers)
    # The vip-manager of Debian 12 cannot poll Patroni.
    if case.release >= 13:
        for server in servers:
            set_up_vip_manager(case, server)
        if not case.names:
            wait(hosts, lambda: primary.type("patronictl list").count("listen_addresses") == 2)
        primary.type(recipe("vip-manager")[2][0])
        await_yes(hosts, "pg-witness status")
        urls["vip-manager"] = "postgresql://app@10.0.0.100/app?connect_timeout=2"
    for url in [*urls.values(), STANDBY]:
        wait(hosts, lambda url=url: query(client, url, "SELECT pg_is_in_recovery()") == ("t" if url == STANDBY else "f"))
    wait(hosts, lambda: "Sync Standby" in standby.type("patronictl list"))
    assert query(client, PRIMARY, "CREATE TABLE orders AS SELECT 1 AS id") == "SELECT 1"
    fast = "--fast-failover" in case.options
    if fast:
        wait(hosts, lambda: "fast failover is armed" in standby.type("pg-witness status || true"))
    print(standby.type("pg-witness status"))

    waited = fail_over(primary, standby, client, urls)
    print(f"clients waited {waited} s; {time.monotonic() - began:.0f} s since the first command; "
          f"load average {os.getloadavg()[1]:.1f}")
    assert ("early-unreachable" in standby.type("pg-witness status --json || true")) == fast

    primary.power_on()
    wait(hosts, lambda: query(client, STANDBY, "SELECT sum(DISTINCT id) FROM orders") == "3")
    await_yes(hosts, "pg-witness status")
