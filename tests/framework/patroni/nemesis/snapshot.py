"""A snapshot of a running server, and its restoration while that server has no power."""

from .. import faults
from ..cluster import Cluster
from ..host import DATA_DIR, STORE_DIR
from ..node import Node


class Snapshot:
    """A copy of PostgreSQL's data directory and, `with_dcs`, of the Raft state at the same instant."""

    def __init__(self, s: Cluster, node: Node, with_dcs: bool) -> None:
        self._s, self.node = s, node
        self._directories = (DATA_DIR, STORE_DIR) if with_dcs else (DATA_DIR,)
        with faults.HOST_FROZEN(s, node):
            self._for_each("rm -rf $it.snapshot; cp -a $it $it.snapshot; rm -f $it.snapshot/postmaster.pid")

    def restore(self) -> None:
        """The directory of the Raft state can be a mount point. A later power cut must not undo the restoration."""
        self._s.step(f"{self.node}: {' and '.join(self._directories)} reverted")
        self._for_each("find $it -mindepth 1 -delete; mv $it.snapshot/* $it; rm -r $it.snapshot; sync -f $it")

    def _for_each(self, commands: str) -> None:
        self.node.host.shell(f"set -e; for it in {' '.join(self._directories)}; do {commands}; done")
