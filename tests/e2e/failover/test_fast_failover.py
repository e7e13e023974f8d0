"""Fast failover: the failures that release the leader key early, and those that must not."""

import random
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext

from framework import clock
from framework.patroni import faults
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.cuts import await_whole
from framework.patroni.early_release import (
    Syslog,
    arm,
    await_history,
    await_reason,
    enable,
    hosts,
    patronictl,
    releases,
    removals,
    state,
)
from framework.patroni.failover_time import (
    CAUSES,
    FAILURE_TIMEOUT_S,
    expect_early_release,
    first_commit,
    measure,
)
from framework.patroni.node import POSTGRES_PORT, REST_PORT, Member, Node
from framework.patroni.options import DEFAULT_TIMERS, ROLES
from framework.patroni.scenario import ANY_ROLE, rotate, scenario
from framework.patroni.shorter_timers import TUNED, UNTUNED, replication_timeouts, tune
from framework.patroni.trouble import cluster, page

from .test_slow_disk import worn_card

#: Several detections fit into a fault of this length.
FAULT_S = 6 * FAILURE_TIMEOUT_S
ARMED = {"fast_failover": True, "frugal": True}


@scenario(fast_failover=True, tier="default")
def test_fast_failover_after_a_power_cut(s: Cluster) -> None:
    await_reason(s, "armed")
    old = s.await_well()
    old.crash()
    failed, new = s.steps[-1][0], s.other(old)
    promoted = s.observer.await_event("postgres", failed, 3 * s.timing["ttl"], subject=new.name, role="primary")
    expect_early_release(s, new, faults.POWER_CUT, promoted["time"] - failed)


@scenario(addons=(Syslog,), failure=list(CAUSES))
def test_fast_failover_is_reported(s: Cluster, failure: faults.Fault) -> None:
    # Each node has a client of its own, which keeps writing during the partition.
    await_reason(s, "off")
    arm(s)
    for host in hosts(s):
        assert "About 4 s: fast failover is armed." in page(s, "status.txt", host), page(s, "status.txt", host)
        assert re.search(r"^pg_witness_patroni_fast_failover_armed\S* 1$", page(s, "metrics", host), re.MULTILINE)
        assert re.search(
            r"^pg_witness_patroni_failover_expected_seconds\S* 4\.0", page(s, "metrics", host), re.MULTILINE
        )
    old = s.await_well()
    with failure(s, old):
        failed, new = s.steps[-1][0], s.other(old)
        s.await_failover(old)
        expect_early_release(
            s, new, failure, await_that(lambda: new.application.first_after(failed), 60, s.describe) - failed
        )
        await_that(
            lambda: f"Fast failover released the leader key of {old}" in s.addon(Syslog).notifications(),
            60,
            s.addon(Syslog).notifications,
        )
        assert re.search(r"^pg_witness_patroni_fast_failover_armed\S* 0$", page(s, "metrics"), re.MULTILINE)
    await_reason(s, "armed")
    assert s.primary() is new, s.describe()


@scenario()
def test_fast_failover_demotes_an_isolated_primary(s: Cluster) -> None:
    arm(s)
    measure(s, faults.UNPLUGGED, "primary", is_fast=True)
    # Patroni alone would retry for `retry_timeout`, which is 4 to 6 s past the new primary's first commit.
    assert s.seen["overlap"] < 2, s.seen


@scenario()
def test_fast_failover_disarms_after_three_releases(s: Cluster) -> None:
    enable(s)
    for _ in range(3):
        await_reason(s, "armed")
        old = s.await_well()
        old.crash()
        s.await_failover(old)
        old.start()
    await_reason(s, "repeated")
    assert len(releases(s, s.began)) == 3, releases(s, s.began)


@scenario(leader=ANY_ROLE)
def test_fast_failover_with_a_primary_that_returns(s: Cluster, leader: str) -> None:
    # It is back at once after the handover, while its standby is being promoted.
    arm(s)
    s.give_raft_to(s.in_role(leader).name)
    await_reason(s, "armed")
    old = s.await_well()
    old.isolate("unplug")
    await_that(lambda: releases(s, s.began), s.timing["ttl"], "the release")
    old.rejoin()
    s.endure(FAULT_S)


