"""The same power cut in a cluster without a third vote: the survivor is not promoted, and
writes stop until the lost machine is back."""

import time
from dataclasses import dataclass

from framework import clock
from framework.process import await_that

from .judgement import lost_writes

#: How often the survivor's state is reported.
REPORT_EVERY_S = 10


@dataclass
class Outage:
    """What happened; durations in seconds."""

    victim: str
    survivor: str
    #: How long the machine was without power.
    power_out_s: float
    #: Between the last write before the cut and the first one after it.
    without_writes_s: float
    lost: list  # writes that were acknowledged and are gone: must be empty


def lose_the_primary(stereo, for_s, report):
    """Cuts the power of the primary's machine for `for_s` seconds, and waits until the
    application writes again. `report(line)` is told how it goes.

    Raises AssertionError if the survivor is promoted meanwhile: it has one vote of two."""
    victim = stereo.await_well()
    survivor = stereo.other(victim)
    stereo.application.await_writes(100)

    cut = clock.now()
    report(f"{0:+7.0f} s  power cut of node {victim}, the primary")
    victim.crash()
    for after_s in range(REPORT_EVERY_S, for_s + 1, REPORT_EVERY_S):
        time.sleep(max(0, cut + after_s - clock.now()))
        promoted = stereo.observer.events("postgres", cut, subject=survivor.name, role="primary")
        written = stereo.application.first_after(cut + 0.5)
        assert not promoted and not written, f"node {survivor} was promoted with one vote of two"
        role = stereo.roles()[survivor.name]
        report(f"{after_s:+7.0f} s  node {survivor} is still a {role}; no write is possible")

    back = clock.now()
    report(f"{back - cut:+7.0f} s  node {victim} has power again")
    victim.start()
    first = await_that(lambda: stereo.application.first_after(back), 180, stereo.describe)
    report(f"{first - cut:+7.0f} s  first write acknowledged")
    last = stereo.application.last_before(cut + 0.5)
    return Outage(victim.name, survivor.name, back - cut, first - last, lost_writes(stereo))
