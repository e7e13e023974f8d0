"""Single lines fail while all machines live: nobody is alone, and not all reach all."""

from framework.patroni import cuts, faults
from framework.patroni.cluster import UNNOTICED_S, await_that
from framework.patroni.scenario import ANY_ROLE, ANY_TIMERS, RAFT, rotate, scenario

#: With pg-witness, where commits wait for the `wal_sender_timeout` that its status asks for.
WITHOUT_WRITES_MAX_S = 15

CUT = {**RAFT, "frugal": True, "leader": ANY_ROLE, "timers": ANY_TIMERS}
BETWEEN_SERVERS = ["primary and standby", "primary to standby", "standby to primary"]


def cut_link(s, link):
    """Cuts the link `A and B`, or only its direction `A to B`, and expects the same primary afterwards."""
    one, direction, other = link.split()
    with faults.link_cut(other, one_way=direction == "to")(s, s.in_role(one)):
        # A primary is demoted within `loop_wait` + `retry_timeout`, and replaced within `ttl` + `loop_wait`.
        s.endure(s.timing["ttl"] + 10 if link in BETWEEN_SERVERS else 25)
    if s.synchronous and link in BETWEEN_SERVERS:
        cuts.expect_no_failover(s, WITHOUT_WRITES_MAX_S if "wal_sender_timeout" in s.options.parameters else None)
    else:
        cuts.expect_no_failover(s, UNNOTICED_S)


@scenario(**RAFT, frugal=True, link="primary and standby", leader="standby", synchronous=False, tier="default")
@scenario(**CUT, link=BETWEEN_SERVERS, synchronous=False)
@scenario(**CUT, link=rotate(*BETWEEN_SERVERS), parameters=[{}, {"wal_sender_timeout": "4s"}])
@scenario(**CUT, synchronous=rotate(False, True), link=["primary and witness", "primary to witness", "witness to primary",
                                                        "standby and witness", "standby to witness", "witness to standby"])
def test_line_cut(s, link, leader):
    cuts.prepare(s, leader, standby_may_ask=link in BETWEEN_SERVERS and (" to " in link or leader != "standby"))
    cut_link(s, link)


@scenario(**RAFT)
def test_outages_of_the_uplink_cause_no_election(s):
    s.give_raft_to(s.primary().name)
    before = await_that(s.leadership, 60, s.describe)
    # The connections survive only the first outage.
    for seconds in (7, 15):
        s.witness.machine.unplug()
        s.endure(seconds)
        s.witness.machine.plug()
        assert await_that(s.leadership, 60, s.describe) == before


@scenario(**RAFT, raft_leader=rotate("primary", "witness"))
def test_witness_far_away(s):
    # A quarter of a second there and back, on its links of Raft.
    s.slow(s.witness, 125)
    s.await_raft(*s.members)
    s.commit_something()
    s.endure(10)
    s.await_unnoticed(s.await_well())
    old = s.primary()
    old.crash()
    s.await_failover(old)
    old.start()


@scenario(**RAFT, raft_leader=rotate("primary", "witness"), percent=[5, 20])
def test_witness_on_a_bad_line(s, percent):
    primary = s.primary()
    s.witness.lose(percent)
    s.endure(30)
    s.await_unnoticed(primary)
    s.witness.rejoin()


@scenario(**RAFT, raft_leader=rotate("primary", "witness"))
def test_failover_on_bad_lines(s):
    for member in s.members.values():
        member.lose(3)
    old = s.primary()
    old.crash()
    s.await_failover(old, limit_s=2 * s.timing["ttl"])
    s.heal()
    old.start()
