"""`/health`, as load balancers and deployment tools request it from etcd."""

import contextlib
import http.client
import json

from framework import paths
from framework.ports import free_port
from framework.prerequisites import require_programs
from framework.process import Process, await_that
from framework.served import LIMIT_S, ServedWitness, partner_of


def health(port: int) -> tuple[int, str] | None:
    """Returns the status code and the field `health`, or None while the port is closed."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=LIMIT_S)) as connection:
        try:
            connection.request("GET", "/health")
        except ConnectionRefusedError:
            return None
        response = connection.getresponse()
        return response.status, json.load(response)["health"]


def test_health_equals_that_of_etcd_with_and_without_quorum(tmp_path):
    require_programs(paths.ETCD)
    clients = {name: free_port() for name in "ab"}
    peers = {name: f"http://127.0.0.1:{free_port()}" for name in "ab"}
    with contextlib.ExitStack() as stack:
        for name, port in clients.items():
            url = f"http://127.0.0.1:{port}"
            etcd = Process(
                [
                    paths.ETCD,
                    "--name",
                    name,
                    "--data-dir",
                    tmp_path / name,
                    "--listen-client-urls",
                    url,
                    "--advertise-client-urls",
                    url,
                    "--listen-peer-urls",
                    peers[name],
                    "--initial-advertise-peer-urls",
                    peers[name],
                    "--initial-cluster",
                    ",".join(f"{it}={peers[it]}" for it in peers),
                ],
                tmp_path / f"{name}.log",
            )
            stack.callback(etcd.kill)
        witness = stack.enter_context(ServedWitness(tmp_path, None))
        partner = stack.enter_context(partner_of(witness))
        ports = (clients["a"], witness.start().ports["etcd3"])

        def await_health(expected: tuple[int, str]) -> None:
            for port in ports:
                await_that(
                    lambda port=port: health(port) == expected,
                    LIMIT_S,
                    lambda port=port: f"{expected}, not {health(port)} at {port}",
                )

        await_health((200, "true"))
        etcd.kill()
        partner.process.kill()
        await_health((503, "false"))
        assert witness.request("etcd3", "/health?serializable=true")[0] == 200
