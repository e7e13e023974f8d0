"""Another program on a port of the witness, and Patroni settings that are left over from etcd."""

import contextlib
import json
import socketserver
import subprocess
import threading
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from framework import paths
from framework.ports import free_port
from framework.process import Process, await_that
from framework.witness import WITHOUT_PASSWORDS, launch

from e2e.etcd3.stores import LIMIT_S, Etcd, PgWitness

#: Runs Patroni's own client of the DCS with the configuration in its argument.
PATRONI_CLIENT = """import json, sys
from patroni.dcs import get_dcs
get_dcs({"scope": "main", "name": "a", "ttl": 30, "retry_timeout": 10, **json.loads(sys.argv[1])})"""


def notes(page: str) -> dict[str, dict]:
    """Returns the notes of the status by their reason, or none while the witness starts."""
    try:
        with urllib.request.urlopen(f"http://{page}/status.json", timeout=LIMIT_S) as response:
            clusters = json.load(response)["status"]["clusters"]
    except OSError:
        return {}
    return {note["reason"]: note for cluster in clusters for note in cluster["notes"]}


def run(*arguments: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run([paths.pg_witness(), *arguments], capture_output=True, text=True, timeout=60, check=False)


def checked(file: Path, subject: str) -> str:
    """Returns the line of `check-config --online` about a port."""
    lines = run("check-config", "--online", file).stdout.splitlines()
    return next(line for line in lines if line.startswith(("ok ", "failed ")) and f"{subject}: " in line)


def configure(directory: Path, page: str, raft_port: int, store_port: int, **more: object) -> Path:
    directory.mkdir(exist_ok=True)
    file = directory / "config.json"
    file.write_text(
        json.dumps(
            {
                "data_dir": str(directory / "data"),
                "http": {"listen": page},
                "clusters": [
                    {
                        "name": "main",
                        "self_addr": f"127.0.0.1:{raft_port}",
                        "bind_addr": f"127.0.0.1:{raft_port}",
                        "bootstrap": "new",
                        "etcd3": {"listen": f"127.0.0.1:{store_port}"},
                        **more,
                    }
                ],
            }
        )
    )
    return file


@contextlib.contextmanager
def running(file: Path) -> Iterator[Process]:
    witness = launch(file, file.with_suffix(".log"), prefix=WITHOUT_PASSWORDS)
    try:
        await_that(lambda: "etcd3: " in witness.log.read_text(), LIMIT_S, witness.log.read_text)
        yield witness
    finally:
        witness.kill()


def test_etcd_on_the_store_port_is_an_alarm_until_it_stops(tmp_path):
    etcd, page = Etcd(tmp_path), f"127.0.0.1:{free_port()}"
    file, subject = configure(tmp_path, page, free_port(), etcd.port), f"127.0.0.1:{etcd.port}"
    try:
        with running(file):
            note = await_that(lambda: notes(page).get("store-port-unusable"), LIMIT_S, "the note")
            assert note["level"] == "alarm" and subject in note["text"]
            assert "systemctl disable --now etcd" in " ".join(run("status", file).stdout.split())
            assert checked(file, subject).startswith(
                f"failed  main: etcd3 {subject}: another program is using this port"
            )

            etcd.process.kill()
            await_that(lambda: "store-port-unusable" not in notes(page), LIMIT_S, "the note to disappear")
            assert checked(file, subject).endswith("in use by this witness, which is running")
    finally:
        etcd.process.kill()


def test_the_ports_of_another_witness_are_not_reported_as_ours(tmp_path):
    page, store_port = f"127.0.0.1:{free_port()}", free_port()
    first, second = (configure(tmp_path / name, page, free_port(), store_port) for name in "ab")
    with running(first), running(second):
        for subject in (page, f"127.0.0.1:{store_port}"):
            assert checked(first, subject).startswith("ok")
            assert checked(second, subject).startswith("failed")


def test_a_program_that_closes_connections_on_the_raft_port_is_reported(tmp_path):
    page = f"127.0.0.1:{free_port()}"
    with socketserver.TCPServer(("127.0.0.1", 0), socketserver.BaseRequestHandler) as other:
        threading.Thread(target=other.serve_forever, daemon=True).start()
        port = other.server_address[1]
        file = configure(tmp_path, page, port, free_port())
        with running(file):
            await_that(lambda: "port-unusable" in notes(page), LIMIT_S, "the note")
            assert "another program is using this port" in checked(file, f"port 127.0.0.1:{port}")
        other.shutdown()


def test_a_witness_that_excludes_the_test_by_allow_from_passes(tmp_path):
    port = free_port()
    file = configure(tmp_path, f"127.0.0.1:{free_port()}", port, free_port(), allow_from=["127.0.0.2"])
    with running(file) as witness:
        await_that(lambda: f" as 127.0.0.1:{port}" in witness.log.read_text(), LIMIT_S, witness.log.read_text)
        assert checked(file, f"port 127.0.0.1:{port}").startswith("ok")


@pytest.mark.parametrize("pysyncobj", ["0.3.11", paths.NEWEST])
@pytest.mark.parametrize(
    "section, keys, reason, remedy",
    [
        ("etcd", {}, "store-v2-client", "Remove the section etcd"),
        ("etcd3", {"protocol": "https"}, "store-tls-client", "remove protocol: https"),
    ],
)
def test_a_leftover_setting_is_named_in_status_and_log(tmp_path, pysyncobj, section, keys, reason, remedy):
    page = f"127.0.0.1:{free_port()}"
    store = PgWitness(tmp_path, page)
    hosts = {"hosts": f"127.0.0.1:{store.port}"}
    configuration = json.dumps({"etcd3": hosts, section: {**hosts, **keys}})
    patroni = Process([paths.python(pysyncobj), "-c", PATRONI_CLIENT, configuration], tmp_path / "patroni.log")
    try:
        await_that(lambda: reason in notes(page), LIMIT_S, patroni.log.read_text)
        status = " ".join(run("status", tmp_path / "pg-witness.json").stdout.split())
        assert remedy in status and "does not support that request" not in status
        assert store.process.log.read_text().count(remedy) == 1
    finally:
        patroni.kill()
        store.process.kill()


def test_a_grpc_client_is_named_in_the_status(tmp_path):
    page = f"127.0.0.1:{free_port()}"
    store = PgWitness(tmp_path, page)

    def is_reported():
        subprocess.run(
            ["curl", "-s", "--http2-prior-knowledge", f"http://127.0.0.1:{store.port}/etcdserverpb.KV/Range"],
            check=False,
        )
        return "store-grpc-client" in notes(page)

    try:
        await_that(is_reported, LIMIT_S, store.process.log.read_text)
        status = " ".join(run("status", tmp_path / "pg-witness.json").stdout.split())
        assert "A client at 127.0.0.1 uses gRPC" in status and "keepalived" in status
    finally:
        store.process.kill()


@pytest.mark.parametrize("has_raft", [True, False])
def test_check_config_names_leftovers_in_the_file_of_patroni(tmp_path, has_raft):
    file = tmp_path / "patroni.yml"
    raft = f"raft: {{self_addr: '127.0.0.1:2222', partner_addrs: ['127.0.0.1:2223'], data_dir: {tmp_path}}}\n"
    file.write_text("etcd: {host: 127.0.0.1}\netcd3: {host: 127.0.0.1, protocol: https}\n" + raft * has_raft)
    output = run("check-config", file).stdout
    assert f"warning: {file}: etcd: Patroni prefers this section" in output
    assert "etcd3.protocol" not in output
    file.write_text(file.read_text().partition("\n")[2])
    assert has_raft or run("check-config", file).returncode == 0
