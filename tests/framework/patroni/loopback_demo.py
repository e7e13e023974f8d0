"""The failover demonstration (`tests/demo`) on a host without network namespaces."""

import argparse
import os
import shlex
import signal
import sys
import textwrap

from framework import clock, paths

from .loopback import ADDRESSES, LoopbackCluster, loopback_cluster
from .options import DEFAULT_TIMERS, TIMERS


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/demo", add_help=False)
    parser.add_argument("--witness", choices=["rust"])
    for option in ("--patroni-defaults", "--fast", "--no-fast-failover", "--keep"):
        parser.add_argument(option, action="store_true")
    given = parser.parse_args()
    fast = not given.no_fast_failover
    try:
        with loopback_cluster() as cluster:
            start(cluster, fast, DEFAULT_TIMERS if given.patroni_defaults else TIMERS)
            lost = fail_over(cluster)
            other = "without fast failover: tests/demo --no-fast-failover" if fast else "with fast failover: tests/demo"
            print(f"\nThe same failure {other}")
            if given.keep:
                keep(cluster)
            else:
                print("To explore the cluster and its status page afterwards, add --keep.")
            return 1 if lost else 0
    except KeyboardInterrupt:
        print("\nInterrupted; everything is cleaned up.")
        return 130
    except AssertionError as error:
        print(f"tests/demo: {error}", file=sys.stderr)
        return 1


def show_status(cluster: LoopbackCluster, pattern: str) -> None:
    summary = cluster.await_status(pattern).partition("\n\n")[0]
    print(f"\n    $ pg-witness status\n{textwrap.indent(summary, '    ')}\n")


def start(cluster: LoopbackCluster, fast: bool, timers: str) -> None:
    timing = dict(zip(("ttl", "loop_wait", "retry_timeout"), map(int, timers.split("/"))))
    options = [] if fast else ["--no-fast-failover"]
    print(f"Starting two Patroni nodes with PostgreSQL {paths.POSTGRES_MAJOR}, and three pg-witness members ...")
    print("The configuration, adapted to loopback, is the output of: pg-witness new-cluster", *options)
    cluster.generate(options, timing)
    cluster.start()
    print("pg1 is the primary, and an application writes. Waiting until pg2 is its synchronous standby ...")
    healthy = r"^orders: Yes\..*pg2 \(in sync\)"
    cluster.await_status(healthy)
    if fast:
        print(f"Waiting until fast failover is armed, which takes at least one ttl ({timing['ttl']} s) ...")
        # Each server arms itself. The witness reports on the standby, but after a crash the primary's member acts.
        for name in ADDRESSES:
            cluster.await_status("fast failover is armed", name)
    show_status(cluster, healthy)


def fail_over(cluster: LoopbackCluster) -> int:
    """Returns the number of acknowledged writes that were lost."""
    application = cluster.application
    print("""Killing PostgreSQL and Patroni on pg1 with SIGKILL ...
This is a crash, not a power cut: pg-witness on pg1 keeps running, and connections fail at once.
For a power cut, run tests/demo as root on Debian 12 or 13; a container must be privileged.""")
    before = application.last_before(clock.now())
    cluster.crash("pg1")
    cluster.wait(lambda: application.acknowledged()[-1].server == ADDRESSES["pg2"], "a write on pg2")
    outage_s = application.longest_silence_s(before)
    print(f"\npg2 took over by itself, and writes resumed after {outage_s:.1f} s.")
    show_status(cluster, "Writes: Yes, on pg2")
    print("Starting pg1 again, which rejoins as the standby ...")
    cluster.start_patroni("pg1")
    show_status(cluster, r"^orders: Yes\..*pg1 \(in sync\)")
    application.stop()
    acknowledged = {write.id for write in application.acknowledged()}
    lost = acknowledged - {number for (number,) in cluster.query("pg2", "SELECT id FROM writes")}
    print(f"{len(acknowledged)} writes acknowledged, {len(lost)} of them lost.")
    return len(lost)


def keep(cluster: LoopbackCluster) -> None:
    psql = shlex.join([str(paths.POSTGRES_BIN / "psql"), cluster.conninfo("user=app target_session_attrs=read-write")])
    if libraries := os.environ.get("LD_LIBRARY_PATH"):
        psql = f"LD_LIBRARY_PATH={shlex.quote(libraries)} {psql}"
    patronictl = [str(paths.venv() / "bin/patronictl"), "-c", str(cluster.home("pg2") / "patroni.yml"), "list"]
    try:
        print(f"""
The cluster stays up until Ctrl-C. From another terminal:

  status page:  {cluster.page}
  status:       {shlex.join(cluster.status_command())}
  psql:         {psql}
  patronictl:   {shlex.join(patronictl)}
  logs:         {cluster.directory}/*.log
""")
        while True:
            signal.pause()
    except KeyboardInterrupt:
        pass


if __name__ == "__main__":
    sys.exit(main())
