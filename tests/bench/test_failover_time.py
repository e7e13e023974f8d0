"""The duration of each step of a failover, with and without fast failover."""

from framework.patroni import faults
from framework.patroni.failover_time import CAUSES, expect_early_release, measure
from framework.patroni.scenario import ANY_ROLE, scenario


@scenario(tier="benchmark", peer="etcd", failure=list(CAUSES), leader="primary", mode="on")
@scenario(tier="benchmark", fast_failover=True, failure=list(CAUSES), leader=ANY_ROLE, mode="on")
@scenario(tier="long", fast_failover=True, failure=faults.POWER_CUT, leader="primary", mode="quorum")
def test_failover_time(s, failure, leader, mode):
    new = s.standby()
    if mode == "quorum":
        s.patronictl("edit-config", "--force", "-s", "synchronous_mode=quorum")
    measure(s, failure, leader, s.options.fast_failover)
    if s.options.fast_failover:
        expect_early_release(s, new, failure, s.seen["commit"])
