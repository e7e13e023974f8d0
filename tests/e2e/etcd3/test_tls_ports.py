"""What the etcd3 port and the status port have in common under TLS: clients, bad files, renewal and floods."""

import contextlib
import http.client
import json
import os
import re
import socket
import ssl
import subprocess
import threading
import time
from collections import deque
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from framework import paths
from framework.certificates import Authority
from framework.prerequisites import require_inspection
from framework.process import await_that
from framework.served import HEALTH, LIMIT_S, ServedWitness, command, partner_of

from e2e.etcd3.stores import encoded

KEY = encoded("/test/key")
MISMATCH = "this private key does not match the certificate"


@pytest.fixture
def witness(tmp_path) -> Iterator[ServedWitness]:
    with ServedWitness(tmp_path, Authority(tmp_path)) as served:
        yield served


def commit(store: ServedWitness, value: str = "first", watch: http.client.HTTPResponse | None = None) -> None:
    """Writes a value, with retries during an election, and waits until `watch` has reported it."""
    record = {"key": KEY, "value": encoded(value)}
    await_that(lambda: store.request("etcd3", "/v3/kv/put", record)[0] == 200, LIMIT_S, store.log.read_text)
    while watch and json.loads(watch.readline())["result"]["events"][-1]["kv"]["value"] != record["value"]:
        pass


@contextlib.contextmanager
def watching(store: ServedWitness) -> Iterator[http.client.HTTPResponse]:
    with contextlib.closing(store.connect("etcd3")) as connection:
        connection.request("POST", "/v3/watch", json.dumps({"create_request": {"key": KEY}}))
        response = connection.getresponse()
        assert json.loads(response.readline())["result"]["created"]
        yield response


@pytest.mark.parametrize("key", ["ec", "rsa"])
def test_curl_connects_with_tls_1_2_and_1_3_only(witness, key):
    witness.authority.issue("witness", "localhost", key=key)
    witness.start()
    for section in HEALTH:
        for version in ("1.2", "1.3"):
            status, output = witness.curl(section, "-v", f"--tlsv{version}", "--tls-max", version)
            assert status == 0 and f"SSL connection using TLSv{version}" in output, output
        assert witness.curl(section, "--tlsv1.0", "--tls-max", "1.1", "--ciphers", "DEFAULT@SECLEVEL=0")[0] == 35
    witness.await_log("pg-witness needs TLS 1.2 or 1.3", 2)


def test_client_ca_file_admits_only_valid_certificates_of_that_ca(witness, tmp_path):
    clients = Authority(tmp_path, "clients")
    witness.configure(client_ca_file=clients.cert)
    witness.start()
    good = clients.issue("good")
    bad = [None, witness.authority.issue("foreign"), clients.issue("expired", days=1, age_days=2)]
    for section in HEALTH:
        for version in ("1.2", "1.3"):
            for client in (*bad, good):
                options = ("--cert", client.cert, "--key", client.key) if client else ()
                status, output = witness.curl(section, "--tls-max", version, *options)
                assert (status == 0) == (client == good), (client, output)
    witness.await_log("the peer presented no certificate", 2)


