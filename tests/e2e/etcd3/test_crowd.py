"""What other clients on the machine do costs Patroni nothing."""

import contextlib
import http.client
import json
import resource
import socket

import pytest
from e2e.etcd3.stores import LIMIT_S, PgWitness, encoded


def test_many_who_follow_leave_room_for_requests(tmp_path):
    """S16: a watch lasts as long as its client. It takes none of the few slots for answers."""
    store = PgWitness(tmp_path)
    watches = []
    try:
        for _ in range(40):
            watch = http.client.HTTPConnection("127.0.0.1", store.port, timeout=LIMIT_S)
            watch.request("POST", "/v3/watch", json.dumps({"create_request": {"key": encoded("a")}}))
            assert "created" in json.loads(watch.getresponse().readline())["result"]
            watches.append(watch)
        assert "header" in store.ask("kv/put", {"key": encoded("a"), "value": encoded("x")})
    finally:
        store.process.kill()


PUT = {"key": encoded("/service/a/leader"), "value": encoded("a")}


def sends_ten_megabytes(store):
    told = store.ask("kv/put", {**PUT, "value": encoded("x" * 7_500_000)})
    assert (told["code"], told["message"]) == (3, "etcdserver: request is too large")
    store.connection.close()
    return []


def connections(store, count, request):
    opened = [socket.create_connection(("127.0.0.1", store.port), LIMIT_S) for _ in range(count)]
    for connection in opened:
        # The oldest make room.
        with contextlib.suppress(ConnectionError):
            connection.sendall(request)
    store.connection.close()
    return opened


def sends_half_a_request(store):
    return connections(store, 100, b'POST /v3/kv/put HTTP/1.1\r\nContent-Length: 1000000\r\n\r\n{"key":')


def opens_a_thousand_watches(store):
    body = json.dumps({"create_request": {"key": PUT["key"]}})
    request = f"POST /v3/watch HTTP/1.1\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    return connections(store, 1000, request)


def asks_for_leases_without_end(store):
    assert store.ask("lease/grant", {"TTL": 2**63 - 1})["message"].startswith("TTL must be")
    for _ in range(300):
        assert "ID" in store.ask("lease/grant", {"TTL": 2**32 - 1})
    return []


@pytest.mark.parametrize("other", [sends_ten_megabytes, sends_half_a_request, opens_a_thousand_watches,
                                   asks_for_leases_without_end])
def test_patroni_keeps_its_lease_beside_a_client_that(other, tmp_path):
    """S16"""
    store = PgWitness(tmp_path)
    try:
        lease = store.ask("lease/grant", {"TTL": 60})["ID"]
        assert "header" in store.ask("kv/put", {**PUT, "lease": lease})
        with contextlib.ExitStack() as still_open:
            for connection in other(store):
                still_open.enter_context(connection)
            assert store.ask("lease/keepalive", {"ID": lease})["result"]["TTL"] == "60"
            another = store.ask("lease/grant", {"TTL": 60})["ID"]
            assert "header" in store.ask("kv/put", {**PUT, "lease": another})
    finally:
        store.process.kill()


def test_a_lease_beyond_the_limit_is_refused_with_that_limit(tmp_path):
    store = PgWitness(tmp_path)
    try:
        for number in range(64):
            lease = store.ask("lease/grant", {"TTL": 600})["ID"]
            assert "header" in store.ask("kv/put", {**PUT, "key": encoded(f"/key{number}"), "lease": lease})
        refusal = store.ask("lease/grant", {"TTL": 600})
        assert (refusal["code"], refusal["message"]) == (14, "pg-witness: the limit of 64 leases is reached")
    finally:
        store.process.kill()
