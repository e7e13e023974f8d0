"""An etcd server and a pg-witness, each on loopback with an empty store of its own, behind one
interface. `tests/setup etcd3` fetches Debian's etcd."""

import base64
import contextlib
import http.client
import json

from framework import paths, witness
from framework.ports import free_port
from framework.prerequisites import require_programs
from framework.process import Process, await_that

LIMIT_S = 20


def encoded(text):
    return base64.b64encode(text.encode()).decode()


class Names:
    """What each server numbers in its own way, by names that are the same for all: `at-3` for the
    third write of the client, `lease-a` for the lease that it calls so."""

    def __init__(self):
        self.revisions = {}
        self.leases = {}

    def wrote(self, name, answer):
        """Names the revision that a write has made, if it has made one."""
        self.revisions.setdefault(int(answer["header"]["revision"]), name)

    def revision(self, name):
        """The revision of a write, as a request has it; of one that did not happen, another."""
        return str(next((at for at, other in self.revisions.items() if other == name), 1 << 40))

    def common(self, answer):
        """An answer with these names, and without what no other server can say."""
        if isinstance(answer, list):
            return [self.common(part) for part in answer]
        if not isinstance(answer, dict):
            return answer
        names = {number: name for name, number in self.leases.items()}
        told = {name: self.common(part) for name, part in answer.items()
                if name not in ("header", "create_revision", "version")}
        revision = told.pop("mod_revision", None)
        if revision and "lease" not in told:
            told["mod_revision"] = self.revisions[int(revision)]
        for name in ("ID", "lease"):
            if name in told:
                told[name] = names.get(told[name], "unknown")
        return told


def has_written(path, answer):
    """Whether the request has changed the store, by its answer."""
    if path == "kv/txn":
        second = answer.get("responses", [{}])[0].get("response_txn", {})
        return answer.get("succeeded") or second.get("succeeded")
    return "header" in answer and (path == "kv/put" or "deleted" in answer)


class Server(Names):
    """`ask` posts a request and returns the JSON of the response; of a watch, its first message."""

    def __init__(self, name, argv, port, folder):
        super().__init__()
        self.name = name
        self.port = port
        self.process = Process(argv, folder / f"{name}.log")
        await_that(self._answers, LIMIT_S, name)
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=LIMIT_S)

    def _answers(self):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=LIMIT_S)
        try:
            connection.request("POST", "/v3/kv/range", json.dumps({"key": encoded("a")}))
            return connection.getresponse().status == 200
        except OSError:
            return False
        finally:
            connection.close()

    def post(self, path, body):
        self.connection.request("POST", f"/v3/{path}", json.dumps(body))
        return self.connection.getresponse()

    def ask(self, path, body):
        response = self.post(path, body)
        if path != "watch":
            return json.loads(response.read())
        with contextlib.closing(self.connection):
            return json.loads(response.readline())

    def changes(self, keys, since, last_key):
        """What a watch tells from a write on until `last_key` has changed."""
        response = self.post("watch", {"create_request": {**keys, "start_revision": self.revision(since)}})
        changes = []
        while not changes or changes[-1]["kv"]["key"] != encoded(last_key):
            result = json.loads(response.readline())["result"]
            changes += result.get("events", [])
        self.connection.close()
        return changes


class Etcd(Server):
    def ask(self, path, body):
        answer = super().ask(path, body)
        # Debian's etcd 3.5 omits `error`, which repeats `message` in 3.4.
        return {"error": answer["message"], **answer} if "message" in answer else answer

    def __init__(self, folder):
        require_programs(paths.ETCD)
        port, peers = free_port(), f"http://127.0.0.1:{free_port()}"
        url = f"http://127.0.0.1:{port}"
        super().__init__("etcd", [
            paths.ETCD, "--data-dir", folder / "etcd", "--listen-client-urls", url, "--advertise-client-urls", url,
            "--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers,
            "--initial-cluster", f"default={peers}"], port, folder)


class PgWitness(Server):
    def __init__(self, folder, page="off", **etcd3):
        port = free_port()
        configuration = folder / "pg-witness.json"
        configuration.write_text(json.dumps({
            "data_dir": str(folder / "pg-witness"), "http": {"listen": page},
            "clusters": [{"name": "main", "self_addr": f"127.0.0.1:{free_port()}", "partner_addrs": [],
                          "bootstrap": "new", "etcd3": {"listen": f"127.0.0.1:{port}", **etcd3}}]}))
        configuration.chmod(0o600)
        super().__init__("pg-witness", [*witness.WITHOUT_PASSWORDS, *witness.command("rust", configuration)], port, folder)
