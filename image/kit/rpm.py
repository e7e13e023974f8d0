"""RPM packages, built by rpmbuild from the files of the Debian package."""

import os
import re
import shutil
import tempfile
import time
from pathlib import Path

from . import deb
from .common import IMAGE, ROOT, run

#: The targets that get an rpm. RPM has the same names for these architectures.
ARCHITECTURES = ("x86_64", "aarch64")

MISSING = "rpmbuild is not installed (on Debian: apt install rpm)"

#: Files whose location differs: Debian's path, and the path on RPM systems.
MOVED = {
    "lib/systemd": "usr/lib/systemd",
    "usr/share/zsh/vendor-completions/_pg-witness": "usr/share/zsh/site-functions/_pg-witness",
    "usr/share/doc/pg-witness/THIRD-PARTY.gz": "usr/share/licenses/pg-witness/THIRD-PARTY.gz",
}
DEBIAN_ONLY = (
    "usr/share/doc/pg-witness/changelog.Debian.gz",
    "usr/share/doc/pg-witness/copyright",
    "usr/share/lintian/overrides/pg-witness",
)


def available() -> bool:
    return shutil.which("rpmbuild") is not None


def package(program: bytes, architecture: str, version: str, licences: str, epoch: int, to: Path) -> Path:
    """Writes pg-witness-VERSION-1.ARCHITECTURE.rpm into the folder `to`, and returns its path. The same
    arguments and the same release of rpmbuild give the same bytes."""
    with tempfile.TemporaryDirectory() as folder:
        top = Path(folder)
        stage(top / "SOURCES", program, version, licences, epoch)
        (top / "pg-witness.spec").write_text(spec(version, epoch))
        # The builder's ~/.rpmmacros, locale and time zone must not affect the package.
        environment = {
            "PATH": os.environ["PATH"],
            "HOME": folder,
            "LC_ALL": "C.UTF-8",
            "TZ": "UTC",
            "SOURCE_DATE_EPOCH": str(epoch),
        }
        run(
            "rpmbuild",
            "-bb",
            "--quiet",
            "--target",
            f"{architecture}-linux",
            "--define",
            f"_topdir {top}",
            "--define",
            f"_tmppath {top}",
            top / "pg-witness.spec",
            env=environment,
            capture_output=True,
            text=True,
        )
        (built,) = top.glob("RPMS/*/*.rpm")
        # GitHub would rename a release asset with a tilde, and SHA256SUMS would no longer list it.
        return Path(shutil.copyfile(built, to / built.name.replace("~", "-")))


def stage(root: Path, program: bytes, version: str, licences: str, epoch: int) -> None:
    """Writes the package's files below `root`. rpmbuild fails if the spec file omits one of them."""
    deb.lay(root, program, f"{version}-{deb.REVISION}", licences, "")
    for old, new in MOVED.items():
        os.renames(root / old, root / new)
    for name in DEBIAN_ONLY:
        (root / name).unlink()
    deb.place(root / "usr/share/licenses/pg-witness/LICENSE", (ROOT / "LICENSE").read_bytes())
    for path in root.rglob("*"):
        os.utime(path, (epoch, epoch), follow_symlinks=False)


def spec(version: str, epoch: int) -> str:
    """Returns the spec file, with the description and the format check of the Debian package."""
    description = deb.filled("control", {}).partition("\nDescription:")[2].splitlines()[1:]
    words = {
        # RPM forbids a hyphen, and sorts 1.0.0~rc.1 before 1.0.0.
        "VERSION": version.replace("-", "~"),
        "RELEASE": str(deb.REVISION),
        "MAINTAINER": deb.maintainer(),
        "DATE": time.strftime("%a %b %d %Y", time.gmtime(epoch)),
        "DESCRIPTION": "\n".join("" if line == " ." else line[1:] for line in description),
        "PREINST": deb.filled("preinst", {"FORMAT": deb.disk_format()}).removeprefix("#!/bin/sh\n"),
    }
    template = (IMAGE / "rpm/pg-witness.spec").read_text()
    # A single percent sign would start a macro.
    return re.sub(r"@([A-Z]+)@", lambda word: words[word[1]].replace("%", "%%"), template)
