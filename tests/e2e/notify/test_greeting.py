"""The name with which the witness greets a mail relay."""

import socket
from concurrent.futures import ThreadPoolExecutor

from framework.network import Network

from e2e.notify.sender import Witness


def test_host_without_a_domain_greets_with_the_address_that_the_relay_sees(tmp_path):
    with Network() as network, ThreadPoolExecutor(1) as pool:
        host, relay = network.machine("witness", 13), network.machine("relay", 14)
        witness = Witness(tmp_path, {"smtp": [{"relay": relay.address, "from": "a@b", "to": ["a@b"]}]})
        with relay.do(lambda: socket.create_server((relay.address, 25))) as server:
            server.settimeout(30)
            pool.submit(
                witness.send_test,
                prefix=[*host.enter, "unshare", "--uts", "sh", "-c", 'hostname w1 && exec "$@"', "sh"],
            )
            connection, (client, _) = server.accept()
            with connection, connection.makefile() as lines:
                connection.sendall(b"220 ready\r\n")
                assert lines.readline().strip() == f"EHLO [{client}]" == f"EHLO [{host.address}]"
