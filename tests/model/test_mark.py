"""Checks the model of the mark with spin. README.md explains the variants."""

import pytest
from model.test_early_release import counterexample


@pytest.mark.parametrize(
    "variant, mode",
    [
        ("HANDOVER", "on"),
        ("NO_RELEASE", "quorum"),
    ],
)
def test_intact_server_is_never_refused(tmp_path, variant, mode):
    assert counterexample(tmp_path, f"MARK {variant}", mode, optimize=True) is None


@pytest.mark.parametrize(
    "variant, mode",
    [
        ("NO_RELEASE REVERT_DISK", "on"),
        ("HANDOVER RELEASE_ONLY REVERT_DISK", "on"),
        ("NO_RELEASE REVERT_DISK", "quorum"),
        ("HANDOVER_ONLY RELEASE_ONLY REVERT_DISK", "quorum"),
        ("NO_RELEASE REVERT_DATA", "on"),
        ("HANDOVER_ONLY RELEASE_ONLY REVERT_DATA", "on"),
        ("RELEASE_ONLY REVERT_RAM", "on"),
        ("NO_RELEASE REVERT_DISK FAILING_TESTS", "on"),
        ("NO_RELEASE REVERT_DISK FAILING_TESTS", "quorum"),
    ],
)
def test_reverted_server_loses_no_marked_commit(tmp_path, variant, mode):
    assert counterexample(tmp_path, f"MARK {variant}", mode, optimize=True) is None


@pytest.mark.parametrize(
    "variant, mode",
    [
        ("NO_RELEASE REVERT_DISK UNTESTED_TAKE", "quorum"),
        ("NO_RELEASE REVERT_DISK UNTESTED_REBIND", "quorum"),
        ("NO_RELEASE REVERT_DATA UNTESTED_ALONE", "on"),
        ("RELEASE_ONLY REVERT_RAM UNTESTED_ALONE", "on"),
        ("NO_RELEASE REVERT_DATA", "quorum"),
        ("NO_RELEASE REVERT_DISK FAILING_TESTS FORGOTTEN_REFUSAL", "on"),
    ],
)
def test_reverted_server_loses_a_commit_without_a_test(tmp_path, variant, mode):
    assert counterexample(tmp_path, f"MARK {variant}", mode)[-1].startswith("LOST")
