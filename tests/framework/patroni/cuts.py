"""The state of the cluster before a single line is cut, or a store fails."""

import random

from .cluster import Cluster, await_that

#: pg-witness leaves a node to the Raft leader for so long after it has connected: a standby, and a
#: primary (`src/member/election/partial_partition.rs`).
RETURN_S, PRIMARY_RETURN_S = 70, 6


def prepare(stereo: Cluster, role: str, standby_may_ask: bool = False) -> None:
    """Begins the scenario when the cluster is whole, and led by the member in `role`. Where the standby may come to ask
    pg-witness for a vote, it has not just returned."""
    await_that(lambda: _arrange(stereo, role, standby_may_ask), 240, f"the {role} to lead a calm cluster")
    stereo.begin()


def expect_no_failover(stereo: Cluster, limit_s: float | None) -> None:
    """Call it after the repair, whose cost counts too. What the controller or etcd costs is only told."""
    await_whole(stereo)
    stereo.application.await_writes(1)
    if stereo.witness.ours:
        assert not stereo.was_demoted(), "the primary was demoted without need"
        assert limit_s is None or stereo.outage_s() <= limit_s, f"no write was acknowledged for {stereo.outage_s():.1f} s"


def await_whole(stereo: Cluster) -> None:
    """The cluster is well, and all members are connected to each other and have one leader."""
    await_that(lambda: stereo.well() and stereo.leadership(), 150, stereo.describe, every_s=1)


def _arrange(stereo: Cluster, role: str, standby_may_ask: bool) -> bool:
    """One attempt; whether the wanted member leads at its end, and nothing happened meanwhile."""
    await_whole(stereo)
    if standby_may_ask and stereo.witness.ours:
        _await_old_links(stereo)
    primary = stereo.await_well()
    leader = stereo.in_role(role)
    if leader is stereo.witness:
        # pg-witness hands leadership back after a minute: that minute begins anew.
        stereo.give_raft_to(primary.name)
    stereo.give_raft_to(leader.name)
    await_whole(stereo)
    before = stereo.leadership()
    # The cut comes at any moment of Patroni's loop.
    stereo.endure(PRIMARY_RETURN_S + random.uniform(0, stereo.timing["loop_wait"]))
    stereo.application.await_writes(1)
    return (stereo.well() is primary and before is not None and before[0] == leader.raft_address
            and stereo.leadership() == before)


def _await_old_links(stereo: Cluster) -> None:
    standby = stereo.other(stereo.await_well())
    await_that(lambda: stereo.witness.link_age_s(standby) >= RETURN_S,
               2 * RETURN_S, "the witness to keep its link to the standby", every_s=2)
