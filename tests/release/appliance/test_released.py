"""Today's system and program on the card of each released commit (`tests/contract`)."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from contract import built, cards
from contract.releases import HERE, RELEASES, surface
from release.appliance.guest import BootedCluster, Wire, extract
from framework.network import Network
from framework.paths import pg_witness
from release.appliance.test_cards import on_data, replay_journal
from release.appliance.updates import HURRY, made, push, wired_board, writing

from kit import build
from kit.common import target

pytestmark = pytest.mark.timeout(1800)

#: The releases whose cards install updates.
UPDATABLE = [release for release in RELEASES if "update_keys" in (HERE / release / "card" / cards.SETTINGS).read_text()]
#: Of those, the releases without remote administration. A later card lacks only the key.
BEFORE_REMOTE_ADMINISTRATION = ("d48b66f", "7ee63df", "5f2e40f")


@pytest.mark.parametrize("release", RELEASES)
def test_what_a_released_card_kept_opens_whole(card, release, tmp_path):
    facts = set(surface(release)["cards"]["card"])
    assert cards.opened(HERE / release / "card", card("pi"), tmp_path, facts) == facts


@pytest.fixture(params=UPDATABLE)
def wired(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[BootedCluster]:
    """A cluster whose witness is the Raspberry Pi's card of a release."""
    image = built.card(request.param)
    with Network("released") as network, BootedCluster(tmp_path, network, "virt", image, "secret", Wire) as cluster:
        yield cluster


def free_mib(image):
    """The free space of the data partition, whose blocks have 1 KiB. The total in its superblock is outdated after a power cut."""
    replay_journal(image)
    return sum(map(int, re.findall(r"(\d+) free blocks?,", on_data(image, "debugfs", "-R", "stats")))) / 1024


def install_largest_binary_and_offer_another(wired, key, web):
    """Leaves the appliance powered off."""
    # Every released card of a Raspberry Pi has room for this size.
    program = build.build([target("aarch64")])["aarch64"].read_bytes().ljust(6_000_000, b"\0")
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


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("wired", ["d48b66f"], indirect=True)
def test_the_smallest_card_replaces_the_largest_binary_beside_two_raft_logs(wired, key, web):
    install_largest_binary_and_offer_another(wired, key, web)
    witness = wired.witness
    (first,) = json.loads(extract(witness.image, cards.SETTINGS))["clusters"]
    second = {"name": "second", "self_addr": f"{Wire.guest}:2300", "partner_addrs": [f"{Wire.host}:2301", f"{Wire.host}:2302"]}
    witness.configure(appliance=wired_board(key), clusters=[first, second])
    witness.start(HURRY)
    witness.await_line("Version 92.0.0 waits")
    witness.kill()
    assert 1 <= free_mib(witness.image) < 2
    assert "log-b" in on_data(witness.image, "debugfs", "-R", "ls second")

    # The second cluster has no quorum, which postpones the update. Its Raft log stays on the card.
    witness.configure(appliance=wired_board(key))
    witness.start(HURRY)
    wired.settle()
    with writing(wired):
        # The released binary ignores HURRY, so it waits for five quiet minutes.
        witness.await_line("version 92.0.0 is kept", 900)
    wired.settle()
    witness.kill()
    assert free_mib(witness.image) >= 4


def test_a_released_card_receives_a_push_and_says_what_remote_administration_needs(wired, key, request, tmp_path):
    witness, directory = wired.witness, tmp_path / "copy"
    witness.configure(appliance=wired_board(key))
    witness.start()
    witness.await_status()
    push(wired, made(tmp_path, key, "91.0.0", bytes(200_000)), may_be_silent=True)
    witness.await_line("Version 91.0.0 waits")

    directory.mkdir()
    (directory / cards.SETTINGS).write_bytes(extract(witness.image, cards.SETTINGS))
    wired.machine.run(pg_witness(), "appliance", "new-key", directory)
    done = wired.machine.run(pg_witness(), "appliance", "configure", directory, check=False, capture_output=True, text=True)
    is_too_old = request.node.callspec.params["wired"] in BEFORE_REMOTE_ADMINISTRATION
    expected = "update the OS image" if is_too_old else "the card has no valid appliance.key"
    assert done.returncode == 1 and expected in done.stderr, done
