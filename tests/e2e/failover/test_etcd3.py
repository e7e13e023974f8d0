"""pg-witness on all three machines, in place of an etcd server beside each Patroni."""

from framework import clock
from framework.patroni.cluster import Cluster
from framework.patroni.node import Node
from framework.patroni.options import NEWEST, OLDEST, RELEASES
from framework.patroni.scenario import ANY_ROLE, rotate, scenario
from framework.process import await_that


@scenario(dcs="mixed", raft_leader=ANY_ROLE)
def test_failovers_between_stores(s):
    # From the node that has moved to the one that has not, and back.
    for _ in range(2):
        old = s.primary()
        old.crash()
        s.await_failover(old)
        old.start()
        # Patroni exits if PySyncObj takes long to reconnect to its store, and systemd restarts it.
        await_that(lambda old=old: not old.supervise() and s.well(), 120, s.describe)


@scenario(raft_leader=rotate("primary", "witness"))
def test_store_restarted(s):
    # Patroni gets another lease, and keeps the leader key. It waits three seconds for that.
    old = s.primary()
    old.store.restart()
    s.await_following(old)
    s.endure(2 * s.timing["loop_wait"])
    s.await_unnoticed(old)


@scenario()
def test_store_slow(s):
    # It answers half of the time.
    old = s.primary()
    for _ in range(s.timing["ttl"]):
        old.store.pause()
        s.endure(1)
        old.store.resume()
        s.endure(1)
    s.await_unnoticed(old)


@scenario()
def test_store_password_wrong(s):
    # A typing error on the standby; Patroni goes on as soon as it is corrected.
    standby = s.standby()
    right = standby.config.read_text()
    standby.patroni.stop()
    standby.update("etcd3", password="mistyped")
    standby.patroni.start()
    await_that(lambda: "invalid user ID or password" in standby.log.read_text(), 30, s.describe)
    standby.config.write_text(right)
    standby.patroni.restart()
    s.await_unnoticed(s.other(standby))


@scenario(ahead_s=[3600, -3600])
def test_store_clock_wrong(s, ahead_s):
    # S8: keys expire by the time that passed.
    old = s.primary()
    old.store.clock_ahead_s = ahead_s
    old.store.restart()
    s.await_following(old)
    s.await_unnoticed(old)
    old.crash()
    s.await_failover(old)
    old.start()


@scenario(raft_leader=rotate("primary", "witness"))
def test_store_disk_full(s):
    # What a member writes in an hour has its place already; the disk of PostgreSQL is another.
    old = s.primary()
    with old.small_disk_for_store() as disk:
        s.await_following(old)
        s.await_well()
        s.step("its disk is full")
        disk.fill()
        s.endure(2 * s.timing["ttl"])
        s.commit_something()
        s.await_unnoticed(old)


@scenario(patroni=[NEWEST, OLDEST])
def test_switchover_between_stores(s):
    # Patroni 3.0.2 gives up its leader key by a revision that it read before the last renewal.
    s.switch_over(s.primary(), s.standby())


def _await_end_of_cycle(s: Cluster, primary: Node) -> None:
    logged = len(primary.log.read_text())
    await_that(lambda: "the leader with the lock" in primary.log.read_text()[logged:], 60, s.describe)


def _rejoin_during_lock_update(s: Cluster, old: Node) -> None:
    """Ends the partition just after Patroni has read its stale store and begun to update the leader key."""
    def cycles() -> int:
        return old.log.read_text().count(f"Lock owner: {old}; I am {old}")

    before = cycles()
    await_that(lambda: cycles() > before, 60, s.describe)
    old.rejoin()


@scenario(patroni=OLDEST, raft_leader="standby", synchronous=rotate(True, False), fault=["partitioned", "frozen",
          "frozen with failsafe_mode"])
def test_old_primary_returns_with_stale_store(s, fault):
    # S19: Patroni 3.0.2 then writes the leader key without a condition. A store that has been the Raft leader
    # may refuse reads without a quorum; after a restart it is a follower, and serves stale ones.
    old = s.primary()
    old.store.restart()
    s.await_following(old)
    _await_end_of_cycle(s, old)
    _set_failsafe_mode(s, "failsafe_mode" in fault)
    if fault != "partitioned":
        # Without a watchdog, any thawed primary accepts local writes until Patroni demotes it.
        old.application.stop()
        # A Patroni that is frozen after its update of the leader key would finish that cycle without another one.
        _await_end_of_cycle(s, old)
        old.pause()
    old.isolate("reject")
    new = s.await_failover(old)
    if fault != "partitioned":
        old.resume()
    _rejoin_during_lock_update(s, old)
    returned, logged = clock.now(), len(old.log.read_text())

    def leaders() -> set[str]:
        return {event["value"] for event in s.observer.events("key", returned, subject="leader")}

    await_that(lambda: s.roles()[old.name] != "primary" or old.name in leaders(),
               s.timing["retry_timeout"] + 3 * s.timing["loop_wait"], "the old primary to be demoted")
    follows = f"Lock owner: {new}; I am {old}", f"I am ({old}), a secondary"
    await_that(lambda: any(line in old.log.read_text()[logged:] for line in follows) or old.name in leaders(),
               60, s.describe)
    assert old.name not in leaders(), "the old primary overwrote the leader key"
    assert s.await_well() is new, s.describe()
    assert "promoted self to leader because" not in old.log.read_text(), "the old primary promoted itself"
    assert new.demotions() == 0, "the new primary was demoted"
    for log in (old.log, old.store.log):
        assert "another member holds the leader key" in log.read_text(), f"{log.name} shows no refusal"


def _set_failsafe_mode(s: Cluster, enabled: bool) -> None:
    s.apply({"failsafe_mode": enabled})
    if enabled:
        await_that(lambda: "/service/stereo/failsafe" in (s.store() or {"store": {}})["store"], 60, s.describe)


@scenario(patroni=rotate(*RELEASES))
def test_leader_key_is_written_when_free_or_own(s):
    # S19: after the bootstrap, under a new lease, after it has expired in failsafe mode, and in a switchover.
    old = s.primary()
    _set_failsafe_mode(s, True)
    old.store.restart()
    s.await_following(old)
    s.endure(2 * s.timing["loop_wait"])
    old.store.stop()
    s.observer.await_event("key", clock.now(), 3 * s.timing["ttl"], subject="leader", value=None)
    old.store.start()
    s.observer.await_event("key", s.steps[-1][0], 3 * s.timing["ttl"], subject="leader", value=old.name)
    s.await_unchanged(old)
    assert old.demotions() == 0, "the primary was demoted"
    s.switch_over(old, s.other(old))
    for node in s.nodes.values():
        assert "another member holds the leader key" not in node.store.log.read_text()
