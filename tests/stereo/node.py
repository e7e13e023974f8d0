"""One data node: Patroni and the PostgreSQL that it runs, as the user `postgres`, and
an application on the same machine."""

import json
import re
import shlex
import shutil
import signal
import ssl
import time
import urllib.request

import yaml
from framework import paths
from framework.process import await_that

from .application import Application
from .parts import Postgres, Program, signal_all

RAFT_PORT = 5010
POSTGRES_PORT = 5432
REST_PORT = 8008
#: Where a pg-witness beside Patroni serves it.
STORE_PORT = 2379
STATUS_PORT = 8272


class Member:
    """A machine with a member of the Raft group on it: what both kinds have in common."""

    RAFT_PORT = RAFT_PORT

    def __init__(self, name, machine, folder, step):
        self.name = name
        self.machine = machine
        self.folder = folder
        self._step = step
        #: Set if the status page of its pg-witness uses TLS.
        self.status_tls: ssl.SSLContext | None = None
        folder.mkdir()

    def __str__(self):
        return self.name

    @property
    def raft_address(self):
        return f"{self.machine.address}:{self.RAFT_PORT}"

    def votes(self):
        """Whether the vote of the pg-witness there counts, as it says itself."""
        return self.get("readyz", timeout_s=5) is not None

    def get(self, path: str, timeout_s: float = 10) -> str | None:
        """Returns a page of the pg-witness there, or None if the request fails."""
        url = f"{'https' if self.status_tls else 'http'}://127.0.0.1:{STATUS_PORT}/{path}"

        def ask() -> str | None:
            try:
                with urllib.request.urlopen(url, timeout=timeout_s, context=self.status_tls) as response:
                    return str(response.read().decode())
            except OSError:
                return None

        return self.machine.do(ask)

    def isolate(self, by):
        """`unplug` (the cable), `drop` (a firewall that is silent) or `reject` (one that answers)."""
        self._step(f"{self}: isolated by {by}")
        self.machine.isolate(by)

    def rejoin(self):
        self._step(f"{self}: reachable again")
        self.machine.unblock()
        self.machine.plug()

    def lose(self, percent):
        """Packet loss both ways until `rejoin`."""
        self._step(f"{self}: loses {percent} % of its packets")
        self.machine.lose(percent)


