"""The reference cluster with three of Debian's etcd servers as its store, to compare with: each Patroni
has all three in `hosts`, and etcd its default timers. `tests/setup etcd3` fetches it."""

import json
import shutil
import urllib.request
from typing import Any

from framework import paths

from .cluster import await_that
from .node import STORE_PORT, Member
from .parts import Program
from .reference import STORE_DIR, Reference, Server, Witness


def _command(member: Member, partners: list[str], state: str = "new") -> list[str]:
    """Each server has its address as its name, and its peers on the port of Raft."""
    host, peers = member.machine.address, [member.raft_address, *partners]
    clients, own = f"http://{host}:{STORE_PORT}", f"http://{member.raft_address}"
    return [str(paths.ETCD), "--name", host, "--data-dir", STORE_DIR, "--listen-client-urls", clients,
            "--advertise-client-urls", clients,
            "--listen-peer-urls", own, "--initial-advertise-peer-urls", own, "--initial-cluster-state", state,
            "--initial-cluster", ",".join(f"{peer.partition(':')[0]}=http://{peer}" for peer in peers)]


class EtcdNode(Server):
    """A data node with an etcd server beside its Patroni."""

    #: Its write-ahead log takes 128 MB from the start.
    STORE_DISK_BYTES = 160 << 20
    #: How its server begins without data.
    cluster_state = "new"

    def _store_of(self, kind: str) -> Program:
        return Program(f"{self}'s store", lambda: _command(self, self._partners(self), self.cluster_state),
                       self.folder / "store.log", self.machine, self._step)


class EtcdMachine(Witness):
    """The third machine, with an etcd server."""

    def _command(self) -> list[str]:
        return _command(self, self._partners(self))


class EtcdStereo(Reference):
    """What `Stereo` asks by PySyncObj's protocol is asked of etcd's gateway."""

    NODE, THIRD = EtcdNode, EtcdMachine
    OBSERVES_RAFT = False

    def leadership(self) -> tuple[str, int] | None:
        statuses = {member: self._post(member, "maintenance/status") for member in self.members.values()}
        if not all(statuses.values()):
            return None
        named = {(status.get("leader"), status["raftTerm"]) for status in statuses.values()}
        leaders = [(member.raft_address, int(status["raftTerm"])) for member, status in statuses.items()
                   if status.get("leader") == status["header"]["member_id"]]
        return leaders[0] if len(named) == 1 and leaders else None

    def give_raft_to(self, name: str) -> None:
        def done() -> bool:
            leader = self.raft_leader()
            if leader not in (name, None):
                self._post(self.members[leader], "maintenance/transfer-leadership",
                           targetID=self._id_of(self.members[name]))
            return leader == name

        await_that(done, 60, self.describe, every_s=1)

    def renew_store(self, node: EtcdNode) -> None:
        """A server without its data must be removed and added, which etcd allows some seconds after the last."""
        old = self._id_of(node)
        node.store.stop()
        shutil.rmtree(node.raft_data)
        for request, body in (("remove", {"ID": old}), ("add", {"peerURLs": [f"http://{node.raft_address}"]})):
            await_that(lambda: self._post(self.witness, f"cluster/member/{request}", **body), 60,
                       f"etcd to {request} the member", every_s=1)
        node.cluster_state = "existing"
        node.store.start()

    def _customize(self, patroni: dict[str, Any], node: Server) -> None:
        super()._customize(patroni, node)
        members = [node, self.other(node), self.witness]
        patroni["etcd3"] = {"hosts": [f"{member.machine.address}:{STORE_PORT}" for member in members]}

    def _id_of(self, member: Member) -> str:
        return await_that(lambda: self._post(member, "maintenance/status"), 30, self.describe)["header"]["member_id"]

    def _post(self, member: Member, path: str, **body: object) -> dict | None:
        def ask() -> dict | None:
            url = f"http://{member.machine.address}:{STORE_PORT}/v3/{path}"
            try:
                with urllib.request.urlopen(url, json.dumps(body).encode(), timeout=3) as response:
                    return json.load(response)
            except OSError:
                return None

        return self.outside.do(ask)
