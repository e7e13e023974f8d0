"""Runs scenarios, each cluster in a process and in namespaces of its own, and makes a table of
what came out. See `tests/stereo/suite --help`."""

import argparse
import json
import os
import platform
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path

sys.path[0] = str(Path(__file__).resolve().parent.parent)
sys.path.append(str(Path(sys.path[0]).with_name("image")))

from framework.network import sweep  # noqa: E402
from stereo import cut_table, failover_time, fault_table, single_faults, soak, store_table, trouble_table, worker  # noqa: E402
from stereo.agenda import Agenda  # noqa: E402
from stereo.nemesis import campaign, summary  # noqa: E402
from stereo.scenario import Outcome, all_scenarios  # noqa: E402
from stereo.table import table  # noqa: E402

EXAMPLE = """Compare partial partitions with both witnesses, in about 80 minutes on two cores:

  tests/stereo/suite -k line_cut --witness both --rounds 5 --jobs 10 --outcomes cuts.jsonl

The same command continues after an interruption. --tabulate cuts.jsonl prints the table so far."""


def main():
    given = arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    os.environ["TZ"] = "UTC"
    if given.soak_minutes:
        os.environ[soak.MINUTES] = str(given.soak_minutes)
    if given.faults:
        os.environ[campaign.REQUEST] = f"{given.seed} {given.faults} {given.stalls:d}"
        given.k = ["nemesis[seed"]
    scenarios = all_scenarios()
    if given.serve:
        worker.serve(scenarios, given.witness)
        return 0
    chosen = {name: variant for name, variant in scenarios.items() if is_chosen(variant, given)}
    if given.tabulate:
        print(tables([outcome for file in given.tabulate for outcome in read(file)], chosen))
        return 0
    if given.list:
        for name in chosen:
            print(name)
        return 0
    kinds = ["rust", "python", "etcd"] if given.witness == "both" else [given.witness]
    # A run that did not get as far as its first step is made again.
    outcomes = [outcome for outcome in (read(given.outcomes) if given.outcomes and given.outcomes.exists() else [])
                if outcome.begun and outcome.scenario in chosen and outcome.witness in kinds]
    began = time.monotonic()
    outcomes += run_all(Agenda(chosen.values(), kinds, given.rounds, outcomes), given)
    seconds = time.monotonic() - began
    print(f"\n{time.strftime('%Y-%m-%d')}, {platform.freedesktop_os_release()['PRETTY_NAME']}, "
          f"{os.cpu_count()} cores, {given.jobs} at a time, {seconds / 60:.0f} minutes\n")
    print(tables(outcomes, chosen))
    failed = [outcome for outcome in outcomes if is_failure(outcome, scenarios)]
    for outcome in failed:
        print(f"FAILED {outcome.scenario} ({outcome.witness}): {outcome.verdict}\n  all logs: {outcome.remains}")
    counts = f"{len(outcomes) - len(failed)} passed" + (f", {len(failed)} failed" if failed else "")
    print(f"{counts} in {seconds:.1f}s")
    return 1 if failed else 0


def arguments():
    parser = argparse.ArgumentParser(prog="tests/stereo/suite", description=__doc__, epilog=EXAMPLE,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--witness", choices=["rust", "python", "etcd", "both"], default="rust",
                        help="pg-witness, Patroni's patroni_raft_controller, three etcd servers, or "
                             "pg-witness beside the one that a scenario compares it with "
                             "(default: %(default)s)")
    parser.add_argument("--ci", action="store_true", help="only the selection that CI runs")
    parser.add_argument("--stores", action="store_true", help="only the faults that are compared with etcd")
    parser.add_argument("-k", metavar="WORD", action="append", default=[],
                        help="only scenarios whose name contains it; several: any of them")
    parser.add_argument("--list", action="store_true", help="print the names and run nothing")
    parser.add_argument("--jobs", type=int, default=2,
                        help="how many at a time (default: %(default)s; outages suffer from more than "
                             "one for each core, those of line_cut from more than six)")
    parser.add_argument("--rounds", type=int, default=1,
                        help="how often each, round by round (default: %(default)s)")
    parser.add_argument("--soak-minutes", metavar="N", type=float,
                        help="how long each soak scenario samples the status (default: 2)")
    parser.add_argument("--faults", metavar="N", type=int,
                        help="run only the nemesis: N random faults, at most 15 on each cluster")
    parser.add_argument("--seed", type=int, default=1,
                        help="with --faults, the seed of the first cluster; odd seeds use fast failover "
                             "(default: %(default)s)")
    parser.add_argument("--stalls", action="store_true",
                        help="with --faults, add hung disks; every cluster then has fast failover and stall failover")
    parser.add_argument("--outcomes", metavar="FILE", type=Path,
                        help="append each outcome there, as a line of JSON; runs that it holds are skipped")
    parser.add_argument("--tabulate", metavar="FILE", type=Path, nargs="+",
                        help="print the table of what --outcomes kept; run nothing")
    parser.add_argument("--serve", action="store_true", help=argparse.SUPPRESS)
    return parser.parse_args()


def is_chosen(variant, given):
    return ((variant.ci or not given.ci) and (store_table.is_row(variant) or not given.stores)
            and (not given.k or any(word in variant.name for word in given.k)))


def is_failure(outcome, scenarios):
    """What the reference is known to fail is told in the table and fails nothing."""
    known = outcome.witness == "python" and scenarios[outcome.scenario].reference
    return outcome.verdict != "passed" and not known


def read(file):
    return [Outcome(**json.loads(line)) for line in file.read_text().splitlines()]


def tables(outcomes, scenarios):
    """Cut lines, faults behind `etcd3:`, troubles, production faults, soaks, failover times, single
    faults and the nemesis have tables of their own."""
    others, own = dict(scenarios), []
    for kind in (cut_table, store_table, trouble_table, fault_table, soak, failover_time, single_faults, summary):
        rows = {name: others.pop(name) for name, variant in scenarios.items() if kind.is_row(variant)}
        own.append(kind.table(outcomes, rows))
    return "\n".join(filter(None, [table(outcomes, others), *own]))


def run_all(agenda, given):
    """The outcomes of all runs of the agenda."""
    workers = [worker.Worker([sys.executable, __file__, "--serve"]) for _ in range(given.jobs)]

    def work(one):
        outcomes = []
        while run := agenda.take(one.can_run):
            outcomes.append(one.run(run))
            report(outcomes[-1], given.outcomes)
        one.close()
        return outcomes

    sweep()
    with ThreadPoolExecutor(given.jobs) as pool:
        try:
            return [outcome for outcomes in pool.map(work, workers) for outcome in outcomes]
        finally:
            for one in workers:
                one.interrupt()
            pool.shutdown()
            sweep()


def report(outcome, file):
    told = [f"{outcome.seconds:.0f} s", f"outage {outcome.outage_s} s", f"promotion {outcome.promotion_s} s",
            f"Raft {outcome.raft}", *(["demoted"] if outcome.demoted else [])]
    print(f"{time.strftime('%H:%M:%S')} {outcome.witness:6} {outcome.scenario}: {outcome.verdict} ({', '.join(told)})"
          + (f"\n    all logs: {outcome.remains}" if outcome.remains else ""), flush=True)
    if file:
        with open(file, "a") as kept:
            kept.write(json.dumps(asdict(outcome)) + "\n")


if __name__ == "__main__":
    sys.exit(main())
