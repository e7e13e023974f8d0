"""TLS on the `etcd3` port of a generated server, and each step by which a cluster of the previous release gets it."""

import json
import socket
import ssl
import threading
from contextlib import suppress

from contract import built
from framework import clock
from framework.certificates import Authority
from framework.patroni import services
from framework.patroni.administration import await_redundancy, await_status, cut_power, shell, status
from framework.patroni.cluster import await_that
from framework.patroni.host import PATRONI_CONFIG, WITNESS_CONFIG
from framework.patroni.node import STORE_PORT
from framework.patroni.options import LIGHT, NEWEST, OLDEST, RELEASES
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import rotate, scenario

from .test_catch_up import catch_up, upgrade
from .test_rolling_upgrade import ORDER, PREVIOUS, PreviousRelease, change_to

KEY_PAIR, CERTIFICATE = "/etc/pg-witness/loopback.pem", "/etc/patroni/loopback.crt"
ADVICE = "does not verify the etcd3 port"
OLD = {**LIGHT, "fast_failover": True, "addons": (PreviousRelease,)}


class MockStore:
    """Listens on the port of a stopped pg-witness, and asks each client to log in. It speaks both protocols."""

    def __init__(self, s, node):
        directory = s.folder / f"mock-{clock.now()}"
        directory.mkdir()
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._tls.load_cert_chain(*Authority(directory).issue("mock", "127.0.0.1"))
        self.received, self.rejections = [], []
        self._listener = node.machine.do(lambda: socket.create_server(("127.0.0.1", STORE_PORT)))
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self):
        with suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=self._listener.accept()[:1], daemon=True).start()

    def _serve(self, client):
        with suppress(OSError), client:
            if client.recv(1, socket.MSG_PEEK) != b"\x16":
                return self._respond(client)
            try:
                secured = self._tls.wrap_socket(client, server_side=True)
            except OSError as error:
                return self.rejections.append(error)
            with secured:
                return self._respond(secured)

    def _respond(self, client):
        with client.makefile("rb") as stream:
            head = b"".join(iter(lambda: stream.readline().strip(b"\r\n").lower() + b"\n", b"\n"))
            length = sum(int(it[15:]) for it in head.splitlines() if it.startswith(b"content-length:"))
            self.received.append(head + stream.read(length))
        code, content = "401 Unauthorized", {"error": "etcdserver: invalid auth token", "code": 16}
        if head.startswith(b"get /version"):
            code, content = "200 OK", {"etcdserver": "3.5.0", "etcdcluster": "3.5.0"}
        elif b"/member/list" in head:
            code, content = "200 OK", {"members": [{"clientURLs": [f"http://127.0.0.1:{STORE_PORT}"]}]}
        body = json.dumps(content)
        client.sendall(f"HTTP/1.1 {code}\r\nContent-Length: {len(body)}\r\nConnection: close\r\n\r\n{body}".encode())


def mock_receives_password(s, *commands):
    """Stops the standby's pg-witness until its Patroni has sent the password, or has repeatedly rejected the mock.
    In the latter case, `patronictl` and `commands` try too."""
    node = s.other(s.await_well())
    password = node.settings()["etcd3"]["password"].encode()
    node.store.stop()
    mock = MockStore(s, node)

    def has_password():
        return any(password in it for it in mock.received)

    await_that(lambda: has_password() or len(mock.rejections) > 10, 60, "Patroni to connect")
    if not has_password():
        for command in (f"timeout 10 patronictl -c {PATRONI_CONFIG} list", *commands):
            done = node.host.shell(command, check=False)
            assert done.returncode != 0 and "certificate" in done.stderr.lower(), done
        assert not mock.received
    mock.close()
    node.store.start()
    await_redundancy(s)
    return has_password()


def restart_stores(s):
    """Restarts only pg-witness, which must not affect the primary."""
    primary, began = s.await_well(), clock.now()
    demotions = primary.demotions()
    for node in (s.standby(), primary):
        node.store.stop()
        node.store.start()
        await_that(node.votes, 60, s.describe)
        await_redundancy(s)
    assert s.await_well() is primary and primary.demotions() == demotions
    assert s.proxied.longest_silence_s(began) < s.timing["loop_wait"]


def restart_standbys_patroni(s):
    standby = s.other(s.await_well())
    standby.patroni.stop()
    standby.patroni.start()
    await_redundancy(s)


def assert_commands_work(s):
    for node in s.nodes.values():
        assert "Leader" in shell(node, f"patronictl -c {PATRONI_CONFIG} list")
        shell(node, f"pg-witness check-config --online; dba pg-witness check-hold {PATRONI_CONFIG}")


def fail_over(s):
    cut_power(s)
    await_redundancy(s)


