"""Follows the manual's container recipes on hosts with systemd, with Podman and with both of Docker's image stores."""

import json
import re
import textwrap
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from contract import releases
from framework.network import Network
from framework.paths import ROOT
from framework.patroni.runbook import blocks
from framework.process import await_that
from kit.artifacts import container
from kit.common import version

from release.packages.engine import Engine
from release.packages.test_readme import LIMIT_S, PG1, PG2, THIRD, Machine, commands

pytestmark = pytest.mark.timeout(3000)


@dataclass(frozen=True)
class Kind:
    command: str
    packages: str
    has_containerd_store: bool = False


KINDS = {
    "podman": Kind("podman", "podman podman-compose"),
    "docker-classic": Kind("docker", "docker.io docker-cli docker-compose"),
    "docker-containerd": Kind("docker", "docker.io docker-cli docker-compose", has_containerd_store=True),
}

#: A container has a read-only /proc/sys, and its systemd manages only a part of the cgroups.
NESTED_PODMAN = '[containers]\ndefault_sysctls = []\n[engine]\ncgroup_manager = "cgroupfs"\n'


def section(heading: str) -> str:
    return (ROOT / "src/manual/installing.md").read_text().split(f"\n### {heading}\n")[1].split("\n#")[0]


def recipe(heading: str) -> list[str]:
    """Returns the blocks of commands in a section of the manual."""
    return [textwrap.dedent(block) for block in re.findall(r"\n\n((?:    .*\n)+)", section(heading))]


LOAD, GENERATE, INSTALL, STATUS = recipe("A new cluster")


class EngineHost(Machine):
    """A Debian 13 with a container engine. It is a container itself, so the engine needs volumes and has no bridge."""

    def __init__(self, engine: Engine, kind: Kind) -> None:
        volumes = [f"--volume=/var/lib/{name}" for name in ("docker", "containerd", "containers")]
        super().__init__(engine, "witness", "--cap-add=NET_ADMIN", *volumes, release=13)
        self.kind = kind

    def install_engine(self) -> None:
        features = {"containerd-snapshotter": self.kind.has_containerd_store}
        settings = {"bridge": "none", "iptables": False, "ip-forward": False, "features": features}
        self("mkdir", "-p", "/etc/docker", "/etc/containers")
        self.write("/etc/containers/containers.conf", NESTED_PODMAN)
        self.write("/etc/docker/daemon.json", json.dumps(settings))
        self.fetch(f"apt-get update && apt-get install --no-install-recommends {self.kind.packages}")
        assert ("io.containerd.snapshotter" in self.follow("docker info")) == self.kind.has_containerd_store

    def follow(self, lines: str, check: bool = True) -> str:
        """Runs commands that are written for Docker."""
        script = re.sub(r"\bdocker ", f"{self.kind.command} ", lines)
        return str(self("sh", "-ec", f"cd /root\n{script}", check=check).stdout)

    def boot_commands(self, instructions: str) -> list[str]:
        """Returns the inline commands with which this engine starts the container at each boot."""
        return re.findall(r"`(systemctl .*?)`", instructions) if self.kind.command == "podman" else []

    def remove_containers(self) -> None:
        self.follow("docker ps -aq | xargs -r docker rm -f")

    def clear(self) -> None:
        self.remove_containers()
        self.follow("docker volume ls -q | xargs -r docker volume rm")
        self.follow("docker system prune -af; rm -rf orders shop witness /etc/pg-witness")
        if self.kind.command == "podman":
            self("systemctl", "disable", "--now", "podman-restart")
            self("systemctl", "disable", "--now", "pg-witness-podman", check=False)

    def clusters(self) -> list[dict[str, Any]]:
        printed = self.follow('docker exec "$(docker ps -q)" pg-witness status --json', check=False)
        return list(json.loads(printed).get("status", {}).get("clusters", [])) if printed.startswith("{") else []

    def status(self) -> dict[str, Any]:
        return next(iter(self.clusters()), {})

    def wait(self, condition: Callable[[], Any]) -> Any:
        logs = 'exec 2>&1; docker ps -a; docker logs --tail 30 "$(docker ps -aq)"'
        return await_that(condition, LIMIT_S, lambda: self.follow(logs, check=False), every_s=1)

    def await_vote(self) -> None:
        self.wait(lambda: all(map(self.status().get("raft", {}).get, ("votes", "quorum"))))


