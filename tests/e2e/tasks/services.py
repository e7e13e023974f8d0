"""Servers outside the cluster that the tasks use: a receiver of notifications, and S3."""

import contextlib
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from framework.certificates import Authority
from framework.paths import VENVS
from framework.process import Process, await_that
from framework.systemd_host import ADMIN

from .site import Site

MINIO = VENVS.parent / "tools/minio-server/bin/minio"
S3_KEY, S3_SECRET, TOKEN = "key-4711", "s3-secret-4711", "token-4711"


@contextlib.contextmanager
def receiver(site: Site) -> Iterator[list[tuple[str, str]]]:
    """Writes the operator's `notify.json`. Yields the sender and the token of each request."""
    requests: list[tuple[str, str]] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            requests.append((self.client_address[0], self.headers["Authorization"]))
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    operator = site.operator
    server = operator.machine.do(lambda: ThreadingHTTPServer((operator.address, 8080), Handler))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    target = f'{{"url": "http://{operator.address}:8080/", "token_file": "token"}}'
    operator.write(f"/home/{ADMIN}/notify.json", f'{{"notify": {{"http": [{target}]}}}}', ADMIN)
    operator.write(f"/home/{ADMIN}/token", TOKEN, ADMIN)
    try:
        yield requests
    finally:
        server.shutdown()
        server.server_close()


@contextlib.contextmanager
def s3(site: Site) -> Iterator[str]:
    """Yields the options that name the server, which has the bucket `backups`."""
    if not MINIO.exists():
        pytest.skip("MinIO is not installed; run tests/setup tasks")
    machine, folder = site.network.machine("s3", 3), site.folder / "s3"
    (folder / "data/backups").mkdir(parents=True)
    authority = Authority(folder)
    identity = authority.issue("s3", machine.address)
    identity.cert.rename(folder / "public.crt")
    identity.key.rename(folder / "private.key")
    site.operator.write(f"/home/{ADMIN}/s3-ca.crt", authority.cert.read_text(), ADMIN)
    server = Process(
        [MINIO, "server", "--certs-dir", folder, "--address", f"{machine.address}:9000", folder / "data"],
        site.folder / "minio.log",
        machine,
        env={"MINIO_ROOT_USER": S3_KEY, "MINIO_ROOT_PASSWORD": S3_SECRET, "MINIO_UPDATE": "off", "HOME": str(folder)},
    )
    try:
        await_that(lambda: "API:" in server.log.read_text(), 60, server.log.read_text)
        yield f"--endpoint {machine.address}:9000 --s3-ca-file s3-ca.crt"
    finally:
        server.kill()
