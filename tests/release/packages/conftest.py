"""What `image/` makes, built by its own scripts and run."""

import functools
import os
import shutil
import subprocess
from pathlib import Path

import pytest
from contract import releases
from release.packages.engine import Engine
from framework.paths import ROOT, pg_witness

from kit.build import trial
from kit.common import target, version


@pytest.fixture(scope="session")
def built(published):
    """A function from a target's name to its program. That for x86_64 is always the
    published one, by `image/build`; the others only with `--published`."""
    @functools.cache
    def build(name):
        if name != "x86_64" and not published:
            return trial(target(name))
        done = subprocess.run([ROOT / "image/build", name], stdout=subprocess.PIPE, text=True, check=True)
        return Path(done.stdout.split()[2])

    return build


@pytest.fixture
def as_witness(built, tmp_path, monkeypatch):
    """Makes the program for a board the witness of this test's clusters, run by qemu
    where it must be. `binary` replaces the one from `image/build`."""
    def use(name, binary=None):
        script = tmp_path / "pg-witness"
        words = [*target(name).runner, binary or built(name)]
        script.write_text(f"#!/bin/sh\nexec {' '.join(map(str, words))} \"$@\"\n")
        script.chmod(0o755)
        monkeypatch.setenv("PG_WITNESS_BIN", str(script))

    return use


@pytest.fixture(scope="session")
def made(tmp_path_factory):
    """A function that makes the packages for some targets, and returns their folder."""
    @functools.cache
    def make(script, *names):
        folder = tmp_path_factory.mktemp(script)
        subprocess.run([ROOT / "image" / script, *names, "--to", folder], check=True)
        return folder

    return make


@pytest.fixture(scope="session")
def today(tmp_path_factory):
    """The package of these sources, with `PG_WITNESS_BIN` or else a program that is not optimized."""
    if "PG_WITNESS_BIN" not in os.environ:
        subprocess.run(["cargo", "build", "--locked", "--quiet"], cwd=ROOT, check=True)
    return releases.package(ROOT, os.path.abspath(pg_witness()), version(), tmp_path_factory.mktemp("today"))


@pytest.fixture(scope="session")
def engine(tmp_path_factory):
    """A real Docker engine of our own."""
    # A socket's path must be short.
    folder = Path(f"/tmp/pgw-docker-{os.getpid()}")
    folder.mkdir()
    try:
        with Engine(folder) as running:
            yield running
    finally:
        shutil.rmtree(folder, ignore_errors=True)
