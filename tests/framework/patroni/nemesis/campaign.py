"""Runs a schedule on one cluster, and checks the cluster after each episode.

Every commit that a client saw acknowledged counts as synchronous: all writers use `synchronous_commit = on`.
That includes commits made while Patroni had dropped the standby, because Patroni must
then not promote it. It also includes a commit that the driver reports as a success after a cancel request.
A statement that failed or was abandoned may or may not have committed, and is not checked."""

import re
from contextlib import suppress

from framework import clock

from .. import advice, history, judgement
from ..application import Application, Write
from ..cluster import Cluster, await_that
from ..early_release import releases, state
from ..node import Node
from ..stalls import handovers
from ..subscriptions import Subscriptions
from ..witness_log import said
from .injector import COMMIT_LIMIT_S, REFUSAL, Injector
from .mixed import CANCEL, MixedSchedule
from .schedule import FIRST_FAULT_S, HOST, PRIMARY, REVERT, Episode, Schedule
from .snapshot import Snapshot

#: The query timeout of the client that cancels, and the time after which it closes its connection.
CANCEL_S, ABANDON_S = 1, 5


def run(s: Cluster, schedule: Schedule | MixedSchedule) -> None:
    """Raises AssertionError after the first episode with a violation. `s.seen` receives the counts."""
    s.seen = {"faults": [], "episodes": 0, "kinds": [], "episode_s": [], "recovery_s": []}
    s.seen |= dict.fromkeys(("armed", "lost", "split_brain", "refusals", "false_refusals", "reinits", "cancels"), 0)
    client = _start_cancelling_client(s)
    subscriptions = _subscriptions(s)
    for episode in schedule.episodes():
        if subscriptions:
            subscriptions.await_slot_copy()
        began = clock.now()
        if schedule.is_fast and episode.needs_arming:
            s.seen["armed"] += _await_arming(s)
        snapshot = _age_snapshot(s, episode)
        s.seen["episodes"] += 1
        s.step(f"episode {s.seen['episodes']}, {episode.kind}")
        primary, injector = s.await_well(), Injector(s, snapshot)
        injector.run(episode)
        reverted = snapshot.node if snapshot else None
        violations = _check(s, reverted) + _false_refusals(s, began, primary, reverted)
        violations += [f"no commit for {COMMIT_LIMIT_S} s during the fault {it}" for it in injector.without_commit]
        if subscriptions and not violations:
            violations += _check_subscriptions(s, subscriptions)
        cancels = client.log.read_text().count("cancel request")
        if episode.kind == CANCEL and cancels == s.seen["cancels"]:
            violations.append("the client has sent no cancel request")
        s.seen["cancels"] = cancels
        s.seen["faults"] += [fault.kind for fault in injector.injected]
        s.seen["kinds"].append(episode.kind)
        s.seen["episode_s"].append(round(clock.now() - began))
        faults = "; ".join(map(str, injector.injected))
        print(f"{schedule}: episode {s.seen['episodes']} took {s.seen['episode_s'][-1]} s: {faults}", flush=True)
        if violations:
            error = judgement.LostCommits if s.seen["lost"] else AssertionError
            raise error(f"episode {s.seen['episodes']} ({faults}): {'; '.join(violations)}")
    if subscriptions:
        subscriptions.set_peer_enabled(False)


def _subscriptions(s: Cluster) -> Subscriptions | None:
    return next((it for it in s.addons if isinstance(it, Subscriptions)), None)


def _await_streaming(s: Cluster) -> None:
    subscriptions = _subscriptions(s)
    if subscriptions:
        subscriptions.set_peer_enabled(False)
    judgement.streaming(s)
    if subscriptions:
        subscriptions.set_peer_enabled(True)


def _start_cancelling_client(s: Cluster) -> Application:
    client = Application("cancelling", s.outside, s.folder, pause_s=0.2)
    client.conninfo, client.cancel_s, client.patience_s = s.conninfo, CANCEL_S, ABANDON_S
    s.further_applications.append(client)
    s.watch()
    client.start()
    client.await_writes(1)
    return client


def _age_snapshot(s: Cluster, episode: Episode) -> Snapshot | None:
    """Takes the snapshot that the episode restores, if any. Until the first fault, the standby must then have been
    synchronous for the snapshot's age, or else the loss could be one that the guarantee permits."""
    revert = next((fault for fault in episode.faults if fault.kind == REVERT), None)
    if not revert:
        return None
    for _ in range(5):
        primary = s.await_well()
        snapshot = Snapshot(s, primary if revert.role == PRIMARY else s.other(primary), with_dcs=revert.part == HOST)
        if _stays_well(s, primary, episode.snapshot_age_s - FIRST_FAULT_S):
            return snapshot
    raise AssertionError(f"the cluster did not stay redundant after a snapshot: {s.describe()}")


def _stays_well(s: Cluster, primary: Node, seconds: float) -> bool:
    end = clock.now() + seconds
    await_that(lambda: s.well() is not primary or clock.now() >= end, seconds + 60, "time to pass")
    return clock.now() >= end and s.well() is primary


def _await_arming(s: Cluster) -> bool:
    """Returns False if fast failover has disarmed itself after repeated releases."""

    def reason() -> str | None:
        return state(s, s.other(s.await_well())).get("reason")

    await_that(
        lambda: reason() in ("armed", "repeated"),
        s.timing["ttl"] + 120,
        lambda: f"fast failover to be armed: {reason()}",
        every_s=1,
    )
    return reason() == "armed"


