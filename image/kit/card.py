"""The cards: disk images in which the program is PID 1. Each is a `system`, with the `loaders` that
start it, on a `disk`."""

import fcntl
import lzma
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from . import disk, loaders, system
from .common import IMAGE, Fault, cache, versions
from .pins import Pinned

#: `REPORT_BYTES` of `image/board/src/limits.rs`.
REPORT_BYTES = 16 << 10
TOOLS = {"sfdisk": "fdisk", "mkfs.vfat": "dosfstools", "mcopy": "mtools",
         "mke2fs": "e2fsprogs", "depmod": "kmod", "dpkg-deb": "dpkg", "zstd": "zstd", "grub-mkimage": "grub-common",
         "dtc": "device-tree-compiler"}


@dataclass(frozen=True)
class Card:
    #: The target of its program.
    target: str
    #: Its kernel's name in `versions.toml`.
    kernel: str
    layout: disk.Layout
    files: Callable[[Pinned, system.System], loaders.Files]
    #: What comes before the first partition.
    front: Callable[[], bytes] = bytes


CARDS = {
    "pi": Card("aarch64", "arm64-backports", disk.PI, loaders.pi_files, loaders.uboot_block),
    "pi-lts": Card("aarch64", "arm64", disk.PI, loaders.pi_files, loaders.uboot_block),
    "x86": Card("x86_64", "amd64", disk.UEFI, loaders.uefi_files, loaders.bios_loader),
    "arm64": Card("aarch64", "arm64", disk.UEFI, loaders.uefi_files),
}


def check_tools():
    missing = [package for tool, package in TOOLS.items() if not shutil.which(tool, path=disk.environment()["PATH"])]
    if missing:
        raise Fault(f"the image needs further tools; as root, run: apt-get install {' '.join(missing)}")


def build(card: Card, program: Path, out: Path, drivers: str = "") -> system.System:
    """Writes an image, with these drivers beside its own. Returns the system in it."""
    pinned = Pinned.of(versions(), card.kernel)
    # What is fetched and unpacked there is everybody's.
    with open(cache() / "cards.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        made = system.build(pinned, program, drivers)
        files, front = card.files(pinned, made), card.front()
    for file in ("pg-witness.json", "pg-witness.example.txt"):
        files[file] = (IMAGE / "card" / file).read_bytes()
    files[disk.FIRST_FILE] = (IMAGE / "card" / disk.FIRST_FILE).read_bytes().ljust(REPORT_BYTES)
    disk.image(out, files, card.layout, front)
    return made


def compress(image: Path) -> Path:
    """Writes `image`.xz, and returns that file."""
    out = image.with_name(f"{image.name}.xz")
    with open(image, "rb") as source, lzma.open(out, "wb") as packed:
        shutil.copyfileobj(source, packed)
    return out
