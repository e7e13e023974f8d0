"""A single line is cut: the ways to do it, the state of the cluster before, and what it may cost.
One cluster serves for many cuts, so `prepare` must leave no trace of the last one. The faults behind
`etcd3:` begin from the same state."""

import random
from dataclasses import dataclass

from .cluster import UNNOTICED_S, Stereo, await_that
from .node import Node
from .scenario import Outcome, Variant

#: With pg-witness, where commits wait for the `wal_sender_timeout` that its status asks for.
WITHOUT_WRITES_MAX_S = 15

#: As PostgreSQL shows it.
#: pg-witness leaves a node to the Raft leader for so long after it has connected: a standby, and a
#: primary (`src/member/election/partial_partition.rs`).
RETURN_S, PRIMARY_RETURN_S = 70, 6


@dataclass(frozen=True)
class Cut:
    """What `one` sends to `other` is lost, and unless `one_way` also what comes back. Both are roles."""

    one: str
    other: str
    one_way: bool

    def __str__(self) -> str:
        return f"{self.one} {'to' if self.one_way else 'and'} {self.other}"

    @property
    def stops_replication(self) -> bool:
        return "witness" not in (self.one, self.other)

    @property
    def seconds(self) -> int:
        """A primary is demoted within `loop_wait` + `retry_timeout`, and replaced within `ttl` + `loop_wait`."""
        return 40 if self.stops_replication else 25


def ways(one: str, other: str) -> tuple[Cut, ...]:
    return Cut(one, other, False), Cut(one, other, True), Cut(other, one, True)


def prepare(stereo: Stereo, variant: Variant) -> None:
    """Returns when the cluster is whole, replicates as the variant says, and is led by whom it names."""
    for application in stereo.applications():
        application.drop_judged()
    _set_replication(stereo, variant)
    await_that(lambda: _arrange(stereo, variant), 240, f"the {variant.raft} to lead a calm cluster")


def prepare_store(stereo: Stereo, variant: Variant) -> None:
    """The same behind `etcd3:`. With one store in its `hosts`, Patroni needs `failsafe_mode`."""
    stereo.configure({"failsafe_mode": variant.store == "etcd3" and stereo.witness.ours})
    prepare(stereo, variant)


def expect(variant: Variant, outcome: Outcome) -> None:
    """What the controller costs is only told."""
    if outcome.witness != "rust":
        return
    assert not outcome.demoted, "the primary was demoted without need"
    cut = variant.arguments[0]
    commits_wait = variant.synchronous and cut.stops_replication
    if not commits_wait or variant.wal_sender_timeout:
        limit_s = WITHOUT_WRITES_MAX_S if commits_wait else UNNOTICED_S
        assert outcome.outage_s <= limit_s, f"no write was acknowledged for {outcome.outage_s:.1f} s"


def await_whole(stereo: Stereo) -> None:
    """The cluster is well, and all members are connected to each other and have one leader."""
    await_that(lambda: stereo.well() and stereo.leadership(), 150, stereo.describe, every_s=1)


def _arrange(stereo: Stereo, variant: Variant) -> bool:
    """One attempt; whether the wanted member leads at its end, and nothing happened meanwhile."""
    await_whole(stereo)
    _await_old_links(stereo, variant)
    primary = stereo.await_well()
    leader = stereo.in_role(variant.raft)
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


def _await_old_links(stereo: Stereo, variant: Variant) -> None:
    """Where the standby may come to ask pg-witness for a vote, it has not just returned."""
    cuts = [argument for argument in variant.arguments if isinstance(argument, Cut)]
    may_ask = any(cut.stops_replication and (cut.one_way or variant.raft != "standby") for cut in cuts)
    wanted_s = RETURN_S if stereo.witness.ours and may_ask else 0
    standby = stereo.other(stereo.await_well())
    await_that(lambda: stereo.witness.link_age_s(standby) >= wanted_s,
               2 * RETURN_S, "the witness to keep its link to the standby", every_s=2)


def _set_replication(stereo: Stereo, variant: Variant) -> None:
    def is_set(node: Node) -> bool:
        # A session can have another timeout than the standby: see tuning.md. Patroni does not write a default.
        timeout, standbys = stereo.query(
            node, "SELECT coalesce((SELECT setting FROM pg_file_settings WHERE name = 'wal_sender_timeout' AND applied), "
                  "current_setting('wal_sender_timeout')), current_setting('synchronous_standby_names') <> ''", "postgres"
        ).split()
        return timeout == wanted and (node is not primary or (standbys == "t") == variant.synchronous)

    primary = stereo.await_well()
    wanted = variant.wal_sender_timeout or stereo.WAL_SENDER_TIMEOUT
    change = {"synchronous_mode": variant.synchronous, "postgresql": {"parameters": {"wal_sender_timeout": wanted}}}
    stereo.configure(change)
    stereo.synchronous = variant.synchronous
    await_that(lambda: all(map(is_set, stereo.nodes.values())), 60, f"PostgreSQL to take {change}", every_s=2)
