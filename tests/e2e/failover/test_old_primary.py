"""S27 (no return of an old primary): the leader key is free while the only server with the newest commits is down.
The old primary must not take it, but an operator can still choose any server."""

from contextlib import ExitStack

from framework import clock, paths
from framework.patroni import judgement
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.early_release import await_reason, patronictl
from framework.patroni.failover_time import first_commit
from framework.patroni.host import DATA_DIR, SCOPE
from framework.patroni.node import Node
from framework.patroni.options import EXISTING, NEWEST, OLDEST, RELEASES
from framework.patroni.scenario import rotate, scenario
from framework.patroni.trouble import page, release_holds

FAULTS, ENDS = ["partition", "pause"], ["stop", "kill", "power cut"]


def _lose_the_successor(s: Cluster, fault: str, end: str) -> tuple[Node, Node]:
    """Fails over from the primary, ends the new primary, and lets the old one return to a free leader key."""
    old = s.await_well()
    new, failed = s.other(old), clock.now()
    with ExitStack() as repair:
        s.step(f"{old}: partitioned from the other hosts")
        repair.enter_context(old.machine.partitioned([new.machine, s.witness.machine], "drop"))
        if fault == "pause":
            old.pause()
        await_that(lambda: new.application.first_after(failed), 3 * s.timing["ttl"], s.describe)
        new.application.await_writes(20)
        _end(new, end)
        # After a power cut, the key can expire only once the old primary's host restores the quorum.
        s.endure(s.timing["ttl"] + 3)
    s.step(f"{old}: reachable again")
    if fault == "pause":
        old.resume()
    # The old primary has had its chance by then, unless it commits sooner.
    returned, chance_s = clock.now(), s.timing["ttl"] + 5 if end == "power cut" else s.timing["retry_timeout"] + 6
    await_that(
        lambda: old.application.first_after(returned) or clock.now() > returned + chance_s, chance_s + 30, s.describe
    )
    return old, new


def _end(node: Node, end: str) -> None:
    if end == "power cut":
        node.crash()
    elif end == "stop":
        node.patroni.stop()
    else:
        node.patroni.kill()
        node.postgres.kill()


def _pg_ctl(node: Node, action: str) -> None:
    node.host.shell(f"runuser -u postgres -- {paths.POSTGRES_BIN}/pg_ctl {action} -D {DATA_DIR} -l /dev/null")


def _accept_the_loss(s: Cluster) -> None:
    release_holds(s)
    for application in s.applications():
        application.drop_judged()


def _restart(node: Node, end: str) -> None:
    (node if end == "power cut" else node.patroni).start()


@scenario(fast_failover=True, fault="pause", end="stop", mode="on")
@scenario(fault=FAULTS, end=ENDS, mode="on", fast_failover=rotate(False, True))
@scenario(fault=rotate(*FAULTS), end="kill", mode="quorum")
@scenario(fault=FAULTS, end="stop", mode="on", patroni=rotate(*RELEASES[:-1]))
def test_old_primary_stays_a_standby(s: Cluster, fault: str, end: str, mode: str) -> None:
    if s.options.fast_failover:
        await_reason(s, "armed")
    elif mode == "quorum":
        patronictl(s, "edit-config", "-s", "synchronous_mode=quorum")
        await_that(lambda: "quorum_standby" in s.view(s.await_well()).values(), 60, s.describe)
    old, new = _lose_the_successor(s, fault, end)
    s.seen = {"refusals": old.store.log.read_text().count("refused the free leader key")}
    assert not old.application.first_after(new.application.acknowledged()[-1].end), f"{old} accepts writes again"
    _restart(new, end)
    assert s.await_well() is new, s.describe()


@scenario(tier="benchmark", peer="etcd", fault=FAULTS, end=rotate(*ENDS))
@scenario(**EXISTING, tier="benchmark", fault=FAULTS, end=rotate(*ENDS))
def test_commits_lost_to_an_old_primary(s: Cluster, fault: str, end: str) -> None:
    # This measures the documented loss with etcd and with `raft:`, which have no guard.
    old, new = _lose_the_successor(s, fault, end)
    if old.application.first_after(new.application.acknowledged()[-1].end):
        # The servers may have diverged on one timeline, which pg_rewind cannot repair.
        new.crash()
    else:
        _restart(new, end)
    s.await_well()
    s.seen = {"lost": len(judgement.lost_writes(s))}
    if s.seen["lost"] and (s.kind == "etcd" or not new.store):
        _accept_the_loss(s)


