"""Stall failover: the faults that cause a handover, those that must not, and the closest races."""

import os
import signal
import socket
from urllib.request import urlopen

from framework import clock
from framework.patroni import faults, judgement, stalls
from framework.patroni.cluster import await_that
from framework.patroni.cuts import await_whole
from framework.patroni.dcs_proxy import PROXY_PORT, DcsKey, DcsProxy
from framework.patroni.early_release import await_history, removals
from framework.patroni.failover_time import first_commit
from framework.patroni.installation import use_plain_store
from framework.patroni.node import POSTGRES_PORT, unverified_tls
from framework.patroni.options import LIGHT, NEWEST, STALLS, Addon
from framework.patroni.parts import signal_all
from framework.patroni.production import Production
from framework.patroni.scenario import ANY_ROLE, rotate, scenario
from framework.patroni.stalls import STALL_TIMEOUT_S, attempts, await_reason, handovers
from framework.patroni.trouble import page
from framework.process import Process

SEPARATE = {**STALLS, "disks": "separate"}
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
        s.outside.do(lambda: urlopen(node.rest_api_url("primary"), timeout=2, context=unverified_tls()).close())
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


@scenario(**STALLS, leader="witness", mode="on", tier="default")
@scenario(**STALLS, leader=["primary", "standby"], mode="on")
@scenario(**STALLS, leader=ANY_ROLE, mode="quorum", fast_failover=True, patroni=rotate("4.0.6", NEWEST))
def test_stall_failover_from_a_hung_disk(s, leader, mode):
    if mode == "quorum":
        s.configure({"synchronous_mode": mode})
        await_reason(s, "settling")
    old, new = _arm(s, leader)
    await_that(lambda: _passes_health_check(s, old), 10, s.describe)
    logged = len(old.log.read_text())
    with faults.DISK_HANGS(s, old):
        _expect_failover(s, new, "stalled-disk", s.steps[-1][0])
        # The old primary must learn of the handover from its DCS, and not wait for its own timeouts.
        # Between two of Patroni's cycles it reads the new owner; within one, the DCS rejects its renewal.
        lines = f"Lock owner: {new}; I am {old}", "failed to update leader lock"
        await_that(
            lambda: any(line in old.log.read_text()[logged:] for line in lines) and not _passes_health_check(s, old),
            10,
            lambda: f"{old} to learn of the handover, and {s.describe()}",
        )
    returned = clock.now()
    await_that(lambda: s.well() is new, 150, s.describe)
    s.seen["redundant"] = round(clock.now() - returned, 1)


@scenario(**STALLS)
def test_abandoned_login_ends_after_the_generated_timeout(s):
    address = (s.await_well().machine.address, POSTGRES_PORT)
    began = clock.now()
    with s.outside.do(lambda: socket.create_connection(address, timeout=40)) as connection:
        assert connection.recv(1) == b""
    assert clock.now() - began >= 20


@scenario(**STALLS)
def test_stall_failover_from_a_frozen_postmaster(s):
    old, new = _arm(s)
    for application in s.applications():
        application.stop()
    with faults.POSTMASTER_FROZEN(s, old):
        failed = s.steps[-1][0]
        for application in (s.application, s.proxied, old.application, new.application):
            application.start()
        _expect_failover(s, new, "stalled-postmaster", failed)


@scenario(**STALLS, fast_failover=True, fault=[faults.HOST_FROZEN, faults.POSTGRES_FROZEN], leader=ANY_ROLE)
def test_stall_failover_from_a_silent_primary(s, fault, leader):
    old, new = _arm(s, leader)
    with fault(s, old):
        _expect_failover(s, new, "stalled-silent", s.steps[-1][0])


@scenario(
    **STALLS,
    fast_failover=True,
    parameters={"wal_sender_timeout": "60s"},
    dynamic={"pg_witness": {"stall_timeout": 5, "fast_failover": True}},
)
def test_cut_link_between_the_servers_is_no_silence(s):
    primary, standby = _arm(s, "witness")
    with faults.link_cut("standby")(s, primary):
        await_that(lambda: attempts(s, s.began), 30, "the standby to ask the witness")
        s.endure(FAULT_S)
    assert all("the witness does not confirm" in line.text for line in attempts(s, s.began))
    s.await_unchanged(primary)
    assert not standby.demotions()


