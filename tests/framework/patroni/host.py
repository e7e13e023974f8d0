"""The file system of one host: a mount namespace, so that each machine has its own /etc/patroni/config.yml,
/var/lib/postgresql and installed programs. It is kept in memory and survives a power cut of the machine."""

import contextlib
import subprocess
from pathlib import Path
from typing import Self

from framework import paths
from framework.network import Machine
from framework.process import Process, await_that

PATRONI_CONFIG, WITNESS_CONFIG = "/etc/patroni/config.yml", "/etc/pg-witness/config"
DATABASE_DISK, ARCHIVE = "/var/lib/postgresql", "/var/lib/wal-archive"
SCOPE = "stereo"
#: It has the default file of patronictl, which a server's script creates.
ROOT_HOME = "/etc/root-home"
DATA_DIR, STORE_DIR, RAFT_DIR = f"{DATABASE_DISK}/patroni/{SCOPE}", "/var/lib/pg-witness", f"{DATABASE_DISK}/raft"

#: Makes /etc writable in memory. $1: an empty directory.
#: An overlay hides the mounts below /etc, such as a container's /etc/hosts, so their contents are copied into it.
OVERLAY_ETC = """mount -t tmpfs -o mode=755 tmpfs "$1"; mkdir "$1/etc" "$1/work"
findmnt --list --noheadings --output TARGET | while read -r it; do
    case $it in /etc/*) [ ! -e "$it" ] || cp -a --parents "$it" "$1" ;; esac
done
mount -t overlay -o "lowerdir=/etc,upperdir=$1/etc,workdir=$1/work" overlay /etc"""


def with_memory(megabytes: int, file: str) -> str:
    """Returns the command that makes a host report this much memory, through a new `file`."""
    return f'sed "1s/[0-9][0-9]*/{megabytes << 10}/" /proc/meminfo > "{file}"; mount --bind "{file}" /proc/meminfo'


#: $1: an empty directory. $2: Patroni's bin directory. $3: pg-witness.
_MOUNT = f"""set -e; umask 022
{OVERLAY_ETC}
mkdir "$1/bin"
ln -s "$2/patroni" "$2/patronictl" "$2/patroni_raft_controller" "$1/bin"; [ ! -e "$3" ] || install "$3" "$1/bin/pg-witness"
mount --bind "$1/bin" /usr/local/bin
mount -t tmpfs -o mode=755 tmpfs /var/lib
mount -t tmpfs tmpfs /dev/shm
mkdir -p /etc/patroni /etc/pg-witness /run/postgresql {DATABASE_DISK} {ARCHIVE}
mount -t tmpfs -o mode=755,size=8g tmpfs {DATABASE_DISK}
mount -t tmpfs -o mode=755 tmpfs /run/postgresql
{with_memory(1024, "$1/meminfo")}
chown postgres: {DATABASE_DISK} /run/postgresql
mkdir -p {ROOT_HOME}/.config/patroni; ln -s {PATRONI_CONFIG} {ROOT_HOME}/.config/patroni/patronictl.yaml
echo mounted; exec sleep infinity"""


class Host:
    """Until `close`, every program that is started on `machine` sees this file system."""

    def __init__(self, machine: Machine, folder: Path, patroni: str) -> None:
        self._machine, self._enter = machine, machine.enter
        scratch, log = folder / "mounts", folder / "mounts.log"
        scratch.mkdir(exist_ok=True)
        log.write_text("")
        self._holder = Process(
            [
                "unshare",
                "--mount",
                "--ipc",
                "--propagation",
                "slave",
                "sh",
                "-c",
                _MOUNT,
                "sh",
                scratch,
                paths.venv(patroni) / "bin",
                Path(paths.pg_witness()).resolve(),
            ],
            log,
        )
        await_that(lambda: "mounted\n" in log.read_text() or not self._holder.alive(), 60, log.read_text)
        assert self._holder.alive(), log.read_text()
        machine.enter = [
            "nsenter",
            "--target",
            str(self._holder.pid),
            "--mount",
            "--ipc",
            f"--net=/run/netns/{machine.namespace}",
        ]

    def close(self) -> None:
        self._machine.enter = self._enter
        self._holder.kill()

    def path(self, path: str) -> Path:
        """Returns the path by which the test reaches a file of this host."""
        return Path(f"/proc/{self._holder.pid}/root{path}")

    def install(self, path: str, text: str, owner: str = "root", mode: str = "600") -> None:
        self._machine.run("install", "-o", owner, "-m", mode, "/dev/stdin", path, input=text, text=True)

    def shell(self, command: str, check: bool = True, limit_s: float = 120) -> subprocess.CompletedProcess[str]:
        """Runs `command` as root, with no environment variable except PATH and HOME, and with no input."""
        return self._machine.run(
            "env",
            "-i",
            "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            f"HOME={ROOT_HOME}",
            "sh",
            "-c",
            command,
            check=check,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=limit_s,
        )


class LimitedDisk:
    """Limits the size of a host's /var/lib until the end of the `with`. PostgreSQL has a separate disk."""

    def __init__(self, host: Host, size_bytes: int) -> None:
        self._host, self._size_bytes = host, size_bytes
        self._filler = host.path("/var/lib/filler")

    def __enter__(self) -> Self:
        self._host.shell(f"mount -o remount,size={self._size_bytes} /var/lib")
        return self

    def __exit__(self, *_: object) -> None:
        self.free()
        self._host.shell("mount -o remount,size=50% /var/lib")

    def fill(self) -> None:
        with contextlib.suppress(OSError):
            self._filler.write_bytes(bytes(self._size_bytes))

    def free(self) -> None:
        self._filler.unlink(missing_ok=True)
