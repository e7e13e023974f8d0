"""No client waits long for a connection that nobody serves. The servers are mocks, so that the timing is exact."""

import platform
import re
import select
import socket
import ssl
import subprocess
import threading
import time
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import psycopg
import pytest
from framework import paths
from framework.certificates import Authority
from framework.network import Network
from framework.patroni.drivers import (
    TRUSTED_FILE,
    JdbcApplication,
    NodeApplication,
    configure_pgbouncer,
    pgbouncer_recipe,
    safe_timeouts,
)
from framework.process import Process, await_that
from kit.common import TARGETS
from kit.debian import Archive, unpack

pytestmark = pytest.mark.long

LIBRARIES = (
    "libc6 libssl3t64 libcrypt1 liblua5.4-0 libpcre2-8-0 libopentracing-c-wrapper0t64 libopentracing1 libjemalloc2 "
    "libstdc++6 libgcc-s1 zlib1g libzstd1"
)
#: The manual's login timeout is 3 s, and its `hard-stop-after` 5 s.
LIMIT_S = 8


@pytest.fixture(scope="module", params=["this host", "Debian 13"])
def haproxy(request, tmp_path_factory):
    """The command that runs HAProxy."""
    if request.param == "this host":
        return [paths.HAPROXY]
    root, archive = tmp_path_factory.mktemp("haproxy"), Archive("trixie", TARGETS[platform.machine()].debian)
    archive.update()
    for package in ("haproxy", *LIBRARIES.split()):
        archive.download(package, None, root)
    for file in root.glob("*.deb"):
        unpack(file, root)
    (loader,) = root.glob("usr/lib/*-linux-*/ld-linux*")
    return [loader, "--library-path", loader.parent, root / "usr/sbin/haproxy"]


class Server:
    """Patroni's health check, and a PostgreSQL that sends each client its name."""

    def __init__(self, machine, directory, cleanup):
        self.machine, self.is_primary, self.checks, server = machine, False, 0, self

        class Check(BaseHTTPRequestHandler):
            def do_OPTIONS(self):
                server.checks += 1
                is_up = server.runs and (self.path == "/primary") == server.is_primary
                self.send_response_only(200 if is_up else 503)
                self.end_headers()

        api = machine.do(lambda: ThreadingHTTPServer(("", 8008), Check))
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(directory / "cluster.crt", directory / "cluster.key")
        api.socket = tls.wrap_socket(api.socket, server_side=True, do_handshake_on_connect=False)
        # HAProxy resets the connection of a check.
        api.handle_error = lambda *_: None
        self.runs = True
        self.port = machine.do(lambda: socket.create_server(("", 5432)))
        for work in (api.serve_forever, lambda: self._greet(cleanup)):
            threading.Thread(target=work, daemon=True).start()
        for end in (api.server_close, api.shutdown, self.stop):
            cleanup.callback(end)

    def _greet(self, cleanup):
        with suppress(OSError):
            while True:
                cleanup.enter_context(self.port.accept()[0]).send(self.machine.name.encode())

    def stop(self):
        with suppress(OSError):
            self.port.shutdown(socket.SHUT_RDWR)
        self.port.close()