@scenario(**STALLS, dynamic={"pg_witness": {"stall_timeout": 90}})
def test_long_stall_of_the_disk_that_pg_witness_shares_causes_a_handover(s):
    """The primary's member can no longer confirm Patroni's writes, and must not keep the leader key alive with them."""
    old, new = _arm(s, "witness")
    with faults.DISK_HANGS(s, old):
        failed = s.steps[-1][0]
        s.endure(80)
        assert "Start pg-witness and Patroni" not in page(s, "status.txt", new)
        assert _await_handover(s).time - failed >= 90
        _expect_failover(s, new, "stalled-disk", failed)


@scenario(**STALLS, dynamic={"pg_witness": {"stall_timeout": 40}})
def test_stall_that_outlasts_the_leader_key_causes_a_handover(s):
    old, new = _arm(s, "witness")
    with faults.DISK_HANGS(s, old):
        failed = s.steps[-1][0]
        with faults.DCS_FROZEN(s, old):
            s.observer.await_event("key", failed, 35, subject="leader", value=None)
            assert "Start pg-witness and Patroni" not in page(s, "status.txt", new)
            assert _await_handover(s).time - failed >= 40
            _expect_failover(s, new, "stalled-disk", failed)


@scenario(**STALLS)
def test_shared_storage_that_returns_first_for_the_standby_causes_no_handover(s):
    primary, standby = _arm(s)
    with faults.DISK_HANGS(s, primary):
        with faults.DISK_HANGS(s, standby):
            s.endure(STALL_TIMEOUT_S + 2)
        await_that(
            lambda: "has been slow" in stalls.state(s, standby).get("sentence", ""), 4, lambda: stalls.state(s, standby)
        )
        s.endure(2)
    await_whole(s)
    assert not attempts(s, s.began), attempts(s, s.began)[0].text
    s.await_unchanged(primary)


@scenario(**STALLS)
def test_stall_failover_is_not_armed_while_wait_events_are_hidden(s):
    primary, _ = _arm(s)
    s.query(primary, "REVOKE EXECUTE ON FUNCTION pg_stat_get_activity FROM PUBLIC", "postgres")
    await_reason(s, "no-write-check")
    assert "Let its role execute pg_stat_get_activity" in " ".join(page(s, "status.txt").split())
    s.query(primary, "GRANT EXECUTE ON FUNCTION pg_stat_get_activity TO write_check", "postgres")
    await_reason(s, "armed")


@scenario(**SEPARATE)
def test_no_handover_without_a_stall(s):
    primary, _ = _arm(s)
    for _ in range(3):
        with faults.DISK_HANGS(s, primary):
            s.endure(STALL_TIMEOUT_S / 2)
        s.proxied.await_writes(5)
    # The applications' sessions keep committing.
    for fault in (faults.POSTMASTER_FROZEN, faults.CONNECTIONS_EXHAUSTED):
        with fault(s, primary):
            s.endure(FAULT_S)
        _arm(s)
    with stalls.idle(s):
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
    with faults.DISK_FULL(s, primary):
        s.endure(FAULT_S)
    assert not attempts(s, s.began), attempts(s, s.began)[0].text


@scenario(**SEPARATE)
def test_no_handover_to_an_unfit_standby(s):
    primary, standby = _arm(s)
    with faults.DISK_HANGS(s, standby), faults.DISK_HANGS(s, primary):
        s.endure(FAULT_S)
    await_whole(s)
    _arm(s)
    _tag(standby, nofailover=True)
    await_reason(s, "not-eligible")
    with faults.DISK_HANGS(s, primary):
        s.endure(FAULT_S)
    _tag(standby)
    assert not attempts(s, s.began), attempts(s, s.began)[0].text
    s.await_unchanged(primary)


def _tag(node, **tags):
    node.edit(tags=tags)
    signal_all([node.patroni.process.pid], signal.SIGHUP)


