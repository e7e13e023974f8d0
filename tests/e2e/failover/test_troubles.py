"""Troubles, and what the witness must say of each (`trouble.py`)."""

import functools
import shutil
from typing import Any

from framework.patroni import judgement, trouble
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.node import POSTGRES_PORT, RAFT_PORT, REST_PORT
from framework.patroni.options import DEFAULT_TIMERS, EXISTING, OLDEST
from framework.patroni.scenario import scenario
from framework.patroni.trouble import NOBODY, TAKES_OVER, WRITES_WAIT, Step, Trouble, nothing

YES, NO_CANDIDATE, NO_MAJORITY = "yes/ready", "no/no-candidate", "no/no-majority-left"
EDIT = "patronictl edit-config"


def both(*steps: Step) -> Step:
    return lambda s: [step(s) for step in steps]


def dynamic(**change: Any) -> Step:
    return lambda s: s.configure(change)


def original(node):
    return node.config.with_suffix(".original")


def restore(node):
    """Undoes `standby_with` from the next start on."""
    if original(node).exists():
        shutil.copyfile(original(node), node.config)
        original(node).unlink()
    node.patroni.clock_ahead_s = 0


def standby_with(clock_ahead_s: int = 0, **sections: Any) -> Step:
    """Its Patroni is started again, with more in its file."""
    def make(s: Cluster) -> None:
        standby = s.standby()
        standby.stop()
        shutil.copyfile(standby.config, original(standby))
        standby.edit(**{name: {**standby.settings().get(name, {}), **keys} for name, keys in sections.items()})
        standby.patroni.clock_ahead_s = clock_ahead_s
        standby.start()
        await_that(lambda: s.roles()[standby.name] == "standby", 60, s.describe)

    return make


def as_before(s: Cluster) -> None:
    # First, so that the primary is not stopped before it has a standby.
    for node in s.nodes.values():
        if not node.running:
            restore(node)
            node.start()
    s.await_well()
    judgement.streaming(s)
    for node in s.nodes.values():
        if node.running and original(node).exists():
            node.stop()
        restore(node)


def survivor_repaired(s: Cluster) -> None:
    """After a failed promotion the `sync` key may name only the survivor, so the old primary cannot lead."""
    survivor = next(node for node in s.nodes.values() if node.running)
    survivor.stop()
    restore(survivor)
    survivor.start()
    await_that(lambda: s.primary() is survivor, 90, s.describe)


def cut(one: str, other: str) -> Step:
    return lambda s: s.cut(s.in_role(one), s.in_role(other))


def closed(role: str, port: int, to: str, by: str = "drop") -> Step:
    return lambda s: s.in_role(role).machine.close_port(port, s.in_role(to).machine, by)


def primarys_clock_ahead(s: Cluster) -> None:
    s.give_raft_to("witness")
    standby_with(clock_ahead_s=3600)(s)
    old = s.await_well()
    s.switch_over(old, s.other(old))
    s.give_raft_to(old.name)
    s.application.await_writes(3)


def standby_replaced(s: Cluster) -> None:
    old = s.standby()
    old.crash()
    s.add_node("c", take_the_place_of=old)
    s.await_well()


def witness_wiped(s: Cluster, without_primary: bool = False) -> None:
    s.witness.stop()
    s.witness.wipe()
    if without_primary:
        s.primary().crash()
    s.witness.start()


def password(word: str | None) -> Step:
    def make(s: Cluster) -> None:
        s.witness.stop()
        s.witness.raft_password = word or s.password
        s.witness.start()

    return make


def old_primary_stopped(s: Cluster) -> None:
    next(node for node in s.nodes.values() if not node.running).kill()


WATCHDOG = standby_with(watchdog={"mode": "required", "device": "/nonexistent"})
UNREPLICATED = closed("primary", POSTGRES_PORT, "standby", "reject")
LARGE = {"pg_ident": [f"people user{number} postgres" for number in range(4000)]}

