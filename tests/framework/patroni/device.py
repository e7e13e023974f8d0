"""A block device that can be slow, hang, and drop unsynced data in a power cut.

It is a loop device whose file in memory is served by a FUSE process, bindfs. Stopping that process blocks all I/O
below the page cache, and killing it discards everything that the file system has not yet written. The process ends
with the test, and so does a hang."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from framework.process import Process, await_that

from .disk import IMAGE, MKFS, SIZE, Disk
from .host import DATABASE_DISK, Host

_NAME = Path(IMAGE).name


class Device(Disk):
    """`scratch` is a new directory. `bytes_per_s` limits the writes."""

    def __init__(
        self,
        host: Host,
        scratch: Path,
        also: tuple[str, ...] = (),
        path: str = DATABASE_DISK,
        bytes_per_s: int | None = None,
    ) -> None:
        self._stored, self._served, self._log = scratch / "stored", scratch / "served", scratch / "log"
        self._options = [f"--write-rate={bytes_per_s}"] if bytes_per_s else []
        self._server: Process | None = None
        for directory in (self._stored, self._served):
            directory.mkdir(parents=True)
        # As the last process of the host's namespace, bindfs would unmount the file system, and wait for itself.
        self._holder = Process(
            [
                "unshare",
                "--mount",
                "--propagation",
                "slave",
                "sh",
                "-ec",
                'mount -t tmpfs tmpfs "$0"; echo mounted; exec sleep infinity',
                self._stored,
            ],
            self._log,
        )
        await_that(lambda: "mounted\n" in self._log.read_text(), 60, self._log.read_text)
        self._enter = ["nsenter", "--target", str(self._holder.pid), "--mount"]
        super().__init__(host, also, path)

    def close(self) -> None:
        if self._server:
            self._server.kill()
        self._holder.kill()

    @contextmanager
    def hung(self) -> Iterator[None]:
        """Blocks every sync and every uncached read until the end of the `with`. Writes to the page cache continue."""
        assert self._server
        self._server.pause()
        try:
            yield
        finally:
            self._server.resume()

    @contextmanager
    def without_power(self) -> Iterator[None]:
        """Drops unsynced data. All processes that use the device must end within the `with`."""
        assert self._server
        self._server.kill()
        self._server = None
        yield
        self._run("umount", "--lazy", "--no-canonicalize", self._served)
        self.remount()

    def _format(self) -> None:
        self._run(*MKFS.split(), self._stored / _NAME, SIZE)

    def _attach(self) -> None:
        image = self._served / _NAME
        if not self._server:
            self._server = Process(
                [*self._enter, "bindfs", "-f", *self._options, self._stored, self._served], self._log
            )
            await_that(Path(f"/proc/{self._holder.pid}/root{image}").exists, 60, self._log.read_text)
        device = self._run("/usr/sbin/losetup", "--find", "--show", image)
        try:
            self._host.shell(f"mount --mkdir -o noinit_itable {device} {self._path}")
        finally:
            # The kernel defers this until the file system is unmounted.
            self._run("/usr/sbin/losetup", "--detach", device)

    def _run(self, *argv: str | Path) -> str:
        return subprocess.check_output([*self._enter, *argv], text=True).strip()
