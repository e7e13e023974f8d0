"""Stall failover: the faults that cause a handover, those that must not, and the closest races."""

import os
import signal
import socket
from urllib.request import urlopen

from framework import clock
from framework.process import Process

from .. import judgement, soak, stalls
from ..cluster import await_that
from ..cuts import await_whole
from ..dcs_proxy import PROXY_PORT, DcsProxy, SyncKey
from ..early_release import await_history
from ..failover_time import first_commit
from ..nemesis.campaign import StallTarget
from ..node import POSTGRES_PORT, REST_PORT
from ..parts import signal_all
from ..scenario import scenario
from ..stalls import (
    STALL_TIMEOUT_S,
    BothOptions,
    OnDisks,
    SeparateDisks,
    attempts,
    await_reason,
    handovers,
)
from ..trouble import page

OURS = {"store": ("etcd3",), "only_ours": True}
#: Long enough for the detection of any stall, and for `stall_timeout`.
FAULT_S = 2 * STALL_TIMEOUT_S + 5


def _arm(s, leader=None):
    """Returns the primary and the standby. `leader`: the role that leads Raft."""
    await_reason(s, "armed")
    if leader:
        s.give_raft_to(s.in_role(leader).name)
        await_whole(s)
        await_reason(s, "armed")
    primary = s.await_well()
    return primary, s.other(primary)


def _await_handover(s):
    return await_that(lambda: handovers(s, s.began), 90, lambda: page(s, "status.txt", s.standby()), every_s=0.02)[0]


def _passes_health_check(s, node):
    """Returns whether HAProxy would regard the node as the primary."""
    try:
        s.outside.do(lambda: urlopen(f"http://{node.machine.address}:{REST_PORT}/primary", timeout=2).close())
    except OSError:
        return False
    return True


def _expect_failover(s, new, cause, failed):
    """`failed`: when the fault began."""
    assert _await_handover(s).time - failed >= STALL_TIMEOUT_S
    s.seen = {"proxied": round(first_commit(s.proxied, new, failed) - failed, 1)}
    for host in (s.witness, new):
        entry = await_history(s, host, new)
        assert (entry["cause"], entry["loss"]["kind"]) == (cause, "synchronous"), f"on {host}: {entry}"


@scenario(**OURS, cluster=OnDisks, leader=("primary", "standby", "witness"), mode=("on",),
          ci=["stall_failover_from_a_hung_disk[witness, on, etcd3, 20/2/9]"])
@scenario(**OURS, cluster=BothOptions, leader=("witness",), mode=("quorum",))
@scenario(**OURS, cluster=OnDisks, leader=("standby",), mode=("quorum",), pysyncobj=("4.0.6",))
def stall_failover_from_a_hung_disk(s, leader, mode):
    if mode == "quorum":
        s.configure({"synchronous_mode": mode})
        await_reason(s, "settling")
    old, new = _arm(s, leader)
    await_that(lambda: _passes_health_check(s, old), 10, s.describe)
    logged = len(old.log.read_text())
    with s.hung(old):
        _expect_failover(s, new, "stalled-disk", s.steps[-1][0])
        # The old primary must learn of the handover from its DCS, and not wait for its own timeouts.
        # Between two of Patroni's cycles it reads the new owner; within one, the DCS rejects its renewal.
        lines = f"Lock owner: {new}; I am {old}", "failed to update leader lock"
        await_that(lambda: any(line in old.log.read_text()[logged:] for line in lines) and not _passes_health_check(s, old),
                   10, lambda: f"{old} to learn of the handover, and {s.describe()}")
    returned = clock.now()
    await_that(lambda: s.well() is new, 150, s.describe)
    s.seen["redundant"] = round(clock.now() - returned, 1)


@scenario(**OURS, cluster=OnDisks)
def abandoned_login_ends_after_the_generated_timeout(s):
    address = (s.await_well().machine.address, POSTGRES_PORT)
    began = clock.now()
    with s.outside.do(lambda: socket.create_connection(address, timeout=40)) as connection:
        assert connection.recv(1) == b""
    assert clock.now() - began >= 20


@scenario(**OURS, cluster=OnDisks)
def stall_failover_from_a_frozen_postmaster(s):
    old, new = _arm(s)
    for application in s.applications():
        application.stop()
    with s.frozen_postmaster(old):
        failed = s.steps[-1][0]
        for application in (s.application, s.proxied, old.application, new.application):
            application.start()
        _expect_failover(s, new, "stalled-postmaster", failed)


@scenario(**OURS, cluster=SeparateDisks)
def no_handover_without_a_stall(s):
    primary, _ = _arm(s)
    for _ in range(3):
        with s.hung(primary):
            s.endure(STALL_TIMEOUT_S / 2)
        s.proxied.await_writes(5)
    # The applications' sessions keep committing.
    for fault in (s.frozen_postmaster, s.exhausted):
        with fault(primary):
            s.endure(FAULT_S)
        _arm(s)
    with s.idle():
        s.query(primary, f"BEGIN; LOCK pg_authid; SELECT pg_sleep({FAULT_S}); COMMIT")
    _arm(s)
    s.query(primary, "ALTER ROLE write_check NOLOGIN")
    await_reason(s, "no-write-check")
    s.endure(FAULT_S)
    s.query(primary, "ALTER ROLE write_check LOGIN")
    _arm(s)
    s.patronictl("restart", "stereo", primary.name, "--force")
    s.await_unchanged(primary)
    _arm(s)
    with s.full(primary):
        s.endure(FAULT_S)
    assert not attempts(s, s.began), attempts(s, s.began)[0].text


