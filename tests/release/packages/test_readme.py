"""`raft-setup.md`, to the letter: three fresh Debian machines with its
addresses, its files and its commands, from `apt install` to a failover. It fetches from Debian's archive
and from PyPI."""

import contextlib
import os
import re
import ssl
import subprocess
import textwrap
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml
from release.packages.debian import Debian
from framework.network import Network
from framework.paths import ROOT
from framework.process import await_that

pytestmark = pytest.mark.timeout(3000)

PG1, PG2, THIRD = "10.0.1.1", "10.0.2.1", "10.0.3.9"
LIMIT_S = 180
UPLINK = "192.168.77"
#: What the README leaves to Patroni's own manual.
REST_OF_PATRONI = """
restapi: {listen: "HOST:8008", connect_address: "HOST:8008"}
bootstrap:
  dcs: {ttl: 30}
  initdb: [{encoding: UTF8}]
postgresql:
  listen: HOST:5432
  connect_address: HOST:5432
  use_unix_socket: true
  data_dir: /var/lib/postgresql/15/orders
  bin_dir: /usr/lib/postgresql/15/bin
  parameters: {unix_socket_directories: /run/postgresql}
  pg_hba: [local all all peer, host all all 10.0.0.0/16 scram-sha-256, host replication all 10.0.0.0/16 scram-sha-256]
  authentication:
    superuser: {username: postgres, password: secret-4712}
    replication: {username: replicator, password: secret-4713}
"""


