"""A standby that lags in replay without any reader. Its promotion would wait for that replay."""

from contextlib import contextmanager

from framework import clock
from framework.patroni import early_release, faults, services, stalls
from framework.patroni.administration import README, await_redundancy, await_status
from framework.patroni.cluster import await_that
from framework.patroni.scenario import scenario

from .test_maintain import interruptions

DISKS = {**README, "disks": "shared"}
LAG_S = 30


@contextmanager
def lagging(s, megabytes=90):
    """Yields the primary when the standby has lagged for half a minute. By default, it needs another 90 s."""
    early_release.await_reason(s, "armed")
    stalls.await_reason(s, "armed")
    primary, standby = s.primary(), s.standby()
    with faults.REPLAY_SLOW(s, standby):
        began = clock.now()
        faults.write_wal(s, megabytes)
        s.endure(began + LAG_S - clock.now())
        yield primary


def cost_s(s, since):
    s.proxied.await_writes(3, limit_s=200)
    s.seen = {"proxied": round(s.proxied.longest_silence_s(s.proxied.last_before(since)), 1)}
    return s.seen["proxied"]


@scenario(**README, fault=faults.HOST_PAUSED, lasts_s=5, limit_s=15)
@scenario(**DISKS, fault=faults.DISK_HANGS, lasts_s=15, limit_s=30)
def test_interrupted_primary_keeps_its_role(s, fault, lasts_s, limit_s):
    with lagging(s) as primary:
        await_status(s, rf"(?s)not armed, because “?WAL replay on {s.standby()} lags.*Not armed, because “?WAL replay")
        began = clock.now()
        with fault(s, primary):
            s.endure(lasts_s - 1)
        assert cost_s(s, began) < limit_s
        assert not early_release.releases(s, began) and not stalls.attempts(s, began)
    s.await_unchanged(primary)


@scenario(**README, megabytes=[32, 60])
def test_power_cut_costs_the_ttl_or_the_replay(s, megabytes):
    standby = s.standby()
    with lagging(s, megabytes) as primary:
        began = clock.now()
        primary.crash()
        # The startup process also reads the last segment once more, to copy it to the new timeline.
        await_that(lambda: "archive recovery complete" in standby.log.read_text(), 200, s.describe)
        replay_s = clock.now() - began
        assert cost_s(s, began) < max(s.timing["ttl"], replay_s) + 8
        s.seen["replay"] = round(replay_s, 1)
    primary.start()


@scenario(**DISKS)
def test_stall_failover_acts_when_replay_has_caught_up(s):
    standby = s.standby()
    with lagging(s, 45) as primary, faults.DISK_HANGS(s, primary):
        began = clock.now()
        (handover,) = await_that(lambda: stalls.handovers(s, began), 120, s.describe)
        assert handover.time - began > stalls.STALL_TIMEOUT_S + 5
        await_that(lambda: s.proxied.acknowledged()[-1].server == standby.machine.address, 45, s.describe)


@scenario(**README)
def test_maintain_switches_over_only_after_the_replay(s):
    await_redundancy(s)
    primary, standby = s.primary(), s.standby()
    with faults.REPLAY_SLOW(s, standby):
        faults.write_wal(s, 60)
        await_status(s, r"streaming .* \d\d MB")
        refused = services.attempt(s, primary, "pg-witness maintain --wait 20")
        assert refused.returncode == 3 and f"{standby} must replay" in refused.stderr, refused
    began = clock.now()
    services.run(s, primary, "pg-witness maintain")
    assert s.await_well() is standby and max(interruptions(s, began), default=0) < 8
