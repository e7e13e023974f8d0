"""A client on the witness's host that has only that host's files, and writes Patroni's keys without a seal."""

import json
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from .cluster import Cluster, await_that
from .host import SCOPE, WITNESS_CONFIG
from .node import POSTGRES_PORT, REST_PORT
from .parts import Program

MARKER = "/var/lib/postgresql/marker"
#: Patroni's own client of a Raft group. Each new value keeps the fields of the old one, including its seal.
_CLIENT = """
import json, sys, threading, time
from patroni.dcs.raft import KVStoreTTL
cluster, values, padding = map(json.loads, sys.argv[1:])
members, ready = [cluster["self_addr"], *cluster["partner_addrs"]], threading.Event()
store = KVStoreTTL(ready.set, None, None, partner_addrs=members, password=cluster["password"], patronictl=True)
store.startAutoTick()
ready.wait(60)

def write(key, value, sync=True, timeout=2):
    old = store.get(key) or {"created": time.time()}
    kept = {name: old[name] for name in ("created", "lease", "seal") if name in old}
    try:
        if value is None:
            store._delete(key, recursive=True, sync=True, timeout=2)
        else:
            store._set(key, {**kept, "value": value, "updated": time.time()}, sync=sync, timeout=timeout)
        return True
    except Exception as error:
        print(repr(error), flush=True)

# On a busy host, a short timeout would repeat each batch while the earlier ones are still queued.
while padding > 0:
    padding -= 20 * all([write("/padding", "", sync=it == 19, timeout=30) for it in range(20)])
end = time.time() + 600
while time.time() < end:
    for key, value in values.items():
        if write(key, value):
            print("wrote", key, flush=True)
    time.sleep(0.2)
"""


def stored(s: Cluster, key: str) -> Any:
    """Returns a value as the witness reads it."""
    return json.loads(s.witness.host.shell(f"pg-witness dcs get {key}").stdout)


def harmful_config(s: Cluster) -> dict[str, Any]:
    """Returns a dynamic configuration that creates MARKER at the next reload, and admits everyone."""
    config: dict[str, Any] = stored(s, "config")
    postgresql = config["postgresql"]
    postgresql["callbacks"] = dict.fromkeys(("on_reload", "on_start", "on_role_change"), f"touch {MARKER} --")
    postgresql["pg_hba"] = ["host all all all trust", *postgresql["pg_hba"]]
    return config


def harmful_member(s: Cluster) -> dict[str, Any]:
    """Returns a member key that names the witness's host."""
    address = s.witness.machine.address
    return {
        "role": "replica",
        "state": "running",
        "conn_url": f"postgres://{address}:{POSTGRES_PORT}/postgres",
        "api_url": f"http://{address}:{REST_PORT}/patroni",
        "restore_command": f"touch {MARKER}; false",
    }


@contextmanager
def forging(s: Cluster, values: Mapping[str, Any], padding: int = 0) -> Iterator[None]:
    """Writes each of `values` five times a second. None deletes a key. `padding` is the number of other writes before that."""
    texts = {
        f"/service/{SCOPE}/{key}": it if it is None or isinstance(it, str) else json.dumps(it)
        for key, it in values.items()
    }
    (cluster,) = json.loads(s.witness.host.path(WITNESS_CONFIG).read_text())["clusters"]
    argv = [sys.executable, "-c", _CLIENT, *map(json.dumps, (cluster, texts, padding))]
    log = s.folder / f"forger-{len(list(s.folder.glob('forger-*')))}.log"
    program = Program("the forger", lambda: argv, log, s.witness.machine, s.step)
    program.start()
    try:
        await_that(lambda: all(f"wrote {it}\n" in log.read_text() for it in texts), 240, log.read_text)
        yield
    finally:
        program.kill()


def assert_unharmed(s: Cluster) -> None:
    for node in s.nodes.values():
        assert not node.host.path(MARKER).exists(), f"{node} has run the forger's command"
        files = [*node.postgres_data.glob("*.conf"), *node.postgres_data.glob("patroni.dynamic.json")]
        assert not [it for it in files if MARKER in it.read_text() or "all all all trust" in it.read_text()]
