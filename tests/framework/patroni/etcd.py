"""The reference cluster with three of Debian's etcd servers as its store, to compare with: each Patroni
has all three in `hosts`, and etcd its default timers. `tests/setup etcd3` fetches it."""

import json
import shutil
import urllib.request
from typing import Any

from framework import paths
from framework.process import await_that

from .host import STORE_DIR
from .node import STORE_PORT, Member, Node
from .options import Addon


def _command(member: Member, partners: list[str], state: str = "new") -> list[str]:
    """Each server has its address as its name, and its peers on the port of Raft."""
    host, peers = member.machine.address, [member.raft_address, *partners]
    clients, own = f"http://{host}:{STORE_PORT}", f"http://{member.raft_address}"
    return [str(paths.ETCD), "--name", host, "--data-dir", STORE_DIR, "--listen-client-urls", clients,
            "--advertise-client-urls", clients,
            "--listen-peer-urls", own, "--initial-advertise-peer-urls", own, "--initial-cluster-state", state,
            "--initial-cluster", ",".join(f"{peer.partition(':')[0]}=http://{peer}" for peer in peers)]


class Etcd(Addon):
    """What `Cluster` asks by PySyncObj's protocol is asked of etcd's gateway."""

    def install(self) -> None:
        for member in self.cluster.members.values():
            member.store_command = _command(member, self.cluster.partners(member))

    def leadership(self) -> tuple[str, int] | None:
        statuses = {member: self._post(member, "maintenance/status") for member in self.cluster.members.values()}
        if not all(statuses.values()):
            return None
        named = {(status.get("leader"), status["raftTerm"]) for status in statuses.values()}
        leaders = [(member.raft_address, int(status["raftTerm"])) for member, status in statuses.items()
                   if status.get("leader") == status["header"]["member_id"]]
        return leaders[0] if len(named) == 1 and leaders else None

    def leader(self) -> str | None:
        address, _ = self.leadership() or (None, 0)
        return next((name for name, member in self.cluster.members.items() if member.raft_address == address), None)

    def give_raft_to(self, name: str) -> None:
        def done() -> bool:
            leader = self.cluster.raft_leader()
            if leader not in (name, None):
                self._post(self.cluster.members[leader], "maintenance/transfer-leadership",
                           targetID=self._id_of(self.cluster.members[name]))
            return leader == name

        await_that(done, 60, self.cluster.describe, every_s=1)

    def renew_store(self, node: Node) -> None:
        """A server without its data must be removed and added, which etcd allows some seconds after the last."""
        old = self._id_of(node)
        node.store.stop()
        shutil.rmtree(node.raft_data)
        for request, body in (("remove", {"ID": old}), ("add", {"peerURLs": [f"http://{node.raft_address}"]})):
            await_that(lambda: self._post(self.cluster.witness, f"cluster/member/{request}", **body), 60,
                       f"etcd to {request} the member", every_s=1)
        node.store_command = _command(node, self.cluster.partners(node), "existing")
        node.store.start()

    def customize(self, patroni: dict[str, Any], node: Node) -> None:
        members = [node, self.cluster.other(node), self.cluster.witness]
        patroni["etcd3"] = {"hosts": [f"{member.machine.address}:{STORE_PORT}" for member in members]}

    def _id_of(self, member: Member) -> str:
        return await_that(lambda: self._post(member, "maintenance/status"), 30, self.cluster.describe)["header"]["member_id"]

    def _post(self, member: Member, path: str, **body: object) -> dict | None:
        def ask() -> dict | None:
            url = f"http://{member.machine.address}:{STORE_PORT}/v3/{path}"
            try:
                with urllib.request.urlopen(url, json.dumps(body).encode(), timeout=3) as response:
                    return json.load(response)
            except OSError:
                return None

        return self.cluster.outside.do(ask)
