"""Runs the stages of the test suite and adds up their results. Called by `tests/run`,
which has installed what they need.

Every stage has a time limit and a process group of its own, which ends with it. Up to four
stages run at a time: clusters and emulated boards, other tests, and, with a lower priority, what
mostly compiles and what is simulated."""

import argparse
import itertools
import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from framework.network import sweep
from framework.priority import prioritized
from framework.time_limit import TimeLimit

ROOT = Path(__file__).resolve().parent.parent
TESTS = ROOT / "tests"
VENVS = Path(os.environ.get("PG_WITNESS_VENVS", "/opt/pg-witness-tests/venvs"))
PYTHON = str(VENVS / "patroni-4.1.5/bin/python")
PYTEST = [PYTHON, "-m", "pytest", "-q", "--no-header", "--tb=short"]

# `test result: ok. 12 passed; 0 failed; 1 ignored; ...`, once for each test binary.
CARGO_COUNTS = re.compile(r"^test result: \w+\. (\d+) passed; (\d+) failed; ")
# `3 failed, 10 passed, 2 skipped, 1 error in 12.34s (0:01:02)`
PYTEST_END = re.compile(r"^=* ?((?:\d+ \w+(?:, )?)+) in [\d.]+s")
PYTEST_COUNT = re.compile(r"(\d+) (passed|failed|errors?|skipped)")

# `FAILED tests/kv/test_x.py::test_y - AssertionError`, `---- member::tests::votes stdout ----`
FAILURE = re.compile(r"^(?:FAILED|ERROR|----) (.*?)(?: stdout ----)?$")

#: Held by the stage that prints a line.
PRINTING = threading.Lock()
#: Set when no further stage may begin.
INTERRUPTED = threading.Event()


@dataclass
class Stage:
    """One command. It is killed and has failed after `limit_s` seconds, not counting waits for a CPU."""

    name: str
    argv: list
    limit_s: int
    #: `nice` level. Tests have deadlines, so what only compiles has a lower priority.
    niceness: int = 0
    #: The stage whose programs this one runs: it begins when that one has ended.
    after: "Stage" = None
    #: False: it prepares what others test.
    tests: bool = True
    passed: int = 0
    failed: int = 0
    skipped: int = 0
    seconds: float = 0.0
    #: CPU time of the processes that it waited for; servers that it killed are missing.
    cpu_s: float = 0.0
    verdict: str = "not run"
    #: Names of failed tests, from its output.
    failures: list = field(default_factory=list)
    child: subprocess.Popen = None
    ended: threading.Event = field(default_factory=threading.Event)

    def run(self):
        try:
            if self.after is not None:
                self.after.ended.wait()
            if not INTERRUPTED.is_set():
                self._run()
        finally:
            self.ended.set()

    def _run(self):
        self.print(f"== {' '.join(map(str, self.argv))}")
        began = time.monotonic()
        self.child = child = subprocess.Popen(
            self.argv, cwd=ROOT, stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace", start_new_session=True,
        )
        try:
            with prioritized(child.pid, self.niceness), TimeLimit(child.pid, self.limit_s, self.kill) as limit:
                for line in child.stdout:
                    self.print(line.rstrip("\n"))
                    self.count(line)
                _, status, used = os.wait4(child.pid, 0)
            child.returncode = os.waitstatus_to_exitcode(status)
        finally:
            self.kill()
            self.child = None
        self.seconds = time.monotonic() - began
        self.cpu_s = used.ru_utime + used.ru_stime
        if limit.expired:
            self.verdict = f"over its limit of {self.limit_s} s"
        elif child.returncode != 0 or self.failed:
            self.verdict = f"failed (exit status {child.returncode})"
        elif self.tests and self.passed == 0:
            self.verdict = "ran no test"
        else:
            self.verdict = "passed"
        # A stage that failed without a failed test (it did not compile, it hung) is one failure.
        if self.verdict != "passed" and self.failed == 0:
            self.failed = 1
        self.print(f"== {self.verdict} after {self.seconds:.0f} s, {self.cpu_s:.0f} s of CPU time")

    def kill(self):
        """Ends what is left of its process group."""
        if self.child is not None:
            try:
                os.killpg(self.child.pid, signal.SIGKILL)
            except ProcessLookupError:
                pass

    def print(self, line):
        """Prints a line with the stage's name: two stages may print at the same time."""
        with PRINTING:
            print(f"{self.name:9} | {line}", flush=True)

    def count(self, line):
        failure = FAILURE.match(line)
        if failure:
            self.failures.append(failure[1])
        cargo = CARGO_COUNTS.match(line)
        if cargo:
            # What cargo reports as ignored is not skipped: the stage `ignored` runs it.
            self.add(*map(int, cargo.groups()), 0)
        end = PYTEST_END.match(line)
        if end:
            counts = {kind.rstrip("s"): int(n) for n, kind in PYTEST_COUNT.findall(end.group(1))}
            self.add(counts.get("passed", 0), counts.get("failed", 0) + counts.get("error", 0),
                     counts.get("skipped", 0))

    def add(self, passed, failed, skipped):
        self.passed += passed
        self.failed += failed
        self.skipped += skipped


