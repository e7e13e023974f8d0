"""The primary loses power while its synchronous standby is still receiving a batch."""

import json

from framework import clock
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.dcs_proxy import DcsKey
from framework.patroni.early_release import await_history, await_reason, releases
from framework.patroni.failover_time import first_commit
from framework.patroni.node import Node
from framework.patroni.scenario import scenario
from framework.patroni.trouble import cluster, offers, page, paste

BATCH_MB, LINK = 30, "100mbit"
#: Patroni's default for `maximum_lag_on_failover`.
DEFAULT_LAG_LIMIT = 1 << 20
#: Longer than the time after which replay would count as stalled.
OUTAGE_S = 80


@scenario(fast_failover=[False, True])
def test_failover_during_a_batch_load(s: Cluster) -> None:
    if s.options.fast_failover:
        await_reason(s, "armed")
    old, new, failed = cut_power_while_standby_lags(s)
    s.await_failover(old)
    s.seen["proxied"] = round(first_commit(s.proxied, new, failed) - failed, 2)
    first_commit(s.batches, new, failed)
    assert not s.options.fast_failover or releases(s, failed), "the leader key was not released early"
    restore(s, old)


@scenario()
def test_forced_failover_stays_on_offer_while_the_lag_limit_prevents_a_promotion(s: Cluster) -> None:
    s.apply({"maximum_lag_on_failover": DEFAULT_LAG_LIMIT})
    old, new, failed = cut_power_while_standby_lags(s)

    def is_offered() -> bool:
        status = cluster(s)
        return "maximum_lag_on_failover (1 MB)" in status["failover"]["sentence"] and [
            offer["name"] for offer in offers(status)
        ] == ["patronictl failover"]

    await_that(is_offered, 60, lambda: page(s, "status.txt"), every_s=1)
    s.seen["status"] = page(s, "status.txt")

    def has_lasted() -> bool:
        assert is_offered(), page(s, "status.txt")
        return bool(clock.now() > failed + OUTAGE_S)

    await_that(has_lasted, 2 * OUTAGE_S, "the end of the outage", every_s=2)
    paste(s, "patronictl failover")
    s.await_promotion(new)
    loss = await_history(s, s.witness, new)["loss"]
    assert loss["bytes"] > DEFAULT_LAG_LIMIT and "was not replicated" in loss["text"], loss
    restore(s, old)


def restore(s: Cluster, old: Node) -> None:
    s.batches.stop()
    old.machine.run("tc", "qdisc", "del", "dev", "eth0", "root")
    old.start()


def cut_power_while_standby_lags(s: Cluster) -> tuple[Node, Node, float]:
    """Returns the primary, the standby and the time of the power cut."""
    old = s.await_well()
    new = s.other(old)
    old.machine.run(
        "tc", "qdisc", "add", "dev", "eth0", "root", "tbf", "rate", LINK, "burst", "256kb", "latency", "50ms"
    )
    s.batches.batch_mb = BATCH_MB
    s.batches.start()
    s.batches.await_writes(1)
    status = DcsKey(old, "status")

    def received() -> int:
        return int(s.query(new, "SELECT pg_last_wal_receive_lsn() - '0/0'::pg_lsn"))

    def published() -> int | None:
        """Returns the primary's position in the DCS, with which Patroni compares the standby's, if it is far ahead."""
        position = json.loads(status.value())["optime"]
        return position if position - received() > 10 * DEFAULT_LAG_LIMIT else None

    position = await_that(published, 120, "the standby to lag")
    old.crash()
    failed = s.steps[-1][0]
    lag = position - received()
    assert lag > DEFAULT_LAG_LIMIT, f"the standby had caught up to {lag} bytes before the power cut"
    s.seen = {"lag_mb": round(lag / 1e6)}
    return old, new, failed
