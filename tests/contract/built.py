"""The sources and programs of released commits, made once and kept in `kit.common.cache`."""

import fcntl
import filecmp
import os
import platform
import shutil
import sys
import tempfile
import tomllib
from collections.abc import Callable
from pathlib import Path

from kit import clang, rust
from kit.common import ROOT, TARGETS, Fault, cache, output, run, target_dir
from kit.debian import pinned


def source(commit: str) -> Path:
    """The files of a commit."""
    return _once(f"{commit}-source", lambda to: _unpack(commit, to))


def program(commit: str) -> Path:
    """The program of a commit, without optimization."""
    return _once(f"{commit}-program", lambda to: _compile(commit, to)) / "pg-witness"


def card(commit: str) -> Path:
    """The image for a Raspberry Pi, by the commit's own tools, with its program for tests."""
    script = "from kit import build, common; print(build.trial(common.target('aarch64')))"

    def make(to: Path) -> None:
        _fetch_pins(commit)
        rust.add_targets([TARGETS["aarch64"]])
        with tempfile.TemporaryDirectory(dir=to) as scratch:
            # Older tools get a cache of their own, and share only the downloads.
            Path(scratch, "debs").symlink_to(cache() / "debs")
            variables = {"PYTHONPATH": "", "PG_WITNESS_CACHE": scratch, "CARGO_TARGET_DIR": f"{scratch}/target"}
            own = {"cwd": source(commit) / "image", "env": os.environ | variables}
            run("./cards", "pi", "--program", output(sys.executable, "-c", script, **own).strip(), "--to", to, **own)

    return _once(f"{commit}-card", make) / "pg-witness-pi.img"


def _fetch_pins(commit: str) -> None:
    """Caches the Debian packages for a commit's ARM images. Older tools cannot use the snapshot archive."""
    for package, pin in tomllib.loads((source(commit) / "image/versions.toml").read_text())["deb"].items():
        arch = TARGETS[platform.machine()].debian if package in clang.PACKAGES else "arm64"
        if pin["sha256"].keys() & {arch, "all"}:
            pinned(package, arch, pin)


def _once(name: str, make: Callable[[Path], None]) -> Path:
    """A folder that `make` has filled. It is whole or absent, whoever else wants it."""
    folder = cache() / "releases" / name
    folder.parent.mkdir(exist_ok=True)
    with open(f"{folder}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            with tempfile.TemporaryDirectory(dir=folder.parent) as new:
                make(Path(new))
                os.rename(new, folder)
    return folder


def _unpack(commit: str, to: Path) -> None:
    try:
        archive = run("git", "archive", commit, cwd=ROOT, capture_output=True)
    except Fault:
        raise Fault(f"the released commit {commit} is not in {ROOT}: this test needs a git clone with its history; "
                    "in a shallow one, run `git fetch --unshallow`") from None
    run("tar", "-x", "-C", to, input=archive.stdout)


def _compile(commit: str, to: Path) -> None:
    """Builds in a copy of the checkout's compiled dependencies. In their own folder cargo would replace the
    program under test."""
    # Not in the cache, which may be within the checkout, and so in its workspace.
    with tempfile.TemporaryDirectory() as name:
        tree = Path(name)
        _unpack(commit, tree)
        # cargo compares times: only what equals the checkout's file may count as compiled.
        for file in filter(Path.is_file, tree.rglob("*")):
            ours = ROOT / file.relative_to(tree)
            if ours.is_file() and filecmp.cmp(file, ours, shallow=False):
                shutil.copystat(ours, file)
            else:
                file.touch()
        if (compiled := target_dir() / "debug").is_dir():
            shutil.copytree(compiled, tree / "target/debug", ignore=_not_of_dependencies)
        run("cargo", "build", "--locked", "--quiet", "--target-dir", "target", "--config", "profile.dev.debug=false",
            cwd=tree)
        shutil.move(tree / "target/debug/pg-witness", to)


def _not_of_dependencies(folder: str, names: list[str]) -> list[str]:
    """Our own crate, and the programs of tests."""
    return [name for name in names if name in ("incremental", "examples") or "witness" in name
            or (folder.endswith("/deps") and "." not in name)]
