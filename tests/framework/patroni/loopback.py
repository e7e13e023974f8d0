"""The cluster of `pg-witness new-cluster` on loopback addresses and free ports, which needs no privilege.

The calling process adopts every orphan of the cluster, and ends all its descendants with the cluster."""

import contextlib
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psutil
import psycopg
import yaml
from psycopg.conninfo import make_conninfo

from framework import paths
from framework.ports import free_port
from framework.process import Process, await_that, run_as
from framework.reaper import reap_servers

from .application import Application
from .installation import documented_conninfo
from .node import POSTGRES_PORT, RAFT_PORT, REST_PORT, STORE_PORT
from .parts import signal_all

SCOPE = "orders"
#: `new-cluster` refuses loopback addresses, so it gets these with 10 in place of 127.
ADDRESSES = {"pg1": "127.0.1.1", "pg2": "127.0.2.1", "witness": "127.0.3.9"}
SERVERS = ("pg1", "pg2")
ENDING_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
LIMIT_S = 180
#: From linux/prctl.h.


class LoopbackCluster:
    def __init__(self, directory: Path, program: str) -> None:
        self.directory, self._program = directory, program
        self._ports = {usual: free_port() for usual in (POSTGRES_PORT, RAFT_PORT, REST_PORT, STORE_PORT)}
        self._pages = {name: f"127.0.0.1:{free_port()}" for name in ADDRESSES}
        self._processes: dict[str, Process] = {}
        self.page = f"http://{self._pages['witness']}/"
        self.application = Application("app", None, directory, pause_s=0.04)
        self._password = os.urandom(8).hex()

    def home(self, name: str) -> Path:
        return self.directory / SCOPE / name

    def generate(self, options: list[str], timing: dict[str, int]) -> None:
        hosts = [f"{name}={address.replace('127.', '10.')}" for name, address in ADDRESSES.items()]
        command = [self._program, "new-cluster", SCOPE, *hosts, *options]
        subprocess.run(command, cwd=self.directory, check=True, stdout=subprocess.DEVNULL)
        for name in ADDRESSES:
            self._adapt_member(name)
        for name in SERVERS:
            self._adapt_patroni(name, timing)
        # Patroni runs it too, and its account may have no access to the checkout.
        shutil.copy(self._program, self.directory / "pg-witness")
        for path in (self.directory, *self.directory.rglob("*")):
            shutil.chown(path, paths.SERVER_USER)

    def _read(self, name: str, file: str) -> str:
        text = (self.home(name) / file).read_text().replace("127.0.0.1", ADDRESSES[name]).replace("10.0.", "127.0.")
        text = re.sub(r"/etc/[a-z-]+(?=/cluster\.)", lambda _: str(self.home(name)), text)
        return re.sub(r"(127\.0\.\d\.\d):(\d+)", lambda it: f"{it[1]}:{self._ports[int(it[2])]}", text)

    def _adapt_member(self, name: str) -> None:
        config = json.loads(self._read(name, "pg-witness.json"))
        config |= {"data_dir": str(self.home(name) / "raft"), "http": {"listen": self._pages[name]}}
        config["clusters"][0]["bind_addr"] = config["clusters"][0]["self_addr"]
        if name in SERVERS:
            config["clusters"][0]["etcd3"] |= self._create_store_certificate(name)
        (self.home(name) / "pg-witness.json").write_text(json.dumps(config, indent=2))

    def _create_store_certificate(self, name: str) -> dict[str, str]:
        """`pg-witness prepare` would write to /etc, and names only 127.0.0.1."""
        cert, key = (str(self.home(name) / f"store.{it}") for it in ("crt", "key"))
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 -subj /CN=store"
        options = ["-addext", f"subjectAltName=IP:{ADDRESSES[name]}", "-out", cert, "-keyout", key]
        subprocess.run([*request.split(), *options], check=True, capture_output=True)
        return {"cert_file": cert, "key_file": key}

    def _adapt_patroni(self, name: str, timing: dict[str, int]) -> None:
        home, config = self.home(name), yaml.safe_load(self._read(name, "patroni.yml"))
        bootstrap, server, programs = config["bootstrap"], config["postgresql"], str(paths.POSTGRES_BIN)
        bootstrap["dcs"] |= timing
        # The account is not `postgres`, and only it can reach the socket. Every TCP client has the address 127.0.0.1.
        bootstrap["dcs"]["postgresql"]["pg_hba"] = [
            re.sub(r"peer.*", "trust", record).replace("/32", "/8")
            for record in bootstrap["dcs"]["postgresql"]["pg_hba"]
        ]
        # The hooks read Patroni's file, and the one at the default path may belong to a real cluster.
        hooks, file = bootstrap["dcs"]["postgresql"], shlex.quote(str(home / "patroni.yml"))
        bootstrap["post_bootstrap"] += f" --patroni {file}"
        server["before_stop"] = f"{hooks['before_stop']} {file}"
        server["pre_promote"] = hooks["pre_promote"].replace(" &'", f' "$0" &\' {file}')
        # Both servers have the same port, so neither listens on localhost.
        server["listen"] = server["connect_address"]
        server |= {"bin_dir": programs, "data_dir": str(home / "data"), "pgpass": str(home / "pgpass")}
        # The commit guard would be installed in /etc.
        server["parameters"]["pg_witness.commit_guard"] = "off"
        # A killed server would leave its segments in /dev/shm.
        server["parameters"] |= {"unix_socket_directories": str(home), "dynamic_shared_memory_type": "mmap"}
        # On loopback the members advertise each other, and Patroni must stay with its own.
        config["etcd3"] |= {"use_proxies": True, "protocol": "https", "cacert": str(home / "store.crt")}
        (home / "patroni.yml").write_text(yaml.safe_dump(config))

    def start(self) -> None:
        """Makes pg1 the primary and pg2 its standby, and starts the application."""
        for name in ADDRESSES:
            self._start_member(name)
        self.await_status("3 of 3")
        self.start_patroni("pg1")
        self.wait(lambda: "I am (pg1), the leader" in (self.directory / "pg1-patroni.log").read_text(), "a primary")
        self.query("pg1", f"CREATE ROLE app LOGIN PASSWORD '{self._password}'", "postgres")
        self.query("pg1", "CREATE DATABASE app OWNER app", "postgres")
        self.start_patroni("pg2")
        self.application.conninfo_file.write_text(self.conninfo(documented_conninfo()))
        self.application.start()
        self.application.await_writes(1)

    def _start_member(self, name: str) -> None:
        command = [self._program, "run", self.home(name) / "pg-witness.json"]
        self._processes[f"pg-witness on {name}"] = Process(command, self.directory / f"{name}-pg-witness.log")

    def start_patroni(self, name: str) -> None:
        home, log = self.home(name), self.directory / f"{name}-patroni.log"
        command = [paths.python(), "-m", "patroni", home / "patroni.yml"]
        variables = {"HOME": str(home), "PATH": f"{self.directory}:{os.environ['PATH']}", "LC_ALL": "C"}
        self._processes[f"Patroni on {name}"] = Process(command, log, user=paths.SERVER_USER, cwd=home, env=variables)

    def crash(self, name: str) -> None:
        """Sends SIGKILL to a server's Patroni and PostgreSQL."""
        postmaster = psutil.Process(int((self.home(name) / "data/postmaster.pid").read_text().split()[0]))
        postmaster.suspend()
        postgres = [postmaster, *postmaster.children()]
        self._processes.pop(f"Patroni on {name}").kill()
        _kill(postgres)

    def close(self) -> None:
        while descendants := psutil.Process().children(recursive=True):
            _kill(descendants)
        # The seventh line names the server's System V segment, which outlasts it.
        for lock in self.directory.glob("*/*/data/postmaster.pid"):
            for line in lock.read_text().splitlines()[6:7]:
                command = [*run_as(paths.SERVER_USER), "ipcrm", "-m", *line.split()[1:]]
                subprocess.run(command, capture_output=True, check=False)

    def conninfo(self, base: str) -> str:
        hosts = ",".join(ADDRESSES[name] for name in SERVERS)
        return str(make_conninfo(base, host=hosts, port=self._ports[POSTGRES_PORT], password=self._password))

    def query(self, name: str, statement: str, database: str = "app") -> list[Any]:
        socket = {"host": str(self.home(name)), "port": self._ports[POSTGRES_PORT]}
        with psycopg.connect(**socket, user="postgres", dbname=database, autocommit=True) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def status_command(self, name: str = "witness") -> list[str]:
        return [self._program, "status", "--url", f"http://{self._pages[name]}"]

    def status(self, name: str = "witness") -> str:
        return subprocess.run(self.status_command(name), capture_output=True, text=True, check=False).stdout

    def await_status(self, pattern: str, name: str = "witness") -> str:
        """Returns the first status that matches, wherever its lines are wrapped."""
        wrapped = re.compile(pattern.replace(" ", r"\s+"), re.DOTALL)
        return str(self.wait(lambda: wrapped.search(self.status(name)), f"the status {pattern!r}").string)

    def wait(self, condition: Callable[[], Any], what: str) -> Any:
        def holds() -> Any:
            ended = [name for name, process in self._processes.items() if not process.alive()]
            assert not ended, f"{ended[0]} has exited\n{self._describe()}"
            return condition()

        return await_that(holds, LIMIT_S, lambda: f"{what}\n{self._describe()}", every_s=0.3)

    def _describe(self) -> str:
        tails = {log.stem: log.read_text(errors="replace").splitlines()[-12:] for log in self.directory.glob("*.log")}
        return self.status() + "\n".join(f"{name} | {line}" for name in sorted(tails) for line in tails[name])


