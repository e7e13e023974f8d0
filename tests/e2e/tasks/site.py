"""The hosts of one site, an operator's machine with ssh access to them, and an application that writes all the time."""

import contextlib
import os
import re
import shutil
import signal
import subprocess
from collections import Counter
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from functools import partial
from itertools import pairwise
from pathlib import Path

from framework import clock
from framework.network import Network
from framework.paths import ROOT
from framework.patroni.application import Application
from framework.patroni.runbook import blocks, with_variables
from framework.process import await_that
from framework.systemd_host import ADMIN, Done, SystemdHost, empty_system

from e2e.probe.postgres import majors

HOSTS = {"pg1": 11, "pg2": 12, "witness": 13}
APP_PASSWORD = "secret-4711"
LIMIT_S = 240
#: The line with which the command begins a step.
STEP = re.compile(r"\[(\d+)/(\d+)\] (.*)")
TASKS = "/var/lib/pg-witness-task"


def documented(page: str, start: str) -> str:
    """Returns the first command of a document that begins with these words."""
    text = (ROOT / page).read_text().replace("\\\n", "")
    return " ".join(re.findall(rf"(?m)^ {{4,}}({re.escape(start)}.*)", text)[0].split())


class Site:
    def __init__(self, stack: contextlib.ExitStack, folder: Path, package: Path, system: Path) -> None:
        self.folder, self.package, self._stack, self._system = folder, package, stack, system
        self.network = stack.enter_context(Network())
        self.storage = folder / "storage"
        self.storage.mkdir()
        self.storage.chmod(0o777)
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "key"], check=True)
        self.hosts: dict[str, SystemdHost] = {}
        self._known_hosts = ""
        self.operators: list[SystemdHost] = []
        for name, last_byte in HOSTS.items():
            self.add_host(name, last_byte)
        self.operator = self.add_operator("laptop", 2)
        self.writer = Application("app", self.operator.machine, folder, pause_s=0.05)
        stack.callback(self.writer.stop)
        self.pg1, self.pg2, self.witness = self.hosts.values()
        self.servers = [self.pg1, self.pg2]

    def _boot(self, name: str, last_byte: int, system: Path, binds: Sequence[str] = ()) -> SystemdHost:
        machine = self.network.machine(name, last_byte)
        return self._stack.enter_context(SystemdHost(machine, self.folder / name, system, binds))

    def add_host(self, name: str, last_byte: int) -> SystemdHost:
        """A server has the shared storage, and sees the versions of PostgreSQL that Debian lacks."""
        binds = [f"--bind-ro={it.parent}" for it in majors().values() if not it.is_relative_to("/usr")]
        if name.startswith("witness"):
            host = self._boot(name, last_byte, empty_system())
        else:
            host = self._boot(name, last_byte, self._system, [*binds, f"--bind={self.storage}:/mnt/backup"])
        host.write(f"/home/{ADMIN}/.ssh/authorized_keys", (self.folder / "key.pub").read_text(), ADMIN)
        self._known_hosts += f"{host.address} {host.path('/etc/ssh/ssh_host_ed25519_key.pub').read_text()}"
        for operator in self.operators:
            operator.write(f"/home/{ADMIN}/.ssh/known_hosts", self._known_hosts, ADMIN)
        self.hosts[name] = host
        return host

    def add_operator(self, name: str, last_byte: int) -> SystemdHost:
        host = self._boot(name, last_byte, empty_system())
        host.write(f"/home/{ADMIN}/.ssh/id_ed25519", (self.folder / "key").read_text(), ADMIN)
        host.write(f"/home/{ADMIN}/.ssh/known_hosts", self._known_hosts, ADMIN)
        host.write(f"/home/{ADMIN}/dist/README", "", ADMIN)
        shutil.copy(self.package, host.path(f"/home/{ADMIN}/dist"))
        host.run(f"sudo apt install -y ./dist/{self.package.name}", ADMIN)
        self.operators.append(host)
        return host

    def addressed(self, text: str) -> str:
        """Replaces the manual's addresses."""
        pairs = {"10.0.1.1": self.pg1.address, "10.0.2.1": self.pg2.address, "10.0.3.9": self.witness.address}
        pairs["10.0.4.0/24"] = f"{self.operator.address}/32"
        return re.sub(r"10(\.\d+){3}(/24)?", lambda it: pairs.get(it[0], it[0]), text)

    def line(self, words: str) -> str:
        """Returns the command line of a task, through the first server that is running."""
        server = next(it for it in self.servers if it.is_on)
        where = "" if "--server" in words or words.startswith("install") else f" --server {server.address}"
        return f"pg-witness cluster {words}{where} --packages dist --yes"

    def attempt(self, words: str, operator: SystemdHost | None = None, prefix: str = "") -> Done:
        began = clock.now()
        done = (operator or self.operator).attempt(prefix + self.line(words), ADMIN)
        print(f"$ {self.line(words)}\n{done.stdout}({clock.now() - began:.0f} s)", flush=True)
        return done

    def run(self, words: str, status: int = 0, operator: SystemdHost | None = None, prefix: str = "") -> str:
        done = self.attempt(words, operator, prefix)
        assert done.returncode == status, done.stdout
        return done.stdout

    def start_until(
        self, words: str, is_due: Callable[[re.Match[str]], bool], prefix: str = ""
    ) -> subprocess.Popen[str]:
        """Returns the command once it has announced such a step, or has ended."""
        command = self.operator.start(prefix + self.line(words), ADMIN)
        assert command.stdout
        for line in command.stdout:
            print(line, end="", flush=True)
            if (step := STEP.match(line)) and is_due(step):
                return command
        command.wait()
        return command

    def run_interrupted(self, words: str, prefix: str = "") -> None:
        """Presses Ctrl-C while each step runs, and repeats the command until it has finished."""
        announced: Counter[str] = Counter()

        def is_new(step: re.Match[str]) -> bool:
            announced[step[1]] += 1
            return announced[step[1]] == 1

        while True:
            command = self.start_until(words, is_new, prefix)
            await_that(partial(self._is_busy_or_done, command), 30, "the step", every_s=0.01)
            press_ctrl_c(command)
            assert command.returncode in (0, 3, -signal.SIGINT), "the task has failed"
            if command.returncode == 0:
                return

    def _is_busy_or_done(self, command: subprocess.Popen[str]) -> bool:
        return command.poll() is not None or any(runs(it, "--in-unit") for it in self.hosts.values())

    def install(self, options: str = "") -> None:
        """Runs the README's command."""
        self.run(self.install_words() + f" {options}")
        self.start_writer()

    def install_words(self) -> str:
        command = documented("README.md", "pg-witness cluster install")
        return self.addressed(command).removeprefix("pg-witness cluster ").replace(" --packages dist", "")

    def sql(self, host: SystemdHost, statement: str, database: str = "postgres") -> str:
        host.write("/var/tmp/statement.sql", statement)
        psql = f"runuser -u postgres -- env -C / psql -XAtq -v ON_ERROR_STOP=1 -d {database} -f /var/tmp/statement.sql"
        return host.run(psql)

    def start_writer(self) -> None:
        primary = self.primary() if self.pg1.path("/etc/patroni/config.yml").exists() else self.pg1
        self.sql(primary, f"CREATE ROLE app LOGIN PASSWORD '{APP_PASSWORD}'; CREATE DATABASE app OWNER app;")
        self.writer.conninfo = lambda hosts: (
            f"host={','.join(hosts)} user=app password={APP_PASSWORD} target_session_attrs=primary connect_timeout=2"
        )
        self.writer.tell([it.address for it in self.servers])
        self.writer.start()
        self.writer.await_writes(3)

    def primary(self) -> SystemdHost:
        query = "runuser -u postgres -- env -C / psql -XAtc 'SELECT pg_is_in_recovery()'"

        def find() -> SystemdHost | None:
            return next((it for it in self.servers if it.is_on and it.attempt(query).stdout == "f\n"), None)

        primary: SystemdHost = await_that(find, LIMIT_S, self.describe, every_s=0.5)
        return primary

    def standby(self) -> SystemdHost:
        primary = self.primary()
        return next(it for it in self.servers if it is not primary)

    def describe(self) -> str:
        script = "pg-witness status; journalctl -n 25 -o cat -u patroni"
        return "".join(f"\n== {it}\n{it.attempt(f'set +e; {script}').stdout}" for it in self.servers if it.is_on)

    def await_status(self, *parts: str, absent: str = " ! ") -> None:
        def holds() -> bool:
            statuses = [" ".join(it.attempt("pg-witness status").stdout.split()) for it in self.servers if it.is_on]
            return all(part in it and absent not in it for it in statuses for part in parts)

        await_that(holds, LIMIT_S, self.describe, every_s=2)

    def await_sync(self) -> None:
        self.await_status("orders: Yes", "(in sync)", absent="partly checked")

    def allow_version_18(self) -> str:
        """Returns the words of the upgrade. 17.12 gives each column an option that 18.6 rejects, so removing it stands
        in for the remedy, a newer minor release."""
        for database in ("postgres", "app"):
            statement = "UPDATE pg_attribute SET attoptions = NULL WHERE attoptions::text LIKE '{pg_attver=%'"
            self.sql(self.primary(), statement, database)
        return f"upgrade 18 --bin-dir {majors()[18]}"

    def follow(
        self, page: str, heading: str, steps: Container[int] | None = None, words: Mapping[str, str] | None = None
    ) -> None:
        """Runs a runbook, in which the first server is `PRIMARY`."""
        hosts = {"PRIMARY": self.servers[0], "STANDBY": self.servers[1], "WITNESS": self.witness}
        for block in blocks(page, heading):
            script = with_variables("\n".join(block.lines))
            for word, value in (words or {}).items():
                script = script.replace(word, value)
            for role in block.hosts if steps is None or block.step in steps else []:
                if block.is_repeated:
                    await_that(partial(succeeds, hosts[role], script), LIMIT_S, self.describe, every_s=1)
                else:
                    hosts[role].run(script)

    def switch_over(self) -> None:
        self.await_sync()
        standby = self.standby()
        standby.run("patronictl switchover --force --candidate $(pg-witness config get /etc/patroni/config.yml name)")
        await_that(lambda: self.primary() is standby, LIMIT_S, self.describe)

    def gap_s(self, since: float) -> float:
        """Returns the longest time without a commit."""
        self.writer.await_writes(3, LIMIT_S)
        times = [since, *(it.end for it in self.writer.acknowledged() if it.end > since)]
        return round(max(end - start for start, end in pairwise(times)), 1)

    def lost_commits(self) -> set[int]:
        acknowledged = {it.id for it in self.writer.acknowledged()}
        return acknowledged - set(map(int, self.sql(self.primary(), "SELECT id FROM writes", "app").split()))

    def assert_well(self) -> None:
        """A failover would work without an alarm, no commit is lost, and no task has left a file."""
        self.await_status("orders: Yes", "3 of 3 members")
        self.writer.await_writes(3, LIMIT_S)
        assert not self.lost_commits()
        for host in self.hosts.values():
            if host.is_on:
                assert not [*host.path(TASKS).glob("*"), *host.path("/var/lib").glob(".pg-witness*")], host
                assert not host.run("find /run -maxdepth 1 -name '.pg-witness*'"), host

    def passwords(self) -> set[str]:
        """Returns every password in the servers' files."""
        files = ("/etc/patroni/config.yml", "/etc/pg-witness/config")
        texts = (host.path(it).read_text() for host in self.servers if host.is_on for it in files)
        return {it for text in texts for it in re.findall(r'password"?: "?(\w{32})', text)}

    def replace_server(self, lost: SystemdHost, name: str, last_byte: int) -> str:
        """Destroys a server, and boots an empty one. Returns the words of the task."""
        self.await_sync()
        member = lost.run("pg-witness config get /etc/patroni/config.yml name")
        lost.cut_power()
        new = self.add_host(name, last_byte)
        self.servers = [*(it for it in self.servers if it is not lost), new]
        self.writer.tell([it.address for it in self.servers])
        self.await_status_of(self.servers[0], "2 of 3 members", "Writes: Yes")
        self.await_disconnected(lost)
        return f"replace {member}={new.address}"

    def await_disconnected(self, lost: SystemdHost) -> None:
        """A replacement is refused until the first server's connection has timed out."""
        script = f"! pg-witness raft members | grep '^{lost.address}:2222  *connected'"
        await_that(partial(succeeds, self.servers[0], script), LIMIT_S, self.describe, every_s=1)

    def await_status_of(self, host: SystemdHost, *parts: str) -> None:
        def holds() -> bool:
            status = " ".join(host.attempt("pg-witness status").stdout.split())
            return all(it in status for it in parts)

        await_that(holds, LIMIT_S, self.describe, every_s=1)


def succeeds(host: SystemdHost, script: str) -> bool:
    return host.attempt(script).returncode == 0


def runs(host: SystemdHost, argument: str) -> bool:
    """Returns True if a process of that host has an argument with this end."""
    namespace = os.stat(f"/run/netns/{host.machine.namespace}").st_ino
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            has_argument = f"{argument}\0".encode() in (process / "cmdline").read_bytes()
            if has_argument and (process / "ns/net").stat().st_ino == namespace:
                return True
    return False


def press_ctrl_c(command: subprocess.Popen[str]) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(command.pid, signal.SIGINT)
    command.wait()
    assert command.stdout
    command.stdout.close()


@contextlib.contextmanager
def site_of(folder: Path, package: Path, system: Path) -> Iterator[Site]:
    with contextlib.ExitStack() as stack:
        yield Site(stack, folder, package, system)
