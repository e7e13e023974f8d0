"""The certificates of etcd3 clients are watched on the data node, and on its peers."""

import contextlib
import json
import re
import ssl
from collections.abc import Iterator

import pytest
from framework.certificates import Authority
from framework.process import await_that
from framework.served import LIMIT_S, ServedWitness, command, partner_of

from e2e.etcd3.stores import encoded

METRIC = "pg_witness_watched_certificate_expiry_timestamp_seconds"
READ = {"key": encoded("/")}


@pytest.fixture
def node(tmp_path) -> Iterator[ServedWitness]:
    with ServedWitness(tmp_path, Authority(tmp_path)) as served:
        served.settings["etcd3"]["client_ca_file"] = str(served.authority.cert)
        yield served


def watched(member: ServedWitness) -> dict[str, str]:
    """Returns the kind and state of each client's certificate, by its subject."""
    [cluster] = json.loads(member.request("http", "/status.json")[1])["status"]["clusters"]
    return {
        it["subject"]: f"{it['kind']} {it['state']}" for it in cluster["certificates"] if it["kind"] != "etcd3-server"
    }


def await_watched(member: ServedWitness, expected: dict[str, str]) -> None:
    await_that(lambda: watched(member) == expected, LIMIT_S, lambda: f"{expected}, not {watched(member)}", every_s=0.3)


def write_member_key(node: ServedWitness, client) -> None:
    """Does what a server's Patroni does at its start."""

    def is_written() -> bool:
        lease = json.loads(node.request("etcd3", "/v3/lease/grant", {"TTL": 300}, client)[1]).get("ID")
        record = {"key": encoded("/service/main/members/pg2"), "value": encoded("{}"), "lease": lease}
        return bool(lease) and node.request("etcd3", "/v3/kv/put", record, client)[0] == 200

    await_that(is_written, LIMIT_S, node.log.read_text)


def test_patronis_certificate_is_reported_by_the_peer_until_it_is_replaced(node, tmp_path, monkeypatch):
    events = tmp_path / "events"
    monkeypatch.setenv("PG_WITNESS_NOTIFY_AFTER", "1")
    monkeypatch.setenv("PG_WITNESS_NOTIFY_ON_CHANGE", f'echo "$NOTIFY_EVENT $NOTIFY_TEXT" >> {events}')
    monkeypatch.setenv("PG_WITNESS_PROBE_ENABLED", "false")
    events.touch()
    with partner_of(node) as partner:
        monkeypatch.delenv("PG_WITNESS_NOTIFY_ON_CHANGE")
        node.start()
        write_member_key(node, node.authority.issue("distant", days=31))
        await_watched(partner, {"distant": "patroni-client valid"})
        write_member_key(node, node.authority.issue("soon", days=29))
        warning = "client certificate “soon” of Patroni on pg2 expires on"
        for member in (node, partner):
            await_watched(member, {"soon": "patroni-client expiring"})
            assert warning in command("status", member.file)[1]
            assert re.search(
                rf'^{METRIC}{{.*kind="patroni-client".*subject="soon"}} \d+$',
                member.request("http", "/metrics")[1],
                re.MULTILINE,
            )
        await_that(
            lambda: re.search(f"certificate-expiring .*{warning}", events.read_text()), LIMIT_S, events.read_text
        )
        write_member_key(node, node.authority.issue("renewed"))
        await_watched(partner, {"renewed": "patroni-client valid"})
        await_that(lambda: "certificate-renewed" in events.read_text(), LIMIT_S, events.read_text)
        assert events.read_text().count("certificate-expiring") == 1


def test_only_authenticated_clients_are_watched_and_their_number_is_bounded(node, tmp_path):
    node.settings["etcd3"].update(user="patroni", password="hunter2")
    node.start()
    strangers = [
        Authority(tmp_path, "other").issue("foreign", days=1),
        node.authority.issue("expired", days=1, age_days=2),
        node.authority.issue("without-password", days=1),
    ]
    for stranger in strangers:
        with contextlib.suppress(ssl.SSLError, ConnectionError):
            assert node.request("etcd3", "/v3/kv/range", READ, stranger)[0] != 200
    assert watched(node) == {}

    def log_in() -> str | None:
        login = {"name": "patroni", "password": "hunter2"}
        return json.loads(node.request("etcd3", "/v3/auth/authenticate", login, strangers[-1])[1]).get("token")

    token = await_that(log_in, LIMIT_S, node.log.read_text)
    for days in range(20, 8, -1):
        with contextlib.closing(node.connect("etcd3", node.authority.issue(f"job-{days}", days=days))) as connection:
            connection.request("POST", "/v3/kv/range", json.dumps(READ), {"Authorization": token})
            assert connection.getresponse().status == 200
    assert watched(node) == {f"job-{days}": "etcd3-client expiring" for days in range(9, 17)}
