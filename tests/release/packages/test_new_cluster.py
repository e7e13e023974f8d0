"""Runs the commands that `new-cluster` prints, and the recipes of `clients.md`, on three fresh Debian hosts
under systemd, through a failover and a reboot. Needs Debian's archive and PyPI; `-s` shows the times."""

import os
import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from release.packages.engine import Engine
from release.packages.new_cluster import (
    PGBOUNCER,
    PRIMARY,
    STANDBY,
    VIRTUAL_IP,
    Case,
    fresh_hosts,
    generate,
    query,
    recipe,
    set_up,
    set_up_keepalived,
    set_up_proxies,
    wait,
)
from release.packages.test_readme import THIRD, Machine, await_yes

pytestmark = pytest.mark.timeout(3000)

CASES = {
    "defaults": Case(12),
    "debian_12_tls": Case(12, "--tls --no-fast-failover --no-stall-failover"),
    "debian_13_plain": Case(13, "--os debian-13"),
    "debian_13_tls_fast_names": Case(13, "--os debian-13 --tls --clients 10.0.3.0/24", names=True),
}


@pytest.fixture
def hosts(engine: Engine, case: Case) -> Iterator[list[Machine]]:
    with fresh_hosts(engine, case) as made:
        yield made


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
        unit = server.type("systemctl show -p ExecStop -p TimeoutStopUSec -p OOMPolicy patroni")
        assert all(part in unit for part in ("pg-witness checkpoint", "=1min 30s", "=continue")), unit
        assert "modprobe softdog" in server.type("systemctl show -p ExecStartPre patroni")
        assert server.type("patronictl reload --force orders").count("Reload request received") == 2


def check_second_runs(case: Case, hosts: list[Machine], directory: Path) -> None:
    """The same script changes nothing, and that of another cluster is refused."""
    (directory / "second").mkdir()
    generate(case, directory / "second")
    state = "systemctl show -p MainPID pg-witness patroni; cksum /etc/pg-witness/* /etc/patroni/* 2>/dev/null || true"
    for host in hosts:
        before = host.type(state)
        host.type(f"sh {host.name}/install.sh")
        host.put(directory / "second/orders" / host.name, "/root/second")
        if case.tls:
            host.type(f"cp {host.name}/*.crt {host.name}/server.key second/")
        assert "/etc/pg-witness/config exists" in host.fetch("sh second/install.sh", check=False)
        assert host.type(state) == before


def check_tls(case: Case, primary: Machine) -> None:
    assert "orders: Yes" in primary.type(
        case.addressed(
            f"pg-witness status --url https://{THIRD}:8272 --ca-file /etc/pg-witness/ca.crt "
            "--token-file /etc/pg-witness/token"
        )
    )


def check_logs(servers: list[Machine]) -> None:
    for server in servers:
        journal = server.type("journalctl --unit patroni")
        assert "ready to accept" in journal
        # Patroni itself polls a starting server, and starts the standby before its slot exists.
        assert not re.findall(r"FATAL: (?!.*(?:database system is|replication slot)).*", journal)