TROUBLES = [
    Trouble("none", nothing, YES, TAKES_OVER, "one may fail"),
    Trouble("wal_sender_timeout is long", nothing, YES, TAKES_OVER, "commits wait for 60 s", pastes_before=EDIT),
    Trouble("none, asynchronous", nothing, YES, TAKES_OVER, "without redundancy", synchronous=False),
    Trouble("the primary's clock is an hour ahead", primarys_clock_ahead, YES, TAKES_OVER, "ahead of this host's",
            mend=as_before),
    Trouble("the standby's clock is an hour behind", standby_with(clock_ahead_s=-3600), "unknown/candidate-unknown",
            TAKES_OVER, mend=as_before, synchronous=False),
    Trouble("the standby has no watchdog", WATCHDOG, NO_CANDIDATE, NOBODY, "watchdog", mend=as_before),
    Trouble("the standby has no watchdog, and its REST API is closed",
            both(closed("standby", REST_PORT, "witness"), WATCHDOG, Cluster.await_well), YES, NOBODY,
            "Not checked from here: the watchdog", answer_after="no/no-takeover", mend=as_before),
    Trouble("pre_promote fails", both(standby_with(postgresql={"pre_promote": "false"}), Cluster.await_well), YES,
            NOBODY, answer_after="no/no-takeover", mend=survivor_repaired),
    Trouble("synchronous_mode_strict", dynamic(synchronous_mode_strict=True), "no/strict-without-standby",
            WRITES_WAIT, pastes_after=EDIT),
    Trouble("strict, and the standby is stopped",
            both(dynamic(synchronous_mode_strict=True), lambda s: s.standby().stop()), NO_CANDIDATE, NOBODY,
            "All writes wait now", pastes_before=EDIT),
    Trouble("replication is blocked", UNREPLICATED, "no/writes-lost", TAKES_OVER, synchronous=False),
    Trouble("replication is blocked, Patroni 3.0.2", UNREPLICATED, "no/writes-lost", TAKES_OVER, synchronous=False,
            patroni=OLDEST, raft_leader=None),
    Trouble("synchronous replication is blocked", UNREPLICATED, NO_CANDIDATE, NOBODY, "is not in sync"),
    Trouble("too far behind, the limit as text", both(dynamic(maximum_lag_on_failover="100"), UNREPLICATED),
            NO_CANDIDATE, NOBODY, "maximum_lag_on_failover (100 B)", mend=dynamic(maximum_lag_on_failover=1 << 20),
            synchronous=False),
    Trouble("paused", dynamic(pause=True), "no/paused", NOBODY, pastes_after="patronictl resume", synchronous=False),
    Trouble("paused, 100 kB of configuration", dynamic(pause=True, notes=LARGE), "no/paused", None,
            mend=dynamic(pause=False)),
    Trouble("failover_priority 0 as text", standby_with(tags={"failover_priority": "0"}), NO_CANDIDATE, NOBODY,
            "is excluded from promotion", pastes_after="patronictl reload", mend=as_before, synchronous=False),
    Trouble("failsafe_mode", dynamic(failsafe_mode=True), YES, TAKES_OVER, ", failsafe_mode"),
    Trouble("the primary's Patroni is killed", lambda s: s.primary().patroni.kill(), "no/second-primary", None,
            mend=old_primary_stopped),
    Trouble("the line from the witness to the primary, which leads Raft", cut("witness", "primary"),
            "unknown/leader-unheard", TAKES_OVER),
    Trouble("the line from the witness to the primary", cut("witness", "primary"), YES, TAKES_OVER,
            "this witness cannot reach each other", raft_leader="standby"),
    Trouble("the line from the witness to the standby, which leads Raft", cut("witness", "standby"), NO_MAJORITY,
            NOBODY, raft_leader="standby"),
    Trouble("the line from the witness to the standby", cut("witness", "standby"), NO_MAJORITY, NOBODY),
    Trouble("the witness is cut off", lambda s: s.witness.isolate("drop"), "unknown/isolated", NOBODY),
    Trouble("the standby's PostgreSQL is closed to the witness", closed("standby", POSTGRES_PORT, "witness"), YES,
            TAKES_OVER, "A firewall may block"),
    Trouble("the Raft ports of the servers are closed to each other",
            both(closed("primary", RAFT_PORT, "standby"), closed("standby", RAFT_PORT, "primary")), YES, TAKES_OVER,
            "none may fail", raft_leader="standby", timers=DEFAULT_TIMERS),
    Trouble("the standby was replaced, and is still a member", standby_replaced, NO_MAJORITY, TAKES_OVER,
            pastes_before="raft remove"),
    Trouble("the standby is stopped", lambda s: s.standby().stop(), NO_CANDIDATE, NOBODY),
    Trouble("the standby has no power", lambda s: s.standby().crash(), NO_CANDIDATE, NOBODY),
    Trouble("the witness has lost its state", witness_wiped, YES, TAKES_OVER),
    Trouble("the witness has lost its state, and the primary its power",
            functools.partial(witness_wiped, without_primary=True), "no/no-vote", NOBODY, pastes_after="adopt"),
    Trouble("the witness has another password", password("another"), "unknown/isolated", NOBODY, "password mismatch",
            mend=password(None)),
]


@scenario(**EXISTING, cases=[{"row": row, "raft_leader": row.raft_leader, "timers": row.timers, "synchronous": row.synchronous,
                              "patroni": row.patroni} for row in TROUBLES])
def test_answer(s: Cluster, row: Trouble) -> None:
    trouble.run(s, row)
