"""A witness that lacks the time or its own configuration, as a new appliance can."""

import time

from framework import clock
from framework.patroni import advice, faults, stalls
from framework.patroni.cluster import await_that
from framework.patroni.early_release import await_reason, releases
from framework.patroni.host import WITNESS_CONFIG
from framework.patroni.named import NAMED, WithTls
from framework.patroni.options import LIGHT
from framework.patroni.scenario import scenario
from framework.patroni.trouble import cluster, page


@scenario(**NAMED, stall_failover=True, addons=(WithTls,))
def test_fast_failover_works_with_tls_while_the_witness_has_no_time(s):
    s.witness.program.clock_ahead_s = 3600 - int(time.time())
    s.witness.stop()
    s.witness.start()
    await_that(
        lambda: {"clock-not-set", "probe-tls-failed"} <= {it.get("reason") for it in cluster(s).get("notes", [])},
        60,
        lambda: page(s, "status.txt?verbose"),
        every_s=1,
    )
    await_reason(s, "armed")
    stalls.await_reason(s, "armed")
    old, began = s.primary(), clock.now()
    with faults.POWER_CUT(s, old):
        s.await_failover(old, limit_s=12)
    assert releases(s, began)


@scenario(**LIGHT)
def test_server_does_not_blame_itself_for_a_copy_of_its_configuration(s):
    server, file = s.nodes["pg1"], s.witness.host.path(WITNESS_CONFIG)
    own = file.read_text()

    def reasons():
        return {it.get("reason") for it in advice.status(server)["notes"]}

    with faults.DCS_STOPPED(s, s.witness):
        file.write_text(server.host.path(WITNESS_CONFIG).read_text())
        s.edit(s.witness, lambda config: config.update(data_dir="/var/lib/other"))
    await_that(lambda: "copied-configuration" in reasons(), 60, lambda: page(s, "status.txt", server), every_s=1)
    assert "own-address" not in reasons() and server.votes()
    with faults.DCS_STOPPED(s, s.witness):
        file.write_text(own)
    await_that(lambda: "copied-configuration" not in reasons(), 60, reasons, every_s=1)
