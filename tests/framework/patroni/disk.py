"""A real file system for a data node, which can hang, fill up or become read-only.

The file system is ext4 on a loop device that is backed by memory, and is mounted only in the host's own mount
namespace. No fault can reach another file system, and a hang ends even if the test is killed."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .host import DATABASE_DISK, Host

IMAGE, FILLER = "/var/lib/disk.img", f"{DATABASE_DISK}/filler"
#: The generated configuration keeps 1 GB of WAL. The image is sparse.
SIZE = "4G"
MKFS = "/usr/sbin/mkfs.ext4 -q -m 0 -e remount-ro -J size=16 -E lazy_itable_init=1"
HANG_LIMIT_S = 300

#: $1: the file system. $2: the time limit. The end of the input ends the hang.
_FREEZE = """trap '' HUP INT TERM PIPE
/usr/sbin/fsfreeze --freeze "$1" || exit
echo frozen; timeout -s KILL "$2" cat; /usr/sbin/fsfreeze --unfreeze "$1" """


class Disk:
    """Holds PostgreSQL's directory. `also`: further directories on it, such as that of pg-witness."""

    def __init__(self, host: Host, also: tuple[str, ...] = (), path: str = DATABASE_DISK) -> None:
        self._host, self._also, self._path = host, also, path
        self._format()
        self._mount()

    def close(self) -> None:
        """The file system disappears with its host."""

    @contextmanager
    def without_power(self) -> Iterator[None]:
        """Keeps unsynced data, unlike a `Device`."""
        yield

    def _format(self) -> None:
        self._host.shell(f"{MKFS} {IMAGE} {SIZE}")

    def _attach(self) -> None:
        self._host.shell(f"mount -o loop,noinit_itable,discard {IMAGE} {self._path}")

    def _mount(self) -> None:
        self._attach()
        self._host.shell(f"chown postgres: {self._path}")
        for directory in self._also:
            own = f"{self._path}/{Path(directory).name}"
            self._host.shell(f"mkdir -p {own} {directory} && mount --bind {own} {directory}")

    @contextmanager
    def hung(self) -> Iterator[None]:
        """Blocks every write, uninterruptibly, until the end of the `with` or for `HANG_LIMIT_S`."""
        root = self._open_root()
        try:
            # Not a `Process`: it must outlive a test that is killed, in order to end the hang.
            freezer = subprocess.Popen(
                ["sh", "-c", _FREEZE, "sh", f"/proc/self/fd/{root}", str(HANG_LIMIT_S)],
                pass_fds=[root],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                start_new_session=True,
            )
        finally:
            os.close(root)
        with freezer:
            assert freezer.stdout and freezer.stdout.readline() == b"frozen\n", "fsfreeze failed"
            yield

    @contextmanager
    def full(self) -> Iterator[None]:
        """Leaves no free block until the end of the `with`."""
        os.close(self._open_root())
        # ext4 releases reserved blocks after a failed allocation and after a sync.
        self._host.shell(
            f"fallocate -l {SIZE} {FILLER}; for n in 1 2; do cat /dev/zero >{FILLER}$n; sync -f {FILLER}; done",
            check=False,
        )
        try:
            yield
        finally:
            self._host.shell(f"rm {FILLER}*")

    def fail(self) -> None:
        """Makes the file system read-only, as an I/O error does, until `remount`."""
        os.close(self._open_root())
        self._host.shell(f"mount -o remount,abort {self._path}")

    def remount(self) -> None:
        """Repairs a failed file system. No process may be using it."""
        self._host.shell(f"umount {' '.join(self._also)} {self._path}")
        self._mount()

    def _open_root(self) -> int:
        """Returns a descriptor of the file system's root, after checking that it is on this disk's image."""
        root = os.open(self._host.path(self._path), os.O_RDONLY | os.O_DIRECTORY)
        device = os.fstat(root).st_dev
        backing = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file")
        assert backing.exists() and backing.read_text().strip().endswith(Path(IMAGE).name), (
            f"{self._path} is not on {IMAGE}"
        )
        return root
