"""Checks the model of the early release and the handover of the leader key with spin. README.md explains
the variants.

`-s` prints the number of states of each variant, and its shortest counterexample."""

import functools
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

HERE = Path(__file__).resolve().parent
VENVS = Path(os.environ.get("PG_WITNESS_VENVS", "/opt/pg-witness-tests/venvs"))
RELEASES = ("4.0.6", "4.1.6")
DELETION = "the witness deletes the leader key"
HANDOVER = "the witness hands the leader key over"


def output(*argv: str | Path, cwd: Path = HERE) -> str:
    return subprocess.run(argv, cwd=cwd, check=True, stdout=subprocess.PIPE, text=True).stdout


@functools.cache
def plans(mode: str) -> str:
    """Returns the plans of all releases. Each cycle of the model may follow any of them."""
    printed = (output(VENVS / f"patroni-{release}/bin/python", "-B", "plans.py", mode) for release in RELEASES)
    return "".join(sorted({line for text in printed for line in text.splitlines(keepends=True)}))


def counterexample(folder: Path, variant: str, mode: str = "on", optimize: bool = False) -> list[str] | None:
    """Returns the steps of the shortest counterexample, or None if a complete search finds none."""
    for source in HERE.glob("*.pml"):
        shutil.copy(source, folder)
    (folder / "plans.h").write_text(plans(mode))
    spin = ["spin", *(f"-D{macro}" for macro in variant.split()), *(["-DQUORUM"] if mode == "quorum" else [])]
    output(*spin, "-a", "model.pml", cwd=folder)
    output(
        "gcc",
        "-w",
        "-O1" if optimize else "-O0",
        "-DSAFETY",
        "-DBFS",
        "-DNOREDUCE",
        "-DMEMLIM=2000",
        "-o",
        "pan",
        "pan.c",
        cwd=folder,
    )
    report = output("./pan", "-E", "-n", "-w22", cwd=folder)
    print(f"\n{mode} {variant}: {re.search(r'[0-9]+ states, stored', report)[0]}")
    if "errors: 0" in report:
        assert not re.search("not completed|too small|MEMLIM|out of memory", report), report
        return None
    assert "assertion violated 0 " in report, report
    replay = output(*spin, "-t", "-T", "-B", "model.pml", cwd=folder).splitlines()
    steps = [line for line in replay if not line.startswith("spin:")]
    print(*steps, sep="\n")
    return steps


@pytest.mark.parametrize("mode", ["on", "quorum"])
def test_release_and_handover_lose_no_commit(tmp_path, mode):
    assert counterexample(tmp_path, "HANDOVER", mode, optimize=True) is None


@pytest.mark.parametrize("mode", ["on", "quorum"])
def test_old_primary_takes_the_key_back_without_the_guard(tmp_path, mode):
    assert counterexample(tmp_path, "NO_GUARD NO_RELEASE", mode)[-1].startswith("LOST")


@pytest.mark.parametrize(
    "variant, mode", [("NO_SYNC_CHECK", "on"), ("NO_SYNC_CHECK", "quorum"), ("BUSY_PROMOTION", "quorum")]
)
def test_busy_checkpointer_loses_a_commit_without_the_sync_check(tmp_path, variant, mode):
    assert counterexample(tmp_path, f"NO_RELEASE {variant}", mode)[-1].startswith("LOST")


def test_release_leads_to_a_failover(tmp_path):
    assert DELETION in counterexample(tmp_path, "RELEASE_ONLY REACH_FAILOVER")


@pytest.mark.parametrize(
    "bug",
    [
        "NO_REWRITE",
        "UNCONDITIONAL_REWRITE",
        "DELETE_IGNORES_RENEWALS",
        "INDEX_READ_AFTER_REWRITE",
        # Without etcd3's leases, so that the counterexample differs from the next one.
        "NO_SETTLING RAFT",
        "SETTLING_IGNORES_LEASE",
        "NO_CONFIRMATION UNSEEN_NAME",
        "NO_CATCH_UP UNSEEN_NAME",
    ],
)
def test_release_without_a_precondition_loses_a_commit(tmp_path, bug):
    assert DELETION in counterexample(tmp_path, f"RELEASE_ONLY {bug}")


