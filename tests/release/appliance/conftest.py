"""The images, built once by their own command, and a cluster with one that boots."""

import fcntl
import os
import random
import subprocess
import time
from pathlib import Path

import pytest
from release.appliance.guest import BOARDS, BootedCluster, Translated, Wire
from framework.network import Network
from framework.paths import ROOT
from framework.process import Process
from release.appliance.updates import WEB_PORT, Key, made

from kit import build
from kit.card import CARDS
from kit.common import target


@pytest.fixture(scope="session")
def card(published, tmp_path_factory):
    """A function from an image's name to the image. `x86+NAME` is `x86` with one driver more.
    `trial`: with a program whose engines can be stopped and that has bugs on demand. Without
    `--published` every image has that one. `PG_WITNESS_CARDS` may name a folder that keeps the
    images: what is there is not built again."""
    folder = Path(os.environ.get("PG_WITNESS_CARDS") or tmp_path_factory.mktemp("cards"))

    def made(name, trial=False):
        trial = trial or not published
        name, _, driver = name.partition("+")
        image = folder / ("trial" if trial else "published") / driver / f"pg-witness-{name}.img"
        folder.mkdir(parents=True, exist_ok=True)
        # Other tests that run now may want the same image.
        with open(folder / "lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not image.exists():
                words = ["--program", build.trial(target(CARDS[name].target))] if trial else []
                subprocess.run([ROOT / "image/cards", name, "--drivers", driver, *words, "--to", image.parent],
                               check=True)
        return image

    return made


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
