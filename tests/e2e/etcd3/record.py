"""Has Patroni's own client of `etcd3:` do all that it can with a real etcd, and keeps the requests and
answers in `tests/data/etcd3/patroni-RELEASE.jsonl`. With a Python that has that release and python-etcd:

    PYTHONPATH=tests PYTHON tests/e2e/etcd3/record.py
"""

import inspect
import json
import tempfile
import threading
from pathlib import Path
from typing import Any

import urllib3
from patroni.dcs import get_dcs
from patroni.version import __version__
from framework.paths import ROOT
from framework.process import await_that

from e2e.etcd3.stores import LIMIT_S, Etcd


def record(etcd: Etcd) -> list[dict[str, Any]]:
    """A list that grows by each exchange with the store. Of a watch it has the first message."""
    exchanges = []
    urlopen = urllib3.PoolManager.urlopen

    def recording(pool: urllib3.PoolManager, method: str, url: str, **more: Any) -> urllib3.HTTPResponse:
        response = urlopen(pool, method, url, **more)
        path = url.partition("/v3/")[2]
        # A thread reads all keys and watches them, again and again: only its first round has a known place.
        is_in_order = threading.current_thread() is threading.main_thread() or not is_watching(exchanges)
        if is_in_order and path not in ("", "cluster/member/list"):
            request = json.loads(more["body"])
            answer = json.loads(response.data) if path != "watch" else etcd.ask(path, request)
            if header := answer.get("result", answer).get("header"):
                answer.get("result", answer)["header"] = {"revision": header["revision"]}
            exchanges.append({"path": path, "request": request, "answer": answer})
        return response

    urllib3.PoolManager.urlopen = recording
    return exchanges


def is_watching(exchanges: list[dict[str, Any]]) -> bool:
    return any(exchange["path"] == "watch" for exchange in exchanges)


def live(dcs: Any) -> None:
    """From the bootstrap of a cluster to its removal."""
    def as_leader(method: Any) -> bool:
        # What these take differs from release to release.
        cluster = dcs.get_cluster()
        known = {"cluster": cluster, "leader": cluster.leader, "last_lsn": 7}
        return method(**{name: known[name] for name in inspect.signature(method).parameters if name in known})

    def revision(key: str) -> str:
        # The first field, whatever its name.
        return getattr(dcs.get_cluster(), key)[0]

    assert dcs.touch_member({"state": "running"})
    assert dcs.initialize() and not dcs.initialize()
    assert dcs.cancel_initialization()
    assert dcs.initialize(create_new=False, sysid="1")
    assert dcs.set_config_value("{}") and dcs.set_config_value('{"ttl":30}', revision("config"))
    assert dcs.attempt_to_acquire_leader() and not dcs.attempt_to_acquire_leader()
    assert as_leader(dcs.update_leader) and as_leader(dcs.update_leader)
    assert dcs.set_sync_state_value("{}")
    old = revision("sync")
    assert dcs.set_sync_state_value('{"leader":"a"}', old) and not dcs.delete_sync_state(old)
    assert dcs.delete_sync_state(revision("sync"))
    assert dcs.set_history_value("[]")
    assert dcs.manual_failover("a", "b") and dcs.set_failover_value("", revision("failover"))
    assert as_leader(dcs.delete_leader)
    # With another ttl comes another lease, to which the leader key moves.
    for ttl in (40, 50):
        dcs.set_ttl(ttl)
        assert dcs.touch_member({"state": "running"})
        assert dcs.take_leader() if ttl == 40 else as_leader(dcs.update_leader)
    assert dcs.delete_cluster()


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        etcd = Etcd(Path(folder))
        try:
            exchanges = record(etcd)
            dcs = get_dcs({"scope": "s", "name": "a", "ttl": 30, "loop_wait": 10, "retry_timeout": 10,
                           "etcd3": {"host": f"127.0.0.1:{etcd.port}", "username": "u", "password": "p"}})
            await_that(lambda: is_watching(exchanges), LIMIT_S, "the watch")
            live(dcs)
        finally:
            etcd.process.kill()
    lines = [json.dumps(exchange, separators=(",", ":")) + "\n" for exchange in exchanges]
    (ROOT / f"tests/data/etcd3/patroni-{__version__}.jsonl").write_text("".join(lines))


if __name__ == "__main__":
    main()