@pytest.mark.parametrize("pysyncobj", ["0.3.11", paths.NEWEST])
def test_patronictl_reads_the_store_with_the_settings_for_etcd(witness, tmp_path, pysyncobj):
    witness.configure(client_ca_file=witness.authority.cert)
    witness.start()
    client = witness.authority.issue("patroni")
    record = {"key": encoded("/service/main/config"), "value": encoded('{"ttl": 47}')}
    await_that(lambda: witness.request("etcd3", "/v3/kv/put", record, client)[0] == 200, LIMIT_S, witness.log.read_text)
    file = tmp_path / "patroni.yml"
    file.write_text(
        json.dumps(
            {
                "scope": "main",
                "etcd3": {
                    "hosts": f"127.0.0.1:{witness.ports['etcd3']}",
                    "protocol": "https",
                    "cacert": str(witness.authority.cert),
                    "cert": str(client.cert),
                    "key": str(client.key),
                },
            }
        )
    )
    done = subprocess.run(
        [paths.venv(pysyncobj) / "bin/patronictl", "-c", file, "show-config"],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (done.returncode, done.stdout.strip()) == (0, "ttl: 47"), done.stderr


def test_plain_text_on_a_tls_port_is_told_to_use_https(witness):
    witness.start()
    for section in HEALTH:
        status, output = witness.curl(section, scheme="http")
        assert status == 22 and output.startswith("This port uses TLS. Use https://."), output
    witness.await_log("TLS was expected, but the peer sent plain text", 2)
    assert "check protocol: https" in command("status", witness.file)[1]


def test_tls_on_a_plain_port_is_reported_and_a_reload_enables_it(witness):
    with_tls = witness.settings
    witness.settings = {section: {"listen": keys["listen"]} for section, keys in with_tls.items()}
    witness.start()
    for section in HEALTH:
        assert witness.curl(section)[0] == 35
        witness.await_log(f"{section}.cert_file")
    witness.settings = with_tls
    status, output = command("check-config", "--online", witness.write())
    assert status == 1 and "reload" in output and "another program" not in output, output
    witness.reload()
    await_that(lambda: all(witness.curl(section)[0] == 0 for section in HEALTH), LIMIT_S, witness.log.read_text)
    status, output = command("check-config", "--online", witness.file)
    assert status == 0 and output.count("TLS handshake completed") == 2, output


@pytest.mark.parametrize("defect, cause", [("missing", "witness.crt: no such file"), ("mismatched", MISMATCH)])
def test_a_start_with_unusable_files_votes_serves_nothing_and_is_repaired_by_a_reload(witness, defect, cause):
    if defect == "missing":
        witness.identity.cert.unlink()
    else:
        witness.authority.issue("other").key.replace(witness.identity.key)
    status, output = command("check-config", witness.write())
    assert status == 1 and output.count(cause) == 2, output
    with partner_of(witness) as partner:
        witness.start()
        commit(partner)
        witness.await_log(cause, 2)
        for section in HEALTH:
            for scheme in ("http", "https"):
                status, output = witness.curl(section, scheme=scheme)
                assert status != 0 and "alive" not in output and "health" not in output, output
        status, output = command("status", "--nagios", witness.file)
        assert status == 3 and cause in output, output
        status, output = command("check-config", "--online", witness.file)
        assert status == 1 and cause in output and "another program" not in output, output

        witness.renew()
        witness.reload()
        assert [witness.curl(section)[0] for section in HEALTH] == [0, 0]
        commit(witness, "second")
        assert cause not in command("status", witness.file)[1]


def test_a_reload_takes_a_good_certificate_and_ignores_a_bad_one_and_the_watch_continues(witness):
    cert, key = witness.start().identity
    commit(witness)
    defects = {
        MISMATCH: lambda: witness.authority.issue("other").key.replace(key),
        "damaged or incomplete": lambda: cert.write_text(cert.read_text()[:300]),
        "no such file": cert.unlink,
        "the certificate expired on": lambda: witness.renew(days=1, age_days=2),
    }
    with watching(witness) as watch:
        for cause, spoil in defects.items():
            witness.renew()
            renewed = cert.read_text()
            witness.reload()
            assert [witness.certificate(section) for section in HEALTH] == [renewed] * 2
            assert "previous certificate" not in command("status", witness.file)[1]
            spoil()
            assert command("check-config", witness.file)[0] == 1
            witness.reload()
            assert [witness.certificate(section) for section in HEALTH] == [renewed] * 2
            output = command("status", witness.file)[1]
            assert output.count(cause) == output.count("The previous certificate stays in use") == 2, output
            commit(witness, cause, watch)


def client_hello() -> bytes:
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(incoming, outgoing, server_hostname="localhost").do_handshake()
    return outgoing.read()


def flood(port: int, done: threading.Event) -> list[socket.socket]:
    """Begins 1,000 handshakes from another address of loopback, and up to 20,000 until `done` is set. Completes
    none. Returns the last 100 connections."""
    hello = client_hello()
    # A whole hello, half of one, and nothing.
    beginnings = (hello, hello, hello[:100], b"")
    connections: deque[socket.socket] = deque()
    for number in range(20_000):
        connections.append(socket.create_connection(("127.0.0.1", port), LIMIT_S, ("127.0.0.2", 0)))
        with contextlib.suppress(ConnectionError):
            connections[-1].sendall(beginnings[number % len(beginnings)])
        if len(connections) > 100:
            connections.popleft().close()
        if number >= 1000 and done.is_set():
            break
        time.sleep(0.001)
    return list(connections)


def test_a_flood_of_handshakes_is_bounded_and_stalled_ones_end(witness):
    """S16 (resource limits)."""
    witness.authority.issue("witness", "127.0.0.1", "localhost", key="rsa")

    def descriptors() -> int:
        return len(os.listdir(f"/proc/{witness.process.pid}/fd"))

    with partner_of(witness) as partner, ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        witness.start()
        commit(witness)
        require_inspection(witness.process.pid)
        watch, done = stack.enter_context(watching(witness)), threading.Event()
        stack.callback(done.set)
        idle, rss_kib, log = descriptors(), witness.process.rss_kib(), witness.log.read_text()
        floods = [pool.submit(flood, port, done) for port in witness.ports.values()]
        peak = await_that(lambda: (count := descriptors()) > idle + 100 and count, LIMIT_S, "the flood")
        # The partner needs the vote, and the witness a new handshake.
        for number, store in enumerate([partner, witness] * 3):
            commit(store, str(number), watch)
            assert witness.request("http", "/livez")[0] == 200
            peak = max(peak, descriptors())
        assert not any(it.done() for it in floods)
        done.set()
        stalled = [stack.enter_context(connection) for it in floods for connection in it.result()]

        began = time.monotonic()
        for connection in stalled:
            with contextlib.suppress(ConnectionError):
                while connection.recv(1 << 16):
                    pass
        assert time.monotonic() - began < 15
        await_that(lambda: descriptors() <= idle, LIMIT_S, "the connections to be closed")
        commit(partner, "last", watch)
        with open(f"/proc/{witness.process.pid}/status") as status:
            peak_kib = int(re.search(r"VmHWM:\s+(\d+)", status.read())[1])
        lines = witness.log.read_text().removeprefix(log).splitlines()
        print(f"RSS {rss_kib} KiB, peak {peak_kib} KiB; descriptors {idle}, peak {peak}", *lines, sep="\n")
        # Each port admits 64 connections, and closes evicted ones a moment later.
        assert peak <= idle + 2 * 3 * 64 and peak_kib - rss_kib < 8 * 1024 and len(lines) <= 16
