"""A proxy between a Patroni and the pg-witness on its host, which can delay Patroni's writes of the `sync` key."""

import base64
import json
import socket
import threading
import urllib.request
from contextlib import suppress

from .host import SCOPE
from .node import STORE_PORT, Node

PROXY_PORT = 2380
SYNC_KEY = base64.b64encode(f"/service/{SCOPE}/sync".encode())
#: A held write is forwarded after this time at the latest.
HOLD_LIMIT_S = 120


class DcsProxy:
    """Its threads end with the process."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._is_open = threading.Event()
        self._is_open.set()
        #: The number of writes that were held, and whether each forwarded one has succeeded.
        self.held = 0
        self.results: list[bool] = []
        self._listener = node.machine.do(lambda: socket.create_server(("127.0.0.1", PROXY_PORT)))
        threading.Thread(target=self._accept, daemon=True).start()

    def hold(self) -> None:
        self._is_open.clear()

    def release(self) -> None:
        """Forwards the held writes, also those that Patroni has given up."""
        self._is_open.set()

    def _accept(self) -> None:
        while True:
            client, _ = self._listener.accept()
            threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with (
            suppress(OSError),
            client,
            self._node.machine.do(lambda: socket.create_connection(("127.0.0.1", STORE_PORT))) as store,
        ):
            responses = threading.Thread(target=self._respond, args=(store, client), daemon=True)
            responses.start()
            while request := _read_message(client):
                if SYNC_KEY in request and b"/kv/txn" in request and not self._is_open.is_set():
                    self.held += 1
                    self._is_open.wait(HOLD_LIMIT_S)
                    self._forward_late(request, client)
                else:
                    store.sendall(request)
            store.shutdown(socket.SHUT_RDWR)

    def _forward_late(self, request: bytes, client: socket.socket) -> None:
        """Uses a new connection, because the store closes one that is idle."""
        with self._node.machine.do(lambda: socket.create_connection(("127.0.0.1", STORE_PORT))) as store:
            store.sendall(request)
            response = _read_message(store)
        assert response.startswith(b"HTTP/1.1 200"), response
        self.results.append(bool(json.loads(response.partition(b"\r\n\r\n")[2]).get("succeeded")))
        client.sendall(response)

    @staticmethod
    def _respond(store: socket.socket, client: socket.socket) -> None:
        with suppress(OSError):
            while data := store.recv(65536):
                client.sendall(data)
            client.shutdown(socket.SHUT_WR)


def _read_message(source: socket.socket) -> bytes:
    """Returns one HTTP message with a `Content-Length` or without a body; empty at the end of the stream."""
    message = b""
    while True:
        head, separator, body = message.partition(b"\r\n\r\n")
        lengths = [
            int(line[15:]) for line in head.lower().split(b"\r\n") if separator and line.startswith(b"content-length:")
        ]
        if separator and len(body) >= sum(lengths):
            return message
        if not (data := source.recv(65536)):
            return b""
        message += data


class DcsKey:
    """Reads one of Patroni's keys from the pg-witness on a data node."""

    def __init__(self, node: Node, name: str) -> None:
        self._key = base64.b64encode(f"/service/{SCOPE}/{name}".encode()).decode()
        self._node, login = node, node.settings()["etcd3"]
        self._headers = {"Content-Type": "application/json"}
        self._headers["Authorization"] = self._post(
            "auth/authenticate", name=login["username"], password=login["password"]
        )["token"]

    def revision(self) -> int:
        return int(self._read()["mod_revision"])

    def value(self) -> bytes:
        return base64.b64decode(self._read()["value"])

    def _read(self) -> dict:
        return dict(self._post("kv/range", key=self._key, serializable=True)["kvs"][0])

    def _post(self, path: str, **body: object) -> dict:
        def post() -> dict:
            request = urllib.request.Request(
                f"http://127.0.0.1:{STORE_PORT}/v3/{path}", json.dumps(body).encode(), self._headers
            )
            with urllib.request.urlopen(request, timeout=10) as response:
                return dict(json.load(response))

        return dict(self._node.machine.do(post))
