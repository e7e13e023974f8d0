"""What another host on the servers' network can learn: by listening, and by taking a server's address."""

import base64
import json
import re
import socket
import ssl
import struct
import threading
from collections import Counter, defaultdict
from collections.abc import Iterable
from contextlib import suppress

from framework.certificates import Identity
from framework.network import Machine, Network, in_namespace

from .cluster import APPLICATION_PASSWORD, Cluster
from .host import WITNESS_CONFIG
from .node import POSTGRES_PORT, REST_PORT

#: From linux/if_ether.h and asm-generic/socket.h.
_ETH_P_ALL, _SO_RCVBUFFORCE = 3, 33
_SSL_REQUEST = struct.pack("!II", 8, 80877103)
_CLEARTEXT_PASSWORD_REQUEST = b"R" + struct.pack("!II", 8, 3)
_SCRAM_REQUEST = b"R" + struct.pack("!II", 23, 10) + b"SCRAM-SHA-256\0\0"


def secrets_of(s: Cluster) -> set[str]:
    """Returns the passwords in the files of a server, and a line of its key."""
    node = next(iter(s.nodes.values()))
    texts = json.dumps(node.settings()) + node.host.path(WITNESS_CONFIG).read_text()
    keys = [it.read_text().splitlines()[1] for it in node.host.path("/etc/patroni").glob("*.key")]
    return {*re.findall(r'"password": "(\w+)"', texts), *keys, APPLICATION_PASSWORD}


def readable(texts: Iterable[str], data: bytes) -> set[str]:
    """Returns those `texts` that `data` contains, literally or as the login of Patroni's REST API."""
    return {it for it in texts if it.encode() in data or base64.b64encode(f"patroni:{it}".encode()) in data}


class Capture:
    """Records the payload of each TCP connection that crosses the switch, until `close`."""

    def __init__(self, network: Network) -> None:
        self._socket: socket.socket = in_namespace(
            f"/run/netns/{network.switch}",
            lambda: socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(_ETH_P_ALL)),
        )
        self._socket.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 256 << 20)
        self._socket.settimeout(0.2)
        self._streams: defaultdict[bytes, bytearray] = defaultdict(bytearray)
        #: The number of bytes that each port has sent.
        self.sent: Counter[int] = Counter()
        self._is_closing = False
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        while not self._is_closing:
            with suppress(TimeoutError):
                packet, (_, protocol, kind, *_) = self._socket.recvfrom(1 << 17)
                if protocol == 0x0800 and kind != socket.PACKET_OUTGOING and packet[9] == socket.IPPROTO_TCP:
                    segment = packet[(packet[0] & 15) * 4 :]
                    payload = segment[(segment[12] >> 4) * 4 :]
                    self._streams[packet[12:20] + segment[:4]] += payload
                    self.sent[int.from_bytes(segment[:2], "big")] += len(payload)

    def data(self) -> bytes:
        return b"\0".join(list(self._streams.values()))

    def dropped(self) -> int:
        """Returns the number of packets that the kernel could not record, from PACKET_STATISTICS."""
        return int(struct.unpack("II", self._socket.getsockopt(263, 6, 8))[1])

    def close(self) -> None:
        self._is_closing = True
        self._reader.join()
        self._socket.close()


class MockServer:
    """Listens on the ports of Patroni and PostgreSQL, asks for passwords, and records what it receives. It offers TLS with
    `identity`, or else declines it."""

    def __init__(self, machine: Machine, identity: Identity | None, asks_for_scram: bool = False) -> None:
        self._request = _SCRAM_REQUEST if asks_for_scram else _CLEARTEXT_PASSWORD_REQUEST
        self._tls = None
        if identity:
            self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            self._tls.load_cert_chain(*identity)
        self.received = bytearray()
        #: The number of connections from each address to each port.
        self.connections: Counter[tuple[str, int]] = Counter()
        self._listeners = machine.do(lambda: [socket.create_server(("", it)) for it in (REST_PORT, POSTGRES_PORT)])
        for listener in self._listeners:
            threading.Thread(target=self._accept, args=[listener], daemon=True).start()

    def _accept(self, listener: socket.socket) -> None:
        with suppress(OSError):
            while True:
                connection, (address, _) = listener.accept()
                threading.Thread(target=self._serve, args=[connection, address], daemon=True).start()

    def _serve(self, connection: socket.socket, address: str) -> None:
        port = connection.getsockname()[1]
        connection.settimeout(2)
        with suppress(OSError):
            first = connection.recv(len(_SSL_REQUEST), socket.MSG_PEEK)
            if first == _SSL_REQUEST:
                connection.recv(len(first))
                connection.sendall(b"S" if self._tls else b"N")
            if self._tls and (first == _SSL_REQUEST or first.startswith(b"\x16")):
                connection = self._tls.wrap_socket(connection, server_side=True)
            self.received += connection.recv(65536)
            if port == POSTGRES_PORT:
                connection.sendall(self._request)
                self.received += connection.recv(65536)
        connection.close()
        self.connections[address, port] += 1

    def close(self) -> None:
        for listener in self._listeners:
            with suppress(OSError):
                listener.shutdown(socket.SHUT_RDWR)
            listener.close()