def _kill(processes: list[psutil.Process]) -> None:
    signal_all([it.pid for it in processes], signal.SIGKILL)
    psutil.wait_procs(processes)


def _ignore_ending_signals() -> None:
    for number in ENDING_SIGNALS:
        signal.signal(number, signal.SIG_IGN)


def _interrupt(*_: object) -> None:
    _ignore_ending_signals()
    raise KeyboardInterrupt


@contextlib.contextmanager
def loopback_cluster() -> Iterator[LoopbackCluster]:
    """Each of `ENDING_SIGNALS` raises KeyboardInterrupt, but none interrupts the cleanup."""
    program = os.path.abspath(paths.pg_witness())
    # These variables may name the user's real cluster.
    for name in [name for name in os.environ if name.startswith(("PG", "PATRONI"))]:
        del os.environ[name]
    reap_servers()
    for number in ENDING_SIGNALS:
        signal.signal(number, _interrupt)
    # The status warns of Raft state in RAM, where /tmp often is.
    parent = "/var/tmp" if os.access("/var/tmp", os.W_OK) else None
    with tempfile.TemporaryDirectory(prefix="pg-witness-demo-", dir=parent) as directory:
        cluster = LoopbackCluster(Path(directory), program)
        try:
            yield cluster
        finally:
            _ignore_ending_signals()
            cluster.close()
