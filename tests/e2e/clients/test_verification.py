"""Each connection string of the manual connects to the servers, and gives nothing to a mock in their place."""

import re
import shlex
import socket
import struct
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

from framework import paths
from framework.certificates import Authority, Identity
from framework.patroni import drivers
from framework.patroni.cluster import APPLICATION_PASSWORD
from framework.patroni.drivers import TRUSTED_FILE, verifying_url
from framework.patroni.named import WithTlsAndAddresses
from framework.patroni.node import POSTGRES_PORT
from framework.patroni.options import LIGHT
from framework.patroni.runbook import EXAMPLE_ADDRESSES
from framework.patroni.scenario import scenario

PAGES = sorted([*(paths.ROOT / "src/manual").glob("*.md"), paths.ROOT / "README.md"])
QUERY = "SELECT 'suc' || 'cess'"
NODE_QUERY = """const client = new (require("pg").Client)(process.argv[1]);
client.connect().then(() => client.query(process.argv[2])).then(it => console.log(it.rows)).finally(() => client.end())"""
#: The payloads with which the mock answers a login.
REQUESTS = {
    "clear text": struct.pack("!I", 3),
    "clear text without TLS": struct.pack("!I", 3),
    "MD5": struct.pack("!I", 5) + b"salt",
    "SCRAM without binding": struct.pack("!I", 10) + b"SCRAM-SHA-256\0\0",
    "no password": struct.pack("!I", 0),
}
SSL_REQUEST, GSS_REQUEST = struct.pack("!I", 80877103), struct.pack("!I", 80877104)
MOCK_PORT = 15432


def libpq_strings():
    """Returns each string of keywords that names a server, by its page and line."""
    found = {}
    for page in PAGES:
        text = page.read_text()
        for string in re.finditer(r"""(?<=['"])host=10\.[^'"]*|(?<=^    )host=10\..*""", text, re.MULTILINE):
            keywords = string[0].replace("$tls", "".join(re.findall(r"tls='(.*)'", text)))
            line = text.count("\n", 0, string.start()) + 1
            found[f"{page.name}:{line}"] = re.sub(r"/etc/\S+\.crt", TRUSTED_FILE, " ".join(keywords.split()))
    return found


def urls():
    return [url for page in PAGES for url in re.findall(r"(?:jdbc:)?postgres(?:ql)?://[^\s`]+", page.read_text())]


def test_every_connection_string_verifies_the_server():
    strings = [*libpq_strings().values(), *urls()]
    assert len(strings) > 10
    assert [it for it in strings if not re.search("channel_binding=require|sslmode=verify-ca.sslrootcert=", it)] == []
    by_option = r"(?:psql|pg_dump|pg_dumpall|pg_restore|pg_basebackup|pgbench) .*(?:-h |--host.)\d.*"
    assert [line for page in PAGES for line in re.findall(by_option, page.read_text())] == []


class Clients:
    """A command for each string of the manual, which logs in as the application and prints the result of `QUERY`."""

    def __init__(self, s):
        self._s, self._go = s, str(drivers.build_go_client(s.folder))
        (s.folder / "pgbouncer").mkdir()

    def commands(self, edit):
        """`edit` changes each string, and PgBouncer's file."""

        def string(text):
            for name, node in self._s.nodes.items():
                text = text.replace(EXAMPLE_ADDRESSES[name], node.machine.address)
            return edit(text)

        def psql(text):
            return ["psql", "-XAtw", "-d", text, "-c", QUERY]

        login = f"user=app dbname=app password={APPLICATION_PASSWORD}"
        commands = {place: psql(f"{string(it)} {login}") for place, it in libpq_strings().items()}
        commands |= {
            it: [*drivers.JAVA, drivers.JDBC_QUERY, string(it), APPLICATION_PASSWORD, QUERY]
            for it in urls()
            if it.startswith("jdbc:")
        }
        commands |= {
            "libpq": psql(string(verifying_url("psql"))),
            "node-postgres": ["node", "-e", NODE_QUERY, string(verifying_url("node-postgres")), QUERY],
            "pgx": [self._go, "pgx", string(verifying_url("pgx")), QUERY],
            "lib/pq": [self._go, "postgres", string(verifying_url("lib/pq")), QUERY],
        }
        directory = self._s.folder / "pgbouncer"
        drivers.configure_pgbouncer(directory, edit(drivers.pgbouncer_recipe()), APPLICATION_PASSWORD)
        pooled = (
            f"cd {directory}; setpriv --reuid postgres /usr/sbin/pgbouncer pgbouncer.ini & pool=$!; "
            "until pg_isready -qh 127.0.0.1 -p 6432 -d pgbouncer; do kill -0 $pool || exit; done; "
            f"timeout 5 {shlex.join(psql(f'host=127.0.0.1 port=6432 {login}'))}; kill -KILL $pool"
        )
        return commands | {"PgBouncer": ["sh", "-c", pooled]}

    def run(self, command):
        variables = ["env", f"PGPASSWORD={APPLICATION_PASSWORD}", f"NODE_PATH={paths.NODE_MODULES}"]
        done = self._s.client_host.shell(shlex.join([*variables, *map(str, command)]), check=False)
        return done.stdout + done.stderr

    def run_all(self, edit):
        commands = self.commands(edit)
        with ThreadPoolExecutor(3) as pool:
            return dict(zip(commands, pool.map(self.run, commands.values())))


