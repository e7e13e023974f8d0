"""The appliance images, built once by their own command."""

import fcntl
import os
import subprocess
from pathlib import Path

import pytest
from framework.paths import ROOT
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
                subprocess.run(
                    [ROOT / "image/cards", name, "--drivers", driver, *words, "--to", image.parent], check=True
                )
        return image

    return made
