"""A client gets the same answers from pg-witness as from etcd: random sequences of the requests that
Patroni makes are sent to both. Only revisions and lease numbers differ, and what becomes of a lease's
keys: a renewal writes them again, so their revisions rise and a watch tells them once more; and a lease
ends when one of them is gone, so they are not deleted here."""

import random

import pytest

from e2e.etcd3.stores import Etcd, PgWitness, encoded, has_written

KEYS = [f"/service/{scope}/{key}" for scope in "ab" for key in ("leader", "sync", "members/x")]
LEASED = {"/service/a/members/y": "lease-a", "/service/b/members/y": "lease-b"}
#: Keys of all scopes, and the key behind them.
ALL = {"key": encoded("/service/"), "range_end": encoded("/service0")}


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    folder = tmp_path_factory.mktemp("etcd3")
    started = [Etcd(folder), PgWitness(folder)]
    yield started
    for server in started:
        server.process.kill()


def comparison(choose, key, kind):
    """A condition on `key`, as a function of the server: its revisions are its own."""
    if kind == "CREATE":
        return lambda server: {"key": encoded(key), "target": "CREATE", "create_revision": "0"}
    if kind == "VALUE":
        value = encoded(choose.choice("xyz"))
        return lambda server: {"key": encoded(key), "target": "VALUE", "value": value}
    number = choose.randrange(100)
    return lambda server: {"key": encoded(key), "target": "MOD", "mod_revision": server.revision(f"at-{number}")}


def transaction(choose, key):
    change = {"request_put": {"key": encoded(key), "value": encoded(choose.choice("xyz"))}}
    kinds = ["CREATE", "MOD", "VALUE"]
    if choose.random() < 0.3:
        change = {"request_delete_range": {"key": encoded(key)}}
        kinds.remove("CREATE")
    compare = comparison(choose, key, choose.choice(kinds))
    return lambda server: {"compare": [compare(server)], "success": [change]}


def request(choose):
    """A path, and a function that returns the body for a server."""
    key = choose.choice(KEYS)
    kind = choose.choice(["put", "put leased", "txn", "txn", "txn txn", "delete", "range", "range", "keepalive"])
    if kind == "put":
        body = {"key": encoded(key), "value": encoded(choose.choice(["x", "y", "ä\"\n", ""]))}
        return "kv/put", lambda server: body
    if kind == "put leased":
        key, lease = choose.choice([*LEASED.items(), ("/service/a/z", "unknown")])
        return "kv/put", lambda server: {"key": encoded(key), "value": encoded("x"),
                                         "lease": server.leases.get(lease, "12345")}
    if kind == "txn":
        return "kv/txn", transaction(choose, key)
    if kind == "txn txn":
        first, second = transaction(choose, key), transaction(choose, key)
        return "kv/txn", lambda server: {**first(server), "failure": [{"request_txn": second(server)}]}
    if kind == "delete":
        return "kv/deleterange", lambda server: {"key": encoded(key)}
    if kind == "range":
        body = choose.choice([ALL, {"key": encoded(key)}, {**ALL, "serializable": True}])
        return "kv/range", lambda server: body
    lease = choose.choice(["lease-a", "lease-b", "unknown"])
    return "lease/keepalive", lambda server: {"ID": server.leases.get(lease, "12345")}


@pytest.mark.parametrize("seed", range(8))
def test_answers_are_those_of_etcd(servers, seed):
    choose = random.Random(seed)
    for server in servers:
        server.ask("kv/deleterange", ALL)
        server.revisions.clear()
        for lease in set(LEASED.values()):
            server.leases[lease] = server.ask("lease/grant", {"TTL": 600})["ID"]
    for number in range(100):
        path, body = request(choose)
        if number == 0:
            path, body = "kv/put", lambda server: {"key": encoded(KEYS[0]), "value": encoded("x")}
        answers = []
        for server in servers:
            answer = server.ask(path, body(server))
            if has_written(path, answer):
                server.wrote(f"at-{number}", answer)
            answers.append(server.common(answer))
        assert answers[0] == answers[1], f"request {number}: {path} {body(servers[0])}"

    def changes(server):
        told = server.common([change for change in server.changes(ALL, "at-0", "/service/end")
                               if "lease" not in change["kv"]])
        # One write that deletes several keys tells them in any order.
        return sorted(told, key=lambda change: (change["kv"]["mod_revision"], change["kv"]["key"]))

    for server in servers:
        server.wrote("end", server.ask("kv/put", {"key": encoded("/service/end"), "value": encoded("x")}))
    assert changes(servers[0]) == changes(servers[1])


@pytest.mark.parametrize("form", [int, str])
def test_a_number_is_taken_as_a_number_and_as_text(servers, form):
    key, value = {"key": encoded(f"/{form.__name__}")}, {"value": encoded("x")}
    for server in servers:
        def put_if(lease, **compare):
            put = {"request_put": {**key, **value, "lease": form(lease)}}
            answer = server.ask("kv/txn", {"compare": [{**key, **compare}], "success": [put]})
            assert answer.get("succeeded"), (server.name, answer)
            return form(answer["header"]["revision"])

        lease = server.ask("lease/grant", {"TTL": form(600)})["ID"]
        revision = put_if(0, target="CREATE", create_revision=form(0))
        revision = put_if(lease, target="MOD", mod_revision=revision)
        assert server.ask("lease/keepalive", {"ID": form(lease)})["result"]["TTL"] == "600"
        assert server.ask("watch", {"create_request": {**key, "start_revision": revision}})["result"]["created"]


@pytest.mark.parametrize("path, body", [
    ("kv/put", {"key": encoded("a"), "value": encoded("x"), "lease": "12345"}),
    ("auth/authenticate", {"name": "a", "password": "b"}),
])
def test_refusals_have_etcds_words(servers, path, body):
    etcd, ours = (server.ask(path, body) for server in servers)
    assert etcd == ours