@scenario(**ARMED, fault=faults.PATRONI_KILLED)
# The test of a frozen Patroni ends when its report is late. That disarms fast failover, except after a Raft election.
@scenario(**ARMED, fault=faults.PATRONI_FROZEN, raft_leader="primary")
def test_no_handover_to_a_standby_without_patroni(s: Cluster, fault: faults.Fault) -> None:
    # The primary could not take back a key that names the standby, and there would be no primary for the ttl.
    await_reason(s, "armed")
    primary = s.await_well()
    with fault(s, s.other(primary)):
        with faults.HOST_PAUSED(s, primary):
            [release] = await_that(lambda: releases(s, s.began), s.timing["ttl"] / 2, "the release")
        assert "released the leader key" in release.text, release.text
        resumed = clock.now()
        assert first_commit(s.application, primary, resumed + 1) < resumed + s.timing["ttl"] / 2
    s.await_unchanged(primary)


@contextmanager
def _no_release(s: Cluster, keeps_primary: bool = True, leader: str | None = None) -> Iterator[Node]:
    """Yields the primary, once fast failover is armed and the role `leader` leads Raft. In the end it heals all links,
    and expects that no release was attempted."""
    await_reason(s, "armed")
    if leader:
        s.give_raft_to(s.in_role(leader).name)
        await_whole(s)
        await_reason(s, "armed")
    primary, began = s.await_well(), clock.now()
    yield primary
    s.heal()
    await_whole(s)
    s.application.await_writes(1)
    assert not releases(s, began), releases(s, began)[0].text
    if keeps_primary:
        s.await_unchanged(primary)


@scenario(
    **ARMED,
    leader=ANY_ROLE,
    role="primary",
    fault=[faults.link_cut("standby"), faults.link_cut("standby", one_way=True), faults.link_cut("witness")],
)
@scenario(
    **ARMED,
    leader=ANY_ROLE,
    role="standby",
    fault=[faults.link_cut("primary", one_way=True), faults.link_cut("witness")],
)
@scenario(
    **ARMED, leader=rotate("primary", "witness"), role="witness", fault=[faults.UNPLUGGED, faults.PACKETS_REJECTED]
)
def test_no_release_if_a_link_is_cut(s: Cluster, role: str, fault: faults.Fault, leader: str) -> None:
    with _no_release(s, leader=leader), fault(s, s.in_role(role)):
        s.endure(FAULT_S)


@scenario(**ARMED, leader=ANY_ROLE, blip=faults.BLIPS)
def test_no_release_after_a_blip(s: Cluster, blip: faults.Fault, leader: str) -> None:
    # Four releases would disarm fast failover, and a change of `sync` would restart its settling.
    with _no_release(s, leader=leader) as primary:
        for _ in range(4):
            with blip(s, primary):
                s.endure(8)
            assert state(s, s.other(primary))["reason"] in ("armed", "checks"), state(s, s.other(primary))


@scenario(**ARMED, role=list(ROLES))
def test_no_release_if_a_pg_witness_fails(s: Cluster, role: str) -> None:
    for fault in (faults.DCS_KILLED, faults.DCS_STOPPED, faults.DCS_FROZEN):
        with _no_release(s, leader="primary"):
            with fault(s, s.in_role(role)):
                # The primary's Patroni survives the loss of its store for `retry_timeout`.
                s.endure(2 * FAILURE_TIMEOUT_S if role == "primary" else FAULT_S)
            s.endure(2 * FAILURE_TIMEOUT_S)


@scenario(timers=DEFAULT_TIMERS, by=["reject", "drop"])
def test_no_release_behind_a_firewall(s: Cluster, by: str) -> None:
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