def skip(*names: str) -> list[str]:
    return [word for name in names for word in ("--skip", name)]


def plan(options):
    """The stages for the chosen size, in lanes that run at the same time. Each stage runs as many
    tests at a time as two cores bear: a case of `cluster` computes a fifth of its time, one of
    `stereo` a quarter, one of `appliance` a half."""
    cluster = [*PYTEST, "-n", "6", "--maxschedchunk", "1", "--witness", options.witness, "tests/e2e/raft", "tests/stereo",
               "tests/bench", "tests/contract", "tests/runner"]
    cluster += [] if options.long else ["-m", "not on_demand"]
    stereo = [PYTHON, "tests/stereo/suite.py", "--witness", options.witness]
    # Each needs servers or programs that no other stage does.
    eyes = ["bash", "-c", 'tests/setup eyes && exec "$@"', "bash", *PYTEST, "tests/e2e/status"]
    notify = ["bash", "-c", 'tests/setup notify && exec "$@"', "bash", *PYTEST, "tests/e2e/notify",
              *([] if options.long else ["-m", "not on_demand"])]
    etcd3 = ["bash", "-c", 'tests/setup etcd3 && exec "$@"', "bash", *PYTEST, "tests/e2e/etcd3"]
    # Downloads do not count towards the limits of the tests that need them.
    fetch = ["bash", "-c", "tests/setup notify && tests/setup etcd3"]
    # With the feature that `tests/bugs` needs, which then compiles nothing again; without
    # PG_WITNESS_BUG it changes nothing. Whole members wait for their timeouts: many more of
    # them at a time than there are cores.
    cargo_test = ["cargo", "test", "--locked", "--workspace", "--quiet", "--no-fail-fast", "--features", "deliberate-bugs",
                  "--"]
    left_out = [] if options.long else skip(
        "once_violated::", "a_line_that_comes_and_goes", "operators_do_no_harm", "is_withdrawn_and_offered_again",
        # Releases between the oldest and the newest.
        "agrees_with_0_3_14", "agrees_with_0_3_16", "agrees_with_patroni_3_3_7")
    # These only compute, for minutes: no cluster is to wait for them.
    computing = [] if options.long or options.quick else ["scripts::", "worlds_hold", "key_has_one_holder"]
    # A test that needs Patroni, openssl or a namespace fails here unless it is marked `#[ignore]`.
    plain = ["setpriv", "--bounding-set=-sys_admin,-net_admin",
             "env", "PG_WITNESS_VENVS=/nonexistent", "OPENSSL_CONF=/nonexistent", "RUST_TEST_THREADS=10"]
    rust = Stage("rust", [*plain, *cargo_test, *left_out, *skip(*computing)], 1800)
    ignored = Stage("ignored", [*cargo_test, "--ignored", *left_out], 900, after=rust)
    bugs = Stage("bugs", ["tests/bugs"], 900)
    # The summary also names the versions of PostgreSQL that were skipped.
    probe = [*PYTEST, "-rfEs", "-n", "4", "tests/e2e/probe"]
    # For stages that only compute or compile: pytest's own timeouts would count the waits for a CPU.
    untimed = [*PYTEST, "--no-timeouts"]
    model = [*untimed, "tests/model"]
    image = [*PYTEST, "tests/release/packages"]
    appliance = [*PYTEST, "tests/release/appliance"]
    if options.images:
        os.environ.setdefault("PG_WITNESS_POWER_CUTS", "20")
        # The tests run `new-cluster`, and the members beside an appliance, with this host's debug binary.
        build = ["cargo", "build", "--locked", "--workspace", "--quiet", "--features", "deliberate-bugs"]
        return [[Stage("build", build, 1800, tests=False),
                 Stage("image", [*image, "--published"], 3 * 3600),
                 Stage("appliance", [*appliance, "-n", "2", "--dist", "worksteal", "--published"], 2 * 3600)]]
    if options.quick:
        return [[rust, ignored, Stage("probe", [*probe, "--size", "quick"], 600),
                 Stage("cluster", [*cluster, "--size", "quick"], 900)]]
    seen = [Stage("eyes", eyes, 1500, after=rust),
            Stage("fetch", fetch, 900, after=rust, tests=False),
            Stage("notify", notify, 300, after=rust),
            Stage("etcd3", etcd3, 300, after=rust)] if options.witness == "rust" else []
    if options.long:
        worlds = ["--compare", "--hours 20 --jobs 2", "--all-bugs --jobs 2", "--all-scripts --jobs 2"]
        return [[rust, ignored, bugs, Stage("model", model, 900), Stage("probe", [*probe, "--size", "long"], 1200),
                 Stage("cluster", [*cluster, "--size", "long"], 3 * 3600),
                 Stage("stereo", stereo, 8 * 3600),
                 Stage("worlds", ["bash", "-c", " && ".join(f"tests/simulate {it}" for it in worlds)],
                       3 * 3600), *seen]]
    default = ["-m", "not on_demand"]
    made = "tests/release/appliance/test_images.py"
    upgrade = "tests/release/packages/test_upgrade.py"
    cards = Stage("cards", [*untimed, made, *default], 1500, niceness=10)
    failovers = Stage("stereo", [*stereo, "--ci", "--jobs", "6"], 1500)
    return [
        [rust, Stage("cluster", cluster, 2400), failovers,
         Stage("appliance", [*appliance, f"--ignore={made}", *default, "-n", "3", "--dist", "worksteal"], 2400,
               after=cards),
         Stage("model", [*model, *default], 900, niceness=10)],
        # cargo would wait for `trial`, which has ended by then.
        [ignored, Stage("probe", probe, 1200, after=rust), *seen, bugs],
        # `simulated` is the last to end, for it can use all cores.
        [Stage("trial", ["tests/release/packages/trial"], 2400, niceness=10, tests=False), cards,
         Stage("simulated", [*cargo_test, *left_out, *computing], 2400, niceness=15)],
        [Stage("release", ["image/build", "x86_64"], 2400, niceness=10, tests=False),
         # One file of these needs Docker.
         Stage("image", [*image, f"--ignore={upgrade}", *default, "-n", "2", "--dist", "loadfile"], 1500,
               after=failovers),
         # It packs the program of `rust`, and builds the released ones from its dependencies.
         Stage("upgrade", [*untimed, upgrade], 1500)],
    ]


