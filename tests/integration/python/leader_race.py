"""Random stores of one PostgreSQL cluster, and whom Patroni's own `ha.py` promotes in each when the
machine of the primary, `a`, is gone.

    leader_race.py SEED COUNT

prints a line of JSON for each: `keys`, below the cluster's path; `watchdog_failed` and `promoted`,
names of servers. PostgreSQL, the watchdog and the network are stand-ins."""

import json
import logging
import random
import sys
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

from patroni import global_config
from patroni.dcs import Cluster, Member
from patroni.dcs.raft import Raft
from patroni.ha import Ha
from patroni.tags import Tags

END_OF_LOG = 1 << 26
TIMELINE = 3

Json = dict[str, Any]


class Dice(random.Random):
    def some(self, **choices: tuple[float, list[Any]]) -> Json:
        """Each key with its likelihood, and then with one of its values."""
        return {key: self.choice(values) for key, (chance, values) in choices.items() if self.random() < chance}

    def among(self, names: list[str], chance: float) -> list[str]:
        return [name for name in names if self.random() < chance]


def server(name: str, **more: Any) -> Json:
    return {"conn_url": f"postgres://{name}:5432/postgres", "api_url": f"http://{name}:8008/patroni",
            "state": "running", "role": "replica", "replication_state": "streaming", "version": "4.1.5",
            "xlog_location": END_OF_LOG, "timeline": TIMELINE, **more}


def replica(name: str, dice: Dice) -> Json:
    tags = dice.some(nofailover=(0.12, [True, False, "false"]), failover_priority=(0.2, [0, 1, 2, "0", "2"]))
    return server(name, tags=Tags._filter_tags(tags), **dice.some(
        xlog_location=(0.4, [END_OF_LOG - lag for lag in (-50, 100, 200, 1 << 19, 2 << 20)]),
        timeline=(0.1, [TIMELINE - 1]),
        state=(0.1, ["stopped", "starting", "crashed"])))


def store(dice: Dice) -> dict[str, str]:
    replicas = ["b", "c", "d"][:dice.choice([1, 1, 2, 2, 3])]
    config = dice.some(
        synchronous_mode=(0.7, [False, True, "on", "quorum", "quorum"]), check_timeline=(0.3, [True]),
        maximum_lag_on_failover=(0.25, [0, "0", 150, "150", 150.5, "1e9", "0x96", "10MB", None]),
        standby_cluster=(0.08, [{"host": "far"}, {}]), failsafe_mode=(0.15, [True, "on"]),
        pause=(0.04, [True, "true", "off"]),
        postgresql=(0.01, [{"pg_hba": ["host all all 10.0.0.0/8 scram-sha-256"] * 2000}]))
    in_sync = dice.among(replicas, 0.8)
    quorum = dice.randrange(len(in_sync) or 1) if config.get("synchronous_mode") == "quorum" else 0
    keys = {
        "config": config, "history": [[line, 1, "no recovery target"] for line in range(1, TIMELINE)],
        "status": dice.choice([{"optime": END_OF_LOG}, {"optime": str(END_OF_LOG)}, END_OF_LOG]),
        "failsafe": {name: server(name)["api_url"] for name in dice.among(["a", *replicas], 0.9)},
        "members/a": server("a", role="primary", replication_state=None),
        **{f"members/{name}": replica(name, dice) for name in replicas},
        **dice.some(
            sync=(0.9, [{"leader": "a", "sync_standby": ",".join(in_sync) or None, "quorum": number}
                        for number in (quorum, str(quorum))]),
            failover=(0.08, [{"leader": "a", "member": name, "scheduled_at": "2099-01-01T00:00:00+00:00"}
                             for name in (None, *replicas)]))}
    return {"leader": "a", **{key: json.dumps(value) for key, value in keys.items()}}


def read(keys: dict[str, str]) -> Cluster:
    nodes = {key: {"index": 1, "value": value} for key, value in keys.items()}
    return Raft.__new__(Raft)._cluster_from_nodes(nodes)


class Replica(Tags):
    """What `Ha` asks of the Patroni that it belongs to."""

    def __init__(self, member: Member, cluster: Cluster, watchdog_failed: list[str]) -> None:
        self._member = member
        self._watchdog_failed = watchdog_failed
        self.postgresql = Mock(**{
            "is_starting.return_value": False, "is_primary.return_value": False,
            "last_operation.return_value": member.data["xlog_location"],
            "replica_cached_timeline.return_value": member.data["timeline"]})
        self.postgresql.name = member.name
        self.dcs = Mock(ttl=30, failsafe=cluster.failsafe)
        self.watchdog = SimpleNamespace(is_healthy=member.name not in watchdog_failed)
        self._servers = {other.name: other.data for other in cluster.members if other.name != "a"}

    @property
    def tags(self) -> Json:
        return dict(self._member.tags)

    def request(self, member: Member, **_: object) -> SimpleNamespace:
        """`GET /patroni` of another server. The primary's fails."""
        data = self._servers[member.name]
        told = {"state": data["state"], "tags": data["tags"], "watchdog_failed": member.name in self._watchdog_failed}
        if data["state"] == "running":
            told |= {"role": "replica", "timeline": data["timeline"],
                     "xlog": {"received_location": data["xlog_location"]}}
        return SimpleNamespace(data=json.dumps(told).encode())


def is_promoted(member: Member, keys: dict[str, str], watchdog_failed: list[str]) -> bool:
    before = read(keys)
    global_config.update(before)
    ha = Ha(Replica(member, before, watchdog_failed))
    ha.old_cluster = before
    ha.cluster = read({key: value for key, value in keys.items() if key != "leader"})
    # Without a thread for each.
    ha.fetch_nodes_statuses = lambda members: [ha.fetch_node_status(other) for other in members]
    # Only a server that runs takes part in the race.
    return member.data["state"] == "running" and bool(ha.is_healthiest_node())


def main(seed: int, count: int) -> None:
    logging.disable(logging.CRITICAL)
    dice = Dice(seed)
    for _ in range(count):
        keys = store(dice)
        replicas = [member for member in read(keys).members if member.name != "a"]
        watchdog_failed = dice.among([member.name for member in replicas], 0.08)
        promoted = [member.name for member in replicas if is_promoted(member, keys, watchdog_failed)]
        print(json.dumps({"keys": keys, "watchdog_failed": watchdog_failed, "promoted": promoted}))


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]))
