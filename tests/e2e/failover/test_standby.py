"""The standby's node fails: nobody changes roles, and the writes go on."""

from framework.patroni import faults
from framework.patroni.scenario import ANY_ROLE, RAFT, rotate, scenario


@scenario(**RAFT, raft_leader=ANY_ROLE, fault=[faults.POWER_CUT, faults.HOST_KILLED, faults.HOST_FROZEN, faults.UNPLUGGED,
                                               faults.PACKETS_REJECTED, faults.PATRONI_KILLED, faults.POSTGRES_KILLED])
def test_primary_continues_alone(s, fault):
    # Synchronous, the primary waits until the standby's key has expired.
    primary = s.primary()
    with fault(s, s.standby()):
        s.application.await_writes(100)
    s.await_unchanged(primary)


@scenario(**RAFT, raft_leader="witness")
def test_standbys_postgres_frozen(s):
    primary = s.primary()
    with faults.POSTGRES_FROZEN(s, s.standby()):
        s.endure(10)
    s.await_unchanged(primary)


@scenario(**RAFT, raft_leader=ANY_ROLE)
def test_standby_stopped(s):
    primary, standby = s.primary(), s.standby()
    standby.stop()
    s.application.await_writes(100)
    standby.start()
    s.await_unnoticed(primary)


@scenario(**RAFT, raft_leader=rotate("standby", "witness"))
def test_standby_without_raft_state(s):
    # Patroni's folder is lost, PostgreSQL's is not.
    primary, standby = s.primary(), s.standby()
    standby.patroni.kill()
    standby.wipe_raft()
    standby.patroni.start()
    s.await_following(standby)
    s.await_unchanged(primary)
