"""A reload never leaves the etcd3 port or the status port more open than both the old and the new file."""

import contextlib
import http.client
import json
import os
import signal
import socket
import time

import pytest
from framework.certificates import Authority
from framework.ports import free_port
from framework.process import await_that
from framework.served import HEALTH, LIMIT_S, ServedWitness, command

from e2e.etcd3.stores import encoded

#: For each port, a request that needs the login.
PROTECTED = {"http": ("GET", "/status.json"), "etcd3": ("POST", "/v3/kv/range", json.dumps({"key": encoded("/a")}))}


class WitnessWithPassword(ServedWitness):
    raft_password = "first password of the group"

    def write(self):
        config = json.loads(super().write().read_text())
        config["clusters"][0]["password"] = self.raft_password
        self.file.write_text(json.dumps(config))
        self.file.chmod(0o600)
        return self.file


@pytest.fixture
def witness(tmp_path):
    with WitnessWithPassword(tmp_path, Authority(tmp_path)) as served:
        yield served


def require_login(witness, secret="a" * 32):
    file = witness.file.with_name("secret")
    file.write_text(secret)
    file.chmod(0o600)
    witness.settings["http"]["token_file"] = str(file)
    witness.settings["etcd3"].update(user="patroni", password_file=str(file))


def remove(witness, *keys):
    for section in witness.settings.values():
        for key in keys:
            section.pop(key, None)


def status_of(connection, section, headers=None):
    """Returns the status code of a protected request, or None if the connection fails."""
    try:
        connection.request(*PROTECTED[section], headers=headers or {})
        response = connection.getresponse()
        response.read()
        return response.status
    except (OSError, http.client.HTTPException):
        return None


def status(witness, section, client=None):
    with contextlib.suppress(OSError), contextlib.closing(witness.connect(section, client)) as connection:
        return status_of(connection, section)
    return None


def await_served(witness, client=None):
    await_that(lambda: all(status(witness, it, client) == 200 for it in HEALTH), LIMIT_S, witness.log.read_text)


@pytest.mark.parametrize("defect", ["client_ca_file", "key_file"])
def test_a_login_stays_until_the_client_ca_that_replaces_it_is_usable(witness, tmp_path, defect):
    require_login(witness)
    witness.start()
    before = [status(witness, section) for section in HEALTH]
    assert all(code in (400, 401) for code in before), before
    remove(witness, "token_file", "user", "password_file")
    files = {"client_ca_file": witness.authority.cert, "key_file": witness.identity.key}
    witness.configure(**{**files, defect: tmp_path / "missing.pem"})
    witness.write()
    os.kill(witness.process.pid, signal.SIGHUP)
    await_that(lambda: "reloaded" in witness.log.read_text(), LIMIT_S, witness.log.read_text)
    assert [status(witness, section) for section in HEALTH] == before
    witness.await_log("configuration not reloaded: http: ")

    witness.configure(**files)
    witness.reload()
    await_served(witness, witness.authority.issue("patroni"))
    assert [status(witness, section) for section in HEALTH] == [None, None]
    assert "not reloaded" not in command("status", witness.file)[1]


def test_no_anonymous_request_is_served_while_a_token_replaces_the_client_ca(witness):
    store = dict(witness.settings["etcd3"])
    witness.settings["http"]["client_ca_file"] = str(witness.authority.cert)
    await_served(witness.start(), witness.authority.issue("patroni"))
    remove(witness, "client_ca_file")
    require_login(witness)
    witness.settings["etcd3"] = store
    # The previous listener runs until the new key has been derived.
    witness.raft_password = "second password of the group"
    witness.write()
    os.kill(witness.process.pid, signal.SIGHUP)
    deadline = time.monotonic() + LIMIT_S
    while (code := status(witness, "http")) is None:
        assert time.monotonic() < deadline, witness.log.read_text()
    assert code == 401


@pytest.mark.parametrize("change", ["ca added", "ca replaced", "login added"])
def test_an_open_connection_loses_the_access_that_a_reload_withdraws(witness, tmp_path, change):
    clients = Authority(tmp_path, "clients")
    client = clients.issue("former")
    if change == "ca replaced":
        witness.configure(client_ca_file=clients.cert)
    witness.start()
    await_served(witness, client)
    connections = {section: witness.connect(section, client) for section in HEALTH}
    assert status_of(connections["etcd3"], "etcd3") == 200
    if change == "login added":
        require_login(witness)
    else:
        Authority(tmp_path, "clients")
        witness.configure(client_ca_file=clients.cert)
    witness.reload()
    for section, connection in connections.items():
        with contextlib.closing(connection):
            assert status_of(connection, section) is None, section


def test_an_open_connection_survives_an_additional_client_ca(witness, tmp_path):
    bundle = tmp_path / "bundle.crt"
    bundle.write_text(witness.authority.cert.read_text())
    witness.configure(client_ca_file=bundle)
    client = witness.start().authority.issue("patroni")
    await_served(witness, client)
    with contextlib.closing(witness.connect("etcd3", client)) as connection:
        bundle.write_text(Authority(tmp_path, "next").cert.read_text() + bundle.read_text())
        witness.reload()
        assert status_of(connection, "etcd3") == 200


def test_the_previous_address_closes_although_the_new_one_is_in_use(witness):
    await_served(witness.start())
    with contextlib.ExitStack() as stack:
        for section in witness.settings.values():
            port = free_port()
            stack.enter_context(socket.create_server(("127.0.0.1", port)))
            section["listen"] = f"127.0.0.1:{port}"
        require_login(witness)
        witness.reload()
        assert [status(witness, section) for section in HEALTH] == [None, None]
