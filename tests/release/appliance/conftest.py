"""A cluster whose witness is an appliance."""

import random
import time
from pathlib import Path

import pytest
from release.appliance.guest import BOARDS, BootedCluster, Translated, Wire
from framework.network import Network
from framework.process import Process
from release.appliance.updates import WEB_PORT, Key, made


def cluster_with(board, card, folder, link):
    with Network(f"g{board[0]}") as network:
        with BootedCluster(folder, network, board, card(BOARDS[board][0]), "secret", link) as cluster:
            yield cluster


@pytest.fixture
def booted(request, card, tmp_path):
    """A cluster whose witness is a board, off so far; the test's parameter names it."""
    yield from cluster_with(request.param, card, tmp_path, Translated)


@pytest.fixture
def wired(request, card, tmp_path):
    """The same, on a cable of its own."""
    yield from cluster_with(request.param, card, tmp_path, Wire)


@pytest.fixture
def key(tmp_path):
    """The key that signs new versions."""
    return Key(tmp_path, "ours")


@pytest.fixture
def web(wired, key, tmp_path):
    """A function that publishes a version on a web server, where the board looks for it."""
    folder = tmp_path / "web"
    folder.mkdir()
    server = Process(["python3", "-m", "http.server", WEB_PORT, "--directory", folder], tmp_path / "web.log",
                     wired.machine)

    def publish(version, content):
        file = made(tmp_path, key, version, content)
        # The program comes first: without its signature it is not looked at.
        for end in ("", ".minisig"):
            Path(f"{file}{end}").replace(folder / f"pg-witness-aarch64{end}")

    yield publish
    server.kill()


@pytest.fixture
def dice(seed):
    seed = seed if seed is not None else int(time.time())
    print(f"--seed {seed}")
    return random.Random(seed)