@pytest.mark.parametrize("fault", ["PHANTOM_WRITE=0", "ROLLBACK"])
def test_release_loses_a_commit_with_a_fault_of_pysyncobj(tmp_path, fault):
    assert DELETION in counterexample(tmp_path, f"RELEASE_ONLY RAFT {fault}")


def test_handover_leads_to_a_failover(tmp_path):
    assert HANDOVER in counterexample(tmp_path, "HANDOVER_ONLY RELEASE_ONLY REACH_FAILOVER")


@pytest.mark.parametrize(
    "bug",
    [
        "RELEASE_ONLY UNCONFIRMED_REWRITE",
        "RELEASE_ONLY DELETE_IGNORES_RENEWALS",
        "RELEASE_ONLY NO_REWRITE",
        "RELEASE_ONLY UNCONDITIONAL_REWRITE",
        "RELEASE_ONLY INDEX_READ_AFTER_REWRITE",
        "RAFT PROMPT_NODES NO_SETTLING",
        "RELEASE_ONLY SETTLING_IGNORES_LEASE",
        "RELEASE_ONLY NO_CONFIRMATION UNSEEN_NAME",
        "RELEASE_ONLY NO_CATCH_UP UNSEEN_NAME",
        "RELEASE_ONLY RAFT PHANTOM_WRITE=0",
        "HOLDER_NOT_RECORDED",
    ],
)
def test_handover_without_a_precondition_loses_a_commit(tmp_path, bug):
    steps = counterexample(tmp_path, f"HANDOVER_ONLY {bug}")
    assert HANDOVER in steps and steps[-1].startswith("LOST")


def test_creation_of_an_expired_key_loses_a_commit_without_settling(tmp_path):
    assert counterexample(tmp_path, "HANDOVER UNSETTLED_CREATION")[-1].startswith("LOST")


@pytest.mark.parametrize("bug", ["PLACEHOLDER", "KEY_WITHOUT_EXPIRY"])
def test_other_form_of_handover_leaves_no_leader(tmp_path, bug):
    assert counterexample(tmp_path, f"HANDOVER_ONLY RECOVERY {bug}")[-1].startswith("LEADERLESS")


@pytest.mark.parametrize(
    "variant, mode",
    [
        ("HANDOVER_ONLY RELEASE_ONLY", "on"),
        *(("HANDOVER", mode) for mode in ("on", "quorum")),
    ],
)
def test_interrupted_handover_leaves_a_leader(tmp_path, variant, mode):
    assert counterexample(tmp_path, f"{variant} RECOVERY", mode, optimize=True) is None


@pytest.mark.parametrize(
    "variant",
    [
        "RAFT PHANTOM_WRITE=1",
        "RAFT PHANTOM_WRITE=0 ONLY_AS_RAFT_LEADER",
        "RAFT PHANTOM_WRITE=1 ONLY_AS_RAFT_LEADER",
        "RAFT ROLLBACK POWER_CUT_OF_BOTH",
    ],
)
def test_release_loses_a_commit_outside_its_assumptions(tmp_path, variant):
    assert DELETION in counterexample(tmp_path, f"RELEASE_ONLY {variant}")


@pytest.mark.parametrize("mode", ["on", "quorum"])
@pytest.mark.parametrize(
    "variant",
    [
        "NO_RELEASE",
        "RAFT PROMPT_NODES",
        "NO_GUARD PROMPT_NODES",
        "HANDOVER RELEASE_ONLY UNSEEN_NAME",
    ],
)
def test_variant_loses_no_commit(tmp_path, variant, mode):
    assert counterexample(tmp_path, variant, mode, optimize=True) is None


@pytest.mark.parametrize(
    "variant",
    [
        "LONG_STALL",
        "STALE_RACE",
        "STALE_RELOAD",
        "UNSEEN_NAME",
        "RESTART_EMPTIES_NAMES",
        "ONLY_UPDATES_GUARDED",
        "UNVALIDATED_WRITE",
        "RAFT",
        "RAFT PROMPT_NODES PHANTOM_WRITE=0",
        "RAFT PROMPT_NODES ROLLBACK",
    ],
)
def test_patroni_alone_loses_a_commit_outside_the_assumptions(tmp_path, variant):
    assert counterexample(tmp_path, f"NO_RELEASE {variant}")[-1].startswith("LOST")