@scenario(**OURS, cluster=SeparateDisks)
def no_handover_to_an_unfit_standby(s):
    primary, standby = _arm(s)
    with s.hung(standby), s.hung(primary):
        s.endure(FAULT_S)
    await_whole(s)
    _arm(s)
    _tag(standby, nofailover=True)
    await_reason(s, "not-eligible")
    with s.hung(primary):
        s.endure(FAULT_S)
    _tag(standby)
    assert not attempts(s, s.began), attempts(s, s.began)[0].text
    s.await_unchanged(primary)


def _tag(node, **tags):
    node.edit(tags=tags)
    signal_all([node.patroni.process.pid], signal.SIGHUP)


class Proxied(SeparateDisks):
    """Each Patroni reaches its DCS through a `DcsProxy`."""

    def _customize(self, patroni, node):
        super()._customize(patroni, node)
        patroni["etcd3"].update(hosts=f"127.0.0.1:{PROXY_PORT}", use_proxies=True)
        node.proxy = DcsProxy(node)


@scenario(**OURS, cluster=Proxied)
def handover_defeats_the_primarys_write_of_sync(s):
    # The primary's write that drops its standby arrives after the handover, and before the standby's own write.
    # With PG_WITNESS_BUG=release-without-rewrite it succeeds.
    old, new = _arm(s)
    old.proxy.hold()
    new.proxy.hold()
    with s.hung(old):
        _tag(new, nosync=True)
        await_that(lambda: old.proxy.held, STALL_TIMEOUT_S, "the primary to drop its standby")
        _await_handover(s)
        old.proxy.release()
        await_that(lambda: len(old.proxy.results) == old.proxy.held, 30, "the responses to the primary's writes")
    new.proxy.release()
    s.seen = {"writes of sync": old.proxy.results}
    assert not any(old.proxy.results), "the old primary has dropped its standby after the handover"
    _tag(new)
    await_that(lambda: s.well() is new, 150, s.describe)


@scenario(**OURS, cluster=SeparateDisks, event=(
    "the disk returns", "the disk returns after the transfer", "the Raft leader fails", "the standby's pg-witness is killed",
    "the standby's Patroni is killed"))
def handover_is_interrupted(s, event):
    # The Raft leader's store shows the rewrite of `sync` 0.2 s before the standby's member can learn of it.
    s.slow(s.nodes["pg2"], 200)
    await_whole(s)
    old, new = _arm(s, "primary")
    sync = SyncKey(old)
    revision = sync.revision()
    with s.hung(old):
        await_that(lambda: sync.revision() != revision, 90, "the rewrite of sync", every_s=0.01)
        is_between = not attempts(s, s.began)
        if event == "the disk returns after the transfer":
            _await_handover(s)
        elif event == "the Raft leader fails":
            old.store.pause()
            s.await_promotion(new)
            old.store.resume()
        elif event == "the standby's pg-witness is killed":
            new.store.restart()
            # The next handover needs a new settling period.
            _await_handover(s)
        elif event == "the standby's Patroni is killed":
            new.patroni.kill()
            _await_handover(s)
    if event == "the standby's Patroni is killed":
        # The key expires, and the old primary takes it again.
        await_that(lambda: old.demotions(), 60, s.describe)
        first_commit(s.proxied, old, clock.now() + 5)
        new.patroni.start()
    s.endure(STALL_TIMEOUT_S)
    s.end_slow(s.nodes["pg2"])
    await_whole(s)
    s.seen = {"between the steps": is_between, "attempts": [line.text[16:60] for line in attempts(s, s.began)]}
    assert is_between, s.seen


@scenario(**OURS, cluster=StallTarget)
def stall_soak(s):
    # Each round has bulk loads, checkpoints, a freeze of 3 s, and 15 s with four busy processes for each CPU.
    primary, _ = _arm(s)
    end = clock.now() + 60 * float(os.environ.get(soak.MINUTES, "2"))
    s.seen = {"rounds": 0, "armed": 0}
    s.batches.start()
    while clock.now() < end:
        s.seen["rounds"] += 1
        s.seen["armed"] += stalls.state(s, s.other(primary)).get("armed", False)
        s.query(primary, "CHECKPOINT")
        with s.hung(primary):
            s.endure(3)
        busy = [Process(["timeout", "15", "sh", "-c", "while :; do :; done"], s.folder / "busy.log", primary.machine)
                for _ in range(4 * os.cpu_count())]
        s.query(primary, "CHECKPOINT")
        await_that(lambda busy=busy: not any(process.alive() for process in busy), 60, "the busy processes to end")
        # Clusters on one host start their rounds together. Otherwise the starvation would never end, and keep them disarmed.
        s.endure(-clock.now() % 60)
    s.batches.stop()
    s.seen["batches"] = len(s.batches.acknowledged())
    assert s.seen["armed"] > s.seen["rounds"] / 2, f"stall failover was mostly not armed: {s.seen}"
    assert not attempts(s, s.began), attempts(s, s.began)[0].text
    s.await_unchanged(primary)
    assert not judgement.lost_writes(s)
