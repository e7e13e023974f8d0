"""What somebody sees who has Debian's PySyncObj on one node, and types by habit."""

import json
import os

import pytest
from contract import scene
from framework.raft.harness import LIMIT_S
from framework import paths
from framework.process import await_that

pytestmark = pytest.mark.ours


def test_an_old_pysyncobj_is_advice_beside_a_yes(tmp_path):
    with scene.healthy(tmp_path, ("0.3.17", "0.3.11")) as cluster:
        def typed(line):
            return cluster.witness.machine.run(os.path.abspath(paths.pg_witness()), *line.split(), check=False,
                                               cwd=cluster.witness.folder, capture_output=True, text=True, timeout=60)

        def notes_beside_a_yes():
            done = typed("status -o json")
            notes = json.loads(done.stdout)["status"]["clusters"][0]["notes"] if done.returncode == 0 else []
            return [note for note in notes if note["reason"] == "old-pysyncobj"]

        (note,) = await_that(notes_beside_a_yes, LIMIT_S, lambda: typed("status").stdout, every_s=0.5)
        assert note["level"] == "advice" and "pg-witness help adding-a-witness" in note["remedy"]
        assert note["text"].endswith(f": 0.3.11 on {cluster.b.address}.")
        await_that(lambda: typed("status --nagios").returncode == 0, LIMIT_S, lambda: typed("status").stdout)
        for line in ("list", "raft members -c witness.yml"):
            assert cluster.b.address in typed(line).stdout, line
