"""The primary's node fails, in each way that a node can."""

from framework.patroni import faults
from framework.patroni.options import DEFAULT_TIMERS, RELEASES
from framework.patroni.scenario import ANY_ROLE, RAFT, rotate, scenario


@scenario(**RAFT, fault=faults.POWER_CUT, raft_leader="witness", tier="default")
@scenario(**RAFT, fault=faults.POWER_CUT, raft_leader=["primary", "standby"], timers=rotate(DEFAULT_TIMERS, "20/6/7", "20/10/5"))
@scenario(**RAFT, raft_leader=ANY_ROLE, fault=[faults.HOST_KILLED, faults.HOST_STOPPED, faults.HOST_FROZEN, faults.UNPLUGGED,
                                               faults.PACKETS_DROPPED, faults.PACKETS_REJECTED])
@scenario(**RAFT, raft_leader=ANY_ROLE, synchronous=False, fault=[faults.POWER_CUT, faults.PACKETS_REJECTED])
@scenario(peer="etcd", raft_leader=ANY_ROLE, patroni=rotate(*RELEASES),
          fault=[faults.POWER_CUT, faults.UNPLUGGED, faults.PACKETS_DROPPED])
# Without its DCS and without failsafe_mode, the primary must not continue.
@scenario(dynamic={"failsafe_mode": False}, fault=[faults.DCS_KILLED, faults.DCS_FROZEN])
def test_standby_takes_over(s, fault):
    # An isolated primary keeps its local client, and a thawed one still regards itself as the primary.
    old = s.primary()
    with fault(s, old):
        s.await_failover(old)


@scenario(**RAFT, raft_leader=rotate("primary", "witness"), fault=[faults.POSTGRES_KILLED, faults.POSTGRES_STOPPED])
def test_writes_resume_after_postgres_exits(s, fault):
    # Patroni starts it again, or lets the standby take over.
    with fault(s, s.primary()):
        s.application.await_writes(50)


@scenario(**RAFT, raft_leader=rotate("primary", "witness"), fault=[faults.PATRONI_KILLED, faults.PATRONI_FROZEN])
def test_unattended_primary_acknowledges_nothing_after_the_promotion(s, fault):
    old = s.primary()
    with fault(s, old):
        s.await_promotion(s.other(old))
        s.endure(5)


@scenario(**RAFT, raft_leader=rotate("primary", "witness"))
def test_primarys_patroni_restarted(s):
    s.primary().patroni.restart()
    s.application.await_writes(200)


@scenario(**RAFT, raft_leader=rotate("primary", "witness"))
def test_primary_frozen_for_a_moment(s):
    # Shorter than the timers: nothing changes.
    old = s.primary()
    old.pause()
    s.await_raft("witness", s.other(old).name)
    old.resume()
    assert s.await_well() is old
