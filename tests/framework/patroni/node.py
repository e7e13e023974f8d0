"""One data node: Patroni and the PostgreSQL that it runs, as the user `postgres`, and
an application on the same machine."""

import base64
import json
import re
import shutil
import signal
import ssl
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import yaml

from framework import clock, paths
from framework.process import await_that

from .application import Application
from .disk import Disk
from .host import DATA_DIR, DATABASE_DISK, PATRONI_CONFIG, RAFT_DIR, STORE_DIR, WITNESS_CONFIG, Host, LimitedDisk
from .parts import Postgres, Program, signal_all

RAFT_PORT = 2222
POSTGRES_PORT = 5432
REST_PORT = 8008
#: Where a pg-witness beside Patroni serves it.
STORE_PORT = 2379
STATUS_PORT = 8272


def unverified_tls() -> ssl.SSLContext:
    """Returns the settings of a client that accepts any certificate, as HAProxy's checks do."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    return tls


class Member:
    """A machine with a member of the Raft group on it: what both kinds have in common."""

    RAFT_PORT = RAFT_PORT

    def __init__(self, name, machine, folder, step, release):
        self.name = name
        self.machine = machine
        self.folder = folder
        self._step = step
        #: Set if the status page of its pg-witness uses TLS.
        self.status_tls: ssl.SSLContext | None = None
        folder.mkdir()
        self.host = Host(machine, folder, release)
        #: The command and the account of its member of the DCS.
        self.store_command = ["/usr/local/bin/pg-witness", "run", WITNESS_CONFIG]
        self.account = "root"
        self.disks: list[Disk] = []

    def __str__(self):
        return self.name

    @property
    def raft_address(self):
        return f"{self.machine.address}:{self.RAFT_PORT}"

    def close(self) -> None:
        for disk in self.disks:
            disk.close()
        self.host.close()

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
    """A data node whose configuration files are installed once, and then edited in place. With `dcs` `raft`, its
    member of the Raft group is Patroni itself, otherwise a pg-witness. `pause_s`: between two writes of its application."""

    STORE_DISK_BYTES = 8 << 20

    def __init__(self, name, machine, folder, step, release, dcs, pause_s):
        super().__init__(name, machine, folder, step, release)
        self.log = folder / "patroni.log"
        self.config = self.host.path(PATRONI_CONFIG)
        self.postgres_data = self.host.path(DATA_DIR)
        self.patroni = Program(f"{name}'s Patroni", lambda: [paths.python(release), "/usr/local/bin/patroni", PATRONI_CONFIG],
                               self.log, machine, step, user="postgres", env={"HOME": DATABASE_DISK})
        self.postgres = Postgres(name, self.postgres_data, step)
        self.use_dcs(dcs)
        #: It writes to its own machine's PostgreSQL, whoever else can reach that.
        self.application = Application(f"on-{name}", machine, folder, pause_s)
        #: Whether `start` also starts that application.
        self.has_application = False
        #: `RestartSec` of the generated unit.
        self.restart_s = 0
        self._exited_at = None

    def use_dcs(self, dcs: str) -> None:
        """Adds or removes the pg-witness beside Patroni. It changes no file."""
        self.store: Any = None if dcs == "raft" else Program(
            f"{self}'s store", lambda: self.store_command, self.folder / "store.log", self.machine, self._step)
        self.raft_data = self.host.path(STORE_DIR if self.store else RAFT_DIR)

    @property
    def running(self):
        return self.patroni.running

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

    def rest_api_url(self, path: str) -> str:
        scheme = "https" if "certfile" in self.settings()["restapi"] else "http"
        return f"{scheme}://{self.machine.address}:{REST_PORT}/{path}"

    def ask_rest_api(self, path: str, method: str = "GET", body: Any = None) -> Any:
        """Sends a request with the password and the certificate of patronictl. Returns the response's JSON."""
        settings, tls = self.settings(), unverified_tls()
        if "certfile" in settings.get("ctl", {}):
            tls.load_cert_chain(*(self.host.path(settings["ctl"][it]) for it in ("certfile", "keyfile")))
        login = base64.b64encode("{username}:{password}".format(**settings["restapi"]["authentication"]).encode())
        request = urllib.request.Request(self.rest_api_url(path), None if body is None else json.dumps(body).encode(),
                                         {"Authorization": f"Basic {login.decode()}"}, method=method)
        return self.machine.do(lambda: json.load(urllib.request.urlopen(request, timeout=30, context=tls)))

    def rejected_logins(self) -> list[str]:
        """Returns PostgreSQL's log messages about rejected logins and failed TLS handshakes, with their details."""
        reason = 'pg_hba|authentication|(?:role|database) ".*" does not exist'
        pattern = rf"^.*(?:FATAL: .*(?:{reason})|LOG: .*SSL connection).*(?:\n.*DETAIL: .*)?$"
        return re.findall(pattern, self.log.read_text(errors="replace"), re.MULTILINE)

    @contextmanager
    def small_disk_for_store(self) -> Iterator[LimitedDisk]:
        """Limits the disk of the DCS, but not that of PostgreSQL."""
        self._step(f"{self}: a small disk for its store")
        with LimitedDisk(self.host, self.STORE_DISK_BYTES) as disk:
            yield disk

    def demotions(self):
        """How often its Patroni has demoted PostgreSQL, also if it promoted it again at once."""
        return self.log.read_bytes().count(b"Demoting self") if self.log.exists() else 0

    def programs(self):
        """What must live while it runs, in the order in which it starts."""
        return [self.store, self.patroni] if self.store else [self.patroni]

    def await_reaping(self) -> None:
        """Patroni and PostgreSQL would mistake a killed postmaster that init has not reaped yet for a running one."""
        deadline = clock.now() + 3
        await_that(lambda: not self.postgres.is_zombie() or clock.now() > deadline, 10, "init")

    def start(self):
        self.await_reaping()
        self.machine.plug()
        for program in self.programs():
            program.start()
        if self.has_application:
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
        with ExitStack() as outage:
            # No process may see its disk fail.
            signal_all(self.machine.pids(), signal.SIGKILL)
            for disk in self.disks:
                outage.enter_context(disk.without_power())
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
