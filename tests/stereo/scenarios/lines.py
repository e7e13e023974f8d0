"""Single lines fail while all machines live: nobody is alone, and not all reach all."""

from .. import cuts
from ..scenario import LEADING_WITNESS_GOES, scenario

CUT = {"raft": ("primary", "standby", "witness"), "timing": ("30/10/10",),
       "prepare": cuts.prepare, "expect": cuts.expect}


@scenario(**CUT, synchronous=(False, True), cut=cuts.ways("primary", "witness") + cuts.ways("standby", "witness"))
@scenario(**CUT, wal_sender_timeout="4s", cut=cuts.ways("primary", "standby"))
@scenario(**CUT, synchronous=(False, True), cut=cuts.ways("primary", "standby"),
          ci=("line_cut[primary and standby, standby leads Raft, asynchronous, 30/10/10]",))
def line_cut(s, cut):
    s.cut(s.in_role(cut.one), s.in_role(cut.other), cut.one_way)
    s.endure(cut.seconds)
    s.heal()
    # What the healing costs counts too.
    cuts.await_whole(s)
    s.application.await_writes(1)


@scenario(raft=("primary",))
@scenario(**LEADING_WITNESS_GOES)
def witness_far_away(s):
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


@scenario(raft=("primary",), percent=(5, 20))
@scenario(**LEADING_WITNESS_GOES, percent=(5, 20))
def witness_on_a_bad_line(s, percent):
    primary = s.primary()
    s.witness.lose(percent)
    s.endure(30)
    s.await_unnoticed(primary)
    s.witness.rejoin()


@scenario(raft=("primary", "witness"))
def failover_on_bad_lines(s):
    for member in s.members.values():
        member.lose(3)
    old = s.primary()
    old.crash()
    s.await_failover(old, limit_s=2 * s.timing["ttl"])
    s.heal()
    old.start()
