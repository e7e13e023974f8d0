"""The failover demonstration (`tests/demo`)."""

import argparse
import signal
import sys
from pathlib import Path

sys.path[0] = str(Path(__file__).resolve().parents[2])

from framework.patroni.application import Write  # noqa: E402
from framework.patroni.cluster import Cluster, connection_string  # noqa: E402
from framework.patroni.early_release import await_reason, releases  # noqa: E402
from framework.patroni.failover import fail_over  # noqa: E402
from framework.patroni.failover_time import first_commit  # noqa: E402
from framework.patroni.host import PATRONI_CONFIG  # noqa: E402
from framework.patroni.options import DEFAULT_TIMERS, EXISTING, TIMERS  # noqa: E402
from framework.patroni.outage import lose_the_primary  # noqa: E402

THIRD_MEMBER = {
    "rust": "pg-witness as the third vote",
    "python": "Patroni's patroni_raft_controller as the third vote",
    "none": "no third vote",
}


def main():
    # `tests/demo` has the help, which must work before anything is installed.
    parser = argparse.ArgumentParser(prog="tests/demo", add_help=False)
    parser.add_argument("--witness", choices=list(THIRD_MEMBER), default="rust")
    parser.add_argument("--kill-while", choices=["witness", "node"], default="node")
    for option in ("--patroni-defaults", "--fast", "--no-fast-failover", "--keep"):
        parser.add_argument(option, action="store_true")
    given = parser.parse_args()
    fast = given.witness == "rust" and not given.no_fast_failover
    # However this process ends, the cluster ends with it.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))

    cluster = Cluster(witness=given.witness, timers=DEFAULT_TIMERS if given.patroni_defaults else TIMERS,
                      **({"fast_failover": True, "stall_failover": True} if fast else EXISTING))
    words = ", ".join(f"{name} {seconds} s" for name, seconds in cluster.timing.items())
    print(f"Starting two Patroni nodes with PostgreSQL, and {THIRD_MEMBER[given.witness]} ({words}) ...", flush=True)
    try:
        with cluster as stereo:
            stereo.start()
            print(f"Node {stereo.primary()} is the primary, node {stereo.standby()} its synchronous standby. "
                  "An application writes.\n", flush=True)
            if fast:
                lost = show_fast_failover(stereo, given.kill_while)
            elif given.witness == "none":
                lost = show_outage(stereo)
            else:
                lost = show_failover(stereo, given.kill_while)
            acknowledged = len(stereo.application.acknowledged())
            print(f"{acknowledged} writes acknowledged so far, {len(lost)} of them lost.", flush=True)
            if given.keep:
                keep(stereo)
            return 1 if lost else 0
    except KeyboardInterrupt:
        print("\nInterrupted; everything is cleaned up.")
        return 130


def show_failover(stereo, raft_leader):
    """With a third vote. Returns the writes that were lost."""
    told = fail_over(stereo, raft_leader)
    print(f"""{told.told()}

With a third vote, node {told.survivor} took over by itself: two votes of three are a majority.
The same failure without one: tests/demo --witness none
The same failure with fast failover: tests/demo
""")
    return told.lost


def show_fast_failover(stereo: Cluster, raft_leader: str) -> list[Write]:
    """With fast failover. Returns the writes that were lost."""
    print(f"""The configuration is the output of: pg-witness new-cluster

Waiting until fast failover is armed, which takes at least one ttl ({stereo.timing["ttl"]} s) ...
""", flush=True)
    await_reason(stereo, "armed")
    told = fail_over(stereo, raft_leader)
    assert releases(stereo, told.cut), f"the leader key was not released early:\n{told.told()}"
    resumed = first_commit(stereo.proxied, stereo.nodes[told.survivor], told.cut)
    print(f"""{told.told()}
  through HAProxy, writes resumed after {resumed - told.cut:.1f} s

Node {told.survivor} did not wait for the ttl: node {told.victim} could not acknowledge a commit without it.
The price of that: pg-witness help fast-failover
The same failure without fast failover: tests/demo --no-fast-failover
""")
    return told.lost


def show_outage(stereo):
    """Without a third vote. Returns the writes that were lost."""
    # Three times what a failover waits for.
    told = lose_the_primary(stereo, 3 * stereo.timing["ttl"], lambda line: print(f"  {line}", flush=True))
    print(f"""
  no write was possible for {told.without_writes_s:.0f} s

NOBODY TOOK OVER. Node {told.survivor} had every acknowledged write, but one vote of two is no majority:
the cluster was down until node {told.victim} had power again, here after {told.power_out_s:.0f} s.
The same failure with a third vote: tests/demo
""")
    return told.lost


def keep(stereo):
    """Until Ctrl-C: how to reach what runs."""
    others = ", ".join(f"-{name}" for name in stereo.members)
    patronictl = f"{' '.join(stereo.await_well().machine.enter)} patronictl -c {PATRONI_CONFIG}"
    logs = f", {stereo.witness.log}" if stereo.witness else ""
    print(f"""
The cluster stays up until Ctrl-C. From another terminal:

  enter a machine:  ip netns exec {stereo.outside.namespace} bash      (the application's; also {others})
  patronictl:       {patronictl} list
  psql:             {' '.join(stereo.outside.enter)} psql '{connection_string(stereo)}'
  logs:             {stereo.folder}/{{{','.join(stereo.nodes)}}}/patroni.log{logs}
""", flush=True)
    try:
        signal.pause()
    except KeyboardInterrupt:
        pass


if __name__ == "__main__":
    sys.exit(main())
