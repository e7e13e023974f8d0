"""A Debian with a running systemd, in a container, for the tests of the packages, the
unit and the Ansible role. By default it shares this machine's network, so that a cluster reaches it."""

import json
import platform
import shutil
import subprocess
import tempfile

from framework.raft.harness import Witness
from framework import witness
from framework.process import await_that

from kit.common import cache

SUITES = {12: "bookworm", 13: "trixie"}
#: Some packages under test contain a debug binary, which needs this host's glibc.
HOST_RELEASE = int(platform.freedesktop_os_release()["VERSION_ID"])
CONFIG = "/etc/pg-witness/config"
STATE = "/var/lib/pg-witness"


def base(release=12):
    """Debian's smallest system with systemd and Python (for Ansible), as a tar; made once."""
    file = cache() / f"debian-{release}-systemd-python.tar"
    if not file.exists():
        folder = tempfile.mkdtemp(dir=cache())
        try:
            subprocess.run(["debootstrap", "--variant=minbase", "--include=systemd,systemd-sysv,dbus,adduser,python3,python3-apt",
                            SUITES[release], folder], check=True, stdout=subprocess.DEVNULL)
            new = file.with_suffix(".new")
            subprocess.run(["tar", "-C", folder, "-cf", new, "."], check=True)
            new.rename(file)
        finally:
            shutil.rmtree(folder, ignore_errors=True)
    return file


class Debian:
    """One such machine, running. `options`: further ones for `docker run`."""

    def __init__(self, engine, name, *options, network="host", release=HOST_RELEASE):
        self.engine, self.name = engine, name
        image = f"pg-witness-tests:debian-{release}-python"
        if image not in engine("images", "--format", "{{.Repository}}:{{.Tag}}").stdout.split():
            engine("import", base(release), image)
        engine("run", "--detach", "--name", name, "--network", network, "--cgroupns", "host",
               "--cap-add", "SYS_ADMIN", "--cap-add", "SYS_PTRACE", "--security-opt", "seccomp=unconfined",
               "--tmpfs", "/run", "--tmpfs", "/run/lock", "--tmpfs", "/tmp",
               "--volume", "/sys/fs/cgroup:/sys/fs/cgroup:rw", "--env", "container=docker", *options,
               image, "/sbin/init")
        await_that(lambda: self("systemctl", "is-system-running", check=False).stdout.strip()
                   in ("running", "degraded"), 60, "systemd to be up")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.engine("rm", "--force", "--volumes", self.name)

    def __call__(self, *words, check=True):
        return self.engine("exec", self.name, *words, check=check)

    def put(self, file, where):
        self.engine("cp", file, f"{self.name}:{where}")
        return where

    def install(self, deb, check=True):
        """As an administrator does, without a terminal to ask."""
        return self("env", "DEBIAN_FRONTEND=noninteractive", "dpkg", "--install",
                    self.put(deb, f"/root/{deb.name}"), check=check)

    def install_from_archive(self, *packages: str) -> None:
        """Needs the host's network."""
        script = 'apt-get update && apt-get install -y --no-install-recommends -o Dpkg::Options::=--force-unsafe-io "$@"'
        self.engine("exec", "--env", "DEBIAN_FRONTEND=noninteractive", self.name, "sh", "-c", script, "-", *packages, limit_s=900)

    def unit(self, *names):
        """Properties of the service, in order."""
        shown = self("systemctl", "show", "pg-witness", *(f"--property={name}" for name in names)).stdout
        values = dict(line.split("=", 1) for line in shown.splitlines())
        return [values[name] for name in names]

    def journal(self):
        return self("journalctl", "--unit", "pg-witness", "--no-pager", "--output", "cat").stdout


class ServedWitness(Witness):
    """The witness of a cluster, as the package's service."""

    def __init__(self, cluster, debian):
        plain = cluster.witness
        super().__init__(cluster, "served", plain.address, plain.bind, None, "rust", plain.pysyncobj)
        self.debian = debian
        cluster.witness = self
        cluster.members = [self if member is plain else member for member in cluster.members]

    def start(self, password=...):
        password = self.cluster.password if password is ... else password
        file = self.folder / "config"
        witness.configure(file, self.address, self.cluster.partners_of(self), STATE, password, self.bind)
        # A brace in front would be the program's own JSON.
        file.write_text("# As Patroni has it.\n" + file.read_text())
        self.debian.put(file, CONFIG)
        self.debian("chown", "pg-witness:", CONFIG)
        self.debian("systemctl", "start", "pg-witness")
        self.process = Service(self.debian)

    def output(self):
        return self.debian.journal()


class Service:
    """Behaves like a `rig.process.Process`."""

    def __init__(self, debian):
        self.debian = debian

    def pid(self):
        return int(self.debian.unit("MainPID")[0])

    def alive(self):
        return self.debian.unit("ActiveState")[0] == "active"

    @property
    def exit_status(self):
        return json.dumps(self.debian.unit("Result", "ExecMainStatus"))

    def kill(self):
        """The crash of the process; systemd is not to mend it here."""
        self.debian("systemctl", "kill", "--signal=KILL", "pg-witness", check=False)
        self.debian("systemctl", "stop", "pg-witness")

    def terminate(self):
        self.debian("systemctl", "stop", "pg-witness")

    def pause(self):
        self.debian("systemctl", "kill", "--signal=STOP", "pg-witness")

    def resume(self):
        self.debian("systemctl", "kill", "--signal=CONT", "pg-witness")
