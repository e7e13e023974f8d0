"""What each fault costs with pg-witness on all three machines, and with three etcd servers. Each store is
set up as its manual recommends."""

from framework.patroni import advice, cuts, faults
from framework.patroni.cluster import await_that
from framework.patroni.cuts import await_whole
from framework.patroni.options import DEFAULT_TIMERS, NEWEST, OLDEST
from framework.patroni.scenario import ANY_ROLE, ANY_TIMERS, rotate, scenario

#: A primary is demoted within `loop_wait` + `retry_timeout`, and replaced within `ttl` + `loop_wait`.
FAULT_S = 40

HOUR_S = 3600

#: A longer time without writes is a fault.
UNNOTICED_S = 3

#: Asynchronous, so that a needless failover would lose rows.
HARMLESS = {"frugal": True, "synchronous": False, "timers": ANY_TIMERS}
#: With both stores in each Patroni's `hosts`, it needs no `failsafe_mode`.
TWO_HOSTS = {**HARMLESS, "dcs": "two hosts", "dynamic": {"failsafe_mode": False}, "timers": DEFAULT_TIMERS}


@scenario(**HARMLESS, peer="etcd", role="primary", leader=ANY_ROLE, fault=[faults.link_cut("standby"), faults.link_cut("witness")])
@scenario(**HARMLESS, peer="etcd", fault=faults.POWER_CUT, cases=[{"role": it, "leader": it} for it in ("standby", "witness")])
def test_fault_outside_the_primary_is_unnoticed(s, role, fault, leader):
    cuts.prepare(s, leader)
    with fault(s, s.in_role(role)):
        s.endure(FAULT_S)
    cuts.expect_no_failover(s, UNNOTICED_S)


@scenario(frugal=True, synchronous=False, one_way=[False, True])
def test_partial_partition_is_reported_until_its_repair(s, one_way):
    def is_reported():
        return any(note["reason"] == "cut-line" for note in advice.status(s.witness)["notes"])

    cuts.prepare(s, "standby")
    with faults.link_cut("primary", one_way=one_way)(s, s.standby()):
        await_that(lambda: s.witness.said("taking the lead") and is_reported(), 60, s.describe)
        for _ in range(FAULT_S // 2):
            s.endure(2)
            assert is_reported()
    await_that(lambda: not is_reported(), 60, s.describe, every_s=1)
    assert s.leadership()[0] == s.witness.raft_address and advice.status(s.witness)["raft"]["survives-one-more-loss"]


OUTAGES = [{"fault": faults.DCS_FROZEN, "seconds": 20}, {"fault": faults.DCS_STOPPED, "seconds": 60},
           {"fault": faults.DCS_CUT_OFF, "seconds": FAULT_S}]


# An upgrade of the package stops the store, and starts it at once.
@scenario(**HARMLESS, peer="etcd", fault=faults.DCS_STOPPED, seconds=0)
@scenario(**HARMLESS, peer="etcd", cases=OUTAGES, patroni=rotate(NEWEST, OLDEST))
@scenario(**TWO_HOSTS, cases=OUTAGES)
def test_outage_of_the_primarys_store_is_unnoticed(s, fault, seconds):
    cuts.prepare(s, "primary")
    with fault(s, s.primary()):
        s.endure(seconds)
    s.endure(FAULT_S / 2)
    cuts.expect_no_failover(s, UNNOTICED_S)


@scenario(**HARMLESS, peer="etcd")
def test_primarys_store_started_empty(s):
    cuts.prepare(s, "primary")
    s.renew_store(s.primary())
    s.endure(FAULT_S / 2)
    cuts.expect_no_failover(s, UNNOTICED_S)


# etcd asks no C library for the time, so its clock cannot be set apart from the machine's.
@scenario(**HARMLESS, raft_leader="primary")
def test_clocks_of_the_stores_step(s):
    stores = [s.witness.program, *(node.store for node in s.nodes.values())]
    for store in stores:
        store.restart_with_settable_clock()
        await_whole(s)
    for ahead_s in (HOUR_S, -HOUR_S, 0):
        for store, sign in zip(stores, (1, -1, 1)):
            store.step_clock(sign * ahead_s)
        s.endure(FAULT_S / 2)
    cuts.expect_no_failover(s, UNNOTICED_S)