class Mock:
    """Records each message that the application's role sends after its startup packet."""

    def __init__(self, identity):
        self._tls, self.request, self.received = identity.server_context(), "clear text", []

    def serve(self, listener):
        with suppress(OSError):
            while True:
                threading.Thread(target=self._session, args=[listener.accept()[0]], daemon=True).start()

    def _session(self, client):
        with suppress(OSError):
            while (packet := client.recv(4096)[4:]) in (SSL_REQUEST, GSS_REQUEST):
                has_tls = packet == SSL_REQUEST and "without TLS" not in self.request
                client.sendall(b"S" if has_tls else b"N")
                client = self._tls.wrap_socket(client, server_side=True) if has_tls else client
            # The cluster's observer connects from the same host.
            if b"user\0app\0" in packet:
                request = REQUESTS[self.request]
                ready = b"Z\0\0\0\5I" if self.request == "no password" else b""
                client.sendall(b"R" + struct.pack("!I", len(request) + 4) + request + ready)
                if (message := client.recv(4096))[:1] not in (b"", b"X"):
                    self.received.append(message)
        client.close()


@contextmanager
def in_the_servers_place(s, mock):
    """The mock gets the application host's connections to PostgreSQL, including those of its HAProxy."""
    writers = (s.application, s.proxied)
    with s.outside.do(lambda: socket.create_server(("", MOCK_PORT))) as listener:
        threading.Thread(target=mock.serve, args=[listener], daemon=True).start()
        for writer in writers:
            writer.stop()
        s.outside.turn(POSTGRES_PORT, MOCK_PORT, mark=1)
        yield
        listener.shutdown(socket.SHUT_RDWR)
    s.outside.end_turn()
    s.outside.unblock()
    for writer in writers:
        writer.start()


@scenario(**LIGHT, cases=[{"keys": "cluster"}, {"keys": "CA", "addons": (WithTlsAndAddresses,)}])
def test_strings_connect_to_the_servers_and_give_nothing_to_a_mock(s, keys):
    clients, stranger = Clients(s), Authority(s.folder)
    addresses = [node.machine.address for node in s.nodes.values()]
    if keys == "CA":
        trusted = (s.generated / "ca.crt").read_text()
        mock = Mock(Identity(s.generated / "witness/server.crt", s.generated / "witness/server.key"))
        verified, weakened = ("verify-ca", "verify-full"), r"channel_binding=require"
    else:
        # A key change lets the file have two certificates.
        trusted = Authority(s.folder, "next").cert.read_text() + (s.generated / "pg1/cluster.crt").read_text()
        mock = Mock(stranger.issue("mock", "127.0.0.1", *addresses))
        verified = ("", "")
        weakened = r"channel_binding=require|(server_tls_)?(sslmode ?= ?verify-ca|(sslrootcert|ca_file) ?= ?[\w/.]+)"
    s.client_host.install(TRUSTED_FILE, trusted, mode="644")

    def as_documented(text):
        return text.replace(*verified)

    assert {name: it for name, it in clients.run_all(as_documented).items() if "success" not in it} == {}
    with in_the_servers_place(s, mock):
        for mock.request in REQUESTS:
            printed = clients.run_all(as_documented)
            assert mock.received == [], (mock.request, printed)
        # With `--tls`, the weaker strings have `verify-ca`, which accepts the witness's certificate.
        mock.request = "clear text"
        for name, command in clients.commands(lambda it: re.sub(weakened, "", it).replace("?&", "?")).items():
            mock.received.clear()
            printed = clients.run(command)
            assert any(APPLICATION_PASSWORD.encode() in it for it in mock.received), (name, printed)
