"""No test drops out of the schedule: not by its tier, its shard, a rotation or a resumed run."""

import re
import subprocess
import sys

import pytest

from framework import paths
from framework.patroni.scenario import expand, rotate
from framework.tiers import read_results

pytestmark = pytest.mark.quick

EXAMPLE = """
import pathlib, pytest

@pytest.mark.parametrize("number", range(4))
def test_passes(number): pass

@pytest.mark.long
def test_fails_once(tmp_path):
    (tmp_path / "server.log").write_text("the cause")
    assert pathlib.Path("repaired").exists()

@pytest.mark.timed
def test_is_slow(speed_limit): speed_limit("outage_s", 9, 5)
"""
SKIPS = """
import pytest
from framework.prerequisites import not_applicable

@pytest.mark.skipif(True, reason="no server")
def test_marked(): pass

def test_called(): pytest.skip("no server")

def test_not_applicable(): pytest.skip(not_applicable("another witness"))

@pytest.mark.xfail
def test_expected_failure(): assert False
"""


@pytest.fixture
def run(tmp_path):
    """Returns a function that runs `EXAMPLE`, and returns the outcome of each test that it has run."""
    (tmp_path / "test_example.py").write_text(EXAMPLE)
    results = tmp_path / "results"

    def run(*options):
        earlier = len(read_results(results))
        done = subprocess.run(
            [
                sys.executable,
                "-m",
                "pytest",
                "-c",
                paths.TESTS / "pytest.ini",
                "--rootdir=.",
                "--basetemp=tmp",
                f"--results={results}",
                *options,
                "test_example.py",
            ],
            cwd=tmp_path,
            capture_output=True,
            text=True,
            check=False,
        )
        outcomes = {it["test"].partition("::test_")[2]: it["outcome"] for it in read_results(results)[earlier:]}
        assert done.returncode == ("failed" in outcomes.values()), done.stdout + done.stderr
        return outcomes

    return run


def test_shards_run_each_test_once_and_a_resumed_run_repeats_only_the_failure(run, tmp_path):
    first, second = (run("--tier=long", f"--shard={number}/2") for number in (1, 2))
    assert (len(first), len(second), len(first | second)) == (3, 3, 6)
    assert [log.read_text() for log in tmp_path.glob("results/*/server.log")] == ["the cause"]
    (tmp_path / "repaired").touch()
    assert run("--tier=long", "--resume") == {"fails_once": "passed"}
    assert run("--tier=long", "--resume") == {}


def test_failed_teardown_keeps_the_report_of_the_failed_test(run, tmp_path):
    (tmp_path / "conftest.py").write_text(
        "import pytest\n@pytest.fixture(autouse=True)\ndef check():\n    yield\n    raise OSError('later')\n"
    )
    run("-k", "fails_once")
    [cause], [later] = (list(tmp_path.glob(f"results/*/{name}")) for name in ("failure", "teardown-failure"))
    assert "repaired" in cause.read_text() and "OSError: later" in later.read_text()


@pytest.mark.parametrize(("ci", "missing"), [("", "skipped"), ("true", "failed")])
def test_missing_prerequisite_fails_only_in_ci(run, tmp_path, monkeypatch, ci, missing):
    (tmp_path / "test_example.py").write_text(SKIPS)
    monkeypatch.setenv("CI", ci)
    assert run() == {"marked": missing, "called": missing, "not_applicable": "skipped", "expected_failure": "skipped"}


def test_speed_limit_fails_only_the_benchmark(run):
    assert set(run("--tier=default").values()) == {"passed"}
    assert run("--tier=benchmarks") == {"is_slow": "failed"}


def test_consecutive_turns_give_each_case_every_variant():
    keywords = {"fault": ["kill", "pause"], "leader": rotate(1, 2, 3), "timers": rotate("short", "long")}
    turns = [list(expand(keywords, "test_example", turn)) for turn in range(6)]
    assert all([case["fault"] for case in cases] == keywords["fault"] for cases in turns)
    assert sorted(str(case) for cases in turns for case in cases) == sorted(
        map(str, expand(keywords, "test_example", None))
    )


def test_each_guarantee_that_cites_a_scenario_has_one_in_the_default_tier():
    listed = subprocess.check_output(
        [sys.executable, "-m", "pytest", "--collect-only", "-q", "--tier=default", "e2e/failover"],
        cwd=paths.TESTS,
        text=True,
    )
    rows = (paths.TESTS / "README.md").read_text().partition("## Tests for each guarantee")[2].splitlines()
    cited = [tests for row in rows if (tests := re.findall(r"`tests/(e2e/failover/\S+)`", row))]
    assert cited and [tests for tests in cited if not any(f"{test}[" in listed for test in tests)] == []