class Machine(Debian):
    """A Debian whose only cable leads to the switch."""

    #: PostgreSQL's port.
    port = 5432

    def __init__(self, engine, name: str, *options: str, release: int = 12) -> None:
        super().__init__(engine, name, "--hostname", name, *options, network="none", release=release)

    def connect(self, network: Network, address: str) -> None:
        self.network, self.address = network, address
        self.pid = self.engine("inspect", "--format", "{{.State.Pid}}", self.name).stdout.strip()
        # The kernel removes the link of a stopped container with a delay.
        subprocess.run(["ip", "-n", network.switch, "link", "delete", f"to-{self.name}"], capture_output=True)
        subprocess.run(["sh", "-ec", f"""
            ip -n {network.switch} link add to-{self.name} type veth peer name eth0 netns {self.pid}
            ip -n {network.switch} link set to-{self.name} master switch up
            nsenter --target {self.pid} --net ip address add {address}/16 dev eth0
            nsenter --target {self.pid} --net ip link set eth0 up"""], check=True)
        # For `fetch`.
        self.write("/etc/resolv.conf", f"nameserver {UPLINK}.3\n")
        self.write("/etc/hosts", Path("/etc/hosts").read_text() + f"\n{address} {self.name}\n")
        self.put(os.path.realpath(ssl.get_default_verify_paths().cafile), "/root/authorities.crt")
        self.write("/etc/apt/apt.conf.d/yes", 'APT::Get::Assume-Yes "true";\n')
        self.write("/etc/dpkg/dpkg.cfg.d/fast", "force-unsafe-io\n")

    @property
    def enter(self) -> list[str]:
        """The prefix of a command that runs in this host's network, with this machine's files."""
        return ["nsenter", "--target", self.pid, "--net"]

    def set_link(self, state: str) -> None:
        subprocess.run(["ip", "-n", self.network.switch, "link", "set", f"to-{self.name}", state], check=True)

    def cut_power(self) -> None:
        # A host without power sends no TCP reset.
        self.set_link("down")
        self.engine("kill", self.name)

    def power_off(self) -> None:
        """Shuts the system down as for a reboot, which a container cannot complete by itself."""
        self("systemctl", "reboot", check=False)
        self.engine("wait", self.name)

    def power_on(self) -> None:
        self.engine("start", self.name)
        self.connect(self.network, self.address)

    def write(self, file: str, text: str) -> None:
        self("sh", "-c", 'printf %s "$1" > "$0"', file, text)

    @contextlib.contextmanager
    def uplink(self) -> Iterator[None]:
        """Gives the host a default route through this machine, for the package archives."""
        ready, signal = os.pipe()
        with subprocess.Popen(["slirp4netns", "--configure", f"--cidr={UPLINK}.0/24", "--mtu=65520", f"--ready-fd={signal}",
                               "--netns-type=path", f"/proc/{self.pid}/ns/net", "uplink"],
                              pass_fds=[signal], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as router:
            os.close(signal)
            try:
                assert os.read(ready, 1), "slirp4netns has failed"
                yield
            finally:
                os.close(ready)
                router.terminate()

    def fetch(self, line: str, check: bool = True) -> str:
        """Runs a command that needs the package archives. Without `check`, it must fail, and its errors are returned."""
        ways = {name: value for name, value in os.environ.items() if re.fullmatch(r"(?i).*_proxy|PIP_INDEX_URL", name)}
        with self.uplink():
            done = subprocess.run(
                ["nsenter", "--target", self.pid, "--mount", "--uts", "--ipc", "--pid", "--net", "sh", "-c", f"cd /root && {line}"],
                env={**ways, "PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "DEBIAN_FRONTEND": "noninteractive",
                     "PIP_CERT": "/root/authorities.crt"},
                stdin=subprocess.DEVNULL, capture_output=True, text=True, umask=0o022)
        assert (done.returncode == 0) == check, f"{line}: {done.stdout[-2000:]}{done.stderr[-3000:]}"
        return done.stdout if check else done.stderr

    def type(self, line: str) -> str:
        """Runs a line of the instructions."""
        is_download = re.search(r"(?m)(^|\|\| )apt |\bpip install |/install.sh( --prepare)?$", line)
        return self.fetch(line) if is_download else self("sh", "-c", f"cd /root && {line}").stdout

    def sql(self, statement: str, database: str = "postgres") -> str:
        """The answer; empty after an error."""
        return self("runuser", "-u", "postgres", "--", "psql", "-p", self.port, "-Atc", statement, database, check=False).stdout.strip()


@pytest.fixture
def machines(engine) -> Iterator[list[Machine]]:
    """Two servers and the third machine."""
    with contextlib.ExitStack() as stack:
        network = stack.enter_context(Network())
        made = [stack.enter_context(Machine(engine, name)) for name in ("pg1", "pg2", "third")]
        for machine, address in zip(made, (PG1, PG2, THIRD)):
            machine.connect(network, address)
        yield made


def story(machines: list[Machine]) -> str:
    return "\n".join(machine("sh", "-c", "pg-witness status; journalctl -u patroni -u pg-witness --lines 40",
                             check=False).stdout for machine in machines)


def await_yes(machines: list[Machine], ask: str) -> None:
    await_that(lambda: "orders: Yes" in machines[-1]("sh", "-c", ask, check=False).stdout,
               LIMIT_S, lambda: story(machines), every_s=1)


def fail_over(machines: list[Machine]) -> Machine:
    """Cuts the primary's power, and waits until the standby takes writes. Returns the old primary."""
    pg1, pg2, third = machines
    primary, standby = (pg1, pg2) if pg1.sql("SELECT pg_is_in_recovery()") == "f" else (pg2, pg1)
    assert primary.sql("CREATE TABLE orders AS SELECT 1 AS id") == "SELECT 1"
    await_that(lambda: standby.sql("TABLE orders") == "1", LIMIT_S, lambda: story(machines), every_s=1)
    primary.engine("kill", primary.name)
    cut = time.monotonic()
    await_that(lambda: standby.sql("INSERT INTO orders VALUES (2)") == "INSERT 0 1",
               LIMIT_S, lambda: story([standby, third]), every_s=1)
    print(f"{standby.name} takes writes {time.monotonic() - cut:.0f} s after {primary.name} lost power")
    return primary


def commands(text: str) -> list[list[str]]:
    """The lines of each indented block."""
    return [textwrap.dedent(block).splitlines() for block in re.findall(r"\n\n(    \S.*\n(?:    .*\n)*)", text)]


def test_from_apt_install_to_a_failover(machines, today):
    # With a password chosen, for a PC.
    text = (ROOT / "src/manual/raft-setup.md").read_text().split("\n## ")[1].replace("choose-one", "secret-4711-0815-2342").replace("_arm64.deb", "_amd64.deb")
    of_pg1, of_witness = re.findall(r"(?s)```yaml\n(.*?)```", text)
    on_servers, (*on_third, ask) = commands(text)
    of_pg2 = re.sub(f"{PG1}|{PG2}", lambda found: PG2 if found[0] == PG1 else PG1, of_pg1).replace("pg1", "pg2")
    assert yaml.safe_load(of_pg2)["raft"]["self_addr"] == f"{PG2}:2222"
    pg1, pg2, third = machines

    began = time.monotonic()
    for server, address, file in ((pg1, PG1, of_pg1), (pg2, PG2, of_pg2)):
        server.fetch("apt update && apt install --no-install-recommends patroni postgresql")
        server("pg_dropcluster", "--stop", "15", "main")
        server.write("/etc/patroni/config.yml", file + REST_OF_PATRONI.replace("HOST", address))
        for line in on_servers:
            server.type(line)
    for server in (pg1, pg2):
        server("systemctl", "restart", "patroni")

    third.write("/root/witness.yml", of_witness)
    third.put(today, "/root/")
    installed = time.monotonic()
    said = "".join(map(third.type, on_third))
    assert "\nok\n" in said and "\nwarning: " not in said, said
    await_yes(machines, ask)
    now = time.monotonic()
    print(f'\n"Yes" {now - installed:.0f} s after apt install of pg-witness, {now - began:.0f} s after that of Patroni')
    said = third.type(ask)
    print(said)
    assert "0.3.17" in said and "PySyncObj" not in said, said
    fail_over(machines)
