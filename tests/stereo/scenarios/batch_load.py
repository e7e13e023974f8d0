"""The primary loses power while its synchronous standby is still receiving a batch."""

import json

from ..cluster import await_that
from ..early_release import await_reason, releases
from ..failover_time import first_commit
from ..reference import SCOPE, FastReference, Reference
from ..scenario import scenario

BATCH_MB, LINK = 30, "100mbit"
#: Patroni's default for `maximum_lag_on_failover`.
DEFAULT_LAG_LIMIT = 1 << 20
ETCD3 = {"store": ("etcd3",), "only_ours": True}


@scenario(**ETCD3, option=("off",))
@scenario(**ETCD3, cluster=FastReference, option=("fast",))
def failover_during_a_batch_load(s: Reference, option: str) -> None:
    if option == "fast":
        await_reason(s, "armed")
    old = s.await_well()
    new = s.other(old)
    old.machine.run("tc", "qdisc", "add", "dev", "eth0", "root", "tbf", "rate", LINK, "burst", "256kb", "latency", "50ms")
    s.batches.batch_mb = BATCH_MB
    s.batches.start()
    s.batches.await_writes(1)

    def received() -> int:
        return int(s.query(new, "SELECT pg_last_wal_receive_lsn() - '0/0'::pg_lsn"))

    def published() -> int | None:
        """Returns the primary's position in the DCS, with which Patroni compares the standby's, if it is far ahead."""
        dcs = s.store()
        position = dcs and json.loads(dcs["store"][f"/service/{SCOPE}/status"]["value"])["optime"]
        return position if position and position - received() > 10 * DEFAULT_LAG_LIMIT else None

    position = await_that(published, 120, "the standby to lag")
    old.crash()
    failed = s.steps[-1][0]
    lag = position - received()
    assert lag > DEFAULT_LAG_LIMIT, f"the standby had caught up to {lag} bytes before the power cut"
    s.await_failover(old)
    s.seen = {"lag_mb": round(lag / 1e6), "proxied": round(first_commit(s.proxied, new, failed) - failed, 2)}
    first_commit(s.batches, new, failed)
    s.batches.stop()
    assert option == "off" or releases(s, failed), "the leader key was not released early"
    old.machine.run("tc", "qdisc", "del", "dev", "eth0", "root")
    old.start()
