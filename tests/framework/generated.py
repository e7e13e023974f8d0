"""Hosts that run the unchanged files of `pg-witness new-cluster --tls`, with host names and without Patroni."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import tempfile
import textwrap
from collections.abc import Iterator, Mapping
from pathlib import Path

from .network import Machine
from .paths import pg_witness
from .process import Process, await_that

LIMIT_S = 600
HOSTS = ("pg1", "pg2", "witness")


def host_name(name: str) -> str:
    return f"{name}.example.test"


def hosts_file(addresses: Mapping[str, str]) -> str:
    return "".join(f"{address} {host_name(name)}\n" for name, address in addresses.items())


def generate(directory: Path, *options: str) -> list[list[str]]:
    """Creates `orders` with its certificates. Returns the printed blocks of commands."""
    hosts = [f"{name}={host_name(name)}" for name in HOSTS]
    output = subprocess.check_output(
        [os.path.abspath(pg_witness()), "new-cluster", "orders", *hosts, "--tls", "--no-stall-failover", *options],
        cwd=directory,
        text=True,
    )
    return follow_first_steps(output, directory)


def follow_first_steps(output: str, directory: Path) -> list[list[str]]:
    """Creates the certificates as `new-cluster --tls` has printed. Returns all its blocks of commands."""
    blocks = [textwrap.dedent(block).splitlines() for block in re.findall(r"\n\n((?:    \S.*\n)+)", output)]
    subprocess.run(["sh", "-ec", "\n".join(blocks[0])], cwd=directory, check=True, capture_output=True)
    return blocks


def shell(script: str, directory: Path) -> subprocess.CompletedProcess[str]:
    """Runs commands in `directory`, with pg-witness on the PATH."""
    with tempfile.TemporaryDirectory() as programs:
        Path(programs, "pg-witness").symlink_to(os.path.abspath(pg_witness()))
        return subprocess.run(
            ["sh", "-ec", script],
            cwd=directory,
            env={"PATH": f"{programs}:/usr/bin:/bin"},
            capture_output=True,
            text=True,
            check=False,
        )


def prepare_card(command: str, directory: Path, image: Path, card: Path) -> None:
    """Runs the printed `command` of an appliance with `image` as the download, and writes its result to `card`."""
    shutil.copyfile(image, directory / command.split()[-1])
    done = shell(command, directory)
    assert done.returncode == 0, done
    shutil.move(done.stdout.partition(" is ready")[0], card)


class Host:
    """A machine with its own `/etc` and an empty `/var/lib`. Like Debian, it resolves its own name to 127.0.1.1."""

    def __init__(self, machine: Machine, directory: Path, addresses: Mapping[str, str]) -> None:
        self.name, self.root = machine.name, directory / machine.name
        (self.root / "lib").mkdir(parents=True)
        subprocess.run(["cp", "-a", "/etc", self.root], check=True)
        shutil.rmtree(self.root / "etc/pg-witness", ignore_errors=True)
        (self.root / "etc/hosts").write_text(hosts_file({**addresses, self.name: "127.0.1.1"}))
        script = "mount --bind etc /etc && mount --bind lib /var/lib && touch ready && exec sleep infinity"
        self.log = self.root / "log"
        holder = Process(
            ["nsenter", f"--net=/run/netns/{machine.namespace}", "unshare", "--mount", "sh", "-c", script],
            self.log,
            cwd=self.root,
        )
        await_that((self.root / "ready").exists, LIMIT_S, self.log.read_text)
        #: The prefix of a command that runs here, in the generated directory.
        self.enter = ["nsenter", f"--target={holder.pid}", "--net", "--mount", f"--wd={directory / 'orders'}"]

    def run(self, *argv: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([*self.enter, *argv], capture_output=True, text=True, check=False)


class Server(Host):
    """A database server on which only pg-witness runs."""

    process: Process | None = None

    def start(self) -> None:
        script = (
            f"install -D -m 600 -t /etc/pg-witness {self.name}/* && "
            "mv /etc/pg-witness/pg-witness.json /etc/pg-witness/config"
        )
        subprocess.run([*self.enter, "sh", "-c", script], check=True)
        self.process = Process([os.path.abspath(pg_witness()), "run"], self.log, self)

    def kill(self) -> None:
        if self.process:
            self.process.kill()

    def witness_status(self) -> str:
        """Returns the witness's status, which this host reads over TLS with its token."""
        return self.run(
            os.path.abspath(pg_witness()),
            "status",
            "--json",
            "--url",
            f"https://{host_name('witness')}:8272",
            "--ca-file",
            "/etc/pg-witness/ca.crt",
            "--token-file",
            "/etc/pg-witness/token",
        ).stdout

    def await_witness_commit(self, after: int = 0) -> int:
        """Waits until the witness votes and has committed an entry after the index `after`. Returns its commit index."""

        def committed() -> int:
            status = self.witness_status()
            clusters = json.loads(status).get("status", {}).get("clusters", []) if status else []
            return next(
                (
                    it["raft"]["commit-index"]
                    for it in clusters
                    if it["raft"]["votes"] and it["raft"]["quorum"] and it["raft"]["commit-index"] > after
                ),
                0,
            )

        index: int = await_that(committed, LIMIT_S, lambda: self.witness_status() + self.log.read_text(), every_s=1)
        return index


@contextlib.contextmanager
def servers(machines: list[Machine], directory: Path, addresses: Mapping[str, str]) -> Iterator[list[Server]]:
    """Runs pg-witness on the machines of both servers."""
    with contextlib.ExitStack() as stack:
        made = [Server(machine, directory, addresses) for machine in machines]
        for server in made:
            stack.callback(server.kill)
            server.start()
        yield made
