"""A disk image, made in a plain file, without root, loop devices or mounts; the same source gives the
same bytes. Its layout (MBR):

    Pi          others
    1 MiB       1 MiB       boot     FAT32 "PGWITNESS"    systems, pg-witness.json
    41 MiB      65 MiB      data     ext4 "pgw-data"      the state, and what is sent to the board
    105 MiB                 reserve  FAT32 "PGW-RESERVE"  40 MiB for the second system
    106 MiB     129 MiB     the end of the image

A boot loader may keep something in front of the first partition. Where GRUB starts the board, the boot
partition has room for two systems (`image/board/src/system.rs`). On a Pi the second one has a partition
of its own, of which the image has only the beginning, with the empty file system. The rest of a card
stays unused. The data partition never grows; the state of a cluster takes two megabytes."""

import functools
import os
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

from .common import run


@dataclass(frozen=True)
class Layout:
    """The boot partition: its type and size."""

    kind: str
    boot_mib: int


PI = Layout("c", 40)
UEFI = Layout("ef", 64)

#: image/board/src/disks.rs knows it.
DATA_MIB = 64

#: The Pi's partition for a second system: its label, and how much of it an empty file system takes.
RESERVE = "PGW-RESERVE"
#: PID 1 looks for this file's sectors at the start of the boot partition.
FIRST_FILE = "report.txt"
RESERVE_MIB = 1

#: Where the disk's number and the partition table begin, in the first sector.
TABLE_AT = 440

#: The owner of the data partition's root; image/board/src/mounts.rs has the same.
WITNESS = 1000

#: 2026-01-01, for every time stamp inside.
EPOCH = "1767225600"

ENVIRONMENT = {"SOURCE_DATE_EPOCH": EPOCH, "E2FSPROGS_FAKE_TIME": EPOCH, "TZ": "UTC",
               "MTOOLS_SKIP_CHECK": "1", "LC_ALL": "C"}


def environment():
    """For the tools of file systems: what they make depends on nothing here."""
    path = os.environ["PATH"] + ":/usr/sbin:/sbin"
    return {**os.environ, **ENVIRONMENT, "PATH": path}


@functools.cache
def data_partition():
    """The bytes of the data partition, empty."""
    number = "50475749-0000-4000-8000-00000000000"
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "data")
        run("mke2fs", "-q", "-F", "-t", "ext4", "-L", "pgw-data", "-U", f"{number}1", "-m", "0",
            "-E", f"hash_seed={number}2,root_owner={WITNESS}:{WITNESS},lazy_itable_init=0,"
                  f"lazy_journal_init=0",
            "-J", "size=4", file, f"{DATA_MIB}M", env=environment(), stdout=subprocess.DEVNULL)
        return file.read_bytes().ljust(DATA_MIB << 20, b"\0")


def format_fat(image, at_mib, size_mib, label):
    """Makes an empty FAT32 in a disk image."""
    # One sector a cluster, or forty megabytes were too few for FAT32.
    run("mkfs.vfat", "-F", "32", "-s", "1", "-n", label, "--invariant", f"--offset={at_mib * 2048}",
        image, size_mib * 1024, env=environment(), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def image(out, files, layout, loader=b""):
    """Writes a disk image. `loader`: what comes before the first partition."""
    mib = 1 << 20
    assert len(loader) <= mib, f"the boot loader takes {len(loader)} bytes"
    out.unlink(missing_ok=True)
    second = 1 + layout.boot_mib
    end = second + DATA_MIB
    with open(out, "wb") as stream:
        stream.truncate((end + layout.boot_mib) * mib)
    table = ("label: dos\nlabel-id: 0x50475749\nunit: sectors\n"
             f"start=2048, size={layout.boot_mib * 2048}, type={layout.kind}, bootable\n"
             f"start={second * 2048}, size={DATA_MIB * 2048}, type=83\n")
    if layout is PI:
        table += f"start={end * 2048}, size={layout.boot_mib * 2048}, type={layout.kind}\n"
    quiet = {"env": environment(), "stdout": subprocess.DEVNULL}
    run("sfdisk", "-q", out, input=table, text=True, **quiet)
    if layout is PI:
        format_fat(out, end, layout.boot_mib, RESERVE)
        end += RESERVE_MIB
    os.truncate(out, end * mib)
    format_fat(out, 1, layout.boot_mib, "PGWITNESS")
    with tempfile.TemporaryDirectory() as folder:
        for name, data in sorted(files.items()):
            file = Path(folder, name)
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(data)
        for path in sorted(Path(folder).rglob("*"), key=lambda it: (it.name != FIRST_FILE, it)):
            name = path.relative_to(folder)
            os.utime(path, (int(EPOCH), int(EPOCH)))
            if path.is_dir():
                run("mmd", "-i", f"{out}@@1M", f"::/{name}", **quiet)
            else:
                run("mcopy", "-m", "-i", f"{out}@@1M", path, f"::/{name}", **quiet)
    with open(out, "r+b") as stream:
        stream.write(loader[:TABLE_AT])
        stream.seek(512)
        stream.write(loader[512:])
        stream.seek(second * mib)
        stream.write(data_partition())
