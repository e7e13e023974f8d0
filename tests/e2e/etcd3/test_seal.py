"""The seal at the `etcd3` ports of two servers. The witness has a port too, through which the tests forge values."""

import base64
import contextlib
import http.client
import json
import os
import subprocess

import pytest
from contract import built, releases
from framework import paths
from framework.process import await_that
from framework.served import command

from .stores import encoded
from .test_required_passwords import LOGIN, RAFT_PASSWORD, Host, await_all

pytestmark = pytest.mark.ours

PREFIX = "/service/main/"
ALL = {"key": encoded(PREFIX), "range_end": encoded("/service/main0")}
MEMBER = json.dumps({"conn_url": "postgres://127.0.0.1:1/postgres"})


class Member(Host):
    def post(self, path, body):
        """Returns the response to a request of a client that has logged in."""
        connection = http.client.HTTPConnection(self.settings["etcd3"]["listen"], timeout=30)
        connection.request(
            "POST", "/v3/auth/authenticate", json.dumps({"name": "patroni", "password": LOGIN["password"]})
        )
        token = json.loads(connection.getresponse().read())["token"]
        connection.request("POST", f"/v3/{path}", json.dumps(body), {"Authorization": token})
        return connection.getresponse()

    def ask(self, path, body):
        with self.post(path, body) as response:
            return json.loads(response.read())

    def put(self, key, value, **more):
        assert "header" in self.ask("kv/put", {"key": encoded(PREFIX + key), "value": encoded(value), **more})

    def keys(self):
        """Returns the values by key, or None if the port does not serve them."""
        with contextlib.suppress(OSError, KeyError):
            response = self.ask("kv/range", ALL)
            return dict(map(decoded, response.get("kvs", []))) if "header" in response else None

    def note(self, reason):
        return "".join(it["text"] for it in self.cluster()["notes"] if it["reason"] == reason)


def decoded(pair):
    return base64.b64decode(pair["key"]).decode().removeprefix(PREFIX), base64.b64decode(pair.get("value", "")).decode()


def await_keys(hosts, expected):
    await_that(lambda: all(it.keys() == expected for it in hosts), 30, lambda: f"{[it.keys() for it in hosts]}")


@pytest.fixture
def group(tmp_path):
    with contextlib.ExitStack() as stack:
        hosts = []
        for name in ("pg1", "pg2", "forger"):
            (tmp_path / name).mkdir()
            hosts.append(stack.enter_context(Member(tmp_path / name, name)))
        for host in hosts:
            host.settings |= {
                "partner_addrs": [it.address for it in hosts if it is not host],
                "password": RAFT_PASSWORD,
            }
            host.settings["etcd3"] |= LOGIN
            if host is not hosts[2]:
                host.file.with_name("main.seal").write_text("s" * 32 + "\r\n", "utf-16")
            host.restart()
        await_keys(hosts, {})
        hosts[0].put("config", "first")
        hosts[1].put("members/pg2", MEMBER)
        await_keys(hosts, {"config": "first", "members/pg2": MEMBER})
        yield hosts


def test_forged_values_are_hidden_from_reads_and_watches_and_after_a_restart(group):
    pg1, pg2, forger = group
    lease = pg1.ask("lease/grant", {"TTL": 60})["ID"]
    pg1.put("members/pg1", MEMBER, lease=lease)
    watch = pg1.post("watch", {"create_request": ALL})
    assert json.loads(watch.readline())["result"]["created"]
    for key in ("config", "failsafe", "members/pg2", "members/"):
        forger.put(key, "forged")
    # The renewal rewrites this value.
    forger.put("members/pg1", "forged", lease=lease)
    assert pg1.ask("lease/keepalive", {"ID": lease})["result"]["TTL"] == "60"
    forger.put("leader", "pg1")
    events = []
    while ("leader", "pg1") not in events:
        events += [decoded(it["kv"]) for it in json.loads(watch.readline())["result"]["events"]]
    watch.close()
    assert ("members/pg2", "") in events and "forged" not in dict.fromkeys(value for _, value in events)
    shown = {"config": "first", "leader": "pg1"}
    assert pg1.keys() == pg2.keys() == shown
    await_all(
        [pg1, pg2], lambda it: "hidden-key" in it.alarms() and f"{PREFIX}config has no seal" in it.note("hidden-key")
    )
    assert "adding-the-seal" in command("status", "-v", forger.file)[1] and not forger.note("hidden-key")
    await_that(lambda: forger.keys()["config"] == "first", 10, "a server to restore the configuration")

    # With one server down, the other one has only its own disk.
    pg2.stop()
    for change in (lambda: forger.put("config", "forged"), lambda: forger.ask("kv/deleterange", ALL)):
        change()
        pg1.restart()
        assert await_that(pg1.keys, 30, pg1.log.read_text)["config"] == "first"