@scenario(**ARMED)
def test_no_release_without_confirmation_by_the_witness(s: Cluster) -> None:
    with _no_release(s, keeps_primary=False, leader="standby") as primary:
        s.witness.pause()
        s.cut(primary, s.other(primary))
        s.endure(2 * FAILURE_TIMEOUT_S)
        s.witness.resume()
        s.endure(FAULT_S)


@scenario(**ARMED, how=["patronictl", "killed"])
def test_no_release_if_postgres_restarts(s: Cluster, how: str) -> None:
    with _no_release(s, keeps_primary=how == "patronictl") as primary:
        if how == "killed":
            primary.postgres.kill()
        else:
            patronictl(s, "restart", primary.name)
        s.endure(FAULT_S)


@scenario(**ARMED, fault=[faults.PATRONI_KILLED, faults.PATRONI_STOPPED])
def test_no_release_if_patroni_restarts(s: Cluster, fault: faults.Fault) -> None:
    # A Patroni that is stopped gives up the key itself.
    with _no_release(s, keeps_primary=fault is faults.PATRONI_KILLED) as primary:
        with fault(s, primary):
            s.endure(2 * FAILURE_TIMEOUT_S)
        s.endure(FAULT_S)


def _flap(s: Cluster, one: Member, other: Member) -> None:
    for _ in range(5):
        s.cut(one, other)
        s.endure(random.uniform(1, 3))
        s.heal()
        s.endure(random.uniform(0, 1))


def _starve(s: Cluster) -> None:
    """Lets the witness run for a twentieth of the time."""
    for _ in range(8):
        s.witness.pause()
        time.sleep(pause_s := random.uniform(0.2, 3))
        s.witness.resume()
        time.sleep(pause_s / 20)


def _disturb(s: Cluster, nuisance: str) -> None:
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


@scenario(delay_ms=[0, 60, 150], tuning=UNTUNED)
@scenario(delay_ms=0, tuning=TUNED)
def test_no_release_amid_nuisances(s: Cluster, delay_ms: int, tuning: str, soak_s: float) -> None:
    # It lasts for --soak-minutes. Each nuisance begins while fast failover is armed.
    tune(s, tuning)
    if delay_ms:
        s.slow(s.witness, delay_ms)
    arm(s)
    nuisances = ("cut link", "flapping link", "packet loss", "slow disk", "witness restart", "starved witness")
    began, count = clock.now(), 0
    while clock.now() < began + soak_s:
        with _no_release(s):
            _disturb(s, nuisances[count % len(nuisances)])
        count += 1
        s.seen = {"minutes": round((clock.now() - began) / 60, 1), "nuisances": count}
    s.seen["replication_timeouts"] = replication_timeouts(s)
    assert not releases(s, began), releases(s, began)[0].text
    assert not removals(s, began), removals(s, began)[0].text


def _expect_expiry(s: Cluster) -> None:
    old = s.await_well()
    old.crash()
    entry = await_history(s, s.witness, s.await_failover(old))
    assert entry["cause"] == "expired" and not releases(s, s.began), entry


@scenario(synchronous=False, reason="asynchronous")
@scenario(dcs=["raft", "mixed"], reason="needs-etcd3")
def test_no_release_while_not_armed(s: Cluster, reason: str) -> None:
    enable(s)
    await_reason(s, reason)
    # Another cluster would be armed by now.
    s.endure(2 * s.timing["ttl"])
    await_reason(s, reason)
    _expect_expiry(s)


@scenario()
def test_no_release_with_an_invalid_value(s: Cluster) -> None:
    arm(s)
    patronictl(s, "edit-config", "-s", "pg_witness.failure_timeout=0.1")
    await_reason(s, "invalid")
    for host in hosts(s):
        notes = [note["text"] for note in cluster(s, host)["notes"] if note.get("reason") == "fast-failover-invalid"]
        assert notes and "failure_timeout" in notes[0], f"on {host}: {cluster(s, host)['notes']}"
        assert not state(s, host)["enabled"], state(s, host)
    _expect_expiry(s)
