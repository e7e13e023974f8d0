"""The witness in its two forms, from one and the same Patroni YAML file:
`pg-witness run FILE`, and Patroni's own `patroni_raft_controller FILE`."""

import json
import os
import signal
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Self

from . import paths
from .process import Process, await_that

KINDS = ("rust", "python")
#: A debug build derives a key in seconds, and on a busy host in many.
LOG_LIMIT_S = 120
#: Precedes the command of a member whose test needs an open `etcd3` port.
WITHOUT_PASSWORDS = ("env", "PG_WITNESS_ALLOW_NO_PASSWORD=true")


def configure(file, address, partners, data_dir, password=None, bind=None):
    """Writes the `raft:` section that a Patroni of this cluster has, and nothing else.

    JSON is YAML: no writer for it is needed."""
    raft = {"self_addr": address, "partner_addrs": list(partners), "data_dir": str(data_dir)}
    if password is not None:
        raft["password"] = password
    if bind is not None:
        raft["bind_addr"] = bind
    text = json.dumps({"scope": "stereo", "name": "witness", "raft": raft}, indent=2)
    Path(file).write_text(text + "\n")
    Path(file).chmod(0o600)


def command(kind, file, pysyncobj=paths.NEWEST):
    """The command line that runs the witness of this kind."""
    if kind == "rust":
        return [paths.pg_witness(), "run", str(file)]
    return [paths.python(pysyncobj), str(paths.venv(pysyncobj) / "bin/patroni_raft_controller"), str(file)]


def launch(file: Path, log: Path, machine: Any = None, prefix: Sequence[str | Path] = (), kind: str = "rust",
           pysyncobj: str = paths.NEWEST) -> Process:
    """Starts a witness with this configuration file. `prefix` precedes its command, for example `env NAME=VALUE`."""
    return Process([*prefix, *command(kind, file, pysyncobj)], log, machine)


class Standalone:
    """A pg-witness on loopback that belongs to no cluster of the framework. It is killed at the end of a `with`."""

    def __init__(self, file: Path, log: Path) -> None:
        self.file, self.log = file, log
        self.process: Process | None = None

    def run(self, prefix: Sequence[str | Path] = ()) -> Self:
        self.process = launch(self.file, self.log, prefix=prefix)
        return self

    def request_reload(self) -> None:
        assert self.process, "the witness was not started"
        os.kill(self.process.pid, signal.SIGHUP)

    def await_log(self, text: str, count: int = 1) -> None:
        await_that(lambda: self.log.read_text().count(text) >= count, LOG_LIMIT_S, lambda: f"{text!r} in\n{self.log.read_text()}")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self.process:
            self.process.kill()
