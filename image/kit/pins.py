"""Renews what `versions.toml` pins for the cards: kernels, firmware, boot loaders and the CA bundle, each
within its suite and that suite's security updates. What the programs are built from stays."""

import re
import tomllib
from collections.abc import Callable
from dataclasses import dataclass

from . import authorities
from .common import IMAGE, Fault, say, versions
from .debian import Offer, newest

#: What starts the kernels.
LOADERS = ("raspi-firmware", "u-boot-rpi", "shim-signed", "grub-efi-amd64-signed", "grub-efi-arm64-signed", "grub-pc-bin")

#: Of a package, in a suite, for an architecture.
Lookup = Callable[[str, str, str], Offer]


@dataclass(frozen=True)
class Pinned:
    """A kernel of `versions.toml`."""

    arch: str
    release: str
    suite: str
    packages: list[str]

    @classmethod
    def of(cls, pins: dict, name: str) -> "Pinned":
        release = pins["kernel"][name]
        packages = [package for package in pins["deb"] if package.endswith(release)]
        return cls(name.partition("-")[0], release, pins["deb"][packages[0]]["suite"], packages)

    @property
    def is_long_term(self) -> bool:
        return not self.suite.endswith("-backports")

    def newest(self, lookup: Lookup) -> str:
        """The release on which its suite's `linux-image-ARCH` depends."""
        found = re.search(r"linux-image-([0-9]\S+)", lookup(f"linux-image-{self.arch}", self.suite, self.arch).depends)
        if not found:
            raise Fault(f"linux-image-{self.arch} of Debian {self.suite} depends on no kernel")
        return found[1]


def renew() -> list[str]:
    """Writes `versions.toml`, and returns what has changed."""
    file = IMAGE / "versions.toml"
    text, changes = renewed(file.read_text(), newest)
    file.write_text(text)
    return changes


def warn_if_old(name: str) -> None:
    """Of this kernel. An archive that cannot be asked hinders no build."""
    pinned = Pinned.of(versions(), name)
    try:
        release = pinned.newest(newest)
    except Fault as fault:
        say(f"warning: it is not known whether Debian has a newer kernel: {fault}")
        return
    if _numbers(release) > _numbers(pinned.release):
        say(f"warning: the pinned kernel is {pinned.release}, and Debian has {release}: run image/cards --newest")


def renewed(text: str, lookup: Lookup) -> tuple[str, list[str]]:
    """The text of `versions.toml` with its comments, and a line for each change. A mirror that lags
    takes no kernel back."""
    old = tomllib.loads(text)
    changes = []
    packages = {name: name for name in (*LOADERS, authorities.PACKAGE)}
    for pinned in (Pinned.of(old, name) for name in old["kernel"]):
        release = pinned.newest(lookup)
        if _numbers(release) >= _numbers(pinned.release):
            text = text.replace(pinned.release, release)
            packages |= {name: name.replace(pinned.release, release) for name in pinned.packages}
    for before, name in packages.items():
        pin = old["deb"][before]
        offers = {arch: lookup(name, pin["suite"], "amd64" if arch == "all" else arch) for arch in pin["sha256"]}
        version, *others = {offer.version for offer in offers.values()}
        if others:
            raise Fault(f"Debian {pin['suite']} has {name} in several versions, {version} and {others[0]}: "
                        "try again when it is built for all architectures")
        text = _with_values(text, name, {"version": version,
                                         **{f"sha256.{arch}": offer.sha256 for arch, offer in offers.items()}})
        if version != pin["version"]:
            changes.append(f"{name}: {version}, was {pin['version']}")
    return text, changes


def _numbers(release: str) -> list[int]:
    return [int(number) for number in re.findall(r"[0-9]+", release)]


def _with_values(text: str, package: str, values: dict[str, str]) -> str:
    """Sets keys of a package's table."""
    table = re.search(rf'^\[deb\."?{re.escape(package)}"?\]\n(?:.+\n)*', text, re.M)
    lines = table[0]
    for key, value in values.items():
        lines = re.sub(rf'^{re.escape(key)} = ".*"$', f'{key} = "{value}"', lines, flags=re.M)
    return text.replace(table[0], lines)