@pytest.fixture(scope="module", params=KINDS)
def installed(request: pytest.FixtureRequest, engine: Engine) -> Iterator[EngineHost]:
    with Network("box") as network, EngineHost(engine, KINDS[request.param]) as host:
        host.connect(network, THIRD)
        host.install_engine()
        yield host


@pytest.fixture
def host(installed: EngineHost, built: Callable[[str], Path], tmp_path: Path) -> EngineHost:
    """The witness's host after the first two steps. The archive has a second platform, which must not run."""
    installed.clear()
    installed.put(container({"x86_64": built("x86_64"), "aarch64": ROOT / "LICENSE"}, tmp_path), "/root/")
    (tmp_path / "printed").write_text(installed.follow(LOAD + GENERATE))
    installed.engine("cp", f"{installed.name}:/root/orders", tmp_path)
    return installed


@pytest.fixture
def servers(host: EngineHost, tmp_path: Path) -> Iterator[list[Machine]]:
    """Two fresh hosts with their generated directories."""
    with Machine(host.engine, "pg1", release=13) as pg1, Machine(host.engine, "pg2", release=13) as pg2:
        for server, address in ((pg1, PG1), (pg2, PG2)):
            server.connect(host.network, address)
            server.put(tmp_path / "orders" / server.name, "/root/")
        yield [pg1, pg2]


@pytest.fixture
def members(servers: list[Machine], built: Callable[[str], Path]) -> list[Machine]:
    """The servers with only pg-witness running."""
    for server in servers:
        server.put(built("x86_64"), "/usr/bin/pg-witness")
        server.write("/etc/systemd/system/pg-witness.service", "[Service]\nExecStart=pg-witness run\n")
        server.type(f"install -D -m 600 {server.name}/pg-witness.json /etc/pg-witness/config")
        server.type("systemctl start pg-witness")
    return servers


def assert_vote_survives_a_reboot(host: EngineHost, members: list[Machine]) -> None:
    host.await_vote()
    host.power_off()
    members[1].type("systemctl stop pg-witness")
    host.power_on()
    # A docker command would start the daemon, so the server is asked first.
    host.wait(lambda: members[0]("pg-witness", "dcs", "list", check=False).returncode == 0)
    host.await_vote()


def break_podman_restart(host: EngineHost) -> None:
    """Adds a container that cannot start. The unit then fails at each boot, and systemd kills its processes."""
    host.follow(f"podman create --name other --restart always --entrypoint /missing pg-witness:{version()}")
    host("systemctl", "enable", "podman-restart")


def assert_supervised_without_podman_restart(host: EngineHost) -> None:
    host.wait(lambda: host("systemctl", "is-failed", "podman-restart", check=False).returncode == 0)
    host.wait(host.status)
    host.follow("kill -KILL $(podman inspect -f '{{.State.Pid}}' pg-witness)")
    host.wait(host.status)


def test_script_starts_a_witness_that_survives_a_reboot(host, members):
    host.follow(INSTALL + INSTALL)
    assert_vote_survives_a_reboot(host, members)
    host.cut_power()
    host.power_on()
    host.await_vote()
    # An upgrade removes the container. Podman cannot remove one that was not stopped before the reboot.
    host.remove_containers()


@pytest.mark.parametrize("installed", ["podman"], indirect=True)
def test_witness_survives_a_reboot_although_another_container_cannot_start(host):
    break_podman_restart(host)
    host.follow(INSTALL)
    for stop in (host.power_off, host.cut_power):
        stop()
        host.power_on()
        assert_supervised_without_podman_restart(host)
    host.remove_containers()


@pytest.mark.parametrize("installed", ["podman"], indirect=True)
def test_removed_container_leaves_no_failed_unit_and_is_installed_again(host):
    def state_after_a_reboot() -> str:
        host.power_off()
        host.power_on()
        host.wait(lambda: host("systemctl", "is-active", "multi-user.target", check=False).returncode == 0)
        return str(host("systemctl", "is-active", "pg-witness-podman", check=False).stdout.strip())

    host.follow(INSTALL)
    host.remove_containers()
    assert state_after_a_reboot() == "inactive"
    host.follow(INSTALL)
    assert state_after_a_reboot() == "active"
    host.wait(host.status)


