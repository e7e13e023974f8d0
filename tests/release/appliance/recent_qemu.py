"""A QEMU that emulates the Raspberry Pi 4. Debian 12's is too old, so that of Debian 13 runs with its own libraries."""

import functools
import platform
import subprocess

from kit.common import TARGETS, cache
from kit.debian import Archive, locked, unpack

PROGRAM = "qemu-system-aarch64"


@functools.cache
@locked("qemu")
def command():
    if "raspi4b" in subprocess.check_output([PROGRAM, "-M", "help"], text=True):
        return [PROGRAM]
    root = cache() / "qemu-trixie"
    if not (root / "complete").exists():
        (root / "partial").mkdir(parents=True, exist_ok=True)
        archive = Archive("trixie", TARGETS[platform.machine()].debian)
        archive.update()
        archive.run(
            "apt-get",
            "-qq",
            "-o",
            f"Dir::Cache::archives={root}",
            "install",
            "--download-only",
            "--no-install-recommends",
            "qemu-system-arm",
        )
        for file in root.glob("*.deb"):
            unpack(file, root)
            file.unlink()
        (root / "complete").touch()
    (loader,) = root.glob("usr/lib/*-linux-*/ld-linux*")
    return [loader, "--library-path", loader.parent, root / "usr/bin" / PROGRAM]
