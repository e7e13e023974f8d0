"""The plug is pulled under writes: what the card acknowledged it still has, and it
never votes twice in a term. And these tests notice when it has not."""

import os
import re
import threading
import time

import pytest
from release.appliance.disk import SECTOR, Disk
from release.appliance.guest import BOOT_LIMIT_S, data_offset, on
from framework.process import await_that

CUTS = int(os.environ.get("PG_WITNESS_POWER_CUTS", "2"))

#: From the disk's loss of power to that of the machine, emulated.
MOMENT_MAX_S = 5

#: By then a card that does not force its writes has lost one.
CUTS_FOR_A_LOSS = 10


class Writer:
    """Writes to a node until it dies or `stop`, and keeps what was acknowledged."""

    def __init__(self, node, round_number, pause_s=0):
        self.acknowledged = {}
        #: What came in the place of an acknowledgement.
        self.failure = None
        self._pause_s = pause_s
        self._stopping = threading.Event()
        self._node = node.another_line()
        self._round = round_number
        self._thread = threading.Thread(target=self._write, daemon=True)
        self._thread.start()

    def _write(self):
        try:
            for number in range(1_000_000):
                key, value = f"/r{self._round}-{number % 50}", str(number)
                answer = self._node.ask("set", key=key, value=value, limit_s=60)
                if answer is not True:
                    self.failure = answer
                    return
                self.acknowledged[key] = number
                if self._stopping.wait(self._pause_s):
                    return
        except (OSError, ValueError) as error:
            self.failure = error

    def end(self):
        """The node is dead: what was under way is not acknowledged."""
        self._thread.join(90)
        assert not self._thread.is_alive()

    def stop(self):
        """Until now every write was acknowledged."""
        self._stopping.set()
        self.end()
        assert self.failure is None, f"{len(self.acknowledged)} writes were acknowledged, then: {self.failure}"

    def lost(self, node):
        """What was acknowledged and a node does not have: {key: (acknowledged, there)}."""
        held = {key: int(entry["value"]) for key, entry in node.dump().items() if key in self.acknowledged}
        return {key: (value, held.get(key)) for key, value in self.acknowledged.items() if held.get(key, -1) < value}


class Ordeal:
    """A cluster whose card loses its power, again and again. `words` go to the kernel's
    command line."""

    def __init__(self, cluster, dice, words=""):
        self.cluster, self.dice, self.words = cluster, dice, words
        cluster.witness.configure()
        self.disk = Disk(cluster.witness.image, cluster.folder / "nbd")
        cluster.witness.drive = self.disk.url

    def __enter__(self):
        self.cluster.witness.start(self.words)
        self.cluster.witness.await_status()
        for node in self.cluster.nodes:
            node.start()
        self.cluster.settle()
        return self

    def __exit__(self, *_):
        self.disk.close()

    def cut(self, number):
        """One more. What was acknowledged and is lost: {key: (acknowledged, there)}."""
        cluster, witness = self.cluster, self.cluster.witness
        lives, other = self.dice.sample(cluster.nodes, 2)
        other.kill()
        await_that(lambda: cluster.leader([lives, witness]), BOOT_LIMIT_S, cluster.describe)
        writer = Writer(lives, number)
        await_that(lambda: len(writer.acknowledged) > 5, BOOT_LIMIT_S, cluster.describe)
        # The first cut is the cruellest: at the flush, a long moment, and nothing is left
        # of what was not forced.
        at_flush = number == 0 or self.dice.random() < 0.5
        moment, keep = (self.dice.random(), self.dice.random()) if number else (1, 0)
        self.disk.arm(self.dice.randrange(1, 150), at_flush)
        assert self.disk.dark.wait(BOOT_LIMIT_S), "the card is not written to"
        # The disk is the first to go; the rest has a moment more, in which it may tell the
        # node that it has what it has not.
        time.sleep(moment * MOMENT_MAX_S)

        # With the node goes the only other copy: the next leader has it of the card.
        witness.kill()
        lives.kill()
        self.disk.cut(self.dice, keep)
        writer.end()
        witness.start(self.words)
        other.start()
        cluster.settle([other, witness])
        lost = writer.lost(other)
        if not lost:
            lives.start()
            cluster.settle()
        return lost

    def votes(self):
        """Whom it gave its vote, by term, as the console shows it."""
        votes = {}
        for candidate, term in re.findall(r"voted for (\S+) in term (\d+)", self.cluster.witness.output()):
            votes.setdefault(term, set()).add(candidate)
        return votes


@pytest.mark.timeout(600 + 300 * CUTS)
@on("virt")
def test_power_cuts_lose_nothing_and_no_vote_is_given_twice(booted, dice):
    """S1, H7"""
    with Ordeal(booted, dice) as ordeal:
        for number in range(CUTS):
            assert ordeal.cut(number) == {}, f"cut {number}"
        assert all(len(given) == 1 for given in ordeal.votes().values()), ordeal.votes()
        assert ordeal.disk.lost > 0, "no cut met a write that was not flushed: nothing was tried"


@pytest.mark.timeout(1200)
@on("virt", "x86")
def test_a_torn_superblock_loses_nothing(booted):
    """Each of its sectors in turn is outdated. The first then lacks the flag that makes ext4 replay the journal."""
    witness, superblock = booted.witness, data_offset(booted.witness.image) + 2 * SECTOR
    witness.configure()
    pristine = witness.image.read_bytes()
    witness.start()
    for number, offset in enumerate((superblock, superblock + SECTOR), start=1):
        booted.a.start()
        if not booted.b.running:
            booted.b.start()
        booted.settle()
        booted.b.kill()
        booted.settle([booted.a, witness])
        booted.must_write(booted.a, f"/last{number}", limit_s=60)
        booted.a.kill()
        witness.kill()
        with open(witness.image, "r+b") as card:
            card.seek(offset)
            card.write(pristine[offset:offset + SECTOR])

        witness.start()
        witness.await_status()
        assert "recreating its file system" not in witness.output()
        assert witness.output().count("repaired the data partition's superblock") == number, witness.output()
        booted.b.start()
        booted.settle([booted.b, witness])
        assert f"/last{number}" in booted.b.dump()


@pytest.mark.timeout(600 + 300 * CUTS_FOR_A_LOSS)
@on("virt")
def test_a_card_that_acknowledges_before_the_disk_has_it_is_found_out(booted, dice, card):
    """The test above, with a program that must fail it."""
    booted.witness.install("virt", card("pi", trial=True))
    with Ordeal(booted, dice, "PG_WITNESS_BUG=acknowledge-before-fsync") as ordeal:
        assert any(ordeal.cut(number) for number in range(CUTS_FOR_A_LOSS))