def fail_over(primary: Machine, standby: Machine, client: Machine, urls: dict[str, str]) -> dict[str, float]:
    """Cuts the primary's power. Returns the seconds until each URL accepts a write."""

    def first_write(url: str) -> float:
        wait([standby, client], lambda: query(client, url, "INSERT INTO orders VALUES (2)") == "INSERT 0 1")
        return round(time.monotonic() - cut, 1)

    with ThreadPoolExecutor(len(urls) + 1) as pool:
        session = pool.submit(query, client, PRIMARY, "SELECT pg_sleep(600)")
        wait([primary], lambda: primary.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
        cut = time.monotonic()
        primary.cut_power()
        waited = dict(zip(urls, pool.map(first_write, urls.values())))
        assert session.result(timeout=10) == "", "HAProxy must close the sessions of the failed primary"
    return waited


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_printed_commands_create_a_cluster_that_fails_over(
    case: Case, hosts: list[Machine], today: Path, tmp_path: Path
) -> None:
    began = time.monotonic()
    output = set_up(case, hosts, today, tmp_path)
    print(f"\n{case}: Yes after {time.monotonic() - began:.0f} s")
    check_hosts(hosts, output)
    check_second_runs(case, hosts, tmp_path)
    *servers, client = hosts
    primary, standby = sorted(servers, key=lambda server: server.sql("SELECT pg_is_in_recovery()"))
    assert primary.sql("SELECT ssl FROM pg_stat_replication JOIN pg_stat_ssl USING (pid)") == "t"
    for server in servers:
        assert "needed no change" in server.type("sh /usr/share/pg-witness/catch-up.sh")
    if case.tls:
        check_tls(case, primary)

    set_up_proxies(case, primary, client, tmp_path)
    urls = {"HAProxy": PRIMARY, "PgBouncer": PGBOUNCER, "libpq": case.addressed(recipe("libpq")[0][0])}
    check_logs(servers)
    set_up_keepalived(case, hosts)
    urls["keepalived"] = f"postgresql://app@{VIRTUAL_IP}/app?connect_timeout=2"
    for url in [*urls.values(), STANDBY]:
        wait(
            hosts, lambda url=url: query(client, url, "SELECT pg_is_in_recovery()") == ("t" if url == STANDBY else "f")
        )
    wait(hosts, lambda: "Sync Standby" in standby.type("patronictl list"))
    assert query(client, PRIMARY, "CREATE TABLE orders AS SELECT 1 AS id") == "SELECT 1"
    fast = "--no-fast-failover" not in case.options
    if fast:
        wait(hosts, lambda: "fast failover is armed" in standby.type("pg-witness status || true"))
    print(standby.type("pg-witness status"))

    waited = fail_over(primary, standby, client, urls)
    print(
        f"clients waited {waited} s; {time.monotonic() - began:.0f} s since the first command; "
        f"load average {os.getloadavg()[1]:.1f}"
    )
    wait([standby], lambda: ("early-unreachable" in standby.type("pg-witness status --json || true")) == fast)

    primary.power_on()
    wait(hosts, lambda: query(client, STANDBY, "SELECT sum(DISTINCT id) FROM orders") == "3")
    await_yes(hosts, "pg-witness status")


@pytest.mark.parametrize("case", [Case(13, "--os debian-13")], ids=["debian_13"])
def test_scripts_refuse_an_unsuitable_host_before_any_change(
    case: Case, hosts: list[Machine], today: Path, tmp_path: Path
) -> None:
    pg1, *_ = hosts
    for name, options in {"default": "", "right": case.options}.items():
        (tmp_path / name).mkdir()
        generate(Case(13, options), tmp_path / name)
        pg1.put(tmp_path / name / "orders", f"/root/{name}")

    def refusal(script: str) -> str:
        return pg1.fetch(f"sh {script}/install.sh", check=False)

    assert "for Debian 12; generate them again with the right --os" in refusal("default/pg1")
    assert "lacks the address 10.0.2.1" in refusal("right/pg2")
    assert "this host is pg1" in refusal("right/witness")
    assert "the package is missing" in refusal("right/pg1")
    pg1.put(today, "/root/right/")
    pg1.type("systemd-run --unit=other python3 -m http.server 8008")
    wait([pg1], lambda: ":1F48 " in pg1.type("cat /proc/net/tcp /proc/net/tcp6"))
    assert "port 8008 is in use" in refusal("right/pg1")
    pg1.type("install -D /dev/null /var/lib/postgresql/17/main/PG_VERSION")
    assert "see pg-witness help existing-server" in refusal("right/pg1")
    assert not pg1.type("ls -d /etc/pg-witness /etc/patroni /etc/needrestart 2>/dev/null || true")
