"""The released commits: their folders here, and their sources, programs and packages."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from rig.paths import ROOT

from kit.common import cache

HERE = Path(__file__).parent
RELEASES = sorted(file.parent.name for file in HERE.glob("*/surface.json"))

#: What is true of an answer, one short text for each thing that a user may rely on.
Facts = set[str]


def surface(release: str) -> dict[str, dict[str, list[str]]]:
    """What was recorded: for each kind of question, the questions with their facts."""
    return json.loads((HERE / release / "surface.json").read_text())


def source(commit: str) -> Path:
    """The files of a commit, unpacked once."""
    tree = cache() / "releases" / commit
    if not (tree / "Cargo.toml").exists():
        tree.mkdir(parents=True, exist_ok=True)
        archive = subprocess.run(["git", "archive", commit], cwd=ROOT, check=True, stdout=subprocess.PIPE)
        subprocess.run(["tar", "-x", "-C", tree], input=archive.stdout, check=True)
    return tree


def program(commit: str) -> Path:
    """The program of a commit, built once, without optimization."""
    tree = source(commit)
    if not (tree / "pg-witness").exists():
        target = tree.parent / "target"
        subprocess.run(["cargo", "build", "--locked", "--quiet"], cwd=tree, check=True,
                       env={**os.environ, "CARGO_TARGET_DIR": str(target)})
        shutil.move(target / "debug/pg-witness", tree)
    return tree / "pg-witness"


def package(tree: Path, binary: Path | str, version: str, to: Path) -> Path:
    """The Debian package as the sources in `tree` make it, but not compressed."""
    script = ("import pathlib, sys; from kit import deb; deb.COMPRESSION = ['-Znone']; _, binary, version, to = sys.argv;"
              "print(deb.package(pathlib.Path(binary).read_bytes(), 'amd64', version, '', 0, pathlib.Path(to)))")
    made = subprocess.run([sys.executable, "-B", "-c", script, binary, version, to], cwd=tree / "image",
                          env={**os.environ, "PYTHONPATH": ""}, check=True, stdout=subprocess.PIPE, text=True)
    return Path(made.stdout.strip())


def installed(tree: Path, folder: Path) -> Facts:
    """The files that the package of these sources installs."""
    listed = subprocess.run(["dpkg-deb", "--contents", package(tree, os.devnull, "1", folder)],
                            check=True, stdout=subprocess.PIPE, text=True)
    return {line.split()[5].removeprefix(".") for line in listed.stdout.splitlines() if not line.startswith("d")}
