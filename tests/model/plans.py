"""Prints what the installed Patroni does to `synchronous_standby_names` and the `sync` key, as Promela.

    plans.py on|quorum

Calls Patroni's own `Ha.process_sync_replication` and `Ha.process_sync_replication_prepromote` in every
situation of a two-node cluster, with a store and a PostgreSQL that only record the calls. Each output
line is one option of the `if` in `choose_plan` of patroni.pml.
"""

import itertools
import json
import logging
import sys
from collections.abc import Collection, Iterator
from typing import NamedTuple
from unittest.mock import Mock, patch

from patroni import global_config
from patroni.collections import CaseInsensitiveSet
from patroni.dcs import Cluster, ClusterConfig, Status, SyncState
from patroni.postgresql.sync import _SyncState

# isort: split
# Imported last: by itself, this module runs into a circular import.
from patroni.ha import Ha

ME, OTHER = "me", "other"
#: The number of arguments of the model's macro `PLAN`.
STEPS_MAX = 4
WRITES = ("DROP", "NAME")


class Situation(NamedTuple):
    """The inputs of one decision. The model has a variable or macro for each field."""

    #: PostgreSQL runs as a primary here. Otherwise it is about to be promoted.
    is_primary: bool
    #: The field `leader` of the `sync` key names this node.
    sync_is_mine: bool
    #: The `sync` key names the node that is not its leader as the synchronous standby.
    sync_has_standby: bool
    #: `synchronous_standby_names` names the other node.
    is_waiting: bool
    #: `pg_stat_replication` shows the other node as streaming.
    is_active: bool
    #: The other node is synchronous and has caught up.
    is_confirmed: bool


class NextRound(Exception):
    """Quorum mode is about to read the state of replication again and to decide anew."""


def other_if(condition: bool) -> CaseInsensitiveSet:
    return CaseInsensitiveSet([OTHER] if condition else [])


def sync_key(version: int, leader: str, standbys: Collection[str]) -> SyncState:
    return SyncState(version, leader, ",".join(standbys) or None, 0)


def record(mode: str, situation: Situation, failing_step: int | None = None) -> list[str]:
    """Returns Patroni's steps. Step number `failing_step`, a write or a confirmation, does not succeed."""
    steps: list[str] = []
    versions = [1]

    def succeeds(step: str) -> bool:
        steps.append(step)
        return len(steps) - 1 != failing_step

    def write_sync_state(leader: str, standbys: Collection[str] | None, quorum: int, version: int) -> SyncState | None:
        assert (leader, quorum, version) == (ME, 0, versions[-1]) and set(standbys or ()) <= {OTHER}
        versions.append(version + 1)
        return sync_key(versions[-1], leader, standbys or ()) if succeeds("NAME" if standbys else "DROP") else None

    def set_names(names: Collection[str], count: int | None = None) -> None:
        assert set(names) <= {OTHER} and count in (None, len(names))
        steps.append("WAIT" if names else "STOP_WAITING")

    def states() -> Iterator[_SyncState]:
        names, active = other_if(situation.is_waiting), other_if(situation.is_active)
        yield _SyncState("priority", len(names), names, other_if(situation.is_confirmed), active)
        yield _SyncState("priority", 1, other_if(True), other_if(succeeds("CONFIRM")), active)

    def sleep(_seconds: float) -> None:
        if mode == "quorum":
            raise NextRound

    leader, standby = (ME, OTHER) if situation.sync_is_mine else (OTHER, ME)
    ha = Ha.__new__(Ha)
    ha._promote_timestamp = 0
    ha.cluster = Cluster(
        initialize=None,
        leader=None,
        status=Status.empty(),
        members=[],
        failover=None,
        history=None,
        failsafe=None,
        config=ClusterConfig.from_node(1, json.dumps({"synchronous_mode": mode})),
        sync=sync_key(versions[-1], leader, [standby] if situation.sync_has_standby else []),
    )
    global_config.update(ha.cluster)
    ha.dcs = Mock(spec=["loop_wait", "write_sync_state"], loop_wait=3600, write_sync_state=write_sync_state)
    ha.state_handler = Mock(supports_multiple_sync=True)
    ha.state_handler.name = ME
    ha.state_handler.sync_handler.current_state.side_effect = states()
    ha.state_handler.sync_handler.set_synchronous_standby_names = set_names
    with patch("time.sleep", sleep):
        try:
            if situation.is_primary:
                ha.process_sync_replication()
            elif ha.process_sync_replication_prepromote():
                steps.append("PROMOTE")
        except NextRound:
            steps.append("NEXT_ROUND")
    return steps


def option(mode: str, situation: Situation) -> str:
    """Returns the Promela option for one situation."""
    steps = record(mode, situation)
    assert len(steps) <= STEPS_MAX, steps
    # The model ends a plan at its first failed step.
    for number, step in enumerate(steps):
        if step in (*WRITES, "CONFIRM"):
            assert record(mode, situation, number) == steps[: number + 1], (situation, steps, number)
    # The model keeps no value of `sync` for a further round: it names this node and no standby.
    if "NEXT_ROUND" in steps:
        assert "NAME" not in steps and ("DROP" in steps or situation.sync_is_mine and not situation.sync_has_standby)
    guard = " && ".join(name if value else f"!{name}" for name, value in situation._asdict().items())
    return f":: {guard} -> node[me].plan = PLAN({', '.join(steps + ['0'] * (STEPS_MAX - len(steps)))})"


def main() -> None:
    logging.disable()
    for values in itertools.product((False, True), repeat=len(Situation._fields)):
        situation = Situation(*values)
        if not situation.is_confirmed or situation.is_active and situation.is_waiting:
            print(option(sys.argv[1], situation))


if __name__ == "__main__":
    main()
