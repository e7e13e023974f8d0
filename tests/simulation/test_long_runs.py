"""Hours of simulated time with the optimized simulator. A failure prints the command that replays it."""

import re

import pytest

from .binaries import ROOT, run

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200, func_only=True)]


def scripts():
    """Returns the names of the variants of `Script`, so that a new script gets a case automatically."""
    source = (ROOT / "tests/simulation/world/script.rs").read_text()
    body = source.partition("pub enum Script {")[2].partition("\n}")[0]
    variants = re.findall(r"^    (\w+),$", body, re.MULTILINE)
    assert "CutLine" in variants
    return [re.sub(r"\B([A-Z])", r"-\1", variant).lower() for variant in variants]


@pytest.mark.parametrize("seed", ["1", "2", "3"])
def test_debug_and_optimized_builds_write_the_same_log(debug_simulator, simulator, seed):
    debug, optimized = (run(binary, "--seed", seed, "--seconds", "30") for binary in (debug_simulator, simulator))
    assert debug.returncode == optimized.returncode == 0
    assert debug.stdout.splitlines() == optimized.stdout.splitlines()


@pytest.mark.parametrize("first_seed", ["1", "26", "51", "76"])
def test_random_faults_violate_no_rule(simulator, first_seed):
    """Five hours use about 25 seeds."""
    assert run(simulator, "--hours", "5", "--seed", first_seed).returncode == 0


@pytest.mark.parametrize("script", [script for script in scripts() if script != "cut-line"])
def test_script_violates_no_rule(simulator, script):
    assert run(simulator, "--hours", "5", "--script", script).returncode == 0


@pytest.mark.parametrize("option", ["--fault=slow-disk", "--kind=stores", "--kind=new-witness"])
def test_partial_partition_demotes_no_primary(simulator, option):
    assert run(simulator, "--hours", "5", "--script", "cut-line", option).returncode == 0


def test_partial_partition_delays_writes_no_longer_than_with_the_controller(simulator):
    """Compares the worst result of each row, which needs several runs of each."""
    assert run(simulator, "--hours", "20", "--script", "cut-line", "--against-controller").returncode == 0
