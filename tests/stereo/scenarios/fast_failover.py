"""Fast failover: the failures that release the leader key early, and those that must not."""

import os
import random
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext

from framework import clock

from .. import soak
from ..cluster import Stereo, await_that
from ..cuts import Cut, await_whole, ways
from ..early_release import (
    Notifying,
    arm,
    await_history,
    await_reason,
    enable,
    hosts,
    patronictl,
    releases,
    state,
)
from ..failover_time import (
    FAILURE_TIMEOUT_S,
    FAILURES,
    KILLED,
    PARTITION,
    POWER_CUT,
    PrimaryFailure,
    measure,
)
from ..node import POSTGRES_PORT, REST_PORT, Member, Node
from ..reference import TIMING, FastReference
from ..scenario import Variant, scenario
from ..trouble import cluster, page
from .slow_disk import worn_card

ROLES = ("primary", "standby", "witness")
ETCD3 = {"store": ("etcd3",), "timing": (TIMING,)}
OURS = {**ETCD3, "only_ours": True}

#: Several detections fit into a fault of this length.
FAULT_S = 6 * FAILURE_TIMEOUT_S


def _expect_early_release(s: Stereo, new: Node, failure: PrimaryFailure, promoted_s: float) -> None:
    # The key was renewed at most one loop before the failure.
    expiry_s = s.timing["ttl"] - s.timing["loop_wait"]
    assert promoted_s < expiry_s, f"{new} was promoted after {promoted_s:.1f} s, when the key could have expired"
    for host in (s.witness, new):
        entry = await_history(s, host, new)
        assert (entry["cause"], entry["loss"]["kind"]) == (failure.cause, "synchronous"), f"on {host}: {entry}"


@scenario(**OURS, cluster=FastReference, ci=True)
def fast_failover_after_a_power_cut(s: Stereo) -> None:
    await_reason(s, "armed")
    old = s.await_well()
    old.crash()
    failed, new = s.steps[-1][0], s.other(old)
    promoted = s.observer.await_event("postgres", failed, 3 * s.timing["ttl"], subject=new.name, role="primary")
    _expect_early_release(s, new, POWER_CUT, promoted["time"] - failed)


@scenario(**OURS, cluster=Notifying, failure=FAILURES)
def fast_failover_is_reported(s: Notifying, failure: PrimaryFailure) -> None:
    # Each node has a client of its own, which keeps writing during the partition.
    await_reason(s, "off")
    arm(s)
    for host in hosts(s):
        assert "About 5 s: fast failover is armed." in page(s, "status.txt", host), page(s, "status.txt", host)
        assert re.search(r"^pg_witness_patroni_fast_failover_armed\S* 1$", page(s, "metrics", host), re.MULTILINE)
        assert re.search(r"^pg_witness_patroni_failover_expected_seconds\S* 5\.0", page(s, "metrics", host), re.MULTILINE)
    old = s.await_well()
    failure.make(old)
    failed, new = s.steps[-1][0], s.other(old)
    s.await_failover(old)
    _expect_early_release(s, new, failure, await_that(lambda: new.application.first_after(failed), 60, s.describe) - failed)
    await_that(lambda: f"Fast failover released the leader key of {old}" in s.witness.notifications(), 60,
               s.witness.notifications)
    assert re.search(r"^pg_witness_patroni_fast_failover_armed\S* 0$", page(s, "metrics"), re.MULTILINE)
    _repair(old, failure)
    await_reason(s, "armed")
    assert s.primary() is new, s.describe()


def _repair(node: Node, failure: PrimaryFailure) -> None:
    if failure is PARTITION:
        node.rejoin()
    elif failure is KILLED:
        node.patroni.start()
    else:
        node.start()


@scenario(**OURS)
def fast_failover_demotes_an_isolated_primary(s: Stereo) -> None:
    arm(s)
    measure(s, PARTITION, "primary", is_fast=True)
    # Patroni alone would retry for `retry_timeout`, which is 4 to 6 s past the new primary's first commit.
    assert s.seen["overlap"] < 2, s.seen


@scenario(**OURS)
def fast_failover_disarms_after_three_releases(s: Stereo) -> None:
    enable(s)
    for _ in range(3):
        await_reason(s, "armed")
        old = s.await_well()
        old.crash()
        s.await_failover(old)
        old.start()
    await_reason(s, "repeated")
    assert len(releases(s, s.began)) == 3, releases(s, s.began)


