"""The reference cluster: the files that `pg-witness new-cluster` writes, at their locations on three hosts, with
HAProxy and the manual's connection string on a fourth. `_customize` has all changes to Patroni's file."""

import base64
import json
import re
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import yaml
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from framework import clock, paths

from . import judgement
from .application import Application
from .cluster import Stereo
from .host import DATABASE_DISK, PATRONI_CONFIG, WITNESS_CONFIG, Host, LimitedDisk
from .node import POSTGRES_PORT, STORE_PORT, Node
from .parts import Postgres, Program
from .witness_machine import WitnessMachine

SCOPE = "stereo"
#: The `ttl`, `loop_wait` and `retry_timeout` that `new-cluster` writes.
TIMING = "20/2/9"
DATA_DIR, STORE_DIR = f"{DATABASE_DISK}/patroni/{SCOPE}", "/var/lib/pg-witness"
RAFT_PORT, PROXY_PORT = 2222, 5000
HAPROXY_CONFIG = "/etc/haproxy.cfg"
APPLICATION_PASSWORD = "only-for-the-application"

_RUN_WITNESS = ["/usr/local/bin/pg-witness", "run", WITNESS_CONFIG]


def documented_conninfo() -> str:
    """Returns the libpq connection string of the manual."""
    found = re.search(r"^    (host=.*)$", (paths.ROOT / "src/manual/clients.md").read_text(), re.MULTILINE)
    assert found, "clients.md has no connection string"
    return found[1]


class Server(Node):
    """A data node whose configuration files are installed once, and then edited in place."""

    RAFT_PORT = RAFT_PORT

    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        super().__init__(*arguments, **keywords)
        self.host = Host(self.machine, self.folder, self.pysyncobj)
        self.config = self.host.path(PATRONI_CONFIG)
        self.raft_data = self.host.path(STORE_DIR)
        self.postgres_data = self.host.path(DATA_DIR)
        self.postgres = Postgres(self.name, self.postgres_data, self._step)
        self.patroni = Program(f"{self}'s Patroni", lambda: ["/usr/local/bin/patroni", PATRONI_CONFIG], self.log,
                               self.machine, self._step, user="postgres", env={"HOME": DATABASE_DISK})
        #: Whether `start` also starts the application on this host.
        self.has_application = False
        #: `RestartSec` of the generated unit.
        self.restart_s = 0
        self._exited_at: float | None = None

    def start(self) -> None:
        self.machine.plug()
        for program in self.programs():
            program.start()
        if self.has_application:
            self.application.start()

    def supervise(self, at_once: bool = False) -> bool:
        """Restarts a Patroni that has exited with an error, as systemd does with the generated unit. Patroni exits if
        the DCS has no quorum when it starts. Returns whether it had exited."""
        if not self.patroni.died or self.patroni.process.exit_status != 1:
            return False
        self._exited_at = self._exited_at or clock.now()
        if at_once or clock.now() >= self._exited_at + self.restart_s:
            self._exited_at = None
            self.patroni.start()
        return True

    def settings(self) -> dict[str, Any]:
        """Returns the contents of Patroni's file."""
        return dict(yaml.safe_load(self.config.read_text()))

    def edit(self, **keys: Any) -> None:
        """Replaces top-level keys in Patroni's file."""
        self._step(f"{self}: {', '.join(keys)} changed in {PATRONI_CONFIG}")
        self.config.write_text(yaml.safe_dump({**self.settings(), **keys}))

    def update(self, section: str, **keys: Any) -> None:
        """Sets keys in one section of Patroni's file."""
        self.edit(**{section: {**self.settings()[section], **keys}})

    def rest_api_headers(self) -> dict[str, str]:
        login = self.settings()["restapi"]["authentication"]
        return {"Authorization": "Basic " + base64.b64encode(f"{login['username']}:{login['password']}".encode()).decode()}

    def rejected_logins(self) -> list[str]:
        """Returns PostgreSQL's log messages about rejected logins and failed TLS handshakes, with their details."""
        pattern = r"^.*(?:FATAL: .*(?:pg_hba|authentication|does not exist)|LOG: .*SSL connection).*(?:\n.*DETAIL: .*)?$"
        return re.findall(pattern, self.log.read_text(errors="replace"), re.MULTILINE)

    @contextmanager
    def small_disk_for_store(self) -> Iterator[LimitedDisk]:
        """Limits the disk of the DCS, but not that of PostgreSQL."""
        self._step(f"{self}: a small disk for its store")
        with LimitedDisk(self.host, self.STORE_DISK_BYTES) as disk:
            yield disk

    def _store_of(self, kind: str) -> Program | None:
        if kind == "raft":
            return None
        return Program(f"{self}'s store", lambda: _RUN_WITNESS, self.folder / "store.log", self.machine, self._step)


