"""What each fault costs with pg-witness on all three machines, and with three etcd servers. Each store is
set up as its manual recommends."""

from ..cuts import await_whole, prepare_store
from ..scenario import scenario
from ..store_table import GRAIN_S

#: A primary is demoted within `loop_wait` + `retry_timeout`, and replaced within `ttl` + `loop_wait`.
FAULT_S = 40

HOUR_S = 3600


def unnoticed(variant, outcome):
    """etcd goes on at once; what it costs is only told."""
    if outcome.witness == "rust":
        assert not outcome.demoted, "the primary was demoted without need"
        assert outcome.outage_s <= GRAIN_S, f"no write was acknowledged for {outcome.outage_s:.1f} s"


BESIDE_ETCD = {"timing": ("30/10/10",), "store": ("etcd3",), "raft": ("primary",), "rival": "etcd", "prepare": prepare_store}
#: Asynchronous, so that a needless failover would lose rows.
HARMLESS = {**BESIDE_ETCD, "synchronous": (False,), "expect": unnoticed}
#: Also with both stores in each Patroni's `hosts`, and then without `failsafe_mode`.
EITHER_WAY = {**HARMLESS, "store": ("etcd3", "two hosts")}
#: Patroni 3.0.2, as in Debian 12.
DEBIANS = {"pysyncobj": ("0.3.11",), "only_ours": True}


def _recover(s):
    await_whole(s)
    s.application.await_writes(1)


@scenario(**{**HARMLESS, "raft": ("primary", "standby", "witness")}, other=("standby",))
@scenario(**HARMLESS, other=("witness",))
def primary_cut_from(s, other):
    s.cut(s.primary(), s.in_role(other))
    s.endure(FAULT_S)
    s.heal()
    _recover(s)


@scenario(**{**HARMLESS, "raft": ("standby",)}, role=("standby",))
@scenario(**{**HARMLESS, "raft": ("witness",)}, role=("witness",))
def power_cut_of(s, role):
    member = s.in_role(role)
    member.crash()
    s.endure(FAULT_S)
    member.start()
    _recover(s)


@scenario(**BESIDE_ETCD)
def power_cut_of_the_primary(s):
    old = s.primary()
    old.crash()
    s.await_failover(old)
    old.start()
    _recover(s)


@scenario(**BESIDE_ETCD)
def power_cut_of_all(s):
    for member in s.members.values():
        member.crash()
    for member in s.members.values():
        member.start()
    _recover(s)


@scenario(**HARMLESS)
def primarys_store_killed(s):
    # systemd starts it again.
    s.primary().store.restart()
    s.endure(FAULT_S / 2)
    _recover(s)


@scenario(**HARMLESS)
def primarys_store_upgraded(s):
    store = s.primary().store
    store.stop()
    store.start()
    s.endure(FAULT_S / 2)
    _recover(s)


@scenario(**EITHER_WAY)
def primarys_store_frozen(s):
    store = s.primary().store
    store.pause()
    s.endure(20)
    store.resume()
    s.endure(FAULT_S / 2)
    _recover(s)


@scenario(**HARMLESS, **DEBIANS)
@scenario(**EITHER_WAY)
def primarys_store_stopped(s):
    store = s.primary().store
    store.stop()
    s.endure(60)
    store.start()
    s.endure(FAULT_S / 2)
    _recover(s)


@scenario(**HARMLESS, **DEBIANS)
@scenario(**EITHER_WAY)
def primarys_store_cut_off(s):
    # Patroni still reaches it, and all else.
    primary = s.primary()
    for other in s.members.values():
        primary.machine.close_port(primary.RAFT_PORT, other.machine)
        other.machine.close_port(primary.RAFT_PORT, primary.machine)
    s.step(f"{primary}'s store: cut off from its partners")
    s.endure(FAULT_S)
    s.heal()
    _recover(s)


@scenario(**HARMLESS)
def primarys_store_started_empty(s):
    s.renew_store(s.primary())
    s.endure(FAULT_S / 2)
    _recover(s)


@scenario(**HARMLESS)
def primarys_store_on_a_full_disk(s):
    primary = s.primary()
    with primary.small_disk_for_store() as disk:
        await_whole(s)
        s.step("its disk is full")
        disk.fill()
        s.endure(FAULT_S)
        disk.free()
        # etcd ends when it cannot write.
        primary.store.ended()
    primary.store.start()
    _recover(s)


# etcd asks no C library for the time, so its clock cannot be set apart from the machine's.
@scenario(**{**HARMLESS, "rival": None})
def clocks_of_the_stores_step(s):
    stores = [s.witness.program, *(node.store for node in s.nodes.values())]
    for store in stores:
        store.restart_with_settable_clock()
        await_whole(s)
    for ahead_s in (HOUR_S, -HOUR_S, 0):
        for store, sign in zip(stores, (1, -1, 1)):
            store.step_clock(sign * ahead_s)
        s.endure(FAULT_S / 2)
    _recover(s)
