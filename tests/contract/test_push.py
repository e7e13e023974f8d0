"""What `update push` makes of the receipts of PID 1, which is played here. An update leaves PID 1 as it is,
so the form of a receipt must never follow a change."""

import hashlib
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from framework.raft.harness import LIMIT_S, Cluster
from framework import paths
from framework.network import Network
from framework.process import await_that

from kit import sign

from .test_old_boards import HURRY, OldBoard

pytestmark = pytest.mark.ours


@pytest.fixture
def board(tmp_path):
    """One whose PID 1 gives receipts."""
    with Network("push") as network, Cluster(tmp_path, network=network) as cluster:
        board = OldBoard(cluster)
        with board.socket:
            board.tell("update-receipt", "")
            yield board


@pytest.mark.timeout(600)
def test_a_push_says_what_became_of_it(board, tmp_path):
    file, offered = tmp_path / "next", board.root / "data/update/offered"
    file.write_text("program")
    comment = sign.comment("91.0.0", "aarch64")
    (tmp_path / "next.minisig").write_text(f"untrusted comment: x\nRUQf\ntrusted comment: {comment}\nabcd\n")
    signature = "#" + hashlib.sha256(b"abcd").hexdigest()[:16]
    board.start()
    board.hear(r"^WATCHDOG=1$")

    def push(*variables):
        return board.witness.machine.run("env", *variables, paths.pg_witness(), "update", "push", board.witness.address,
                                         file, check=False, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    # Each push finds the receipt of the one before it.
    for uptime_ms, (step, sentence, status) in enumerate([
        ("offered", "Version 91.0.0 waits: it is ready to be installed.", 0),
        ("refused", "A new version was refused: its signature is damaged.", 1),
        ("installed", "Version 91.0.0 runs already.", 0),
    ]):
        with ThreadPoolExecutor(1) as pool:
            pushing = pool.submit(push)
            await_that(offered.exists, LIMIT_S, "the program")
            offered.unlink()
            board.tell("new", f"{signature} {uptime_ms} {step} {sentence}")
            (board.root / "run/appliance/new").replace(board.root / "run/appliance/update-receipt")
            done = pushing.result()
        assert done.returncode == status and sentence in done.stdout, done

    done = push(HURRY)
    assert done.returncode == 1 and "has not said within 240 s" in done.stdout, done
