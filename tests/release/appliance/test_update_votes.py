"""New versions that answer and do not vote, and two boards that are offered one at the same time."""

import re

import pytest
from release.appliance.guest import BOOT_LIMIT_S, BootedCluster, Neighbour, copy_onto_card, on
from framework.network import Network
from framework.process import await_that
from release.appliance.test_figures import when
from release.appliance.updates import HURRY, made, told_by, wired_board, writing

from kit import build
from kit.common import target

pytestmark = pytest.mark.timeout(1800)

#: The bugs of two updates, by the variable from which each reads its own.
BUGS = {"BUG_OF_UPDATE1": "never-a-voter", "BUG_OF_UPDATE2": "never-catches-up"}


@on("virt", cluster="wired")
def test_what_answers_and_does_not_vote_is_undone(wired, key, web, card, tmp_path):
    """S20. The first one is copied onto the card; the second one arrives while that is on trial."""
    witness = wired.witness
    witness.install("virt", card("pi", trial=True))
    witness.configure(appliance=wired_board(key))
    content = build.trial(target("aarch64")).read_bytes()
    first, second = (told_by(variable, content) for variable in BUGS)
    file = made(tmp_path, key, "91.0.0", first)
    copy_onto_card(witness.image, file, f"{file}.minisig")
    for node in wired.nodes:
        node.start()
    wired.await_leader(wired.nodes)

    def refusal(version):
        """The whole sentence: the console comes letter by letter."""
        return re.search(rf"Version {version} was refused: (.*)\n", witness.output())

    with writing(wired):
        witness.start(" ".join([HURRY, *(f"{variable}={bug}" for variable, bug in BUGS.items())]))
        witness.await_line("Version 91.0.0 is on trial")
        web("92.0.0", second)
        for version in ("91.0.0", "92.0.0"):
            told = await_that(lambda: refusal(version), BOOT_LIMIT_S, witness.output)[1]
            expected = r"main: \S+ is the Raft leader, and this member has acknowledged only \d+ of \d+ entries"
            assert re.match(expected, told), witness.output()


@pytest.fixture
def paired(card, tmp_path):
    """A cluster with two boards, off so far."""
    with Network("gp") as network, \
            BootedCluster(tmp_path, network, "virt", card("pi", trial=True), "secret", Neighbour) as cluster:
        cluster.add_board()
        yield cluster


def test_two_boards_of_a_cluster_take_turns(paired, key, tmp_path):
    """S20: a key in the cluster's store, which expires, says whose turn it is."""
    file = made(tmp_path, key, "91.0.0", build.trial(target("aarch64")).read_bytes())
    boards = [member for member in paired.members if member not in paired.nodes]
    for board in boards:
        board.configure(appliance={"update_keys": [key.public]})
        copy_onto_card(board.image, file, f"{file}.minisig")
    for node in paired.nodes:
        node.start()
    for board in boards:
        # Longer than elsewhere: the turn must outlast a trial that is emulated beside another board.
        board.start("PG_WITNESS_HURRY=20")
    paired.settle()
    # A board that leads waits until another does.
    paired.lead(paired.a)
    with writing(paired):
        for board in boards:
            board.await_line("version 91.0.0 is kept")

    def trial(board):
        """When it began and ended, by the board's clock."""
        lines = board.output().splitlines()
        return [when(next(line for line in lines if text in line))
                for text in ("Version 91.0.0 is on trial", "version 91.0.0 is kept")]

    (_, ended), (began, _) = sorted(map(trial, boards))
    assert ended < began
    assert any("another witness of this cluster is being updated" in board.output() for board in boards)