@scenario(**LIGHT, patroni=rotate(*RELEASES))
def test_new_cluster_gives_its_password_to_no_mock(s):
    await_redundancy(s)
    node = s.standby()
    assert shell(node, f"stat -c %a {KEY_PAIR}") == "600" and "PRIVATE" not in shell(node, f"cat {CERTIFICATE}")
    assert shell(node, f"openssl x509 -in {CERTIFICATE} -noout -enddate").endswith("9999 GMT")
    assert not [word for word in (ADVICE, "expire") for it in s.members.values() if word in status(it, "-v")]
    assert "PRIVATE" not in shell(node, "pg-witness diagnose")
    # These flags are the default of Python 3.13.
    tls = ssl.create_default_context(cafile=node.host.path(CERTIFICATE))
    tls.verify_flags |= ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    connection = node.machine.do(lambda: socket.create_connection(("127.0.0.1", STORE_PORT)))
    tls.wrap_socket(connection, server_hostname="127.0.0.1").close()
    assert "true" in shell(node, f"curl -fsS http://127.0.0.1:{STORE_PORT}/health")
    assert_commands_work(s)
    assert not mock_receives_password(s, f"pg-witness check-hold {PATRONI_CONFIG}")
    restart_stores(s)


def serve_both(s, node):
    """Creates the state after a power cut between the two files."""
    edit = f"pg-witness config set {WITNESS_CONFIG} clusters.0.etcd3.cert_file={KEY_PAIR}"
    services.run(s, node, f"{edit} && systemctl reload pg-witness")


#: The steps after the catch-up script. The first two of the others leave Patroni running with plain text.
STEPS = {
    "caught up": lambda s, node: None,
    "port changed": serve_both,
    "file changed": lambda s, node: services.run(s, node, f"pg-witness prepare {PATRONI_CONFIG} etcd3-tls"),
    "maintained": lambda s, node: services.run(s, node, "pg-witness maintain"),
}


@scenario(**OLD, step=list(STEPS), patroni=rotate(NEWEST, OLDEST))
def test_each_step_survives_restarts_a_failover_and_a_downgrade(s, step):
    primary, standby = upgrade(s)
    for node in (standby, primary):
        assert KEY_PAIR in catch_up(node)
    await_status(s, f"Patroni on pg1 and pg2 {ADVICE}", options="-v")
    for node in (standby, primary):
        STEPS[step](s, node)
        await_redundancy(s)
    is_finished = step == "maintained"
    restart_stores(s)
    await_that(lambda: all((ADVICE in status(it, "-v")) != is_finished for it in s.nodes.values()), 30, ADVICE)
    assert mock_receives_password(s) != is_finished
    assert_commands_work(s)
    fail_over(s)
    restart_standbys_patroni(s)

    if step.endswith("changed"):
        Runbook(s, "configuration.md", "TLS on loopback").run()
        await_status(s, ADVICE, is_present=False, options="-v")
    Runbook(s, "upgrading.md", "Downgrading to 0.10.0").run()
    change_to(s, built.program(PREVIOUS), ORDER)
    assert "Leader" in s.patronictl("list")
    assert mock_receives_password(s) == (step == "caught up")
    restart_standbys_patroni(s)
    fail_over(s)


@scenario(**OLD)
def test_failed_change_is_undone_and_an_operators_certificate_is_kept(s):
    primary, standby = upgrade(s)

    def files():
        return shell(standby, f"cat {WITNESS_CONFIG} {PATRONI_CONFIG}")

    catch_up(standby)
    before = files()
    shell(standby, f"sed -i '/BEGIN PRIVATE/,$d' {KEY_PAIR}")
    done = services.attempt(s, standby, "pg-witness maintain")
    assert done.returncode == 0 and "does not serve TLS after a reload" in done.stderr and files() == before, done

    (s.folder / "own").mkdir()
    authority = Authority(s.folder / "own")
    own = authority.issue("own", "127.0.0.1")
    standby.host.install("/etc/pg-witness/own.pem", own.cert.read_text() + own.key.read_text())
    standby.host.install("/etc/patroni/own.crt", authority.cert.read_text(), "postgres")
    shell(standby, f"pg-witness config set {WITNESS_CONFIG} clusters.0.etcd3.cert_file=/etc/pg-witness/own.pem")
    edit = f"pg-witness config set {PATRONI_CONFIG} etcd3.protocol=https etcd3.cacert=/etc/patroni/own.crt"
    services.run(s, standby, f"pg-witness maintain -- sh -c '{edit} && systemctl restart pg-witness'")
    before = files()
    assert "it has your own certificate" in catch_up(standby)
    services.run(s, standby, "pg-witness maintain")
    assert files() == before and "loopback" not in before
    assert "This port uses TLS" in shell(standby, f"curl -sS http://127.0.0.1:{STORE_PORT}/health")
    assert s.await_well() is primary and not s.was_demoted()
