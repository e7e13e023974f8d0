"""Without `http.listen` the page is also at 8010, the port of version 0.1."""

import json
import os
import signal
import socket

import pytest
from e2e.status.view import http
from framework.raft.harness import LIMIT_S
from framework.network import Network
from framework.process import await_that
from framework.witness import launch

pytestmark = pytest.mark.ours


@pytest.fixture
def machine():
    with Network() as network:
        yield network.machine("witness", 13)


def configure(folder, hosts, **cluster):
    (folder / "config.json").write_text(json.dumps({
        "data_dir": str(folder), "http": {"hosts": hosts},
        "clusters": [{"name": "orders", "self_addr": "witness.invalid:2222", "bind_addr": "0.0.0.0:2222",
                      "bootstrap": "new", **cluster}]}))
    return folder / "config.json"


def start(machine, config):
    return launch(config, config.parent / "log", machine, ["env", f"PATH={config.parent}"])


def await_line(witness, line, times=1):
    await_that(lambda: witness.log.read_text().count(line) == times, LIMIT_S, witness.log.read_text)


def test_both_ports_answer_after_a_reload(machine, tmp_path):
    witness = start(machine, configure(tmp_path, ["a.example"]))
    await_line(witness, "listening on")
    configure(tmp_path, ["b.example"])
    os.kill(witness.pid, signal.SIGHUP)
    await_line(witness, "the status is at", 2)
    await_line(witness, "the status is also at", 2)
    for port in (8272, 8010):
        for path, host, status in (("/metrics", "b.example", 200), ("/metrics", "a.example", 421),
                                   ("/livez", "a.example", 200)):
            assert http(machine, path, port=port, headers={"Host": host})[0] == status, (port, path, host)
    witness.kill()


def test_a_port_that_is_taken_is_a_note(machine, tmp_path):
    with machine.do(lambda: socket.create_server(("127.0.0.1", 8010))):
        witness = start(machine, configure(tmp_path, []))
        await_line(witness, "the status is at")
        await_line(witness, "not served at its former address")
        notes = json.loads(http(machine, "/status.json")[2])["status"]["watcher"]["notes"]
        assert any("127.0.0.1:8010" in note and "http.listen" in note for note in notes), notes
        witness.kill()


@pytest.mark.parametrize("sign", ["installed", "local partner"])
def test_the_port_stays_free_for_a_patroni_that_starts_later(machine, tmp_path, sign):
    if sign == "installed":
        (tmp_path / "patroni").touch(0o755)
    partners = [f"{machine.address}:2223"] if sign == "local partner" else []
    witness = start(machine, configure(tmp_path, [], partner_addrs=partners))
    await_line(witness, "the status is at")
    await_line(witness, "stays closed because " + ("Patroni is installed" if sign == "installed" else "a cluster's Patroni"))
    await_line(witness, "set http.listen or PG_WITNESS_HTTP_LISTEN to 127.0.0.1:8010")
    assert http(machine, "/livez")[0] in (200, 503)
    machine.do(lambda: socket.create_server(("127.0.0.1", 8010))).close()
    witness.kill()
