"""A faulty REST API between the witness and Patroni: rest_proxy.py PORT MARK MODE CERTIFICATE KEY.

Connections are redirected to PORT, and its own connections carry MARK. MODE is `hang` or a key of `LIES`."""

import re
import socket
import socketserver
import ssl
import sys
import time
from collections.abc import Callable

#: From linux/netfilter_ipv4.h.
SO_ORIGINAL_DST = 80

LIES: dict[str, Callable[[int], str]] = {
    "garbled": lambda lsn: f'"{lsn:x}/?"',
    "decreasing": lambda _: str(10**9 - int(time.monotonic() * 100) % 10**9),
    "huge": lambda _: str(2**64 - 1),
}
_POSITION = re.compile(r'("\w*(?:location|lsn)": )(\d+)')


class Handler(socketserver.BaseRequestHandler):
    """Serves one request."""

    def handle(self) -> None:
        mark, mode = int(sys.argv[2]), sys.argv[3]
        if mode == "hang":
            while self.request.recv(65536):
                pass
            return
        address = self.request.getsockopt(socket.SOL_IP, SO_ORIGINAL_DST, 16)
        as_server, as_client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        as_server.load_cert_chain(sys.argv[4], sys.argv[5])
        as_client.check_hostname, as_client.verify_mode = False, ssl.CERT_NONE
        with (
            as_server.wrap_socket(self.request, server_side=True) as witness,
            as_client.wrap_socket(socket.socket()) as patroni,
        ):
            patroni.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
            patroni.connect((socket.inet_ntoa(address[4:8]), int.from_bytes(address[2:4], "big")))
            patroni.sendall(witness.recv(65536))
            response = patroni.makefile("rb").read().decode()
            witness.sendall(_POSITION.sub(lambda found: found[1] + LIES[mode](int(found[2])), response).encode())
            # Patroni sends no Content-Length, so the end of TLS marks that of the response.
            witness.unwrap()


if __name__ == "__main__":
    socketserver.ThreadingTCPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
