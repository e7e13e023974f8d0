"""Wall clocks that are wrong. Patroni stamps its keys with them; pg-witness expires by
the time that passed (S8), Python by its own wall clock."""

from framework.patroni.cluster import await_that
from framework.patroni.scenario import RAFT, scenario


def _wrong(node, ahead_s):
    node.patroni.clock_ahead_s = ahead_s
    node.patroni.stop()
    node.patroni.start()


def _await_timeline_check(s):
    """Returns the primary once the standby's Patroni has finished querying it. test_blocked_patroni.py has a power cut
    during that query."""
    primary, log = s.await_well(), s.standby().log
    # The first of these loops may have begun before the primary was promoted.
    loops = log.read_bytes().count(b"no action") + 2
    await_that(lambda: log.read_bytes().count(b"no action") >= loops, 60, "two loops of the standby's Patroni")
    return primary


@scenario(**RAFT, cases=[{"ahead_s": 3600, "tier": "default"}, {"ahead_s": -3600}],
          peer_fails="its wall clock decides: the keys expire at once, or an hour late")
def test_witness_clock_wrong(s, ahead_s):
    s.witness.program.clock_ahead_s = ahead_s
    s.witness.stop()
    s.witness.start()
    s.await_following(s.witness)
    s.give_raft_to("witness")
    old = s.await_well()
    old.crash()
    s.await_failover(old)
    if s.witness.ours:
        expired = s.witness.said("^key expired: .*/leader$")[-1].time - ahead_s
        cut = next(at for at, text in s.steps if text.endswith("power cut"))
        # Refreshed at most a loop before; never sooner than it may be.
        assert s.timing["ttl"] - s.timing["loop_wait"] - 1 < expired - cut < s.timing["ttl"] + 2
    old.start()


@scenario(**RAFT, ahead_s=[10, -10])
def test_primarys_clock_wrong(s, ahead_s):
    _wrong(s.primary(), ahead_s)
    s.await_well()
    s.give_raft_to("witness")
    old = _await_timeline_check(s)
    old.crash()
    s.await_failover(old, limit_s=s.timing["ttl"] + abs(ahead_s) + 3 * s.timing["loop_wait"] + 5)
    old.start()


@scenario(**RAFT, ahead_s=[3600, -3600], peer_fails="the keys of both nodes are an hour off its own clock")
def test_both_nodes_clocks_wrong(s, ahead_s):
    # Both alike, as behind one bad time server; only the witness's clock is right.
    _wrong(s.standby(), ahead_s)
    s.give_raft_to("witness")
    _wrong(s.primary(), ahead_s)
    s.await_well()
    s.give_raft_to("witness")
    old = _await_timeline_check(s)
    old.crash()
    s.await_failover(old)
    old.start()
