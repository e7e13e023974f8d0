"""A pg-witness on loopback whose status port and etcd3 port use TLS, and clients for both."""

import contextlib
import http.client
import json
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from . import paths
from .certificates import Authority, Identity
from .ports import free_port
from .witness import WITHOUT_PASSWORDS, Standalone

LIMIT_S = 30
#: For each port, a path that needs no login.
HEALTH = {"http": "/livez", "etcd3": "/health?serializable=true"}


def command(*arguments: str | Path) -> tuple[int, str]:
    """Runs pg-witness. Returns the exit status, and all output with each run of white space as one blank."""
    done = subprocess.run([paths.pg_witness(), *arguments], capture_output=True, text=True, timeout=60, check=False)
    return done.returncode, " ".join((done.stdout + done.stderr).split())


class ServedWitness(Standalone):
    """`settings` has the keys of the sections `http` and `etcd3`; they apply at the next start or reload.
    Without `authority`, both ports serve plain text."""

    def __init__(self, folder: Path, authority: Authority | None, name: str = "witness") -> None:
        self.authority = authority
        super().__init__(folder / f"{name}.json", folder / f"{name}.log")
        self.address = f"127.0.0.1:{free_port()}"
        self.partners: list[str] = []
        self.ports = {section: free_port() for section in HEALTH}
        self.settings = {section: {"listen": f"127.0.0.1:{port}"} for section, port in self.ports.items()}
        if authority:
            self.identity = self.renew()
            self.configure(cert_file=self.identity.cert, key_file=self.identity.key)

    def renew(self, **validity: Any) -> Identity:
        """Replaces the files of the certificate and of its key."""
        assert self.authority, "the ports serve plain text"
        return self.authority.issue(self.file.stem, "127.0.0.1", "localhost", **validity)

    def configure(self, **files: Path) -> None:
        """Names files for both ports."""
        for section in self.settings.values():
            section.update({key: str(file) for key, file in files.items()})

    def write(self) -> Path:
        self.file.write_text(
            json.dumps(
                {
                    "data_dir": str(self.file.with_suffix(".data")),
                    "http": self.settings["http"],
                    "clusters": [
                        {
                            "name": "main",
                            "self_addr": self.address,
                            "bind_addr": self.address,
                            "bootstrap": "new",
                            "partner_addrs": self.partners,
                            "etcd3": self.settings["etcd3"],
                        }
                    ],
                }
            )
        )
        return self.file

    def start(self) -> "ServedWitness":
        self.write()
        self.run(WITHOUT_PASSWORDS)
        self.await_log("etcd3: serving Patroni")
        return self

    def reload(self) -> None:
        before = self.log.read_text().count("configuration reloaded")
        self.write()
        self.request_reload()
        self.await_log("configuration reloaded", before + 1)

    def url(self, section: str = "http") -> str:
        return f"{'https' if self.authority else 'http'}://localhost:{self.ports[section]}"

    def connect(self, section: str, client: Identity | None = None) -> http.client.HTTPConnection:
        """Opens a connection that verifies the port's certificate."""
        connection: http.client.HTTPConnection
        if self.authority:
            context = ssl.create_default_context(cafile=self.authority.cert)
            if client:
                context.load_cert_chain(*client)
            connection = http.client.HTTPSConnection("127.0.0.1", self.ports[section], timeout=LIMIT_S, context=context)
        else:
            connection = http.client.HTTPConnection("127.0.0.1", self.ports[section], timeout=LIMIT_S)
        connection.connect()
        return connection

    def request(
        self, section: str, path: str, body: dict | None = None, client: Identity | None = None
    ) -> tuple[int, str]:
        """Sends GET or, with `body`, POST. Returns the status code and the body of the response."""
        with contextlib.closing(self.connect(section, client)) as connection:
            connection.request("POST" if body else "GET", path, body and json.dumps(body))
            response = connection.getresponse()
            return response.status, response.read().decode()

    def certificate(self, section: str) -> str:
        """Returns the certificate that the port presents, as PEM."""
        with contextlib.closing(self.connect(section)) as connection:
            assert isinstance(connection.sock, ssl.SSLSocket), "the port serves plain text"
            presented = connection.sock.getpeercert(binary_form=True)
            assert presented, "the port presented no certificate"
            return ssl.DER_cert_to_PEM_cert(presented)

    def curl(self, section: str, *options: str | Path, scheme: str = "https") -> tuple[int, str]:
        """Requests the port's health with curl. Returns the exit status and all output."""
        trust: list[str | Path] = ["--cacert", self.authority.cert] if self.authority else []
        url = f"{scheme}://localhost:{self.ports[section]}{HEALTH[section]}"
        done = subprocess.run(
            ["curl", "-sS", "--fail-with-body", "--noproxy", "*", *trust, *options, url],
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )
        return done.returncode, done.stdout + done.stderr


@contextlib.contextmanager
def partner_of(witness: ServedWitness) -> Iterator[ServedWitness]:
    """Starts the other member of a group of two, without TLS. It commits nothing without the vote of `witness`."""
    with ServedWitness(witness.file.parent, None, "partner") as partner:
        witness.partners, partner.partners = [partner.address], [witness.address]
        yield partner.start()
