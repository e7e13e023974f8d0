"""A pytest plugin that selects the tests of a tier or of one of its shards, records their results, and resumes a run."""

import json
import os
import re
import shutil
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Any

import pytest
from xdist.scheduler import LoadScopeScheduling

#: For each value of `--tier`, the marks that select a test. Every test has one of them; see `marks_of`.
TIERS = {
    "quick": {"quick"},
    "default": {"default"},
    "smoke": {"smoke"},
    "long": {"default", "long"},
    "images": {"images"},
    "benchmarks": {"benchmark", "timed"},
}
#: The tiers of the directories whose tests need no mark.
DIRECTORIES = {"release": "images", "model": "long"}
#: In these paths, the tests of a file share a cluster or a server. They stay in one shard and on one worker.
BY_FILE = ("e2e/status/", "e2e/etcd3/test_same_answers.py", "release/packages/")
#: Larger files of a failed test, such as disk images, are not kept.
LOG_BYTES_MAX = 20 << 20


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("pg-witness")
    group.addoption("--tier", choices=list(TIERS), help="only the tests of this tier (default: all that are named)")
    group.addoption("--shard", metavar="K/N", type=shard, default=(1, 1), help="only the K-th of N parts")
    group.addoption(
        "--results",
        metavar="DIRECTORY",
        type=Path,
        help="append each result to results.jsonl there, and keep the logs of failures",
    )
    group.addoption("--resume", action="store_true", help="omit the tests whose last result in --results is no failure")
    group.addoption(
        "--turn", metavar="N", type=int, default=0, help="advance the rotating releases, timers and Raft leaders"
    )
    group.addoption("--all-variants", action="store_true", help="run every combination of the rotating values")
    group.addoption(
        "--production", action="store_true", help="run the scenarios on the production profile, where they can"
    )
    group.addoption(
        "--soak-minutes", metavar="N", type=float, default=2, help="the duration of each soak test (default: 2)"
    )
    group.addoption("--faults", metavar="N", type=int, help="the number of faults of the nemesis, from --seed on")
    group.addoption("--episodes", metavar="N", type=int, help="the number of its mixed episodes, from --seed on")
    group.addoption("--kinds", metavar="KIND,...", help="with --episodes, the kinds that tests/README.md lists")
    group.addoption(
        "--stalls", action="store_true", help="with --faults or --episodes, add hung disks and stall failover"
    )
    group.addoption("--without-commit-guard", action="store_true", help="with --episodes, turn the commit guard off")


def shard(text: str) -> tuple[int, int]:
    number, count = map(int, text.split("/"))
    if not 1 <= number <= count:
        raise ValueError(text)
    return number, count


def marks_of(item: pytest.Item) -> set[str]:
    """Returns the test's marks, with the tier of its directory if it names none."""
    marks = {mark.name for mark in item.iter_markers()}
    if marks & {"long", "benchmark"}:
        return marks - {"quick", "smoke"}
    return marks | {DIRECTORIES.get(item.nodeid.partition("/")[0], "default")}


