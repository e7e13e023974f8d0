"""Today's system and program on the card of each released commit (`tests/contract`)."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from contract import built, cards
from contract.releases import HERE, LATEST, RELEASES, surface
from release import BYTES_MAX
from release.appliance.guest import BootedCluster, Wire, extract
from framework.network import Network
from framework.paths import pg_witness
from release.appliance.updates import HURRY, made, push, wired_board, writing

from kit import build
from kit.common import target

pytestmark = pytest.mark.timeout(1800)


@pytest.mark.parametrize("release", RELEASES)
def test_what_a_released_card_kept_opens_whole(card, release, tmp_path):
    facts = set(surface(release)["cards"]["card"])
    assert cards.opened(HERE / release / "card", card("pi"), tmp_path, facts) == facts


@pytest.fixture
def wired(tmp_path: Path) -> Iterator[BootedCluster]:
    """A cluster whose witness is the Raspberry Pi's card of the latest release."""
    image = built.card(LATEST)
    with Network("released") as network, BootedCluster(tmp_path, network, "virt", image, "secret", Wire) as cluster:
        yield cluster


def install_largest_binary_and_offer_another(wired, key, web):
    """Leaves the appliance powered off."""
    # Guarantee 10 permits this size.
    program = build.build([target("aarch64")])["aarch64"].read_bytes().ljust(BYTES_MAX, b"\0")
    witness = wired.witness
    witness.configure(appliance=wired_board(key))
    web("91.0.0", program)
    witness.start(HURRY)
    for node in wired.nodes:
        node.start()
    wired.settle()
    with writing(wired):
        witness.await_line("version 91.0.0 is kept")
    witness.kill()
    web("92.0.0", program)


@pytest.mark.timeout(3600)
def test_a_released_card_installs_a_program_of_the_largest_size(wired, key, web):
    """The Raspberry Pi's card has the smallest data partition, which must also hold the next program."""
    install_largest_binary_and_offer_another(wired, key, web)
    wired.witness.start(HURRY)
    wired.witness.await_line("Version 92.0.0 waits")
    wired.settle()


def test_a_released_card_receives_a_push_and_says_what_remote_administration_needs(wired, key, tmp_path):
    witness, directory = wired.witness, tmp_path / "copy"
    witness.configure(appliance=wired_board(key))
    witness.start()
    witness.await_status()
    push(wired, made(tmp_path, key, "91.0.0", bytes(200_000)))
    witness.await_line("Version 91.0.0 waits")

    directory.mkdir()
    (directory / cards.SETTINGS).write_bytes(extract(witness.image, cards.SETTINGS))
    wired.machine.run(pg_witness(), "appliance", "new-key", directory)
    done = wired.machine.run(pg_witness(), "appliance", "configure", directory, check=False, capture_output=True, text=True)
    assert done.returncode == 1 and "the card has no valid appliance.key" in done.stderr, done