def test_manual_and_replacement_scripts_control_the_container(host, members):
    def await_log(text: str, count: int) -> None:
        host.wait(lambda: host.follow("docker logs pg-witness 2>&1").count(text) == count)

    host.follow(INSTALL)
    host.await_vote()
    host.follow(recipe("Operating the container")[0])
    await_log("configuration reloaded", 1)
    host.put(ROOT / "src/cli/new_cluster/replacement/member.sh", "/root/")
    functions = "set -eu; scope=orders; . orders/witness/functions.sh; . ./member.sh"
    host.type(f"{functions}; reload")
    await_log("configuration reloaded", 2)
    host.type(f"{functions}; restart_and_rejoin")
    await_log("shutting down", 1)
    query = f"witness raft members {PG1}:2222"
    host.type(f"{functions}; {query}; export PATRONI_RAFT_PASSWORD=wrong; ! {query}")


def generate_second_site(host: EngineHost) -> None:
    """The site's servers do not exist."""
    command = GENERATE.replace("orders", "shop").replace(THIRD, f"{THIRD}:2223")
    host.follow(command.replace(PG1, "10.0.1.2").replace(PG2, "10.0.2.2"))


def await_sites(host: EngineHost, *names: str) -> None:
    host.wait(lambda: sorted(it["cluster"] for it in host.clusters()) == sorted(names))


def test_sites_are_added_to_the_running_container_and_removed(host, members):
    """Follows `many-sites.md`, with its substitutions for a container."""
    rename, archive = ("\n".join(block.lines) for block in blocks("many-sites.md", "Removing a site"))
    host.follow(INSTALL)
    host.await_vote()
    volume = host.follow("docker volume inspect -f '{{.Mountpoint}}' pg-witness").strip()
    archive = archive.replace("systemctl reload pg-witness", recipe("Operating the container")[0])
    archive = archive.replace("/var/lib/pg-witness", volume)

    generate_second_site(host)
    host.follow("sh shop/witness/install.sh")
    await_sites(host, "orders", "shop")
    host.follow(f"{rename}\n{archive}")
    await_sites(host, "orders")
    host.follow("sh shop/witness/install.sh")
    await_sites(host, "orders", "shop")
    host.await_vote()
    assert host.follow("docker logs pg-witness 2>&1").count("orders: listening on") == 1

    host.write(
        "/etc/pg-witness/config", json.dumps(json.loads(host.type("cat /etc/pg-witness/config")) | {"clusters": []})
    )
    host.follow(archive.replace("shop", "orders"))
    await_sites(host, "shop")
    host.follow("docker restart pg-witness")
    await_sites(host, "shop")


@pytest.mark.parametrize("installed", ["podman"], indirect=True)
def test_site_that_does_not_start_is_taken_out_again(host):
    host.follow(INSTALL)
    generate_second_site(host)
    host.follow("sed -i s/partner_addrs/partners/ shop/witness/pg-witness.json")
    printed = host.fetch("sh shop/witness/install.sh", check=False)
    assert re.search("partner_addrs.*Waiting up to.*has not started the cluster shop", printed, re.DOTALL), printed
    host.wait(lambda: "shop" not in host.follow("docker exec pg-witness pg-witness status", check=False))
    host.follow("sed -i s/partners/partner_addrs/ shop/witness/pg-witness.json; sh shop/witness/install.sh")
    await_sites(host, "orders", "shop")


def test_script_loads_the_hosts_platform(host, built, tmp_path):
    host.follow("docker system prune -af")
    assert "Copy the container image" in host.follow(f"exec 2>&1; ! {INSTALL}")
    # The first platform is foreign, as on an ARM host.
    host.put(container({"aarch64": ROOT / "LICENSE", "x86_64": built("x86_64")}, tmp_path), "/root/orders/")
    assert "witness is installed" in host.follow(INSTALL)


def test_offered_reset_works_on_the_host(host, members):
    host.follow(INSTALL)
    host.await_vote()
    host.follow("docker stop pg-witness")
    for member in members:
        member.type("systemctl stop pg-witness")
    members[0].type("pg-witness recover --accept-loss --primary pg1 orders && systemctl start pg-witness")
    host.follow("docker start pg-witness")
    status = "docker exec pg-witness pg-witness status"
    offer = host.wait(lambda: re.search(r"(?m)^ +(\w+ stop .* reset .*)", host.follow(status, check=False)))
    host.type(offer[1])
    host.await_vote()


def test_own_configuration_votes_after_a_reset_and_a_reboot(host, members):
    cluster = json.loads(host.type("cat orders/witness/pg-witness.json"))["clusters"][0]
    host.write("/root/witness.yml", f"scope: {cluster.pop('name')}\nraft: {json.dumps(cluster)}\n")
    heading = "Your own configuration"
    host.follow("\n".join([recipe(heading)[0], *host.boot_commands(section(heading))]))
    host.await_vote()
    host.follow(recipe("Operating the container")[1])
    assert_vote_survives_a_reboot(host, members)
    host.remove_containers()


