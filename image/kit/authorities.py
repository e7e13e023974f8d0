"""The CA bundle of the container and the cards, from Debian's pinned `ca-certificates`."""

from pathlib import Path

from .debian import fetched

PACKAGE = "ca-certificates"

#: The path at which the program looks for the bundle, and the directories that lead to it.
BUNDLE = "etc/ssl/certs/ca-certificates.crt"
FOLDERS = ("etc", "etc/ssl", "etc/ssl/certs")


def bundle() -> bytes:
    """Returns Mozilla's root certificates in PEM: those that a new Debian system trusts."""
    files = sorted((_unpacked() / "usr/share/ca-certificates/mozilla").glob("*.crt"))
    return b"".join(file.read_bytes().rstrip() + b"\n" for file in files)


def licence() -> bytes:
    """Returns the package's copyright file, which contains the bundle's licence (MPL-2.0)."""
    return (_unpacked() / f"usr/share/doc/{PACKAGE}/copyright").read_bytes()


def _unpacked() -> Path:
    # The package is the same for all architectures.
    return fetched("amd64", PACKAGE)