def pytest_configure(config: pytest.Config) -> None:
    directory = config.getoption("--results")
    if config.getoption("--resume") and not directory:
        raise pytest.UsageError("--resume needs --results")
    if directory and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Recorder(directory, config.getoption("--witness")))


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    tier, (number, count) = config.getoption("--tier"), config.getoption("--shard")
    chosen = [item for item in items if not tier or marks_of(item) & TIERS[tier]]
    groups = list(dict.fromkeys(_group(item.nodeid) for item in chosen))
    if tier == "images":
        # Neighbouring tests need the same binaries and images, which take longer to build than to test.
        groups = groups[len(groups) * (number - 1) // count : len(groups) * number // count]
    else:
        groups = groups[number - 1 :: count]
    chosen = [item for item in chosen if _group(item.nodeid) in groups]
    if config.getoption("--resume"):
        outcomes = {result["test"]: result["outcome"] for result in read_results(config.getoption("--results"))}
        chosen = [item for item in chosen if outcomes.get(item.nodeid, "failed") == "failed"]
    config.hook.pytest_deselected(items=list(set(items) - set(chosen)))
    # The longest start first, so that none is left over at the end.
    items[:] = sorted(chosen, key=_limit_s, reverse=True)


def _group(test: str) -> str:
    return test.partition("::")[0] if test.startswith(BY_FILE) else test


class GroupScheduling(LoadScopeScheduling):
    """Replaces the mark `xdist_group`, which has no effect with xdist 3.8 and pytest 9.2."""

    def _split_scope(self, nodeid: str) -> str:
        return _group(nodeid)


def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> GroupScheduling:
    return GroupScheduling(config, log)


def _limit_s(item: pytest.Item) -> float:
    mark = item.get_closest_marker("timeout")
    return float(mark.args[0]) if mark and not item.nodeid.startswith(BY_FILE) else 0


def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and session.config.getoption("--resume"):
        session.exitstatus = pytest.ExitCode.OK


def read_results(directory: Path) -> list[dict[str, Any]]:
    file = directory / "results.jsonl"
    return [json.loads(line) for line in file.read_text().splitlines()] if file.exists() else []


class Recorder:
    """Appends one line for each test that has ended."""

    def __init__(self, directory: Path, witness: str) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self._file, self._witness = directory / "results.jsonl", witness
        self._phases: dict[str, list[pytest.TestReport]] = {}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._phases.setdefault(report.nodeid, []).append(report)
        if report.when != "teardown":
            return
        phases = self._phases.pop(report.nodeid)
        outcome = next(it for it in ("failed", "skipped", "passed") if any(phase.outcome == it for phase in phases))
        result = {
            "test": report.nodeid,
            "witness": self._witness,
            "outcome": outcome,
            "seconds": round(sum(phase.duration for phase in phases), 1),
            "figures": dict(report.user_properties),
        }
        with open(self._file, "a") as file:
            print(json.dumps(result), file=file)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Names the directory with the logs of a failed test."""
    report = yield
    directory = getattr(item, "funcargs", {}).get("tmp_path")
    if report.failed and (results := item.config.getoption("--results")):
        kept = results / re.sub(r"[^\w.-]+", "_", item.nodeid)[-200:]
        kept.mkdir(exist_ok=True)
        if directory and directory.exists():
            shutil.copytree(directory, kept, ignore=_not_logs, dirs_exist_ok=True)
        # A failed test often fails its teardown too, which must not replace the cause.
        (kept / ("teardown-failure" if report.when == "teardown" else "failure")).write_text(report.longreprtext)
        directory = kept
    if report.failed and directory:
        report.sections.append(("logs", str(directory)))
    return report


def _not_logs(directory: str, names: list[str]) -> list[str]:
    def is_kept(path: Path) -> bool:
        if path.is_symlink() or os.path.ismount(path):
            return False
        return path.is_dir() or (path.is_file() and path.stat().st_size <= LOG_BYTES_MAX)

    return [name for name in names if not is_kept(Path(directory, name))]


@pytest.fixture
def speed_limit(request: pytest.FixtureRequest) -> Callable[[str, float, float], None]:
    """Returns a function that records a duration, and in the tier `benchmarks` also asserts its limit."""
    assert marks_of(request.node) & TIERS["benchmarks"], "a test with a speed limit needs the mark `timed`"

    def check(name: str, seconds: float, limit_s: float) -> None:
        request.node.user_properties.append((name, seconds))
        assert seconds <= limit_s or request.config.getoption("--tier") != "benchmarks", (
            f"{name}: {seconds} s exceeds {limit_s} s"
        )

    return check


@pytest.fixture
def soak_s(request: pytest.FixtureRequest) -> float:
    return 60 * float(request.config.getoption("--soak-minutes"))