class Node(Member):
    """`raft_password` and `dcs`: what a new cluster is made with; `partners()`: the Raft
    addresses of the others that its configuration names. With `store` `etcd3` its member of the
    Raft group is a pg-witness beside Patroni, else Patroni itself. `pause_s`: between two writes of
    its application."""

    STORE_DISK_BYTES = 8 << 20

    def __init__(self, name, machine, folder, step, partners, raft_password, dcs, pysyncobj, store, pause_s):
        super().__init__(name, machine, folder, step)
        self.pysyncobj = pysyncobj
        self._partners = partners
        self._raft_password = raft_password
        self._store_password = f"{raft_password}-etcd3"
        self._dcs = dcs
        #: Further keys of its file, by section.
        self.more = {}
        #: Whose stores its Patroni may use. Its own listens on the first.
        self.store_hosts = ["127.0.0.1"]
        self.log = folder / "patroni.log"
        self.config = folder / "patroni.yml"
        self.raft_data = folder / "raft"
        self.postgres_data = folder / "postgres"
        shutil.chown(folder, "postgres", "postgres")
        argv = [paths.python(pysyncobj), str(paths.venv(pysyncobj) / "bin/patroni"), self.config]
        self.patroni = Program(f"{name}'s Patroni", lambda: argv, self.log, machine, step,
                               user="postgres", cwd=folder)
        self.postgres = Postgres(name, self.postgres_data, step)
        self.store = self._store_of(store)
        #: It writes to its own machine's PostgreSQL, whoever else can reach that.
        self.application = Application(f"on-{name}", machine, folder, [machine.address], pause_s)

    @property
    def running(self):
        return self.patroni.running

    def rest_api_headers(self):
        """Returns the headers of a request that changes the cluster."""
        return {}

    def demotions(self):
        """How often its Patroni has demoted PostgreSQL, also if it promoted it again at once."""
        return self.log.read_bytes().count(b"Demoting self") if self.log.exists() else 0

    def programs(self):
        """What must live while it runs, in the order in which it starts."""
        return [self.store, self.patroni] if self.store else [self.patroni]

    def start(self):
        self._configure()
        self.machine.plug()
        for program in self.programs():
            program.start()
        self.application.start()

    def stop(self):
        """Patroni's orderly end, which stops PostgreSQL first."""
        self.application.stop()
        for program in reversed(self.programs()):
            program.stop()

    def crash(self):
        """The power cut: no packet leaves it any more, every process has ended."""
        self._step(f"{self}: power cut")
        self.machine.unplug()
        self._end()

    def kill(self):
        """kill -9 of all that runs there. The machine lives on and refuses connections."""
        self._step(f"{self}: kill -9 of everything")
        self._end()

    def _end(self):
        self.machine.kill_all()
        for program in self.programs():
            program.ended()
        self.application.ended()

    def pause(self):
        """Everything there stops, as a virtual machine that is not scheduled."""
        self._step(f"{self}: SIGSTOP of everything")
        # Twice: one may have been forked meanwhile.
        signal_all(self.machine.pids(), signal.SIGSTOP)
        signal_all(self.machine.pids(), signal.SIGSTOP)

    def resume(self):
        self._step(f"{self}: SIGCONT of everything")
        signal_all(self.machine.pids(), signal.SIGCONT)

    def wipe(self):
        """A new machine in the place of the old: neither Raft nor PostgreSQL data."""
        self._step(f"{self}: all data wiped")
        for folder in (self.raft_data, self.postgres_data):
            shutil.rmtree(folder, ignore_errors=True)

    def wipe_raft(self):
        self._step(f"{self}: Raft data wiped")
        shutil.rmtree(self.raft_data, ignore_errors=True)

    def move_to(self, store):
        """Its Patroni reaches the store by `etcd3` or by `raft` from now on. Who takes over the
        address in the Raft group begins without data. Returns when its vote counts."""
        self._step(f"{self}: Patroni moves to {store}")
        for program in reversed(self.programs()):
            program.stop()
        shutil.rmtree(self.raft_data)
        self.store = self._store_of(store)
        self._configure()
        if self.store:
            self.store.start()
            await_that(self.votes, 60, f"the store of {self} to have a vote")
        self.patroni.start()

    def migrate(self, *options):
        """Does what `pg-witness migrate` says, step by step. Returns its last words."""
        migrate = [paths.pg_witness(), "migrate", *options, "--config", self.folder / "store.json", self.config]
        while True:
            told = self.machine.run(*migrate, capture_output=True, text=True).stdout
            step = re.search("^next  (.*)", told, re.M)
            if step is None:
                return told
            self._step(f"{self}: {step[1]}")
            self._carry_out(shlex.split(step[1], comments=True))

    def _carry_out(self, command):
        match command:
            case ["patronictl", *words]:
                self.machine.run(paths.venv(self.pysyncobj) / "bin/patronictl", *words)
            case ["pg-witness", *words]:
                self.machine.run(paths.pg_witness(), *words)
            case ["systemctl", "stop", "patroni"]:
                self.patroni.stop()
            # A start is the next step until the program answers.
            case ["systemctl", "start", "patroni"] if self.patroni.running:
                time.sleep(0.2)
            case ["systemctl", "enable", "--now", "pg-witness"] if self.store:
                time.sleep(0.2)
            case ["systemctl", "start", "patroni"]:
                self.patroni.start()
            case ["systemctl", "disable", "--now", "pg-witness"]:
                self.store.stop()
                self.store = None
            case ["systemctl", "enable", "--now", "pg-witness"]:
                # Two servers share the machine that runs the test.
                config = self.folder / "store.json"
                config.write_text(config.read_text().replace("/var/lib/pg-witness", str(self.folder / "store")))
                self.store = self._store_of("etcd3")
                self.store.start()
            case _:
                raise AssertionError(f"an unknown step: {command}")

    def _store_of(self, kind):
        """The pg-witness beside Patroni, if there is one."""
        if kind == "raft":
            return None
        command = [paths.pg_witness(), "run", self.folder / "store.json"]
        return Program(f"{self}'s store", lambda: command, self.folder / "store.log", self.machine, self._step)

    def _configure(self):
        sections = self._configuration()
        for name, keys in self.more.items():
            sections.setdefault(name, {}).update(keys)
        _write(self.config, yaml.safe_dump(sections, sort_keys=False), "postgres")
        if self.store:
            _write(self.folder / "store.password", self._store_password, "root")
            _write(self.folder / "store.json", json.dumps(self._store_configuration(), indent=2), "root")

    def _store_configuration(self):
        return {
            "data_dir": str(self.raft_data),
            "clusters": [{
                "name": "stereo", "self_addr": self.raft_address, "partner_addrs": self._partners(self),
                "password": self._raft_password,
                "etcd3": {"listen": f"127.0.0.1:{STORE_PORT}", "user": "patroni",
                          "password_file": str(self.folder / "store.password")},
            }],
        }

    def _store_section(self):
        if self.store:
            return {"etcd3": {"hosts": f"127.0.0.1:{STORE_PORT}", "username": "patroni", "password": self._store_password}}
        return {"raft": {
            "self_addr": self.raft_address, "partner_addrs": self._partners(self),
            "password": self._raft_password, "data_dir": str(self.raft_data),
        }}

    def _configuration(self):
        address = self.machine.address

        def user(name):
            # Told from any other text in a log.
            return {"username": name, "password": f"{self._raft_password}-{name}"}

        return {
            "scope": "stereo",
            "name": self.name,
            "restapi": {"listen": f"{address}:{REST_PORT}", "connect_address": f"{address}:{REST_PORT}"},
            **self._store_section(),
            "bootstrap": {
                "dcs": self._dcs,
                "initdb": [{"encoding": "UTF8"}, {"locale": "C"}, "data-checksums"],
            },
            "postgresql": {
                "listen": f"{address}:{POSTGRES_PORT}",
                "connect_address": f"{address}:{POSTGRES_PORT}",
                "data_dir": str(self.postgres_data),
                "bin_dir": str(paths.POSTGRES_BIN),
                "pgpass": str(self.folder / "pgpass"),
                "authentication": {
                    "superuser": user("postgres"),
                    "replication": user("replicator"),
                    "rewind": user("rewinder"),
                },
                "parameters": {
                    "unix_socket_directories": str(self.folder),
                    "shared_buffers": "16MB",
                    # A power cut here spares the kernel's cache. A commit that waited for the disk
                    # would wait for all that others write to it, and count as an outage.
                    "fsync": "off",
                    "wal_keep_size": "64MB",
                    # Also those that wait for a standby that is no more.
                    "max_connections": 100,
                },
                # The network ends at the switch.
                "pg_hba": ["local all all trust", "host all all all trust",
                           "host replication all all trust"],
                "use_pg_rewind": True,
            },
        }


def _write(file, text, user):
    """A file that only `user` can read."""
    file.write_text(text)
    shutil.chown(file, user, user)
    file.chmod(0o600)