@scenario(fast_failover=True, fault=FAULTS)
def test_operator_promotes_the_old_primary(s: Cluster, fault: str) -> None:
    """The remedy of the manual for a successor that never returns."""
    await_reason(s, "armed")
    old, _ = _lose_the_successor(s, fault, "stop")
    await_that(lambda: s.roles()[old.name] == "standby", 60, s.describe)
    await_that(lambda: f"--candidate={old.name}" in page(s, "status.txt"), 60, lambda: page(s, "status.txt"), every_s=1)
    s.patronictl("failover", SCOPE, "--candidate", old.name, "--force")
    first_commit(s.proxied, old, s.steps[-1][0])
    _accept_the_loss(s)


@scenario(patroni=rotate(*RELEASES[1:]), how="patronictl")
@scenario(patroni=rotate(NEWEST, OLDEST), how=["pg_ctl", "pg_ctl while paused"])
def test_operator_promotes_an_asynchronous_standby(s: Cluster, how: str) -> None:
    old = s.await_well()
    new = s.other(old)
    new.edit(tags={"nosync": True})
    s.patronictl("reload", SCOPE, new.name, "--force")
    await_that(lambda: s.view(old).get(new.name) == "replica", 60, s.describe)
    old.application.await_writes(50)
    old.crash()
    await_that(lambda: "not the healthiest" in new.log.read_text(errors="replace"), 3 * s.timing["ttl"], s.describe)
    if how == "patronictl":
        s.patronictl("failover", SCOPE, "--candidate", new.name, "--force")
    else:
        if how.endswith("paused"):
            s.patronictl("pause", SCOPE, "--wait")
        s.query(new, "SELECT pg_promote()")
    await_that(lambda: s.view(new).get(new.name) == "leader", 60, s.describe)
    assert "refused the free leader key" not in new.store.log.read_text()
    if how.endswith("paused"):
        s.patronictl("resume", SCOPE)
    _accept_the_loss(s)
    # With any DCS, Patroni 3.0.2 never reports the checkpoint that a rewind needs after a promotion by another tool.
    if s.options.patroni != OLDEST:
        old.start()
    assert s.await_well() is new, s.describe()


@scenario(fast_failover=True)
def test_outage_of_the_whole_network_does_not_crash_the_primary(s: Cluster) -> None:
    await_reason(s, "armed")
    primary = s.await_well()
    standby = s.other(primary)
    s.step("the whole network fails")
    with (
        primary.machine.partitioned([standby.machine, s.witness.machine], "drop"),
        standby.machine.partitioned([s.witness.machine], "drop"),
    ):
        await_that(lambda: "Demoting self" in primary.log.read_text(errors="replace"), 30, s.describe)
        s.seen = {"demoted_s": round(clock.now() - s.steps[-1][0], 1)}
        await_that(lambda: "database system is shut down" in primary.log.read_text(errors="replace"), 30, s.describe)
    s.await_well()
    log = primary.log.read_text(errors="replace").partition("Demoting self")[2]
    assert log.startswith(" (offline)"), s.describe()
    assert "immediate shutdown" not in log and "not properly shut down" not in log, s.describe()


@scenario(ending=["successor returns", "forced failover"])
def test_old_primary_is_refused_in_a_pause(s: Cluster, ending: str) -> None:
    old = s.await_well()
    new, failed = s.other(old), clock.now()
    old.patroni.kill()
    await_that(lambda: new.application.first_after(failed), 3 * s.timing["ttl"], s.describe)
    await_that(lambda: new.name in s.patronictl("history", SCOPE), 60, s.describe, every_s=1)
    s.patronictl("pause", SCOPE, "--wait")
    _pg_ctl(new, "stop")
    old.patroni.start()

    def has_led() -> bool:
        return "PAUSE: acquired session lock" in old.log.read_text(errors="replace")

    def nagios() -> str:
        return s.witness.host.shell("pg-witness status --nagios", check=False).stdout

    await_that(lambda: has_led() or "refused the free leader key" in old.store.log.read_text(), 60, s.describe)
    assert not has_led(), f"{old} has taken the leader key"
    await_that(lambda: f"{old.name} is a primary on an old timeline" in nagios(), 60, nagios, every_s=1)
    assert nagios().startswith("PG-WITNESS CRITICAL")
    if ending == "forced failover":
        s.patronictl("failover", SCOPE, "--candidate", old.name, "--force")
        await_that(has_led, 60, s.describe)
        new.crash()
        _accept_the_loss(s)
    else:
        _pg_ctl(old, "stop")
        _pg_ctl(new, "start")
        await_that(lambda: s.view(new).get(new.name) == "leader", 60, s.describe)
    s.patronictl("resume", SCOPE)
    assert s.await_well() is (old if ending == "forced failover" else new), s.describe()
