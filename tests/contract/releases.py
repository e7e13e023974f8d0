"""The released commits: their folders here, and their packages."""

import json
import os
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).parent
RELEASES = sorted(file.parent.name for file in HERE.glob("*/surface.json"))
#: Version 0.10.0. Of the earlier releases, only the stored states and cards are recorded.
LATEST = "b9d1c62"

#: What is true of an answer, one short text for each thing that a user may rely on.
Facts = set[str]


def surface(release: str) -> dict[str, dict[str, list[str]]]:
    """What was recorded: for each kind of question, the questions with their facts."""
    return json.loads((HERE / release / "surface.json").read_text())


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
