"""State in RAM is reported as a warning, which changes no exit status."""

import json
import os
import tempfile
from pathlib import Path

import pytest
from framework import paths
from framework.process import await_that
from framework.raft.harness import LIMIT_S

from . import scene

pytestmark = pytest.mark.ours


def test_status_and_check_config_warn_of_state_on_a_tmpfs():
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder, scene.healthy(Path(folder)) as cluster:
        witness = cluster.witness

        def run(*words):
            """Returns the output if the command succeeds."""
            done = witness.machine.run(
                os.path.abspath(paths.pg_witness()), *words, check=False, capture_output=True, text=True
            )
            return " ".join(done.stdout.split()) if done.returncode == 0 else None

        for words in (["status"], ["check-config", witness.folder / "witness.yml"]):
            text = await_that(lambda words=words: run(*words), LIMIT_S, witness.output)
            assert f"The Raft state in {witness.data} is in RAM" in text
        (status,) = json.loads(run("status", "--json"))["status"]["clusters"]
        assert [note["level"] for note in status["notes"] if note["reason"] == "volatile-state"] == ["warning"]