def _false_refusals(s: Cluster, since: float, first_primary: Node, reverted: Node | None) -> list[str]:
    """Returns a violation for each refused server whose disk is intact, unless it is a primary that was replaced."""
    lines = [it for member in s.members.values() for it in said(member.store.log, REFUSAL) if it.time >= since]
    promotions = s.observer.events("postgres", since, role="primary")
    false = {}
    for line in lines:
        name = next(word for word in re.findall(r"\w+", line.text.partition(REFUSAL)[2]) if word in s.nodes)
        primaries = [first_primary.name, *(it["subject"] for it in promotions if it["time"] < line.time)]
        is_replaced = name in primaries and name != primaries[-1]
        if s.nodes[name] is not reverted and not is_replaced:
            false[name] = f"{name} was refused although its disk is intact: {line.text}"
    s.seen["refusals"] += bool(lines)
    s.seen["false_refusals"] += len(false)
    return list(false.values())


def _check(s: Cluster, reverted: Node | None) -> list[str]:
    """Returns the violations. After the last repair, an operator intervenes only to copy a `reverted` server again."""
    violations, repaired = [], clock.now()
    try:
        lost = _await_redundancy(s, reverted)
        s.seen["recovery_s"].append(round(clock.now() - repaired, 1))
        lost = lost or judgement.lost_writes(s)
    except AssertionError as error:
        violations.append(f"redundancy did not return: {error}\n{_replication_state(s)}")
        lost = []
    writes = [write for application in s.applications() for write in application.acknowledged()]
    split_brain = history.two_primaries(writes)
    s.seen.update(
        commits=len(writes),
        batches=len(s.batches.acknowledged()),
        lost=len(lost),
        split_brain=len(split_brain),
        promotions=len({write.timeline for write in writes}) - 1,
        releases=len(releases(s, s.began)),
        handovers=len(handovers(s, s.began)),
    )
    if split_brain:
        violations.insert(0, f"two primaries acknowledged commits: {split_brain[0]}")
    if lost:
        violations.insert(0, f"{len(lost)} acknowledged commits are lost, the first: {lost[0]}")
    return violations


def _check_subscriptions(s: Cluster, subscriptions: Subscriptions) -> list[str]:
    """Returns the violations. The manual has one exception that an episode can reach: the consumer of a slot in
    Patroni's `slots` skips changes if a server is promoted before its new copy of that slot is ready."""
    found = subscriptions.compare()
    is_excused = bool(found.skipped and subscriptions.was_promoted_without_copy())
    s.seen["compared"] = s.seen.get("compared", 0) + 1
    s.seen["excused_skips"] = s.seen.get("excused_skips", 0) + is_excused
    if is_excused:
        print(f"the subscriber skipped {len(found.skipped)} rows: a server was promoted without the slot", flush=True)
        subscriptions.copy_to_peer(found.skipped)
        found = subscriptions.compare()
    return found.descriptions()


def _await_redundancy(s: Cluster, reverted: Node | None) -> list[Write]:
    """Waits for a streaming synchronous standby, three connected voters, and commits by every route. Returns at once
    with the lost commits if the `reverted` server is a primary without them, because no standby may ever follow it."""
    lost: list[Write] = []
    reinits = s.seen["reinits"]

    def is_redundant() -> bool:
        awaiting_restart = [node for node in s.nodes.values() if node.supervise()]
        if awaiting_restart:
            return False
        judgement.alive(s)
        if reverted and s.primary() is reverted:
            lost.extend(_missing_on(s, reverted))
        elif reverted and s.primary() and not s.well() and s.seen["reinits"] == reinits:
            s.seen["reinits"] += _reinit_if_advised(s, reverted)
        return bool(lost or s.well() and s.leadership() and all(member.votes() for member in s.members.values()))

    assert s.haproxy.running, "HAProxy died"
    await_that(is_redundant, judgement.WELL_S, s.describe, every_s=1)
    if not lost:
        _await_streaming(s)
        for application in (s.application, s.proxied, s.await_well().application, *s.further_applications):
            application.await_writes(1)
    return lost


def _missing_on(s: Cluster, primary: Node) -> list[Write]:
    """Returns the acknowledged commits that the server lacks; none if it is no primary or does not respond."""
    writes = [write for application in s.applications() for write in application.acknowledged()]
    try:
        rows = set(s.query(primary, "SELECT client, id FROM writes WHERE NOT pg_is_in_recovery()").splitlines())
    except AssertionError:
        return []
    return [write for write in writes if rows and f"{write.client} {write.id}" not in rows]


def _reinit_if_advised(s: Cluster, reverted: Node) -> bool:
    """Runs the command that the status prints, if that is a `reinit`. Returns True if it has."""
    command = advice.first_remedy(advice.status(s.witness)).command
    if "reinit" not in command.split():
        return False
    assert reverted.name in command.split(), f"the status advises deleting the intact server's data: {command}"
    s.step(f"operator: {command}")
    # Patroni refuses while it is starting or rewinding the server.
    return bool("Success" in s.other(reverted).host.shell(command, check=False).stdout)


def _replication_state(s: Cluster) -> str:
    """Returns what the witness and PostgreSQL report, for the message of a failure."""
    shown = s.witness.host.shell("pg-witness status -v; pg-witness dcs get sync", check=False).stdout
    if primary := s.primary():
        for query in ("SHOW synchronous_standby_names", "TABLE pg_stat_replication", "TABLE pg_stat_activity"):
            with suppress(AssertionError):
                shown += f"\n{query}: {s.query(primary, query)}"
    return str(shown)
