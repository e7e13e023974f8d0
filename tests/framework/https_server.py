"""An HTTPS server that serves the files of a directory and prints the body of each POST.

https_server.py ADDRESS PORT CERT KEY DIRECTORY"""

import contextlib
import functools
import ssl
import sys
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer


class Handler(SimpleHTTPRequestHandler):
    def handle(self) -> None:
        # A client may reject the certificate.
        with contextlib.suppress(ssl.SSLError):
            super().handle()

    def do_POST(self) -> None:
        print(self.rfile.read(int(self.headers["Content-Length"])).decode(), flush=True)
        self.send_response(204)
        self.end_headers()


def main(address: str, port: str, cert: str, key: str, directory: str) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(cert, key)
    server = ThreadingHTTPServer((address, int(port)), functools.partial(Handler, directory=directory))
    server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    print("listening", flush=True)
    server.serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
