"""Runs a schedule on one cluster, and checks the cluster after each episode.

Every commit that a client saw acknowledged counts as synchronous: all writers use `synchronous_commit = on`.
That includes commits made while Patroni had dropped the standby, because Patroni must
then not promote it. A statement that failed or was abandoned may or may not have committed, and is not checked."""

from framework import clock

from .. import history, judgement
from ..cluster import Cluster, await_that
from ..early_release import releases, state
from ..stalls import handovers
from .injector import Injector
from .schedule import Schedule


def run(s: Cluster, schedule: Schedule) -> None:
    """Raises AssertionError after the first episode with a violation. `s.seen` receives the counts."""
    s.seen = {"faults": [], "episodes": 0, "armed": 0, "recovery_s": [], "lost": 0, "split_brain": 0}
    for episode in schedule.episodes():
        if schedule.is_fast:
            s.seen["armed"] += _await_arming(s)
        s.seen["episodes"] += 1
        s.step(f"episode {s.seen['episodes']}")
        injector = Injector(s)
        injector.run(episode)
        s.seen["faults"] += [fault.kind for fault in injector.injected]
        violations = _check(s)
        if violations:
            error = judgement.LostCommits if s.seen["lost"] else AssertionError
            raise error(f"episode {s.seen['episodes']}: {'; '.join(violations)}")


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


def _check(s: Cluster) -> list[str]:
    """Returns the violations. After the last repair, no operator intervenes."""
    violations, repaired = [], clock.now()
    try:
        _await_redundancy(s)
        s.seen["recovery_s"].append(round(clock.now() - repaired, 1))
        lost = judgement.lost_writes(s)
    except AssertionError as error:
        violations.append(f"redundancy did not return: {error}")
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


def _await_redundancy(s: Cluster) -> None:
    """Waits for a streaming synchronous standby, three connected voters, and commits by every route."""

    def is_redundant() -> bool:
        awaiting_restart = [node for node in s.nodes.values() if node.supervise()]
        if awaiting_restart:
            return False
        judgement.alive(s)
        return bool(s.well() and s.leadership() and all(member.votes() for member in s.members.values()))

    assert s.haproxy.running, "HAProxy died"
    await_that(is_redundant, judgement.WELL_S, s.describe, every_s=1)
    judgement.streaming(s)
    for application in (s.application, s.proxied, s.await_well().application):
        application.await_writes(1)
