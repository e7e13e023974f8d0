"""Logical replication into and out of a primary that is partitioned, but still reaches its publisher and its
subscriber. tests/e2e/probe/test_logical_guard.py has the commit guard's rules."""

from framework.patroni import faults
from framework.patroni.options import LIGHT
from framework.patroni.scenario import scenario
from framework.patroni.subscriptions import Subscriptions


@scenario(**LIGHT, addons=(Subscriptions,), fast_failover=[False, True])
def test_both_sides_have_equal_rows_after_a_failover_in_a_partition(s):
    old, subscriptions = s.await_well(), s.addon(Subscriptions)
    with faults.PARTITIONED(s, old):
        s.await_failover(old, limit_s=60)
        # Both subscriptions continue without a standby.
        assert not subscriptions.compare().descriptions()
    s.await_well()
    subscriptions.await_slot_copy()
    s.switch_over(s.other(old), old)
    assert not subscriptions.compare().descriptions()
    subscriptions.set_peer_enabled(False)
