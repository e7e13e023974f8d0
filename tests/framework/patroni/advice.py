"""An operator who knows only what `pg-witness status` and the commands print, and runs that as root."""

import json
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from framework import clock

from .cluster import Cluster, await_that
from .host import SCOPE, STORE_DIR
from .node import Node
from .runbook import Runbook
from .witness_machine import WitnessMachine

Host = Node | WitnessMachine

#: The operator acts on a remedy that has been the first one for this long.
READING_S = 8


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


@dataclass(frozen=True)
class Remedy:
    """The words of a remedy, and the command that follows them."""

    advice: str = ""
    command: str = ""


def first_remedy(told: dict[str, Any]) -> Remedy:
    """Returns the remedy that plain `status` prints first: that of the verdict, or else that of a warning."""
    # The hosts' directories may be on a tmpfs.
    notes = [it for it in told.get("notes", []) if it["level"] != "advice" and "in RAM" not in it["text"]]
    for place in [told["failover"], *notes] if told else []:
        if place["remedy"]:
            command = (place["action"] or {}).get("command", "")
            return Remedy(place["remedy"].removesuffix(f": {command}"), command)
    return Remedy()


def install_journalctl(node: Node) -> None:
    """Patroni's output, which includes PostgreSQL's, stands for its journal, which `status` reads with `-r`."""
    node.host.install("/usr/local/bin/journalctl", f"#!/bin/sh\ntail -n 5000 {node.log} | tac\n", mode="755")


class Operator:
    """Follows the first remedy, and nothing else, until every host reports a Yes with accepted writes.

    A command runs as printed, on the server that the advice names. `by_hand` has the work that has no command, by a
    pattern for the advice that asks for it, or for an error that the status quotes. No host may give advice that matches a pattern in `wrong`."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.by_hand: dict[str, Callable[[re.Match[str]], object]] = {
            r"^Start Patroni on (\w+)": lambda found: cluster.nodes[found[1]].patroni.start()
        }
        for node in cluster.nodes.values():
            install_journalctl(node)
        self.wrong: list[str] = []
        #: The patterns that the followed advice or the quoted errors are to match.
        self.expected: list[str] = []
        #: The hosts that were down while the cause could be observed, and so cannot name it.
        self.unaware: set[str] = set()
        #: The last time at which a server's status has reported work in progress.
        self._progressed = clock.now()
        #: The advice that was followed, in order.
        self.followed: list[str] = []
        self._last: dict[str, dict[str, Any]] = {}

    def look(self) -> dict[str, Remedy]:
        """Returns the first remedy on each host. Like systemd, it restarts a Patroni that has exited."""
        for node in self._cluster.nodes.values():
            node.supervise()
        self._last = {name: json.loads(it.get("status.json") or "{}") for name, it in self._cluster.members.items()}
        self._last = {name: it["status"]["clusters"][0] for name, it in self._last.items() if it}
        with open(self._cluster.folder / "samples.jsonl", "a") as samples:
            print(json.dumps({"time": clock.now(), **self._last}), file=samples)
        remedies = {name: first_remedy(told) for name, told in self._last.items()}
        # A Patroni that stops sets the tag nosync itself.
        assert not any("Remove the tag" in it.advice for it in remedies.values()), remedies
        return remedies

    def await_advice(self, pattern: str, lasting_s: float = READING_S) -> None:
        """Waits until the first remedy on every host has matched `pattern` for `lasting_s`."""
        since = clock.now()

        def has_lasted() -> bool:
            nonlocal since
            remedies = self.look()
            if not set(self._cluster.members) <= {*remedies, *self.unaware} or not all(
                re.search(pattern, it.advice) for name, it in remedies.items() if name not in self.unaware
            ):
                since = clock.now()
            return bool(clock.now() - since > lasting_s)

        await_that(has_lasted, 90 + lasting_s, lambda: f"the advice {pattern!r}:\n{self._texts()}", every_s=1)
        for host in self._cluster.members.values():
            text = self._text(host)
            assert not any(re.search(it, " ".join(text.split())) for it in self.wrong), f"on {host}:\n{text}"

    def restore_redundancy(self) -> None:
        current, since = Remedy(), clock.now()
        done: set[Remedy] = set()

        def is_redundant() -> bool:
            nonlocal current, since
            remedy = self.look().get("witness", Remedy())
            if remedy != current:
                current, since = remedy, clock.now()
            if remedy not in done and (not self.followed or clock.now() - since > READING_S) and self._follow(remedy):
                done.add(remedy)
            answers = [told[it]["answer"] for told in self._last.values() for it in ("failover", "writes")]
            alarms = [it for told in self._last.values() for it in told["notes"] if it["reason"] == "checksum-failures"]
            return answers == ["yes"] * 2 * len(self._cluster.members) and bool(self.followed) and not alarms

        await_that(is_redundant, 300, lambda: f"a Yes after {self.followed}:\n{self._texts()}", every_s=1)

    def _follow(self, remedy: Remedy) -> bool:
        """Returns False if the remedy asks for nothing that this operator can do."""
        errors = self._quoted_errors(remedy)
        if "is in progress on this host" in errors:
            self._progressed = clock.now()
        for pattern, work in self.by_hand.items():
            if found := re.search(pattern, remedy.advice) or re.search(pattern, errors):
                self._cluster.step(f"operator: {remedy.advice}")
                work(found)
                break
        else:
            if not remedy.command or clock.now() - self._progressed < READING_S:
                return False
            self._paste(remedy)
        self.followed.append(remedy.advice + errors)
        return True

    def _quoted_errors(self, remedy: Remedy) -> str:
        host = re.search(r"[Rr]un pg-witness status on (\w+), which quotes", remedy.advice)
        text = self._text(self._cluster.nodes[host[1]]) if host else ""
        return "".join(re.findall(r"(?s)\n[^\n]* on this host[.: ].*", text))

    def _paste(self, remedy: Remedy) -> None:
        text = self._text(self._cluster.witness)
        assert remedy.command in map(str.strip, text.splitlines()), text
        place = re.search(r"[Rr]un (?:as root )?on (a server|\w+)$", remedy.advice)
        assert place, f"{remedy.advice!r} names no host"
        nodes = self._cluster.nodes
        node = next(it for it in nodes.values() if it.store.running) if place[1] == "a server" else nodes[place[1]]
        self._cluster.step(f"operator on {node}: {remedy.command}")
        done = node.host.shell(remedy.command, check=False)
        assert done.returncode == 0, f"{remedy.command}: {done.stdout}{done.stderr}"

    def _text(self, host: Host) -> str:
        return host.host.shell("pg-witness status", check=False).stdout

    def _texts(self) -> str:
        return "\n".join(f"-- on {host}:\n{self._text(host)}" for host in self._cluster.members.values())
