"""Packages of any Debian release and architecture, by an apt root of our own:
apt's signature checks hold, and this machine's configuration stays as it is. The
mirror and the keys are those that apt has been given here.

What is pinned in `versions.toml` is fetched once and kept."""

import contextlib
import fcntl
import functools
import os
import re
from collections.abc import Iterator
from email import message_from_string
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any, NamedTuple

from . import snapshot
from .common import Fault, cache, output, run, say, sha256, versions

KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"


@functools.cache
def mirror(archive="debian"):
    """The mirror of one of Debian's archives that apt uses here, and its `Signed-By`. None if it has none."""
    listed = output("apt-get", "indextargets", "--no-release-info", "--format", "$(SITE)\t$(SOURCESENTRY)",
                    "Created-By: Packages", "Component: main").splitlines()
    for line in listed:
        site, _, entry = line.partition("\t")
        if any(uri.rstrip("/").endswith(f"/{archive}") for uri in uris(site)):
            return site, signed_by(entry) or KEYRING
    return None


def uris(site: str) -> list[str]:
    """Returns the URIs that a source stands for. Debian's cloud images list theirs in a file."""
    scheme, _, file = site.partition(":")
    if scheme != "mirror+file":
        return [site]
    try:
        return re.findall(r"(?m)^[^#\s]+", Path(file).read_text())
    except OSError:
        return []


def signed_by(entry):
    """The key of one source: of the one-line form, or of a stanza (`FILE:NUMBER`)."""
    file, _, number = entry.rpartition(":")
    try:
        text = Path(file).read_text()
    except OSError:
        return None
    if file.endswith(".sources"):
        stanzas = [s for s in re.split(r"\n\s*\n", text) if re.search(r"^URIs:", s, re.M)]
        text = stanzas[int(number) - 1] if int(number) <= len(stanzas) else ""
        found = re.search(r"^Signed-By:[ \t]*(/\S+)", text, re.M | re.I)
    else:
        lines = text.splitlines()
        text = lines[int(number) - 1] if int(number) <= len(lines) else ""
        found = re.search(r"signed-by=(/[^\s\]]+)", text, re.I)
    return found and found.group(1)


class Archive:
    """One release of Debian for one architecture."""

    def __init__(self, suite, arch):
        self.suite, self.arch = suite, arch
        self.root = cache() / "apt" / f"{suite}-{arch}"

    def sources(self):
        """The mirror of each suite. A stable release has its security updates in an archive of their own."""
        if not mirror():
            raise Fault("apt has no source for Debian's archive (one whose URI ends in /debian); "
                        "add one, or build on Debian, for example in the container buildpack-deps:bookworm-scm")
        if self.suite == "sid" or self.suite.endswith("-backports"):
            return {self.suite: mirror()}
        if not mirror("debian-security"):
            say("warning: apt has no source for Debian's security updates (its URI ends in /debian-security)")
            return {self.suite: mirror()}
        return {self.suite: mirror(), f"{self.suite}-security": mirror("debian-security")}

    def options(self):
        root = self.root
        for folder in ("state/lists/partial", "cache/archives/partial", "etc"):
            (root / folder).mkdir(parents=True, exist_ok=True)
        (root / "state/status").touch()
        (root / "etc/sources.list").write_text("".join(
            f"deb [signed-by={key} arch={self.arch}] {site} {suite} main non-free-firmware\n"
            for suite, (site, key) in self.sources().items()))
        settings = {
            "APT::Architecture": self.arch, "APT::Architectures": self.arch,
            "Dir::State": root / "state", "Dir::State::status": root / "state/status",
            "Dir::Cache": root / "cache", "Dir::Etc::sourcelist": root / "etc/sources.list",
            "Dir::Etc::sourceparts": "-", "APT::Sandbox::User": "root",
            "Acquire::Languages": "none", "Acquire::Retries": "3",
        }
        return [word for key, value in settings.items() for word in ("-o", f"{key}={value}")]

    def run(self, program: str, *arguments: str, **options: Any) -> CompletedProcess[str]:
        """Runs one of apt's programs. It holds a lock, because apt fails instead of waiting for its own."""
        with locked(f"apt-{self.suite}-{self.arch}"):
            return run(program, *self.options(), *arguments, **options)

    def update(self):
        self.run("apt-get", "-qq", "update")

    def download(self, package, version, folder):
        """Fetches one package, of the newest version if `version` is None. Raises Fault if the
        archive does not have it any more."""
        wanted = f"{package}={version}" if version else package
        self.run("apt-get", "-qq", "download", wanted, cwd=folder, capture_output=True, text=True)


class Offer(NamedTuple):
    """A package as the signed index of its suite has it."""

    version: str
    sha256: str
    depends: str


@functools.cache
def _updated(suite: str, arch: str) -> Archive:
    archive = Archive(suite, arch)
    # Else an index that cannot be fetched is a warning, and the old one is used.
    archive.run("apt-get", "-qq", "--error-on=any", "update", capture_output=True, text=True)
    return archive


def newest(package: str, suite: str, arch: str) -> Offer:
    """Raises Fault if the suite has no such package."""
    told = _updated(suite, arch).run("apt-cache", "--no-all-versions", "show", package,
                                     capture_output=True, text=True).stdout
    fields = message_from_string(told)
    if "SHA256" not in fields:
        raise Fault(f"Debian {suite} has no package {package} for {arch}")
    return Offer(fields["Version"], fields["SHA256"], fields.get("Depends", ""))


@contextlib.contextmanager
def locked(name: str) -> Iterator[None]:
    """Holds a lock in the cache, which concurrent builds share. As a decorator, it does so during each call."""
    with open(cache() / f"{name}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@locked("debs")
def pinned(package, arch, pin=None):
    """Returns the file of a pinned package, from the cache, a mirror or the snapshot archive.
    `pin` replaces the package's table in `versions.toml`."""
    pin = pin or versions()["deb"][package]
    file_arch = arch if arch in pin["sha256"] else "all"
    wanted = pin["sha256"][file_arch]
    folder = cache() / "debs"
    folder.mkdir(exist_ok=True)
    name = f"{package}_{pin['version'].replace(':', '%3a')}_{file_arch}.deb"
    file = folder / name
    if not file.exists():
        say(f"fetching {package} {pin['version']} ({arch}) from Debian {pin['suite']}")
        archive = Archive(pin["suite"], arch)
        # A host without a mirror is an error: the snapshot archive is not meant to serve whole builds.
        archive.sources()
        try:
            archive.update()
            archive.download(package, pin["version"], folder)
        except Fault as fault:
            say(f"warning: the mirror did not supply {name}; trying {snapshot.SERVER}")
            try:
                snapshot.download(package, pin["version"], file_arch, wanted, file)
            except Fault as second:
                raise Fault(f"{fault}; {second}. Put the file {name} with SHA-256 {wanted} into {folder}") from None
    if sha256(file) != wanted:
        file.unlink()
        raise Fault(f"{name} is not the file that image/versions.toml pins (SHA-256 {wanted}); "
                    f"it was removed")
    return file


def unpack(deb, folder):
    run("dpkg-deb", "-x", deb, folder)


@locked("unpacked")
def fetched(arch, *packages):
    """Pinned packages, unpacked into one folder that is kept."""
    debs = [pinned(package, arch) for package in packages]
    folder = cache() / "unpacked" / debs[0].stem
    if not folder.exists():
        stage = folder.with_name(f"{folder.name}.{os.getpid()}")
        stage.mkdir(parents=True)
        for deb in debs:
            unpack(deb, stage)
        stage.rename(folder)
    return folder
