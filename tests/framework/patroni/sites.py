"""Further sites of a witness. Each has the files of `new-cluster`, but only pg-witness runs for its servers: two
processes on one machine serve all sites."""

import json
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from framework import paths
from framework.network import Machine
from framework.process import Process
from framework.witness import WITHOUT_PASSWORDS

from .host import Host
from .node import STORE_PORT
from .options import NEWEST

SERVERS = ("pg1", "pg2")
#: The servers' addresses sort before the witness's, so the witness opens the connections.
NETWORK = "10.76.0.0/16"
FIRST_PORT = 3000


def address(server: str, number: int) -> str:
    return f"10.76.{SERVERS.index(server) + 1}.{number}"


def store_address(server: str, number: int) -> str:
    return "127" + address(server, number).removeprefix("10")


class SiteServers:
    """The servers of the sites 1 to 254, whose witness is on the machine `witness`, or at the address `behind` it."""

    def __init__(self, witness: Machine, folder: Path, behind: str | None = None) -> None:
        self._witness_address, self._folder = behind or witness.address, folder / "sites"
        self._folder.mkdir()
        self.machine = witness.network.machine("sites", 30)
        self.machine.run("ip", "route", "add", "local", NETWORK, "dev", "lo")
        witness.run("ip", "route", "add", NETWORK, "via", self.machine.address)
        if behind:
            witness.run("sysctl", "-qw", "net.ipv4.ip_forward=1")
            self.machine.run("ip", "route", "add", behind, "via", witness.address)
        self._host = Host(self.machine, self._folder, NEWEST)
        self._processes: dict[str, Process] = {}
        for server in SERVERS:
            self._host.shell(f"mkdir -p /etc/{server}/conf.d")
            config = {"data_dir": f"/var/lib/{server}", "http": {"listen": "off"}, "probe": {"enabled": False}}
            self._host.install(f"/etc/{server}/config", json.dumps(config))

    def close(self) -> None:
        for process in self._processes.values():
            process.kill()
        self._host.close()

    def generate(self, name: str, number: int, *options: str, port: int | None = None) -> Path:
        """Runs `new-cluster`, and returns the directory that it creates."""
        directory = Path(tempfile.mkdtemp(dir=self._folder))
        hosts = [f"{it}={address(it, number)}" for it in SERVERS]
        hosts.append(f"witness={self._witness_address}:{port or FIRST_PORT + number}")
        command = [str(Path(paths.pg_witness()).resolve()), "new-cluster", name, *hosts, *options]
        command += ["--no-fast-failover", "--no-stall-failover"]
        subprocess.run(command, cwd=directory, check=True, stdout=subprocess.DEVNULL)
        return directory / name

    def start(self, *sites: Path) -> None:
        for server in SERVERS:
            for site in sites:
                [cluster] = json.loads((site / server / "pg-witness.json").read_text())["clusters"]
                number = int(cluster["self_addr"].split(":")[0].split(".")[-1])
                cluster["bind_addr"] = cluster["self_addr"]
                cluster["data_dir"] = f"/var/lib/{server}/{number}"
                cluster["etcd3"] = {"listen": f"{store_address(server, number)}:{STORE_PORT}"}
                self._host.install(f"/etc/{server}/conf.d/{site.name}.json", json.dumps(cluster))
        self._apply()

    def stop(self, site: Path) -> None:
        for server in SERVERS:
            self._host.path(f"/etc/{server}/conf.d/{site.name}.json").unlink()
        self._apply()

    def run_patronis(self, count: int) -> None:
        """Starts the stand-in for Patroni and PostgreSQL on the sites 1 to `count`."""
        command = [sys.executable, "-m", "framework.patroni.idle_patronis", count]
        environment = {"PYTHONPATH": str(paths.ROOT / "tests")}
        self._processes["patronis"] = Process(command, self._folder / "patronis.log", self.machine, env=environment)

    def kill(self, server: str) -> None:
        """Ends that server of every site, until `resume`."""
        self._processes.pop(server).kill()

    def resume(self, server: str) -> None:
        command = [*WITHOUT_PASSWORDS, "/usr/local/bin/pg-witness", "run", f"/etc/{server}/config"]
        self._processes[server] = Process(command, self._folder / f"{server}.log", self.machine)

    def state(self, server: str) -> Path:
        """Returns the directory with that server's Raft state for every site."""
        return Path(self._host.path(f"/var/lib/{server}"))

    def _apply(self) -> None:
        for server in SERVERS:
            if server in self._processes:
                os.kill(self._processes[server].pid, signal.SIGHUP)
            else:
                self.resume(server)