def test_server_without_a_verified_configuration_serves_no_forged_one(group):
    pg1, pg2, forger = group
    pg2.stop()
    (pg2.state / "main/seal").write_text("damaged")
    # The first server would restore the value.
    pg1.file.with_name("main.seal").unlink()
    pg1.restart()
    await_keys([pg1, forger], {"config": "first", "members/pg2": MEMBER})
    forger.put("config", "forged")
    pg2.restart()
    await_all([pg2], lambda it: it.cluster() and "config has no seal" in it.note("hidden-key"))
    assert pg2.keys() is None
    assert command("dcs", "delete", "config", "--config", pg2.file)[0] == 0
    await_keys([pg2], {"members/pg2": MEMBER})


def test_configuration_that_a_client_has_removed_stays_removed(group):
    pg1, pg2, _ = group
    assert pg1.ask("kv/deleterange", ALL)["deleted"] == "2"
    saved = pg2.state / "main/seal"
    await_that(lambda: '"value":null' in saved.read_text(), 10, saved.read_text)
    await_keys(group, {})
    pg2.put("config", "second")
    await_keys(group, {"config": "second"})
    assert not pg1.note("hidden-key") and not pg2.note("hidden-key")


def test_member_list_names_only_the_ports_of_servers(group):
    pg1, pg2, forger = group

    def listed(host):
        members = host.ask("cluster/member/list", {}).get("members", [])
        return {it["clientURLs"][0].removeprefix("http://") for it in members}

    ports = [it.settings["etcd3"]["listen"] for it in group]
    await_that(lambda: listed(forger) == set(ports) and listed(pg1) == set(ports[:2]), 30, lambda: f"{listed(pg1)}")
    await_that(lambda: listed(pg2) == set(ports[:2]), 30, lambda: f"{listed(pg2)}")


def test_secret_is_in_no_report_and_an_unusable_one_is_refused(group):
    secret = group[0].file.with_name("main.seal")
    report = secret.with_name("report")
    assert command("diagnose", report, "--config", group[0].file)[0] == 0
    assert "etcd3" in report.read_text() and "s" * 32 not in report.read_text() + group[0].log.read_text()
    secret.write_text("short\n")
    code, output = command("check-config", group[0].file)
    assert code != 0 and f"{secret}" in output and "copy the other server's file" in output and "short" not in output


@pytest.mark.parametrize(
    ("is_older", "secret", "warns"),
    [(True, "s\n", True), (True, "s\n-\n", False), (True, None, False), (False, "s\n", False)],
)
def test_package_warns_of_a_downgrade_without_its_step(tmp_path, is_older, secret, warns):
    for directory in ("usr/bin", "etc/pg-witness"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "usr/bin/pg-witness").symlink_to(built.program(releases.LATEST) if is_older else paths.pg_witness())
    if secret:
        (tmp_path / "etc/pg-witness/main.seal").write_text(secret)
    script = ["sh", paths.ROOT / "image/debian/postrm", "upgrade", "0.10.0-1"]
    done = subprocess.run(
        script, env={**os.environ, "DPKG_ROOT": str(tmp_path)}, capture_output=True, text=True, check=True
    )
    assert ("pg-witness seal --accept-unsealed" in done.stderr) == warns, done