@pytest.fixture
def site(haproxy, tmp_path, request):
    """The generated file in front of the primary `old` and the standby `new`. Its parameter lists further clients."""
    with Network("c") as network, ExitStack() as cleanup:
        machines = [network.machine(name, byte) for name, byte in (("pg1", 11), ("pg2", 12))]
        hosts = [f"{it.name}={it.address}" for it in machines]
        subprocess.run(
            [paths.pg_witness(), "new-cluster", "orders", *hosts, f"witness={network.subnet}.13"]
            + ["--clients", ",".join([f"{network.subnet}.32/28", *getattr(request, "param", [])])],
            cwd=tmp_path,
            check=True,
            capture_output=True,
        )
        old, new = (Server(it, tmp_path / "orders" / it.name, cleanup) for it in machines)
        app, old.is_primary = network.machine("app", 20), True
        file = tmp_path / "orders/haproxy.cfg"
        file.write_text(re.sub(r"(?m)^ +(user|group|log) .*\n|/var/lib/haproxy/", "", file.read_text()))

        def start(*options):
            proxy = Process([*haproxy, "-db", "-f", file, *options], tmp_path / "haproxy.log", app, cwd=tmp_path)
            cleanup.callback(proxy.kill)
            return proxy

        def connect(port=5000):
            client = cleanup.enter_context(app.do(lambda: socket.create_connection(("127.0.0.1", port), LIMIT_S)))
            client.send(b"hello")
            return client

        def session(server, port=5000):
            def try_once():
                with suppress(OSError):
                    return (client := connect(port)).recv(9) == server.machine.name.encode() and client

            return await_that(try_once, 30, (tmp_path / "haproxy.log").read_text)

        proxy = start()
        await_that(lambda: "orders-primary/pg2 is DOWN" in proxy.log.read_text(), 30, proxy.log.read_text)
        yield SimpleNamespace(
            old=old, new=new, app=app, file=file, proxy=proxy, start=start, connect=connect, session=session
        )


def _await_served_or_closed(clients):
    def stranded():
        return len(clients) - len(select.select(clients, [], [], 0)[0])

    await_that(lambda: not stranded(), LIMIT_S, lambda: f"{stranded()} of {len(clients)} clients")


def test_connections_during_a_switchover_are_served_or_closed(site):
    site.old.stop()
    clients = []
    for number in range(20):
        site.old.is_primary, site.new.is_primary = number < 10, number >= 10
        clients.append(site.connect())
        # The clients must arrive before, while and after HAProxy notices the change.
        time.sleep(0.1)
    site.session(site.new)
    _await_served_or_closed(clients)


@pytest.mark.parametrize("reloads", [False, True])
def test_session_ends_after_a_power_cut(site, reloads):
    client = site.session(site.old)
    if reloads:
        site.start("-sf", site.proxy.pid)
        await_that(lambda: "stopped" in site.proxy.log.read_text().lower(), 30, site.proxy.log.read_text)
    site.old.machine.unplug()
    site.new.is_primary = True
    _await_served_or_closed([client])


def _psycopg(s, cleanup):
    def connect():
        for _ in range(2):
            with suppress(psycopg.OperationalError):
                psycopg.connect(f"host=127.0.0.1 port=5000 user=app {safe_timeouts('psycopg')}")

    threading.Thread(target=s.outside.do, args=[connect], daemon=True).start()


def _application(kind):
    def start(s, cleanup):
        application = kind("app", s, 5000)
        application.tell(["127.0.0.1"])
        application.start()
        cleanup.callback(application.stop)

    return start


def _pgbouncer(s, cleanup):
    configure_pgbouncer(s.folder, pgbouncer_recipe().replace(TRUSTED_FILE, str(Authority(s.folder).cert)), "PASSWORD")
    client = 'while :; do "$0" -X -d "host=127.0.0.1 port=6432 user=app password=PASSWORD" -c "SELECT 1"; done'
    for command in (["/usr/sbin/pgbouncer", "pgbouncer.ini"], ["sh", "-c", client, paths.POSTGRES_BIN / "psql"]):
        cleanup.callback(Process(command, s.folder / "pgbouncer.log", s.outside, "postgres", cwd=s.folder).kill)


@pytest.mark.parametrize(
    "start",
    [_psycopg, _application(JdbcApplication), _application(NodeApplication), _pgbouncer],
    ids=["psycopg", "JDBC", "node-postgres", "PgBouncer"],
)
def test_recipe_abandons_a_stranded_connection(start, tmp_path):
    with Network("c") as network, ExitStack() as cleanup:
        app = network.machine("app", 20)
        proxy = cleanup.enter_context(app.do(lambda: socket.create_server(("", 5000))))
        start(SimpleNamespace(outside=app, folder=tmp_path, role="app", database="app"), cleanup)
        for limit_s in (60, LIMIT_S):
            proxy.settimeout(limit_s)
            cleanup.enter_context(proxy.accept()[0])