@scenario(**OURS, leader=ROLES)
def fast_failover_with_a_primary_that_returns(s: Stereo, leader: str) -> None:
    # It is back at once after the release, while its standby is about to take the key.
    arm(s)
    s.give_raft_to(s.in_role(leader).name)
    await_reason(s, "armed")
    old = s.await_well()
    old.isolate("unplug")
    await_that(lambda: releases(s, s.began), s.timing["ttl"], "the release")
    old.rejoin()
    s.endure(FAULT_S)


def _prepare(s: Stereo, variant: Variant) -> None:
    await_whole(s)
    if not state(s, s.witness).get("enabled"):
        enable(s)
    await_reason(s, "armed")
    if variant.raft:
        s.give_raft_to(s.in_role(variant.raft).name)
        await_whole(s)
        await_reason(s, "armed")
    s.application.await_writes(1)


#: These begin with fast failover armed, and share their clusters.
ARMED = {**OURS, "prepare": _prepare}


@contextmanager
def _no_release(s: Stereo, keeps_primary: bool = True) -> Iterator[Node]:
    """Yields the primary. In the end it heals all links, and expects that no release was attempted."""
    primary, began = s.await_well(), clock.now()
    yield primary
    s.heal()
    await_whole(s)
    s.application.await_writes(1)
    assert not releases(s, began), releases(s, began)[0].text
    if keeps_primary:
        s.await_unchanged(primary)


@scenario(**ARMED, raft=ROLES, cut=ways("primary", "standby"))
@scenario(**ARMED, raft=ROLES, cut=(Cut("primary", "witness", False), Cut("standby", "witness", False)))
def no_release_if_a_link_is_cut(s: Stereo, cut: Cut) -> None:
    with _no_release(s):
        s.cut(s.in_role(cut.one), s.in_role(cut.other), cut.one_way)
        s.endure(FAULT_S)


@scenario(**{**OURS, "timing": ("30/10/10",)}, by=("reject", "drop"))
def no_release_behind_a_firewall(s: Stereo, by: str) -> None:
    # An idle primary renews its key only every 10 s.
    arm(s)
    with _no_release(s) as primary:
        for application in s.applications():
            application.stop()
        for other in (s.witness, s.other(primary)):
            s.step(f"{primary}: a firewall begins to {by} PostgreSQL's and Patroni's ports for {other}")
            for port in (POSTGRES_PORT, REST_PORT):
                primary.machine.close_port(port, other.machine, by)
            s.endure(2 * s.timing["loop_wait"] + FAILURE_TIMEOUT_S)
        for application in s.applications():
            application.start()


@scenario(**ARMED, raft=("primary",), role=ROLES, how=("killed", "stopped", "frozen"))
def no_release_if_a_pg_witness_is(s: Stereo, role: str, how: str) -> None:
    program = s.witness.program if role == "witness" else s.in_role(role).store
    begin, end = {"killed": (program.kill, program.start), "stopped": (program.stop, program.start),
                  "frozen": (program.pause, program.resume)}[how]
    with _no_release(s):
        begin()
        # The primary's Patroni survives the loss of its store for `retry_timeout`.
        s.endure(2 * FAILURE_TIMEOUT_S if role == "primary" else FAULT_S)
        end()
        s.endure(2 * FAILURE_TIMEOUT_S)


@scenario(**ARMED, raft=("primary", "witness"), by=("unplug", "reject"))
def no_release_if_the_witness_is_isolated(s: Stereo, by: str) -> None:
    with _no_release(s):
        s.witness.isolate(by)
        s.endure(FAULT_S)


@scenario(**ARMED, raft=("standby",))
def no_release_without_confirmation_by_the_witness(s: Stereo) -> None:
    with _no_release(s, keeps_primary=False) as primary:
        s.witness.pause()
        s.cut(primary, s.other(primary))
        s.endure(2 * FAILURE_TIMEOUT_S)
        s.witness.resume()
        s.endure(FAULT_S)


@scenario(**ARMED, how=("patronictl", "killed"))
def no_release_if_postgres_restarts(s: Stereo, how: str) -> None:
    with _no_release(s, keeps_primary=how == "patronictl") as primary:
        if how == "killed":
            primary.postgres.kill()
        else:
            patronictl(s, "restart", primary.name)
        s.endure(FAULT_S)