def run_in_order(stages):
    for stage in stages:
        stage.run()
        # Processes that outlive their parent (PostgreSQL does) end with their network.
        sweep()


def main():
    # `tests/run` has the help, which must work before Python is installed.
    parser = argparse.ArgumentParser(prog="tests/run", add_help=False)
    size = parser.add_mutually_exclusive_group()
    for option in ("--quick", "--long", "--images"):
        size.add_argument(option, action="store_true")
    parser.add_argument("--witness", choices=["rust", "python"], default="rust")
    options = parser.parse_args()
    if options.witness == "rust" and not options.images:
        # The clusters' witness is the program that the stage `rust` builds.
        target = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
        os.environ.setdefault("PG_WITNESS_BIN", str(target / "debug/pg-witness"))

    chosen = plan(options)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    stages = list(itertools.chain(*chosen))
    lanes = ThreadPoolExecutor(len(chosen))
    cards = tempfile.TemporaryDirectory(prefix="cards-")
    os.environ.setdefault("PG_WITNESS_CARDS", cards.name)
    began = time.monotonic()
    try:
        list(lanes.map(run_in_order, chosen))
    finally:
        INTERRUPTED.set()
        for stage in stages:
            stage.kill()
        lanes.shutdown()
        cards.cleanup()
    return report(stages, time.monotonic() - began)


def report(stages, seconds):
    """Prints the table of results. Returns the exit status."""
    print(f"\n{'stage':10} {'passed':>7} {'failed':>7} {'skipped':>8} {'seconds':>8} {'CPU s':>7}  verdict")
    for stage in stages:
        print(f"{stage.name:10} {stage.passed:7} {stage.failed:7} {stage.skipped:8} "
              f"{stage.seconds:8.0f} {stage.cpu_s:7.0f}  {stage.verdict}")
    print()
    for stage in (stage for stage in stages if stage.verdict != "passed"):
        for failure in stage.failures:
            print(f"{stage.name}: {failure}")
    passed = sum(stage.passed for stage in stages)
    failed = sum(stage.failed for stage in stages)
    skipped = sum(stage.skipped for stage in stages)
    print(f"{passed} passed, {failed} failed" + (f", {skipped} skipped" if skipped else "")
          + f" in {seconds / 60:.0f} minutes")
    return 1 if failed or any(stage.verdict != "passed" for stage in stages) else 0


if __name__ == "__main__":
    sys.exit(main())
