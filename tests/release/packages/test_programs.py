"""The static program for each board: what it is, and that it votes."""

import json
import subprocess

import pytest
from framework.raft.harness import LIMIT_S, Cluster
from framework.certificates import Authority, https_server
from framework.paths import ROOT
from framework.ports import free_port
from framework.process import Process, await_that

from kit.build import prepare
from kit.common import cache, target
from release import BYTES_MAX

BOARDS = [pytest.param("x86_64", marks=pytest.mark.smoke), "aarch64", "armv7", "armv6"]
MACHINES = {"x86_64": "Advanced Micro Devices X86-64", "aarch64": "AArch64", "armv7": "ARM", "armv6": "ARM"}


#: Options of `openssl s_client`. Together they use each cipher and key exchange, for most of which ring
#: selects assembly code by the processor.
HANDSHAKES = ["-tls1_3 -ciphersuites TLS_AES_128_GCM_SHA256 -groups X25519",
              "-tls1_3 -ciphersuites TLS_CHACHA20_POLY1305_SHA256 -groups P-256",
              "-tls1_2 -cipher ECDHE-RSA-AES256-GCM-SHA384 -groups P-384"]


def told(*argv):
    return subprocess.run(argv, check=True, capture_output=True, text=True).stdout


@pytest.mark.timeout(1500)
@pytest.mark.parametrize("board", BOARDS)
def test_is_static_stripped_and_small(built, published, board):
    """As binutils sees it, not the script that built it."""
    program = built(board)
    assert f"{MACHINES[board]}\n" in told("readelf", "--file-header", program)
    assert "INTERP" not in told("readelf", "--program-headers", program)
    assert "NEEDED" not in told("readelf", "--dynamic", program)
    sections = told("readelf", "--sections", "--wide", program)
    assert ".symtab" not in sections and ".debug" not in sections
    assert program.stat().st_size <= BYTES_MAX or not (published or board == "x86_64")
    # No path of the machine that built it.
    text = program.read_bytes()
    # A checkout at /pg-witness would match the default directory /etc/pg-witness.
    checkout = ROOT / "src" if str(ROOT) == "/pg-witness" else ROOT
    assert str(checkout).encode() not in text and b"/.cargo/" not in text and str(cache()).encode() not in text


@pytest.mark.timeout(1500)
@pytest.mark.parametrize("board", BOARDS)
def test_votes_in_a_cluster(as_witness, tmp_path, board):
    """With two real nodes, through the loss of one and of itself, with a password."""
    as_witness(board)
    with Cluster(tmp_path, password="secret") as cluster:
        cluster.start()
        lead_lose_and_return(cluster)


@pytest.mark.timeout(1500)
@pytest.mark.parametrize("board", BOARDS)
def test_completes_tls_handshakes(built, tmp_path, board):
    """As a server with an RSA key, and as a client of a server with an ECDSA key."""
    program = [*target(board).runner, built(board)]
    ca, page, hook = Authority(tmp_path), free_port(), free_port()
    ours = ca.issue("witness", "127.0.0.1", key="rsa")
    config = tmp_path / "config.json"
    config.write_text(json.dumps({
        "data_dir": str(tmp_path / "state"),
        "clusters": [{"name": "alone", "self_addr": f"127.0.0.1:{free_port()}", "bootstrap": "new"}],
        "http": {"listen": f"127.0.0.1:{page}", "cert_file": str(ours.cert), "key_file": str(ours.key)},
        "notify": {"http": [{"url": f"https://127.0.0.1:{hook}/", "ca_file": str(ca.cert)}]}}))
    witness = Process([*program, "run", config], tmp_path / "witness.log")
    try:
        await_that(lambda: "the status is at https://" in witness.log.read_text(), LIMIT_S, witness.log.read_text)
        for options in HANDSHAKES:
            done = subprocess.run(["openssl", "s_client", "-quiet", "-verify_return_error", "-CAfile", ca.cert,
                                   "-connect", f"127.0.0.1:{page}", *options.split()], capture_output=True, text=True,
                                  input="GET /metrics HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n", timeout=LIMIT_S)
            assert "pg_witness_" in done.stdout, (options, done.stdout, done.stderr, witness.log.read_text())
        with https_server("127.0.0.1", hook, ca.issue("hook", "127.0.0.1"), tmp_path) as log:
            told(*program, "notify", "--test", "--config", config)
            assert '"event":"test"' in log.read_text()
    finally:
        witness.kill()


@pytest.mark.timeout(1500)
@pytest.mark.parametrize("hosts", [
    pytest.param(b"127.0.0.1 pg1.test", id="no final newline"),
    pytest.param(b"127.0.0.1 PG1.Test\n", id="capitals"),
    pytest.param("127.0.0.1 pg1.test\r\n".encode("utf-8-sig"), id="byte order mark"),
    pytest.param("127.0.0.1 pg1.test\r\n".encode("utf-16"), id="UTF-16"),
])
@pytest.mark.smoke
def test_finds_a_name_in_the_hosts_file(built, tmp_path, hosts):
    """The network namespace has no DNS server, so a refused connection shows that the file was used."""
    (tmp_path / "hosts").write_bytes(hosts)
    script = 'ip link set lo up && mount --bind "$0" /etc/hosts && exec "$1" raft status pg1.test:2222'
    done = subprocess.run(["unshare", "--mount", "--net", "sh", "-c", script, tmp_path / "hosts", built("x86_64")],
                          capture_output=True, text=True)
    assert "Connection refused" in done.stderr, done


def lead_lose_and_return(cluster):
    """What a witness is there for: its vote and its word make a majority with one node,
    before and after its own restart; at the end nothing is missing."""
    cluster.lead(cluster.a)
    cluster.release()
    cluster.must_write(cluster.b, "/with/all")
    cluster.a.kill()
    cluster.await_leader()
    cluster.must_write(cluster.b, "/with/two")
    cluster.witness.restart()
    cluster.await_leader()
    cluster.must_write(cluster.b, "/after/restart")
    cluster.a.start()
    cluster.settle()
    cluster.check()


#: Unit tests that need what QEMU's user mode lacks: seccomp (the first), and a complete TCP_INFO.
NOT_EMULATED = (
    "filtered_system_call_fails_with_eperm",
    "low_water_mark_defers_reads_until_lifted_or_closed",
    "a_connection_tells_when_data_came_and_another_socket_nothing",
)


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("board", ["x86_64", "aarch64", "armv7", "armv6"])
def test_unit_tests_pass_there(board):
    """Under qemu, as .cargo/config.toml says."""
    # For those that run themselves as another process.
    environment = {**prepare([target(board)]), "PG_WITNESS_TEST_RUNNER": " ".join(target(board).runner)}
    skips = [f"--skip={name}" for name in NOT_EMULATED] if target(board).runner else []
    done = subprocess.run(
        ["cargo", "test", "--locked", "--workspace", "--lib", "--no-fail-fast", "--target", target(board).triple,
         "--", *skips],
        cwd=ROOT, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout[-5000:] + done.stderr[-3000:]
    assert "test result: ok." in done.stdout
