"""Snapshots of a server's data directory."""

from . import faults
from .cluster import Cluster
from .host import DATA_DIR
from .node import Node


def take_snapshot(s: Cluster, node: Node) -> None:
    with faults.POSTGRES_FROZEN(s, node):
        node.host.shell(f"cp -a {DATA_DIR} {DATA_DIR}.snapshot && rm {DATA_DIR}.snapshot/postmaster.pid")


def restore_snapshot(node: Node) -> None:
    """The lock file of the socket outlasts the data directory, and names the killed postmaster."""
    node.await_reaping()
    node.host.shell(f"rm -r {DATA_DIR} && mv {DATA_DIR}.snapshot {DATA_DIR}")