class Proxied(Addon):
    """Each Patroni reaches its DCS through a `DcsProxy`."""

    def customize(self, patroni, node):
        use_plain_store(self.cluster, patroni, node)
        patroni["etcd3"].update(hosts=f"127.0.0.1:{PROXY_PORT}", use_proxies=True)
        node.proxy = DcsProxy(node)


@scenario(**SEPARATE, addons=(Proxied,))
def test_handover_defeats_the_primarys_write_of_sync(s):
    # The primary's write that drops its standby arrives after the handover, and before the standby's own write.
    # With PG_WITNESS_BUG=release-without-rewrite it succeeds.
    old, new = _arm(s)
    old.proxy.hold()
    new.proxy.hold()
    with faults.DISK_HANGS(s, old):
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


@scenario(
    **SEPARATE,
    event=[
        "the disk returns",
        "the disk returns after the transfer",
        "the Raft leader fails",
        "the standby's pg-witness is killed",
        "the standby's Patroni is killed",
        "the standby's Patroni is killed after the transfer",
    ],
)
def test_handover_is_interrupted(s, event):
    # The Raft leader's store shows the rewrite of `sync` 0.2 s before the standby's member can learn of it.
    s.slow(s.nodes["pg2"], 200)
    await_whole(s)
    old, new = _arm(s, "primary")
    sync, leader = DcsKey(old, "sync"), DcsKey(old, "leader")
    revision, leader_revision = sync.revision(), leader.revision()
    with faults.DISK_HANGS(s, old):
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
            # The primary's renewal can defeat this attempt, and none would follow without the standby's Patroni.
            await_that(lambda: attempts(s, s.began), 90, "the result of the attempt")
        elif event == "the standby's Patroni is killed after the transfer":
            await_that(lambda: leader.revision() != leader_revision, 90, "the transfer", every_s=0.01)
            new.patroni.kill()
            _await_handover(s)
    if event.startswith("the standby's Patroni is killed"):
        if handovers(s, s.began):
            # The key expires, and the old primary takes it again.
            await_that(lambda: old.demotions(), 60, s.describe)
        first_commit(s.proxied, old, clock.now() + 5)
        new.patroni.start()
    s.endure(STALL_TIMEOUT_S)
    s.end_slow(s.nodes["pg2"])
    await_whole(s)
    s.seen = {"between the steps": is_between, "attempts": [line.text[16:60] for line in attempts(s, s.began)]}
    assert is_between, s.seen


@scenario(**STALLS, **LIGHT, fast_failover=True, production=True, tier="benchmark")
def test_stall_soak(s, soak_s):
    # It starves the whole host, so no other test may run beside it.
    # Each round has bulk loads, a checkpoint of 30 s, a freeze of 3 s, and 15 s with four busy processes for each CPU.
    primary, _ = _arm(s)
    end = clock.now() + soak_s
    s.seen = {"rounds": 0, "armed": 0}
    s.batches.start()
    while clock.now() < end:
        s.seen["rounds"] += 1
        s.seen["armed"] += stalls.state(s, s.other(primary)).get("armed", False)
        s.addon(Production).begin_busy_checkpoint(primary, seconds=30)
        with faults.DISK_HANGS(s, primary):
            s.endure(3)
        busy = [
            Process(["timeout", "15", "sh", "-c", "while :; do :; done"], s.folder / "busy.log", primary.machine)
            for _ in range(4 * os.cpu_count())
        ]
        await_that(lambda busy=busy: not any(process.alive() for process in busy), 60, "the busy processes to end")
        # Clusters on one host start their rounds together. Otherwise the starvation would never end, and keep them disarmed.
        s.endure(-clock.now() % 60)
    s.batches.stop()
    s.seen["batches"] = len(s.batches.acknowledged())
    assert s.seen["armed"] > s.seen["rounds"] / 2, f"stall failover was mostly not armed: {s.seen}"
    assert not attempts(s, s.began), attempts(s, s.began)[0].text
    assert not removals(s, s.began)
    s.await_unchanged(primary)
    assert not judgement.lost_writes(s)
