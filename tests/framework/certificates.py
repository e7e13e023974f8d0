"""A private certificate authority, made with openssl as an operator would make it, and an HTTPS server."""

import contextlib
import ipaddress
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from . import paths
from .network import Machine
from .prerequisites import require_success
from .process import Process, await_that

#: The options of `openssl req` for each kind of key.
KEYS = {"ec": ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"), "rsa": ("-newkey", "rsa:2048")}
DAY_S = 86_400


class Identity(NamedTuple):
    """The PEM files of a certificate and of its private key, which has mode 600."""

    cert: Path
    key: Path

    def server_context(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.cert, self.key)
        return context


def shifted_clock(offset: str) -> list[str]:
    """Returns the prefix of a command whose clock is wrong by `offset`, in libfaketime's notation."""
    prefix = ["env", f"LD_PRELOAD={paths.FAKETIME}", f"FAKETIME={offset}"]
    require_success("libfaketime is not installed", *prefix, "true")
    return prefix


class Authority:
    """A root CA whose files are in `folder`. Clients trust its `cert`."""

    def __init__(self, folder: Path, name: str = "ca") -> None:
        self.folder = folder
        # Python 3.13 rejects a CA without keyUsage.
        self.cert, self._key = self._request(
            name, *KEYS["ec"], "-days", "3650", "-addext", "keyUsage=critical,keyCertSign"
        )

    def issue(
        self, name: str, *hosts: str, key: str = "ec", days: int = 365, age_days: int = 0, valid_s: int | None = None
    ) -> Identity:
        """Writes NAME.crt and NAME.key, valid for a server with these names or addresses, and for a client.
        The validity began `age_days` ago, so the certificate has expired if that exceeds `days`.
        With `valid_s`, it expires that many seconds from now."""
        age_s = age_days * DAY_S if valid_s is None else days * DAY_S - valid_s
        names = ",".join(f"{'IP' if _is_address(host) else 'DNS'}:{host}" for host in hosts or [name])
        return self._request(
            name,
            *KEYS[key],
            "-days",
            str(days),
            "-CA",
            self.cert,
            "-CAkey",
            self._key,
            "-addext",
            "basicConstraints=critical,CA:FALSE",
            "-addext",
            f"subjectAltName={names}",
            age_s=age_s,
        )

    def _request(self, name: str, *options: str | Path, age_s: int = 0) -> Identity:
        made = Identity(self.folder / f"{name}.crt", self.folder / f"{name}.key")
        clock = shifted_clock(f"{-age_s:+d}") if age_s else []
        subprocess.run(
            [
                *clock,
                "openssl",
                "req",
                "-x509",
                "-noenc",
                "-subj",
                f"/CN={name}",
                "-out",
                made.cert,
                "-keyout",
                made.key,
                *options,
            ],
            check=True,
            capture_output=True,
        )
        return made


@contextlib.contextmanager
def https_server(
    address: str, port: int, identity: Identity, folder: Path, machine: Machine | None = None
) -> Iterator[Path]:
    """Serves the files in `folder`. Yields the server's log, which contains the body of each POST."""
    log = identity.cert.with_suffix(".log")
    script = Path(__file__).with_name("https_server.py")
    server = Process([sys.executable, "-I", script, address, port, *identity, folder], log, machine)
    try:
        await_that(lambda: "listening" in log.read_text(), 30, log.read_text)
        yield log
    finally:
        server.kill()


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
