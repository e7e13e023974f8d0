"""TLS on every connection that can have it, configured as the manual says.
Every server requires a client certificate or a password, and every client verifies the server."""

import os
import signal
import socket
import ssl
import struct
from typing import Any

from framework.certificates import Authority, Identity

from .archiving import ARCHIVING, HBA_ROLE, Archiving
from .node import POSTGRES_PORT, STATUS_PORT, Node
from .options import Addon
from .parts import Program
from .witness_machine import WitnessMachine

#: The directories of pg-witness's files, and of those that Patroni and PostgreSQL share.
OURS, PATRONIS = "/etc/pg-witness", "/etc/patroni"
PROBE_ROLE, PROBE_PASSWORD = "probe", "only-for-the-probe"
_CREATE_ROLE = "/usr/local/bin/create-probe-role"
_SSL_REQUEST = struct.pack("!II", 8, 80877103)

Machine = Node | WitnessMachine


class MutualTls(Addon):
    """One CA issues all certificates. Each directory has `ca.crt`, and `server` and `client` as `.crt` and `.key`."""

    def install(self) -> None:
        (self.cluster.folder / "certificates").mkdir()
        self.authority = Authority(self.cluster.folder / "certificates")
        operator = self.authority.issue("operator")
        self.cluster.observer.rest_api_identity = list(map(str, operator))
        self.tls = ssl.create_default_context(cafile=self.authority.cert)
        self.tls.load_cert_chain(*operator)
        for member in self.cluster.members.values():
            member.status_tls = self.tls
            member.host.install(f"{OURS}/probe.password", PROBE_PASSWORD)
            if member.store:
                self.cluster.edit(member, _secure)
            for directory in self.directories(member):
                member.host.install(f"{directory}/ca.crt", self.authority.cert.read_text(), mode="644")
                self.issue(member, directory)

    def customize(self, patroni: dict[str, Any], node: Node) -> None:
        ca, cert, key = (f"{PATRONIS}/{name}" for name in ("ca.crt", "server.crt", "server.key"))
        client_cert, client_key = f"{PATRONIS}/client.crt", f"{PATRONIS}/client.key"
        patroni["restapi"].update(certfile=cert, keyfile=key, cafile=ca, verify_client="required")
        patroni["ctl"] = {"cacert": ca, "certfile": client_cert, "keyfile": client_key}
        if node.store:
            patroni["etcd3"].update(protocol="https", cacert=ca, cert=client_cert, key=client_key)
        patroni["postgresql"]["parameters"].update(ssl="on", ssl_cert_file=cert, ssl_key_file=key)
        for login in patroni["postgresql"]["authentication"].values():
            login.update(sslmode="verify-ca", sslrootcert=ca)
        hba = patroni["bootstrap"]["dcs"]["postgresql"]["pg_hba"]
        hba[:] = [line.replace("host ", "hostssl ").replace(HBA_ROLE, PROBE_ROLE) for line in hba]
        patroni["bootstrap"]["post_bootstrap"] = _CREATE_ROLE
        statement = f"CREATE ROLE {PROBE_ROLE} LOGIN PASSWORD '{PROBE_PASSWORD}'"
        node.host.install(_CREATE_ROLE, f'#!/bin/sh\nexec psql -X -c "{statement}" "$1"\n', mode="755")

    def directories(self, member: Machine) -> list[str]:
        return [OURS] if member is self.cluster.witness else [OURS, PATRONIS]

    def issue(self, member: Machine, directory: str) -> Identity:
        """Installs new certificates in a directory. Returns the server's."""
        name = f"{member.name}-{os.path.basename(directory)}"
        server = self.authority.issue(name, member.machine.address, "127.0.0.1")
        self.install_identity(member, f"{directory}/server", server)
        self.install_identity(member, f"{directory}/client", self.authority.issue(f"{name}-client"))
        return server

    def install_identity(self, member: Machine, stem: str, identity: Identity) -> None:
        owner = "postgres" if stem.startswith(PATRONIS) else "root"
        member.host.install(f"{stem}.crt", identity.cert.read_text(), owner)
        member.host.install(f"{stem}.key", identity.key.read_text(), owner)

    def reload(self, program: Program) -> None:
        self.cluster.step(f"operator: reload {program.name}")
        os.kill(program.process.pid, signal.SIGHUP)

    def serves(self, member: Machine, host: str, port: int, identity: Identity) -> bool:
        """Returns True if a new connection from the member's machine gets this certificate."""

        def certificate() -> bytes | None:
            try:
                with socket.create_connection((host, port), 10) as connection:
                    if port == POSTGRES_PORT:
                        connection.sendall(_SSL_REQUEST)
                        connection.recv(1)
                    with self.tls.wrap_socket(connection, server_hostname=host) as secured:
                        return secured.getpeercert(binary_form=True)
            except OSError:
                return None

        return bool(member.machine.do(certificate) == ssl.PEM_cert_to_DER_cert(identity.cert.read_text()))


SECURED: dict[str, Any] = {**ARCHIVING, "addons": (Archiving, MutualTls)}


def _secure(config: dict[str, Any]) -> None:
    ca = f"{OURS}/ca.crt"
    served = {"cert_file": f"{OURS}/server.crt", "key_file": f"{OURS}/server.key", "client_ca_file": ca}
    config["http"] = {"listen": f"0.0.0.0:{STATUS_PORT}", **served}
    config["probe"] = {
        "user": PROBE_ROLE,
        "password_file": f"{OURS}/probe.password",
        "sslmode": "verify-full",
        "sslrootcert": ca,
        "rest_api_ca_file": ca,
        "rest_api_cert_file": f"{OURS}/client.crt",
        "rest_api_key_file": f"{OURS}/client.key",
    }
    if "etcd3" in config["clusters"][0]:
        config["clusters"][0]["etcd3"].update(served)
