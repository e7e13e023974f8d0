"""What the status makes of a request that the store refuses."""

import json
import urllib.request

from framework.ports import free_port

from e2e.etcd3.stores import LIMIT_S, PgWitness, encoded


def test_a_refusal_is_a_no_only_if_patroni_needs_the_request(tmp_path):
    page = f"127.0.0.1:{free_port()}"
    store = PgWitness(tmp_path, page)

    def reason_after(client, **more):
        body = json.dumps({"key": encoded("a"), **more})
        store.connection.request("POST", "/v3/kv/put", body, {"User-Agent": client})
        assert "error" in json.load(store.connection.getresponse())
        with urllib.request.urlopen(f"http://{page}/status.json", timeout=LIMIT_S) as answer:
            return json.load(answer)["status"]["clusters"][0]["failover"]["reason"]

    try:
        assert reason_after("curl/7.88.1", of_tomorrow=True) == "no-cluster"
        # It asks for another lease.
        assert reason_after("Patroni/9.0.0", lease="7") == "no-cluster"
        assert reason_after("Patroni/9.0.0", of_tomorrow=True) == "store-refuses"
    finally:
        store.process.kill()


def test_a_declined_password_is_reported_as_advice(tmp_path):
    page = f"127.0.0.1:{free_port()}"
    store = PgWitness(tmp_path, page)
    try:
        with urllib.request.urlopen(f"http://{page}/status.json", timeout=LIMIT_S) as answer:
            notes = json.load(answer)["status"]["clusters"][0]["notes"]
        assert [note["level"] for note in notes if note["reason"] == "store-no-password"] == ["advice"]
    finally:
        store.process.kill()
