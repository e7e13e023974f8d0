"""Turns a `Debian` container into a stand-in for an RPM system, with Debian's rpm and dnf. It has no SELinux."""

import subprocess
from pathlib import Path

# mypy takes the directory image/debian for this module.
from release.packages.debian import Debian  # type: ignore[attr-defined]

#: The fact by which Ansible's dnf module selects its backend on RHEL 9.
FACTS = {"ansible_facts": {"pkg_mgr": "dnf"}}

#: Debian has these programs, but rpm's database does not list them.
BASE_SYSTEM = "Provides: system-release, /bin/sh, coreutils, findutils, grep, shadow-utils"


def prepare(debian: Debian, folder: Path) -> None:
    """Installs rpm and dnf, and registers the base system so that they check dependencies."""
    debian("apt-get", "update", "-qq")
    debian(
        "env",
        "DEBIAN_FRONTEND=noninteractive",
        "apt-get",
        "install",
        "-y",
        "-qq",
        "--no-install-recommends",
        "rpm",
        "dnf",
    )
    # RPM systems disable every service that no preset enables.
    debian("sh", "-c", "echo 'disable *' >/usr/lib/systemd/system-preset/99-default-disable.preset")
    base = stand_in(folder, "base-system", f"{BASE_SYSTEM}\n%description\n%files")
    debian("rpm", "--install", debian.put(base, "/root/base-system.rpm"))


def stand_in(folder: Path, name: str, sections: str) -> Path:
    """Builds a package from the rest of its spec file, and returns its path."""
    spec = folder / f"{name}.spec"
    spec.write_text(
        f"Name: {name}\nVersion: 9\nRelease: 1\nSummary: Stand-in\nLicense: MIT\nBuildArch: noarch\n"
        f"%global __os_install_post %{{nil}}\n{sections}\n"
    )
    subprocess.run(["rpmbuild", "-bb", "--quiet", "--define", f"_topdir {folder}", spec], check=True)
    return folder / f"RPMS/noarch/{name}-9-1.noarch.rpm"