def follow_instructions_in(name: str, host: EngineHost) -> None:
    """Copies a file of `image` to the host, and runs the commands in its first comment."""
    text = (ROOT / "image" / name).read_text()
    host.write(f"/root/{name}", text)
    host.follow("docker system prune -af; mv orders/witness .")
    password = json.loads(host.type("cat witness/pg-witness.json"))["clusters"][0]["password"]
    lines = host.boot_commands(text) + re.findall(r"(?m)^# {5}(.*)", text)
    host.follow("\n".join(lines).replace("=secret", f"={password}"))


@pytest.mark.parametrize("name", ["compose.yml", "compose-new-cluster.yml"])
def test_compose_file_starts_a_witness_that_survives_a_reboot(host, members, name):
    follow_instructions_in(name, host)
    assert_vote_survives_a_reboot(host, members)
    host.remove_containers()


@pytest.mark.parametrize("installed", ["podman"], indirect=True)
def test_quadlet_starts_a_witness_that_survives_a_reboot(host, members):
    try:
        follow_instructions_in("pg-witness.container", host)
        break_podman_restart(host)
        assert_vote_survives_a_reboot(host, members)
        assert_supervised_without_podman_restart(host)
        host.await_vote()
    finally:
        host.type("systemctl stop pg-witness; rm /etc/containers/systemd/pg-witness.*; systemctl daemon-reload")


def test_advice_leads_from_a_bare_container_to_a_status_page(host, servers):
    def start(options: str, expected: str) -> re.Match[str]:
        host.follow("docker rm -f pg-witness", check=False)
        host.follow(f"docker run -d --name pg-witness --network host {options} pg-witness:{version()}")
        found: re.Match[str] = host.wait(lambda: re.search(expected, host.follow("docker logs pg-witness 2>&1")))
        return found

    file, state = "/root/orders/witness/pg-witness.json", "/root/orders/state"
    target = start("", r"missing; mount a file that uid 65532 can read as (\S+)")[1]
    host("mkdir", state)
    mounts = f"-v {file}:{target}:ro -v {state}:/var/lib/pg-witness"
    host.type(start(mounts, r"run (chown \d+) on the mounted file")[1] + f" {file}")
    host("chmod", "644", file)
    for source, mounted_at in ((file, target), (state, "/var/lib/pg-witness")):
        advice = start(mounts, rf": ([^:]*) \(on the container's host, with the path SOURCE mounted at {mounted_at}\)")
        host.type(advice[1].replace("SOURCE", source))
    variables = start(mounts, r"create the container with (-e .*)")[1]
    assert "SOURCE" not in start(f"{mounts} {variables}", "the status is at").string
    request = f"import urllib.request; urllib.request.urlopen('http://{THIRD}:8272/')"
    servers[0]("python3", "-c", request)


@pytest.mark.parametrize("installed", ["podman"], indirect=True)
def test_recipe_reports_yes_and_the_witness_is_replaced(host, servers, built, tmp_path):
    """`test_generated_container.py` has real Patroni nodes with Docker."""

    def await_yes() -> None:
        host.wait(lambda: "orders: Yes" in host.follow(STATUS, check=False))

    host.follow(INSTALL)
    (tmp_path / "package").mkdir()
    package = releases.package(ROOT, str(built("x86_64")), "99", tmp_path / "package")
    for server, (line,) in zip(servers, commands((tmp_path / "printed").read_text())[-4:]):
        server.put(package, "/root/")
        server.type(line)
    await_yes()

    primary, standby = servers
    host.clear()
    replace = f"cd /root && pg-witness replace-host witness={THIRD} --witness container"
    host.wait(lambda: primary("sh", "-c", replace, check=False).returncode == 0)
    host.engine("cp", f"{primary.name}:/root/orders-witness", tmp_path)
    host.put(tmp_path / "orders-witness/witness", "/root/")
    host.follow("sh witness/install.sh")
    await_yes()
    for option in ("", "--restart"):
        for member in (standby, primary, host):
            member.put(tmp_path / "orders-witness/password.sh", "/root/")
            member.type(f"sh password.sh {option}")
    await_yes()
    primary.cut_power()
    host.wait(lambda: standby.sql("select pg_is_in_recovery()") == "f")