class Witness(WitnessMachine):
    """The third host."""

    RAFT_PORT = RAFT_PORT

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.host = Host(self.machine, self.folder, self.pysyncobj)
        self.config, self.data = self.host.path(WITNESS_CONFIG), self.host.path(STORE_DIR)

    def _command(self) -> list[str]:
        return _RUN_WITNESS


class Reference(Stereo):
    """Four applications write: `application` with the manual's connection string, `proxied` through HAProxy, and
    one on each server to that server. `batches` loads data through HAProxy once a scenario starts it."""

    NODE, THIRD, NAMES = Server, Witness, ("pg1", "pg2")
    #: The options of `new-cluster`.
    OPTIONS: tuple[str, ...] = ()
    #: Whether the observer joins the Raft group. The events of keys need that, and `raft_leader` during a fault.
    OBSERVES_RAFT = True
    #: Applications abandon a statement after this time, because the kernel of a frozen server still answers
    #: keepalives. It is long enough to show a session that hangs during a fast failover.
    PATIENCE_S = 15
    WAL_SENDER_TIMEOUT = "4s"

    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        super().__init__(*arguments, **{"store": "etcd3", **keywords})
        #: The directory that `new-cluster` creates.
        self.generated = self.folder / SCOPE
        #: The steps that it prints.
        self.printed = ""
        documented = conninfo_to_dict(documented_conninfo())
        self.role, self.database = str(documented["user"]), str(documented["dbname"])
        self._hosts: list[Host] = []

    def close(self) -> None:
        for host in [*self._hosts, *(member.host for member in self.members.values())]:
            host.close()
        super().close()

    def conninfo(self, hosts: list[str], port: int = POSTGRES_PORT, **changes: Any) -> str:
        """Returns the manual's connection string with these addresses."""
        return str(make_conninfo(documented_conninfo(), host=",".join(hosts), port=port, password=APPLICATION_PASSWORD,
                                 **changes))

    def applications(self) -> list[Application]:
        return [*super().applications(), self.proxied, self.batches]

    def watch(self) -> None:
        hosts = {name: node.machine.address for name, node in self.nodes.items()}
        self.application.tell(list(hosts.values()))
        members = {name: member.raft_address for name, member in self.members.items()}
        self.observer.watch(members if self.OBSERVES_RAFT else {}, hosts)

    def raft_leader(self) -> str | None:
        if self.OBSERVES_RAFT:
            return super().raft_leader()
        address, _ = self.leadership() or (None, 0)
        return next((name for name, member in self.members.items() if member.raft_address == address), None)

    def begin_to_write(self) -> None:
        self._create_database()
        self.haproxy.start()
        # The first application creates the table.
        super().begin_to_write()
        self.proxied.start()
        for node in self.nodes.values():
            node.has_application = True
            node.application.start()
        self.proxied.await_writes(1)

    def patronictl(self, *argv: str, input: str | None = None, limit_s: float = 60) -> str:
        """Runs patronictl on a server, with the file of its Patroni. Raises AssertionError if it fails."""
        self.step(f"operator: patronictl {' '.join(argv)}")
        node = self.primary() or next(node for node in self.nodes.values() if node.running)
        done = node.machine.run("env", "EDITOR=true", "PAGER=cat", "/usr/local/bin/patronictl", "-c", PATRONI_CONFIG, *argv,
                                input=input, capture_output=True, text=True, timeout=limit_s, check=False)
        assert done.returncode == 0, f"patronictl {' '.join(argv)}: {done.stdout}{done.stderr}"
        return str(done.stdout)

    def edit(self, member: Server | Witness, change: Callable[[dict[str, Any]], object]) -> None:
        """Lets `change` modify the configuration of a pg-witness."""
        config = json.loads(member.host.path(WITNESS_CONFIG).read_text())
        change(config)
        member.host.install(WITNESS_CONFIG, json.dumps(config))

    def add_server(self, name: str, last_byte: int, replaces: Server | None = None) -> Server:
        """Adds a host with the programs, but without any configuration. It takes the name of the server that it replaces."""
        self._stores[name] = self._stores[self.NAMES[0]]
        server: Server = self._make_node(name, last_byte)
        server.application.conninfo = lambda hosts: self.conninfo(hosts, target_session_attrs="any")
        server.application.tell([server.machine.address])
        if replaces:
            self._hosts.append(replaces.host)
            server.name = replaces.name
            self.nodes[replaces.name] = self.nodes.pop(name)
        return server

    def _create_database(self) -> None:
        primary = self.await_well()
        self.query(primary, f"CREATE ROLE {self.role} LOGIN PASSWORD '{APPLICATION_PASSWORD}'", "postgres")
        self.query(primary, f"CREATE DATABASE {self.database} OWNER {self.role}", "postgres")

    def _addresses_by_name(self) -> dict[str, str]:
        return {name: f"{self.network.subnet}.{byte}" for name, byte in zip((*self.NAMES, "witness"), self.LAST_BYTES)}

    def _arguments(self) -> list[str]:
        """Returns the hosts and options for `new-cluster`."""
        return [*(f"{name}={address}" for name, address in self._addresses_by_name().items()), *self.OPTIONS]

    def _generator(self) -> Path:
        """Returns the binary that runs `new-cluster`."""
        return Path(paths.pg_witness()).resolve()

    def _make(self) -> None:
        self.printed = subprocess.check_output(
            [self._generator(), "new-cluster", SCOPE, *self._arguments(),
             "--postgresql", str(paths.POSTGRES_MAJOR)], cwd=self.folder, text=True)
        self.password = json.loads((self.generated / "witness/pg-witness.json").read_text())["clusters"][0]["password"]
        super()._make()
        for name, member in self.members.items():
            if member is self.witness or member.store:
                member.host.install(WITNESS_CONFIG, (self.generated / name / "pg-witness.json").read_text())
        for name, node in self.nodes.items():
            text = (self.generated / name / "patroni.yml").read_text()
            self.secrets.update(re.findall(r'password: "(.+)"', text))
            patroni = yaml.safe_load(text)
            self._customize(patroni, node)
            self.failsafe = patroni["bootstrap"]["dcs"].get("failsafe_mode", False)
            unit = (self.generated / name / "patroni.service").read_text()
            [node.restart_s] = map(int, re.findall(r"^Restart=on-failure\nRestartSec=(\d+)$", unit, re.MULTILINE))
            node.host.install(PATRONI_CONFIG, yaml.safe_dump(patroni), "postgres")
        self._install_haproxy()
        self._make_applications()

    def _customize(self, patroni: dict[str, Any], node: Server) -> None:
        """Admits the applications as the manual says, and the observer. Applies what the scenario's variant names."""
        dcs = patroni["bootstrap"]["dcs"]
        assert "{ttl}/{loop_wait}/{retry_timeout}".format(**dcs) == TIMING, "TIMING differs from new-cluster's timers"
        dcs["postgresql"]["pg_hba"] += [f"host {self.database} {self.role} {self.network.subnet}.0/24 scram-sha-256",
                                        f"host all postgres {self.outside.address}/32 trust"]
        dcs.update(self.timing)
        if not self.synchronous:
            dcs["synchronous_mode"] = False
        if not node.store:
            del patroni["etcd3"]
            patroni["raft"] = {"self_addr": node.raft_address, "partner_addrs": self._partners(node),
                               "password": self.password, "data_dir": f"{DATABASE_DISK}/raft"}
        if len(node.store_hosts) > 1:
            stores = [f"{host}:{STORE_PORT}" for host in node.store_hosts]
            patroni["etcd3"]["hosts"] = stores
            self.edit(node, lambda config: config["clusters"][0]["etcd3"].update(listen=stores[0]))

    def _install_haproxy(self) -> None:
        host = Host(self.outside, self.folder, self.pysyncobj)
        self._hosts.append(host)
        host.shell("id haproxy || /usr/sbin/useradd --system --user-group --no-log-init haproxy")
        host.install(HAPROXY_CONFIG, (self.generated / "haproxy.cfg").read_text().replace("/dev/log", "stdout"))
        self.haproxy = Program("HAProxy", lambda: [paths.HAPROXY, "-db", "-f", HAPROXY_CONFIG], self.folder / "haproxy.log",
                               self.outside, self.step)

    def _make_applications(self) -> None:
        self.proxied = Application("proxied", self.outside, self.folder, [], self.application.pause_s)
        self.batches = Application("batches", self.outside, self.folder, [], pause_s=0.3, batch_mb=4)
        for application in self.applications():
            application.patience_s = self.PATIENCE_S
        self.application.conninfo = self.conninfo
        for application in (self.proxied, self.batches):
            application.conninfo = lambda hosts: self.conninfo(hosts, port=PROXY_PORT)
            application.tell(["127.0.0.1"])
        for node in self.nodes.values():
            # The session stays open on a standby, and writes as soon as that is promoted.
            node.application.conninfo = lambda hosts: self.conninfo(hosts, target_session_attrs="any")
            node.application.tell([node.machine.address])


class FastReference(Reference):
    """The reference cluster with fast failover."""

    OPTIONS = ("--fast-failover",)


class LightlyObserved(Reference):
    """The reference cluster with little observation, so that many can run on one host. Its scenario must check
    the commits and the redundancy."""

    OBSERVES_RAFT, FIRST_WRITES = False, 5

    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        super().__init__(*arguments, **{**keywords, "frugal": True})

    def judge(self) -> int:
        judgement.alive(self)
        judgement.sound_logs(self)
        return 0
