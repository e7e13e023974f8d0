"""The time that a witness behind a slow link needs after an absence, until it counts for the quorum again."""

import base64
import http.client
import json
import math
import subprocess
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any

from framework import clock
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.host import SCOPE
from framework.patroni.node import STORE_PORT, Member, Node
from framework.patroni.options import LIGHT
from framework.patroni.scenario import scenario

ROUND_TRIP_MS, DROPOUT_S, HOUR_S = 60, 40, 3600
#: The limit at 128 kbit/s, and the longest wait in any case.
GOAL_S, WAIT_S = 20, 120
#: The witness has caught up when it has all entries that were committed this long ago.
LAG_S = 2
#: The time for which it is observed afterwards.
OBSERVED_S = 30
#: The connections that replay writes.
WRITERS = 8

CASES: dict[str, Any] = {
    **LIGHT,
    "clients": ("local",),
    "tier": "benchmark",
    "raft_leader": "primary",
    "kbit": [128, 64],
}


class Gateway:
    """A connection to the etcd API on a member's own host, which does not use the slow link."""

    def __init__(self, s: Cluster, member: Member) -> None:
        host = member.machine.address if s.kind == "etcd" else "127.0.0.1"
        self._connection = http.client.HTTPConnection(host, STORE_PORT, timeout=10)
        member.machine.do(self._connection.connect)
        self._headers: dict[str, str] = {}
        login = s.nodes["pg1"].settings()["etcd3"]
        if "username" in login:
            reply = self.post("auth/authenticate", name=login["username"], password=login["password"])
            self._headers["Authorization"] = reply["token"]

    def post(self, path: str, **body: str) -> Any:
        self._connection.request("POST", f"/v3/{path}", json.dumps(body), self._headers)
        response = self._connection.getresponse()
        assert response.status == 200, response.read()
        return json.load(response)

    def close(self) -> None:
        self._connection.close()


def limit_link(s: Cluster, kbit: int) -> None:
    """Gives the witness's link this rate in each direction, and a queue of one second."""
    s.witness.machine.move_away(ROUND_TRIP_MS, 0, s.folder / "link.log")
    for tap in ("near0", "far0"):
        queue = f"qdisc add dev {tap} root tbf rate {kbit}kbit burst 1600 latency 1s"
        subprocess.run(["tc", "-n", s.network.switch, *queue.split()], check=True)


def progress(s: Cluster) -> tuple[int, int, int] | None:
    """Returns the term, the commit index and the witness's index, or None unless a server is the Raft leader.
    etcd does not report what a follower has acknowledged, so its witness's own commit index is used."""
    if s.kind == "etcd":
        with closing(Gateway(s, s.nodes["pg1"])) as near, closing(Gateway(s, s.witness)) as far:
            server, witness = near.post("maintenance/status"), far.post("maintenance/status")
        return int(server["raftTerm"]), int(server["raftIndex"]), int(witness["raftIndex"])
    for node in s.nodes.values():
        status = s.ask(node, "status")
        if isinstance(status, dict) and status["leader"] == node.raft_address:
            matched = status.get(f"match_idx_server_{s.witness.raft_address}", 0)
            return status["raft_term"], status["commit_idx"], matched
    return None


def replay(s: Cluster, node: Node, count: int) -> None:
    """Writes copies of a member key, as fast as the DCS accepts them."""
    keys = f"/service/{SCOPE}/members/{node.name}", "/replayed"
    original, copy = (base64.b64encode(key.encode()).decode() for key in keys)

    def write(writer: int) -> None:
        with closing(Gateway(s, node)) as gateway:
            value = gateway.post("kv/range", key=original)["kvs"][0]["value"]
            for _ in range(writer, count, WRITERS):
                gateway.post("kv/put", key=copy, value=value)

    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(write, range(WRITERS)))


def catch_up(s: Cluster, absence_s: int) -> float:
    """Returns the seconds from the return of the link, or infinity. The writes after `DROPOUT_S` are replayed."""

    def current() -> Any:
        return await_that(lambda: progress(s), 30, s.describe)

    for node in s.nodes.values():
        s.cut(node, s.witness)
    _, first, _ = current()
    s.endure(DROPOUT_S)
    if absence_s > DROPOUT_S:
        replay(s, s.await_well(), (current()[1] - first) * (absence_s - DROPOUT_S) // DROPOUT_S)
    term, last, _ = current()
    s.heal()
    returned, commits = clock.now(), deque([last], maxlen=2 * LAG_S)

    def is_current() -> bool:
        time.sleep(0.5)
        _, commit, held = current()
        commits.append(commit)
        return bool(held >= commits[0])

    seconds = math.inf
    while seconds == math.inf and clock.now() < returned + WAIT_S:
        if is_current():
            seconds = round(clock.now() - returned, 1)
    samples = [is_current() for _ in range(2 * OBSERVED_S)]
    s.seen |= {
        f"{absence_s} s: entries": last - first,
        f"{absence_s} s: percent current": 100 * sum(samples) // len(samples),
        f"{absence_s} s: terms": current()[0] - term,
    }
    return seconds


@scenario(**CASES, fast_failover=True, stall_failover=True, peer="etcd")
@scenario(**CASES, dcs="raft")
def test_witness_catches_up(s: Cluster, kbit: int, speed_limit: Callable[[str, float, float], None]) -> None:
    limit_link(s, kbit)
    for absence_s in (DROPOUT_S, HOUR_S) if s.options.dcs == "etcd3" else (DROPOUT_S,):
        has_goal = kbit == 128 and s.kind != "etcd"
        speed_limit(f"{absence_s} s", catch_up(s, absence_s), GOAL_S if has_goal else math.inf)
    assert s.kind == "etcd" or not s.was_demoted()
