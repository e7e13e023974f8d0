"""An operator who knows only what `pg-witness status` and the commands print, and runs that as root."""

import json
import re
from typing import Any

from .cluster import Cluster, await_that
from .host import SCOPE, STORE_DIR
from .node import Node
from .runbook import Runbook
from .witness_machine import WitnessMachine

Host = Node | WitnessMachine


def status(member: Host) -> dict[str, Any]:
    """Returns the cluster in `status --json`; empty while pg-witness does not respond."""
    printed = member.host.shell("pg-witness status --json", check=False).stdout
    clusters = json.loads(printed or "{}").get("status", {}).get("clusters")
    return dict(clusters[0]) if clusters else {}


def offered(member: Host) -> dict[str, Any]:
    """Returns the command below the verdict; empty if there is none."""
    return dict(status(member).get("failover", {}).get("action") or {})


def await_offer(member: Host, name: str) -> str:
    """Waits until the status offers the command `name` for its own host, and returns that."""

    def is_offered() -> str | None:
        action = offered(member)
        return str(action["command"]) if action.get("name") == name and action["arguments"] == [SCOPE] else None

    return str(await_that(is_offered, 60, lambda: f"{name} on {member}: {status(member).get('failover')}", every_s=1))


def while_stopped(book: Runbook, member: Host, command: str) -> str:
    return book.execute(member, ["systemctl stop pg-witness", command, "systemctl start pg-witness"])


def recover(book: Runbook, node: Node) -> str:
    """Runs the preview that the status offers, and then the command in that. Returns the preview on one line."""
    preview = book.execute(node, [await_offer(node, "recover")])
    confirmation = re.search(r"^ +(.*recover --accept-loss.*)$", preview, re.MULTILINE)
    assert confirmation and "--primary" not in confirmation[1], preview
    while_stopped(book, node, confirmation[1])
    return " ".join(preview.split())


def reset(book: Runbook, member: Host) -> str:
    return while_stopped(book, member, await_offer(member, "reset"))


def recover_from_the_witness(cluster: Cluster) -> tuple[Node, Runbook]:
    """Both data nodes lose power and their Raft state, and the primary returns and is recovered. The caller must
    reset the witness and start the standby, which is returned."""
    primary, standby, book = cluster.primary(), cluster.standby(), Runbook(cluster, "recovery.md", "Loss of quorum")
    book.skip()
    # A Raft leader would copy its log to the empty member.
    cluster.await_raft(*cluster.nodes, limit_s=120)
    for node in (standby, primary):
        node.crash()
        node.host.shell(f"find {STORE_DIR} -mindepth 1 -delete")
    primary.start()
    preview = recover(book, primary)
    assert re.search(r"the newest Raft state is that of \S+:2222", preview), preview
    await_role(cluster, primary, "primary")
    return standby, book


def await_role(cluster: Cluster, node: Node, role: str, limit_s: float = 120) -> None:
    """Waits for `primary` or `standby`, and meanwhile restarts each Patroni that exits, as systemd does."""

    def has_role() -> bool:
        for each in cluster.nodes.values():
            each.supervise()
        return bool(cluster.roles()[node.name] == role)

    await_that(has_role, limit_s, cluster.describe)
