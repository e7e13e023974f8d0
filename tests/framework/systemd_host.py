"""A Debian 13 host with systemd and sshd, in a container of systemd-nspawn on a machine of `network.py`.

A power cut ends its processes and its link at once, but loses nothing that the kernel has yet to write."""

import contextlib
import fcntl
import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Self

from kit.common import cache

from .network import Machine
from .process import Process, await_that

#: The account that has sudo, as on a cloud image.
ADMIN = "admin"
PACKAGES = "systemd,systemd-sysv,dbus,libpam-systemd,adduser,openssh-server,sudo,iproute2,ca-certificates"
UPLINK = "192.168.77"
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"
#: The hierarchies in which systemd tracks its services, on a system with either layout.
CGROUPS = [
    it
    for it in map(Path, ("/sys/fs/cgroup", "/sys/fs/cgroup/unified", "/sys/fs/cgroup/systemd"))
    if (it / "cgroup.procs").exists()
]

Done = subprocess.CompletedProcess[str]


@contextlib.contextmanager
def _cached(name: str) -> Iterator[Path | None]:
    """Yields a directory to fill, or None if the cache has it."""
    with open(cache() / f"{name}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        new = cache() / f"{name}.new"
        if (cache() / name).exists():
            yield None
            return
        shutil.rmtree(new, ignore_errors=True)
        yield new
        new.rename(cache() / name)


def empty_system() -> Path:
    """Returns the files of a minimal installation."""
    with _cached("debian-13-sshd") as new:
        if new:
            command = ["debootstrap", "--variant=minbase", f"--include={PACKAGES}", "trixie", str(new)]
            subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return cache() / "debian-13-sshd"


def system_with(*packages: str) -> Path:
    """Returns the files of that installation with these packages, and no database. It saves a test the downloads."""
    name = "-".join(["debian-13-sshd", *packages])
    with _cached(name) as new:
        if new:
            subprocess.run(["cp", "-a", empty_system(), new], check=True)
            script = """mkdir -p /etc/postgresql-common/createcluster.d
                echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.d/patroni.conf
                apt-get update && apt-get install -y --no-install-recommends "$@" && apt-get clean"""
            subprocess.run(
                ["systemd-nspawn", "-qD", str(new), "--register=no", "--keep-unit", "--pipe"]
                + ["--setenv=DEBIAN_FRONTEND=noninteractive", "sh", "-ec", script, "-", *packages],
                check=True,
                stdout=subprocess.DEVNULL,
            )
    return cache() / name


class SystemdHost:
    """`binds` has the arguments of systemd-nspawn that mount directories of this machine."""

    def __init__(self, machine: Machine, folder: Path, system: Path, binds: Sequence[str] = ()) -> None:
        self.machine, self.name, self.address = machine, machine.name, machine.address
        self.folder, self.root = folder, folder / "root"
        self._system, self._binds = system, binds
        self._container: Process | None = None
        self._router: Process | None = None
        self._init = ""

    def __enter__(self) -> Self:
        for name in ("changes", "work", "root"):
            (self.folder / name).mkdir(parents=True)
        # Without the option volatile, each sync in the host would write everything that this machine has pending.
        layers = f"lowerdir={self._system},upperdir={self.folder}/changes,workdir={self.folder}/work,volatile"
        subprocess.run(["mount", "-t", "overlay", "-o", layers, "overlay", self.root], check=True)
        self.write("/etc/hostname", f"{self.name}\n")
        self.write("/etc/hosts", f"127.0.0.1 localhost\n127.0.1.1 {self.name}\n")
        self.write("/etc/resolv.conf", f"nameserver {UPLINK}.3\n")
        self.write(f"/etc/sudoers.d/{ADMIN}", f"{ADMIN} ALL=(ALL) NOPASSWD: ALL\n")
        self.write("/etc/machine-id", "")
        self._router = Process(
            ["slirp4netns", "--configure", "--disable-host-loopback", f"--cidr={UPLINK}.0/24", "--mtu=65520"]
            + ["--netns-type=path", f"/run/netns/{self.machine.namespace}", "uplink"],
            self.folder / "uplink.log",
        )
        self.power_on()
        self.run(f"useradd -m {ADMIN}; rm /etc/ssh/ssh_host_*; ssh-keygen -A; systemctl restart ssh")
        return self

    def __exit__(self, *_: object) -> None:
        if self.is_on:
            (self.folder.parent / f"{self.name}.journal").write_text(self.run("journalctl -o short-precise"))
        self.cut_power()
        if self._router:
            self._router.kill()
        subprocess.run(["umount", "--lazy", self.root], check=False)
        shutil.rmtree(self.folder, ignore_errors=True)

    def __repr__(self) -> str:
        return self.name

    @property
    def is_on(self) -> bool:
        return self._container is not None

    def power_on(self) -> None:
        groups = [it / self.machine.namespace for it in CGROUPS]
        for group in groups:
            group.mkdir()
        self.machine.plug()
        self._container = container = Process(
            ["sh", "-ec", "".join(f"echo $$ > {it}/cgroup.procs; " for it in groups) + 'exec "$@"', "-"]
            + ["systemd-nspawn", "--boot", "-D", self.root, "--register=no", "--keep-unit", "--console=passive"]
            + [f"--machine={self.machine.namespace}", f"--hostname={self.name}", "--resolv-conf=off"]
            + ["--link-journal=no", f"--network-namespace-path=/run/netns/{self.machine.namespace}", *self._binds],
            self.folder / "container.log",
            env={"SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1", "SYSTEMD_NSPAWN_LOCK": "0"},
        )

        def has_booted() -> bool:
            children = Path(f"/proc/{container.pid}/task/{container.pid}/children").read_text().split()
            self._init = children[-1] if children else "0"
            return self.attempt("[ -d /run/systemd/system ] && systemctl is-active -q ssh").returncode == 0

        await_that(has_booted, 120, lambda: f"{self} to boot: {container.log.read_text()}", every_s=0.5)
        # These settings belong to the host's own network namespace.
        self.run("mount --bind /proc/sys/net /proc/sys/net && mount -o remount,bind,rw /proc/sys/net")

    def cut_power(self) -> None:
        if not self._container:
            return
        self.machine.crash()
        self._container.kill()
        self._container = None
        groups = [it / self.machine.namespace for it in CGROUPS]
        removal = ["find", *groups, "-depth", "-type", "d", "-delete"]
        await_that(
            lambda: subprocess.run(removal, capture_output=True, check=False) and not any(map(Path.exists, groups)),
            30,
            f"the processes of {self} to end",
        )
        for state in Path("/run/systemd/nspawn").glob(f"*/{self.machine.namespace}"):
            subprocess.run(["umount", "--quiet", state], check=False)
            shutil.rmtree(state, ignore_errors=True)

    def start(self, script: str, user: str = "root") -> subprocess.Popen[str]:
        """Starts a shell in that account's home directory. Its errors are part of its output."""
        home = "/root" if user == "root" else f"/home/{user}"
        return subprocess.Popen(
            ["nsenter", "--target", self._init, "--all", "setpriv", f"--reuid={user}", f"--regid={user}"]
            + ["--init-groups", "env", "--default-signal=INT", "-C", home, "sh", "-ec", script],
            env={"PATH": PATH, "HOME": home, "LANG": "C.UTF-8", "DEBIAN_FRONTEND": "noninteractive"},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            start_new_session=True,
        )

    def attempt(self, script: str, user: str = "root") -> Done:
        with self.start(script, user) as shell:
            output = shell.communicate()[0]
        return Done(script, shell.returncode, output)

    def run(self, script: str, user: str = "root") -> str:
        done = self.attempt(script, user)
        assert done.returncode == 0, f"on {self}, exit status {done.returncode}: {script}\n{done.stdout}"
        return done.stdout.strip()

    def path(self, file: str) -> Path:
        return self.root / file.lstrip("/")

    def write(self, file: str, text: str, user: str | None = None) -> None:
        self.path(file).parent.mkdir(parents=True, exist_ok=True)
        self.path(file).unlink(missing_ok=True)
        self.path(file).write_text(text)
        if user:
            self.run(f"chown {user}: {os.path.dirname(file)} {file}; chmod 600 {file}")
