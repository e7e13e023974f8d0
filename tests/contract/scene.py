"""A healthy cluster to ask: two real Raft nodes, the keys of their Patronis, and the witness with its
defaults, on machines of their own."""

import contextlib
import json
import socket
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from framework.raft.harness import Cluster
from framework.network import Network
from framework.paths import NEWEST

#: AuthenticationMD5Password: the first answer of a PostgreSQL that accepts connections.
WANTS_A_PASSWORD = b"R\0\0\0\x0c\0\0\0\x05salt"


def _accept_connections(listener: socket.socket) -> None:
    while listener.fileno() >= 0:
        with contextlib.suppress(OSError), listener.accept()[0] as client:
            # A packet of eight bytes asks for encryption.
            while len(client.recv(1024)) == 8:
                client.sendall(b"N")
            client.sendall(WANTS_A_PASSWORD)


@contextlib.contextmanager
def healthy(folder: Path, versions: tuple[str, str] = (NEWEST, NEWEST)) -> Iterator[Cluster]:
    """Node `a` leads, and its PostgreSQL is the primary."""
    with (Network("scene") as network, Cluster(folder, versions, network=network) as cluster,
          contextlib.ExitStack() as servers):
        cluster.start().lead(cluster.a)
        # Nobody refreshes the keys: with the usual loop_wait the answer would soon be "No".
        config = {"ttl": 3600, "loop_wait": 1200}
        keys = {"initialize": "1", "config": json.dumps(config), "status": json.dumps({"optime": 100})}
        for key, value in keys.items():
            cluster.must_write(cluster.a, f"/service/stereo/{key}", value)
        for node, role in ((cluster.a, "primary"), (cluster.b, "replica")):
            listener = servers.enter_context(node.machine.do(lambda: socket.create_server(("", 5432))))
            servers.callback(listener.shutdown, socket.SHUT_RDWR)
            threading.Thread(target=_accept_connections, args=(listener,), daemon=True).start()
            member = {"conn_url": f"postgres://{node.machine.address}:5432/postgres", "state": "running", "role": role,
                      "version": "4.1.5", "xlog_location": 100, "timeline": 1, "replication_state": "streaming"}
            key = f"/service/stereo/members/{node.name}"
            # A writer's clock is known from two writes that the witness has applied some time apart.
            cluster.must_write(node, key, json.dumps(member), ttl=3600)
            cluster.settle()
            time.sleep(0.3)
            cluster.must_write(node, key, json.dumps(member), ttl=3600)
        # Only of a replica that cannot take over is it said why.
        spare = json.dumps({**member, "tags": {"nofailover": True}})
        cluster.must_write(cluster.b, "/service/stereo/members/spare", spare, ttl=3600)
        cluster.must_write(cluster.a, "/service/stereo/leader", "a", ttl=3600)
        cluster.settle()
        yield cluster