@scenario(**ARMED, how=("killed", "stopped"))
def no_release_if_patroni_restarts(s: Stereo, how: str) -> None:
    # A Patroni that is stopped gives up the key itself.
    with _no_release(s, keeps_primary=how == "killed") as primary:
        (primary.patroni.kill if how == "killed" else primary.patroni.stop)()
        s.endure(2 * FAILURE_TIMEOUT_S)
        primary.patroni.start()
        s.endure(FAULT_S)


def _flap(s: Stereo, one: Member, other: Member) -> None:
    for _ in range(5):
        s.cut(one, other)
        s.endure(random.uniform(1, 3))
        s.heal()
        s.endure(random.uniform(0, 1))


def _starve(s: Stereo) -> None:
    """Lets the witness run for a twentieth of the time."""
    for _ in range(8):
        s.witness.pause()
        time.sleep(pause_s := random.uniform(0.2, 3))
        s.witness.resume()
        time.sleep(pause_s / 20)


def _disturb(s: Stereo, nuisance: str) -> None:
    one, other = random.sample([*s.members.values()], 2)
    with worn_card(s, 1.2) if nuisance == "slow disk" else nullcontext():
        match nuisance:
            case "cut link":
                s.cut(one, other, one_way=random.random() < 0.5)
            case "flapping link":
                _flap(s, one, other)
            case "packet loss":
                s.step(f"{one}: 5 % of the packets are lost")
                one.machine.lose(5)
            case "witness restart":
                s.witness.kill()
                s.endure(random.uniform(0, FAULT_S))
                s.witness.start()
            case "starved witness":
                _starve(s)
        s.endure(FAULT_S)


@scenario(**OURS, delay_ms=(0, 150))
def no_release_amid_nuisances(s: Stereo, delay_ms: int) -> None:
    # It lasts for --soak-minutes. Each nuisance begins while fast failover is armed.
    if delay_ms:
        s.slow(s.witness, delay_ms)
    arm(s)
    nuisances = ("cut link", "flapping link", "packet loss", "slow disk", "witness restart", "starved witness")
    began, minutes, count = clock.now(), float(os.environ.get(soak.MINUTES, "2")), 0
    while clock.now() < began + 60 * minutes:
        await_reason(s, "armed")
        with _no_release(s):
            _disturb(s, nuisances[count % len(nuisances)])
        count += 1
        s.seen = {"minutes": round((clock.now() - began) / 60, 1), "nuisances": count}
    assert not releases(s, began), releases(s, began)[0].text


def _expect_expiry(s: Stereo) -> None:
    old = s.await_well()
    old.crash()
    entry = await_history(s, s.witness, s.await_failover(old))
    assert entry["cause"] == "expired" and not releases(s, s.began), entry


@scenario(**OURS, synchronous=(False,), reason=("asynchronous",))
@scenario(**{**OURS, "store": ("raft", "mixed")}, reason=("needs-etcd3",))
def no_release_while_not_armed(s: Stereo, reason: str) -> None:
    enable(s)
    await_reason(s, reason)
    # Another cluster would be armed by now.
    s.endure(2 * s.timing["ttl"])
    await_reason(s, reason)
    _expect_expiry(s)


@scenario(**OURS)
def no_release_with_an_invalid_value(s: Stereo) -> None:
    arm(s)
    patronictl(s, "edit-config", "-s", "pg_witness.failure_timeout=0.1")
    await_reason(s, "invalid")
    for host in hosts(s):
        notes = [note["text"] for note in cluster(s, host)["notes"] if note.get("reason") == "fast-failover-invalid"]
        assert notes and "failure_timeout" in notes[0], f"on {host}: {cluster(s, host)['notes']}"
        assert not state(s, host)["enabled"], state(s, host)
    _expect_expiry(s)


@scenario(**ETCD3, rival="etcd", failure=FAILURES, leader=("primary",), option=("off",))
@scenario(**OURS, cluster=FastReference, failure=FAILURES, leader=ROLES, option=("fast",))
@scenario(**OURS, cluster=FastReference, failure=(POWER_CUT,), leader=("primary",), option=("fast, quorum mode",))
def failover_time(s: Stereo, failure: PrimaryFailure, leader: str, option: str) -> None:
    new, is_fast = s.standby(), option != "off"
    if option.endswith("quorum mode"):
        patronictl(s, "edit-config", "-s", "synchronous_mode=quorum")
    measure(s, failure, leader, is_fast)
    if is_fast:
        _expect_early_release(s, new, failure, s.seen["commit"])
